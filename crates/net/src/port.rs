//! Ports of their own for protocols that do not use the common HTTP port, such as DNS.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;

use tokio::net::{TcpListener, UdpSocket};
use tokio_util::sync::CancellationToken;

use crate::connections::Connections;

/// How many random ports to try until one is free for both TCP and UDP.
const ATTEMPTS_MAX: usize = 16;

/// The transport protocols of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Tcp,
    Udp,
    /// Both, on the same port number.
    TcpAndUdp,
}

/// Serves a port until the token is cancelled. `C` is the context that the protocol serves requests with.
pub type Serve<C> =
    Box<dyn FnOnce(BoundPort, C, CancellationToken) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send>;

/// A port that a protocol wants to serve.
pub struct Port<C> {
    /// The name of the port's setting, for error messages.
    pub name: &'static str,
    /// `host:port`. Port 0 picks a free one.
    pub address: String,
    pub transport: Transport,
    pub serve: Serve<C>,
}

/// A port that is bound but not served yet. Clients can connect, and wait.
#[derive(Debug)]
pub struct BoundPort {
    /// With the actual port number.
    pub address: SocketAddr,
    pub tcp: Option<TcpListener>,
    pub udp: Option<UdpSocket>,
    /// Those of all clients. Pass them with `tcp` to [`crate::listener::serve`].
    pub connections: Connections,
}

impl<C> Port<C> {
    /// Binds the port. Fails if another program uses it.
    pub async fn bind(&self, connections: Connections) -> io::Result<BoundPort> {
        match self.transport {
            Transport::Tcp => {
                let tcp = TcpListener::bind(&self.address).await?;
                Ok(BoundPort { address: tcp.local_addr()?, tcp: Some(tcp), udp: None, connections })
            }
            Transport::Udp => {
                let udp = UdpSocket::bind(&self.address).await?;
                Ok(BoundPort { address: udp.local_addr()?, tcp: None, udp: Some(udp), connections })
            }
            Transport::TcpAndUdp => {
                let mut attempts = 1;
                loop {
                    let tcp = TcpListener::bind(&self.address).await?;
                    let address = tcp.local_addr()?;
                    match UdpSocket::bind(address).await {
                        Ok(udp) => return Ok(BoundPort { address, tcp: Some(tcp), udp: Some(udp), connections }),
                        // With port 0, the next number may be free for both.
                        Err(_) if self.address.ends_with(":0") && attempts < ATTEMPTS_MAX => attempts += 1,
                        Err(error) => return Err(error),
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::FileBudget;

    fn port(address: &str, transport: Transport) -> Port<()> {
        Port { name: "test", address: address.to_owned(), transport, serve: Box::new(|_, (), _| Box::pin(async {})) }
    }

    #[tokio::test]
    async fn port_binds_tcp_and_udp_to_the_same_number() {
        let clients = Connections::new("client", FileBudget::default().clients);
        let bound = port("127.0.0.1:0", Transport::TcpAndUdp).bind(clients.clone()).await.unwrap();
        let addresses = (bound.tcp.as_ref().unwrap().local_addr(), bound.udp.as_ref().unwrap().local_addr());
        assert_eq!((addresses.0.unwrap(), addresses.1.unwrap()), (bound.address, bound.address));
        for transport in [Transport::Tcp, Transport::Udp, Transport::TcpAndUdp] {
            assert!(
                port(&bound.address.to_string(), transport).bind(clients.clone()).await.is_err(),
                "{transport:?}: it is taken"
            );
        }
    }
}
