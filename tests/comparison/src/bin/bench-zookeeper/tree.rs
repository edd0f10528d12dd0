//! The znodes of one run: a root, its services, and their instances.

use std::sync::Arc;

use futures_util::future::try_join_all;
use rollcall_bench::documents::Documents;
use rollcall_comparison::generator::run_name;
use rollcall_comparison::zookeeper::{Lifetime, ZooKeeperClient, ZooKeeperError};

#[derive(Debug)]
pub(crate) struct Tree {
    root: String,
    services: u64,
    documents: Arc<Documents>,
}

impl Tree {
    /// Creates the root and the services. There must be a client.
    pub(crate) async fn create(
        clients: &mut [ZooKeeperClient],
        services: u64,
        documents: Arc<Documents>,
    ) -> Result<Self, ZooKeeperError> {
        let tree = Self { root: format!("/bench-{}", run_name()), services, documents };
        clients[0].create(&tree.root, b"", Lifetime::Persistent).await?;
        share(clients, services, async |client, number| {
            client.create(&tree.service(number), b"", Lifetime::Persistent).await
        })
        .await?;
        Ok(tree)
    }

    /// The path of the service of an instance. Instances belong to the services in turn.
    pub(crate) fn service(&self, instance: u64) -> String {
        format!("{}/{}", self.root, instance % self.services)
    }

    pub(crate) async fn register(&self, client: &mut ZooKeeperClient, instance: u64) -> Result<(), ZooKeeperError> {
        let path = format!("{}/{}", self.service(instance), self.documents.id(instance));
        client.create(&path, &self.documents.render(instance), Lifetime::Ephemeral).await
    }

    /// Registers the first `count` instances, and waits until the node of each client has them.
    pub(crate) async fn fill(&self, clients: &mut [ZooKeeperClient], count: u64) -> Result<(), ZooKeeperError> {
        share(clients, count, async |client, instance| self.register(client, instance).await).await?;
        try_join_all(clients.iter_mut().map(ZooKeeperClient::sync)).await.map(drop)
    }
}

/// Does the work for each number below `count`, with all clients at once.
async fn share(
    clients: &mut [ZooKeeperClient],
    count: u64,
    work: impl AsyncFn(&mut ZooKeeperClient, u64) -> Result<(), ZooKeeperError>,
) -> Result<(), ZooKeeperError> {
    let (step, work) = (clients.len(), &work);
    let parts = clients.iter_mut().zip(0..).map(|(client, first)| async move {
        for number in (first..count).step_by(step) {
            work(client, number).await?;
        }
        Ok(())
    });
    try_join_all(parts).await.map(drop)
}
