//! The first administrator's token. The operator gives it to the nodes, or one node generates it.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use rollcall_registry::{AccessRole, AccessToken, AccessTokenCommand, AccessTokenId, Command, Outcome, Reach, State};
use rollcall_replica::{Check, Consistency, Replica, TokenSecret};
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::TOKEN_PREFIX;
use super::enforcement::lacks_stored_auth;
use super::token_tasks::{CHECK_INTERVAL, COMMAND_TIMEOUT, administrator, blocking, submit, ticks};

/// Hands a generated token to the operator. It may block. After an error, the node calls it again.
pub type ShowToken = Arc<dyn Fn(&str) -> io::Result<()> + Send + Sync>;

/// A new token that an operator can give to the nodes as the first one.
pub fn generate_token() -> Zeroizing<String> {
    TokenSecret::generate().text(TOKEN_PREFIX)
}

/// The token that a node creates if its cluster has never had an administrator.
pub struct FirstToken {
    secret: TokenSecret,
    /// None if the operator has the token already.
    show: Option<ShowToken>,
    progress: Mutex<Progress>,
}

#[derive(Clone, Copy)]
enum Progress {
    /// The node has not asked the leader yet whether the cluster needs the token.
    Undecided,
    Creating,
    Showing,
    Done,
}

pub(super) fn administers_all(token: &AccessToken) -> bool {
    token.role == AccessRole::Admin && token.reach == Reach::All
}

/// Whether the cluster has only lesser tokens from the time before `auth`. A full table drops revoked tokens, but then
/// it has some that an administrator created. So a revoked first token does not return.
fn never_had_administrator(state: &State) -> bool {
    state.access_tokens().all(|token| token.created_by.is_none() && !administers_all(token))
}

impl FirstToken {
    /// None if the text is no token.
    pub fn given(text: &str) -> Option<Self> {
        let secret = TokenSecret::parse(TOKEN_PREFIX, text)?;
        Some(Self { secret, show: None, progress: Mutex::new(Progress::Undecided) })
    }

    pub fn generated(show: ShowToken) -> Self {
        Self { secret: TokenSecret::generate(), show: Some(show), progress: Mutex::new(Progress::Undecided) }
    }

    /// The check that fails until the operator can use the token.
    pub(crate) fn failed_check(&self, replica: &Replica) -> Option<Check> {
        // The state comes first: if it has this token, the progress has moved on.
        let is_needed = replica.registry().read(|state| self.is_needed(state));
        let detail = match *self.progress.lock() {
            Progress::Done => return None,
            Progress::Undecided if !is_needed => return None,
            Progress::Undecided | Progress::Creating => "the first administrator's token does not exist yet",
            Progress::Showing => "the first administrator's token is not written yet: see the node's log",
        };
        Some(Check { name: "first_token", ok: false, detail: detail.to_owned() })
    }

    pub(super) async fn provide(&self, replica: &Replica) {
        match (self.create(replica).await, &self.show) {
            (true, Some(show)) => self.hand_over(replica, show).await,
            (false, None) => {
                tracing::warn!("the given first token has no effect: the cluster had another one before")
            }
            _ => {}
        }
        *self.progress.lock() = Progress::Done;
    }

    /// A generated token may go to a log, so a cluster that has any tokens gets none unasked.
    fn is_needed(&self, state: &State) -> bool {
        if self.show.is_some() { state.access_tokens().next().is_none() } else { never_had_administrator(state) }
    }

    fn id(&self) -> AccessTokenId {
        AccessTokenId(self.secret.id())
    }

    /// Returns whether the cluster has this token in the end, valid or not.
    async fn create(&self, replica: &Replica) -> bool {
        let (id, mut ticks) = (self.id(), ticks(CHECK_INTERVAL / 10));
        loop {
            ticks.tick().await;
            let current = Consistency { linearizable: true, ..Consistency::default() };
            if replica.barrier(current, Instant::now() + COMMAND_TIMEOUT).await.is_err() {
                continue;
            }
            // So a new cluster is not ready before all its nodes require tokens.
            if lacks_stored_auth(replica) {
                continue;
            }
            let (is_needed, exists, first) = replica.registry().read(|state| {
                let exists = state.access_tokens().any(|token| token.id == id);
                (self.is_needed(state), exists, state.access_tokens().next().is_none())
            });
            if !is_needed {
                return exists;
            }
            *self.progress.lock() = Progress::Creating;
            let token = administrator(&self.secret, "the first administrator");
            let create = Command::AccessToken(AccessTokenCommand::Create { token, first });
            match submit(replica, create).await.map(|applied| applied.outcome) {
                Ok(Outcome::AccessToken(_)) => {
                    tracing::info!(token = %id, "created the first administrator's token");
                    return true;
                }
                // Another node was faster.
                Ok(_) if first || !replica.registry().read(|state| self.is_needed(state)) => {}
                Ok(outcome) => {
                    tracing::error!(?outcome, "cannot create the first administrator's token");
                    return false;
                }
                // The command may still have been applied. The next round finds out.
                Err(error) => tracing::warn!(%error, "cannot create the first administrator's token yet"),
            }
        }
    }

    /// Tries until the operator has the token, or has replaced it by a reset.
    async fn hand_over(&self, replica: &Replica, show: &ShowToken) {
        *self.progress.lock() = Progress::Showing;
        let (mut ticks, mut has_failed) = (ticks(CHECK_INTERVAL), false);
        let is_valid = |state: &State| state.check_access(self.id(), &self.secret.digest(), state.now()).is_ok();
        while replica.registry().read(is_valid) {
            ticks.tick().await;
            let (show, text) = (show.clone(), self.secret.text(TOKEN_PREFIX));
            let Err(error) = blocking(move || show(&text)).await else { return };
            if !std::mem::replace(&mut has_failed, true) {
                tracing::error!(
                    %error,
                    "cannot write the first administrator's token; the node tries again, and is not ready until \
                     then: remove the cause, or create another token by `rollcall token reset`"
                );
            }
        }
    }
}
