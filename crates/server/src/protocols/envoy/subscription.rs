//! What the client of a stream wants, and what it has. There are two variants of xDS:
//!
//! - *State of the world*: each request has all names, and each response has all resources.
//! - *Delta*: requests add and remove names, and responses have only the resources that changed.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::message::{ClientNode, DeltaDiscoveryRequest, DiscoveryRequest, Resource};
use super::version_of_all;

/// The name for all resources of a type. Clients that use it ask for no resource by name.
const ALL: &str = "*";

/// A request of either variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Request {
    /// Absent in most requests after the first one.
    pub(super) client: Option<ClientNode>,
    pub(super) type_url: String,
    /// That of the response which this request confirms. Empty if there is none.
    pub(super) nonce: String,
    /// Why the client rejected that response.
    pub(super) rejection: Option<String>,
    pub(super) names: Names,
    /// That of all resources which the client has. None if it lacks one.
    pub(super) version: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Names {
    All(Vec<String>),
    Delta {
        subscribe: Vec<String>,
        unsubscribe: Vec<String>,
        /// The versions that the client has from an earlier stream.
        versions: HashMap<String, String>,
    },
}

impl From<DiscoveryRequest> for Request {
    fn from(request: DiscoveryRequest) -> Self {
        let DiscoveryRequest { version_info, node, resource_names, type_url, response_nonce, error_detail } = request;
        Self {
            client: node,
            type_url,
            nonce: response_nonce,
            rejection: error_detail.map(|error| error.message),
            names: Names::All(resource_names),
            version: Some(version_info).filter(|version| !version.is_empty()),
        }
    }
}

impl From<DeltaDiscoveryRequest> for Request {
    fn from(request: DeltaDiscoveryRequest) -> Self {
        let known = &request.initial_resource_versions;
        let names = request.resource_names_subscribe.iter();
        let versions: Option<BTreeMap<_, _>> = names.map(|name| Some((&**name, &**known.get(name)?))).collect();
        Self {
            version: versions.map(|versions| version_of_all(versions.into_iter())),
            client: request.node,
            type_url: request.type_url,
            nonce: request.response_nonce,
            rejection: request.error_detail.map(|error| error.message),
            names: Names::Delta {
                subscribe: request.resource_names_subscribe,
                unsubscribe: request.resource_names_unsubscribe,
                versions: request.initial_resource_versions,
            },
        }
    }
}

/// The resources of one type that a client wants.
#[derive(Debug, Default)]
pub(super) struct Subscription {
    /// Each name with the version that the client got last.
    names: BTreeMap<String, Option<String>>,
    /// Counts the responses. The last one has this number as its nonce.
    responses: u64,
    /// The number of the last response that the client has confirmed.
    confirmed: u64,
    has_requested: bool,
    /// Whether the client waits for a response, even if that has no news.
    is_due: bool,
}

impl Subscription {
    pub(super) fn names(&self) -> impl ExactSizeIterator<Item = &str> {
        self.names.keys().map(String::as_str)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.names.contains_key(name)
    }

    /// Whether the client has some version of a resource.
    pub(super) fn is_sent(&self, name: &str) -> bool {
        self.names.get(name).is_some_and(Option::is_some)
    }

    pub(super) fn nonce(&self) -> String {
        self.responses.to_string()
    }

    /// Notes a confirmation in the variant "state of the world". Returns true if it repeats one. That is how Envoy asks
    /// for the endpoints of a changed cluster, which it does not use before it has got them again.
    pub(super) fn confirm(&mut self, nonce: &str) -> bool {
        if nonce != self.nonce() {
            return false;
        }
        let is_repeated = std::mem::replace(&mut self.confirmed, self.responses) == self.responses;
        self.is_due |= is_repeated;
        is_repeated
    }

    /// Takes the names of a request. Returns false if it only confirms or rejects a response.
    pub(super) fn update(&mut self, nonce: &str, names: Names) -> bool {
        match names {
            Names::All(names) => {
                // The client sent this before it got the last response. Its next request counts. The first one always
                // counts, because older versions of Envoy send the nonce of their previous stream in it.
                if self.responses > 0 && !nonce.is_empty() && nonce != self.nonce() {
                    return false;
                }
                let names: BTreeSet<_> = names.into_iter().filter(|name| name != ALL).collect();
                if self.has_requested && names.iter().eq(self.names.keys()) {
                    return false;
                }
                self.names = names.into_iter().map(|name| (name, None)).collect();
                self.is_due = true;
            }
            // Each of these requests changes the names, whatever response it confirms.
            Names::Delta { subscribe, unsubscribe, mut versions } => {
                if self.has_requested && subscribe.is_empty() && unsubscribe.is_empty() {
                    return false;
                }
                for name in subscribe.into_iter().filter(|name| name != ALL) {
                    // A client that asks again has dropped the resource.
                    let version = versions.remove(&name);
                    self.names.insert(name, version);
                }
                for name in unsubscribe {
                    self.names.remove(&name);
                }
                // The client asks for all resources, and waits until it knows that there are none.
                self.is_due |= !self.has_requested && self.names.is_empty();
            }
        }
        self.has_requested = true;
        true
    }

