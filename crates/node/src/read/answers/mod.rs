//! Answers that many clients share: whole lists of instances, encoded in a protocol's format.
//!
//! Thousands of clients may ask for the same list, at regular intervals or after each change. The node encodes it
//! once, and keeps the bytes until a matching instance changes. The registry's history tells whether one did. So an
//! answer stays right while other services change. A change of the load alone does not count, so an answer may show
//! an older load.
//!
//! An answer shows at least the state that the node had when the caller asked. If several callers need a new one, the
//! first encodes it and the others wait. If that caller goes away, another takes over.
//!
//! Callers with different names share an answer too, unless it has an instance that only some of them may see.
//!
//! Short answers, such as those of DNS, are not worth an encoding. For them, `prepared` keeps what a protocol read from
//! the instances. Answers that show deadlines are right only for a moment, and `pages` shares them for so long.
//!
//! Every response, shared or not, takes its `memory` from a budget before it is built.
//!
//! Read in this order: `memory`, `unread`, `key`, `question`, `shared`, `cache`, `bodies`, `tally`, `prepared`,
//! `pages`, `large_pages`.
//! [`Node::wait_for_change`] is in `watch`, and uses `question` and `cache` too.

mod bodies;
mod cache;
mod key;
mod large_pages;
mod memory;
mod pages;
mod prepared;
mod question;
mod shared;
mod tally;
#[cfg(test)]
mod tests;
mod unread;

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_registry::{
    Change, Filter, Instance, InstanceView, Revision, Sort, State, Viewer, Visibility, WallTime,
};

use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::read::history::{HistoryCursor, Progress, READ_CHANGES_MAX};
use crate::read::readers::{behind_others, pause};
use crate::read::service_names::ServiceNames;
use crate::read::view::Search;
pub(crate) use cache::AnswerCache;
pub use key::AnswerKey;
pub(crate) use memory::Reservation;
pub use memory::{NO_MEMORY, claim_room, end_entry, is_large, make_room};
pub use pages::SharedPage;
pub use prepared::Prepared;
pub(crate) use question::Question;
use question::Unchanged;
use shared::{Encoded, Next, SharedAnswer};
pub use tally::Counted;

/// What a list claims for each instance before its encoding begins: about one entry of a compact format.
const ENTRY_BYTES: usize = 128;

#[derive(Clone, Debug)]
pub struct Answer {
    /// The answer is right at this revision: it shows all changes up to it.
    pub revision: Revision,
    /// The revision at which it was encoded. No match has changed since. Two answers of the node to the same question
    /// with the same number have equal bytes, unless they have a maximum age or include other clusters' instances.
    pub encoded_at: Revision,
    pub body: Bytes,
}

impl Answer {
    fn new(encoded: Encoded, revision: Revision) -> Option<Self> {
        Some(Self { revision, encoded_at: encoded.at, body: encoded.body? })
    }
}

impl Encoded {
    /// No answer, until a match changes.
    fn none(asked_at: HistoryCursor) -> Self {
        Self { epoch: asked_at.epoch, at: asked_at.revision, body: None, is_open: false }
    }
}

