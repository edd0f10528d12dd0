//! Arguments of `rollcall run`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use rollcall_bench::args::parse_duration;
use rollcall_client::StartupPort;

use super::{RegistrationFields, SignKey};

pub(super) const EXAMPLES: &str = "\
Examples:
  rollcall run --name web --port 8080 -- ./web-server
  rollcall run --name translator --port 8080 --mcp -- python main.py
  rollcall run --name planner --port 8080 --a2a -- node agent.mjs
  rollcall run --name web --url https://web-1.example:8443 --check /health -- ./web-server
  rollcall run --name mailer --no-wait -- ./queue-worker";

#[derive(Args, Debug)]
#[command(mut_arg("ttl_ms", |arg| arg.help("Time to live of the lease after a heartbeat [default: 10s]")))]
#[command(mut_arg("name", |arg| arg.required_unless_present_any(["file", "mcp", "a2a"])))]
pub(crate) struct Run {
    /// Registration as JSON; `-` reads standard input. Flags override the file
    #[arg(value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Port of the program. The URL is then http, with this machine's address on the route to the cluster
    #[arg(long, conflicts_with = "url", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: Option<u16>,
    /// Register at once, without waiting until the address accepts connections. This is for a program without a port, which
    /// then needs no URL, and for an address that this machine cannot connect to
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// How long the program goes on serving after SIGTERM, while callers move to other instances: `15s`, `500ms` or `0`.
    /// Ctrl-C or a second signal skips the pause [default: 6.5s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) stop_pause: Option<Duration>,
    /// Open this TCP port once the instance is active, for the startup probe of a platform. `IP:PORT` limits it to one address
    #[arg(long, value_name = "PORT", env = "ROLLCALL_STARTUP_PORT")]
    pub(crate) startup_port: Option<StartupPort>,
    #[command(flatten)]
    pub(crate) agent: AgentFlags,
    #[command(flatten)]
    pub(crate) fields: RegistrationFields,
    #[command(flatten)]
    pub(crate) key: SignKey,
    /// Program to run, with its arguments. `rollcall` passes on reload signals, and exits with the program's code. A refused
    /// registration stops the program
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    pub(crate) command: Vec<OsString>,
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("agent").conflicts_with("no_wait")))]
pub(crate) struct AgentFlags {
    /// The program is an MCP server: register it with its tools, and follow their changes. Without --name, it gets the
    /// server's own [default PATH: that of --url, or /mcp]
    #[arg(long, value_name = "PATH", group = "agent", value_parser = parse_path)]
    pub(crate) mcp: Option<Option<String>>,
    /// The program is an A2A agent: register it with its card, and follow its changes. PATH is that of the agent or of its
    /// card, if the card is not at the well-known place. Without --name, it gets the card's
    #[arg(long, value_name = "PATH", group = "agent", value_parser = parse_path)]
    pub(crate) a2a: Option<Option<String>>,
    /// Header for reading the tools or the card, which the nodes never get; can be repeated. `@FILE` reads one from each line
    /// of a file, so that `ps` shows no token
    #[arg(long = "header", value_name = "NAME: VALUE", requires = "agent")]
    pub(crate) headers: Vec<String>,
}

fn parse_path(text: &str) -> Result<String, &'static str> {
    match text.starts_with('/') {
        true => Ok(text.to_owned()),
        false if text.contains("://") => Err("expected a path such as /mcp; give the URL as --url"),
        false => Err("expected a path that begins with a slash; write FILE before this flag"),
    }
}
