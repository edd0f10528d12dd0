//! Keeps the ages of the last backups over a restart. Otherwise a restart of all nodes at once would forget them.

use std::io;
use std::path::{Path, PathBuf};

use rollcall_replica::BackupReport;
use serde::{Deserialize, Serialize};

use crate::time::wall;

const FILE: &str = "last-backup.json";

/// Times by this node's wall clock, in ms since the Unix epoch.
#[derive(Debug, Serialize, Deserialize)]
struct SavedTimes {
    /// A recovered cluster has another id in the same directory, and begins with a backup.
    cluster: String,
    scheduled_at_ms: Option<u64>,
    made_at_ms: Option<u64>,
}

/// The file with the times, in the data directory.
pub(super) struct TimesFile {
    path: PathBuf,
    cluster: String,
    /// What the file says, with the ages at that moment.
    saved: BackupReport,
}

impl TimesFile {
    /// Reads the file. Without a readable file, no backup is known.
    pub(super) async fn open(data_dir: &Path, cluster: String) -> Self {
        let path = data_dir.join(FILE);
        let file = path.clone();
        let text = tokio::task::spawn_blocking(move || rollcall_text_file::read(&file)).await;
        let text = text.ok().and_then(Result::ok).unwrap_or_default();
        let times = serde_json::from_str::<SavedTimes>(&text).ok().filter(|times| times.cluster == cluster);
        let now = wall().0;
        // A time in the future is due to a wrong clock.
        let age = |at_ms: Option<u64>| now.checked_sub(at_ms?);
        let saved = times.map_or_else(BackupReport::default, |times| BackupReport {
            scheduled_age_ms: age(times.scheduled_at_ms),
            age_ms: age(times.made_at_ms),
            ..BackupReport::default()
        });
        Self { path, cluster, saved }
    }

    pub(super) fn saved(&self) -> BackupReport {
        self.saved
    }

    /// Writes the file if there was another backup since the last time.
    pub(super) async fn save(&mut self, known: BackupReport) -> io::Result<()> {
        // The age of the same backup only grows.
        let is_new =
            |known: Option<u64>, saved: Option<u64>| known.is_some() && saved.is_none_or(|age| known < Some(age));
        let is_news =
            is_new(known.scheduled_age_ms, self.saved.scheduled_age_ms) || is_new(known.age_ms, self.saved.age_ms);
        self.saved = known;
        if !is_news {
            return Ok(());
        }
        let now = wall().0;
        let at = |age_ms: Option<u64>| Some(now.saturating_sub(age_ms?));
        let (scheduled_at_ms, made_at_ms) = (at(known.scheduled_age_ms), at(known.age_ms));
        let times = SavedTimes { cluster: self.cluster.clone(), scheduled_at_ms, made_at_ms };
        tokio::fs::write(&self.path, serde_json::to_vec(&times)?).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ages_outlast_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let open = async |cluster: &str| TimesFile::open(dir.path(), cluster.to_owned()).await;
        let mut file = open("a").await;
        assert_eq!(file.saved(), BackupReport::default());
        let known =
            BackupReport { scheduled_age_ms: Some(5_000_000), age_ms: Some(70_000), ..BackupReport::default() };
        file.save(known).await.unwrap();
        let saved = open("a").await.saved();
        let grown =
            |saved: Option<u64>, age_ms: u64| saved.is_some_and(|saved| (age_ms..age_ms + 60_000).contains(&saved));
        assert!(grown(saved.scheduled_age_ms, 5_000_000) && grown(saved.age_ms, 70_000), "{saved:?}");
        assert_eq!(open("b").await.saved(), BackupReport::default(), "another cluster has no backup yet");

        // An older age is the same backup.
        std::fs::remove_file(dir.path().join(FILE)).unwrap();
        file.save(known.after(std::time::Duration::from_secs(5))).await.unwrap();
        assert!(!dir.path().join(FILE).exists());
        file.save(BackupReport { age_ms: Some(0), ..known }).await.unwrap();
        assert!(dir.path().join(FILE).exists());

        let future = SavedTimes { cluster: "a".to_owned(), scheduled_at_ms: Some(u64::MAX), made_at_ms: None };
        std::fs::write(dir.path().join(FILE), serde_json::to_vec(&future).unwrap()).unwrap();
        assert_eq!(open("a").await.saved(), BackupReport::default());
    }
}
