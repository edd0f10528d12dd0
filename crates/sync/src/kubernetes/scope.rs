//! One namespace, or the whole cluster. Each scope is read by itself, so that its failure concerns no other.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Client;
use tokio::sync::Notify;

use super::SYSTEM;
use super::definition::{self, Definition, Object};
use super::machines::Machines;
use super::mirror::{Content, Key, Mirror};
use super::slice::{SERVICE_NAME, Slice};
use crate::platform::Snapshot;
use crate::platform::snapshot::Spared;
use crate::state::Gap;

type Definitions = RefCell<BTreeMap<Key, Definition>>;

/// The namespaces to follow, or all if none is named. Each has the last good definitions of its Services, which must
/// outlast a connection.
pub struct Namespaces(BTreeMap<Option<String>, Definitions>);

impl FromIterator<String> for Namespaces {
    fn from_iter<I: IntoIterator<Item = String>>(names: I) -> Self {
        let mut scopes: BTreeMap<_, _> = names.into_iter().map(|name| (Some(name), RefCell::default())).collect();
        if scopes.is_empty() {
            scopes.insert(None, RefCell::default());
        }
        Self(scopes)
    }
}

impl Namespaces {
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys().flatten()
    }

    pub(super) fn scopes(&self, client: &Client, takes_all: bool) -> Vec<Scope<'_>> {
        let scopes = self.0.iter().map(|(namespace, definitions)| Scope {
            namespace: namespace.as_deref(),
            takes_all,
            // The server cannot select by an annotation.
            services: Mirror::new(client, namespace.as_deref(), None, Object::new),
            // Slices that people or other controllers write lack the labels of their Service.
            slices: Mirror::new(client, namespace.as_deref(), Some(SERVICE_NAME), Slice::new),
            definitions,
        });
        scopes.collect()
    }
}

pub(super) struct Scope<'s> {
    namespace: Option<&'s str>,
    takes_all: bool,
    services: Mirror<Service, Object>,
    slices: Mirror<EndpointSlice, Slice>,
    definitions: &'s Definitions,
}

impl Scope<'_> {
    pub(super) async fn follow(&self, changed: &Notify) -> Infallible {
        let matters = |service: &Object| self.takes_all || service.keys.get("register").is_some();
        let has_service = |slice: &Slice| match &*self.services.content.borrow() {
            Content::Read(services) => services.get(&slice.service).is_some_and(matters),
            _ => false,
        };
        tokio::select! {
            never = self.services.follow(changed, matters) => never,
            never = self.slices.follow(changed, has_service) => never,
        }
    }

    /// Adds its instances, or that they are unknown. Returns whether it could be read: None before the first answer.
    pub(super) fn add(&self, machines: &Machines, snapshot: &mut Snapshot) -> Option<Result<(), String>> {
        let failure = match (&*self.services.content.borrow(), &*self.slices.content.borrow()) {
            (Content::Read(services), Content::Read(slices)) => {
                let (mut before, mut by_service) = (self.definitions.take(), BTreeMap::<_, Vec<_>>::new());
                slices.values().for_each(|slice| by_service.entry(&slice.service).or_default().push(slice));
                for (key, service) in services {
                    let by_default = self.takes_all && key.0 != SYSTEM;
                    // A mistyped label is a fault like others, and no wish to leave.
                    if service.keys.wish().is_err() || service.keys.is_chosen(by_default, snapshot) {
                        let slices = by_service.remove(key).unwrap_or_default();
                        let good = definition::add(key, service, before.remove(key), &slices, machines, snapshot);
                        self.definitions.borrow_mut().extend(good.map(|good| (key.clone(), good)));
                    }
                }
                return Some(Ok(()));
            }
            (Content::Failed(reason), _) | (_, Content::Failed(reason)) => Some(reason.clone()),
            _ => None,
        };
        let Some(name) = self.namespace else { return failure.map(Err) };
        let text = format!("cannot read the namespace {name}: {}", failure.as_deref().unwrap_or("no answer yet"));
        snapshot.gaps.insert((Gap::Unread, text.clone()));
        snapshot.spared.push(Spared::Beginning(format!("{name}:")));
        failure.map(|_| Err(text))
    }
}
