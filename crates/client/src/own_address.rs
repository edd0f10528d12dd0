//! Finds this machine's address on the route to the cluster.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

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
}

fn source_for(destination: IpAddr) -> io::Result<IpAddr> {
    let any: IpAddr = if destination.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    // For UDP, this only chooses the route.
    socket.connect((destination, rollcall_api::CLIENT_PORT))?;
    Ok(socket.local_addr()?.ip())
}
