//! The addresses of a cluster's machines, for node ports.
//!
//! Nodes are not watched: they change often, their addresses rarely, and few Services need them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::Node;
use kube::{Api, Client};
use tokio::time::sleep;

use super::explain;
use crate::error::Error;
use crate::platform::in_time;

const READ_INTERVAL: Duration = Duration::from_secs(60);
const READS_MAX: usize = 16;

/// The best first, or why the role may not read them.
type Addresses = Result<Vec<IpAddr>, String>;

pub(super) struct Machines {
    api: Api<Node>,
    known: RefCell<BTreeMap<String, Addresses>>,
    /// Since the last [`Self::read_missing`].
    asked_for: RefCell<BTreeSet<String>>,
}

impl Machines {
    pub(super) fn new(client: &Client) -> Self {
        Self { api: Api::all(client.clone()), known: RefCell::default(), asked_for: RefCell::default() }
    }

    /// Also None until [`Self::read_missing`] has read this machine.
    pub(super) fn address(&self, name: &str, is_ipv6: bool) -> Result<Option<IpAddr>, String> {
        self.asked_for.borrow_mut().insert(name.to_owned());
        let addresses = self.known.borrow().get(name).cloned().transpose()?;
        Ok(addresses.into_iter().flatten().find(|address| address.is_ipv6() == is_ipv6))
    }

    pub(super) fn are_forbidden(&self) -> bool {
        self.known.borrow().values().any(Result::is_err)
    }

    /// Reads the unknown machines that were asked for, and forgets those that were not. Returns whether it has read any.
    pub(super) async fn read_missing(&self) -> Result<bool, Error> {
        let mut missing = self.asked_for.take();
        self.known.borrow_mut().retain(|name, _| missing.remove(name));
        self.read_all(missing).await
    }

    /// Waits until a known machine has other addresses.
    pub(super) async fn changed(&self) -> Result<(), Error> {
        loop {
            sleep(READ_INTERVAL).await;
            let names = self.known.borrow().keys().cloned().collect();
            if self.read_all(names).await? {
                return Ok(());
            }
        }
    }

    /// Returns whether an answer is news.
    async fn read_all(&self, names: BTreeSet<String>) -> Result<bool, Error> {
        let reads = stream::iter(names).map(async |name| self.read(&name).await.map(|addresses| (name, addresses)));
        let answers: Vec<_> = reads.buffer_unordered(READS_MAX).try_collect().await?;
        let mut known = self.known.borrow_mut();
        let is_news = answers.iter().any(|(name, addresses)| known.get(name) != Some(addresses));
        known.extend(answers);
        Ok(is_news)
    }

    async fn read(&self, name: &str) -> Result<Addresses, Error> {
        let action = format!("read the Node {name}");
        let all = match in_time(&action, self.api.get_opt(name)).await? {
            Ok(node) => node.and_then(|node| node.status?.addresses).unwrap_or_default(),
            // A role for single namespaces lacks this right. That must not stop other Services.
            Err(kube::Error::Api(status)) if status.code == 403 => return Ok(Err(status.message)),
            Err(error) => return Err(Error::Platform { action, reason: explain(&error) }),
        };
        let of_type = |wanted| all.iter().filter(move |address| address.type_ == wanted);
        Ok(Ok(of_type("InternalIP").chain(of_type("ExternalIP")).filter_map(|it| it.address.parse().ok()).collect()))
    }
}