    /// Chooses which of the present resources to send. None if the client needs no response.
    pub(super) fn respond(&mut self, mut present: Vec<Resource>, is_delta: bool) -> Option<Vec<Resource>> {
        let is_new = |resource: &Resource| {
            self.names.get(&resource.name).is_some_and(|version| version.as_ref() != Some(&resource.version))
        };
        if !self.is_due && !present.iter().any(is_new) {
            return None;
        }
        if is_delta {
            present.retain(is_new);
        }
        for resource in &present {
            self.names.insert(resource.name.clone(), Some(resource.version.clone()));
        }
        self.is_due = false;
        self.responses += 1;
        Some(present)
    }
}

#[cfg(test)]
mod tests {
    use super::super::message::Encoded;
    use super::*;

    fn all(names: &[&str]) -> Names {
        Names::All(names.iter().map(|name| (*name).to_owned()).collect())
    }

    fn delta(subscribe: &[&str], unsubscribe: &[&str], versions: &[(&str, &str)]) -> Names {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let versions = versions.iter().map(|(name, version)| ((*name).to_owned(), (*version).to_owned()));
        Names::Delta { subscribe: owned(subscribe), unsubscribe: owned(unsubscribe), versions: versions.collect() }
    }

    /// The names of the resources in the response, if the client needs one. `present` has each name with its version.
    fn respond(client: &mut Subscription, present: &[(&str, &str)], is_delta: bool) -> Option<Vec<String>> {
        let resources = present.iter().map(|(name, version)| Resource {
            name: (*name).to_owned(),
            version: (*version).to_owned(),
            content: Encoded::default(),
        });
        let sent = client.respond(resources.collect(), is_delta)?;
        Some(sent.into_iter().map(|resource| resource.name).collect())
    }

    fn names(names: &[&str]) -> Option<Vec<String>> {
        Some(names.iter().map(|name| (*name).to_owned()).collect())
    }

    #[test]
    fn state_of_the_world_has_all_names_after_each_change() {
        let mut client = Subscription::default();
        assert!(client.update("", all(&["web", "db"])));
        assert_eq!(respond(&mut client, &[("db", "1"), ("web", "1")], false), names(&["db", "web"]));
        assert_eq!(client.nonce(), "1");
        // A mere confirmation gets no response.
        client.update("1", all(&["db", "web"]));
        assert_eq!(respond(&mut client, &[("db", "1"), ("web", "1")], false), None);
        assert_eq!(respond(&mut client, &[("db", "2"), ("web", "1")], false), names(&["db", "web"]));
        // This request is older than the second response.
        assert!(!client.update("1", all(&["db"])));
        assert!(client.names().eq(["db", "web"]));
        assert!(client.update("2", all(&["db"])));
        assert_eq!(respond(&mut client, &[("db", "2")], false), names(&["db"]));
    }

    #[test]
    fn first_request_counts_with_the_nonce_of_an_earlier_stream() {
        let mut client = Subscription::default();
        assert!(client.update("7", all(&["web"])));
        assert_eq!(respond(&mut client, &[("web", "1")], false), names(&["web"]));
        assert!(!client.update("7", all(&["db"])));
        assert!(client.names().eq(["web"]));
    }

    #[test]
    fn request_for_all_resources_gets_one_empty_response() {
        for (first, confirmation, is_delta) in [
            (all(&[]), all(&[]), false),
            (all(&["*"]), all(&["*"]), false),
            (delta(&[], &[], &[]), delta(&[], &[], &[]), true),
            (delta(&["*"], &[], &[]), delta(&[], &[], &[]), true),
        ] {
            let mut client = Subscription::default();
            assert!(client.update("", first));
            assert_eq!(respond(&mut client, &[], is_delta), names(&[]));
            client.update("1", confirmation);
            assert_eq!(respond(&mut client, &[], is_delta), None);
        }
    }

    #[test]
    fn delta_has_only_what_the_client_lacks() {
        let mut client = Subscription::default();
        // After a new connection, the client has one of the resources already.
        assert!(client.update("", delta(&["web", "db"], &[], &[("web", "1")])));
        assert_eq!(respond(&mut client, &[("db", "1"), ("web", "1")], true), names(&["db"]));
        assert!(!client.update("1", delta(&[], &[], &[])));
        assert_eq!(respond(&mut client, &[("db", "1"), ("web", "1")], true), None);
        assert_eq!(respond(&mut client, &[("db", "1"), ("web", "2")], true), names(&["web"]));
        // A change of names counts although it confirms an earlier response.
        assert!(client.update("1", delta(&["cache"], &["db"], &[])));
        assert!(client.names().eq(["cache", "web"]));
        assert_eq!(respond(&mut client, &[("cache", "1"), ("web", "2")], true), names(&["cache"]));
        // The client has dropped this resource, and wants it again.
        client.update("3", delta(&["web"], &[], &[]));
        assert_eq!(respond(&mut client, &[("cache", "1"), ("web", "2")], true), names(&["web"]));
    }
}
