//! Writes service objects and leases as JSON text, directly from the registry's state.
//!
//! Two members of an object change without a new revision: the remaining time of its lease, and the time of its last
//! heartbeat. The cache has the rest of each object that was requested more than once. So an answer with a hundred
//! objects costs little more than copying them.
//!
//! The text equals what `serde_json` makes of the types in [`rollcall_api`]. The tests check that.

mod list;
mod registered;
pub(crate) mod search;
mod short;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use rollcall_api::{FederatedAnswer, FederatedSource, InstanceCheck};
use rollcall_node::checks::InstanceDetails;
pub use rollcall_node::{Moment, to_api_phase, to_api_state};
use rollcall_node::{RefreshResult, make_room, pause, rfc3339, to_api_orders};
use rollcall_registry::{
    ClusterTime, Epoch, ForeignOrigin as Origin, HeartbeatOutcome, Instance, InstanceId, InstanceView, Page, Phase,
    Registered, Revision, Score, StatusStart, WallTime,
};
use serde::Serialize;

use crate::limits::RENDERED_BYTES_MAX;
use crate::registration::{JsonWriter, TimestampWriter, write_registration};
pub(crate) use list::{list_object, write_json, write_list};
pub(crate) use registered::registered_response;

/// What an object takes in the cache besides its text: its entry, and the allocator's overhead.
const ENTRY_BYTES: usize = 112;

/// The usual size of an object, for estimates.
const USUAL_BYTES: usize = 1_024;

/// What the names of members, the lease and a rank add to the registered texts of an object.
const MEMBERS_BYTES: usize = 768;

/// Larger instances consist mostly of JSON that is only copied. The cache would save little, and hold each one twice.
const CACHED_BYTES_MAX: usize = 16 << 10;

/// A page may pause after each so many bytes. A cached object takes hardly longer than a look at the clock.
const PAUSE_BYTES: usize = 64 << 10;

/// A service object without its two times.
#[derive(Clone, Debug)]
struct Rendered {
    text: Arc<[u8]>,
    /// Where the remaining time belongs. The time of the last heartbeat belongs at the end.
    split: u32,
    ttl_ms: u32,
    /// Views of one revision can differ in these, because the history forgets when a status began.
    from_history: (Option<StatusStart>, Option<Phase>),
}

/// Each visible change has its own revision. So within an epoch, a revision identifies one state of one instance.
type Key = (Epoch, Revision);

#[derive(Clone, Debug)]
struct EntryBytes;

impl Weighter<Key, Rendered> for EntryBytes {
    fn weight(&self, _: &Key, rendered: &Rendered) -> u64 {
        (rendered.text.len() + ENTRY_BYTES) as u64
    }
}

/// How many revisions are remembered that were requested once.
const SEEN_MAX: usize = 1 << 16;

/// Renders service objects, and caches those that are requested more than once.
#[derive(Debug)]
pub struct Renderer {
    rendered: Cache<Key, Rendered, EntryBytes>,
    /// The revision that was requested last, of all that share a slot.
    seen: Box<[AtomicU64]>,
}

impl Default for Renderer {
    fn default() -> Self {
        Self::with_cache_bytes(RENDERED_BYTES_MAX)
    }
}

impl Renderer {
    /// Caches up to `bytes_max` bytes of text.
    pub fn with_cache_bytes(bytes_max: usize) -> Self {
        let objects = bytes_max / (USUAL_BYTES + ENTRY_BYTES);
        Self {
            rendered: Cache::with_weighter(objects, bytes_max as u64, EntryBytes),
            seen: (0..SEEN_MAX).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    /// Starts one answer.
    pub fn at(&self, moment: Moment) -> Rendering<'_> {
        self.resume(moment, TimestampWriter::default())
    }

    /// Like [`Self::at`], with the clock of an earlier answer.
    pub(super) fn resume(&self, moment: Moment, clock: TimestampWriter) -> Rendering<'_> {
        Rendering { renderer: self, moment, clock }
    }

