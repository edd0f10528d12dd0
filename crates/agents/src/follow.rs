//! Checks MCP servers again and again, with one session for each and few lists of their tools.
//!
//! - It keeps no tools. The caller says which list it has stored.
//! - What fails in a kept session says nothing about the server. Only a new session decides.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use url::Url;

use crate::exchange::Exchange;
use crate::session::{Pong, Session};
use crate::{Http, McpServer, ReadError, Transport, read_server};

/// Each takes about 2 KiB, and at most 40. Further servers get a session for each check.
const SERVERS_MAX: usize = 4_096;

/// A server can be replaced long before the `ttlMs` of its list has passed.
const LIST_AGE_MAX: Duration = Duration::from_secs(600);

/// Only a new session shows what a new client gets, but some servers keep a little of each one for ever.
const LISTS_PER_SESSION: u32 = 5;

/// From the start of a check. What is only good to know must not make a slow server fail.
const EXAMINE_WITHIN: Duration = Duration::from_secs(4);

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// One check of a server.
pub struct Visit<'a> {
    /// Must differ if the tenant, the URL or the headers do, so that no session serves another client.
    pub key: &'a str,
    pub http: &'a dyn Http,
    /// Ends the session after the last check.
    pub lasting_http: Arc<dyn Http>,
    pub url: &'a Url,
    pub transport: Option<Transport>,
    /// Stands for what the caller has stored. See [`Sessions::confirm`].
    pub stored: Option<u64>,
    /// For a list without `ttlMs`.
    pub list_after: Duration,
    /// If no further check comes.
    pub end_after: Duration,
}

#[derive(Default)]
pub struct Sessions(Mutex<HashMap<String, Kept>>);

struct Kept {
    progress: Progress,
    http: Arc<dyn Http>,
    url: Url,
    ends_at: Instant,
}

#[derive(Default)]
struct Progress {
    session: Option<Session>,
    /// Whether the caller's time ran out in the session. It may hang while the server works.
    has_hung: bool,
    /// Whether the server has room for only one session, which is then not kept.
    is_exclusive: bool,
    /// The last answer to a ping, if the server proved to work with it.
    usual_pong: Option<Pong>,
    list_at: Option<Instant>,
    confirmed: Option<u64>,
}

/// Keeps the progress of a check, also if its time runs out.
struct Checking<'a> {
    sessions: &'a Sessions,
    visit: &'a Visit<'a>,
    progress: Progress,
}

impl Drop for Checking<'_> {
    fn drop(&mut self) {
        let (Visit { key, lasting_http, url, end_after, .. }, progress) =
            (self.visit, std::mem::take(&mut self.progress));
        if progress.session.is_some() {
            let kept = Kept {
                progress,
                http: lasting_http.clone(),
                url: Url::clone(url),
                ends_at: Instant::now() + *end_after,
            };
            let mut all = self.sessions.0.lock();
            // Two checks of one server can overlap.
            if let Some(other) = all.insert((*key).to_owned(), kept) {
                all.insert(format!("{key} replaced"), Kept { ends_at: Instant::now(), ..other });
            }
        }
    }
}

impl Sessions {
    /// None if the server answers, and what the caller has stored still counts.
    pub async fn check(&self, visit: &Visit<'_>) -> Result<Option<McpServer>, ReadError> {
        let progress = {
            let mut all = self.0.lock();
            all.remove(visit.key).map(|kept| kept.progress).or((all.len() < SERVERS_MAX).then(Progress::default))
        };
        let Some(progress) = progress else {
            return read_server(visit.http, visit.url, visit.transport).await.map(Some);
        };
        let mut checking = Checking { sessions: self, visit, progress };
        checking.progress.check(visit).await
    }

    /// Says that what the caller has stored equals the last list. Until then, each check lists the tools.
    pub fn confirm(&self, key: &str, stored: u64) {
        if let Some(kept) = self.0.lock().get_mut(key) {
            kept.progress.confirmed = Some(stored);
        }
    }

    /// Ends the sessions of servers that are no longer checked, one at a time. Never returns.
    pub async fn end_unused(&self) {
        loop {
            let now = Instant::now();
            let unused = self.0.lock().extract_if(|_, kept| kept.ends_at <= now).next();
            match unused {
                Some((_, Kept { progress: Progress { session: Some(mut session), .. }, http, url, .. })) => {
                    session.end(&mut Exchange::new(&*http, &url)).await;
                    tokio::task::yield_now().await;
                }
                _ => tokio::time::sleep(SWEEP_INTERVAL).await,
            }
        }
    }
}

impl Progress {
    async fn check(&mut self, visit: &Visit<'_>) -> Result<Option<McpServer>, ReadError> {
        let (mut exchange, now) = (Exchange::new(visit.http, visit.url), Instant::now());
        let confirmed = self.confirmed.take().filter(|_| self.list_at.is_some_and(|at| now < at));
        let (has_hung, mut listed) = (std::mem::replace(&mut self.has_hung, true), None);
        let mut pong = self.usual_pong.take();
        let is_spent = |it: &Session| it.has_id() && now >= it.opened_at + visit.list_after * LISTS_PER_SESSION;
        if let Some(session) = self.session.as_mut().filter(|it| !has_hung && !is_spent(it)) {
            if confirmed.is_some() && confirmed == visit.stored {
                let usual = std::mem::replace(&mut pong, session.ping(&mut exchange).await);
                if pong.is_some_and(|it| it == Pong::Proper || pong == usual) {
                    (self.has_hung, self.confirmed, self.usual_pong) = (false, confirmed, pong);
                    return Ok(None);
                }
            // A lost session must not pass for a server that refuses the list because it has no tools.
            } else if session.has_id()
                && (session.announces_tools || session.ping(&mut exchange).await == Some(Pong::Proper))
            {
                listed = Some(session.list(&mut exchange).await)
                    .filter(|it| matches!(it, Ok(_) | Err(ReadError::TooLarge)));
            }
        }
        self.has_hung = false;
        let (server, ttl) = match listed {
            Some(listed) => listed,
            None => self.list_in_new_session(visit, now).await,
        }?;
        // The SDKs send 0 unless the server's author has chosen a time.
        let fresh = if ttl.is_zero() { visit.list_after } else { ttl.max(visit.list_after / 3).min(LIST_AGE_MAX) };
        (self.list_at, self.usual_pong) = (Some(now + fresh), pong);
        Ok(Some(server))
    }

    async fn list_in_new_session(
        &mut self,
        visit: &Visit<'_>,
        began: Instant,
    ) -> Result<(McpServer, Duration), ReadError> {
        let (mut exchange, mut is_known) = (Exchange::new(visit.http, visit.url), false);
        if let Some(mut last) = self.session.take() {
            last.end(&mut exchange).await;
            is_known = last.is_old();
            if !is_known && let Some(session) = last.stateless(&mut exchange).await {
                return self.session.insert(session).list(&mut exchange).await;
            }
        }
        let session = self.session.insert(Session::open(&mut exchange, visit.transport).await?);
        let listed = session.list(&mut exchange).await;
        let mut exchange = Exchange::new(visit.http, visit.url);
        if !is_known && session.is_old() {
            let examine = async {
                match session.stateless(&mut exchange).await {
                    Some(stateless) => std::mem::replace(session, stateless).end(&mut exchange).await,
                    None => self.is_exclusive = !session.admits_others(&mut exchange).await,
                }
            };
            let _ = timeout_at(began + EXAMINE_WITHIN, examine).await;
        }
        if self.is_exclusive {
            session.end(&mut exchange).await;
        }
        listed
    }
}
