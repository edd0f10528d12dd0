//! The command line: commands, flags, and the environment variables that set flags.

mod audit;
pub(crate) mod binding;
mod cluster;
mod cluster_init;
mod doctor;
mod federation;
mod help;
mod history;
mod instance;
mod mdns;
mod node_directory;
mod operator;
mod orders;
#[cfg(test)]
mod reference;
mod removed;
mod run;
mod sign;
pub(crate) mod sync;
pub(crate) mod template;
mod times;
mod tls;
mod token;
mod upgrade;
mod variables;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use rollcall_bench::args::parse_positive_duration;
use rollcall_client::{Consistency, DiscoverQuery, Federated, Filters, Sort, WatchQuery, WatchStart};
use rollcall_server::config::Settings;
use rollcall_server::settings::{ArgParser, HostPattern, Origin, RENAMED, flag_of, from_variable, variable_of};

use self::times::parse_ms;
use crate::output::Format;
use crate::version::version;

pub(crate) use audit::Audit;
pub(crate) use cluster::{
    Backup, ChangeFlags, Cluster, JoinToken, JoinTokenCommand, Keep, Membership, Promote, Recover, Restore,
    StatusFlags, Wait,
};
pub(crate) use cluster_init::ClusterInit;
pub(crate) use doctor::Doctor;
pub(crate) use federation::{DirectionArg, Federation, FederationAdd, OfferArg};
pub(crate) use history::History;
pub(crate) use instance::{Deregister, Heartbeat, Register, RegistrationFields};
pub(crate) use mdns::{DeviceFlags, Mdns, MdnsImport, MdnsList};
pub(crate) use node_directory::NodeDirectory;
pub(crate) use operator::{Access, Alerts, Checks, Pick, Protection, Quota, RankFlags, Ranking, Tenant, Trust};
pub(crate) use orders::{Drain, Maintenance, OrderArgs, OrderTarget};
pub(crate) use rollcall_server::settings::Value;
pub(crate) use run::{AgentFlags, Run};
pub(crate) use sign::{OwnerKey, Sign, SignCommand, SignKey, Signatures};
pub(crate) use tls::{Tls, TlsInit, TlsRenew};
pub(crate) use token::{Token, TokenCreate, TokenReset, TokenRotate};
pub(crate) use upgrade::Upgrade;
pub(crate) use variables::{parse, unknown_variables};

/// For paths that a command creates, and for those in variables. It refuses a path that begins with a quote, `~` or `$`.
const PATH: ArgParser<PathBuf> = ArgParser::NEW;
const TEXT: ArgParser<String> = ArgParser::NEW;
const SWITCH: ArgParser<bool> = ArgParser::NEW;
const LIST: ArgParser<List> = ArgParser::NEW;

pub(crate) const ENDPOINT_DEFAULT: &str = "127.0.0.1:7900";

/// The values of one flag or variable, separated by commas.
type List<T = String> = Vec<T>;

/// A replicated service registry for agents and services.
#[derive(Debug, Parser)]
#[command(name = "rollcall", version = version(), arg_required_else_help = true, after_help = EXIT_CODES)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

const EXIT_CODES: &str = "Exit codes: 0 ok, 1 error, 2 usage, 3 not found, 4 conflict, 5 not allowed, 6 unavailable, 7 timeout, 8 this node was removed from its cluster, 9 `cluster doctor` or `tls renew` found something to do, or `cluster doctor` could not check everything";

