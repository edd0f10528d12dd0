//! Asks the name servers of `/etc/resolv.conf` directly. The system's resolver tells neither which of them has failed,
//! nor reliably whether any has: with some sources in `nsswitch.conf`, each failure becomes "no such name".

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use domain::base::iana::{Rcode, Rtype};
use domain::base::{Message, MessageBuilder, Name};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::io::AsyncReadExt;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::SLOW;

/// The system's resolver ignores further ones.
const SERVERS_MAX: usize = 3;

const REFUSED: Reply = Reply::Fault(ServerFault::Answers("REFUSED"));

/// What a server says about the addresses of one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reply {
    Found,
    /// The name exists, but has no address of the type that was asked for.
    Empty,
    Missing,
    Fault(ServerFault),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerFault {
    Silent,
    Answers(&'static str),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NameServers {
    addresses: Vec<IpAddr>,
    search_domains: Vec<String>,
}

impl NameServers {
    pub(crate) async fn of_this_machine() -> Self {
        let mut settings = read_settings("/etc/resolv.conf").await;
        if let Ok(domains) = std::env::var("LOCALDOMAIN") {
            settings += &format!("\nsearch {domains}");
        }
        Self::parse(&settings, &read_settings("/proc/sys/kernel/hostname").await)
    }

    /// Has the defaults of the system's resolver: a server on this machine, and the domain of its host name.
    fn parse(settings: &str, machine: &str) -> Self {
        let mut addresses = Vec::new();
        let mut domains: Vec<&str> = machine.trim().split_once('.').map(|(_, domain)| domain).into_iter().collect();
        for line in settings.lines() {
            let mut words = line.split(['#', ';']).next().unwrap_or_default().split_whitespace();
            match words.next() {
                Some("nameserver") => addresses.extend(words.next().and_then(|word| word.parse::<IpAddr>().ok())),
                Some("search" | "domain") => domains = words.collect(),
                _ => {}
            }
        }
        addresses.truncate(SERVERS_MAX);
        if addresses.is_empty() {
            addresses.push(Ipv4Addr::LOCALHOST.into());
        }
        let domains = domains.into_iter().map(|domain| domain.trim_matches('.')).filter(|domain| !domain.is_empty());
        Self { addresses, search_domains: domains.map(str::to_owned).collect() }
    }

    /// Whether the servers say that the host has no address, in any of the search domains.
    pub(crate) async fn deny(&self, host: &str) -> bool {
        let names = self.names_for(host);
        let replies = join_all(names.iter().map(|name| self.first_reply(name))).await;
        is_denied(host, &names.into_iter().zip(replies).collect::<Vec<_>>())
    }

    /// The servers that give no usable answer for this host.
    pub(crate) async fn faults(&self, host: &str) -> Vec<(IpAddr, ServerFault)> {
        let name = host.trim_end_matches('.');
        let examine = async |server: &IpAddr| match ask(*server, name, Rtype::A).await {
            Reply::Fault(fault) => Some((*server, fault)),
            Reply::Found | Reply::Empty | Reply::Missing => None,
        };
        join_all(self.addresses.iter().map(examine)).await.into_iter().flatten().collect()
    }

    /// The names that the system's resolver may try. None for a host that cannot be a name.
    fn names_for(&self, host: &str) -> Vec<String> {
        let absolute = host.strip_suffix('.');
        let domains = self.search_domains.iter().filter(|_| absolute.is_none());
        let names = domains.map(|domain| format!("{host}.{domain}")).chain([absolute.unwrap_or(host).to_owned()]);
        names.filter(|name| Name::vec_from_str(name).is_ok()).collect()
    }

    /// Asks all servers at once, so that a silent one delays nothing.
    async fn first_reply(&self, name: &str) -> Reply {
        let ask_both =
            async |server: IpAddr| match tokio::join!(ask(server, name, Rtype::A), ask(server, name, Rtype::AAAA)) {
                (Reply::Found, _) | (_, Reply::Found) => Reply::Found,
                (Reply::Empty, of_ipv6) => of_ipv6,
                (of_ipv4, _) => of_ipv4,
            };
        let mut replies: FuturesUnordered<_> = self.addresses.iter().copied().map(ask_both).collect();
        // A refusal counts only if all servers refuse.
        let mut fault = REFUSED;
        while let Some(reply) = replies.next().await {
            match reply {
                REFUSED => {}
                Reply::Fault(_) => fault = reply,
                _ => return reply,
            }
        }
        fault
    }
}

/// Whether the replies for all names of a host say that it has no address.
fn is_denied(host: &str, replies: &[(String, Reply)]) -> bool {
    let denies = |(name, reply): &(String, Reply)| match reply {
        Reply::Found => false,
        Reply::Empty | Reply::Missing => true,
        // Many servers do not answer for a name of one label, which is meant for the search domains.
        Reply::Fault(_) if !name.contains('.') => replies.len() > 1,
        // A search domain that no server serves any more must not keep every full name alive.
        Reply::Fault(_) => *reply == REFUSED && host.contains('.') && name != host.trim_end_matches('.'),
    };
    replies.iter().all(denies)
}

/// Reads the first MiB of a file of the system. A file that cannot be read counts as empty, as it does for the resolver.
async fn read_settings(path: &str) -> String {
    let mut text = String::new();
    if let Ok(file) = tokio::fs::File::open(path).await {
        let _ = file.take(1 << 20).read_to_string(&mut text).await;
    }
    text
}

/// Whether the system's resolver asks no server at all. Then its own word is all that there is.
pub(crate) async fn are_unused() -> bool {
    let settings = read_settings("/etc/nsswitch.conf").await;
    let sources = settings.lines().find_map(|line| line.trim().strip_prefix("hosts:")?.split('#').next());
    sources.is_some_and(|sources| sources.split_whitespace().all(|source| matches!(source, "files" | "myhostname")))
}

async fn ask(server: IpAddr, name: &str, record_type: Rtype) -> Reply {
    // One packet may get lost.
    for _ in 0..2 {
        if let Ok(Ok(reply)) = timeout(SLOW, exchange(server, name, record_type)).await {
            return reply;
        }
    }
    Reply::Fault(ServerFault::Silent)
}

async fn exchange(server: IpAddr, name: &str, record_type: Rtype) -> io::Result<Reply> {
    let any = if server.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    let query = query(name, record_type).ok_or(io::ErrorKind::InvalidInput)?;
    socket.connect((server, 53)).await?;
    socket.send(query.as_slice()).await?;
    let mut response = [0; 512];
    loop {
        let length = socket.recv(&mut response).await?;
        if let Some(reply) = read_response(&query, &response[..length]) {
            return Ok(reply);
        }
    }
}

/// A recursive query with a random ID. None if `name` is no name.
fn query(name: &str, record_type: Rtype) -> Option<Message<Vec<u8>>> {
    let mut query = MessageBuilder::new_vec().question();
    query.header_mut().set_id(RandomState::new().hash_one(name) as u16);
    query.header_mut().set_rd(true);
    query.push((Name::vec_from_str(name).ok()?, record_type)).ok()?;
    Some(query.into_message())
}

/// None if the packet is no response to this query.
fn read_response(query: &Message<Vec<u8>>, packet: &[u8]) -> Option<Reply> {
    let response = Message::from_octets(packet).ok()?;
    let header = response.header();
    // A server that refuses a query need not repeat the question.
    if !header.qr() || header.id() != query.header().id() {
        return None;
    }
    Some(match header.rcode() {
        Rcode::NOERROR if header.tc() || has_address(&response)? => Reply::Found,
        Rcode::NOERROR if header.aa() || header.ra() => Reply::Empty,
        Rcode::NOERROR => Reply::Fault(ServerFault::Answers("only with a referral")),
        Rcode::SERVFAIL => Reply::Fault(ServerFault::Answers("SERVFAIL")),
        Rcode::NXDOMAIN => Reply::Missing,
        Rcode::REFUSED => REFUSED,
        _ => Reply::Fault(ServerFault::Answers("with an error")),
    })
}

/// Whether one of the answers is an address. They may all be aliases of a name without one.
fn has_address(response: &Message<&[u8]>) -> Option<bool> {
    let records = response.answer().ok()?.collect::<Result<Vec<_>, _>>().ok()?;
    Some(records.iter().any(|record| matches!(record.rtype(), Rtype::A | Rtype::AAAA)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_is_asked_for_in_each_search_domain() {
        let settings = "domain old\nsearch a.example b.example. # or c\nnameserver 192.0.2.1\nnameserver ::1\n";
        let servers = NameServers::parse(settings, "machine.corp\n");
        assert_eq!(servers.addresses, ["192.0.2.1", "::1"].map(|it| it.parse::<IpAddr>().unwrap()));
        assert_eq!(servers.names_for("db"), ["db.a.example", "db.b.example", "db"]);
        assert_eq!(servers.names_for("db.x."), ["db.x"]);
        assert!(servers.names_for("db..x").is_empty());
        assert_eq!(NameServers::parse("", "machine.corp\n").names_for("db"), ["db.corp", "db"]);
        assert_eq!(NameServers::parse("search .", "machine.corp\n").names_for("db"), ["db"]);
    }

    #[test]
    fn host_is_gone_only_if_each_name_that_may_be_its_own_is() {
        let (gone, failed) = (Reply::Missing, Reply::Fault(ServerFault::Silent));
        for (host, in_domain, as_written, expected) in [
            ("db", gone, Reply::Empty, true),
            ("db", gone, failed, true),
            ("db", REFUSED, gone, false),
            ("db", gone, Reply::Found, false),
            ("db.x", REFUSED, gone, true),
            ("db.x", failed, gone, false),
            ("db.x", gone, REFUSED, false),
        ] {
            let replies = [(format!("{host}.corp"), in_domain), (host.to_owned(), as_written)];
            assert_eq!(is_denied(host, &replies), expected, "{replies:?}");
        }
    }

    #[test]
    fn only_a_clear_response_denies_a_name() {
        let query = query("db.example", Rtype::A).unwrap();
        let alias: &[u8] = &[0xc0, 12, 0, 5, 0, 1, 0, 0, 0, 0, 0, 3, 1, b'x', 0];
        let address: &[u8] = &[1, b'x', 0, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 192, 0, 2, 1];
        let respond = |flags: [u8; 2], records: &[&[u8]]| {
            let mut response = [query.as_slice(), &records.concat()].concat();
            (response[2], response[3], response[7]) = (flags[0], flags[1], records.len() as u8);
            response
        };
        let fault = |code| Some(Reply::Fault(ServerFault::Answers(code)));
        for (response, expected) in [
            (respond([0x81, 0x83], &[]), Some(Reply::Missing)),
            (respond([0x81, 0x80], &[]), Some(Reply::Empty)),
            (respond([0x81, 0x80], &[alias]), Some(Reply::Empty)),
            (respond([0x81, 0x80], &[alias, address]), Some(Reply::Found)),
            (respond([0x83, 0x80], &[]), Some(Reply::Found)),
            (respond([0x81, 0x00], &[]), fault("only with a referral")),
            (respond([0x81, 0x82], &[]), fault("SERVFAIL")),
            (respond([0x01, 0x83], &[]), None),
        ] {
            assert_eq!(read_response(&query, &response), expected, "{response:?}");
        }
        let whole = respond([0x81, 0x80], &[alias, address]);
        for length in 0..whole.len() {
            assert_ne!(read_response(&query, &whole[..length]), Some(Reply::Empty), "cut at {length}");
        }
    }
}
