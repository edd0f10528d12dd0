//! Starts a directory by task: rules 18 and 24.

use std::sync::Arc;
use std::time::Duration;

use rollcall_api::Problem;
use serde_json::json;
use tokio::sync::watch;

use super::cache_file::CacheFile;
use super::follow::State;
use super::replicas::{BestMatch, Followed};
use super::{Directory, DirectoryBuilder};
use crate::error::{Error, with_sources};
use crate::query::{DiscoverQuery, Federated};

const NOBODY_FITS: &str = "nobody_fits";

/// Pauses between searches. A provider often starts a moment after its caller, but may also never come.
const SEARCH_PAUSE_MIN: Duration = Duration::from_millis(200);
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(3);

impl DirectoryBuilder {
    /// See [`Directory::start_for`]. The filters apply to the search and to the directory.
    ///
    /// # Errors
    /// The same. If no node answers, the match in the cache file stands in.
    pub async fn start_for(self, task: &str) -> Result<Directory, Error> {
        let file = self.file(&json!(task));
        let best = self.best_match(task, file.as_ref()).await?;
        Ok(self.follow(Followed::Provider(best)).start_with(file))
    }

    /// See [`Directory::start_waiting_for`]. Give filters if another agent may fit the task before the right one runs.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start_waiting_for(self, task: &str) -> Directory {
        let file = self.file(&json!(task));
        let task = task.to_owned();
        self.spawn(file, |builder, file, age, sender| async move {
            let best = builder.until_matched(&task, file.as_ref(), &sender).await;
            builder.follow(Followed::Provider(best)).keep_current(file, age, sender).await;
        })
    }

    /// Goes on after a refusal too, because the token may not be valid yet.
    async fn until_matched(
        &self,
        task: &str,
        file: Option<&Arc<CacheFile>>,
        sender: &watch::Sender<State>,
    ) -> BestMatch {
        let mut pause = SEARCH_PAUSE_MIN;
        let mut logged = String::new();
        loop {
            let error = match self.best_match(task, file).await {
                Ok(best) => return best,
                Err(error) => error,
            };
            let nobody_fits = error.code() == Some(NOBODY_FITS);
            let may_change = nobody_fits || error.is_transient();
            let wait = pause.mul_f64(rand::random_range(0.5..=1.0)).max(error.retry_after());
            let reason = with_sources(&error);
            if reason != logged {
                match may_change {
                    true => tracing::warn!(task, error = reason, "a directory is empty until an agent fits its task"),
                    false => tracing::error!(task, error = reason, "a directory was refused, and keeps trying"),
                }
                logged = reason;
                sender.send_modify(|state| {
                    // A node has said that there is no instance, so calls need not wait.
                    state.is_ready = nobody_fits;
                    state.error = Some(Arc::new(error));
                });
            }
            tokio::time::sleep(wait).await;
            pause = (pause * 2).min(SEARCH_PAUSE_MAX);
        }
    }

    async fn best_match(&self, task: &str, file: Option<&Arc<CacheFile>>) -> Result<BestMatch, Error> {
        let found = self.search(task).await;
        let Some(file) = file else { return found };
        self.or_saved(found, Arc::clone(file)).await.inspect(|best| file.keep_best_match(best))
    }

    async fn search(&self, task: &str) -> Result<BestMatch, Error> {
        let federated = if self.query.federated { Federated::Copy } else { Federated::No };
        let query = DiscoverQuery { limit: Some(1), federated, ..self.query.filters.clone().into() };
        let detail = match self.client.instances_for(task, &query).await?.services.into_iter().next() {
            Some(found) if !found.weak => {
                let skill = found.matched_skills.iter().flatten().next().cloned();
                return Ok(BestMatch { instance: found, skill });
            }
            Some(weak) => format!("no instance fits the task: the best match, {}, is weak", weak.name),
            None => "no instance fits the task".to_owned(),
        };
        let (status, title, code) = (404, "Not Found".to_owned(), NOBODY_FITS.to_owned());
        Err(Error::Refused {
            status,
            problem: Box::new(Problem { status, title, code, detail, ..Problem::default() }),
        })
    }

    /// The file stands in for nodes that do not answer or know less, and never for one that says no.
    async fn or_saved(&self, found: Result<BestMatch, Error>, file: Arc<CacheFile>) -> Result<BestMatch, Error> {
        let error = found.as_ref().err();
        let is_denied = matches!(error.and_then(Error::status), Some(401 | 403));
        let nobody_fits = error.and_then(Error::code) == Some(NOBODY_FITS);
        let is_outage = !is_denied && error.is_some_and(Error::is_transient);
        let staleness = self.client.staleness().filter(|_| found.is_ok() || nobody_fits);
        if (is_outage || staleness.is_some())
            && let Some((saved, age)) = Arc::clone(&file).load_best_match().await
            && staleness.is_none_or(|staleness| age < staleness)
        {
            return Ok(saved);
        }
        if is_denied || nobody_fits {
            file.withdraw().await;
        }
        found
    }
}
