//! `dns_resolve_hosts`: adds the addresses of host names to an answer, because stub resolvers and dnsmasq follow no
//! CNAME. The node looks the names up, remembers the results, and limits the wait.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use domain::base::iana::Rtype;
use futures_util::future::join_all;
use rollcall_node::{Caller, Node};
use rollcall_registry::ClusterTime;

use super::DomainName;
use super::message::{Data, QUESTION, Response, Section, WireName};
use super::records::{List, Records, is_of_type};

/// How many names one query can make the node look up. They all run at once.
const NAMES_MAX: usize = 32;

/// The host names among the matches of a question.
#[derive(Debug)]
pub(super) struct Hosts {
    pub(super) by: Caller,
    pub(super) record_type: Rtype,
    pub(super) names: List<DomainName>,
}

struct Resolved {
    name: DomainName,
    /// When the lease of the name's instance ends.
    deadline: ClusterTime,
    addresses: Arc<[IpAddr]>,
}

impl Hosts {
    /// Adds the records to a response, with the addresses of the names.
    pub(super) async fn write(&self, node: &Node, records: &Records, response: &mut Response, place: u64) {
        let mut found = Vec::new();
        // An alias needs only one name, unless that has no address.
        if matches!(records, Records::Aliases(_)) {
            found = self.resolve(node, self.names_from(place, 1)).await;
        }
        if found.is_empty() {
            found = self.resolve(node, self.names_from(place, NAMES_MAX)).await;
        }
        match (records, found.first()) {
            (_, None) => records.write(response, place),
            (Records::Aliases(_), Some(host)) => self.write_alias(host, response),
            (Records::Services(list), _) => {
                let targets = found.iter().map(|host| (&host.name, &*host.addresses));
                list.write(response, place, targets.collect());
            }
            (Records::Addresses(list), _) => self.merge(&list.all, list.is_whole, &found).write(response, place),
            (Records::None, _) => self.merge(&[], true, &found).write(response, place),
        }
    }

    /// Returns the names that have addresses.
    async fn resolve(&self, node: &Node, names: Vec<(DomainName, ClusterTime)>) -> Vec<Resolved> {
        let lookups = names.into_iter().map(|(name, deadline)| async move {
            let addresses = node.resolve_host(&self.by, &name.to_string()).await;
            Resolved { name, deadline, addresses }
        });
        join_all(lookups).await.into_iter().filter(|host| !host.addresses.is_empty()).collect()
    }

    fn names_from(&self, place: u64, limit: usize) -> Vec<(DomainName, ClusterTime)> {
        let mut seen = HashSet::new();
        self.names.beginning_at(place).filter(|(name, _)| seen.insert(name.clone())).take(limit).cloned().collect()
    }

    fn wanted(&self, host: &Resolved) -> impl Iterator<Item = IpAddr> {
        host.addresses.iter().copied().filter(|address| is_of_type(*address, self.record_type))
    }

    fn write_alias(&self, host: &Resolved, response: &mut Response) {
        let ttl_s = self.names.rule.before(std::iter::once(host.deadline));
        let fits = response.push(Section::Answer, QUESTION, ttl_s, Data::Alias(&host.name)).is_some_and(|at| {
            let push = |ip| response.push(Section::Answer, WireName(&[], at), ttl_s, Data::Address(ip)).is_some();
            self.wanted(host).all(push)
        });
        response.set_truncated(!fits);
    }

    /// A name with addresses can have no alias, so those of the hosts become its own.
    fn merge(&self, own: &[(IpAddr, ClusterTime)], is_whole: bool, hosts: &[Resolved]) -> Records {
        let of_hosts = hosts.iter().flat_map(|host| self.wanted(host).map(|address| (address, host.deadline)));
        let mut seen = HashSet::new();
        let all = own.iter().copied().chain(of_hosts).filter(|(address, _)| seen.insert(*address)).collect();
        Records::Addresses(List { all, is_whole, rule: self.names.rule })
    }
}
