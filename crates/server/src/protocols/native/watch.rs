//! Changes of the registry as Server-Sent Events.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::{HeaderMap, HeaderValue, Uri, header};
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream;
use rollcall_api::Problem;
use rollcall_api::header::{EVENTS as EVENTS_HEADER, SHORT_EVENTS};
use rollcall_net::client_stream::ClientStream;
use rollcall_node::watch::{Bases, SnapshotItem, Start, Watch, WatchEvent, WatchRequest};
use rollcall_node::{Error, Moment, ReadPoint, WorkKind};
use rollcall_registry::{Epoch, Instance, Revision, TenantId};
use rollcall_replica::{BarrierError, Consistency};

use super::{Native, frame, params};
use crate::http::{
    ActiveRequest, Failure, Filters, MemberNews, ReadRefusals, RequestCaller, is_event_source, last_event_id,
    with_read_headers,
};
use crate::render::object_bytes;

const EVENT_STREAM: HeaderValue = HeaderValue::from_static("text/event-stream");

static EVENTS: WorkKind = WorkKind::new();

/// Watch for changes
///
/// Without a resume point, the stream starts with `event: snapshot` for each matching instance and `event: synced`.
/// Then `event: change` follows for each change. With `Last-Event-ID` or `from_revision`, it starts with the changes
/// after that point, and a bookmark marks the present. A node that has not reached the point yet waits for it.
///
/// With `include_federated`, instances of other clusters come as `event: snapshot` too, also after a resume point,
/// and then their changes as `event: change`. These events have `origin` in `service` and no `id`. The `revision` of
/// such a change belongs to the other cluster. `event: synced` ends a snapshot: an instance of another cluster that
/// was not in it no longer exists. Another snapshot can come at any time, between the changes of this cluster.
///
/// `event: bookmark` comes at least every 8 s. `event: resync` ends the stream of a watcher that is too slow. It can
/// resume after the last `id` that it got, or start again without one. `change`, `synced` and `bookmark` have an
/// `id`. A node without a leader says so in its bookmarks, and ends the stream after 10 s: resume at another node.
///
/// If the request has the header `Rollcall-Members`, `event: members` has each new list of the members' addresses.
///
/// With `Rollcall-Events: short`, a `snapshot` or `change` may have a `base`, whose members it does not repeat.
#[utoipa::path(
    get, path = "/api/services/watch", tag = "services", operation_id = "watch",
    params(
        Filters,
        ("from_revision" = Option<u64>, Query, description = "Resume after this revision"),
        ("epoch" = Option<u64>, Query, description = "The epoch of `from_revision` and `min_revision`. Without it, the node assumes the current epoch, even after a restore"),
        ("Last-Event-ID" = Option<String>, Header, description = "Resume after this event; takes precedence over `from_revision`"),
        ("Rollcall-Events" = Option<String>, Header, description = "`short`, for a watcher that keeps all its instances: events may then have a `base`"),
        ("consistency" = Option<String>, Query, description = "How fresh the snapshot is: `local` (default) or `linearizable`"),
        ("min_revision" = Option<u64>, Query, description = "Wait until the node has applied this revision"),
        ("max_staleness_ms" = Option<u64>, Query, description = "Refuse the request rather than start from an older state"),
        ("include_federated" = Option<bool>, Query, description = "Also instances of other clusters, from the copies at this cluster"),
        ("requester_id" = Option<String>, Query, description = "Has no effect: only a token identifies a client"),
    ),
    responses(
        ReadRefusals,
        (status = 200, description = "The stream. `data` of `change` is a ServiceUpdate, of `snapshot` a Snapshot, of `bookmark` a Bookmark, of `synced` and `resync` a Reached",
            content_type = "text/event-stream", body = String),
        (status = 410, description = "`revision_compacted`: the changes after the resume point are not complete any more, or the registry was restored since; start again without a revision", body = Problem),
        (status = 429, description = "`too_many_watchers`: this node or this tenant has no room for another one; another node may have some", body = Problem),
    ),
)]
pub(super) async fn watch(
    State(native): State<Native>,
    Extension(work): Extension<ActiveRequest>,
    connection: Option<Extension<ClientStream>>,
    mut by: RequestCaller,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, Failure> {
    // Waiting for a revision, and later for changes, does not count as work.
    work.release_slot();
    let params::WatchQuery { filter, from_revision, consistency, federated } = params::watch(&uri)?;
    let after = last_event_id(&headers)?.map(|point| (Some(point.epoch), point.revision));
    let after = after.or(from_revision.map(|revision| (consistency.epoch.map(|epoch| epoch.0), revision)));
    let is_short = headers.get(EVENTS_HEADER).is_some_and(|form| form == SHORT_EVENTS);
    let encoding = if is_short { &native.short_encoding } else { &native.encoding };
    let wanted = WatchRequest {
        filters: vec![filter],
        start: start(after),
        consistency,
        federated,
        encoding: Some(encoding.clone()),
        client_stream: connection.clone().map(|Extension(connection)| connection),
    };
    let watch = native.node.watch(&by, wanted.clone()).await;
    let watch = match watch {
        Ok(watch) => watch,
        Err(error) => {
            let anew = snapshot_instead(&error, consistency).filter(|_| is_event_source(&headers));
            let consistency = anew.ok_or(error)?;
            by.0.reset_deadline();
            native.node.watch(&by, WatchRequest { start: Start::Now, consistency, ..wanted }).await?
        }
    };
    let shown = ReadPoint { revision: watch.start_revision(), freshness: watch.freshness };

    let members = MemberNews::asked_by(&native.node, &headers);
    let share = native.node.share_of(&by);
    let sender = (native.node.clone(), share, connection);
    let snapshot_bases = is_short.then(Bases::default);
    let events =
        Box::new(Events { native, watch, members, snapshot_bases, tenant: by.tenant().clone(), unsent: None });
    let events = stream::unfold((events, sender), |(mut events, sender)| async {
        let (node, share, connection) = &sender;
        let next = Box::pin(async { Some((events.next().await?, events)) });
        let next = node.run_stream(&EVENTS, share, next).await;
        // Only now: a flush while another thread made the event would have allowed direct writes to overtake it.
        if let Some(Extension(connection)) = connection {
            connection.mark_busy();
        }
        next.map(|(frames, events)| (Ok::<_, Infallible>(frames), (events, sender)))
    });
    let mut response = Response::new(Body::from_stream(events));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, EVENT_STREAM);
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    // Without this header, nginx holds events back until its buffer is full.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(with_read_headers(shown, response))
}

