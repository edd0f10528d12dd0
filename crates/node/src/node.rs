//! The node: its state, and how it starts and stops.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use futures_util::future::{BoxFuture, FutureExt};
use rollcall_check::addresses::Network;
use rollcall_net::Warning;
use rollcall_net::files::FileBudget;
use rollcall_net::tls::Tls;
use rollcall_registry::{Epoch, SignatureMode, State, TenantId, WallTime};
use rollcall_replica::{Check, NodeId, PendingNode, Replica, SubmitError};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::access::{self, Auth, FirstToken, Gate, JwtConfig, JwtConfigError, StreamGuards, TokenTasks};
use crate::admin::backups::{BackupConfig, Backups};
use crate::admin::clusters::Refresh;
use crate::admin::member_list::MemberLists;
use crate::admin::quotas::Quotas;
use crate::background::alerts::{self, AlertSource, Deliveries, WebhookClient};
use crate::background::checks::{CheckConfig, Checker};
use crate::background::environment;
use crate::background::hangs;
use crate::background::metrics::Counters;
use crate::caller::Caller;
use crate::error::Error;
use crate::limits::BACKUPS_MAX;
use crate::read::answers::AnswerCache;
use crate::read::catalog::Catalogs;
use crate::read::embeddings::{Embeddings, EmbeddingsConfig};
use crate::read::groups::GroupCache;
use crate::read::pick::RoundRobin;
use crate::read::readers::Pool;
use crate::read::relevance::{DocumentReader, DocumentTexts, TextIndexes};
use crate::read::service_names::ServiceLists;
use crate::read::view::Search;
use crate::read::watch::{Hub, WatcherLimiter, WatcherLimits};
use crate::time::wall;
use crate::write::scopes::AliasReader;

const SHUTTING_DOWN: &str = "the node is shutting down";

const STARTING: &str = "the node is starting, or waiting for a cluster to admit it: see its log";

/// A node's configuration, apart from its protocols.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    pub data_dir: PathBuf,
    /// For people.
    pub cluster_name: Option<String>,
    /// For links to the console.
    pub has_client_tls: bool,
    /// Every tenant is allowed if this is empty.
    pub tenants: Vec<TenantId>,
    /// Makes the cluster require tokens.
    pub auth: bool,
    /// Whether clients read the metrics without a token.
    pub metrics_open: bool,
    /// None if the node checks no JSON Web Tokens.
    pub jwt: Option<JwtConfig>,
    /// Applies to tenants that did not choose a mode.
    pub signatures: SignatureMode,
    pub checks: CheckConfig,
    /// Networks to which the node may send alerts, apart from the public internet.
    pub alert_allow: Vec<Network>,
    pub watchers: WatcherLimits,
    pub files: FileBudget,
    pub documents: DocumentReader,
    pub aliases: AliasReader,
    /// None if the node makes no backups by itself.
    pub backups: Option<BackupConfig>,
    /// None if the node searches only by words.
    pub embeddings: Option<EmbeddingsConfig>,
}

impl Default for NodeConfig {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::new(),
            cluster_name: None,
            has_client_tls: false,
            tenants: Vec::new(),
            auth: false,
            metrics_open: false,
            jwt: None,
            signatures: SignatureMode::Accepted,
            checks: CheckConfig { enabled: true, allowed: Vec::new(), ca: None },
            alert_allow: Vec::new(),
            watchers: WatcherLimits { node_max: usize::MAX, tenant_max: usize::MAX },
            files: FileBudget::default(),
            documents: |_| DocumentTexts::default(),
            aliases: |_| Vec::new(),
            backups: None,
            embeddings: None,
        }
    }
}

/// The interface that a node offers to every protocol. It exists before its replica runs, and refuses callers until
/// then. Cheap to clone.
#[derive(Clone)]
pub struct Node(Arc<Shared>);

/// Collectors of metrics hold a node, and must be `Debug`.
impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").finish_non_exhaustive()
    }
}

struct Shared {
    config: NodeConfig,
    auth: Auth,
    pending: OnceLock<PendingNode>,
    webhook_client: WebhookClient,
    counters: Counters,
    readers: Arc<Pool>,
    answers: AnswerCache,
    group_cache: GroupCache,
    stream_guards: StreamGuards,
    round_robin: RoundRobin,
    catalogs: Catalogs,
    text_indexes: TextIndexes,
    service_lists: ServiceLists,
    member_lists: MemberLists,
    embeddings: Option<Embeddings>,
    backups: Backups,
    backup_permits: Arc<Semaphore>,
    /// Set by the protocol that refreshes copies of other clusters.
    refresh: OnceLock<Arc<dyn Refresh>>,
    /// The warnings about the node's environment, once it was checked.
    warnings: OnceLock<Vec<Warning>>,
    /// The certificates of its ports.
    certificates: OnceLock<Tls>,
    running: OnceLock<Running>,
    /// The node shuts down. Streams and waiting requests must end.
    draining: CancellationToken,
    /// All requests have ended.
    ending: CancellationToken,
    /// Cancelled if a bug ends the task that serves watchers.
    broken: CancellationToken,
    tasks: TaskTracker,
    streams: TaskTracker,
}

