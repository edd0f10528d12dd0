//! A change as watchers get it: encoded once for all with the same query, or as it is.

use std::borrow::Cow;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use rollcall_api::UpdateType;
use rollcall_registry::{ChangeKind, ForeignOrigin as Origin, Instance, InstanceView, Revision, WallTime};

use crate::time::Moment;

/// The change of one instance.
#[derive(Clone, Debug)]
pub struct Change<'a> {
    pub update: UpdateType,
    /// The revision of the cluster to which the instance belongs.
    pub revision: Revision,
    pub wall: WallTime,
    /// The instance after the change. If it left the registry or no longer matches, the instance before.
    pub view: Cow<'a, InstanceView>,
    /// Set if the instance belongs to another cluster.
    pub origin: Option<Cow<'a, Origin>>,
    /// An instance of the same cluster that the watcher has. Set only if the encoding [takes one](Encoding::takes_bases).
    pub base: Option<Arc<Instance>>,
}

impl Change<'_> {
    pub(super) fn into_owned(self) -> Change<'static> {
        let Self { update, revision, wall, view, origin, base } = self;
        let (view, origin) = (Cow::Owned(view.into_owned()), origin.map(|origin| Cow::Owned(origin.into_owned())));
        Change { update, revision, wall, view, origin, base }
    }
}

/// Encodes changes for a protocol. Watchers share the bytes if they use the same encoding object.
pub trait Encoding: Send + Sync {
    /// Encodes a change completely. `moment` converts its times.
    fn encode(&self, change: &Change<'_>, moment: &Moment) -> Bytes;

    /// Whether its watchers keep all their instances, so that a change can refer to a [base](Change::base).
    fn takes_bases(&self) -> bool {
        false
    }
}

/// Compares encodings by their address, as part of a [`FeedQuery`](super::FeedQuery). None for watchers that want the
/// changes themselves.
#[derive(Clone)]
pub(super) struct SharedEncoding(pub(super) Option<Arc<dyn Encoding>>);

impl SharedEncoding {
    pub(super) fn takes_bases(&self) -> bool {
        self.0.as_ref().is_some_and(|encoding| encoding.takes_bases())
    }

    pub(super) fn address(&self) -> *const () {
        self.0.as_ref().map_or(std::ptr::null(), |encoding| Arc::as_ptr(encoding).cast())
    }
}

impl PartialEq for SharedEncoding {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.address(), other.address())
    }
}

impl Eq for SharedEncoding {}

impl Hash for SharedEncoding {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.address().hash(state);
    }
}

impl fmt::Debug for SharedEncoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "SharedEncoding(…)" } else { "SharedEncoding(none)" })
    }
}

/// A change in a feed.
#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) revision: Revision,
    pub(super) payload: Payload,
}

#[derive(Clone, Debug)]
pub(super) enum Payload {
    Frame(Bytes),
    Change(Box<Change<'static>>),
}

impl Event {
    pub(super) fn new(encoding: &SharedEncoding, change: Change<'_>, moment: &Moment) -> Self {
        let revision = change.revision;
        let payload = match &encoding.0 {
            Some(encoding) => Payload::Frame(encoding.encode(&change, moment)),
            None => Payload::Change(Box::new(change.into_owned())),
        };
        Self { revision, payload }
    }

    /// The memory that the event takes.
    pub(super) fn bytes(&self) -> usize {
        match &self.payload {
            Payload::Frame(frame) => frame.len(),
            Payload::Change(change) => change.view.instance.bytes(),
        }
    }
}

/// The type of a change for a watcher. None if the instance matched neither before nor after it.
pub(crate) fn classify(kind: ChangeKind, matched: bool, matches: bool) -> Option<UpdateType> {
    let update = match kind {
        ChangeKind::Registered => UpdateType::Registered,
        ChangeKind::Updated => UpdateType::Updated,
        ChangeKind::StatusChanged => UpdateType::StatusChanged,
        ChangeKind::Deregistered => UpdateType::Deregistered,
        ChangeKind::Expired => UpdateType::Expired,
    };
    match (matched, matches) {
        (false, false) => None,
        (true, false) if !update.is_gone() => Some(UpdateType::Left),
        (_, true) | (true, false) => Some(update),
    }
}