impl Node {
    /// Returns all matching instances for which `fits` returns true, sorted by id and encoded. The node encodes them
    /// again only after a match has changed, which a renewal does not do. `key` describes `fits` and `encode`. Call
    /// [`Self::wait_for`] first. None if there are more than `count_max`, or if `encode` returned none.
    ///
    /// `encode` calls [`end_entry`] after each instance. This fails if there is no memory until the caller's deadline.
    ///
    /// Other clusters' instances change without a revision of this cluster. So the node encodes them for each caller.
    pub async fn answer<F: Future<Output = Option<Bytes>>>(
        &self,
        by: &Caller,
        search: Search,
        key: AnswerKey,
        count_max: usize,
        fits: impl Fn(&Instance) -> bool,
        encode: impl Fn(Vec<InstanceView>, Revision) -> F,
    ) -> Result<Option<Answer>, Error> {
        let (search, key, fits, encode) = (search.sorted(Sort::Id), key.and(count_max), &fits, &encode);
        let make = |search: Search, asked_at: HistoryCursor| async move {
            let Some((found, at)) = self.find_all(by, search, count_max, fits).await else {
                return Encoded::none(asked_at);
            };
            claim_room(found.len() * ENTRY_BYTES).await;
            self.counters().answers.encoded.inc();
            let is_open = is_open(&found).await;
            Encoded { epoch: asked_at.epoch, at, body: encode(found, at).await, is_open }
        };
        if search.is_federated() {
            let building = self.answers().memory.build(by, || make(search.clone(), HistoryCursor::default()));
            let (encoded, reservation) = Box::pin(building).await?;
            let at = encoded.at;
            return Ok(Answer::new(self.for_one_caller(by, encoded, reservation)?, at));
        }
        if matches!(search.filter().viewer, Viewer::One { .. }) {
            let mut of_all = search.clone();
            of_all.query.filter.viewer = Viewer::All;
            let (encoded, revision) =
                self.shared_answer(by, &Question::of(&of_all), key, |at| make(of_all.clone(), at)).await?;
            if encoded.is_open {
                return Ok(Answer::new(encoded, revision));
            }
        }
        let (encoded, revision) =
            self.shared_answer(by, &Question::of(&search), key, |at| make(search.clone(), at)).await?;
        Ok(Answer::new(encoded, revision))
    }

    /// Like [`Self::answer`], for any answer that stays right until an instance changes that matches `filter`. `make`
    /// returns the body and the revision that it shows. It must read as the caller that it gets, who sees only what
    /// all those may see that share the answer.
    pub async fn answer_with<F: Future<Output = Option<(Bytes, Revision)>>>(
        &self,
        by: &Caller,
        filter: Filter,
        key: AnswerKey,
        make: impl Fn(Caller) -> F,
    ) -> Result<Option<Answer>, Error> {
        let (question, make) = (Question::of(&by.search(filter)), &make);
        let make_as = |viewer: Viewer, asked_at: HistoryCursor| async move {
            self.counters().answers.encoded.inc();
            match make(Caller { viewer, ..by.clone() }).await {
                Some((body, at)) => Encoded { epoch: asked_at.epoch, at, body: Some(body), is_open: false },
                None => Encoded::none(asked_at),
            }
        };
        if matches!(by.viewer, Viewer::One { .. }) {
            let of_all = &question.of_all_viewers();
            let make_open = |asked_at: HistoryCursor| async move {
                if self.has_hidden(by, of_all.filter(), asked_at, key.changes_since).await {
                    return Encoded::none(asked_at);
                }
                let encoded = make_as(Viewer::Unnamed, asked_at).await;
                // One may have appeared meanwhile.
                Encoded { is_open: !self.has_hidden(by, of_all.filter(), asked_at, None).await, ..encoded }
            };
            let (encoded, revision) = self.shared_answer(by, of_all, key.and("unnamed"), make_open).await?;
            if encoded.is_open {
                return Ok(Answer::new(encoded, revision));
            }
        }
        let (encoded, revision) = self.shared_answer(by, &question, key, |at| make_as(by.viewer.clone(), at)).await?;
        Ok(Answer::new(encoded, revision))
    }

    /// Returns [`Self::service_names`], encoded. The node encodes them again only after a name or a tag has changed.
    pub async fn names_answer<F: Future<Output = Option<Bytes>>>(
        &self,
        by: &Caller,
        key: AnswerKey,
        encode: impl Fn(Arc<ServiceNames>) -> F,
    ) -> Result<Option<Answer>, Error> {
        let (epoch, asked_at) = self.read(by, |view| (view.epoch(), view.revision()));
        let names = self.service_names(by).await;
        let at = names.changed;
        let present = Unchanged { epoch, since: at, up_to: at.max(asked_at), changed_after: None };
        let shared = self.answers().answer(&Question::of(&by.search(Filter::default())), key.and("names"));
        let (names, encode) = (&names, &encode);
        let make = |_| async move {
            self.counters().answers.encoded.inc();
            Encoded { epoch, at, body: encode(names.clone()).await, is_open: false }
        };
        let (encoded, revision) = self.take_or_make(by, &shared, &Mutex::new(present), present, make).await?;
        Ok(Answer::new(encoded, revision.max(asked_at)))
    }

