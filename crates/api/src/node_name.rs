//! The names of nodes, and which node an operator means.
//!
//! Nodes and the command line apply the same rule.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::cluster::ClusterChangeResponse;

/// As for a label of a host name.
const NAME_BYTES_MAX: usize = 63;

/// A member, with all that an operator may call it by.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct NamedNode {
    pub node_id: u64,
    /// Its setting `node_name`, or the default of that setting.
    pub name: String,
    /// `host:port` of the peer port.
    pub peer_address: String,
    /// `host:port` of the client port.
    pub api_address: String,
}

impl NamedNode {
    /// `recorded` is the name that the cluster has for the node, if any.
    pub fn new(node_id: u64, recorded: Option<&str>, peer_address: &str, api_address: &str) -> Self {
        let name = name_of(recorded, peer_address);
        Self { node_id, name, peer_address: peer_address.to_owned(), api_address: api_address.to_owned() }
    }

    /// The name and the peer address: `n3 at 10.0.0.3:7901`.
    pub fn label(&self) -> String {
        if self.name == self.peer_address {
            self.name.clone()
        } else {
            format!("{} at {}", self.name, self.peer_address)
        }
    }

    fn is_called(&self, text: &str) -> bool {
        match text.parse::<u64>() {
            Ok(node_id) => node_id == self.node_id,
            Err(_) => {
                self.name.eq_ignore_ascii_case(text)
                    || means(text, &self.peer_address)
                    || means(text, &self.api_address)
            }
        }
    }
}

impl fmt::Display for NamedNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} ({})", self.node_id, self.label())
    }
}

/// The result of a membership change, or of its dry run, with the names of the nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct NamedChange {
    #[serde(flatten)]
    pub change: ClusterChangeResponse,
    /// The node of `node_id`. It may be absent for a node that this change adds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NamedNode>,
    /// The node whose place it takes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced: Option<NamedNode>,
}

impl NamedChange {
    /// `nodes` has the members after the change, and then those before it.
    pub fn new(change: ClusterChangeResponse, replaced: Option<u64>, nodes: &[NamedNode]) -> Self {
        let named = |id: Option<u64>| nodes.iter().find(|node| Some(node.node_id) == id).cloned();
        Self { node: named(change.node_id), replaced: named(replaced), change }
    }
}

/// A text means no node, or several.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FindError {
    is_ambiguous: bool,
    message: String,
}

impl FindError {
    pub fn is_ambiguous(&self) -> bool {
        self.is_ambiguous
    }
}

impl fmt::Display for FindError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for FindError {}

/// Finds a node by its number, its name, or a text that [`means`] one of its addresses.
///
/// # Errors
/// If no node fits, or several do.
pub fn find<'a>(nodes: &'a [NamedNode], text: &str) -> Result<&'a NamedNode, FindError> {
    let called = || nodes.iter().filter(|node| node.is_called(text));
    // A node that lost its disk shares its address with its successor. It holds the place until they are exchanged.
    match called().min_by_key(|node| node.node_id) {
        Some(first) if called().all(|node| node.peer_address == first.peer_address) => Ok(first),
        Some(_) => {
            let message = format!("{text} is ambiguous: it fits {}; give a number or a peer address", list(called()));
            Err(FindError { is_ambiguous: true, message })
        }
        None => {
            let message = format!("the cluster has no node {text}; its members are {}", list(nodes.iter()));
            Err(FindError { is_ambiguous: false, message })
        }
    }
}

fn list<'a>(nodes: impl Iterator<Item = &'a NamedNode>) -> String {
    nodes.map(NamedNode::to_string).collect::<Vec<_>>().join(", ")
}

/// A node's number and name: `5 (n4)`. None if it has no name that tells it from the nodes at other addresses.
pub fn number_and_name(nodes: &[NamedNode], node_id: u64) -> Option<String> {
    let NamedNode { name, peer_address, .. } = nodes.iter().find(|node| node.node_id == node_id)?;
    let is_shared = nodes.iter().any(|other| other.name == *name && other.peer_address != *peer_address);
    (is_name(name) && !is_shared).then(|| format!("{node_id} ({name})"))
}

/// Adds the names to a message that says `node 5`, `nodes 1, 2 and 5` or `silent: 2, 5`.
///
/// It works on finished text, because messages also come from other nodes. A number before a parenthesis
/// stays, so a second call changes nothing. So do `its node 5` and `node 5 of …`, which may count another cluster's nodes.
pub fn with_names(message: &str, nodes: &[NamedNode]) -> String {
    let words: Vec<&str> = message.split(' ').collect();
    let (mut named, mut expects_number, mut is_list) = (Vec::new(), false, false);
    for (at, word) in words.iter().copied().enumerate() {
        let next = words.get(at + 1).copied().unwrap_or_default();
        let digits = word.trim_end_matches([',', ';', ':', '.', ')', '\n']);
        let (number, end) = (digits.parse::<u64>().ok().filter(|_| expects_number), &word[digits.len()..]);
        let stays = end.is_empty() && (next.starts_with('(') || next == "of");
        let name = number.filter(|_| !stays).and_then(|number| number_and_name(nodes, number));
        named.push(name.map_or_else(|| word.to_owned(), |name| name + end));
        (expects_number, is_list) = match word.trim_start_matches('(') {
            "node" => (!words[..at].ends_with(&["its"]), false),
            "nodes" | "silent:" => (true, true),
            "and" => (is_list, false),
            _ if is_list && number.is_some() => (end == ",", true),
            _ => (false, false),
        };
    }
    named.join(" ")
}

