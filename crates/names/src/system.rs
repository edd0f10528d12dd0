//! Asks the machine's resolver, and finds out which of its name servers fail.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::net::lookup_host;

use crate::SLOW;
use crate::servers::{self, NameServers, ServerFault};

/// For so long after a lookup had trouble, [`name_server_trouble`] looks for the cause.
const SUSPECT_FOR: Duration = Duration::from_secs(120);

/// The host of the last lookup that had trouble. All resolvers of a process use the same name servers.
static SUSPECT: Mutex<Option<(String, Instant)>> = Mutex::new(None);

pub(crate) async fn lookup(host: String) -> io::Result<Vec<SocketAddr>> {
    let (found, had_trouble) = ask_system(&host).await;
    if had_trouble {
        *SUSPECT.lock() = Some((host, Instant::now()));
    }
    found
}

/// Also returns whether the name servers answered late or not at all.
async fn ask_system(host: &str) -> (io::Result<Vec<SocketAddr>>, bool) {
    let started_at = Instant::now();
    let found = lookup_host((host, 0)).await;
    let is_slow = started_at.elapsed() >= SLOW;
    match found {
        Ok(found) => (Ok(found.collect()), is_slow),
        // This process lacks something, such as a file descriptor.
        Err(error) if error.raw_os_error().is_some() => (Err(error), is_slow),
        Err(error) if servers::are_unused().await || NameServers::of_this_machine().await.deny(host).await => {
            (Err(io::Error::new(ErrorKind::NotFound, error)), is_slow)
        }
        Err(error) => (Err(io::Error::other(error)), true),
    }
}

/// Lookups of this process fail or are slow. Its text has no host name, which may be that of a tenant (P10).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameServerTrouble(Vec<(IpAddr, ServerFault)>);

impl fmt::Display for NameServerTrouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("lookups of some host names fail or are slow")?;
        self.0.iter().try_for_each(|(server, fault)| match fault {
            ServerFault::Silent => write!(f, "; the name server {server} does not answer"),
            ServerFault::Answers(code) => write!(f, "; the name server {server} answers {code}"),
        })
    }
}

/// Repeats the last lookup that had trouble at each name server, because the system's resolver does not say which one
/// failed. Sends nothing while lookups work.
pub async fn name_server_trouble() -> Option<NameServerTrouble> {
    let suspect = SUSPECT.lock().clone().filter(|(_, at)| at.elapsed() < SUSPECT_FOR)?;
    let faults = NameServers::of_this_machine().await.faults(&suspect.0).await;
    // An error alone proves nothing: the name may be meant for a search domain.
    if faults.iter().any(|(_, fault)| *fault == ServerFault::Silent) || ask_system(&suspect.0).await.1 {
        return Some(NameServerTrouble(faults));
    }
    SUSPECT.lock().take_if(|last| *last == suspect);
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No query is sent for these.
    #[tokio::test]
    async fn host_that_cannot_be_a_name_is_missing() {
        for host in ["gone..invalid", "a\0b"] {
            assert_eq!(ask_system(host).await.0.unwrap_err().kind(), ErrorKind::NotFound, "{host:?}");
        }
    }
}