/// What exists once the replica runs.
pub(crate) struct Running {
    pub(crate) replica: Replica,
    pub(crate) hub: Hub,
    pub(crate) watcher_limiter: WatcherLimiter,
    pub(crate) quotas: Quotas,
    pub(crate) checker: Checker,
    pub(crate) deliveries: Deliveries,
    pub(crate) started_at: WallTime,
    /// The same time, by a clock that never steps.
    pub(crate) started: Instant,
    pub(crate) gate: Gate,
    first_token: Option<Arc<FirstToken>>,
}

/// A node that never starts. Some code needs one only to list the protocols.
impl Default for Node {
    fn default() -> Self {
        Self::new(NodeConfig::default()).expect("there are no keys to load")
    }
}

impl Node {
    /// Fails if the keys for JSON Web Tokens cannot be loaded.
    pub fn new(config: NodeConfig) -> Result<Self, JwtConfigError> {
        let auth = Auth::new(config.jwt.as_ref())?;
        let counters = Counters::default();
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Ok(Self(Arc::new(Shared {
            auth,
            webhook_client: WebhookClient::new(&config.alert_allow, config.files.alerts),
            backups: Backups::new(config.backups.clone(), counters.backups.clone()),
            embeddings: config
                .embeddings
                .clone()
                .map(|model| Embeddings::new(model, config.files.embeddings, counters.embeddings.clone())),
            readers: Arc::new(Pool::new(cores, counters.readers.clone())),
            config,
            counters,
            answers: AnswerCache::default(),
            group_cache: GroupCache::default(),
            stream_guards: StreamGuards::default(),
            round_robin: RoundRobin::default(),
            catalogs: Catalogs::default(),
            text_indexes: TextIndexes::default(),
            service_lists: ServiceLists::default(),
            member_lists: MemberLists::default(),
            backup_permits: Arc::new(Semaphore::new(BACKUPS_MAX)),
            pending: OnceLock::new(),
            refresh: OnceLock::new(),
            warnings: OnceLock::new(),
            certificates: OnceLock::new(),
            running: OnceLock::new(),
            draining: CancellationToken::new(),
            ending: CancellationToken::new(),
            broken: CancellationToken::new(),
            tasks: TaskTracker::new(),
            streams: TaskTracker::new(),
        })))
    }

    /// Accepts callers from now on, and starts the node's background tasks. Must be called once, on a runtime. With
    /// `first`, the node creates the first administrator's token before it is ready.
    pub fn start(&self, replica: Replica, first: Option<FirstToken>) {
        let Shared { config, auth, webhook_client, counters, tasks, draining, ending, broken, .. } = &*self.0;
        let quotas = Quotas::new(replica.clone());
        let gate = Gate::new(auth.clone(), config.auth, replica.clone());
        let first = first.map(Arc::new);
        let running = Running {
            hub: Hub::start(replica.clone(), counters.watch.clone(), broken.clone()),
            watcher_limiter: WatcherLimiter::new(
                config.watchers,
                config.files,
                quotas.clone(),
                counters.watch.clone(),
            ),
            quotas,
            checker: Checker::new(replica.clone(), config.checks.clone(), config.files, counters.checks.clone()),
            deliveries: Deliveries::default(),
            started_at: wall(),
            started: Instant::now(),
            gate: gate.clone(),
            first_token: first.clone(),
            replica: replica.clone(),
        };
        let (checker, deliveries) = (running.checker.clone(), running.deliveries.clone());
        assert!(self.0.running.set(running).is_ok(), "a node starts once");
        // The node owns the replica, and not the other way round.
        let node = Arc::downgrade(&self.0);
        replica.answer_questions(move |question| Self(node.upgrade()?).answer_member(question));
        let token_tasks = TokenTasks { node: self.clone(), replica: replica.clone(), gate, first };
        let (backups, permits) = (self.0.backups.clone(), self.0.backup_permits.clone());
        let (webhook_client, alert_counters) = (webhook_client.clone(), counters.alerts.clone());
        let member_lists = self.clone().publish_members(replica.clone());
        // Of one type, because tokio generates the code of a task for each type of future.
        let background_tasks: [BoxFuture<'static, ()>; 10] = [
            Box::pin(ending.clone().run_until_cancelled_owned(hangs::log(replica.clone())).map(drop)),
            Box::pin(ending.clone().run_until_cancelled_owned(member_lists).map(drop)),
            Box::pin(self.clone().keep_key_sets(replica.clone())),
            Box::pin(self.clone().end_streams_without_leader()),
            Box::pin(self.clone().keep_text_indexes(replica.clone())),
            Box::pin(self.clone().keep_catalogs(replica.clone())),
            Box::pin(backups.run(replica.clone(), permits, config.data_dir.clone(), draining.clone())),
            Box::pin(alerts::run(
                replica,
                config.clone(),
                webhook_client,
                alert_counters,
                deliveries,
                draining.clone(),
            )),
            Box::pin(access::run_token_tasks(token_tasks, ending.clone())),
            Box::pin(checker.run(draining.clone())),
        ];
        let embeddings = self.0.embeddings.clone().map(|embeddings| embeddings.run(draining.clone()).boxed());
        for task in background_tasks.into_iter().chain(embeddings) {
            tasks.spawn(task);
        }
        let node = self.clone();
        tasks.spawn_blocking(move || node.check_environment());
    }