#[derive(Args, Debug)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Client address of a node. Repeat it or separate several by commas: if one node is down, the command tries another.
    /// Without a scheme, it means https with --ca, or with a token beyond loopback. `mdns:` finds nodes on the local network
    #[arg(
        long = "endpoint",
        global = true,
        value_name = "URL",
        env = "ROLLCALL_ENDPOINTS",
        value_parser = LIST,
        default_value = ENDPOINT_DEFAULT
    )]
    endpoints: Vec<List>,
    /// Whether a flag or a variable gave the endpoints.
    #[arg(skip)]
    pub(crate) has_endpoints: bool,
    /// Use only the given endpoints, in their order. Without it, a command that keeps running shuffles them, and uses the
    /// other members of the cluster while none of them answers
    #[arg(
        long,
        global = true,
        value_name = "BOOL",
        env = "ROLLCALL_FIXED_ENDPOINTS",
        value_parser = SWITCH,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) fixed_endpoints: Option<bool>,
    /// File with endpoints, authority and token, as `cluster init` writes it. Flags and variables override it [default:
    /// ~/.config/rollcall/client.toml, else /etc/rollcall/client.toml]
    #[arg(long, global = true, value_name = "FILE", env = "ROLLCALL_CLIENT_CONFIG", value_parser = PATH)]
    pub(crate) client_config: Option<PathBuf>,
    /// Bearer token that identifies the caller
    #[arg(long, global = true, env = "ROLLCALL_TOKEN", hide_env_values = true, value_parser = TEXT)]
    pub(crate) token: Option<String>,
    /// File with the token, which may be renewed while the command runs. Unlike --token, it does not show the token to
    /// other users of the machine
    #[arg(long, global = true, value_name = "FILE", env = "ROLLCALL_TOKEN_FILE", value_parser = PATH)]
    pub(crate) token_file: Option<PathBuf>,
    /// The token that applies, from wherever it comes.
    #[arg(skip)]
    pub(crate) bearer: Option<rollcall_client::Token>,
    /// Tenant of the request [default: the token's tenant, or `default`]
    #[arg(long, global = true, env = "ROLLCALL_TENANT", value_parser = TEXT)]
    pub(crate) tenant: Option<String>,
    /// Authority (PEM) of the nodes' certificates. With it, the command refuses plain http [default for https: the
    /// authorities that this machine trusts]
    #[arg(long, global = true, value_name = "FILE", env = "ROLLCALL_CA", value_parser = PATH)]
    pub(crate) ca: Option<PathBuf>,
    /// Client certificate (PEM), for nodes that require one
    #[arg(long, global = true, value_name = "FILE", env = "ROLLCALL_CLIENT_CERT", value_parser = PATH)]
    pub(crate) client_cert: Option<PathBuf>,
    /// Key of the client certificate (PEM)
    #[arg(long, global = true, value_name = "FILE", env = "ROLLCALL_CLIENT_KEY", value_parser = PATH)]
    pub(crate) client_key: Option<PathBuf>,
    /// Format of the output
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    pub(crate) output: Format,
    /// Timeout of a request with all its retries: `10s`, `500ms`, `2m`, or a number of seconds. `run`, `watch` and
    /// `register --keep-alive` repeat their first request until a node accepts it [default: 10s]
    #[arg(long, global = true, value_parser = parse_positive_duration)]
    pub(crate) timeout: Option<Duration>,
}

impl Global {
    pub(crate) fn endpoints(&self) -> impl Iterator<Item = &String> {
        self.endpoints.iter().flatten()
    }

