//! Starts a directory by task: rule 18.

use std::sync::Arc;

use rollcall_api::Problem;
use serde_json::json;

use super::cache_file::CacheFile;
use super::replicas::{BestMatch, Followed};
use super::{Directory, DirectoryBuilder};
use crate::error::Error;
use crate::query::{DiscoverQuery, Federated};

const NOBODY_FITS: &str = "nobody_fits";

impl DirectoryBuilder {
    /// See [`Directory::start_for`]. The filters apply to the search and to the directory.
    ///
    /// # Errors
    /// The same. If no node answers, the match in the cache file stands in.
    pub async fn start_for(self, task: &str) -> Result<Directory, Error> {
        let file = self.file(&json!(task));
        let mut best = self.search(task).await;
        if let Some(file) = &file {
            best = self.or_saved(best, Arc::clone(file)).await.inspect(|best| file.keep_best_match(best));
        }
        Ok(self.follow(Followed::Provider(best?)).start_with(file))
    }

    async fn search(&self, task: &str) -> Result<BestMatch, Error> {
        let federated = if self.query.federated { Federated::Copy } else { Federated::No };
        let query = DiscoverQuery { limit: Some(1), federated, ..self.query.filters.clone().into() };
        let detail = match self.client.instances_for(task, &query).await?.services.into_iter().next() {
            Some(found) if !found.weak => {
                let skill = found.matched_skills.iter().flatten().next().cloned();
                return Ok(BestMatch { instance: found.into(), skill });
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
