//! Registers what a platform runs. A new source implements [`Platform`], and needs nothing else.
//!
//! The platform is followed all the time, also without the lock and while Rollcall is down. So a process that takes
//! over knows at once what runs.
//!
//! Read in this order: `snapshot`, `workload`, `source`, `siblings`, `standby`, `shutdown`, `agents`, `keys`.

mod agents;
pub(crate) mod keys;
mod shutdown;
mod siblings;
pub(crate) mod snapshot;
mod source;
mod standby;
pub(crate) mod workload;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use rollcall_client::Client;
use rollcall_client::api::{Address, Host as UrlHost};
use tokio::sync::watch;

use crate::copies::Copies;
use crate::error::Error;
use crate::lock::{Lock, RELEASE_TIMEOUT, WAITING};
use crate::plan::Caution;
use crate::reconciler::{Host, Reconciler, Registry, Target, Task, patiently, remove_all, report_steps};
pub use snapshot::Snapshot;
use source::Originals;
use standby::Standby;
use workload::WorkloadForm;

/// After this time without an answer, a platform counts as down.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

pub trait Platform {
    /// The first part of marks and ids.
    fn kind(&self) -> &'static str;

    /// The flags that decide what is registered, as typed but in a fixed order. Only a process with the same is a standby.
    fn selection(&self) -> String;

    /// Whether the instances run on this machine, so that its shutdown ends them.
    fn is_local(&self) -> bool;

    /// Publishes everything that should be registered, once all of it is known and again after each change. Must fail
    /// soon if the platform stops answering. It is called again after a transient error.
    fn follow<'a>(&'a mut self, publish: &'a dyn Fn(Snapshot)) -> LocalBoxFuture<'a, Result<Infallible, Error>>;
}

pub struct Options {
    /// The name of this cluster, engine or machine.
    pub source: String,
    /// How long a copy stays after its last renewal.
    pub keep: Duration,
}

/// Does a task with the copies of a platform.
///
/// # Errors
/// See [`Task`].
pub async fn run(
    client: &Client,
    platform: &mut dyn Platform,
    Options { source, keep }: &Options,
    host: &dyn Host,
    task: Task<'_>,
) -> Result<(), Error> {
    let (origin, keep) = (&format!("{}:{source}", platform.kind()), *keep);
    let lock = Lock::new(client, origin, &Registry::Rollcall.to_string(), keep);
    let copies = |client, identity| Copies::new(WorkloadForm { origin, identity }, client, origin, keep, host);
    let ((sender, snapshots), told) = (watch::channel(None), RefCell::new(BTreeSet::new()));
    let publish = |mut snapshot: Snapshot| {
        let notes = snapshot.take_notes();
        notes.difference(&told.borrow()).for_each(|note| host.tell(note));
        told.replace(notes);
        lock.state().forget_failure();
        lock.state().report.address.clone_from(&snapshot.host);
        sender.send_replace(Some(Rc::new(snapshot)));
    };
    let mut originals = Originals::new(snapshots, origin, keep, host);
    match task {
        Task::Remove => {
            lock.acquire("").await?;
            remove_all(&copies(client.clone(), None), origin, &lock, host).await
        }
        Task::Compare => {
            let identity = tokio::select! {
                biased;
                identity = originals.begin() => identity,
                Err(error) = platform.follow(&publish) => return Err(error),
            };
            report_steps(&mut originals, &copies(client.clone(), identity), origin, host).await?;
            originals.check_files()
        }
        Task::Copy { shutdown } => {
            let (notice, is_local) = (Lock::new(client, origin, WAITING, keep), platform.is_local());
            lock.state().report.selection = Some(platform.selection());
            let mut standby = Standby::new(origin, keep, &lock, &notice);
            let following = patiently(host, async || {
                let ended = platform.follow(&publish).await;
                sender.send_replace(None);
                ended.inspect_err(|error| lock.note_failure(error))
            });
            let copying = async {
                loop {
                    let identity = patiently(host, async || standby.acquire(&mut originals).await).await?;
                    let copies = copies(lock.client().with_timeout(client.timeout()), identity);
                    Reconciler::new(copies, origin, keep, &lock, &mut Caution::default(), host)
                        .run(&mut originals)
                        .await?;
                }
            };
            let ended = tokio::select! {
                Err(error) = following => Err(error),
                ended = copying => ended,
                () = shutdown => Ok(()),
            };
            if let Some(identity) = originals.identity().filter(|_| ended.is_ok() && is_local && lock.check().is_ok())
            {
                shutdown::leave(&copies(lock.client(), Some(identity)), host).await;
            }
            tokio::join!(lock.end(&ended), notice.release());
            // It may have failed before it got the lock. A mistyped first attempt has no copies, and alerts nobody.
            let alert = async {
                if ended.is_err() && copies(lock.client(), None).entries().await.is_ok_and(|all| !all.is_empty()) {
                    lock.show_failure().await;
                }
            };
            let _ = tokio::time::timeout(RELEASE_TIMEOUT, alert).await;
            ended
        }
    }
}

/// Waits a limited time for a platform's answer.
pub(crate) async fn in_time<T>(action: &str, request: impl Future<Output = T>) -> Result<T, Error> {
    tokio::time::timeout(ANSWER_TIMEOUT, request).await.map_err(|_| Error::Platform {
        action: action.to_owned(),
        reason: format!("no answer within {} s", ANSWER_TIMEOUT.as_secs()),
    })
}

/// Parses the address of a machine.
///
/// # Errors
/// With the rule that the text breaks.
pub fn parse_host(text: &str) -> Result<UrlHost, &'static str> {
    let host = match text.trim_matches(['[', ']']).parse() {
        Ok(ip) => Some(UrlHost::Ip(ip)),
        Err(_) if text.contains([':', '/', '\\', '?', '#', '@']) => None,
        Err(_) => Address::parse(&format!("http://{text}")).map(|address| address.host),
    };
    host.filter(UrlHost::is_usable).ok_or("must be the IP address or the name of one host, without a port")
}
