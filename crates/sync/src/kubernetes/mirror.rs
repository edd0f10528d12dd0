//! A local copy of the objects of one kind. A list counts only once all its pages have arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use futures_util::StreamExt;
use futures_util::stream::{LocalBoxStream, SelectAll, select_all};
use k8s_openapi::NamespaceResourceScope;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;

use super::{WATCH_SECONDS, explain};
use crate::error::{Error, causes};

/// A slice can have a thousand endpoints.
const PAGE_SIZE: u32 = 100;

/// Namespace and name.
pub(super) type Key = (String, String);

/// With the position of its watch.
type Notice<K> = (usize, watcher::Result<Event<K>>);

/// What one watch has seen.
struct Part<T> {
    objects: BTreeMap<Key, T>,
    is_complete: bool,
}

/// Keeps a `T` of each `K`.
pub(super) struct Mirror<K, T> {
    notices: SelectAll<LocalBoxStream<'static, Notice<K>>>,
    parts: Vec<Part<T>>,
    reduce: fn(K) -> T,
}

impl<K, T> Mirror<K, T>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
{
    /// Without namespaces, it watches all.
    pub(super) fn new(
        client: &Client,
        namespaces: &BTreeSet<String>,
        label: Option<&str>,
        reduce: fn(K) -> T,
    ) -> Self {
        let mut config = watcher::Config::default().timeout(WATCH_SECONDS).page_size(PAGE_SIZE);
        config.label_selector = label.map(str::to_owned);
        let named = namespaces.iter().map(|namespace| Api::namespaced(client.clone(), namespace));
        let apis = named.chain(namespaces.is_empty().then(|| Api::all(client.clone())));
        let watch = |(n, api)| watcher(api, config.clone()).map(move |event| (n, event)).boxed_local();
        let notices = select_all(apis.enumerate().map(watch));
        let parts = notices.iter().map(|_| Part { objects: BTreeMap::new(), is_complete: false }).collect();
        Self { notices, parts, reduce }
    }

    pub(super) async fn next(&mut self) -> Notice<K> {
        self.notices.next().await.expect("a watcher never ends")
    }

    /// Returns whether an object that matters may have changed.
    pub(super) fn apply(&mut self, (n, event): Notice<K>, matters: impl Fn(&T) -> bool) -> Result<bool, Error> {
        use watcher::Error::{InitialListFailed, WatchError, WatchFailed, WatchStartFailed};
        let (part, key) =
            (&mut self.parts[n], |object: &K| (object.namespace().unwrap_or_default(), object.name_any()));
        let failure = |reason| Err(Error::Platform { action: format!("list and watch {}", K::plural(&())), reason });
        match event {
            Ok(Event::Init) => *part = Part { objects: BTreeMap::new(), is_complete: false },
            Ok(Event::InitDone) => part.is_complete = true,
            Ok(Event::InitApply(object) | Event::Apply(object)) => {
                let (key, new) = (key(&object), (self.reduce)(object));
                return Ok(matters(&new) | part.objects.insert(key, new).as_ref().is_some_and(matters));
            }
            Ok(Event::Delete(object)) => return Ok(part.objects.remove(&key(&object)).as_ref().is_some_and(matters)),
            // The version is too old, and the watcher lists again.
            Err(WatchError(status)) if status.code == 410 => {}
            Err(InitialListFailed(error) | WatchStartFailed(error) | WatchFailed(error)) => {
                return failure(explain(&error));
            }
            Err(error) => return failure(causes(&error)),
        }
        Ok(true)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.parts.iter().all(|part| part.is_complete)
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.parts.iter().any(|part| part.objects.contains_key(key))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Key, &T)> {
        self.parts.iter().flat_map(|part| &part.objects)
    }
}
