//! Shows a platform that callers can find this program, by a TCP port that opens then (rule 25).

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use rollcall_api::Status;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::error::with_sources;
use crate::query::{Consistency, Federated};

/// The pause between two questions grows with the wait, so that instances that never start cost the nodes little.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(5);

const LISTEN_PAUSE: Duration = Duration::from_secs(1);

/// A TCP port that accepts connections once an instance has been `active`, and until its registration ends. An outage
/// of the registry does not close it. Parse it from `7990`, which means all addresses, or from `127.0.0.1:7990`.
#[derive(Clone, Debug)]
pub struct StartupPort {
    /// The first one that works is used.
    addresses: Vec<SocketAddr>,
    /// Of the instances of one client, the oldest has the port.
    turn: Arc<Mutex<()>>,
}

/// The text is no [`StartupPort`].
#[derive(Debug, thiserror::Error)]
#[error("expected a port such as 7990, or an IP address with a port")]
#[non_exhaustive]
pub struct StartupPortError;

impl FromStr for StartupPort {
    type Err = StartupPortError;

    fn from_str(text: &str) -> Result<Self, StartupPortError> {
        let addresses: Vec<SocketAddr> = match text.parse::<u16>() {
            // The first also accepts IPv4, but a machine may lack IPv6.
            Ok(port) => vec![(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()],
            Err(_) => vec![text.parse().map_err(|_| StartupPortError)?],
        };
        if addresses[0].port() == 0 { Err(StartupPortError) } else { Ok(Self { addresses, turn: Arc::default() }) }
    }
}

impl StartupPort {
    /// The addresses at which a program on this machine can try the port.
    pub fn local_addresses(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.addresses.iter().map(|address| match address {
            SocketAddr::V4(it) if it.ip().is_unspecified() => (Ipv4Addr::LOCALHOST, it.port()).into(),
            SocketAddr::V6(it) if it.ip().is_unspecified() => (Ipv6Addr::LOCALHOST, it.port()).into(),
            _ => *address,
        })
    }

    pub(crate) async fn open_after(&self, active: impl Future<Output = ()>) -> Infallible {
        let _turn = self.turn.lock().await;
        active.await;
        let mut has_said = false;
        loop {
            let Err(error) = self.accept().await;
            if !std::mem::replace(&mut has_said, true) {
                // The workers of one server share their variables.
                tracing::warn!(%error, "cannot open the startup port, unless another worker has it open; retrying");
            }
            sleep(LISTEN_PAUSE).await;
        }
    }

    async fn accept(&self) -> io::Result<Infallible> {
        let listener = TcpListener::bind(self.addresses.as_slice()).await?;
        loop {
            if listener.accept().await.is_err() {
                // The process may have run out of files. The port stays open meanwhile.
                sleep(LISTEN_PAUSE).await;
            }
        }
    }
}

/// Only the nodes know the status, because it includes their checks and the orders of operators.
pub(crate) async fn until_active(client: Client, id: String, mut status: Status) {
    let (began, mut has_said) = (Instant::now(), false);
    while status != Status::Active {
        sleep((began.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        // Boxed, because each kept instance has this future, and few ever ask.
        match Box::pin(client.instance(&id, Consistency::default(), Federated::No)).await {
            Ok(instance) => status = instance.status,
            Err(error) if error.code() == Some("forbidden") && !std::mem::replace(&mut has_said, true) => {
                tracing::warn!(id, error = with_sources(&error), "cannot learn whether the instance is active");
            }
            Err(_) => {}
        }
    }
}
