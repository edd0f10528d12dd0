//! Tells a load balancer which URLs to use.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt};
use rollcall_api::Instance;

use super::Directory;

/// An item of [`Directory::changes`]. Its key is a URL, so the workers of one server count once.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Change {
    /// With one of the instances at this URL.
    Insert(String, Arc<Instance>),
    Remove(String),
}

impl Directory {
    /// The URLs from which [`pick`](Self::pick) chooses: first the present ones, and then each change. It feeds tonic's
    /// `Channel::balance_channel` and tower's `Discover`, and ends with the directory.
    ///
    /// A slow reader gets only the difference to what it has. Inserts come before removals, so a balancer is not empty
    /// in between.
    pub fn changes(&self) -> BoxStream<'static, Change> {
        let mut states = self.state.clone();
        states.mark_changed();
        let batches = stream::unfold((states, BTreeMap::new()), |(mut states, mut before)| async move {
            states.changed().await.ok()?;
            let view = Arc::clone(&states.borrow_and_update().view);
            let after: BTreeMap<_, _> = view.candidates().map(|it| (it.url.clone(), it)).collect();
            let mut changes = Vec::new();
            for (url, instance) in &after {
                if before.remove(url).is_none() {
                    changes.push(Change::Insert(url.clone(), Arc::clone(instance)));
                }
            }
            changes.extend(before.into_keys().map(Change::Remove));
            Some((stream::iter(changes), (states, after)))
        });
        batches.flatten().fuse().boxed()
    }
}
