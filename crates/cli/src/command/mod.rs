//! The commands, one file for each group.

mod audit;
mod backup;
mod backup_file;
mod bench;
mod binding;
mod cluster;
mod cluster_init;
mod cluster_status;
mod completions;
mod config;
mod contacts;
mod crash;
mod dev;
mod doctor;
mod failed_start;
mod federation;
mod get;
mod history;
mod instance;
mod join_token;
mod keep;
mod man;
mod mdns;
mod members;
mod offline;
mod operator;
mod orders;
mod owner_key;
mod readable_id;
mod register;
mod restore_choice;
mod run;
mod run_agent;
mod search;
mod serve;
mod services;
mod sign;
mod started;
mod sync;
mod sync_status;
mod template;
mod tenants;
mod tls;
mod token;
mod token_reset;
mod upgrade;
mod watch;
mod whoami;
mod wrapper;

use std::future::Future;
use std::path::Path;
use std::pin::{Pin, pin};
use std::time::Duration;

use rollcall_client::{Builder, Client};
use rollcall_server::config::{LogFormat, LogLevel};
use rollcall_server::settings;
use rollcall_text_file as text_file;

use crate::args::{Cli, Command, Global};
use crate::client_config;
use crate::failure::Failure;
use crate::logging;
use crate::orphans;
use crate::output;
use crate::streams;

/// The feature level of this program.
const FEATURE_LEVEL: u64 = rollcall_server::offline::FEATURE_LEVEL.0;

/// The feature level of the oldest program that runs beside this one.
const FEATURE_LEVEL_MIN: u64 = rollcall_server::offline::FEATURE_LEVEL_MIN.0;

/// The version of that program.
const PREVIOUS_RELEASE: &str = rollcall_server::offline::PREVIOUS_RELEASE;

/// Runs the command and returns the exit code. That is 0, except after `bench` with errors, or the code of a program that
/// `run` or `register` ran.
pub(crate) fn run(cli: Cli) -> Result<u8, Failure> {
    if matches!(cli.command, Command::Run(_)) {
        orphans::adopt();
    }
    orphans::reap_all().map_err(|source| Failure::Runtime { source })?;
    let Cli { mut global, command } = cli;
    stop_waiting_for_readers(&command).map_err(|source| Failure::Runtime { source })?;
    if !command.is_local() {
        client_config::complete(&mut global)?;
    }
    if !command.keeps_running() {
        // One endpoint then shows one node's view.
        global.fixed_endpoints = Some(true);
    }
    let done = |()| 0;
    match command {
        Command::Serve(args) => serve::run(args.settings).map(done),
        Command::Sign(args) => sign::run(args, global.output).map(done),
        Command::OwnerKey(args) => block_on(owner_key::run(&global, args)).map(done),
        Command::Signatures(args) => block_on(owner_key::signatures(&global, &args)).map(done),
        Command::Tls(args) => tls::run(args, global.output).map(done),
        Command::Config(args) => config::run(&global, &args).map(done),
        Command::Completions { shell } => completions::run(shell).map(done),
        Command::Man { dir } => man::run(&dir).map(done),
        Command::Dev(args) => block_on(dev::run(&global, &args)).map(done),
        Command::Cluster(args) => block_on(cluster::run(&global, &args)).map(done),
        Command::Status(flags) => block_on(cluster_status::run(&global, &flags)).map(done),
        Command::Doctor(args) => block_on(doctor::run(&global, &args)).map(done),
        Command::Run(args) => block_on(run::run(&global, *args)),
        Command::Started { port } => block_on(started::run(&global, &port)).map(done),
        Command::Register(args) => block_on(register::run(&global, *args)).map(done),
        Command::Heartbeat(args) => block_on(instance::heartbeat(&global, args)).map(done),
        Command::Deregister(args) => block_on(instance::deregister(&global, &args)).map(done),
        Command::Get(args) => block_on(get::run(&global, &args)).map(done),
        Command::Services(args) => block_on(services::run(&global, *args)).map(done),
        Command::Discover(args) => block_on(instance::discover(&global, *args)).map(done),
        Command::Pick(args) => block_on(operator::pick(&global, *args)).map(done),
        Command::Maintenance(args) => block_on(orders::maintenance(&global, args)).map(done),
        Command::Drain(args) => block_on(orders::drain(&global, args)).map(done),
        Command::Tenants => block_on(tenants::run(&global)).map(done),
        Command::Dismiss { names } => block_on(services::dismiss(&global, &names)).map(done),
        Command::History(args) => block_on(history::run(&global, *args)).map(done),
        Command::Trust(args) => block_on(operator::trust(&global, args)).map(done),
        Command::Ranking(args) => block_on(operator::ranking(&global, args)).map(done),
        Command::Federation(args) => block_on(federation::run(&global, args)).map(done),
        Command::Mdns(args) => block_on(mdns::run(&global, args)).map(done),
        Command::Tenant(args) => block_on(operator::tenant(&global, args)).map(done),
        Command::Checks(args) => block_on(operator::checks(&global, args)).map(done),
        Command::Alerts(args) => block_on(operator::alerts(&global, args)).map(done),
        Command::Protection(args) => block_on(operator::protection(&global, args)).map(done),
        Command::Watch(args) => block_on(watch::run(&global, *args)).map(done),
        // It reports an outage in one line. The client's warnings would repeat that for each query.
        Command::Template(args) => block_on_with(LogLevel::ERROR, pin!(template::run(&global, args))).map(done),
        // It reports an outage in one line too.
        Command::Sync(args) => block_on_with(LogLevel::ERROR, pin!(sync::run(&global, args))).map(done),
        Command::Whoami => block_on(whoami::run(&global)).map(done),
        Command::Token(args) => block_on(token::run(&global, args)).map(done),
        Command::Issuer(args) => block_on(binding::issuer(&global, args)).map(done),
        Command::BindingRule(args) => block_on(binding::rule(&global, args)).map(done),
        Command::Audit(args) => audit::run(&global, &args).map(done),
        Command::Bench(args) => block_on(bench::run(&global, args.work)),
    }
}

