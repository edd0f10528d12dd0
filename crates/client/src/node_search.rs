//! Finds the nodes of one cluster on the local network, for the endpoint `mdns:`.
//!
//! Every host on the network can claim to be a node. So a client with a token needs a certificate authority, and then
//! talks only to nodes that have a certificate from it. A client stays with the cluster that answered it first.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use reqwest::Url;
use rollcall_mdns::{FoundNode, MdnsError, NodeAddress, WaitFor, find_nodes};
use rollcall_names::Resolver;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::{BuildError, Error};

/// The endpoint that stands for all nodes on the local network. A cluster's id can follow, or the beginning of one.
pub(crate) const ENDPOINT: &str = "mdns:";

/// Long enough for a second question, in case the first one is lost.
const TIME_LIMIT: Duration = Duration::from_secs(3);

/// Why a client found no node on the local network.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SearchError {
    #[error("search by mDNS")]
    Mdns {
        #[source]
        source: MdnsError,
    },
    #[error("no node announced itself within {time_limit_ms} ms")]
    NoNode { time_limit_ms: u128 },
    #[error("no node of cluster `{wanted}` announced itself, only nodes of {}", clusters.join(" and "))]
    OtherCluster { wanted: String, clusters: Vec<String> },
    #[error("nodes of several clusters announced themselves: name one, as {}", endpoints(clusters))]
    SeveralClusters { clusters: Vec<String> },
    /// The client has a certificate authority, and so uses no plain http.
    #[error("no node with TLS announced itself, only nodes without")]
    NoTls,
}

fn endpoints(clusters: &[String]) -> String {
    clusters.iter().map(|cluster| format!("`{ENDPOINT}{cluster}`")).collect::<Vec<_>>().join(" or ")
}

/// The addresses of hosts, as their nodes announced them.
type Hosts = HashMap<String, Vec<SocketAddr>>;

#[derive(Debug, Default)]
pub(crate) struct NodeSearch {
    /// The beginning of the cluster's id. Empty: any cluster, if there is only one.
    wanted: Mutex<String>,
    /// The cluster of the nodes that were found last.
    found: Mutex<String>,
    /// Whether only nodes with TLS count.
    is_secure: bool,
    hosts: Arc<Mutex<Hosts>>,
    /// Failed connections since the last response or search.
    connect_failures: AtomicUsize,
    /// When and why a search failed last. Locked during a search, so that requests share one.
    failure: tokio::sync::Mutex<Option<(Instant, SearchError)>>,
}