    /// Logs a warning for each problem of the environment. Blocks.
    fn check_environment(&self) {
        let warnings = environment::check(&self.0.config.data_dir, &self.0.config.files);
        for Warning { name, detail } in warnings.iter().chain(&environment::quick_build()) {
            tracing::warn!(check = name, detail, "this node will not do well here");
        }
        assert!(self.0.warnings.set(warnings).is_ok(), "a node checks its environment once");
    }

    /// Asks streams and waiting requests to end.
    pub fn drain(&self) {
        self.0.draining.cancel();
    }

    /// Cancelled when the node begins to shut down.
    pub fn draining(&self) -> &CancellationToken {
        &self.0.draining
    }

    /// Streams that outlive their requests. The node waits for them before it ends.
    pub fn streams(&self) -> &TaskTracker {
        &self.0.streams
    }

    /// Stops the background tasks. Call this after all requests have ended.
    pub async fn end(&self) {
        self.0.ending.cancel();
        self.0.tasks.close();
        self.0.tasks.wait().await;
    }

    /// Cancelled if a bug ends the task that serves watchers.
    pub fn broken(&self) -> &CancellationToken {
        &self.0.broken
    }

    pub(crate) fn own_member_lists(&self) -> &MemberLists {
        &self.0.member_lists
    }

    pub(crate) fn alert_source(&self, by: &Caller) -> AlertSource {
        AlertSource::new(&self.running(by).replica, &self.0.config)
    }

    pub fn cluster_name(&self) -> Option<&str> {
        self.0.config.cluster_name.as_deref()
    }

    /// None before the replica runs.
    pub fn id(&self) -> Option<NodeId> {
        self.0.running.get().map(|running| running.replica.node_id())
    }

    /// The epoch of the registry's revisions. None before the replica runs. A node that joins a cluster knows it only
    /// once it has caught up. After that, it cannot change while the node runs.
    pub fn epoch(&self) -> Option<Epoch> {
        self.0.running.get().map(|running| running.replica.registry().read(State::epoch))
    }

    /// Whether the replica makes progress. A node that starts or waits for other nodes counts as alive.
    pub fn is_alive(&self) -> bool {
        self.0.running.get().is_none_or(|running| running.replica.is_alive())
    }

    /// Refuses a write that would probably wait for a leader until its deadline.
    pub fn check_leader(&self) -> Result<(), Error> {
        match self.0.running.get() {
            Some(running) if running.replica.is_leaderless() => Err(SubmitError::NoLeader.into()),
            _ => Ok(()),
        }
    }

