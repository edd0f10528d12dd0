//! The settings of a node, without those of single protocols.

use std::path::PathBuf;
use std::time::Duration;

use rollcall_node::Secret;
use rollcall_node::checks::Network;
use rollcall_registry::{AccessRole, TenantId};

use super::words::{Checks, LogFormat, LogLevel, NodeRole, Signatures, WhenRemoved};
use crate::limits::{CARD_BYTES_MAX, DISCARDED_BYTES_MAX};
use crate::protocols;
use crate::registration::{CAPABILITIES_SETTING_MAX, RegistrationLimits, TAGS_SETTING_MAX};
use crate::settings::{
    HostPattern, Origin, Sources, address, addresses, domain, minute_or_longer, node_name, reachable, settings,
    zero_or,
};

const LIMITS: RegistrationLimits = RegistrationLimits::DEFAULT;

settings! {
    /// The settings that an operator gave. A [`Config`] is complete and checked.
    pub struct Settings => Config {
        /// A TOML file with any of the other settings. Flags and variables override it.
        config: PathBuf, "FILE", usual;
        /// The directory where this node keeps its data.
        data_dir: PathBuf, "DIR", usual;
        /// The address for clients. Port 0 takes a free one.
        listen: String = "127.0.0.1:7900", "HOST:PORT" in address(), usual;
        /// The address for the other nodes. Port 0 takes a free one.
        peer_listen: String = "127.0.0.1:7901", "HOST:PORT" in address(), usual;
        /// The address at which clients reach this node.
        advertise: String, "HOST:PORT" ("the listen address") in reachable(), usual;
        /// The address at which the other nodes reach this node.
        peer_advertise: String, "HOST:PORT" ("the peer listen address") in reachable(), usual;
        /// Found a new cluster with this node. This has no effect if the data directory already belongs to a node.
        bootstrap: bool = false, "BOOL", usual;
        /// The number of founders, which `join` must name exactly. They found a cluster once all of them answer as
        /// empty. Every other node only joins, so all nodes can keep the same settings.
        // Far more than the voters of any cluster.
        bootstrap_expect: usize, "N" in 1..=64, usual;
        /// Join the cluster of these members, named by their peer addresses. This has no effect if the data directory
        /// already belongs to a node.
        join: Vec<String> = "", "HOST:PORT,…" ("none") in addresses(), usual;
        /// If this node is empty or has lost data, and a voter has its peer address, it takes that voter's place under a
        /// new number, without `rollcall cluster replace`.
        replace_lost: bool = false, "BOOL";
        /// The token that allows this node to join.
        join_token: Secret, "TOKEN", usual;
        /// The leader admits only nodes that have a join token.
        join_token_required: bool = false, "BOOL", shared;
        /// The name of the cluster, for people.
        cluster_name: String, "NAME" ("none"), shared;
        /// What operators call this node in commands.
        node_name: String, "NAME" ("the host's name") in node_name();
        /// Whether this node votes once it has caught up.
        node_role: NodeRole = "voter", "ROLE";
        /// The zone, rack or building of this node. `rollcall cluster doctor` warns if one zone has a quorum.
        zone: String, "ZONE";
        /// What this node does after its cluster removed it: exit with code 8, or wait until it is stopped. Waiting
        /// is for supervisors that restart every process that exits. `rejoin` waits too, and the next start joins as a
        /// new node.
        when_removed: WhenRemoved = "exit", "WHAT";
        /// The leader removes a node that it could not reach for this long. 0 removes none.
        // A restart or a changed cable must not end a membership.
        dead_node_removal_ms: u64 = 0, "MS" in zero_or(5_000..), shared;
        /// The leader removes no node by itself if fewer voters than this would remain.
        // With three voters, one may fail.
        voters_min: usize = 3, "N" in 1.., shared;
        /// How long a new node must keep up with the leader before it votes.
        learner_stable_ms: u64 = 0, "MS";
        /// How often the leader sends heartbeats to its followers: at least the longest round trip between two nodes.
        heartbeat_interval_ms: u64 = 100, "MS" in 1.., shared;
        /// A follower waits at least this long for its leader: ten round trips or more. All timeouts between nodes
        /// grow with it.
        election_timeout_ms_min: u64 = 400, "MS", shared;
        /// A follower waits at most this long for its leader.
        election_timeout_ms_max: u64 = 800, "MS", shared;
        /// The shortest TTL that a registration may ask for.
        ttl_ms_min: u32 = LIMITS.ttl_ms_min, "MS" in 1.., shared;
        /// The TTL of a registration that asks for none.
        ttl_ms_default: u32, "MS" (LIMITS.ttl_ms_default), shared;
        /// The longest TTL that a registration may ask for.
        ttl_ms_max: u32 = LIMITS.ttl_ms_max, "MS", shared;
        /// The largest body of a registration.
        registration_bytes_max: usize = LIMITS.bytes_max, "BYTES" in 1_024..=CARD_BYTES_MAX, shared;
        /// The largest body of a batch of heartbeats.
        batch_bytes_max: usize = LIMITS.batch_bytes_max, "BYTES" in 1_024..=DISCARDED_BYTES_MAX, shared;
        /// The longest id and name of a registration. A UUID must fit.
        // The stored formats allow no more.
        name_bytes_max: usize = LIMITS.name_bytes_max, "BYTES" in 36..=LIMITS.name_bytes_max, shared;
        /// How many tags a registration may have.
        tags_max: usize = LIMITS.tags_max, "N" in 0..=TAGS_SETTING_MAX, shared;
        /// How many capabilities a registration may have.
        capabilities_max: usize = LIMITS.capabilities_max, "N" in 0..=CAPABILITIES_SETTING_MAX, shared;
        /// The node takes a snapshot after this many log entries.
        snapshot_entries: u64 = 20_000, "N" in 1..;
        /// How many log entries the node keeps behind a snapshot, for followers that lag.
        log_entries_kept: u64 = 20_000, "N";
        /// The directory for backups that the nodes make by themselves: one on the disk of each node, or a shared one.
        /// Set it at all nodes, so that another node makes the backup if one is away.
        backup_dir: PathBuf, "DIR" ("no backups"), usual;
        /// The time between two backups, such as `30m`, `6h` or `1d`.
        backup_every: Duration = "6h", "TIME" in minute_or_longer(), shared;
        /// How many of its own backups the node keeps.
        // A week.
        backups_kept: usize = 28, "N" in 1..;
        /// How many of the last changes the node keeps besides reported loads, for watchers that resume and for paging.
        history_changes_max: usize = 250_000, "N" in 1..;
        /// How many bytes of replaced registrations the node keeps for these changes.
        // The minimum holds a few registrations of the maximum size.
        history_bytes_max: usize = 128 << 20, "BYTES" in 1 << 20..;
        /// How many connections of clients the node keeps, as far as its limit on open files allows. Beyond it, the one
        /// that has been idle longest yields to a new one.
        connections_max: usize, "N" ("30000, or what the files allow") in 1..;
        /// How many watchers the node serves at once. It refuses more with 429.
        watchers_max: usize = 20_000, "N" in 1..;
        /// How many watchers of one tenant the node serves at once. It refuses more with 429.
        tenant_watchers_max: usize = 15_000, "N" in 1..;
        /// This node's certificate (PEM) for clients, with its intermediate certificates. The node reads it again
        /// when it changes.
        tls_cert: PathBuf, "FILE", usual;
        /// The key of that certificate (PEM).
        tls_key: PathBuf, "FILE", usual;
        /// Clients must have a certificate of one of these authorities (PEM), except for health checks.
        tls_client_ca: PathBuf, "FILE" ("they need none");
        /// This node's certificate (PEM) for the other nodes. It must be valid for the host of the peer address, as
        /// server and as client.
        peer_tls_cert: PathBuf, "FILE", usual;
        /// The key of that certificate (PEM).
        peer_tls_key: PathBuf, "FILE", usual;
        /// The authority (PEM) of all nodes' peer certificates. It should sign nothing else.
        peer_tls_ca: PathBuf, "FILE", usual;
        /// Every request needs a token, except for probes and pages. One node with this setting turns that on for the
        /// whole cluster, until an administrator runs `rollcall cluster end-auth`.
        auth: bool = false, "BOOL", usual, shared;
        /// With auth: a file with the first administrator's token. It takes effect only if the cluster has never had
        /// an administrator.
        first_token_file: PathBuf, "FILE" ("the first node generates one");
        /// As first_token_file, with the token itself.
        first_token: Secret, "TOKEN";
        /// With auth: the file in which the first node writes the first administrator's token. Only its owner can
        /// read it.
        admin_token_file: PathBuf, "FILE" ("standard output; with bootstrap_expect, admin.token in the data directory");
        /// With auth: every client may read `/metrics` without a token. It shows figures of all tenants.
        metrics_open: bool = false, "BOOL", shared;
        /// Listen beyond loopback without TLS or tokens.
        insecure: bool = false, "BOOL", usual;
        /// Without auth: further host names by which clients reach the node, such as `registry.example.org` or
        /// `*.example.org`. IP addresses, private names such as `node1`, and the nodes' own names need no entry.
        allowed_hosts: Vec<HostPattern> = "", "HOST,…" ("none");
        /// Web pages of these origins may use the node from a browser, by every protocol, such as
        /// `http://localhost:3000`.
        allowed_origins: Vec<Origin> = "", "ORIGIN,…" ("none");
        /// How long the node still answers after it was told to stop, or before its removal, while `/readyz` sends new
        /// clients elsewhere. If no client has been connected for this long, it stops at once.
        // A proxy that probes a few times a second notices within the default. Supervisors kill a node soon after the
        // maximum.
        drain_ms: u64 = 500, "MS" in 0..=20_000;
        /// How long the node keeps a client's idle connection. Choose more than the load balancer does: it loses a
        /// request on a connection that the node closes first.
        // Twice as long as most clients keep a connection: AWS load balancers and nginx 60 s, Go's HTTP client 90 s.
        idle_timeout_ms: u64 = 180_000, "MS" in 1_000..=86_400_000;
        /// Accept only these tenants, which then need not be created.
        tenants: Vec<TenantId> = "", "TENANT,…" ("any"), shared;
        /// Whether registrations need signatures, for tenants without a mode of their own.
        signatures: Signatures = "accepted", "MODE", shared;
        /// Whether this node checks the health of instances, if their registration or tenant asks for it.
        checks: Checks = "on", "WHETHER", shared;
        /// Private networks in which the node may check instances, such as 10.1.0.0/16.
        check_allow: Vec<Network> = "", "NETWORK,…" ("none"), shared;
        /// Authorities (PEM) that health checks trust, besides those of this machine.
        check_ca: PathBuf, "FILE";
        /// The secret of JSON Web Tokens signed with HS256. The node accepts them besides the cluster's own tokens.
        /// It needs auth.
        jwt_secret: Secret, "SECRET";
        /// As jwt_secret, for RSA, P-256 and P-384: a file with a public key in PEM.
        jwt_public_key_file: PathBuf, "FILE";
        /// As jwt_secret, for RSA, P-256 and P-384: a JSON Web Key Set, or a file with one.
        jwt_jwks: String, "JSON|FILE";
        /// As jwt_jwks: the https URL of a JSON Web Key Set. The node fetches it again when a key is missing.
        jwt_jwks_url: String, "URL";
        /// Tokens must have this issuer. Public keys need this setting.
        jwt_issuer: String, "ISSUER" ("any, with jwt_secret");
        /// Tokens must be for this audience. Public keys need this setting.
        jwt_audience: String, "AUDIENCE" ("any, with jwt_secret");
        /// The tenant of all tokens, whatever they claim.
        jwt_tenant: String, "TENANT" ("that of the claim");
        /// The claim that names the tenant, `*` for all. Or a JSON pointer to a claim, which must name one tenant.
        jwt_tenant_claim: String, "CLAIM" ("tenant_id, else platform_tenant_id");
        /// The claim or JSON pointer with the role: reader, agent, operator or admin, or a list with any of them.
        jwt_role_claim: String, "CLAIM" ("role");
        /// The role of tokens that name neither a role nor a principal_type: reader, agent, operator or admin.
        jwt_role_default: AccessRole, "ROLE" ("reader");
        /// Private networks to which the node may send alerts, such as 10.1.0.0/16.
        alert_allow: Vec<Network> = "", "NETWORK,…" ("none"), shared;
        /// An OpenAI-compatible endpoint for the search by meaning, such as `http://127.0.0.1:11434/v1/embeddings`. It
        /// gets the names and descriptions of instances and skills, and the tasks of callers.
        embeddings_url: String, "URL" ("search by words");
        /// The name of the model at embeddings_url.
        embeddings_model: String, "MODEL", shared;
        /// A file with the API key for embeddings_url. The node reads it for each request.
        embeddings_key_file: PathBuf, "FILE";
        /// The domain name that identifies this registry's entries to clients of ARD and MCP.
        ard_publisher: String = "rollcall.localhost", "DOMAIN" in domain(), shared;
        /// The audit log: one JSON object for each change, with the caller, the time and the request. `-` is standard
        /// output.
        audit_file: PathBuf, "FILE" ("nowhere");
        /// The node logs a request as slow if it takes longer. 0 logs none.
        slow_ms: u64 = 500, "MS";
        /// The format of the log.
        log_format: LogFormat = "text", "FORMAT";
        /// The level of the log: error, warn, info, debug, trace, or filter directives such as
        /// `info,rollcall_replica=debug`.
        log_level: LogLevel = "info", "LEVEL", usual;
    }
    with {
        /// The settings of each wire protocol.
        protocols: protocols::Settings,
        /// Where the operator gave each setting.
        sources: Sources,
    }
}