/// The consistency of the snapshot that a browser gets if it cannot resume. `None` after other errors.
///
/// A browser never reconnects after a 410. If its last revision is from a registry that no longer exists, it would ask
/// for this revision for ever.
fn snapshot_instead(error: &Error, consistency: Consistency) -> Option<Consistency> {
    // The revisions in its URL may be of the earlier registry too.
    let anew = Consistency { min_revision: None, epoch: None, ..consistency };
    match error {
        Error::Compacted(_) => Some(anew),
        // This node may only be behind, so the snapshot must show every acknowledged write.
        Error::Stale(BarrierError::RevisionNotReached { .. }) => Some(Consistency { linearizable: true, ..anew }),
        _ => None,
    }
}

/// Where a watcher starts. A resume point is a revision, with its epoch if the client knows that.
pub(super) fn start(after: Option<(Option<u64>, u64)>) -> Start {
    after.map_or(Start::Now, |(epoch, revision)| Start::After {
        epoch: epoch.map(Epoch),
        revision: Revision(revision),
    })
}

/// The events of one watcher.
struct Events {
    native: Native,
    watch: Watch,
    members: Option<MemberNews>,
    /// The replicas in the current snapshot. None if the watcher wants whole events.
    snapshot_bases: Option<Bases>,
    tenant: TenantId,
    unsent: Option<Box<SnapshotBatch>>,
}

/// Some instances of a snapshot. Their text is the same each time that it is written.
struct SnapshotBatch {
    /// Each with its base, if it has one.
    instances: Vec<(SnapshotItem, Option<Arc<Instance>>)>,
    revision: Revision,
    moment: Moment,
    /// How much of the text the watcher has got.
    sent: usize,
}

impl Events {
    async fn next(&mut self) -> Option<Bytes> {
        if let Some(batch) = self.unsent.take() {
            return Some(self.next_part(batch));
        }
        let epoch = self.watch.epoch();
        let mut frames = Vec::new();
        let event = self.next_event().await?;
        // A change, or the end of the snapshot, can take an instance from the watcher.
        if let Some(bases) = self.snapshot_bases.as_mut().filter(|_| !matches!(event, WatchEvent::Snapshot { .. })) {
            *bases = Bases::default();
        }
        match event {
            WatchEvent::Snapshot { found, revision, moment } => {
                let with_base = |present: SnapshotItem| {
                    let bases = self.snapshot_bases.as_mut();
                    let base =
                        bases.and_then(|bases| bases.of_present(&present.0.instance, present.1.as_ref(), None));
                    (present, base)
                };
                let instances = found.into_iter().map(with_base).collect();
                return Some(self.next_part(Box::new(SnapshotBatch { instances, revision, moment, sent: 0 })));
            }
            WatchEvent::Synced(revision) => frame::write_synced(&mut frames, epoch, revision),
            WatchEvent::Bookmark(revision) => {
                if let Some(list) = self.members.as_mut().and_then(MemberNews::take) {
                    frame::write_member_list(&mut frames, &list);
                }
                frame::write_bookmark(&mut frames, epoch, revision, self.native.node.stale_for());
            }
            WatchEvent::Resync(revision) => frame::write_resync(&mut frames, revision),
            WatchEvent::Changes(commits) => match commits.as_slice() {
                // All watchers get the same bytes, so they are not copied.
                [commit] => return Some(commit.frames().clone()),
                commits => commits.iter().for_each(|commit| frames.extend_from_slice(commit.frames())),
            },
        }
        Some(frames.into())
    }

    /// As much of a batch as the node has memory for. The rest is written again later, so that a slow watcher holds
    /// no text.
    fn next_part(&mut self, mut batch: Box<SnapshotBatch>) -> Bytes {
        let whole = batch.instances.iter().filter(|(_, base)| base.is_none());
        let mut text = Vec::with_capacity(whole.map(|((view, _), _)| object_bytes(view)).sum());
        let mut rendering = self.native.renderer.at(batch.moment);
        for (present, base) in &batch.instances {
            frame::write_snapshot(&mut text, &mut rendering, present, base.as_deref(), batch.revision);
        }
        let bytes = text.len();
        let part = self.native.node.snapshot_part(&self.tenant, text, batch.sent);
        batch.sent += part.len();
        self.unsent = (batch.sent < bytes).then_some(batch);
        part
    }

    /// New members go out with a bookmark, because between two events the feed may be writing to the connection.
    async fn next_event(&mut self) -> Option<WatchEvent> {
        let Some(members) = &mut self.members else { return self.watch.next().await };
        loop {
            tokio::select! {
                biased;
                event = self.watch.next() => return event,
                () = members.changed() => self.watch.request_bookmark(),
            }
        }
    }
}
