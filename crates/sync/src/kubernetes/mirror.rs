//! A local copy of the objects of one kind. A list counts only once all its pages have arrived, and its watch has begun.
//!
//! kube's watcher tells neither when a watch has begun nor when a request hangs, so this file has its own loop.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Debug;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use k8s_openapi::NamespaceResourceScope;
use kube::api::{ListParams, WatchEvent, WatchParams};
use kube::core::DeserializeGuard;
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{FAILURE_PAUSE, ask, explain, is_too_large};
use crate::error::Error;
use crate::platform::in_time;
use crate::reconciler::RETRY_PAUSE;

/// A slice can have a thousand endpoints.
const PAGE_SIZE: u32 = 100;

/// A faulty server or proxy could name a next page for ever.
const PAGES_MAX: u32 = 10_000;

/// The server ends each watch after this time. Only the next one shows that a right was withdrawn.
const WATCH_SECONDS: u32 = 20;

/// A longer silence shows a dead connection.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 5);

/// The version is too old, so a new list is needed.
const GONE: u16 = 410;

/// Namespace and name.
pub(super) type Key = (String, String);

pub(super) enum Content<T> {
    Awaited,
    Failed(String),
    Read(BTreeMap<Key, T>),
}

/// Keeps a `T` of each `K`.
pub(super) struct Mirror<K, T> {
    api: Api<DeserializeGuard<K>>,
    label: Option<String>,
    reduce: fn(DeserializeGuard<K>) -> T,
    pub(super) content: RefCell<Content<T>>,
}

impl<K, T> Mirror<K, T>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned + 'static,
{
    /// Without a namespace, it has all.
    pub(super) fn new(
        client: &Client,
        namespace: Option<&str>,
        label: Option<&str>,
        reduce: fn(DeserializeGuard<K>) -> T,
    ) -> Self {
        let api = namespace.map_or_else(|| Api::all(client.clone()), |name| Api::namespaced(client.clone(), name));
        Self { api, label: label.map(str::to_owned), reduce, content: RefCell::new(Content::Awaited) }
    }

    /// Notifies of each list and failure, and of changes to objects that matter.
    pub(super) async fn follow(&self, changed: &Notify, matters: impl Fn(&T) -> bool) -> Infallible {
        loop {
            let next_at = Instant::now() + RETRY_PAUSE;
            if let Err(error) = self.list_and_watch(changed, &matters).await {
                let reason = error.to_string();
                if !matches!(self.content.replace(Content::Failed(reason.clone())), Content::Failed(old) if old == reason)
                {
                    changed.notify_one();
                }
                sleep(FAILURE_PAUSE).await;
            }
            sleep_until(next_at).await;
        }
    }

    /// Ends without an error if it needs a new list.
    async fn list_and_watch(&self, changed: &Notify, matters: &impl Fn(&T) -> bool) -> Result<(), Error> {
        let (listed, mut version) = self.list().await?;
        let refused = |error| Error::Platform { action: Self::action(), reason: explain(&error) };
        let mut listed = Some(listed);
        let parameters =
            WatchParams { label_selector: self.label.clone(), ..WatchParams::default() }.timeout(WATCH_SECONDS);
        loop {
            let next_at = Instant::now() + RETRY_PAUSE;
            let mut events = pin!(match in_time(&Self::action(), self.api.watch(&parameters, &version)).await? {
                Err(kube::Error::Api(status)) if status.code == GONE => return Ok(()),
                result => result.map_err(refused)?,
            });
            if let Some(objects) = listed.take() {
                self.content.replace(Content::Read(objects));
                changed.notify_one();
            }
            let first_version = version.clone();
            loop {
                let Ok(event) = timeout(SILENCE_MAX, events.next()).await else { return Ok(()) };
                // The events of a busy cluster together can pass the limit of an answer. The next watch loses none.
                if version != first_version && matches!(&event, Some(Err(error)) if is_too_large(error)) {
                    break;
                }
                let (object, exists) = match event.transpose().map_err(refused)? {
                    Some(WatchEvent::Added(object) | WatchEvent::Modified(object)) => (object, true),
                    Some(WatchEvent::Deleted(object)) => (object, false),
                    Some(WatchEvent::Bookmark(bookmark)) => {
                        version = bookmark.metadata.resource_version;
                        continue;
                    }
                    Some(WatchEvent::Error(status)) if status.code == GONE => return Ok(()),
                    Some(WatchEvent::Error(status)) => return Err(refused(kube::Error::Api(status))),
                    None => break,
                };
                version = Self::version(object.resource_version())?;
                if self.apply(object, exists, matters) {
                    changed.notify_one();
                }
            }
            sleep_until(next_at).await;
        }
    }

    /// With the version at which a watch continues.
    async fn list(&self) -> Result<(BTreeMap<Key, T>, String), Error> {
        let mut parameters =
            ListParams { label_selector: self.label.clone(), ..ListParams::default() }.limit(PAGE_SIZE);
        let mut objects = BTreeMap::new();
        for _ in 0..PAGES_MAX {
            let page = ask(&Self::action(), self.api.list(&parameters)).await?;
            objects.extend(page.items.into_iter().map(|object| self.entry(object)));
            parameters.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if parameters.continue_token.is_none() {
                return Ok((objects, Self::version(page.metadata.resource_version)?));
            }
        }
        let reason = format!("the list has more than the limit of {PAGES_MAX} pages");
        Err(Error::Platform { action: Self::action(), reason })
    }

    /// Returns whether the object matters, or did before.
    fn apply(&self, object: DeserializeGuard<K>, exists: bool, matters: &impl Fn(&T) -> bool) -> bool {
        let Content::Read(objects) = &mut *self.content.borrow_mut() else { return false };
        let (key, new) = self.entry(object);
        let matters_now = matters(&new);
        let old = if exists { objects.insert(key, new) } else { objects.remove(&key) };
        matters_now || old.as_ref().is_some_and(matters)
    }

    fn action() -> String {
        format!("list and watch {}", K::plural(&()))
    }

    fn version(given: Option<String>) -> Result<String, Error> {
        let missing =
            || Error::Platform { action: Self::action(), reason: "the answer has no resourceVersion".to_owned() };
        given.filter(|version| !version.is_empty()).ok_or_else(missing)
    }

    fn entry(&self, object: DeserializeGuard<K>) -> (Key, T) {
        ((object.namespace().unwrap_or_default(), object.name_any()), (self.reduce)(object))
    }
}