    /// Why clients should move to other nodes although this one still answers.
    pub fn coming_end(&self) -> Option<&'static str> {
        if self.0.draining.is_cancelled() {
            return Some(SHUTTING_DOWN);
        }
        self.0.running.get()?.replica.is_leaving().then_some("the node is about to be removed")
    }

    /// The checks that must pass before a load balancer sends requests to this node.
    pub fn readiness(&self) -> Vec<Check> {
        let Some(Running { replica, first_token, .. }) = self.0.running.get() else {
            return vec![Check { name: "member", ok: false, detail: self.why_no_member() }];
        };
        let end = self.coming_end();
        let detail = end.unwrap_or("the node is not shutting down").to_owned();
        let running = Check { name: "running", ok: end.is_none(), detail };
        let first_token = first_token.as_ref().and_then(|token| token.failed_check(replica));
        let named = |it: Check| if it.ok { it } else { Check { detail: self.with_names(&it.detail), ..it } };
        replica.readiness().into_iter().map(named).chain([running]).chain(first_token).collect()
    }

    /// The checks that must pass before this node can answer lookups from its own state. It needs no leader for that.
    pub fn readiness_for_lookups(&self) -> Vec<Check> {
        self.readiness()
            .into_iter()
            .filter(|check| !matches!(check.name, "leader" | "leader_calls" | "vote" | "flush" | "feature_level"))
            .collect()
    }

    /// Sets the certificates of the node's ports, so that it warns before they expire. Must be called once.
    pub fn set_certificates(&self, certificates: Tls) {
        assert!(self.0.certificates.set(certificates).is_ok(), "a node has one set of certificates");
    }

    /// Problems that do not stop the node. Blocks, because it asks the file system for its free space.
    pub fn warnings(&self) -> Vec<Warning> {
        let data_dir = &self.0.config.data_dir;
        let member_warnings = self.0.running.get().map(|Running { replica, .. }| {
            [
                replica.other_cluster().map(|detail| Warning { name: "other_cluster", detail }),
                replica
                    .state_differs()
                    .map(|detail| Warning { name: "state_differs", detail: self.with_names(&detail) }),
                environment::clock_offset(replica.observe().clock_offset_ms),
            ]
        });
        // A disk that hangs may not say how much space it has.
        let hang = self.0.running.get().and_then(|running| hangs::of_disk(&running.replica));
        let space = hang.or_else(|| environment::disk_space(data_dir).and_then(environment::low_disk_space));
        let now =
            space.into_iter().chain(member_warnings.into_iter().flatten().flatten()).chain(self.0.backups.warning());
        let now = now
            .chain(self.embeddings().and_then(Embeddings::warning))
            .chain(self.key_warnings())
            .chain(hangs::of_audit_log());
        let now = now.chain(self.0.running.get().into_iter().flat_map(|running| running.checker.warnings()));
        let certificates = self.0.certificates.get().map(Tls::warnings);
        let certificates = certificates.into_iter().flatten();
        now.chain(self.0.warnings.get().into_iter().flatten().cloned()).chain(certificates).collect()
    }

    /// Lets the node say what it waits for until it is a member. Only the first call counts.
    pub fn set_pending(&self, pending: PendingNode) {
        let _ = self.0.pending.set(pending);
    }

    fn why_no_member(&self) -> String {
        let waits_for = self.0.pending.get().and_then(PendingNode::waits_for);
        waits_for.map_or_else(|| STARTING.to_owned(), |what| format!("the node is waiting for {what}"))
    }

    /// Fails before the replica runs.
    pub(crate) fn try_running(&self) -> Result<&Running, Error> {
        self.0.running.get().ok_or_else(|| Error::NotReady(vec![("member", self.why_no_member())]))
    }

    /// None before the replica runs.
    pub(crate) fn replica(&self) -> Option<&Replica> {
        self.0.running.get().map(|running| &running.replica)
    }

    /// Never fails, because callers exist only once the replica runs.
    pub(crate) fn running(&self, _: &Caller) -> &Running {
        self.0.running.get().expect("a caller is made once the replica runs")
    }

    pub(crate) fn auth(&self) -> &Auth {
        &self.0.auth
    }

    pub(crate) fn config(&self) -> &NodeConfig {
        &self.0.config
    }

    pub(crate) fn webhook_client(&self) -> &WebhookClient {
        &self.0.webhook_client
    }

    pub(crate) fn catalogs(&self) -> &Catalogs {
        &self.0.catalogs
    }

    pub(crate) fn embeddings(&self) -> Option<&Embeddings> {
        self.0.embeddings.as_ref()
    }

    pub(crate) fn text_indexes(&self) -> &TextIndexes {
        &self.0.text_indexes
    }

    pub(crate) fn counters(&self) -> &Counters {
        &self.0.counters
    }

    pub(crate) fn readers(&self) -> &Arc<Pool> {
        &self.0.readers
    }

    pub(crate) fn answers(&self) -> &AnswerCache {
        &self.0.answers
    }

    pub(crate) fn group_cache(&self) -> &GroupCache {
        &self.0.group_cache
    }

    pub(crate) fn stream_guards(&self) -> &StreamGuards {
        &self.0.stream_guards
    }

    pub(crate) fn service_lists(&self) -> &ServiceLists {
        &self.0.service_lists
    }

    pub(crate) fn backups(&self) -> &Backups {
        &self.0.backups
    }

    pub(crate) fn backup_permits(&self) -> &Arc<Semaphore> {
        &self.0.backup_permits
    }

    pub(crate) fn refresher(&self) -> &OnceLock<Arc<dyn Refresh>> {
        &self.0.refresh
    }

    /// Returns the number of the next round-robin pick for a search at this node.
    pub fn next_turn(&self, search: &Search) -> u64 {
        self.next_turn_for(search, "")
    }

    /// Each task has its own turns. Otherwise two that alternate would each keep one of two replicas.
    pub(crate) fn next_turn_for(&self, search: &Search, task: &str) -> u64 {
        self.0.round_robin.next(search, task)
    }
}

pub(crate) fn shutting_down() -> Error {
    Error::NotReady(vec![("running", SHUTTING_DOWN.to_owned())])
}
