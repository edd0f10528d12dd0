//! The last good labels, port and network of each container. They hold while it, or its successor, has a fault.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tokio::time::Instant;

use super::container::Running;
use crate::platform::Snapshot;
use crate::platform::keys::Keys;

/// How long a choice outlives its last container. Without a limit, containers with random names would fill the memory.
const RETENTION: Duration = Duration::from_secs(3_600);

struct Choice {
    labels: HashMap<String, String>,
    /// These two needed no label, because there was no other.
    port: Option<String>,
    network: Option<String>,
    used_at: Instant,
}

/// By the default name, which the replicas in Compose share.
#[derive(Default)]
pub(super) struct Choices(BTreeMap<String, Choice>);

impl Choices {
    pub(super) fn forget_old(&mut self) {
        self.0.retain(|_, choice| choice.used_at.elapsed() < RETENTION);
    }

    pub(super) fn add(&mut self, running: &Running<'_>, snapshot: &mut Snapshot) {
        let (keys, labels, name) = (&running.listed.keys, &running.listed.labels, running.default_name());
        let fault = match running.add(keys, snapshot) {
            Ok(()) => {
                let port = <[_; 1]>::try_from(running.port_names(keys)).ok().map(|[port]| port);
                let choice =
                    Choice { labels: labels.clone(), port, network: running.only_network(), used_at: Instant::now() };
                self.0.insert(name, choice);
                return;
            }
            Err(fault) => fault,
        };
        if let Some(choice) = self.0.get_mut(&name)
            && [labels, &choice.labels]
                .iter()
                .any(|labels| running.add(&choice.complete(labels, running), snapshot).is_ok())
        {
            choice.used_at = Instant::now();
            snapshot.gaps.insert((keys.gap(), format!("{}: {fault} (its last good choice holds)", keys.place)));
        } else {
            keys.skip(keys.gap(), &fault, snapshot);
            running.spare(snapshot);
        }
    }
}

impl Choice {
    fn complete(&self, labels: &HashMap<String, String>, running: &Running<'_>) -> Keys {
        let mut keys = Keys::new(running.listed.keys.place.clone(), labels);
        if let Some(network) = &self.network {
            keys.set_default("network", network);
        }
        if let Some(port) = &self.port
            && keys.named_ports().next().is_none()
            && running.port_names(&keys).contains(port)
        {
            keys.set_default("port", port);
        }
        keys
    }
}