    /// Returns an answer, and the last revision at which it is known to be right.
    async fn shared_answer<F: Future<Output = Encoded>>(
        &self,
        by: &Caller,
        question: &Question,
        key: AnswerKey,
        make: impl Fn(HistoryCursor) -> F,
    ) -> Result<(Encoded, Revision), Error> {
        let known = self.answers().open(question);
        let present = known.update(&self.running(by).replica, question);
        self.take_or_make(by, &self.answers().answer(question, key), &known.unchanged, present, make).await
    }

    async fn take_or_make<F: Future<Output = Encoded>>(
        &self,
        by: &Caller,
        shared: &SharedAnswer,
        unchanged: &Mutex<Unchanged>,
        present: Unchanged,
        make: impl Fn(HistoryCursor) -> F,
    ) -> Result<(Encoded, Revision), Error> {
        let turn = match behind_others(shared.next_by(by.deadline, unchanged, present)).await? {
            Next::Ready(encoded, revision) => {
                self.counters().answers.shared.inc();
                return Ok((encoded, revision));
            }
            Next::Encode(turn) => turn,
        };
        let asked_at = HistoryCursor { epoch: present.epoch, revision: present.up_to };
        // Boxed, because most callers never get here, and thousands of them may wait.
        let (encoded, reservation) = Box::pin(self.answers().memory.build(by, || make(asked_at))).await?;
        let at = encoded.at;
        turn.drop_outdated();
        let instances = self.running(by).replica.registry().read(State::len);
        match self.answers().share(&encoded, instances) {
            Some(cached) => {
                turn.finish(cached.clone());
                Ok((cached, at))
            }
            // There is no room among the shared answers.
            None => Ok((self.for_one_caller(by, encoded, reservation)?, at)),
        }
    }

    /// An answer that is not shared keeps the memory in which it was built.
    fn for_one_caller(&self, by: &Caller, encoded: Encoded, reservation: Reservation) -> Result<Encoded, Error> {
        let memory = &self.answers().memory;
        let held = encoded.body.map(|body| memory.hold(reservation, Some(by.tenant()), body));
        let held = held.transpose().map_err(|_| Error::Overloaded(NO_MEMORY))?;
        Ok(Encoded { body: held.map(|body| memory.for_client(&by.context.request, body)), ..encoded })
    }

    /// Whether an instance that only some named clients may see has matched since a position, or since an earlier
    /// time. Also true if the history no longer tells.
    async fn has_hidden(
        &self,
        by: &Caller,
        filter: &Filter,
        mut cursor: HistoryCursor,
        since: Option<WallTime>,
    ) -> bool {
        let mut visibilities = vec![Visibility::Restricted, Visibility::Private];
        visibilities.retain(|hidden| filter.visibilities.is_empty() || filter.visibilities.contains(hidden));
        if visibilities.is_empty() {
            return false;
        }
        let hidden = Search::new(by.tenant.clone(), Filter { visibilities, ..filter.clone() });
        let registry = self.running(by).replica.registry();
        let (mut is_found, end) = registry.read(|state| {
            if let Some(since) = since {
                let history = state.history_of(&by.tenant);
                cursor.revision = cursor.revision.min(history.revision_at(since).unwrap_or(history.oldest_known()));
            }
            (state.count(&hidden.query) > 0, state.revision())
        });
        while !is_found && cursor.revision < end {
            let note = |_: &Change<'_>| is_found = true;
            if registry.read(|state| cursor.advance_matching(state, hidden.scope(), READ_CHANGES_MAX, note))
                == Progress::Lost
            {
                return true;
            }
            pause().await;
        }
        is_found
    }
}

/// Whether all named clients of the tenant may see these instances.
async fn is_open(found: &[InstanceView]) -> bool {
    for view in found {
        if !Viewer::Unnamed.sees(&view.instance) {
            return false;
        }
        pause().await;
    }
    true
}