    /// Returns an instance from the cache. At the second request, adds it first. At the first, returns `None`. All
    /// instances in the cache have the start of their status, so it has none without.
    fn cached(&self, epoch: Epoch, view: &InstanceView, clock: &mut TimestampWriter) -> Option<Rendered> {
        view.status_since.filter(|_| view.instance.bytes() <= CACHED_BYTES_MAX)?;
        let key = (epoch, view.instance.revision);
        self.rendered.get(&key).filter(|rendered| rendered.from_history == (view.status_since, view.phase)).or_else(
            || {
                let revision = view.instance.revision.0;
                let slot = &self.seen[revision as usize % SEEN_MAX];
                let last = slot.load(Ordering::Relaxed);
                // If two revisions share a slot and are requested in turn, chance lets each of them stay until its next
                // request.
                if last != revision && (last == 0 || rand::random()) {
                    slot.store(revision, Ordering::Relaxed);
                }
                (last == revision).then(|| {
                    let rendered = Rendered::new(view, clock);
                    self.rendered.insert(key, rendered.clone());
                    rendered
                })
            },
        )
    }
}

/// One answer that is being written.
#[derive(Debug)]
pub struct Rendering<'a> {
    renderer: &'a Renderer,
    moment: Moment,
    clock: TimestampWriter,
}