/// Whether a text can be a node's name. A number cannot, because it would mean another node.
pub fn is_name(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
        && !text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}

/// The name that a host name gives to its node: the first label. None for an IP address, and for `localhost`.
pub fn name_of_host(host: &str) -> Option<&str> {
    host.split('.').next().filter(|label| is_name(label) && !label.eq_ignore_ascii_case("localhost"))
}

/// The name of a node. If the cluster has recorded none, it is that of its host, or else its peer address.
pub fn name_of(recorded: Option<&str>, peer_address: &str) -> String {
    recorded.or_else(|| name_of_host(host_and_port(peer_address).0)).unwrap_or(peer_address).to_owned()
}

/// Whether a text is this address. It may lack the port, and the last labels of a host name.
pub fn means(text: &str, address: &str) -> bool {
    let ((given, given_port), (host, port)) = (host_and_port(text), host_and_port(address));
    let is_host = match host.parse::<IpAddr>() {
        Ok(ip) => given.parse::<IpAddr>() == Ok(ip),
        Err(_) => {
            let mut labels = host.split('.');
            let is_next = |given: &str| labels.next().is_some_and(|label| label.eq_ignore_ascii_case(given));
            given.trim_end_matches('.').split('.').all(is_next)
        }
    };
    is_host && (given_port.is_none() || given_port == port)
}

/// Splits `HOST` or `HOST:PORT`. An IPv6 address loses its brackets.
pub fn host_and_port(text: &str) -> (&str, Option<&str>) {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, Some(port)),
        _ => (text, None),
    };
    (host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host), port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_means_one_node_or_is_refused() {
        let nodes = [
            NamedNode::new(1, None, "pod-1.east.svc:7901", "api.example:7900"),
            NamedNode::new(2, None, "pod-10.east.svc:7901", "api.example:7900"),
            NamedNode::new(3, None, "pod-10.west.svc:7901", "api.example:7900"),
            NamedNode::new(4, Some("n4"), "10.0.0.4:7901", "10.0.0.4:7900"),
            NamedNode::new(5, None, "[fd00::5]:7901", "[fd00::5]:7900"),
            NamedNode::new(6, Some("n4"), "10.0.0.4:7901", "10.0.0.4:7900"),
        ];
        let (unknown, ambiguous) = (Err(false), Err(true));
        for (texts, expected) in [
            (&["1", "pod-1", "POD-1.east", "pod-1:7901", "pod-1.east.svc."][..], Ok(1)),
            (&["pod-10.west"], Ok(3)),
            (&["N4", "10.0.0.4", "10.0.0.4:7900"], Ok(4)),
            (&["fd00:0::5", "[fd00::5]", "[fd00::5]:7901"], Ok(5)),
            (&["6"], Ok(6)),
            (&["pod-10", "api.example"], ambiguous),
            (&["", ".", "10", "10.0", "pod", "pod-1:1", "pod-1.west", "é"], unknown),
        ] {
            for text in texts {
                let found = find(&nodes, text).map(|node| node.node_id).map_err(|error| error.is_ambiguous());
                assert_eq!(found, expected, "{text}");
            }
        }
    }

    #[test]
    fn message_gets_the_names_of_members_once() {
        let nodes = [(1, Some("n1")), (2, None), (5, Some("n4"))]
            .map(|(id, name)| NamedNode::new(id, name, &format!("10.0.0.{id}:7901"), ""));
        for named in [
            "node 5 (n4) is 1 entry behind node 1 (n1), 5 times",
            "nodes 1 (n1), 2 and 5 (n4): 1.0.0 (node 5 (n4))",
            "1 of 5 (silent: 2, 5 (n4))",
            "node 2, node 7, node 1.2.3.4, --node 1, node 1 (n1 at a:1), its node 5, node 5 of another cluster",
        ] {
            assert_eq!(with_names(&named.replace(" (n1)", "").replace(" (n4)", ""), &nodes), named);
            assert_eq!(with_names(named, &nodes), named);
        }
    }

    #[test]
    fn default_name_is_never_a_number() {
        assert_eq!(name_of(None, "rollcall-2.rollcall.shop.svc:7901"), "rollcall-2");
        for address in ["10.0.0.3:7901", "[fd00::5]:7901", "localhost:7901", "2.nodes.example:7901"] {
            assert_eq!(name_of(None, address), address);
        }
    }
}
