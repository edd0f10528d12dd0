//! Changes as Server-Sent Events. WebSocket messages reuse the JSON of a change.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_api::ResumePoint;
use rollcall_node::watch::{Change, Encoding, SnapshotItem};
use rollcall_node::{Moment, rfc3339};
use rollcall_registry::{Epoch, Instance, Revision};

use crate::registration::TimestampWriter;
use crate::render::{Renderer, Rendering};

/// The start of a change's data. Only the members after it are the same in WebSocket messages.
const CHANGE_START: &str = r#"data: {"type":"service_update","#;
/// The end of an event.
const END: &str = "\n\n";

/// The usual size of an event without the large members of its registration.
const USUAL_BYTES: usize = 1_024;

/// Which events a watcher understands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EventForm {
    Whole,
    /// An event may refer to an instance that the watcher has.
    Short,
}

/// Encodes changes as Server-Sent Events, once for all watchers with the same query.
pub(super) struct EventEncoding {
    renderer: Arc<Renderer>,
    form: EventForm,
    /// Kept from the last event, because most times of successive events are on the same day.
    clock: Mutex<TimestampWriter>,
}

impl EventEncoding {
    pub(super) fn new(renderer: Arc<Renderer>, form: EventForm) -> Self {
        Self { renderer, form, clock: Mutex::default() }
    }
}

impl Encoding for EventEncoding {
    /// A change of another cluster has no `id`. Its revision is not one of this registry, so no stream can resume
    /// after it.
    fn encode(&self, change: &Change<'_>, moment: &Moment) -> Bytes {
        let Change { update, revision, wall, view, origin, base } = change;
        let mut frame =
            Vec::with_capacity(USUAL_BYTES + base.as_ref().map_or(view.instance.registration.bytes(), |_| 0));
        write_head(&mut frame, "change", origin.is_none().then_some((moment.epoch, *revision)));
        frame.extend_from_slice(CHANGE_START.as_bytes());
        frame.extend_from_slice(br#""update_type":""#);
        frame.extend_from_slice(update.as_str().as_bytes());
        frame.extend_from_slice(br#"","#);
        let mut rendering = self.renderer.resume(*moment, std::mem::take(&mut *self.clock.lock()));
        rendering.write_for_event(view, origin.as_deref(), base.as_deref(), &mut frame);
        *self.clock.lock() = rendering.into_clock();
        let rest = format!(r#","revision":{revision},"timestamp":"{}"}}"#, rfc3339(*wall));
        frame.extend_from_slice(rest.as_bytes());
        frame.extend_from_slice(END.as_bytes());
        frame.into()
    }

    fn takes_bases(&self) -> bool {
        self.form == EventForm::Short
    }
}

/// Returns the members of a change after `type`, up to the closing brace.
pub(super) fn change_members(frame: &[u8]) -> &[u8] {
    let begin = memchr::memmem::find(frame, CHANGE_START.as_bytes()).expect("a change's event holds its data");
    &frame[begin + CHANGE_START.len()..frame.len() - END.len()]
}

/// Appends one instance of a snapshot. It has no `id`, because a watcher with a part of a snapshot must start again.
pub(super) fn write_snapshot(
    frames: &mut Vec<u8>,
    rendering: &mut Rendering<'_>,
    present: &SnapshotItem,
    base: Option<&Instance>,
    revision: Revision,
) {
    write_head(frames, "snapshot", None);
    frames.extend_from_slice(b"data: {");
    write_snapshot_members(frames, rendering, present, base, revision);
    frames.extend_from_slice(END.as_bytes());
}

/// Appends the members of one instance of a snapshot, up to the closing brace.
pub(super) fn write_snapshot_members(
    text: &mut Vec<u8>,
    rendering: &mut Rendering<'_>,
    (view, origin): &SnapshotItem,
    base: Option<&Instance>,
    revision: Revision,
) {
    rendering.write_for_event(view, origin.as_ref(), base, text);
    text.extend_from_slice(format!(r#","revision":{revision}}}"#).as_bytes());
}

/// Appends the end of a snapshot.
pub(super) fn write_synced(frames: &mut Vec<u8>, epoch: Epoch, revision: Revision) {
    write_progress(frames, "synced", Some((epoch, revision)), revision);
}

/// Appends a bookmark: the watcher has every change up to this revision.
pub(super) fn write_bookmark(frames: &mut Vec<u8>, epoch: Epoch, revision: Revision, stale_for: Option<Duration>) {
    let staleness = stale_for.map(|age| format!(r#","staleness_ms":{}"#, age.as_millis())).unwrap_or_default();
    write_head(frames, "bookmark", Some((epoch, revision)));
    frames.extend_from_slice(format!(r#"data: {{"revision":{revision}{staleness}}}{END}"#).as_bytes());
}

/// Appends a list of the members, which is JSON.
pub(super) fn write_member_list(frames: &mut Vec<u8>, list: &str) {
    write_head(frames, "members", None);
    frames.extend_from_slice(format!("data: {list}{END}").as_bytes());
}

/// Appends the end of the stream of a slow watcher. It has no `id`, so the last one stays the point to resume after.
pub(super) fn write_resync(frames: &mut Vec<u8>, revision: Revision) {
    write_progress(frames, "resync", None, revision);
}

fn write_progress(frames: &mut Vec<u8>, event: &str, id: Option<(Epoch, Revision)>, revision: Revision) {
    write_head(frames, event, id);
    frames.extend_from_slice(format!(r#"data: {{"revision":{revision}}}"#).as_bytes());
    frames.extend_from_slice(END.as_bytes());
}

fn write_head(frames: &mut Vec<u8>, event: &str, id: Option<(Epoch, Revision)>) {
    frames.extend_from_slice(format!("event: {event}\n").as_bytes());
    if let Some((epoch, revision)) = id {
        let id = ResumePoint { epoch: epoch.0, revision: revision.0 };
        frames.extend_from_slice(format!("id: {id}\n").as_bytes());
    }
}
