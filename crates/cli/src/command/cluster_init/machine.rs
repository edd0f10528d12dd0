//! A machine as the operator names it, and the addresses that follow from that.

use std::net::IpAddr;

use rollcall_api::CLIENT_PORT;
use rollcall_api::node_name::host_and_port;
use rollcall_client::with_sources;

use super::Hosts;
use super::document::Document;

#[derive(Clone, Debug)]
pub(super) struct Machine {
    /// For its certificates.
    pub(super) hosts: Hosts,
    /// Where others reach it.
    host: String,
    client_port: u16,
    peer_address: String,
    pub(super) is_learner: bool,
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
        let peer_address = format!("{host}:{}", client_port + 1);
        Ok(Self { hosts, host, client_port, peer_address, is_learner: false })
    }

    /// The machine that a `node.toml` describes now.
    pub(super) fn configured(name: &str, config: &Document) -> Result<Self, String> {
        let address = |key, listen| config.text(key).or(config.text(listen)).ok_or(format!("{key}: must be given"));
        Ok(Self {
            peer_address: address("peer_advertise", "peer_listen")?.to_owned(),
            is_learner: config.text("node_role").is_some_and(|role| role.eq_ignore_ascii_case("learner")),
            ..Self::parse(&format!("{name},{}", address("advertise", "listen")?))?
        })
    }

    /// What [`Self::parse`] reads.
    pub(super) fn record(&self) -> String {
        format!("{},{}", self.name(), self.address())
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
        self.peer_address.clone()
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
