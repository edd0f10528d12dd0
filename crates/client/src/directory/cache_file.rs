//! The file in which a directory keeps its last state: a line of JSON that describes it, and one with the instances.

use std::collections::HashMap;
use std::fmt;
use std::fs::{self, OpenOptions};
use std::hash::BuildHasher;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use aws_lc_rs::digest::{self, SHA256};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rollcall_api::{Instance, SharedList};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::follow::State;
use super::replicas::BestMatch;
use crate::client::Client;

/// Between two writes.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// So a large directory that changes all the time spends at most a tenth of the time on its file.
const PAUSE_PER_WRITE_TIME: u32 = 9;

/// The file is written so often even without a change. Otherwise that of a quiet registry would look old.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Enough for 500 instances of the largest size, or for 250,000 usual ones.
const FILE_BYTES_MAX: usize = 256 << 20;

#[derive(Serialize, Deserialize)]
struct Header {
    filters_sha256: String,
    tenant: Option<String>,
    token_sha256: Option<String>,
    instances_sha256: String,
    current_at: SystemTime,
    /// For a directory by task. The instances cannot stand for it, because there may be none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    best_match: Option<BestMatch>,
}

pub(super) struct CacheFile {
    path: PathBuf,
    client: Client,
    filters_sha256: String,
    best_match: OnceLock<BestMatch>,
    /// So that a full disk causes one warning.
    is_failing: AtomicBool,
}

fn sha256(text: &str) -> String {
    BASE64_STANDARD.encode(digest::digest(&SHA256, text.as_bytes()))
}

impl CacheFile {
    pub(super) fn new(path: PathBuf, client: Client, filters: &Value) -> Self {
        // The program may change its directory.
        let path = std::path::absolute(&path).unwrap_or(path);
        Self {
            path,
            client,
            filters_sha256: sha256(&filters.to_string()),
            best_match: OnceLock::new(),
            is_failing: AtomicBool::new(false),
        }
    }

    /// A file stands for all its tokens, but only if the tenant does not depend on them.
    fn token_sha256(&self) -> Option<String> {
        let token = self.client.token()?;
        Some(match token.path().filter(|_| self.client.tenant().is_some()) {
            Some(path) => sha256(&format!("file {}", path.display())),
            None => sha256(&token.current()),
        })
    }

    /// The instances, and when they were current.
    pub(super) async fn load(self: Arc<Self>) -> Option<(Vec<Instance>, SystemTime)> {
        self.read_or_warn().await.map(|(header, services)| (services, header.current_at))
    }

    /// Warns if there is a file that this directory cannot use.
    async fn read_or_warn(self: Arc<Self>) -> Option<(Header, Vec<Instance>)> {
        let load = move || match self.read() {
            Ok(content) => Some(content),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(path = %self.path.display(), %error, "a directory ignores its cache file");
                None
            }
        };
        spawn_blocking(load).await.ok()?
    }

    /// The saved match of a task, and the age of the file.
    pub(super) async fn load_best_match(self: Arc<Self>) -> Option<(BestMatch, Duration)> {
        let (header, _) = self.read_or_warn().await?;
        Some((header.best_match?, header.current_at.elapsed().unwrap_or(Duration::MAX)))
    }

    pub(super) fn keep_best_match(&self, best: &BestMatch) {
        self.best_match.get_or_init(|| best.clone());
    }

    /// Deletes the file if this directory could use it.
    pub(super) async fn withdraw(self: Arc<Self>) {
        self.save(State { is_denied: true, ..State::default() }).await;
    }

    fn read(&self) -> io::Result<(Header, Vec<Instance>)> {
        refuse_special_file(&self.path)?;
        let text = rollcall_text_file::read_within(&self.path, FILE_BYTES_MAX)?;
        let damaged = || io::Error::other("it is damaged");
        let (header, services) = text.split_once('\n').ok_or_else(damaged)?;
        let header: Header = serde_json::from_str(header).map_err(|_| damaged())?;
        let is_whole = header.instances_sha256 == sha256(services);
        let services = serde_json::Deserializer::from_str(services).deserialize_seq(SharingTools);
        let services = services.ok().filter(|_| is_whole).ok_or_else(damaged)?;
        let fault = if header.filters_sha256 != self.filters_sha256 {
            "it is of other filters"
        } else if header.tenant.as_deref() != self.client.tenant() {
            "it is of another tenant"
        } else if header.token_sha256 != self.token_sha256() {
            "it is of another token; if tokens rotate, give the client its tenant and a token file"
        } else {
            return Ok((header, services));
        };
        Err(io::Error::other(fault))
    }

    /// Saves each state until the directory has ended.
    pub(super) async fn keep(self: Arc<Self>, mut states: watch::Receiver<State>) {
        let mut saved = State::default();
        while !matches!(timeout(REFRESH_INTERVAL, states.changed()).await, Ok(Err(_))) {
            let state = states.borrow_and_update().clone();
            // A stale node can send a change without making the state any younger, so the time alone does not show it.
            let is_saved = Arc::ptr_eq(&state.view, &saved.view)
                && state.current_at == saved.current_at
                && state.is_denied == saved.is_denied;
            if !is_saved {
                saved = state.clone();
                let began = Instant::now();
                Arc::clone(&self).save(state).await;
                sleep(PAUSE_MIN.max(began.elapsed() * PAUSE_PER_WRITE_TIME)).await;
            }
        }
    }

    pub(super) async fn save(self: Arc<Self>, state: State) {
        let save = move || {
            let result = match state.current_at {
                _ if state.is_denied => self.remove_own(),
                Some(current_at) => self.write(&state.view.services(), current_at),
                None => return,
            };
            if let (false, Err(error)) = (self.is_failing.swap(result.is_err(), Ordering::Relaxed), result) {
                tracing::warn!(path = %self.path.display(), %error, "a directory cannot update its cache file");
            }
        };
        // This fails only while the program ends.
        let _ = spawn_blocking(save).await;
    }

    /// Otherwise a refused token would get the instances at a later start. The file of another token stays.
    fn remove_own(&self) -> io::Result<()> {
        if self.read().is_ok() { fs::remove_file(&self.path) } else { Ok(()) }
    }

    fn write(&self, services: &[Arc<Instance>], current_at: SystemTime) -> io::Result<()> {
        let services = serde_json::to_string(&Vec::from_iter(services.iter().map(|it| &**it)))?;
        let header = serde_json::to_string(&Header {
            filters_sha256: self.filters_sha256.clone(),
            tenant: self.client.tenant().map(str::to_owned),
            token_sha256: self.token_sha256(),
            instances_sha256: sha256(&services),
            current_at,
            best_match: self.best_match.get().cloned(),
        })?;
        let text = format!("{header}\n{services}");
        if text.len() > FILE_BYTES_MAX {
            let limit_mib = FILE_BYTES_MAX >> 20;
            return Err(io::Error::other(format!("it would be larger than the limit of {limit_mib} MiB")));
        }
        replace(&self.path, &text)
    }
}

