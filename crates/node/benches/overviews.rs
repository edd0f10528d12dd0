//! Measures overviews of 50,000 instances in 2,000 services, at a node that has them. Run it by
//! `cargo bench --profile release -p rollcall-node --bench overviews`.

use std::time::Duration;

use bytes::Bytes;
use criterion::{Criterion, criterion_group, criterion_main};
use http::HeaderMap;
use rollcall_node::{
    Caller, GroupSearch, GroupSort, Load, Node, NodeConfig, RequestContext, RequestTrace, RequiredReach,
};
use rollcall_registry::{
    Command, Condition, FEATURE_LEVEL, Filter, HistoryLimits, InstanceId, Registration, ServiceName, Sort, Status,
    TenantId,
};
use rollcall_replica::{
    Autopilot, ByteStream, Options, PeerRoute, Replica, SentFlag, StartMode, Transport, TransportError,
};
use tokio::time::Instant;

const INSTANCES: usize = 50_000;
const SERVICES: usize = 2_000;

/// Registrations that the node gets at once.
const WAITING_MAX: usize = 5_000;

const TIMEOUT: Duration = Duration::from_secs(120);

/// The founder has no peers.
struct NoPeers;

fn unreachable(address: &str) -> TransportError {
    TransportError::Unreachable { address: address.to_owned(), source: "there are no peers".into() }
}

impl Transport for NoPeers {
    async fn call(
        &self,
        address: &str,
        _: PeerRoute,
        _: Bytes,
        _: Duration,
        _: &SentFlag,
    ) -> Result<Bytes, TransportError> {
        Err(unreachable(address))
    }

    async fn is_gone(&self, _: &str) -> bool {
        true
    }

    async fn call_streaming(
        &self,
        address: &str,
        _: PeerRoute,
        _: ByteStream,
        _: Duration,
    ) -> Result<Bytes, TransportError> {
        Err(unreachable(address))
    }
}

fn tenant() -> TenantId {
    TenantId::parse("default").expect("a plain name")
}

fn register(n: usize) -> Command {
    let (service, id) = (n % SERVICES, format!("service-{}-{n}", n % SERVICES));
    let (id, name) = (InstanceId::parse(&id), ServiceName::parse(&format!("service-{service}")));
    let registration = Registration {
        version: Some(format!("1.{}.0", n / SERVICES % 3).into()),
        ..Registration::new(
            id.expect("a plain name"),
            name.expect("a plain name"),
            &format!("http://host-{n}.test:8080"),
            86_400_000,
        )
    };
    Command::register(tenant(), registration.pack(), Condition::None)
}

fn report(n: usize, status: Status) -> Command {
    let id = InstanceId::parse(&format!("service-{}-{n}", n % SERVICES)).expect("a plain name");
    Command::Heartbeat { tenant: tenant(), id, lease: None, status: Some(status), metadata: None, by: None }
}

async fn submit(replica: &Replica, commands: impl Iterator<Item = Command>) {
    let submitted = replica.submit_all(commands.collect(), Instant::now() + TIMEOUT).await;
    assert!(submitted.iter().all(Result::is_ok), "the node applies all commands");
}

async fn start(dir: &std::path::Path) -> (Node, Replica, Caller) {
    let options = Options {
        data_dir: dir.join("member"),
        api_address: "a:7900".to_owned(),
        peer_address: "a:7901".to_owned(),
        start: StartMode::Bootstrap,
        learner: false,
        feature_level: FEATURE_LEVEL,
        name: None,
        join_token_required: false,
        autopilot: Autopilot::default(),
        heartbeat_interval_ms: 100,
        election_timeout_ms_min: 400,
        election_timeout_ms_max: 800,
        drain_ms: 0,
        snapshot_entries: 10_000,
        log_entries_kept: 1_000,
        history: HistoryLimits::default(),
        keys: &[],
        version: "bench",
        trace: None,
    };
    let replica = Replica::start(options, NoPeers).await.expect("the member starts");
    let node =
        Node::new(NodeConfig { data_dir: dir.to_owned(), ..NodeConfig::default() }).expect("there are no keys");
    node.start(replica.clone(), None);
    let identity = node.identify(None, None, None, &HeaderMap::new()).await.expect("authentication is off");
    let context = RequestContext {
        tenant: None,
        reach: RequiredReach::Tenant,
        load: Load::Read,
        timeout: TIMEOUT,
        request: RequestTrace::new("bench".to_owned()),
    };
    let by = node.accept(identity, context).expect("the node runs");
    for begin in (0..INSTANCES).step_by(WAITING_MAX) {
        submit(&replica, (begin..INSTANCES.min(begin + WAITING_MAX)).map(register)).await;
    }
    submit(&replica, (0..INSTANCES).step_by(1_000).map(|n| report(n, Status::Error))).await;
    (node, replica, by)
}

fn groups(filter: Filter) -> GroupSearch {
    GroupSearch { filter, prefix: "".into(), sort: GroupSort::Worst, after: None, limit: 100 }
}

fn title(what: &str) -> String {
    format!("{INSTANCES} instances in {SERVICES} services: {what}")
}

fn overviews(c: &mut Criterion) {
    // The runtime ends first, because the member needs its directory until then.
    let dir = tempfile::tempdir().expect("a directory");
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let (node, replica, by) = runtime.block_on(start(dir.path()));

    let mut n = 0;
    c.bench_function(&title("groups with a filter that the node does not know"), |b| {
        b.iter(|| {
            n += 1;
            // Each filter finds all instances, and is a question that the node does not know.
            let filter =
                Filter { selector: format!("!absent-{n}").parse().expect("a selector"), ..Filter::default() };
            runtime.block_on(node.groups(&by, &groups(filter), None)).expect("the present revision")
        });
    });
    c.bench_function(&title("groups, after a change"), |b| {
        b.iter_batched(
            || {
                n += 1;
                let status = if n % 2 == 0 { Status::Active } else { Status::Degraded };
                runtime.block_on(submit(&replica, std::iter::once(report(7, status))));
            },
            |()| runtime.block_on(node.groups(&by, &groups(Filter::default()), None)).expect("the present revision"),
            criterion::BatchSize::PerIteration,
        );
    });
    let instances = |filter: Filter, sort| {
        let search = by.search(filter).sorted(sort).page(None, 100);
        node.read(&by, |view| view.page(&search, None)).expect("the present revision")
    };
    c.bench_function(&title("the 100 worst instances"), |b| b.iter(|| instances(Filter::default(), Sort::Worst)));
    let beginning = |text: &str| Filter { beginning: Some(Box::<str>::from(text).into()), ..Filter::default() };
    c.bench_function(&title("instances by the beginning of a name"), |b| {
        b.iter(|| instances(beginning("Service-1"), Sort::Id));
    });
}

criterion_group!(measured, overviews);
criterion_main!(measured);
