//! Deregisters the instances of a program that ends.
//!
//! Each [`KeepAlive`](crate::KeepAlive) ends in a task of its own, and many may end at the same time. The first one
//! sends a request for its instance alone. Instances that end meanwhile share the next request, if the same cluster
//! granted their leases.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::client::Client;
use crate::error::Error;
use crate::granting_cluster::GrantingCluster;
use crate::leases::LEASES_MAX;
use crate::request::Repeat;

/// The instances that wait for their deregistration.
#[derive(Debug, Default)]
pub(crate) struct Departures {
    waiting: Mutex<Vec<Departure>>,
    /// Locked while a request is under way.
    sending: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct Departure {
    lease: u64,
    cluster: GrantingCluster,
    /// Dropped without a message if the instance may still be registered.
    gone: oneshot::Sender<()>,
}

impl Departures {
    fn waiting(&self) -> MutexGuard<'_, Vec<Departure>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Client {
    /// Deregisters the instance that holds a lease of this cluster. It succeeds too if the instance is gone already.
    ///
    /// If another cluster answers, it keeps its instances, and the lease runs out where it was granted.
    pub(crate) async fn depart(&self, id: &str, lease: u64, cluster: &GrantingCluster) -> Result<(), Error> {
        let client = self.for_leases_of(cluster);
        if self.signing_key().is_some() {
            // Each removal needs a signature.
            return client.depart_alone(id, lease).await;
        }
        let departures = self.departures();
        let (gone, mut is_gone) = oneshot::channel();
        departures.waiting().push(Departure { lease, cluster: cluster.clone(), gone });
        let sending = departures.sending.lock().await;
        // Another task may have taken this instance along meanwhile.
        let mut answer = is_gone.try_recv();
        if answer == Err(TryRecvError::Empty) {
            let is_taken = |departure: &mut Departure| departure.cluster.name() == cluster.name();
            let taken: Vec<_> = departures.waiting().extract_if(.., is_taken).take(LEASES_MAX).collect();
            if taken.len() == 1 {
                return client.depart_alone(id, lease).await;
            }
            client.depart_together(taken).await;
            answer = is_gone.try_recv();
        }
        drop(sending);
        match answer {
            Ok(()) => Ok(()),
            Err(_) => client.depart_alone(id, lease).await,
        }
    }

    /// Tells each departure whether its instance is gone. The others are then removed one by one.
    async fn depart_together(&self, taken: Vec<Departure>) {
        let leases: Vec<_> = taken.iter().map(|departure| departure.lease).collect();
        let refused = match self.deregister_all(&leases).await {
            Ok(answer) => answer.refused,
            // It would refuse single requests too.
            Err(error) if error.is_other_cluster() => Vec::new(),
            Err(error) => {
                tracing::debug!(%error, "deregistering the instances one by one");
                return;
            }
        };
        for Departure { lease, gone, .. } in taken {
            if !refused.iter().any(|refused| refused.lease_id == lease) {
                // Its program may have given up waiting.
                let _ = gone.send(());
            }
        }
    }

    async fn depart_alone(&self, id: &str, lease: u64) -> Result<(), Error> {
        // With a lease, a repetition removes nothing else.
        match self.send_deregistration(id, Some(lease), Repeat::Safe).await {
            // The instance has expired, or another program has registered it. Either way this registration is gone.
            Err(error) if !matches!(error.status(), Some(404 | 409)) && !error.is_other_cluster() => Err(error),
            _ => Ok(()),
        }
    }
}
