//! The addresses of a cluster's machines, for node ports.
//!
//! Nodes are not watched: they change often, their addresses rarely, and few Services need them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::Node;
use kube::{Api, Client};
use tokio::sync::{Notify, Semaphore};
use tokio::time::sleep;

use super::{FAILURE_PAUSE, ask};

const READ_INTERVAL: Duration = Duration::from_secs(60);
const READS_MAX: usize = 16;

#[derive(Clone, Default, PartialEq)]
pub(super) struct Machine {
    /// From the last read that succeeded, the best first.
    pub(super) addresses: Option<Vec<IpAddr>>,
    pub(super) failure: Option<String>,
}

pub(super) struct Machines {
    api: Api<Node>,
    /// Those that are followed.
    known: RefCell<BTreeMap<String, Machine>>,
    /// By the latest snapshot.
    needed: RefCell<BTreeSet<String>>,
    missed: Notify,
    reads: Semaphore,
}

impl Machines {
    pub(super) fn new(client: &Client) -> Self {
        let (known, needed, missed) = Default::default();
        Self { api: Api::all(client.clone()), known, needed, missed, reads: Semaphore::new(READS_MAX) }
    }

    pub(super) fn begin_snapshot(&self) {
        self.needed.take();
    }

    /// Never waits: a new machine is empty until it has been read.
    pub(super) fn get(&self, name: &str) -> Machine {
        self.needed.borrow_mut().insert(name.to_owned());
        self.known.borrow().get(name).cloned().unwrap_or_else(|| {
            self.missed.notify_one();
            Machine::default()
        })
    }

    pub(super) fn are_awaited(&self) -> bool {
        self.needed
            .borrow()
            .iter()
            .any(|name| self.known.borrow().get(name).is_none_or(|it| *it == Machine::default()))
    }

    pub(super) async fn follow(&self, changed: &Notify) -> Infallible {
        let mut followed = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(()) = followed.next() => {}
                () = self.missed.notified() => {}
            }
            for name in &*self.needed.borrow() {
                self.known.borrow_mut().entry(name.clone()).or_insert_with(|| {
                    followed.push(self.follow_one(name.clone(), changed));
                    Machine::default()
                });
            }
        }
    }

    async fn follow_one(&self, name: String, changed: &Notify) {
        let mut machine = Machine::default();
        while self.needed.borrow().contains(&name) {
            match self.read(&name).await {
                Ok(addresses) => machine = Machine { addresses: Some(addresses), failure: None },
                Err(reason) => machine.failure = Some(reason),
            }
            if self.known.borrow_mut().insert(name.clone(), machine.clone()).as_ref() != Some(&machine) {
                changed.notify_one();
            }
            sleep(if machine.failure.is_some() { FAILURE_PAUSE } else { READ_INTERVAL }).await;
        }
        self.known.borrow_mut().remove(&name);
    }

    async fn read(&self, name: &str) -> Result<Vec<IpAddr>, String> {
        let _turn = self.reads.acquire().await;
        let node =
            ask(&format!("read the Node {name}"), self.api.get_opt(name)).await.map_err(|it| it.to_string())?;
        let all = node.and_then(|node| node.status?.addresses).unwrap_or_default();
        let of_type = |wanted| all.iter().filter(move |address| address.type_ == wanted);
        Ok(of_type("InternalIP").chain(of_type("ExternalIP")).filter_map(|it| it.address.parse().ok()).collect())
    }
}
