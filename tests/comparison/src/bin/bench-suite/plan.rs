//! Defines all measurements, their clusters, and their size.

use std::time::Duration;

use crate::store::Target;

/// Among the arguments of a load, this stands for the addresses at which the nodes answer DNS queries.
pub(crate) const DNS_PORTS: &str = "DNS_PORTS";

/// The size of all measurements.
#[derive(Clone, Debug)]
pub(crate) struct Scale {
    pub(crate) duration: Duration,
    pub(crate) warm_up: Duration,
    /// How long a new cluster of ZooKeeper runs its first load before the measurement, so that Java has compiled the code
    /// for it. So all its loads must have the same operation.
    pub(crate) java_warm_up: Duration,
    /// Registrations for heartbeats.
    instances: u32,
    /// Registrations for memory, restarts and queries.
    many: u32,
    pub(crate) sessions_most: u16,
    /// Readers that overload a cluster.
    greedy: u32,
    /// How long a fleet runs whose leader is killed in the middle. Its leases can expire in the second half.
    fleet_kill_duration: Duration,
    /// The flags of the fleet with medium and large agents.
    large_agents: &'static str,
    /// How long that fleet runs. Each of its instances must send a heartbeat in this time.
    large_agents_duration: Duration,
    hold: u32,
    hold_duration: Duration,
    flat_duration: Duration,
    pub(crate) idle_duration: Duration,
    expiring: u32,
    /// Watchers of one service.
    watchers: u32,
    /// Watchers of services without changes.
    idle_watchers: u32,
    unwatched_rate: u32,
    /// How long clients write before a leader ends, and after it.
    pub(crate) before_kill: Duration,
    pub(crate) after_kill: Duration,
    /// How long the leadership moves once per second.
    transfer_duration: Duration,
    hold_ttl: Duration,
    /// How often the held leases are renewed.
    hold_every: Duration,
    /// How many leaders end in each repetition.
    pub(crate) kills: u32,
    /// The TTL and the stop pause of `rollcall run`. `None` leaves both at their defaults.
    replica_times: Option<(Duration, Duration)>,
    /// How often a measurement runs at most if the host disturbs it.
    pub(crate) attempts_max: u32,
}

impl Scale {
    pub(crate) fn full(duration: Duration, warm_up: Duration, repetitions: u32) -> Self {
        Self {
            duration,
            warm_up,
            // On two slow cores, the rate of registrations rises for a minute and a half.
            java_warm_up: Duration::from_secs(120),
            instances: 10_000,
            many: 200_000,
            sessions_most: 256,
            greedy: 1_000,
            fleet_kill_duration: Duration::from_secs(80),
            large_agents: "--medium-agents 10 --large-agents 2 --replicas 50",
            large_agents_duration: Duration::from_secs(60),
            hold: 1_000_000,
            hold_duration: Duration::from_secs(300),
            flat_duration: Duration::from_secs(600),
            idle_duration: Duration::from_secs(10),
            expiring: 1_000,
            watchers: 1_000,
            idle_watchers: 10_000,
            unwatched_rate: 1_000,
            before_kill: Duration::from_secs(2),
            after_kill: Duration::from_secs(5),
            transfer_duration: Duration::from_secs(20),
            hold_ttl: Duration::from_secs(60),
            hold_every: Duration::from_secs(20),
            kills: KILLS_MIN.div_ceil(repetitions),
            replica_times: None,
            // A host that disturbs three attempts is busy for longer, and more would only prolong the run.
            attempts_max: 3,
        }
    }

    /// A tiny size, as a test of this program.
    pub(crate) fn quick() -> Self {
        Self {
            duration: Duration::from_millis(300),
            warm_up: Duration::from_millis(100),
            java_warm_up: Duration::from_millis(100),
            instances: 200,
            many: 500,
            sessions_most: 8,
            greedy: 4,
            fleet_kill_duration: Duration::from_secs(6),
            large_agents: "--medium-agents 1 --large-agents 1 --replicas 2 --canaries 5",
            large_agents_duration: Duration::from_secs(12),
            hold: 500,
            hold_duration: Duration::from_secs(3),
            flat_duration: Duration::from_secs(2),
            idle_duration: Duration::from_secs(1),
            expiring: 20,
            watchers: 20,
            idle_watchers: 50,
            unwatched_rate: 100,
            before_kill: Duration::from_millis(500),
            after_kill: Duration::from_secs(3),
            transfer_duration: Duration::from_secs(3),
            hold_ttl: Duration::from_secs(6),
            hold_every: Duration::from_secs(1),
            kills: 1,
            replica_times: Some((Duration::from_secs(3), Duration::from_millis(500))),
            // Other tests disturb it all the time, and its figures mean nothing.
            attempts_max: 1,
        }
    }