impl Rendering<'_> {
    pub(super) fn into_clock(self) -> TimestampWriter {
        self.clock
    }

    /// Appends an instance of this registry, in its current state or an earlier one.
    pub fn write_own(&mut self, view: &InstanceView, out: &mut Vec<u8>) {
        let Some(rendered) = self.renderer.cached(self.moment.epoch, view, &mut self.clock) else {
            return self.write_uncached(view, None, out);
        };
        let (before, between) = rendered.text.split_at(rendered.split as usize);
        out.extend_from_slice(before);
        self.write_remaining_time(view, out);
        out.extend_from_slice(between);
        self.write_heartbeat_time(view, rendered.ttl_ms, out);
    }

    /// Appends an instance. One of another cluster has an `origin`. With a `score`, the object shows its rank.
    pub(crate) fn write_instance(
        &mut self,
        view: &InstanceView,
        origin: Option<&Origin>,
        score: Option<&Score>,
        out: &mut Vec<u8>,
    ) {
        match origin {
            Some(origin) => {
                write_registration(&mut JsonWriter(out), &view.instance);
                self.write_foreign_state(view, origin, out);
            }
            None => self.write_own(view, out),
        }
        if let Some(score) = score {
            add_rank(score, out);
        }
    }

    /// Appends an instance of this registry, with the members that only the read of a single one has.
    pub(crate) fn write_with_details(&mut self, view: &InstanceView, details: &InstanceDetails, out: &mut Vec<u8>) {
        match details.checks.as_slice() {
            [] => self.write_own(view, out),
            // The node of a check changes without a new revision, so the cache cannot have it.
            checks => self.write_uncached(view, Some(checks), out),
        }
        assert_eq!(out.pop(), Some(b'}'), "an object ends with a brace");
        let mut json = JsonWriter(out);
        if let Some(check) = &details.check {
            write_member(&mut json, r#","check":"#, check);
        }
        json.option(r#","machine":"#, view.instance.rare.machine());
        json.raw(r#","renewed_by":"#).text(details.renewed_by).raw("}");
    }

    /// Appends an instance that is requested for the first time, or whose state never was in the registry.
    fn write_uncached(&mut self, view: &InstanceView, checks: Option<&[InstanceCheck]>, out: &mut Vec<u8>) {
        write_registration(&mut JsonWriter(out), &view.instance);
        self.write_own_state(view, checks, out);
    }

    /// Appends what follows the registration of an instance of this registry.
    fn write_own_state(&mut self, view: &InstanceView, checks: Option<&[InstanceCheck]>, out: &mut Vec<u8>) {
        write_until_remaining_time(&mut JsonWriter(out), view, checks, &mut self.clock);
        self.write_remaining_time(view, out);
        write_until_heartbeat_time(&mut JsonWriter(out), &view.instance, &mut self.clock);
        self.write_heartbeat_time(view, view.instance.registration.ttl_ms(), out);
    }

    fn write_remaining_time(&self, view: &InstanceView, out: &mut Vec<u8>) {
        JsonWriter(out).number(self.moment.cluster_time.ms_until(view.expires_at));
    }

    /// Ends an object. The last heartbeat set the deadline to one TTL after itself.
    fn write_heartbeat_time(&mut self, view: &InstanceView, ttl_ms: u32, out: &mut Vec<u8>) {
        let heartbeat = match view.deadline.0.checked_sub(ttl_ms.into()) {
            Some(renewed_at) => self.moment.wall_clock.at(ClusterTime(renewed_at)),
            None => view.instance.registered_at,
        };
        self.clock.write(heartbeat, out);
        // An earlier state of an instance has the present deadline, which may be in the future again.
        if view.instance.is_lapsed()
            && !view.instance.awaits_verdict()
            && (ClusterTime(1)..=self.moment.cluster_time).contains(&view.deadline)
        {
            JsonWriter(out).raw(r#"","removed_at":""#);
            let removed_at = view.deadline.plus_ms(view.instance.registration().reap_after_ms.into());
            self.clock.write(self.moment.wall_clock.at(removed_at), out);
        }
        JsonWriter(out).raw("\"}");
    }

    /// Appends what follows the registration of an instance of another cluster. It has no lease here: the remaining
    /// time says how long the copy is valid.
    fn write_foreign_state(&mut self, view: &InstanceView, origin: &Origin, out: &mut Vec<u8>) {
        write_until_remaining_time(&mut JsonWriter(out), view, None, &mut self.clock);
        self.write_remaining_time(view, out);
        write_until_heartbeat_time(&mut JsonWriter(out), &view.instance, &mut self.clock);
        self.clock.write(origin.heard_at, out);
        JsonWriter(out).raw(r#"","origin":"#).text(origin.peer.as_str()).raw(r#","stale":"#);
        JsonWriter(out).raw(if self.moment.cluster_time > origin.stale_after { "true}" } else { "false}" });
    }

    /// Returns the complete response to a registration.
    pub(crate) fn registration_response(&mut self, view: &InstanceView, registered: &Registered) -> Vec<u8> {
        let registration = &view.instance.registration;
        let mut text = Vec::with_capacity(registration.bytes() + USUAL_BYTES);
        let mut json = JsonWriter(&mut text);
        json.raw(r#"{"success":true,"registration_id":"#).text(registration.id()).raw(r#","service":"#);
        self.write_uncached(view, None, json.0);
        let ttl_ms = registration.ttl_ms();
        json.raw(r#","lease":{"id":"#).number(registered.lease.0).raw(r#","ttl_ms":"#).number(ttl_ms.into());
        json.raw(r#","heartbeat_interval_ms":"#).number(heartbeat_interval_ms(ttl_ms).into());
        json.raw(r#"},"revision":"#).number(registered.revision.0).raw("}");
        text
    }

    /// Begins the response to a discovery. It has as many instances as fit into `bytes_max`, but at least one, and
    /// their ranks if there are scores. Also returns the number of instances. Not for the work of a client.
    pub fn found(&mut self, found: &[InstanceView], scores: &[Score], bytes_max: usize) -> (Vec<u8>, usize) {
        self.found_with_origins(found, scores, &[], bytes_max)
            .now_or_never()
            .expect("only the work of a client pauses")
    }

    /// Like [`Self::found`], for a client. Some instances may belong to other clusters.
    pub(crate) async fn found_with_origins(
        &mut self,
        found: &[InstanceView],
        scores: &[Score],
        origins: &[Option<Origin>],
        bytes_max: usize,
    ) -> (Vec<u8>, usize) {
        let mut text = Vec::new();
        make_room(&mut text, page_bytes(found.iter().map(object_bytes), bytes_max)).await;
        JsonWriter(&mut text).raw(r#"{"services":["#);
        for (n, view) in found.iter().enumerate() {
            make_room(&mut text, object_bytes(view)).await;
            let before = text.len();
            if n > 0 {
                text.push(b',');
            }
            self.write_instance(view, origins.get(n).and_then(Option::as_ref), scores.get(n), &mut text);
            if n > 0 && text.len() > bytes_max {
                text.truncate(before);
                return (text, n);
            }
            if text.len() / PAUSE_BYTES > before / PAUSE_BYTES {
                pause().await;
            }
        }
        (text, found.len())
    }
}

/// The memory for an instance's object. It is enough unless many characters need an escape.
pub(crate) fn object_bytes(view: &InstanceView) -> usize {
    view.instance.bytes() + MEMBERS_BYTES
}

/// The memory for a page with entries of these sizes, which ends with the first entry beyond `bytes_max`.
pub(crate) fn page_bytes(entries: impl Iterator<Item = usize>, bytes_max: usize) -> usize {
    let (sum, largest) = entries.fold((0, 0), |(sum, largest), bytes| (sum + bytes, bytes.max(largest)));
    sum.min(bytes_max.saturating_add(largest)) + USUAL_BYTES
}

/// Returns the response to a heartbeat for one instance, which the node sends at `now`.
pub(crate) fn heartbeat_response(id: &InstanceId, renewed: &HeartbeatOutcome, now: WallTime) -> Vec<u8> {
    /// The response without the id takes no more.
    const BYTES_MAX: usize = 192;
    let interval_ms = heartbeat_interval_ms(renewed.ttl_ms).into();
    let mut text = Vec::with_capacity(id.as_str().len() + BYTES_MAX);
    let mut json = JsonWriter(&mut text);
    json.raw(r#"{"service_id":"#).text(id.as_str()).raw(r#","heartbeat_updated":true,"next_heartbeat_due":""#);
    TimestampWriter::default().write(WallTime(now.0.saturating_add(interval_ms)), json.0);
    json.raw(r#"","next_heartbeat_in_ms":"#).number(interval_ms);
    json.raw(r#","lease":{"id":"#).number(renewed.lease.0);
    json.raw(r#","ttl_ms":"#).number(renewed.ttl_ms.into()).raw("}}");
    text
}

/// A third of the TTL, so that two heartbeats in a row can be lost.
pub(crate) fn heartbeat_interval_ms(ttl_ms: u32) -> u32 {
    (ttl_ms / 3).max(1)
}

/// Adds a rank to the object at the end of `out`.
fn add_rank(score: &Score, out: &mut Vec<u8>) {
    assert_eq!(out.pop(), Some(b'}'), "an object ends with a brace");
    write_rank(&mut JsonWriter(out), score);
    JsonWriter(out).raw("}");
}

/// What the response to a discovery says about other clusters.
#[derive(Clone, Copy, Default)]
pub(crate) struct OtherClusters<'a> {
    /// How many of their instances match.
    pub(crate) count: u64,
    /// The result for each cluster that was asked for its latest changes.
    pub(crate) sources: Option<&'a [RefreshResult]>,
}

/// Ends the response to a discovery.
pub(crate) fn finish_discovery(
    text: &mut Vec<u8>,
    page: &Page,
    others: OtherClusters<'_>,
    searched: Duration,
    next_cursor: Option<&str>,
) {
    let mut json = JsonWriter(text);
    json.raw(r#"],"total_count":"#).number(page.total + others.count).raw(r#","search_time_ms":"#);
    json.float(searched.as_micros() as f64 / 1_000.0);
    json.raw(r#","federated_results":"#).raw(if others.count > 0 { "true" } else { "false" });
    json.raw(r#","local_count":"#).number(page.total).raw(r#","federated_count":"#).number(others.count);
    write_sources(json.0, others.sources);
    json.raw(r#","revision":"#).number(page.revision.0);
    json.option(r#","next_cursor":"#, next_cursor).raw("}");
}

/// Appends which other clusters were asked for their latest changes, if any were.
pub(crate) fn write_sources(text: &mut Vec<u8>, sources: Option<&[RefreshResult]>) {
    if let Some(sources) = sources {
        let source = |source: &RefreshResult| FederatedSource {
            peer: source.peer.as_str().to_owned(),
            answered: if source.reason.is_none() { FederatedAnswer::Live } else { FederatedAnswer::Copy },
            reason: source.reason.map(str::to_owned),
        };
        let sources: Vec<_> = sources.iter().map(source).collect();
        let sources = serde_json::to_vec(&sources).expect("names and words have no failing serializer");
        text.extend_from_slice(br#","federated_sources":"#);
        text.extend_from_slice(&sources);
    }
}

impl Rendered {
    fn new(view: &InstanceView, clock: &mut TimestampWriter) -> Self {
        let instance = &*view.instance;
        let mut text = Vec::with_capacity(instance.registration.bytes() + USUAL_BYTES);
        let mut json = JsonWriter(&mut text);
        write_registration(&mut json, instance);
        write_until_remaining_time(&mut json, view, None, clock);
        let split = u32::try_from(json.0.len()).expect("an object is some tens of kilobytes");
        write_until_heartbeat_time(&mut json, instance, clock);
        Self {
            text: text.into(),
            split,
            ttl_ms: instance.registration.ttl_ms(),
            from_history: (view.status_since, view.phase),
        }
    }
}

/// Writes the object from after the registration to the remaining time of the lease. `checks` are the instance's named
/// checks with their details, if the answer has those.
fn write_until_remaining_time(
    json: &mut JsonWriter<'_>,
    view: &InstanceView,
    checks: Option<&[InstanceCheck]>,
    clock: &mut TimestampWriter,
) {
    let instance = &*view.instance;
    json.raw(r#","status":"#).text(instance.status().as_str());
    if instance.is_suspect() {
        json.raw(r#","suspect":true"#);
    }
    if let Some(StatusStart { at, or_earlier }) = view.status_since {
        json.raw(r#","status_since":""#);
        clock.write(at, json.0);
        json.raw(if or_earlier { r#"","status_since_or_earlier":true"# } else { "\"" });
    }
    json.option(r#","phase":"#, view.phase.map(|phase| to_api_phase(phase).as_str()));
    if let Some(Phase::Starting { until: Some(until) }) = view.phase {
        json.raw(r#","phase_ends_at":"#).text(&rfc3339(until));
    }
    write_status_parts(json, instance, checks);
    json.raw(r#","lease":{"id":"#).number(instance.lease.0);
    json.raw(r#","ttl_ms":"#).number(instance.registration.ttl_ms().into()).raw(r#","expires_in_ms":"#);
}

/// Writes what the status was derived from, unless it is simply the instance's own report.
fn write_status_parts(json: &mut JsonWriter<'_>, instance: &Instance, checks: Option<&[InstanceCheck]>) {
    // An obstacle to a check does not affect the status. The member `check` shows it.
    let worst = instance.rare.checks().worst();
    let has_named_checks = !instance.rare.checks().with_names().is_empty();
    let orders = instance.rare.orders();
    if orders.is_empty() && worst.is_none() && !has_named_checks {
        return;
    }
    json.raw(r#","reported_status":"#).text(instance.reported_status.as_str());
    if !orders.is_empty() {
        write_member(json, r#","operator":"#, &to_api_orders(orders));
    }
    if let Some((verdict, check)) = worst {
        json.raw(r#","health":{"verdict":"#).text(verdict.as_str());
        json.raw(r#","since":"#).text(&rfc3339(check.since)).raw("}");
    }
    if let Some(checks) = checks {
        write_member(json, r#","checks":"#, &checks);
    } else if has_named_checks {
        write_named_checks(json, instance);
    }
}

fn write_named_checks(json: &mut JsonWriter<'_>, instance: &Instance) {
    json.raw(r#","checks":["#).items(instance.rare.checks().with_names(), |json, check| {
        json.raw(r#"{"id":"#).text(check.id()).raw(r#","name":"#).text(&check.definition.name);
        json.raw(r#","state":"#).text(to_api_state(check.state).as_str()).raw(r#","output":"#).text(&check.output);
        if let Some(machine) = instance.rare.machine().filter(|_| check.is_copy) {
            json.raw(r#","machine":"#).text(machine);
        }
        json.raw(r#","since":"#).text(&rfc3339(check.since)).raw("}")
    });
    json.raw("]");
}

fn write_member(json: &mut JsonWriter<'_>, start: &'static str, value: &impl Serialize) {
    json.raw(start);
    serde_json::to_writer(&mut *json.0, value).expect("writing into memory does not fail");
}

/// Writes a rank with its parts.
fn write_rank(json: &mut JsonWriter<'_>, score: &Score) {
    let Score { total, suspect: _, capability, health, proximity, trust } = score;
    json.raw(r#","rank":{"score":"#).float(f64::from(*total) / 1e6);
    let parts = [
        (r#","capability":"#, capability),
        (r#","health":"#, health),
        (r#","proximity":"#, proximity),
        (r#","trust":"#, trust),
    ];
    for (name, thousandths) in parts {
        json.raw(name).float(f64::from(*thousandths) / 1e3);
    }
    json.raw("}");
}

/// Writes the object from after the remaining time to the time of the last heartbeat.
fn write_until_heartbeat_time(json: &mut JsonWriter<'_>, instance: &Instance, clock: &mut TimestampWriter) {
    json.raw(r#"},"revision":"#).number(instance.revision.0);
    json.raw(r#","created_revision":"#).number(instance.created_revision.0);
    json.raw(r#","registered_at":""#);
    clock.write(instance.registered_at, json.0);
    json.raw(r#"","heartbeat":""#);
}
