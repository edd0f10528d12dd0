//! `rollcall sync`: keeps copies of what a platform runs, or of what Consul has.

use std::cell::Cell;
use std::path::Path;

use rollcall_client::Token;
use rollcall_sync::consul::{self, Connection, Direction, Options};
use rollcall_sync::docker::Docker;
use rollcall_sync::files::{Files, Once};
use rollcall_sync::kubernetes::Kubernetes;
use rollcall_sync::platform::{self, Platform};
use rollcall_sync::{Change, Host, Task, host_name};
use rollcall_text_file as text_file;

use super::{client, read_pem, read_text, settings, sync_status};
use crate::args::Global;
use crate::args::sync::{
    ConsulSync, DockerSync, FilesSync, KubernetesSync, SyncCommand, SyncDirection, SyncMode, SyncSource,
};
use crate::failure::Failure;
use crate::output::{self, Format, printable};
use crate::process::Signals;

/// The name that Consul's own programs use. A flag would show the token to all users of the machine.
const TOKEN_VARIABLE: &str = "CONSUL_HTTP_TOKEN";

pub(super) async fn run(global: &Global, args: SyncCommand) -> Result<(), Failure> {
    let SyncCommand::Copy(args) = args else { return sync_status::run(global).await };
    let (client, program) = (client(global)?, Program { format: global.output, has_changes: Cell::new(false) });
    let (SyncSource::Consul(ConsulSync { mode, keep, .. })
    | SyncSource::Kubernetes(KubernetesSync { mode, keep, .. })
    | SyncSource::Docker(DockerSync { mode, keep, .. })
    | SyncSource::Files(FilesSync { mode, keep, .. })) = *args;
    let is_once = matches!(*args, SyncSource::Files(FilesSync { once: true, .. }));
    let follow = async |platform: &mut dyn Platform, source, task| {
        platform::run(&client, platform, &platform::Options { source, keep }, &program, task).await
    };
    let done = match *args {
        SyncSource::Consul(args) => consul::run(&client, &options(args)?, &program, task(mode)?).await,
        SyncSource::Kubernetes(KubernetesSync { source, namespaces, all, kubeconfig, .. }) => {
            let namespaces = namespaces.into_iter().collect();
            follow(&mut Kubernetes { namespaces, takes_all: all, kubeconfig }, source, task(mode)?).await
        }
        SyncSource::Docker(DockerSync { source, network, host_address, all, .. }) => {
            follow(&mut Docker::new(network, host_address, all), source, task(mode)?).await
        }
        SyncSource::Files(FilesSync { directory, source, host_address, allow_scripts, script_output, .. }) => {
            let mut files = Files {
                path: directory,
                host_address,
                allows_scripts: allow_scripts,
                shares_output: script_output,
                runs_checks: !mode.dry_run,
                client: client.clone(),
            };
            match is_once {
                true => {
                    files.apply(&Once { source, is_dry_run: mode.dry_run, removes_all: mode.remove }, &program).await
                }
                false => follow(&mut files, source.unwrap_or_else(host_name), task(mode)?).await,
            }
        }
    };
    done.map_err(|source| Failure::Sync { source })?;
    if (mode.dry_run || is_once) && !program.has_changes.get() {
        output::note(if is_once { "nothing to change" } else { "all copies are up to date" });
    }
    Ok(())
}

fn task(mode: SyncMode) -> Result<Task<'static>, Failure> {
    if mode.dry_run || mode.remove {
        return Ok(if mode.dry_run { Task::Compare } else { Task::Remove });
    }
    let mut signals = Signals::new()?;
    let shutdown = async move {
        signals.next().await;
    };
    Ok(Task::Copy { shutdown: Box::pin(shutdown) })
}

fn options(args: ConsulSync) -> Result<Options, Failure> {
    let certificate = args.consul_client_cert.as_deref().zip(args.consul_client_key.as_deref());
    let identity = certificate.map(|(cert, key)| Ok::<_, Failure>([read_pem(cert)?, read_pem(key)?].join(&b'\n')));
    let connection = Connection {
        url: args.url,
        token: token(args.consul_token_file.as_deref())?,
        ca: args.consul_ca.as_deref().map(read_pem).transpose()?,
        identity: identity.transpose()?,
        namespace: args.consul_namespace,
    };
    let direction = match args.direction {
        SyncDirection::Both => Direction::Both,
        SyncDirection::In => Direction::In,
        SyncDirection::Out => Direction::Out,
    };
    Ok(Options { connection, services: args.services, direction, keep: args.keep })
}

fn token(file: Option<&Path>) -> Result<Option<Token>, Failure> {
    let Some(path) = file else {
        let token: Option<String> =
            settings::from_variable(TOKEN_VARIABLE).map_err(|what| Failure::Usage { what })?;
        return Ok(token.as_deref().map(Token::fixed));
    };
    Ok(Some(Token::renewed_in(&read_token(path)?, path, |path| read_token(path).ok())))
}

fn read_token(path: &Path) -> Result<String, Failure> {
    Ok(text_file::trim_secret(&read_text(path)?).to_owned())
}

/// This program, as the engine needs it.
struct Program {
    format: Format,
    has_changes: Cell<bool>,
}

impl Host for Program {
    fn tell(&self, line: &str) {
        output::note(&printable(line));
    }

    fn report(&self, change: &Change) {
        self.has_changes.set(true);
        let Change { action, registry, id, service, address, status } = change;
        let line = match self.format {
            Format::Table => printable(&format!("{action:<8}{registry:<10}{id}  {service}  {address}  {status}")),
            Format::Json => serde_json::to_string(change).expect("a change has only texts"),
        };
        // The command keeps the copies up to date even if standard output is closed.
        let _ = output::print(&(line + "\n"));
    }
}
