//! Search by task: finds the instances that can do what a text says, the best first.
//!
//! Each tenant has an index of its distinct texts, which follows the history outside the state machine. A search first
//! brings it up to date, so it sees what a list would. A score depends only on texts that the caller may see (P10), and
//! not on the filter or on the number of replicas.
//!
//! Read in this order: `words`, `texts`, `index`, `fit`, `replicas`, `results`, `follow`, `room`, `kept`.

mod fit;
mod follow;
mod index;
mod kept;
mod replicas;
mod results;
mod room;
mod texts;
mod words;

use std::sync::Arc;

use rollcall_registry::query::LIMIT_MAX;
use rollcall_registry::{ForeignOrigin, Instance, InstanceId, InstanceView, Lookup, PeerName, Revision, Score};

use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::read::embeddings::WordsOnly;
use crate::read::pick::status_groups;
use crate::read::readers::{assert_measured, pause};
use crate::read::view::Search;
use fit::Fits;
pub(crate) use kept::TextIndexes;
use replicas::{Drawbacks, Excluded, relieves};
pub use replicas::{agent_key, take_turn};
use results::{Purpose, Results};
pub use texts::{DocumentReader, DocumentTexts, SkillTexts};

/// A few sentences. Each word costs a walk through its postings.
pub const TASK_BYTES_MAX: usize = 1_024;

/// How many instances one search returns.
pub const INSTANCES_MAX: usize = 100_000;

/// A relevance below this is a poor match.
pub const WEAK_BELOW: u8 = 30;

/// What to search for, and which results are wanted.
#[derive(Clone, Copy)]
pub struct Task<'a> {
    pub text: &'a str,
    pub limit: usize,
    /// Counting ends here, or at `limit` if that is more.
    pub count_max: usize,
    /// Repeats an earlier search, for its next page. The result is the same unless vectors, other clusters' instances
    /// or the tenant's settings for ranks have changed.
    pub at: Option<Revision>,
    /// Gives one result for instances with the same [`agent_key`]. The best of them take turns.
    pub groups_replicas: bool,
    /// The instances that the search [excludes](Search::excluding). No other agent takes the place of theirs.
    pub excluded: &'a [InstanceId],
    /// A condition that no filter can express.
    pub fits: Option<&'a (dyn Fn(&Instance) -> bool + Sync)>,
}

impl<'a> Task<'a> {
    pub fn new(text: &'a str, limit: usize) -> Self {
        Self { text, limit, count_max: usize::MAX, at: None, groups_replicas: false, excluded: &[], fits: None }
    }
}

/// An instance that fits a task.
#[derive(Clone, Debug)]
pub struct Relevant {
    pub view: InstanceView,
    /// Set if the instance belongs to another cluster.
    pub origin: Option<ForeignOrigin>,
    /// From 1 to 100. Only an exact name has 100.
    pub relevance: u8,
    /// The instance's rank, which does not depend on the task.
    pub score: Score,
    /// The capabilities that fit, the best first.
    pub skills: Arc<[Box<str>]>,
    /// How many instances this result stands for.
    pub replicas: usize,
}

impl Relevant {
    fn peer(&self) -> Option<&PeerName> {
        self.origin.as_ref().map(|origin| &origin.peer)
    }
}

#[derive(Clone, Debug)]
pub struct TaskResult {
    /// The best first. Equal ones are in the order of their ranks, then of their ids. Suspects come last.
    pub found: Vec<Relevant>,
    /// The number of all results, and of those among them that belong to other clusters.
    pub total: usize,
    pub foreign: usize,
    pub revision: Revision,
    /// None if the search went by meaning too.
    pub words_only: Option<WordsOnly>,
}

impl TaskResult {
    fn best_if_all_have_drawbacks(&self) -> Option<&Relevant> {
        let drawbacks = |one: &&Relevant| Drawbacks::of(&one.view.instance);
        if self.found.iter().any(|one| drawbacks(&one) == Drawbacks::default()) {
            return None;
        }
        self.found.iter().min_by_key(drawbacks)
    }