/// Reads a list of instances. Equal tools are shared at once, so that the copies of all replicas never exist together.
struct SharingTools;

impl<'de> Visitor<'de> for SharingTools {
    type Value = Vec<Instance>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list of instances")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<Instance>, A::Error> {
        let mut instances = Vec::new();
        let mut tools_by_hash = HashMap::<u64, SharedList>::new();
        while let Some(mut instance) = list.next_element::<Instance>()? {
            let hash = tools_by_hash.hasher().hash_one(instance.capabilities.as_slice());
            let known = tools_by_hash.entry(hash).or_insert_with(|| instance.capabilities.clone());
            if *known == instance.capabilities {
                instance.capabilities = known.clone();
            }
            instances.push(instance);
        }
        Ok(instances)
    }
}

fn refuse_special_file(path: &Path) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(found) if !found.is_file() => Err(io::Error::other("it is not a regular file")),
        _ => Ok(()),
    }
}

/// Replaces a file in one step, also if several programs share it. Only its owner can read it.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    refuse_special_file(path)?;
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let (new, mut options) = (path.with_extension(format!("{:016x}.tmp", rand::random::<u64>())), OpenOptions::new());
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.write(true).create_new(true).open(&new)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.and_then(|()| fs::rename(&new, path)).inspect_err(|_| drop(fs::remove_file(&new)))
}

#[cfg(test)]
mod tests {
    use super::super::view::tests::service;
    use super::super::view::{Entry, View};
    use super::*;

    #[tokio::test]
    async fn replicas_from_the_file_share_equal_tools() {
        let folder = tempfile::tempdir().expect("a directory");
        let client = Client::builder().endpoint("127.0.0.1:1").build().expect("a client");
        let file = CacheFile::new(folder.path().join("web.json"), client, &Value::Null);
        let written = [("a", "add"), ("b", "subtract"), ("c", "add")].map(|(id, tool)| {
            let mut instance = service(id, 1, 1);
            instance.capabilities.push(tool.into());
            Arc::new(instance)
        });
        file.write(&written, SystemTime::now()).expect("it is written");
        let (_, read) = file.read().expect("it is read");
        assert!(read.iter().eq(written.iter().map(|instance| &**instance)));
        assert_eq!(read[0].capabilities.as_ptr(), read[2].capabilities.as_ptr());
    }

    /// All that a stale node sends was current at the same time.
    #[tokio::test]
    async fn change_is_saved_although_the_state_is_no_younger() {
        let folder = tempfile::tempdir().expect("a directory");
        let client = Client::builder().endpoint("127.0.0.1:1").build().expect("a client");
        let file = Arc::new(CacheFile::new(folder.path().join("web.json"), client, &Value::Null));
        let (sender, states) = watch::channel(State::default());
        tokio::spawn(Arc::clone(&file).keep(states));
        let current_at = Some(SystemTime::now());
        for id in ["first", "second"] {
            let view = Arc::new(View::new([Entry::new(service(id, 1, 1), None)], false));
            sender.send_replace(State { view, current_at, ..State::default() });
            let until_saved = async {
                while !file.read().is_ok_and(|(_, services)| services[0].id == id) {
                    tokio::task::yield_now().await;
                }
            };
            timeout(3 * REFRESH_INTERVAL, until_saved).await.expect("the state is saved");
        }
    }
}
