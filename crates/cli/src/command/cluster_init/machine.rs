//! A machine as the operator names it, and the addresses that follow from that.

use std::net::IpAddr;

use rollcall_api::CLIENT_PORT;
use rollcall_api::node_name::host_and_port;
use rollcall_client::with_sources;

use super::Hosts;

#[derive(Clone, Debug)]
pub(super) struct Machine {
    /// For its certificates.
    pub(super) hosts: Hosts,
    /// Where others reach it.
    host: String,
    client_port: u16,
}

impl Machine {
    /// Parses `NAME[,ADDRESS[:PORT][,HOST…]]`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut parts: Vec<&str> = text.split(',').map(str::trim).collect();
        let at = usize::from(parts.len() > 1);
        let mut client_port = CLIENT_PORT;
        if let (host, Some(port)) = host_and_port(parts[at]) {
            let valid = port.parse().ok().filter(|port| (1..u16::MAX).contains(port));
            client_port = valid.ok_or_else(|| format!("`{}` is not HOST or HOST:PORT (1 to 65534)", parts[at]))?;
            parts[at] = host;
        }
        let hosts = Hosts::parse(&parts.join(",")).map_err(|error| with_sources(&error))?;
        let host = hosts.others.first().unwrap_or(&hosts.name);
        let ip = host.parse::<IpAddr>().ok();
        if hosts.name.contains('*') || host.contains('*') || ip.is_some_and(|ip| ip.is_unspecified()) {
            return Err(format!("`{text}` is not one machine that others can reach"));
        }
        let host = match ip {
            Some(IpAddr::V6(ip)) => format!("[{ip}]"),
            _ => host.to_ascii_lowercase(),
        };
        Ok(Self { hosts, host, client_port })
    }

    pub(super) fn name(&self) -> &str {
        &self.hosts.name
    }

    /// None if the name is an address or too long. The node then chooses its name by itself.
    pub(super) fn node_name(&self) -> Option<&str> {
        Some(self.name()).filter(|name| name.len() <= 63 && name.parse::<IpAddr>().is_err())
    }

    pub(super) fn address(&self) -> String {
        format!("{}:{}", self.host, self.client_port)
    }

    pub(super) fn peer_address(&self) -> String {
        format!("{}:{}", self.host, self.client_port + 1)
    }

    pub(super) fn endpoint(&self) -> String {
        format!("https://{}", self.address())
    }

    /// The client address and the peer address to listen at. A machine often resolves its own name to loopback, so with
    /// a host name it listens at all its addresses.
    pub(super) fn listens(&self) -> [String; 2] {
        let is_local = self.host == "localhost" || self.host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        let host = if is_local { self.host.as_str() } else { "0.0.0.0" };
        [self.client_port, self.client_port + 1].map(|port| format!("{host}:{port}"))
    }

    pub(super) fn shares_port_with(&self, other: &Self) -> bool {
        self.host == other.host && self.client_port.abs_diff(other.client_port) <= 1
    }
}
