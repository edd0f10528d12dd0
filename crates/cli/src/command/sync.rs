//! `rollcall sync`: copies instances between this registry and Consul.

use std::cell::Cell;
use std::path::Path;

use rollcall_client::Token;
use rollcall_sync::{Change, Connection, Direction, Host, Options};
use rollcall_text_file as text_file;

use super::{client, read_pem, read_text, settings};
use crate::args::Global;
use crate::args::sync::{ConsulSync, SyncCommand, SyncDirection};
use crate::failure::Failure;
use crate::output::{self, Format, printable};
use crate::process::Signals;

/// The name that Consul's own programs use. A flag would show the token to all users of the machine.
const TOKEN_VARIABLE: &str = "CONSUL_HTTP_TOKEN";

pub(super) async fn run(global: &Global, args: SyncCommand) -> Result<(), Failure> {
    let SyncCommand::Consul(args) = args;
    let (client, is_comparison, is_removal) = (client(global)?, args.dry_run, args.remove);
    let options = options(args)?;
    let program = Program { format: global.output, has_changes: Cell::new(false) };
    let done = if is_comparison {
        rollcall_sync::compare(&client, &options, &program).await
    } else if is_removal {
        rollcall_sync::remove(&client, &options, &program).await
    } else {
        let mut signals = Signals::new()?;
        let shutdown = async {
            signals.next().await;
        };
        rollcall_sync::run(&client, &options, &program, shutdown).await
    };
    done.map_err(|source| Failure::Sync { source })?;
    if is_comparison && !program.has_changes.get() {
        output::note("all copies are up to date");
    }
    Ok(())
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