    pub(crate) fn replica_ttl(&self) -> Duration {
        self.replica_times.map_or(RUN_TTL, |(ttl, _)| ttl)
    }

    /// Flags for `rollcall run`.
    pub(crate) fn replica_flags(&self) -> Vec<String> {
        let flags = |(ttl, pause)| vec![format!("--ttl={}", shown(ttl)), format!("--stop-pause={}", shown(pause))];
        self.replica_times.map(flags).unwrap_or_default()
    }
}

/// The default TTL of `rollcall run`, which etcd gets too. The measurement fails if the program has another.
const RUN_TTL: Duration = Duration::from_secs(10);

/// How many leaders must end in all repetitions together, for a median.
const KILLS_MIN: u32 = 5;

/// What a cluster of Rollcall requires of clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Security {
    #[default]
    None,
    Tokens,
    /// Also uses TLS at all ports.
    TlsAndTokens,
}

/// Steps that share one new cluster.
pub(crate) struct Scenario {
    pub(crate) key: &'static str,
    pub(crate) nodes: usize,
    /// Nodes of Rollcall without a vote, besides `nodes`.
    pub(crate) learners: usize,
    /// Flags for every node of Rollcall.
    pub(crate) settings: Vec<&'static str>,
    pub(crate) security: Security,
    pub(crate) steps: Vec<Step>,
    /// Takes minutes, so it needs `--long`, and runs only once.
    pub(crate) long: bool,
}

pub(crate) struct Step {
    pub(crate) key: String,
    pub(crate) action: Action,
    /// The systems that the step can measure.
    pub(crate) targets: Vec<Target>,
}

pub(crate) enum Action {
    /// Runs the load generator with these arguments.
    Load(Vec<String>),
    /// The load generator ends leaders, and the suite starts them again.
    Failover(Vec<String>),
    /// Replaces the replicas of a service while callers call it.
    Deploy,
    /// Kills a replica, and waits until no node offers it.
    Crash,
    /// Freezes leaders while clients write, and starts them again.
    Freeze,
    /// Kills a node and starts it again.
    Restart,
    /// Starts one node without data.
    StartEmpty,
    /// Registers instances by the load generator, and then watches the idle cluster.
    Idle(Vec<String>),
    /// Runs the load generator, and compares the nodes' memory early and late.
    Flat(Vec<String>),
}

impl Scenario {
    fn new(key: &'static str, steps: Vec<Step>) -> Self {
        Self { key, nodes: 3, learners: 0, settings: Vec::new(), security: Security::None, steps, long: false }
    }

    /// Whether one of these names is the key of this scenario or of one of its steps.
    pub(crate) fn is_named(&self, names: &[String]) -> bool {
        names.iter().any(|name| name == self.key || self.steps.iter().any(|step| step.key == *name))
    }

    pub(crate) fn steps_for(&self, target: Target) -> Vec<&Step> {
        self.steps.iter().filter(|step| step.targets.contains(&target)).collect()
    }
}

impl Step {
    fn new(key: impl Into<String>, action: Action) -> Self {
        Self { key: key.into(), action, targets: vec![Target::Rollcall] }
    }

    fn with_etcd(self) -> Self {
        Self { targets: vec![Target::Rollcall, Target::Etcd], ..self }
    }

    fn with_stores(self) -> Self {
        Self { targets: vec![Target::Rollcall, Target::Etcd, Target::ZooKeeper], ..self }
    }

    fn with_consul(self) -> Self {
        Self { targets: vec![Target::Rollcall, Target::Consul], ..self }
    }
}

/// Formats a duration for a flag.
fn shown(duration: Duration) -> String {
    let ms = duration.as_millis();
    if ms.is_multiple_of(1_000) { format!("{}s", ms / 1_000) } else { format!("{ms}ms") }
}

