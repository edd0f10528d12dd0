//! The identity and the address of this machine.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use rollcall_client::api::{Address, Host};
use rollcall_client::{Client, with_sources};
use tokio::net::{UdpSocket, lookup_host};
use xxhash_rust::xxh3::xxh3_64;

/// With a hash, because the machine's id should not leave it.
pub(super) fn identity(directory: &Path) -> String {
    let id = rollcall_text_file::read(Path::new("/etc/machine-id")).unwrap_or_default();
    let directory: PathBuf = std::path::absolute(directory).unwrap_or_default().components().collect();
    format!("{:016x} {}", xxh3_64(format!("rollcall {}", id.trim()).as_bytes()), directory.display())
}

/// The address from which this machine reaches the nodes. It is one of loopback only if all nodes have such a one.
pub(super) async fn address(client: &Client) -> Result<Host, String> {
    let endpoints = client.ready().await.into_iter().map(|readiness| readiness.endpoint);
    let mut address = route(endpoints).await.ok_or("no route leads to a node")?;
    // The endpoint is a node or a proxy on this machine.
    if address.is_loopback() {
        let members = client.cluster_view().await.map_err(|error| with_sources(&error))?.members;
        address =
            route(members.iter().map(|member| format!("tcp://{}", member.peer_address))).await.unwrap_or(address);
    }
    Ok(Host::Ip(address))
}

async fn route(urls: impl Iterator<Item = String>) -> Option<IpAddr> {
    let mut own = Vec::new();
    for Address { host, port, .. } in urls.filter_map(|url| Address::parse(&url)) {
        for node in lookup_host(format!("{host}:{}", port.unwrap_or_default())).await.into_iter().flatten() {
            own.extend(connect_udp(node).await.and_then(|socket| socket.local_addr()).map(|address| address.ip()));
        }
    }
    own.into_iter().min_by_key(|address| (address.is_loopback(), *address))
}

/// Sends nothing, but chooses a route.
pub(super) async fn connect_udp(to: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
    socket.connect(to).await?;
    Ok(socket)
}
