//! Background tasks for tokens. They end streams whose tokens are no longer valid, record which tokens are in use,
//! and create the first administrator's token. They also replace a lost one, for anyone who can write to the node's
//! directory.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rollcall_registry::access::ACCESS_TOKENS_USED_MAX;
use rollcall_registry::{
    AccessRole, AccessTokenCommand, AccessTokenId, Command, NewAccessToken, Outcome, Reach, Scopes, State,
};
use rollcall_replica::{Applied, Replica, SubmitError, TokenSecret};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::TOKEN_PREFIX;
use super::enforcement::store_auth;
use super::first_token::FirstToken;
use super::gate::Gate;
use super::stream_guard::StreamGuards;
use super::token_use::is_record_due;
use crate::node::Node;
use crate::write::audit::AuditRecord;

/// A file in a node's directory. It asks the node to revoke the administrators of all tenants and to create a new
/// one. The node then removes it.
pub const RESET_REQUEST: &str = "admin-token.reset";

/// A file in a node's directory with the new token. `rollcall token reset` shows and removes it.
pub const ADMIN_TOKEN: &str = "admin-token";

/// How often to check for expired tokens and reset requests.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Entries arrive much more often than tokens are revoked, so the node waits this long between two checks.
const REVOKE_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// The registry keeps the last use of a token to the hour, so few are due. The first one must be known soon, because
/// only then do the nodes warn of the token's end.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);

pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct TokenTasks {
    pub(crate) node: Node,
    pub(crate) replica: Replica,
    pub(crate) gate: Gate,
    /// Set if this node must create the first token.
    pub(crate) first: Option<Arc<FirstToken>>,
}

/// Runs until `stop`.
pub(crate) async fn run_token_tasks(tasks: TokenTasks, stop: CancellationToken) {
    let TokenTasks { node, replica, gate, first } = tasks;
    let gate_tasks = async {
        node.wait_for_auth().await;
        tokio::join!(
            revoke_streams(&replica, &gate, node.stream_guards()),
            record_uses(&replica, &gate, node.stream_guards())
        );
    };
    let stored_auth = async {
        if node.config().auth {
            store_auth(&replica).await;
        }
    };
    let first = async {
        if let Some(first) = first {
            first.provide(&replica).await;
        }
    };
    let data_dir = &node.config().data_dir;
    tokio::select! {
        () = stop.cancelled() => {}
        _ = async { tokio::join!(gate_tasks, stored_auth, first, handle_reset_requests(&replica, data_dir)) } => {}
    }
}

pub(super) fn ticks(period: Duration) -> tokio::time::Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

async fn revoke_streams(replica: &Replica, gate: &Gate, stream_guards: &StreamGuards) {
    let (mut applied, mut ticks) = (replica.registry().subscribe(), ticks(CHECK_INTERVAL));
    let mut mark = None;
    loop {
        let is_due = tokio::select! {
            _ = ticks.tick() => true,
            moved = applied.changed() => match moved {
                Ok(()) => false,
                Err(_) => return,
            },
        };
        if !stream_guards.is_empty() {
            let now = replica.cluster_time();
            replica.registry().read(|state| {
                let previous = mark.replace((state.access_tokens_fingerprint(), state.bindings_fingerprint()));
                if is_due || previous != mark {
                    stream_guards.revoke(state, &gate.bindings(state), now);
                }
            });
        }
        tokio::time::sleep(REVOKE_INTERVAL_MIN).await;
    }
}

/// If this fails, the next use of the token is recorded instead.
async fn record_uses(replica: &Replica, gate: &Gate, stream_guards: &StreamGuards) {
    let mut ticks = ticks(RECORD_INTERVAL);
    loop {
        ticks.tick().await;
        // A directory may send no request for weeks, so an open stream counts as a use.
        let mut used = stream_guards.tokens();
        let now = replica.cluster_time();
        replica.registry().read(|state| {
            used.retain(|id| state.access_token(*id).is_some_and(|token| is_record_due(token, now)));
        });
        used.append(&mut gate.take_used());
        let used = Vec::from_iter(used);
        for ids in used.chunks(ACCESS_TOKENS_USED_MAX) {
            let note = Command::AccessToken(AccessTokenCommand::Used { ids: ids.to_vec() });
            if let Err(error) = replica.submit(note, Instant::now() + COMMAND_TIMEOUT).await {
                tracing::debug!(%error, "cannot record the use of tokens");
            }
        }
    }
}

/// A token for all tenants and the cluster.
pub(super) fn administrator(secret: &TokenSecret, description: &str) -> NewAccessToken {
    NewAccessToken {
        id: AccessTokenId(secret.id()),
        secret: secret.digest(),
        reach: Reach::All,
        role: AccessRole::Admin,
        scopes: Scopes::default(),
        ttl_ms: None,
        description: description.into(),
        created_by: None,
    }
}

/// Submits a command of the node itself, and writes it to the audit log.
pub(super) async fn submit(replica: &Replica, command: Command) -> Result<Applied, SubmitError> {
    let record = AuditRecord::for_command(&command, replica.registry().read(State::revision));
    let result = replica.submit(command, Instant::now() + COMMAND_TIMEOUT).await;
    if let Some(record) = record {
        record.finish(None, &result);
    }
    result
}

async fn handle_reset_requests(replica: &Replica, data_dir: &Path) {
    let mut ticks = ticks(CHECK_INTERVAL);
    loop {
        ticks.tick().await;
        let request = data_dir.join(RESET_REQUEST);
        if !blocking(move || fs::exists(request)).await.unwrap_or(false) {
            continue;
        }
        let secret = TokenSecret::generate();
        let reset = AccessTokenCommand::Reset { token: administrator(&secret, "made by a reset") };
        let applied = submit(replica, Command::AccessToken(reset)).await;
        match applied.map(|applied| applied.outcome) {
            Ok(Outcome::AccessToken(token)) => {
                tracing::warn!(token = %token.id, "revoked the administrators of all tenants, and created a new one");
            }
            Ok(outcome) => {
                tracing::error!(?outcome, "cannot reset the administrator's token");
                continue;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot reset the administrator's token yet");
                continue;
            }
        }
        let (dir, text) = (data_dir.to_owned(), secret.text(TOKEN_PREFIX));
        if let Err(error) = blocking(move || write_token(&dir, &text)).await {
            // The request is still there, so the next round creates another token.
            tracing::error!(%error, path = %data_dir.display(), "cannot write the new administrator's token");
        }
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Writes the token to a file that only the directory's owner can read. Then removes the request.
fn write_token(dir: &Path, text: &str) -> io::Result<()> {
    let (path, unfinished) = (dir.join(ADMIN_TOKEN), dir.join(format!("{ADMIN_TOKEN}.tmp")));
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&unfinished)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&unfinished, path)?;
    fs::remove_file(dir.join(RESET_REQUEST))?;
    // Without this, a power loss could restore the request. The next start would then revoke the new token.
    File::open(dir)?.sync_all()
}