    pub(crate) fn set_endpoints(&mut self, endpoints: List) {
        self.endpoints = vec![endpoints];
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node
    Serve(Box<Serve>),
    /// Run a whole cluster on this machine, in the foreground
    Dev(Dev),
    /// Show and manage the cluster
    #[command(subcommand)]
    Cluster(Cluster),
    /// Show the nodes and the leader; short for `cluster status`
    Status(StatusFlags),
    /// Say what should be done about the cluster; short for `cluster doctor`
    Doctor(Doctor),
    /// Run a program, and offer it to callers while it serves
    #[command(after_help = run::EXAMPLES)]
    Run(Box<Run>),
    /// Succeed if callers can find the program that has this startup port. With --timeout, wait for that
    Started {
        /// The startup port of `rollcall run`, or of a program with an SDK
        #[arg(value_name = "PORT", env = "ROLLCALL_STARTUP_PORT")]
        port: rollcall_client::StartupPort,
    },
    /// Register an instance
    #[command(after_help = instance::REGISTER_EXAMPLES)]
    Register(Box<Register>),
    /// Send one heartbeat
    Heartbeat(Heartbeat),
    /// Deregister an instance
    Deregister(Deregister),
    /// Show one instance and why it has its status, or why an instance or a service is gone
    Get(Get),
    /// List the services, first those that are down, and count their instances by status
    #[command(visible_aliases = ["list", "ls"])]
    Services(Box<Services>),
    /// List all tenants, first those with a service that is down; needs a token for all tenants
    Tenants,
    /// List the instances that match filters, or search by task
    Discover(Box<Discover>),
    /// Choose one instance among those that match filters
    Pick(Box<Pick>),
    /// Print the instances that match filters, and then each change, until a signal
    Watch(Box<Watch>),
    /// List past changes of instances with their causes, the newest first
    History(Box<History>),
    /// Take instances out of service, whatever status they report
    #[command(subcommand)]
    Maintenance(Maintenance),
    /// Let instances finish their work, and give them no new work
    Drain(Drain),
    /// End all alerts of a service, and stop reporting that it is down
    Dismiss {
        /// Names of the services
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
    /// Set how far owners are trusted, which affects the ranking
    #[command(subcommand)]
    Trust(Trust),
    /// Set how results are ranked
    #[command(subcommand)]
    Ranking(Ranking),
    /// Manage the clusters with which this one shares instances
    #[command(subcommand)]
    Federation(Federation),
    /// Register the devices on the local network, or list them
    #[command(subcommand)]
    Mdns(Mdns),
    /// Create or remove a tenant, or set the limits of the one that --tenant names
    #[command(subcommand)]
    Tenant(Tenant),
    /// Set which of a tenant's instances the nodes check
    #[command(subcommand)]
    Checks(Checks),
    /// Set where alerts are sent
    #[command(subcommand)]
    Alerts(Alerts),
    /// Protect a tenant's instances from a mass expiry
    #[command(subcommand)]
    Protection(Protection),
    /// Write configuration files from the registry, and reload the programs that read them
    Template(template::Template),
    /// Register what Kubernetes, Docker or files name, or copy instances between this registry and Consul
    #[command(subcommand)]
    Sync(sync::SyncCommand),
    /// Put load on a cluster and measure it
    Bench(Box<Bench>),
    /// Show who this client is, by which rule, and what it may do
    Whoami,
    /// Manage the tokens of clients
    #[command(subcommand)]
    Token(Token),
    /// Manage the issuers whose JSON Web Tokens the cluster accepts
    #[command(subcommand)]
    Issuer(binding::IssuerCommand),
    /// Give rights to JSON Web Tokens and client certificates
    #[command(subcommand)]
    BindingRule(binding::RuleCommand),
    /// Sign a registration, or create a key for that
    Sign(Sign),
    /// Manage the public keys of owners
    #[command(subcommand)]
    OwnerKey(OwnerKey),
    /// Show or set whether the tenant requires signatures
    Signatures(Signatures),
    /// Read and filter a node's audit log; --tenant is a filter too
    Audit(Audit),
    /// Create and renew certificates
    #[command(subcommand)]
    Tls(Tls),
    /// Check configuration files
    #[command(subcommand)]
    Config(Config),
    /// Print a completion script for a shell
    Completions {
        /// Shell that reads the script
        shell: clap_complete::Shell,
    },
    /// Write the manual pages of all commands into a directory
    Man {
        /// Directory for the pages
        #[arg(value_name = "DIR", value_parser = PATH)]
        dir: PathBuf,
    },
}

impl Command {
    /// Whether it is a client that runs until a signal, and so must outlast its nodes.
    pub(crate) fn keeps_running(&self) -> bool {
        match self {
            Self::Register(args) => args.keep_alive,
            Self::Template(args) => !args.once,
            Self::Sync(sync::SyncCommand::Copy(source)) => source.keeps_running(),
            Self::Run(_) | Self::Watch(_) | Self::Mdns(Mdns::Import(_)) => true,
            _ => false,
        }
    }

    /// Whether it needs no cluster, and so works whatever the client configuration and the token's file say.
    pub(crate) fn is_local(&self) -> bool {
        matches!(
            self,
            Self::Serve(_)
                | Self::Dev(_)
                | Self::Started { .. }
                | Self::Cluster(
                    Cluster::Init(_) | Cluster::Verify { .. } | Cluster::Restore(_) | Cluster::Recover(_)
                )
                | Self::Mdns(Mdns::List(_))
                | Self::Token(Token::Reset(_))
                | Self::Sign(_)
                | Self::Audit(_)
                | Self::Tls(_)
                | Self::Config(_)
                | Self::Completions { .. }
                | Self::Man { .. }
        )
    }
}

#[derive(Args, Debug)]
pub(crate) struct Serve {
    #[command(flatten)]
    pub(crate) settings: Settings,
}

#[derive(Args, Debug)]
pub(crate) struct Dev {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(crate) nodes: u16,
    /// Directory for the nodes' data and logs. A cluster that is already there continues
    #[arg(long, default_value = "data", value_name = "DIR", value_parser = PATH)]
    pub(crate) data_dir: PathBuf,
    /// Client port of the first node. Its peer port is the next one, and each further node uses ports ten higher
    #[arg(long, default_value_t = rollcall_api::CLIENT_PORT, value_name = "BASE", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub(crate) port: u16,
    /// Further host names by which clients reach the nodes, such as `registry.example.org` or `*.example.org`
    #[arg(long, env = "ROLLCALL_ALLOWED_HOSTS", value_name = "HOST,…", value_parser = ArgParser::<List<HostPattern>>::NEW)]
    pub(crate) allowed_hosts: Vec<List<HostPattern>>,
    /// Web pages of these origins may use the nodes from a browser, such as `http://localhost:3000`
    #[arg(long, env = "ROLLCALL_ALLOWED_ORIGINS", value_name = "ORIGIN,…", value_parser = ArgParser::<List<Origin>>::NEW)]
    pub(crate) allowed_origins: Vec<List<Origin>>,
}

#[derive(Args, Debug)]
pub(crate) struct Get {
    /// Id of the instance. For the name of a service, the command says what became of it, and exits with 3
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) federated: FederatedFlag,
    #[command(flatten)]
    pub(crate) freshness: Freshness,
}

#[derive(Args, Debug)]
#[command(
    after_help = "The filters select the instances that count. --status selects whole services: those with such an instance."
)]
pub(crate) struct Services {
    #[command(flatten)]
    pub(crate) filters: FilterFlags,
    #[command(flatten)]
    pub(crate) freshness: Freshness,
}