fn stop_waiting_for_readers(command: &Command) -> std::io::Result<()> {
    if !command.keeps_running() && !matches!(command, Command::Serve(_) | Command::Dev(_)) {
        return Ok(());
    }
    streams::STDERR.stop_waiting()?;
    streams::queue_panics();
    // What these print must not get lost: a token and the audit log, events, and rendered files.
    if matches!(command, Command::Serve(_) | Command::Watch(_) | Command::Template(_)) {
        return Ok(());
    }
    streams::STDOUT.stop_waiting()
}

/// Runs a command on the main thread only. Child processes need that, because they die with the thread that started them.
fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    block_on_with(LogLevel::WARN, pin!(work))
}

/// As [`block_on`], with another default of the log level. `work` is a trait object, because the compiler would otherwise
/// generate the runtime's code for each command.
fn block_on_with<T>(level: LogLevel, work: Pin<&mut dyn Future<Output = Result<T, Failure>>>) -> Result<T, Failure> {
    let chosen = settings::from_variable("ROLLCALL_LOG_LEVEL").map_err(|what| Failure::Usage { what })?;
    logging::start(LogFormat::Text, &chosen.unwrap_or(level), None, None)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|source| Failure::Runtime { source })?;
    let done = runtime.block_on(work);
    // Does not wait for blocking calls, such as opening a pipe without a reader.
    runtime.shutdown_background();
    done
}

fn read_text(path: &Path) -> Result<String, Failure> {
    text_file::read(path).map_err(|source| Failure::ReadFile { path: path.to_owned(), source })
}

fn read_pem(path: &Path) -> Result<Vec<u8>, Failure> {
    text_file::read_pem(path).map_err(|source| Failure::ReadFile { path: path.to_owned(), source })
}

fn client(global: &Global) -> Result<Client, Failure> {
    client_for_tenant(global, global.tenant.as_deref())
}

fn client_for_tenant(global: &Global, tenant: Option<&str>) -> Result<Client, Failure> {
    build(builder(global, tenant)?)
}

fn build(builder: Builder) -> Result<Client, Failure> {
    builder.build().map_err(|source| Failure::Endpoints { source })
}

fn builder(global: &Global, tenant: Option<&str>) -> Result<Builder, Failure> {
    let mut builder = Client::builder()
        .endpoints(global.endpoints())
        .fixed_endpoints(global.fixed_endpoints.unwrap_or_default())
        .on_staleness(tell_staleness)
        .probe_before_first_write();
    if let Some(ca) = &global.ca {
        builder = builder.ca(read_pem(ca)?);
    }
    match (&global.client_cert, &global.client_key) {
        (Some(cert), Some(key)) => builder = builder.client_certificate(read_pem(cert)?, read_pem(key)?),
        (None, None) => {}
        // Clap would name only the missing flag, although the other value may come from a variable.
        (Some(_), None) | (None, Some(_)) => {
            let what = "--client-cert (ROLLCALL_CLIENT_CERT) and --client-key (ROLLCALL_CLIENT_KEY) belong together";
            return Err(Failure::Usage { what: what.to_owned() });
        }
    }
    if let Some(token) = &global.bearer {
        builder = builder.token_source(token.clone());
    }
    if tenant == Some("*") {
        let what = "this command works in one tenant, so --tenant cannot be `*`; `rollcall tenants` lists them all";
        return Err(Failure::Usage { what: what.to_owned() });
    }
    if let Some(tenant) = tenant {
        builder = builder.tenant(tenant);
    }
    if let Some(timeout) = global.timeout {
        builder = builder.timeout(timeout);
    }
    Ok(builder)
}

fn tell_staleness(staleness: Option<Duration>) {
    let Some(age) = staleness else { return output::note("a current node answers again") };
    let age = format_duration(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
    output::warn(&format!("only stale nodes answer: they have no leader, and the data is {age} old"));
}

/// Adds to a failed request what was attempted.
fn attempt<T>(action: impl Into<String>, result: Result<T, rollcall_client::Error>) -> Result<T, Failure> {
    result.map_err(|source| Failure::Request { action: action.into(), source })
}

/// Returns the id if this is a whole token. A secret must not get into a URL.
fn token_id(token: &str) -> &str {
    match token.split('-').collect::<Vec<_>>()[..] {
        [_, id, _] => id,
        _ => token,
    }
}

/// Formats a duration for people, by its two largest units.
fn format_duration(ms: u64) -> String {
    let seconds = ms.div_ceil(1_000);
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min {} s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{} h {} min", seconds / 3_600, seconds % 3_600 / 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds % 86_400 / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_id_leaves_out_the_secret() {
        assert_eq!(token_id("00000000000000ff"), "00000000000000ff");
        assert_eq!(token_id("rcjoin-00000000000000ff-abcdef"), "00000000000000ff");
    }

    #[test]
    fn format_duration_uses_two_units() {
        let times = [1, 59_000, 61_000, 3_600_000, 90_000_000].map(format_duration);
        assert_eq!(times, ["1 s", "59 s", "1 min 1 s", "1 h 0 min", "1 d 1 h"]);
    }
}
