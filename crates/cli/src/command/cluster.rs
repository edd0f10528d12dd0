//! `rollcall cluster`.

use std::time::Duration;

use rollcall_api::Role;
use rollcall_client::Client;
use serde_json::json;
use tokio::time::Instant;

use super::{attempt, backup, client, cluster_status, contacts, doctor, join_token, keep, members, offline, upgrade};
use crate::args::{Cluster, Global, Wait};
use crate::failure::Failure;
use crate::output;

/// Enough for nodes that start on a busy machine.
pub(super) const WAIT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

pub(super) const POLL_PAUSE: Duration = Duration::from_millis(100);

/// A node that does not answer in this time is not ready.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

const PROBE_TIMEOUT_MAX: Duration = Duration::from_secs(10);

pub(super) async fn run(global: &Global, command: &Cluster) -> Result<(), Failure> {
    match command {
        Cluster::Init(args) => super::cluster_init::run(args, global.output),
        Cluster::Status(flags) => cluster_status::run(global, flags).await,
        Cluster::Membership(change) => members::run(global, &client(global)?, change).await,
        Cluster::Keep(args) => keep::run(global, args).await,
        Cluster::Upgrade(args) => upgrade::run(global, args).await,
        Cluster::JoinToken(args) => join_token::run(global, &client(global)?, args).await,
        Cluster::EndAuth => {
            let ended = attempt("end auth", client(global)?.end_auth().await)?;
            let text = "the cluster requires no tokens: every client that reaches a node may do everything\n";
            output::show(global.output, &ended, |_| text.to_owned())
        }
        Cluster::Wait(args) => {
            let client = client(global)?;
            let mut progress = members::Progress::new(global.output);
            let show =
                |missing: &str| progress.update(&format!("still waiting: {}", output::printable(missing)), None);
            let mut waited = wait(&client, args, global.timeout.unwrap_or(WAIT_TIMEOUT_DEFAULT), show).await;
            progress.end();
            if let Err(Failure::NotReady { missing, .. }) = &mut waited {
                missing.extend(no_members(global, &client).await);
            }
            waited?;
            output::show(global.output, &json!({ "ready": true }), |_| "ready\n".to_owned())
        }
        Cluster::Doctor(args) => doctor::run(global, args).await,
        Cluster::Backup(args) => backup::run(global, args).await,
        Cluster::Verify { file } => offline::verify(global, file),
        Cluster::Restore(args) => offline::restore(global, args).await,
        Cluster::Recover(args) => offline::recover(global, args),
    }
}

/// `show` gets what the cluster still lacks, after each look.
pub(super) async fn wait(
    client: &Client,
    wanted: &Wait,
    timeout: Duration,
    mut show: impl FnMut(&str),
) -> Result<(), Failure> {
    let deadline = Instant::now() + timeout;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        // Later probes get more time, because the connection may be slow.
        let probe = timeout.saturating_sub(left).clamp(PROBE_TIMEOUT, PROBE_TIMEOUT_MAX);
        let client = client.with_timeout(probe.min(left.max(POLL_PAUSE)));
        let missing = match missing(&client, wanted).await {
            None if !wanted.exactly.is_empty() => {
                keep::difference(&client, &wanted.exactly, wanted.domain.as_deref()).await?
            }
            missing => missing,
        };
        let Some(missing) = missing else { return Ok(()) };
        if left.is_zero() {
            return Err(Failure::NotReady { timeout_ms: timeout.as_millis(), missing });
        }
        show(&missing);
        tokio::time::sleep(POLL_PAUSE.min(left)).await;
    }
}

/// Names the endpoints that are no members. If none is one, they may all be forwarded ports.
async fn no_members(global: &Global, client: &Client) -> Option<String> {
    if global.endpoints().count() < 2 {
        return None;
    }
    let cluster = client.with_timeout(PROBE_TIMEOUT).cluster_view().await.ok()?;
    let (members, others): (Vec<_>, Vec<_>) =
        global.endpoints().map(String::as_str).partition(|endpoint| contacts::is_member(&cluster, endpoint));
    (!members.is_empty() && !others.is_empty()).then(|| {
        let others = others.join(", ");
        format!(
            "; no member is at {others}: if that node is new, see in its log why it has not joined, and if it has left, \
             take it out of --endpoint or client.toml"
        )
    })
}

/// Returns what the cluster still lacks, if anything.
async fn missing(client: &Client, wanted: &Wait) -> Option<String> {
    if wanted.ready {
        let unready = client.ready().await.into_iter().find_map(|node| node.fault.map(|why| (node.endpoint, why)));
        if let Some((endpoint, why)) = unready {
            return Some(format!("{endpoint} {why}"));
        }
    }
    let voters_wanted = wanted.voters?;
    match client.current_cluster_view().await {
        Err(error) => Some(format!("no cluster status: {error}")),
        Ok(status) => {
            let voters = status.members.iter().filter(|member| member.role == Role::Voter);
            let reachable = voters.clone().filter(|member| member.reachable).count();
            let voters = voters.count();
            (voters < voters_wanted || reachable < voters).then(|| format!("{voters} voters, {reachable} reachable"))
        }
    }
}
