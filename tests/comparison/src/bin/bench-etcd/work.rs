//! The workloads. Each runs one kind of operation in a closed loop.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rollcall_bench::args::{Common, Rate, Sessions, Window, parse_positive_duration};
use rollcall_bench::documents::Documents;
use rollcall_bench::{Done, Load, Processes, Report, Session, Span};
use rollcall_comparison::etcd::messages::RangeRequest;
use rollcall_comparison::etcd::{EtcdClient, EtcdError, KeepAlive, range_of_prefix};
use rollcall_comparison::generator::{Content, LASTING_TTL, Target, lasting_documents, load, ms};
use serde_json::json;

use crate::target::connect;
use crate::{failover, watch, watch_expiry};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Work {
    /// Create leases, each with a new key
    Register {
        #[command(flatten)]
        sessions: Sessions,
        #[command(flatten)]
        window: Window,
        #[command(flatten)]
        rate: Rate,
        #[command(flatten)]
        content: Content,
        /// The TTL of each lease
        #[arg(long, default_value = "30s", value_parser = parse_positive_duration)]
        ttl: Duration,
        #[command(flatten)]
        common: Common,
    },
    /// Renew leases, each on the stream of its session
    Heartbeat {
        #[command(flatten)]
        sessions: Sessions,
        #[command(flatten)]
        window: Window,
        #[command(flatten)]
        rate: Rate,
        /// How many leases there are; the generator creates them first
        #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
        instances: u32,
        #[command(flatten)]
        common: Common,
    },
    /// Read all keys of one service
    Lookup {
        #[command(flatten)]
        sessions: Sessions,
        #[command(flatten)]
        window: Window,
        #[command(flatten)]
        rate: Rate,
        /// How many keys each service has; the generator writes them first
        #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
        instances: u32,
        /// How many services are read in turn
        #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
        services: u32,
        /// Read from the node's own state, or include every acknowledged write
        #[arg(long, value_enum, default_value_t)]
        consistency: Consistency,
        #[command(flatten)]
        common: Common,
    },
    /// Create a fixed number of leases as fast as possible
    Fill {
        #[command(flatten)]
        sessions: Sessions,
        #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
        instances: u64,
        #[command(flatten)]
        content: Content,
        /// The TTL of each lease
        #[arg(long, default_value = "1h", value_parser = parse_positive_duration)]
        ttl: Duration,
        #[command(flatten)]
        common: Common,
    },
    /// End the leader, and measure how long no write succeeds
    Failover(failover::Args),
    /// Change keys of one service, and measure how soon all watchers see each change
    Watch(watch::Args),
    /// Let leases expire, and measure how late watchers see the deletion of their keys
    WatchExpiry(watch_expiry::Args),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Consistency {
    /// etcd calls this `serializable`
    #[default]
    Local,
    Linearizable,
}

impl Work {
    pub(crate) fn common(&self) -> &Common {
        match self {
            Self::Register { common, .. }
            | Self::Heartbeat { common, .. }
            | Self::Lookup { common, .. }
            | Self::Fill { common, .. } => common,
            Self::Failover(args) => &args.common,
            Self::Watch(args) => &args.common,
            Self::WatchExpiry(args) => &args.common,
        }
    }

    pub(crate) async fn run(&self, target: &Target) -> Result<Report, Box<dyn Error>> {
        let processes = target.processes(self.common());
        match self {
            Self::Register { sessions, window, rate, content, ttl, .. } => {
                let registering = registering(target, sessions, &content.documents("register", *ttl), *ttl).await?;
                let measured = rollcall_bench::run(&load("register", window, rate), registering, &processes).await.0;
                let parameters = json!({ "metadata_bytes": content.metadata_bytes, "ttl_ms": ms(*ttl) });
                let parameters = target.loop_parameters(sessions, window, rate, parameters);
                Ok(Report::new("register", "etcd", parameters, &measured))
            }
            Self::Heartbeat { sessions, window, rate, instances, common } => {
                let documents = lasting_documents("heartbeat");
                let leases = register_all(target, sessions, &documents, (*instances).into(), LASTING_TTL).await?;
                let mut renewing = Vec::new();
                for (index, client) in connect(target, sessions).await?.into_iter().enumerate() {
                    let seed = common.seed.wrapping_mul(1_000_003).wrapping_add(index as u64);
                    let stream = client.keep_alive(leases[0]).await?;
                    renewing.push(Renew { stream, leases: leases.clone(), random: SmallRng::seed_from_u64(seed) });
                }
                let measured = rollcall_bench::run(&load("heartbeat", window, rate), renewing, &processes).await.0;
                let parameters = json!({ "instances": instances, "ttl_ms": ms(LASTING_TTL) });
                let parameters = target.loop_parameters(sessions, window, rate, parameters);
                let note = "etcd does not replicate renewals; followers hand them to the leader";
                Ok(Report::new("heartbeat", "etcd", parameters, &measured).with_extra(json!({ "note": note })))
            }
            Self::Lookup { sessions, window, rate, instances, services, consistency, .. } => {
                let (serializable, mut requests) = (*consistency == Consistency::Local, Vec::new());
                for service in 0..*services {
                    let suffix = if *services == 1 { String::new() } else { format!("x{service}") };
                    let documents = lasting_documents(&format!("lookup-{instances}{suffix}"));
                    register_all(target, sessions, &documents, (*instances).into(), LASTING_TTL).await?;
                    requests.push(RangeRequest { serializable, ..range_of_prefix(&key_prefix(&documents)) });
                }
                let requests = Arc::new(requests);
                let clients = connect(target, sessions).await?;
                let lookup = |client| Lookup { client, requests: requests.clone(), expected: (*instances).into() };
                let mut lookups: Vec<Lookup> = clients.into_iter().map(lookup).collect();
                for lookup in &mut lookups {
                    lookup.wait_for_keys().await?;
                }
                let measured = rollcall_bench::run(&load("lookup", window, rate), lookups, &processes).await.0;
                let consistency = if serializable { "serializable" } else { "linearizable" };
                let parameters = json!({ "instances": instances, "services": services, "consistency": consistency });
                let parameters = target.loop_parameters(sessions, window, rate, parameters);
                Ok(Report::new("lookup", "etcd", parameters, &measured))
            }
            Self::Fill { sessions, instances, content, ttl, .. } => {
                let registering = registering(target, sessions, &content.documents("fill", *ttl), *ttl).await?;
                let load = Load { title: "fill", kinds: &["fill"], span: Span::Count(*instances), rate_per_s: None };
                let measured = rollcall_bench::run(&load, registering, &processes).await.0;
                let parameters = json!({
                    "sessions": sessions.sessions, "instances": instances, "endpoints": target.endpoints,
                    "version": target.version, "metadata_bytes": content.metadata_bytes, "ttl_ms": ms(*ttl),
                });
                Ok(Report::new("fill", "etcd", parameters, &measured))
            }
            Self::Failover(args) => args.run(target, &processes).await,
            Self::Watch(args) => args.run(target, &processes).await,
            Self::WatchExpiry(args) => args.run(target, &processes).await,
        }
    }
}

/// The common prefix of the keys of these documents.
pub(crate) fn key_prefix(documents: &Documents) -> String {
    format!("/registry/{}", documents.prefix())
}

async fn registering(
    target: &Target,
    sessions: &Sessions,
    documents: &Arc<Documents>,
    ttl: Duration,
) -> Result<Vec<Register>, EtcdError> {
    let clients = connect(target, sessions).await?;
    let register = |client| Register {
        client,
        documents: documents.clone(),
        key_prefix: key_prefix(documents),
        ttl_s: ttl.as_secs().max(1) as i64,
        leases: Vec::new(),
    };
    Ok(clients.into_iter().map(register).collect())
}

/// Registers the first `count` documents before the measurement, and returns their leases in that order.
pub(crate) async fn register_all(
    target: &Target,
    sessions: &Sessions,
    documents: &Arc<Documents>,
    count: u64,
    ttl: Duration,
) -> Result<Arc<Vec<i64>>, Box<dyn Error>> {
    let registering = registering(target, sessions, documents, ttl).await?;
    let load = Load { title: "set up", kinds: &["register"], span: Span::Count(count), rate_per_s: None };
    let (measured, registering) = rollcall_bench::run(&load, registering, &Processes::default()).await;
    if measured.errors > 0 {
        let example = measured.error_examples.into_iter().next().unwrap_or_default();
        return Err(format!("{} of {count} registrations failed: {example}", measured.errors).into());
    }
    let mut leases: Vec<(u64, i64)> = registering.into_iter().flat_map(|session| session.leases).collect();
    leases.sort_unstable();
    Ok(Arc::new(leases.into_iter().map(|(_, lease)| lease).collect()))
}

/// A session that creates a lease for each operation, and writes a document on it.
struct Register {
    client: EtcdClient,
    documents: Arc<Documents>,
    key_prefix: String,
    ttl_s: i64,
    /// The number of each document, and its lease.
    leases: Vec<(u64, i64)>,
}

impl Session for Register {
    type Error = EtcdError;

    async fn operate(&mut self, number: u64) -> Result<Done, EtcdError> {
        let lease = self.client.grant(self.ttl_s).await?;
        let key = Bytes::from(format!("{}{number}", self.key_prefix));
        self.client.put(key, self.documents.render(number), lease).await?;
        self.leases.push((number, lease));
        Ok(Done::items(1))
    }
}

/// A session that renews random leases.
struct Renew {
    stream: KeepAlive,
    leases: Arc<Vec<i64>>,
    random: SmallRng,
}

impl Session for Renew {
    type Error = EtcdError;

    async fn operate(&mut self, _number: u64) -> Result<Done, EtcdError> {
        let chosen = self.random.random_range(0..self.leases.len());
        self.stream.renew(self.leases[chosen]).await?;
        Ok(Done::items(1))
    }
}

/// A session that reads one range after another. Each must always have the same number of keys.
struct Lookup {
    client: EtcdClient,
    requests: Arc<Vec<RangeRequest>>,
    expected: i64,
}

#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error("read the keys")]
    Read(#[from] EtcdError),
    #[error("found {found} keys instead of {expected}")]
    Count { found: i64, expected: i64 },
}

impl Lookup {
    /// Reads once linearizably. After that, this node has all keys that were written at other nodes.
    async fn wait_for_keys(&mut self) -> Result<(), LookupError> {
        let request = RangeRequest { serializable: false, ..self.requests[0].clone() };
        self.read(request).await
    }

    async fn read(&mut self, request: RangeRequest) -> Result<(), LookupError> {
        let found = self.client.range(request).await?.count;
        if found == self.expected { Ok(()) } else { Err(LookupError::Count { found, expected: self.expected }) }
    }
}

impl Session for Lookup {
    type Error = LookupError;

    async fn operate(&mut self, number: u64) -> Result<Done, LookupError> {
        self.read(self.requests[(number % self.requests.len() as u64) as usize].clone()).await?;
        Ok(Done::items(1))
    }
}
