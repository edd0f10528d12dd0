//! The workloads. Each runs one kind of operation in a closed loop.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use rollcall_bench::args::{Common, Rate, Sessions, Window};
use rollcall_bench::{Done, Report, Session};
use rollcall_comparison::generator::{Content, SERVICES, Target, lasting_documents, load};
use rollcall_comparison::zookeeper::{ZooKeeperClient, ZooKeeperError};
use serde_json::json;

use crate::target::connect;
use crate::tree::Tree;

/// The TTL in the documents of `rollcall bench register`. ZooKeeper does not read it.
const DOCUMENT_TTL: Duration = Duration::from_secs(30);

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Work {
    /// Create ephemeral znodes
    Register {
        #[command(flatten)]
        closed_loop: ClosedLoop,
        #[command(flatten)]
        content: Content,
    },
    /// Renew sessions by pings
    Heartbeat {
        #[command(flatten)]
        closed_loop: ClosedLoop,
        /// How many ephemeral znodes the sessions have together; the generator creates them first
        #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
        instances: u32,
    },
    /// Read all znodes of one service
    Lookup {
        #[command(flatten)]
        closed_loop: ClosedLoop,
        /// How many znodes the service has; the generator creates them first
        #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
        instances: u32,
        /// ZooKeeper reads only from the node's own state
        #[arg(long, default_value = "local", value_parser = ["local"])]
        consistency: String,
    },
}

#[derive(clap::Args, Debug)]
pub(crate) struct ClosedLoop {
    #[command(flatten)]
    sessions: Sessions,
    #[command(flatten)]
    window: Window,
    #[command(flatten)]
    rate: Rate,
    #[command(flatten)]
    pub(crate) common: Common,
}

impl Work {
    pub(crate) fn closed_loop(&self) -> &ClosedLoop {
        let (Self::Register { closed_loop, .. }
        | Self::Heartbeat { closed_loop, .. }
        | Self::Lookup { closed_loop, .. }) = self;
        closed_loop
    }

    pub(crate) async fn run(&self, target: &Target) -> Result<Report, Box<dyn Error>> {
        let ClosedLoop { sessions, window, rate, common } = self.closed_loop();
        let mut clients = connect(target, sessions).await?;
        if clients.is_empty() {
            return Err("the cluster has no node of the kind that `--node` names".into());
        }
        let (title, operation, own) = match self {
            Self::Register { content, .. } => {
                let tree = Tree::create(&mut clients, SERVICES, content.documents("register", DOCUMENT_TTL)).await?;
                ("register", Operation::Register(tree), json!({ "metadata_bytes": content.metadata_bytes }))
            }
            Self::Heartbeat { instances, .. } => {
                let tree = Tree::create(&mut clients, SERVICES, lasting_documents("heartbeat")).await?;
                tree.fill(&mut clients, (*instances).into()).await?;
                ("heartbeat", Operation::Ping, json!({ "instances": instances }))
            }
            Self::Lookup { instances, consistency, .. } => {
                let tree = Tree::create(&mut clients, 1, lasting_documents(&format!("lookup-{instances}"))).await?;
                tree.fill(&mut clients, (*instances).into()).await?;
                let operation = Operation::Lookup { service: tree.service(0), expected: *instances as usize };
                ("lookup", operation, json!({ "instances": instances, "consistency": consistency }))
            }
        };
        let operation = Arc::new(operation);
        let working = clients.into_iter().map(|client| Working { client, operation: operation.clone() }).collect();
        let (measured, ended) =
            rollcall_bench::run(&load(title, window, rate), working, &target.processes(common)).await;
        // Otherwise the sessions would expire during a later measurement. After errors, a connection may be unusable.
        for Working { client, .. } in ended.into_iter().filter(|_| measured.errors == 0) {
            client.close().await?;
        }
        Ok(Report::new(title, "zookeeper", target.loop_parameters(sessions, window, rate, own), &measured))
    }
}

enum Operation {
    Register(Tree),
    Ping,
    Lookup { service: String, expected: usize },
}

struct Working {
    client: ZooKeeperClient,
    operation: Arc<Operation>,
}

#[derive(Debug, thiserror::Error)]
enum OperationError {
    #[error(transparent)]
    Request(#[from] ZooKeeperError),
    #[error("found {found} znodes instead of {expected}")]
    Count { found: usize, expected: usize },
}

impl Session for Working {
    type Error = OperationError;

    async fn operate(&mut self, number: u64) -> Result<Done, OperationError> {
        match &*self.operation {
            Operation::Register(tree) => tree.register(&mut self.client, number).await?,
            Operation::Ping => self.client.ping().await?,
            Operation::Lookup { service, expected } => {
                let found = self.client.read_children(service).await?;
                if found != *expected {
                    return Err(OperationError::Count { found, expected: *expected });
                }
            }
        }
        Ok(Done::items(1))
    }
}
