//! Answers that many clients share: whole lists of instances, encoded in a protocol's format.
//!
//! Thousands of clients may ask for the same list, at regular intervals or after each change. The node encodes it
//! once, and keeps the bytes until a matching instance changes. The registry's history tells whether one did. So an
//! answer stays right while other services change.
//!
//! An answer shows at least the state that the node had when the caller asked. If several callers need a new one, the
//! first encodes it and the others wait. If that caller goes away, another takes over.
//!
//! Callers with different names share an answer too, unless it has an instance that only some of them may see.
//!
//! Short answers, such as those of DNS, are not worth an encoding. For them, `prepared` keeps what a protocol read from
//! the instances. Answers that show deadlines are right only for a moment, and `pages` shares them for so long.
//!
//! Read in this order: `question`, `shared`, `cache`, `bodies`, `prepared`, `pages`. [`Node::wait_for_change`] is in
//! `watch`, and uses the first three too.

mod bodies;
mod cache;
mod pages;
mod prepared;
mod question;
mod shared;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use rollcall_registry::{InstanceView, Revision, Sort, Viewer};

use crate::caller::Caller;
use crate::node::Node;
use crate::view::Search;
pub(crate) use cache::AnswerCache;
pub use pages::SharedPage;
pub use prepared::Prepared;
pub(crate) use question::Question;
use shared::{Encoded, Next};

/// So few instances are encoded sooner than another thread would start.
const ENCODED_HERE_MAX: usize = 64;

/// Encodes an answer that many clients share. Clients share the bytes if they use the same encoding object (the same
/// `Arc`), as for [`watch::Encoding`](crate::watch::Encoding). So a protocol makes one object for each format, not
/// for each request.
pub trait AnswerEncoding: Send + Sync {
    /// Encodes instances in the order of their ids. Must not show their deadlines: a renewal moves them, and the node
    /// does not encode the answer again for that. None if the answer would be too large to send.
    fn encode(&self, found: &[InstanceView], revision: Revision) -> Option<Bytes>;
}

#[derive(Clone, Debug)]
pub struct Answer {
    /// The answer is right at this revision: it shows all changes up to it.
    pub revision: Revision,
    /// The revision at which it was encoded. No match has changed since. Two answers of the node to the same question
    /// with the same number have equal bytes, unless they include other clusters' instances.
    pub encoded_at: Revision,
    pub body: Bytes,
}

impl Answer {
    fn new(encoded: Encoded, revision: Revision) -> Option<Self> {
        Some(Self { revision, encoded_at: encoded.at, body: encoded.body? })
    }
}

impl Node {
    /// Returns all matching instances, sorted by id and encoded. The node encodes them again only after one of them
    /// has changed. Call [`Self::wait_for`] first. None if more than `count_max` match, or if the encoding returned
    /// none.
    ///
    /// Other clusters' instances change without a revision of this cluster. So the node encodes them for each caller.
    pub async fn answer(
        &self,
        by: &Caller,
        search: Search,
        count_max: usize,
        encoding: &Arc<dyn AnswerEncoding>,
    ) -> Option<Answer> {
        let search = search.sorted(Sort::Id);
        if search.is_federated() {
            let (found, revision) = self.find_all(by, search, count_max, |_| true).await?;
            let (body, _) = self.encode_answer(encoding, found, revision).await;
            return Some(Answer { revision, encoded_at: revision, body: body? });
        }
        if matches!(search.filter().viewer, Viewer::One { .. }) {
            let mut of_all = search.clone();
            of_all.query.filter.viewer = Viewer::All;
            let (encoded, revision) = self.shared_answer(by, of_all, count_max, encoding).await;
            if encoded.is_open {
                return Answer::new(encoded, revision);
            }
        }
        let (encoded, revision) = self.shared_answer(by, search, count_max, encoding).await;
        Answer::new(encoded, revision)
    }

    /// Returns an answer, and the last revision at which it is known to be right.
    async fn shared_answer(
        &self,
        by: &Caller,
        search: Search,
        count_max: usize,
        encoding: &Arc<dyn AnswerEncoding>,
    ) -> (Encoded, Revision) {
        let question = Question::new(search.tenant().clone(), search.filter().clone());
        let known = self.answers().open(&question);
        let present = known.update(&self.running(by).replica, &question);
        let shared = known.shared(encoding, count_max);
        let turn = match shared.next(&known.unchanged, present).await {
            Next::Ready(encoded, revision) => {
                self.counters().answers.shared.inc();
                return (encoded, revision);
            }
            Next::Encode(turn) => turn,
        };
        let epoch = present.epoch;
        let encoded = match self.find_all(by, search, count_max, |_| true).await {
            Some((found, at)) => {
                let (body, is_open) = self.encode_answer(encoding, found, at).await;
                Encoded { epoch, at, body, is_open }
            }
            None => Encoded { epoch, at: present.up_to, body: None, is_open: false },
        };
        let at = encoded.at;
        match self.answers().share(&encoded) {
            Some(kept) => {
                turn.finish(kept.clone());
                (kept, at)
            }
            // There is no room for it, so only this caller gets it.
            None => (encoded, at),
        }
    }

    /// Encodes an answer. Also returns whether all named clients of the tenant may see it.
    async fn encode_answer(
        &self,
        encoding: &Arc<dyn AnswerEncoding>,
        found: Vec<InstanceView>,
        revision: Revision,
    ) -> (Option<Bytes>, bool) {
        self.counters().answers.encoded.inc();
        let (encoding, is_short) = (encoding.clone(), found.len() <= ENCODED_HERE_MAX);
        let encode = move || {
            let is_open = found.iter().all(|view| Viewer::Unnamed.sees(&view.instance));
            (encoding.encode(&found, revision), is_open)
        };
        if is_short {
            return encode();
        }
        // A long list takes many milliseconds, so it is encoded apart from the threads that answer clients.
        match tokio::task::spawn_blocking(encode).await {
            Ok(encoded) => encoded,
            Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
        }
    }
}
