//! The arguments of `rollcall sync`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use rollcall_bench::args::parse_positive_duration;
use rollcall_client::api::Host;
use rollcall_sync::platform::parse_host;

use super::PATH;

#[derive(Debug, Subcommand)]
pub(crate) enum SyncCommand {
    #[command(flatten)]
    Copy(Box<SyncSource>),
    /// Show for each source when it last read its platform, and what it skipped and why
    Status,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SyncSource {
    /// Copy instances between Consul and this registry until a signal. Several of these commands can run: one copies,
    /// and the others take its place if it fails
    Consul(ConsulSync),
    /// Register the endpoints of Services with the label rollcall/register=true, until a signal
    Kubernetes(KubernetesSync),
    /// Register the containers with the label rollcall/register=true, until a signal. DOCKER_HOST names another engine
    /// than this machine's
    Docker(DockerSync),
    /// Register the services that files define, and run their checks on this machine, until a signal. With --once,
    /// the nodes run the checks, and the command ends
    Files(FilesSync),
}

impl SyncSource {
    pub(super) fn keeps_running(&self) -> bool {
        let (Self::Consul(ConsulSync { mode, .. })
        | Self::Kubernetes(KubernetesSync { mode, .. })
        | Self::Docker(DockerSync { mode, .. })
        | Self::Files(FilesSync { mode, .. })) = self;
        !mode.dry_run && !mode.remove && !matches!(self, Self::Files(FilesSync { once: true, .. }))
    }
}

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct SyncMode {
    /// Print what would change, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Remove all copies and end. The command fails while another one copies
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) remove: bool,
}

#[derive(Args, Debug)]
pub(crate) struct KubernetesSync {
    /// Name of this cluster in ids and marks. Each cluster needs its own
    #[arg(long, value_name = "NAME", value_parser = parse_source)]
    pub(crate) source: String,
    /// Namespace to follow. Repeat it for several [default: all namespaces]
    #[arg(long = "namespace", value_name = "NS", value_delimiter = ',', value_parser = parse_source)]
    pub(crate) namespaces: Vec<String>,
    /// Also register Services without the label, except those of kube-system
    #[arg(long)]
    pub(crate) all: bool,
    /// Cluster and credentials [default: KUBECONFIG, ~/.kube/config, or the pod's service account]
    #[arg(long, value_name = "FILE", value_parser = PATH)]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// How long copies stay if this command ends, or if Kubernetes does not answer
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_positive_duration)]
    pub(crate) keep: Duration,
    #[command(flatten)]
    pub(crate) mode: SyncMode,
}

#[derive(Args, Debug)]
pub(crate) struct DockerSync {
    /// Name of this engine in ids and marks. Each engine needs its own
    #[arg(long, value_name = "NAME", value_parser = parse_source)]
    pub(crate) source: String,
    /// Register the containers' addresses in this network [default: the only network of each container]
    #[arg(long, value_name = "NET")]
    pub(crate) network: Option<String>,
    /// Register this address of the machine, with the published ports
    #[arg(long, value_name = "HOST", conflicts_with = "network", value_parser = parse_host)]
    pub(crate) host_address: Option<Host>,
    /// Also register containers without the label
    #[arg(long)]
    pub(crate) all: bool,
    /// How long copies stay if this command ends, or if Docker does not answer
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_positive_duration)]
    pub(crate) keep: Duration,
    #[command(flatten)]
    pub(crate) mode: SyncMode,
}

#[derive(Args, Debug)]
pub(crate) struct FilesSync {
    /// Directory with .json and .hcl files, or one file: registrations, or Consul's definitions of services and checks
    #[arg(value_name = "DIR", value_parser = PATH)]
    pub(crate) directory: PathBuf,
    /// Make the registry match the files, print the difference, and end. The entries do not expire, and the nodes check them
    #[arg(long, conflicts_with_all = ["allow_scripts", "keep"])]
    pub(crate) once: bool,
    /// Name of this machine in ids and marks. Each machine and directory needs its own [default: the host name; with --once,
    /// the name of the directory]
    #[arg(long, value_name = "NAME", value_parser = parse_source)]
    pub(crate) source: Option<String>,
    /// Address of services that name none [default: advertise_addr or bind_addr in the files, else the address from
    /// which this machine reaches the nodes]
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    pub(crate) host_address: Option<Host>,
    /// Run the programs that checks name, as the user of this command. Without it, such checks fail
    #[arg(long)]
    pub(crate) allow_scripts: bool,
    /// Show the output of a failed script to every reader of the registry. It may contain secrets
    #[arg(long, requires = "allow_scripts")]
    pub(crate) script_output: bool,
    /// How long copies stay if this command ends, or if the machine dies
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    pub(crate) keep: Duration,
    #[command(flatten)]
    pub(crate) mode: SyncMode,
}

/// With a colon, the ids of two sources could be equal.
fn parse_source(text: &str) -> Result<String, &'static str> {
    let is_plain =
        (1..=64).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
    is_plain.then(|| text.to_owned()).ok_or("must be 1 to 64 letters, digits, `-`, `_` and `.`")
}

#[derive(Args, Debug)]
pub(crate) struct ConsulSync {
    /// Address of one Consul agent, such as `http://127.0.0.1:8500`. Copies are registered there. For an access token,
    /// set CONSUL_HTTP_TOKEN or use --consul-token-file
    #[arg(value_name = "URL")]
    pub(crate) url: String,
    /// Name of a service to copy. Repeat it for several. Copies of other services are removed [default: all services]
    #[arg(long = "service", value_name = "NAME")]
    pub(crate) services: Vec<String>,
    /// `in` copies from Consul to this registry, `out` from this registry to Consul
    #[arg(long, value_enum, default_value = "both")]
    pub(crate) direction: SyncDirection,
    #[command(flatten)]
    pub(crate) mode: SyncMode,
    /// How long copies stay if this command ends, or if the registry of their originals does not answer
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_positive_duration)]
    pub(crate) keep: Duration,
    /// File with the access token for Consul, which may be renewed while the command runs
    #[arg(long, value_name = "FILE", value_parser = PATH)]
    pub(crate) consul_token_file: Option<PathBuf>,
    /// Authority (PEM) of Consul's certificate [default for https: the authorities that this machine trusts]
    #[arg(long, value_name = "FILE", value_parser = PATH)]
    pub(crate) consul_ca: Option<PathBuf>,
    /// Client certificate (PEM), if Consul requires one
    #[arg(long, value_name = "FILE", requires = "consul_client_key", value_parser = PATH)]
    pub(crate) consul_client_cert: Option<PathBuf>,
    /// Key of this client certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "consul_client_cert", value_parser = PATH)]
    pub(crate) consul_client_key: Option<PathBuf>,
    /// Namespace of Consul Enterprise
    #[arg(long, value_name = "NAME")]
    pub(crate) consul_namespace: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum SyncDirection {
    Both,
    In,
    Out,
}
