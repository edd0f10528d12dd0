//! Finds this machine's address on the route to the cluster.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use reqwest::Url;
use rollcall_api::address::{Address, Host};
use rollcall_signature::statement::SIGNATURE;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use crate::client::Client;

/// For all lookups together. A program that starts must not wait for a dead name server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// These addresses are reserved for documentation, so the route to them is the machine's default route.
const ELSEWHERE_V4: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const ELSEWHERE_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);

impl Client {
    /// Returns an http URL with this port and the machine's [own address](Self::own_address).
    ///
    /// # Errors
    /// As [`own_address`](Self::own_address).
    pub async fn own_url(&self, port: u16) -> io::Result<String> {
        Ok(format!("http://{}", SocketAddr::new(self.own_address().await?, port)))
    }

    /// Returns the address that packets to the cluster have as their source. It sends the nodes no request.
    ///
    /// If no endpoint has an address yet, such as that of a container that starts later, this is the machine's address
    /// on its default route.
    ///
    /// # Errors
    /// If the machine has no default route either.
    pub async fn own_address(&self) -> io::Result<IpAddr> {
        // If the search by mDNS fails, there are no endpoints.
        let _ = self.find_nodes(LOOKUP_TIMEOUT).await;
        let given = self.endpoints().given();
        self.pools().prefetch(&given);
        let (urls, deadline) = (self.endpoints().urls().to_vec(), Instant::now() + LOOKUP_TIMEOUT);
        for url in &urls {
            let mut addresses = timeout_at(deadline, self.pools().addresses(url)).await.unwrap_or_default();
            // Many servers listen only by IPv4.
            addresses.sort_by_key(IpAddr::is_ipv6);
            if let Some(own) = addresses.into_iter().find_map(|address| source_for(address).ok()) {
                return Ok(own);
            }
        }
        let own = source_for(ELSEWHERE_V4.into()).or_else(|error| source_for(ELSEWHERE_V6.into()).or(Err(error)))?;
        tracing::warn!(address = %own, "no route to a node is known; taking the address on the default route");
        Ok(own)
    }

    /// Programs often register the address that they listen on, such as 0.0.0.0, which means nothing to a caller. A
    /// document with a signature must stay as it is.
    pub(crate) async fn replace_unspecified_host(&self, document: &mut Value) {
        let url = document["url"].as_str().filter(|_| document[SIGNATURE].is_null());
        let Some(given) = url.filter(|url| has_unspecified_host(url)) else { return };
        let own = self.own_address().await.ok().and_then(|own| with_host(given, own));
        let Some(url) = own else { return };
        tracing::warn!(url, "callers cannot connect to an unspecified address; registering this machine's instead");
        document["url"] = url.into();
    }
}

fn has_unspecified_host(url: &str) -> bool {
    matches!(Address::parse(url), Some(Address { host: Host::Ip(ip), .. }) if ip.to_canonical().is_unspecified())
}

fn with_host(text: &str, host: IpAddr) -> Option<String> {
    let mut url = Url::parse(text).ok()?;
    url.set_ip_host(host).ok()?;
    // The parser adds a slash to a URL without a path, and callers append their own.
    let has_added_slash = url.path() == "/" && !text.ends_with('/');
    Some(if has_added_slash { url.as_str().trim_end_matches('/') } else { url.as_str() }.to_owned())
}

fn source_for(destination: IpAddr) -> io::Result<IpAddr> {
    let any: IpAddr = if destination.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    // For UDP, this only chooses the route.
    socket.connect((destination, rollcall_api::CLIENT_PORT))?;
    Ok(socket.local_addr()?.ip())
}