    /// Among a result and its replicas of the same rank, the one whose turn it is.
    pub async fn replica_in_turn<'a>(&'a self, of: &'a Relevant, turn: u64) -> &'a Relevant {
        let key = |one: &Relevant| agent_key(&one.view.instance, one.peer());
        let (agent, mut equals) = (key(of), Vec::new());
        for one in self.found.iter().filter(|one| one.score.total == of.score.total) {
            equals.extend((key(one) == agent).then_some(one));
            pause().await;
        }
        take_turn(equals, turn, |one| &one.view.instance).unwrap_or(of)
    }
}

impl Node {
    /// Finds the instances of a search that fit a task. The search's order and page do not count.
    pub async fn find_relevant(&self, by: &Caller, search: &Search, task: Task<'_>) -> Result<TaskResult, Error> {
        self.search_by_task(by, search, task, Purpose::List).await
    }

    /// Narrows a search to the selectable instances that share the best fit, for [`View::choose`](crate::View::choose).
    /// Returns these instances too.
    pub async fn narrow_to_task(
        &self,
        by: &Caller,
        mut search: Search,
        task: Task<'_>,
    ) -> Result<(Search, TaskResult), Error> {
        let mut selectable = search.clone();
        selectable.query.filter.statuses = status_groups(search.filter().statuses.clone()).concat();
        let task = Task { limit: LIMIT_MAX, groups_replicas: false, ..task };
        let mut result = self.search_by_task(by, &selectable, task, Purpose::Pick).await?;
        // In a deploy, the texts of the release that stops may fit a little better than those of its successor.
        while let Some(best) = result.best_if_all_have_drawbacks() {
            let fits = |it: &Instance| relieves(it, &best.view.instance) && task.fits.is_none_or(|fits| fits(it));
            let task = Task { fits: Some(&fits), ..task };
            let mut relief = self.search_by_task(by, &selectable, task, Purpose::Pick).await?;
            relief.found.retain(|one| one.peer() == best.peer() && !one.score.suspect);
            if relief.found.is_empty() {
                break;
            }
            result = relief;
        }
        let mut ids: Vec<_> = result.found.iter().map(|one| Lookup::Id(one.view.instance.id().into())).collect();
        // Round robin counts by the filter, which must not change with the ranks.
        ids.sort_unstable();
        search.query.filter.lookup = Some(Lookup::Any(ids));
        Ok((search, result))
    }

    async fn search_by_task(
        &self,
        by: &Caller,
        search: &Search,
        task: Task<'_>,
        purpose: Purpose,
    ) -> Result<TaskResult, Error> {
        assert_measured();
        let vector = match self.embeddings() {
            // To a model, "which agents are there?" is close to some agents by chance.
            Some(_) if !has_words(task.text) => Ok(None),
            Some(model) => model.task(&by.tenant, task.text).await.map(Some),
            None => Err(WordsOnly::NoModel),
        };
        let (failure, vector) = (vector.as_ref().err().copied(), vector.ok().flatten());
        let mut excluded = Excluded::find(self, by, search, task.excluded).await;
        let mut follower = self.lock_index(by).await?;
        let revision = self.seek_index(&mut follower, &self.running(by).replica, task.at).await?;
        excluded.note_removals(&follower.index);
        let fits = Fits::new(&follower.index, search, task.text, vector.as_ref()).await;
        let task = Task { limit: task.limit.min(INSTANCES_MAX), ..task };
        let mut results = Results::new(&follower.index, search, task, purpose);
        let found = results.collect(self, by, &fits, &excluded).await;
        let words_only = failure.or((vector.is_some() && fits.lacks_vectors).then_some(WordsOnly::VectorsMissing));
        Ok(TaskResult { found, total: results.total, foreign: results.foreign, revision, words_only })
    }
}

/// Whether a text has words to search for. Some questions consist of words that say nothing about an agent.
pub fn has_words(text: &str) -> bool {
    !words::terms(text, words::Side::Task).is_empty()
}
