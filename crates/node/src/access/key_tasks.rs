//! Keeps each remote key set of a node up to date, and tells the operator of those that it cannot fetch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rollcall_net::Warning;
use rollcall_registry::BindingName;
use rollcall_registry::state::KeyOrigin;
use rollcall_replica::Replica;
use tokio::task::{AbortHandle, JoinSet};

use super::remote_keys::{FetchFailure, RemoteKeySet};
use crate::node::Node;

/// Entries arrive much more often than issuers or their keys change.
const FOLLOW_INTERVAL_MIN: Duration = Duration::from_millis(50);

impl Node {
    /// Without authentication the node asks no issuer of the registry, because any client could name one.
    pub(super) fn remote_key_sets(&self) -> Vec<Arc<RemoteKeySet>> {
        let running = self.try_running().ok().filter(|_| self.requires_auth());
        let bindings = running.map(|running| running.replica.registry().read(|state| running.gate.bindings(state)));
        let of_issuers = bindings.iter().flat_map(|bindings| bindings.remote_key_sets());
        self.auth().remote_key_set().into_iter().chain(of_issuers).cloned().collect()
    }

    /// Runs until the node shuts down.
    pub(crate) async fn keep_key_sets(self, replica: Replica) {
        let mut tasks = JoinSet::new();
        self.draining().run_until_cancelled(self.follow_key_sets(&replica, &mut tasks)).await;
        tasks.shutdown().await;
    }

    async fn follow_key_sets(&self, replica: &Replica, tasks: &mut JoinSet<((), ())>) {
        self.wait_for_auth().await;
        let (mut applied, mut kept) = (replica.registry().subscribe(), Vec::<(_, AbortHandle)>::new());
        loop {
            let sets = self.remote_key_sets();
            let gone = kept.extract_if(.., |(known, _)| !sets.iter().any(|set| Arc::ptr_eq(set, known)));
            gone.for_each(|(_, task)| task.abort());
            while tasks.try_join_next().is_some() {}
            for set in sets {
                set.follow(replica);
                if !kept.iter().any(|(known, _)| Arc::ptr_eq(&set, known)) {
                    let (own, replica) = (set.clone(), replica.clone());
                    let keep = async move { tokio::join!(own.keep_fetching(), own.keep_storing(&replica)) };
                    kept.push((set, tasks.spawn(keep)));
                }
            }
            tokio::time::sleep(FOLLOW_INTERVAL_MIN).await;
            if applied.changed().await.is_err() {
                return;
            }
        }
    }

    /// By issuer. None stands for `jwt_jwks_url`.
    pub(super) fn key_failures(&self) -> BTreeMap<Option<BindingName>, FetchFailure> {
        let failure = |set: Arc<RemoteKeySet>| match set.origin() {
            KeyOrigin::Issuer { name, .. } => Some((Some(name.clone()), set.failure()?)),
            KeyOrigin::Setting(_) => Some((None, set.failure()?)),
        };
        self.remote_key_sets().into_iter().filter_map(failure).collect()
    }

    /// One for each set that this node cannot fetch. Anybody may read warnings, so they name no URL.
    pub(crate) fn key_warnings(&self) -> Vec<Warning> {
        let warning = |(issuer, failure): (Option<BindingName>, FetchFailure)| {
            let origin = issuer.map_or("jwt_jwks_url".to_owned(), |name| format!("issuer `{name}`"));
            let effect = match failure.has_keys {
                true => "it uses the last ones, so a new key does not work, and a withdrawn one still does",
                false => "it has none, so these callers cannot log in",
            };
            Warning { name: "issuer_keys", detail: format!("the node cannot fetch the keys of {origin}: {effect}") }
        };
        self.key_failures().into_iter().map(warning).collect()
    }
}
