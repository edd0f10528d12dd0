//! Arguments of `rollcall run`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use rollcall_bench::args::parse_duration;

use super::{RegistrationFields, SignKey};

pub(super) const EXAMPLES: &str = "\
Examples:
  rollcall run --name web --port 8080 -- ./web-server
  rollcall run --name web --url https://web-1.example:8443 --check /health -- ./web-server
  rollcall run --name mailer --no-wait -- ./queue-worker";

#[derive(Args, Debug)]
#[command(mut_arg("ttl_ms", |arg| arg.help("Time to live of the lease after a heartbeat, in milliseconds [default: 10000]")))]
#[command(mut_arg("name", |arg| arg.required_unless_present("file")))]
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
    #[command(flatten)]
    pub(crate) fields: RegistrationFields,
    #[command(flatten)]
    pub(crate) key: SignKey,
    /// Program to run, with its arguments. `rollcall` passes on reload signals, and exits with the program's code. A refused
    /// registration stops the program
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    pub(crate) command: Vec<OsString>,
}
