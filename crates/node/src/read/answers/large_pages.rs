//! Large pages that several clients ask for at once, as the callers of a service do when they start.
//!
//! Equal requests form a line, and the first builds the page. That page also answers each request that was in the line
//! when the search began, because it is as fresh as their own search would have been. So a crowd needs the memory of one
//! page, and none of its clients waits until others have read theirs. The node keeps no page once the line is empty.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rollcall_registry::Revision;
use tokio::time::{Instant, timeout_at};

use super::key::{AnswerKey, Fingerprint};
use super::memory::{HeldBody, NO_MEMORY};
use super::pages::SharedPage;
use super::question::Question;
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::read::view::Search;

/// The last page of a line, with the time at which its search began. Requests get the lock in the order of arrival.
type Line = tokio::sync::Mutex<Option<(Instant, Revision, HeldBody)>>;

#[derive(Default)]
pub(super) struct Lines(Mutex<HashMap<Fingerprint, Weak<Line>>>);

impl Lines {
    fn join(&self, key: Fingerprint) -> Arc<Line> {
        let mut lines = self.0.lock();
        lines.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            lines.retain(|_, line| line.strong_count() > 0);
            let line = Arc::default();
            lines.insert(key, Arc::downgrade(&line));
            line
        })
    }
}

impl Node {
    /// Like [`Self::build`], but shares the page with equal requests. `make` searches, and returns the revision and
    /// the body. `key` has everything on which they depend besides the search's tenant and filter. Call
    /// [`Self::wait_for`] first.
    pub async fn large_page<E: From<Error>, F: Future<Output = Result<(Revision, Vec<u8>), E>>>(
        &self,
        by: &Caller,
        search: &Search,
        key: AnswerKey,
        make: impl Fn() -> F,
    ) -> Result<SharedPage, E> {
        let asked_at = Instant::now();
        let line = self.answers().lines.join(key.and(Question::of(search).key).description);
        let mut last = timeout_at(by.deadline, line.lock()).await.map_err(|_| Error::Overloaded(NO_MEMORY))?;
        let memory = &self.answers().memory;
        let page = |revision, body| SharedPage { revision, body: memory.for_client(&by.context.request, body) };
        if let Some((_, revision, body)) = last.as_ref().filter(|(searched_at, ..)| *searched_at > asked_at) {
            self.counters().answers.shared_pages.inc();
            return Ok(page(*revision, body.clone()));
        }
        *last = None;
        let mut searched_at = asked_at;
        let attempt = || {
            searched_at = Instant::now();
            make()
        };
        let (made, reservation) = memory.build(by, attempt).await?;
        let (revision, text) = made?;
        let body =
            memory.hold(reservation, Some(by.tenant()), text.into()).map_err(|_| Error::Overloaded(NO_MEMORY))?;
        *last = Some((searched_at, revision, body.clone()));
        Ok(page(revision, body))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use futures_util::FutureExt;
    use rollcall_registry::{Filter, Viewer};
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn p8_p10_page_answers_only_earlier_requests_of_its_tenant() {
        let (node, searches, gate) = (Node::default(), AtomicU64::new(0), Semaphore::new(0));
        let make = || async {
            let number = searches.fetch_add(1, Ordering::Relaxed);
            drop(gate.acquire().await);
            Ok::<_, Error>((Revision(number), Vec::new()))
        };
        let ask = async |tenant| {
            let by = Caller::for_test(tenant, Viewer::All);
            node.large_page(&by, &by.search(Filter::default()), AnswerKey::new(&""), make).await.unwrap().revision.0
        };
        let mut requests = ["a", "a", "b", "a"].map(|tenant| Box::pin(ask(tenant)));
        assert!(requests.iter_mut().all(|request| request.now_or_never().is_none()));
        tokio::time::advance(Duration::from_millis(1)).await;
        gate.add_permits(2);
        let [first, second, other_tenant, third] = requests;
        assert_eq!([first.await, other_tenant.await, second.await], [0, 1, 2]);
        assert_eq!(tokio::join!(ask("a"), third), (3, 2));
    }
}
