//! Sends a backup of the whole registry while the node serves.

use std::io;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderValue, Uri, header};
use axum::response::Response;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use rollcall_api::{Problem, header as names};
use rollcall_node::{BackupStream, Node, ReadPoint};
use rollcall_replica::StateSummary;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::http::{Failure, RequestCaller, set_read_headers};
use crate::limits::BACKUP_TIMEOUT;
use crate::protocols::native::params;

const BACKUP: HeaderValue = HeaderValue::from_static("application/octet-stream");

/// Back up the whole registry
///
/// Any node can send a backup, learners too. It contains everything that the node has applied, for all tenants, at
/// one log index. `rollcall cluster verify` and `rollcall cluster restore` read it.
///
/// Checksums and an end frame prove that the backup is complete. A stream without the end frame is not a backup.
#[utoipa::path(
    get, path = "/api/cluster/backup", tag = "cluster", operation_id = "clusterBackup",
    responses(
        (status = 200, description = "The backup. `Rollcall-Revision`, `Rollcall-Epoch` and `Rollcall-Applied-Index` say what it contains",
            content_type = "application/octet-stream", body = String),
        (status = 429, description = "`too_many_backups`: this node sends as many as it can; try another node", body = Problem),
        (status = 503, description = "`not_ready`", body = Problem),
    ),
)]
pub(crate) async fn backup(State(node): State<Node>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    let BackupStream { backup, freshness, permit: place } = node.backup(&by).await?;
    let moment = backup.state().clone();
    tracing::info!(revision = %moment.revision, epoch = %moment.epoch, "sending a backup");
    let mut response = Response::new(Body::from_stream(bounded(backup.into_stream(), place, node)));
    describe(&mut response, &moment);
    set_read_headers(&mut response, ReadPoint { revision: moment.revision, freshness });
    Ok(response)
}

/// Ends the stream after a time limit, because it keeps an old state in memory. The stream also holds the permit, and
/// reports its end.
fn bounded(
    chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    place: OwnedSemaphorePermit,
    node: Node,
) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
    let until = Instant::now() + BACKUP_TIMEOUT;
    stream::unfold((Box::pin(chunks), place, node), move |(mut chunks, place, node)| async move {
        let chunk = match tokio::time::timeout_at(until, chunks.next()).await {
            Ok(Some(chunk)) => chunk,
            Ok(None) => {
                node.note_backup_download();
                return None;
            }
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        };
        if let Err(error) = &chunk {
            tracing::warn!(%error, "a backup ended before it was complete");
        }
        Some((chunk, (chunks, place, node)))
    })
}

fn describe(response: &mut Response, moment: &StateSummary) {
    let name = format!("attachment; filename=\"rollcall-{}-{}.backup\"", moment.epoch, moment.revision);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, BACKUP);
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::CONTENT_DISPOSITION, HeaderValue::try_from(name).expect("a file name of digits"));
    headers.insert(names::EPOCH, HeaderValue::from(moment.epoch.0));
    headers.insert(names::APPLIED_INDEX, HeaderValue::from(moment.applied_index));
}