/// All scenarios, in the order in which they run.
pub(crate) fn scenarios(scale: &Scale) -> Vec<Scenario> {
    let words = |text: String| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let window = format!("--duration {} --warm-up {}", shown(scale.duration), shown(scale.warm_up));
    let load = |key: &str, text: String| Step::new(key, Action::Load(words(text)));
    let few = scale.sessions_most.min(64);
    let Scale { instances, many, sessions_most, .. } = scale;

    let register =
        |key: &str, sessions: u16| load(key, format!("register --sessions {sessions} {window}")).with_stores();
    let heartbeat = |key: &str, sessions: u16| {
        load(key, format!("heartbeat --sessions {sessions} --instances {instances} {window}")).with_stores()
    };
    // These have the same load and the same instances, so they show the cost of tokens and TLS.
    let secured = |key: &'static str, security: Security| {
        let text = format!("heartbeat --sessions {few} --instances {instances} {window}");
        Scenario { security, ..Scenario::new(key, vec![load(key, text)]) }
    };
    let alone = |work: &str, role: &str, more: &str| {
        let node = if role == "leader" { "leader" } else { "followers" };
        let text = format!("{work} --sessions 1 --rate 50 --node {node} {more} {window}");
        load(&format!("{work}-alone-{role}"), text).with_etcd()
    };
    let lookup = |kind: &str| {
        load(&format!("lookup-{kind}"), format!("lookup --sessions {few} --consistency {kind} {window}"))
    };
    // So many services that a node shares no answers.
    let spread = format!("lookup --sessions {few} --services {} --consistency local {window}", instances / 50);
    let compressed = format!("lookup --sessions {few} --consistency local --compressed {window}");
    let spread_compressed = load("lookup-spread-compressed", format!("{spread} --compressed"));
    // The same lookups at clusters of different sizes, so they show whether more nodes make a lookup more expensive.
    let reads = |key: &str, nodes: usize, learners: usize| {
        let text = format!("lookup --sessions {few} --consistency local {window}");
        Scenario { nodes, learners, ..Scenario::new("reads", vec![load(key, text)]) }
    };
    let failover = |key: &str, signal: &str| {
        let (before, after) = (shown(scale.before_kill), shown(scale.after_kill));
        let text = format!("failover --kill --signal {signal} --warm-up {before} --duration {after}");
        vec![Step::new(key, Action::Failover(words(text))).with_etcd()]
    };
    let watch = |key: &str, watchers: u32, rate: u32| {
        let text = format!("watch --watchers {watchers} --at followers --rate {rate} {window}");
        load(key, text).with_etcd()
    };
    let fill = |key: &str| load(key, format!("fill --sessions {sessions_most} --instances {many} --ttl 2h"));
    let with_dns = |key, steps| Scenario {
        settings: vec!["--dns-listen", "127.0.0.1:0", "--dns-domains", "consul"],
        ..Scenario::new(key, steps)
    };
    let dns = format!("--dns {DNS_PORTS} --dns-domain consul");
    // Longer than other loads, so that a canary can expire in each half.
    let fleet_duration = scale.duration * 6;
    let fleet = |key: &str, instances: u32, duration: Duration, more: String| {
        let window = format!("--duration {} --warm-up {}", shown(duration), shown(scale.warm_up));
        with_dns("fleet", vec![load(key, format!("fleet --instances {instances} {more} {dns} {window}"))])
    };
    let agents = |key: &str, duration: Duration, more: &str| {
        let mut scenario = fleet(key, *instances, duration, format!("--own-connections {more}"));
        scenario.settings.extend(["--dns-tenants", "default"]);
        Scenario { security: Security::TlsAndTokens, ..scenario }
    };
    let consul = |operation: &str| {
        // On a busy machine, Consul may begin no registration in a shorter time.
        let duration = shown(scale.duration.max(Duration::from_secs(2)));
        let window = format!("--duration {duration} --warm-up {}", shown(scale.warm_up));
        let text = format!("consul --operation {operation} --sessions {few} {dns} {window}");
        load(&format!("consul-{operation}"), text).with_consul()
    };

    vec![
        Scenario::new(
            "callers",
            vec![Step::new("callers-deploy", Action::Deploy), Step::new("callers-crash", Action::Crash).with_etcd()],
        ),
        Scenario::new("callers", failover("failover-kill", "KILL")),
        Scenario::new("callers", vec![Step::new("callers-freeze", Action::Freeze).with_etcd()]),
        agents("fleet-ordinary", fleet_duration, ""),
        agents("fleet-agents", fleet_duration, "--agents-only"),
        agents("fleet-kill", scale.fleet_kill_duration, "--kill-leader"),
        fleet("fleet-overload", many / 4, fleet_duration, format!("--greedy {} --kill-follower", scale.greedy)),
        Scenario { key: "large-agents", ..agents("large-agents", scale.large_agents_duration, scale.large_agents) },
        // Registrations come last, because they leave more instances in the faster system.
        with_dns("consul", ["heartbeat", "lookup", "dns", "register"].map(consul).into()),
        // On a new cluster, because Consul's agents go on copying their registrations to the catalog.
        with_dns("consul", vec![consul("catalog-register")]),
        Scenario::new("register", vec![register("register-64", few), register("register-256", *sessions_most)]),
        Scenario::new(
            "heartbeat",
            vec![
                heartbeat("heartbeat-64", few),
                heartbeat("heartbeat-256", *sessions_most),
                load(
                    "heartbeat-batch-100",
                    format!("heartbeat --sessions {few} --instances {instances} --batch 100 {window}"),
                ),
            ],
        ),
        secured("heartbeat-plain", Security::None),
        secured("heartbeat-tokens", Security::Tokens),
        secured("heartbeat-tls-tokens", Security::TlsAndTokens),
        Scenario::new(
            "alone",
            vec![
                alone("register", "leader", ""),
                alone("register", "follower", ""),
                alone("heartbeat", "leader", "--instances 100"),
                alone("heartbeat", "follower", "--instances 100"),
            ],
        ),
        Scenario::new(
            "lookup",
            vec![
                lookup("local").with_stores(),
                load("lookup-compressed", compressed),
                lookup("linearizable").with_etcd(),
            ],
        ),
        Scenario::new("lookup-spread", vec![load("lookup-spread", spread).with_etcd(), spread_compressed]),
        reads("reads-1", 1, 0),
        reads("reads-3", 3, 0),
        reads("reads-5", 5, 0),
        reads("reads-learners", 3, 2),
        Scenario::new(
            "query",
            vec![load("query", format!("query --sessions 4 --rate 400 --instances {many} --hits 20 {window}"))],
        ),
        Scenario::new("failover-term", failover("failover-term", "TERM")),
        Scenario::new(
            "transfer",
            vec![load(
                "transfer",
                format!(
                    "transfer --warm-up {} --duration {}",
                    shown(scale.before_kill),
                    shown(scale.transfer_duration)
                ),
            )],
        ),
        Scenario::new("memory", vec![fill("memory").with_etcd(), Step::new("restart", Action::Restart).with_etcd()]),
        Scenario {
            nodes: 0,
            ..Scenario::new("start-empty", vec![Step::new("start-empty", Action::StartEmpty).with_etcd()])
        },
        Scenario::new(
            "idle",
            vec![Step::new(
                "idle",
                Action::Idle(words(format!("fill --sessions {few} --instances {instances} --ttl 2h"))),
            )],
        ),
        Scenario::new("expiry", vec![load("expiry", format!("expiry --instances {} --ttl 3s", scale.expiring))]),
        Scenario::new("watch", vec![watch("watch-one", 1, 50), watch("watch-1000", scale.watchers, 20)]),
        Scenario::new(
            "watch-idle",
            vec![load(
                "watch-idle",
                format!(
                    "watch-idle --watchers {} --at followers --sessions {few} --rate {} --instances {instances} {window}",
                    scale.idle_watchers, scale.unwatched_rate
                ),
            )],
        ),
        Scenario::new(
            "watch-expiry",
            vec![load("watch-expiry", format!("watch-expiry --instances {} --ttl 3s", scale.expiring)).with_etcd()],
        ),
        Scenario {
            long: true,
            ..Scenario::new(
                "hold",
                vec![load(
                    "hold",
                    format!(
                        "hold --instances {} --ttl {} --every {} --batch 1000 --lookup-rate 100 --duration {}",
                        scale.hold,
                        shown(scale.hold_ttl),
                        shown(scale.hold_every),
                        shown(scale.hold_duration)
                    ),
                )],
            )
        },
        Scenario {
            long: true,
            // So the history is full within two minutes, and its growth does not count.
            settings: vec!["--history-changes-max", "5000"],
            ..Scenario::new(
                "memory-flat",
                vec![Step::new(
                    "memory-flat",
                    Action::Flat(words(format!(
                        "mixed --sessions {sessions_most} --instances {instances} --warm-up 0s --duration {}",
                        shown(scale.flat_duration)
                    ))),
                )],
            )
        },
    ]
}
