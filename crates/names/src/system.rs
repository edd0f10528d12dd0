//! Asks the machine's resolver, and finds out which of its name servers fail.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::net::{UdpSocket, lookup_host};
use tokio::time::timeout;

use crate::SLOW;

/// The standard library shows only the text of `getaddrinfo`'s error. These are `EAI_NONAME` and `EAI_NODATA` in glibc,
/// musl and macOS. They are translated only in a program that sets a locale.
const NO_SUCH_NAME: [&str; 4] = ["not known", "No address associated", "does not resolve", "no usable address"];

/// The system's resolver ignores further ones.
const SERVERS_MAX: usize = 3;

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
        Err(error) if means_no_such_name(&error) => (Err(io::Error::new(ErrorKind::NotFound, error)), is_slow),
        Err(error) if error.raw_os_error().is_some() => (Err(error), is_slow),
        Err(error) => (Err(error), true),
    }
}

fn means_no_such_name(error: &io::Error) -> bool {
    error.kind() == ErrorKind::InvalidInput || NO_SUCH_NAME.iter().any(|text| error.to_string().contains(text))
}

/// Lookups of this process fail or are slow. Its text has no host name, which may be that of a tenant (P10).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameServerTrouble(Vec<(IpAddr, ServerFault)>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServerFault {
    Silent,
    Answers(&'static str),
}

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
    let (settings, query) =
        (tokio::fs::read_to_string("/etc/resolv.conf").await.unwrap_or_default(), query(&suspect.0));
    let faults = join_all(servers(&settings).into_iter().map(|server| examine(server, &query))).await;
    let faults: Vec<_> = faults.into_iter().flatten().collect();
    // An error alone proves nothing: the name may be meant for a search domain.
    if faults.iter().any(|(_, fault)| *fault == ServerFault::Silent) || ask_system(&suspect.0).await.1 {
        return Some(NameServerTrouble(faults));
    }
    SUSPECT.lock().take_if(|last| *last == suspect);
    None
}

fn servers(settings: &str) -> Vec<IpAddr> {
    let server = |line: &str| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok();
    settings.lines().filter_map(server).take(SERVERS_MAX).collect()
}

/// A recursive query for the IPv4 addresses. Only the code of its answer is read, so it needs no random ID.
fn query(host: &str) -> Vec<u8> {
    let mut query = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in host.split('.').filter(|label| (1..64).contains(&label.len())) {
        query.push(label.len() as u8);
        query.extend(label.bytes());
    }
    query.extend([0, 0, 1, 0, 1]);
    query
}

async fn examine(server: IpAddr, query: &[u8]) -> Option<(IpAddr, ServerFault)> {
    let any = if server.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await.ok()?;
    // One packet may get lost.
    for _ in 0..2 {
        let code = match timeout(SLOW, response_code(&socket, server, query)).await {
            Ok(Ok(0 | 3)) => return None,
            Ok(Ok(2)) => "SERVFAIL",
            Ok(Ok(5)) => "REFUSED",
            Ok(Ok(_)) => "with an error",
            Ok(Err(_)) | Err(_) => continue,
        };
        return Some((server, ServerFault::Answers(code)));
    }
    Some((server, ServerFault::Silent))
}

async fn response_code(socket: &UdpSocket, server: IpAddr, query: &[u8]) -> io::Result<u8> {
    let mut answer = [0; 512];
    socket.connect((server, 53)).await?;
    socket.send(query).await?;
    socket.recv(&mut answer).await?;
    Ok(answer[3] & 0xf)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The system refuses these names without a query.
    #[tokio::test]
    async fn system_error_for_a_missing_name_is_recognized() {
        for host in ["gone..invalid", "a\0b"] {
            assert_eq!(ask_system(host).await.0.unwrap_err().kind(), ErrorKind::NotFound, "{host:?}");
        }
    }
}