impl Client {
    /// Counts whether a connection to an endpoint succeeded.
    pub(crate) fn count_connection(&self, connected: bool) {
        let Some(search) = self.node_search() else { return };
        if connected {
            search.connect_failures.store(0, Ordering::Relaxed);
            search.confirm();
        } else {
            search.connect_failures.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Searches for nodes if the endpoint is `mdns:` and the client can reach no node that it knows. Returns whether a
    /// later call can find others.
    pub(crate) async fn find_nodes(&self, time_limit: Duration) -> Result<bool, Error> {
        let Some(search) = self.node_search() else { return Ok(false) };
        let is_due = || search.connect_failures.load(Ordering::Relaxed) >= self.endpoints().in_order().len();
        if !is_due() {
            return Ok(true);
        }
        let asked_at = Instant::now();
        let mut failure = search.failure.lock().await;
        if let Some((failed_at, error)) = &*failure
            && *failed_at >= asked_at
        {
            return Err(Error::Search { source: error.clone() });
        }
        if is_due() {
            let found = search.run(time_limit).await;
            let found = found.inspect_err(|error| *failure = Some((Instant::now(), error.clone())));
            self.endpoints().replace_given(found.map_err(|source| Error::Search { source })?);
            search.connect_failures.store(0, Ordering::Relaxed);
        }
        Ok(false)
    }
}

impl NodeSearch {
    /// None if the endpoints are URLs.
    pub(crate) fn parse(endpoints: &[String], is_secure: bool) -> Result<Option<Self>, BuildError> {
        let cluster = |endpoint: &String| {
            let (scheme, cluster) = endpoint.split_at_checked(ENDPOINT.len())?;
            scheme.eq_ignore_ascii_case(ENDPOINT).then(|| cluster.trim_matches('/').to_lowercase())
        };
        let Some((endpoint, wanted)) = endpoints.iter().find_map(|endpoint| Some((endpoint, cluster(endpoint)?)))
        else {
            return Ok(None);
        };
        let invalid = |reason| Err(BuildError::Endpoint { endpoint: endpoint.clone(), reason });
        if endpoints.len() > 1 {
            return invalid("it stands for all nodes on the local network, so it must be the only endpoint");
        }
        if !wanted.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
            return invalid("only the id of a cluster can follow `mdns:`");
        }
        // The first request searches.
        let connect_failures = AtomicUsize::new(usize::MAX / 2);
        Ok(Some(Self { wanted: Mutex::new(wanted), is_secure, connect_failures, ..Self::default() }))
    }

    /// Resolves only the hosts of the nodes that were found last, to the addresses that they announced. The names may
    /// be unknown to this machine's name servers.
    pub(crate) fn resolver(&self) -> Resolver {
        let hosts = self.hosts.clone();
        Resolver::with_lookup(move |host| {
            let known = lock(&hosts).get(&host).cloned();
            async move { known.ok_or_else(|| io::Error::other("no node announced this host")) }
        })
    }

    /// Returns the URLs of the nodes. Never an empty list.
    async fn run(&self, time_limit: Duration) -> Result<Vec<Url>, SearchError> {
        let (time_limit, wanted) = (time_limit.min(TIME_LIMIT), lock(&self.wanted).clone());
        let is_wanted = |found: &FoundNode| is_wanted(&found.node, &wanted, self.is_secure);
        // Only all nodes show whether the network has a second cluster.
        let wait_for = if wanted.is_empty() { WaitFor::AllNodes } else { WaitFor::FirstNode };
        let found =
            find_nodes(time_limit, wait_for, is_wanted).await.map_err(|source| SearchError::Mdns { source })?;
        if found.is_empty() {
            return Err(SearchError::NoNode { time_limit_ms: time_limit.as_millis() });
        }
        let nodes = choose(found, &wanted, self.is_secure)?;
        let mut hosts = Hosts::new();
        for FoundNode { node, addresses } in &nodes {
            let addresses = addresses.iter().map(|address| SocketAddr::new(*address, 0));
            hosts.entry(node.host.to_lowercase()).or_default().extend(addresses);
        }
        *lock(&self.found) = nodes[0].node.cluster.to_lowercase();
        *lock(&self.hosts) = hosts;
        Ok(nodes.iter().map(|found| url(&found.node)).collect())
    }

    /// A node that was found has answered: from now on, only its cluster counts.
    fn confirm(&self) {
        let found = lock(&self.found);
        let mut wanted = lock(&self.wanted);
        if *wanted != *found {
            wanted.clone_from(&found);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Each change is a single assignment, so a panic elsewhere leaves a complete value.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn is_wanted(node: &NodeAddress, wanted: &str, is_secure: bool) -> bool {
    node.cluster.to_lowercase().starts_with(wanted) && (node.is_secure || !is_secure) && parse_url(node).is_some()
}

/// Returns the wanted nodes if all of them belong to one cluster.
fn choose(found: Vec<FoundNode>, wanted: &str, is_secure: bool) -> Result<Vec<FoundNode>, SearchError> {
    let clusters = |found: &[FoundNode]| -> Vec<String> {
        found.iter().map(|found| found.node.cluster.clone()).collect::<BTreeSet<_>>().into_iter().collect()
    };
    let all = clusters(&found);
    let (nodes, others): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|found| is_wanted(&found.node, wanted, is_secure));
    let chosen = clusters(&nodes);
    match chosen.len() {
        1 => Ok(nodes),
        0 if others.iter().any(|other| is_wanted(&other.node, wanted, false)) => Err(SearchError::NoTls),
        0 => Err(SearchError::OtherCluster { wanted: wanted.to_owned(), clusters: all }),
        _ => Err(SearchError::SeveralClusters { clusters: chosen }),
    }
}

fn parse_url(node: &NodeAddress) -> Option<Url> {
    let scheme = if node.is_secure { "https" } else { "http" };
    let host = match node.host.parse() {
        Ok(IpAddr::V6(address)) => format!("[{address}]"),
        _ => node.host.clone(),
    };
    Url::parse(&format!("{scheme}://{host}:{}", node.port)).ok()
}

fn url(node: &NodeAddress) -> Url {
    parse_url(node).expect("only nodes with a valid URL are wanted")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(cluster: &str, host: &str, is_secure: bool) -> FoundNode {
        let node = NodeAddress { cluster: cluster.to_owned(), host: host.to_owned(), port: 7900, is_secure };
        FoundNode { node, addresses: vec![[10, 0, 0, 1].into()] }
    }

    fn parse(endpoints: &[&str]) -> Result<Option<String>, BuildError> {
        let endpoints: Vec<_> = endpoints.iter().map(|&endpoint| endpoint.to_owned()).collect();
        NodeSearch::parse(&endpoints, false).map(|search| search.map(|search| lock(&search.wanted).clone()))
    }

    #[test]
    fn endpoint_names_any_cluster_or_one() {
        assert_eq!(parse(&["mdns:"]).expect("any cluster"), Some(String::new()));
        assert_eq!(parse(&["MDNS://44A1-"]).expect("one cluster"), Some("44a1-".to_owned()));
        assert_eq!(parse(&["mdns.example:7900", "é", ""]).expect("URLs"), None);
        for (endpoints, reason) in
            [(&["http://a", "mdns:"][..], "the only endpoint"), (&["mdns:a b"][..], "the id of a cluster")]
        {
            let error = parse(endpoints).expect_err(reason).to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn nodes_of_one_cluster_are_chosen() {
        let choose = |found: &[FoundNode], wanted: &str, is_secure| {
            let chosen = choose(found.to_vec(), wanted, is_secure).map_err(|error| error.to_string())?;
            Ok::<_, String>(chosen.iter().map(|found| url(&found.node).to_string()).collect::<Vec<_>>())
        };
        let (first, second) = (node("a-1", "10.0.0.1", false), node("a-1", "node-2.example", true));
        let other = node("b-2", "fd00::1", true);
        let urls = ["http://10.0.0.1:7900/", "https://node-2.example:7900/"];
        assert_eq!(choose(&[first.clone(), second.clone()], "", false), Ok(urls.map(str::to_owned).to_vec()));
        assert_eq!(choose(&[first.clone(), second.clone()], "", true), Ok(vec![urls[1].to_owned()]));
        let all = [first.clone(), second, other];
        assert_eq!(choose(&all, "b", false), Ok(vec!["https://[fd00::1]:7900/".to_owned()]));
        let several = choose(&all, "", false).expect_err("two clusters");
        assert!(several.ends_with("name one, as `mdns:a-1` or `mdns:b-2`"), "{several}");
        let missing = choose(&all, "c", false).expect_err("another cluster");
        assert!(missing.contains("of cluster `c`") && missing.ends_with("only nodes of a-1 and b-2"), "{missing}");
        let insecure = choose(&[first], "a", true).expect_err("no TLS");
        assert!(insecure.contains("no node with TLS"), "{insecure}");
    }

    #[test]
    fn search_stays_with_the_cluster_that_answered() {
        let search = NodeSearch::parse(&["mdns:".to_owned()], false).expect("it is valid").expect("a search");
        *lock(&search.found) = "a-1".to_owned();
        search.confirm();
        assert_eq!(*lock(&search.wanted), "a-1");
    }
}