#[derive(Args, Debug, Default)]
#[command(next_help_heading = "Freshness")]
pub(crate) struct Freshness {
    /// Return the node's current state, or every write that was acknowledged before
    #[arg(long, value_enum, default_value_t)]
    pub(crate) consistency: ConsistencyLevel,
    /// Return a state of this revision or a later one
    #[arg(long, value_name = "REVISION")]
    pub(crate) min_revision: Option<u64>,
    /// Fail if the node's state may be older than this, such as `2s`
    #[arg(long = "max-staleness", value_name = "DURATION", value_parser = parse_ms::<u64>)]
    pub(crate) max_staleness_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ConsistencyLevel {
    #[default]
    Local,
    Linearizable,
}

impl From<&Freshness> for Consistency {
    fn from(freshness: &Freshness) -> Self {
        Self {
            linearizable: freshness.consistency == ConsistencyLevel::Linearizable,
            min_revision: freshness.min_revision,
            max_staleness_ms: freshness.max_staleness_ms,
        }
    }
}

/// Each filter can be repeated or have several values, separated by commas. An instance must match all tags,
/// capabilities and selectors, and one value of each other filter.
#[derive(Args, Debug)]
#[command(next_help_heading = "Filters")]
pub(crate) struct FilterFlags {
    /// Name of the service; short for --name
    #[arg(value_name = "NAME")]
    service: Option<String>,
    /// Name of the service. Repeat any filter, or separate its values by commas. Write a comma within a value as `\,`
    #[arg(long)]
    name: Vec<String>,
    /// agent, tool, service, api, device, node, gateway or validator
    #[arg(long = "type", value_name = "TYPE")]
    kind: Vec<String>,
    /// Tags, all of which an instance must have
    #[arg(long, visible_alias = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// Capabilities, all of which an instance must have
    #[arg(long, visible_alias = "capability", value_name = "CAPABILITY")]
    capabilities: Vec<String>,
    /// active, degraded, maintenance, error or offline. Without it, only `services` and `history` include offline instances
    #[arg(long)]
    status: Vec<String>,
    /// private, internal, restricted or public
    #[arg(long)]
    visibility: Vec<String>,
    /// Owner that the registration names
    #[arg(long)]
    owner: Vec<String>,
    /// http, https, ws, klp, grpc or mqtt
    #[arg(long)]
    protocol: Vec<String>,
    /// Version, or semver range such as `>=1.2, <2`
    #[arg(long)]
    version: Vec<String>,
    /// Event that the instance consumes
    #[arg(long, value_name = "EVENT")]
    consumed_event: Vec<String>,
    /// Event that the instance produces
    #[arg(long, value_name = "EVENT")]
    produced_event: Vec<String>,
    /// Host in the instance's URL, or the machine that `rollcall sync` names for it
    #[arg(long)]
    pub(crate) host: Vec<String>,
    /// Region in which the instance runs
    #[arg(long)]
    region: Vec<String>,
    /// Zone in which the instance runs
    #[arg(long)]
    zone: Vec<String>,
    /// Labels of the metadata, such as `env=prod,tier in (a,b),!canary`
    #[arg(short = 'l', long)]
    selector: Vec<String>,
}

impl From<FilterFlags> for Filters {
    fn from(flags: FilterFlags) -> Self {
        Self {
            names: flags.service.into_iter().chain(flags.name).collect(),
            types: flags.kind,
            tags: flags.tags,
            capabilities: flags.capabilities,
            statuses: flags.status,
            visibilities: flags.visibility,
            owners: flags.owner,
            protocols: flags.protocol,
            versions: flags.version,
            consumed_events: flags.consumed_event,
            produced_events: flags.produced_event,
            regions: flags.region,
            zones: flags.zone,
            selectors: flags.selector,
            hosts: flags.host,
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct Discover {
    /// Search for the instances that can do this, such as "refund an invoice". The best match comes first
    #[arg(long, value_name = "TEXT")]
    pub(crate) task: Option<String>,
    #[command(flatten)]
    pub(crate) filters: FilterFlags,
    /// Maximum number of results, 1 to 1,000 [default: 1,000 in a table without --task or --sort, and else 50]
    #[arg(long, help_heading = "Paging")]
    limit: Option<u32>,
    /// Cursor that the previous page printed at its end
    #[arg(long, help_heading = "Paging")]
    cursor: Option<String>,
    /// Order of the results: by id, the best rank first, or as they were registered [default: id, but a table is by
    /// service and URL]
    #[arg(long, value_enum, help_heading = "Paging")]
    sort: Option<SortOrder>,
    #[command(flatten)]
    rank: RankFlags,
    #[command(flatten)]
    federated: FederatedFlag,
    #[command(flatten)]
    freshness: Freshness,
}

#[derive(Args, Debug, Default)]
pub(crate) struct FederatedFlag {
    /// Include instances of other clusters: as this cluster last received them (copy, the default), or as the other
    /// clusters have them now (live)
    #[arg(long, visible_alias = "include-federated", value_enum, value_name = "HOW", num_args = 0..=1, require_equals = true,
        default_missing_value = "copy")]
    federated: Option<FederatedMode>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum FederatedMode {
    Copy,
    Live,
}

impl From<&FederatedFlag> for Federated {
    fn from(flag: &FederatedFlag) -> Self {
        match flag.federated {
            None => Self::No,
            Some(FederatedMode::Copy) => Self::Copy,
            Some(FederatedMode::Live) => Self::Live(None),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum SortOrder {
    Id,
    Rank,
    Lease,
}

impl From<Discover> for DiscoverQuery {
    fn from(args: Discover) -> Self {
        Self {
            filters: args.filters.into(),
            consistency: Consistency::from(&args.freshness),
            limit: args.limit,
            cursor: args.cursor,
            sort: args.sort.map(|order| match order {
                SortOrder::Id => Sort::Id,
                SortOrder::Rank => Sort::Rank,
                SortOrder::Lease => Sort::Lease,
            }),
            rank: args.rank.into(),
            federated: Federated::from(&args.federated),
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct Watch {
    #[command(flatten)]
    pub(crate) filters: FilterFlags,
    /// Print the changes after this point, instead of starting with the current instances. A point is EPOCH-REVISION, as
    /// `-o json` prints it, or only a REVISION
    #[arg(long, value_name = "POINT", value_parser = parse_start, help_heading = "Start")]
    from_revision: Option<WatchStart>,
    /// Include instances of other clusters
    #[arg(long, visible_alias = "include-federated")]
    federated: bool,
}

impl From<Watch> for WatchQuery {
    fn from(args: Watch) -> Self {
        let Watch { filters, from_revision, federated } = args;
        Self { filters: filters.into(), start: from_revision.unwrap_or_default(), federated }
    }
}

#[derive(Args, Debug)]
pub(crate) struct Bench {
    #[command(subcommand)]
    pub(crate) work: BenchWork,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BenchWork {
    #[command(flatten)]
    Load(rollcall_bench::Workload),
    /// Calculate what each node of a cluster needs for a load, and which limit it reaches first
    Plan(rollcall_bench::plan::Args),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Check a node's configuration file, and report all errors in it
    Check {
        /// Configuration file (TOML)
        file: PathBuf,
    },
}

fn parse_start(text: &str) -> Result<WatchStart, String> {
    let revision = text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok()).flatten();
    let point = || text.parse().map(WatchStart::After);
    revision.map(WatchStart::AfterRevision).map_or_else(point, Ok).map_err(|error| format!("{error}, or a REVISION"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use rollcall_api::ResumePoint;

    use super::*;

    #[test]
    fn command_line_is_consistent() {
        removed::with_refusals(Cli::command()).debug_assert();
    }

    #[test]
    fn watch_start_is_a_point_or_a_revision() {
        assert_eq!(parse_start("7"), Ok(WatchStart::AfterRevision(7)));
        assert_eq!(parse_start("1-7"), Ok(WatchStart::After(ResumePoint { epoch: 1, revision: 7 })));
        for text in ["", "-7", "7-", "+7", "a", "1-2-3", "99999999999999999999"] {
            assert!(parse_start(text).is_err(), "{text}");
        }
    }
}
