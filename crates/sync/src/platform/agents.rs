//! Reads the tools of MCP servers and the cards of A2A agents, once they are ready and then now and again.

use std::collections::HashMap;
use std::rc::{Rc, Weak};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use reqwest::Url;
use rollcall_agents::{Body, ConnectionError, Http, McpServer, Sessions, Transport, Visit, card_content, read_card};
use rollcall_check::{Connector, LocalProber, ProbeHeaders};
use rollcall_client::api::{self, Status};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::snapshot::{Agent, Snapshot, digest};
use crate::error::causes;
use crate::reconciler::Host;

const READS_MAX: usize = 16;
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const READ_INTERVAL: Duration = Duration::from_secs(60);

/// A container without a health check counts as ready before it listens. So the first failures are no news.
const QUIET_FAILURES: u32 = 5;

/// As much as a node accepts.
const CARD_BYTES_MAX: usize = 256 << 10;

/// A workload must not lead this program to another address, or to a cloud's metadata service.
static PROBER: LazyLock<LocalProber> = LazyLock::new(LocalProber::default);

/// What an agent says about itself.
#[derive(Debug)]
pub(super) struct Description {
    /// For `POST /api/sources`.
    pub(super) body: Value,
    pub(super) digest: u64,
}

/// None if the last description still counts.
type Outcome = Result<Option<Description>, String>;

#[derive(Clone, PartialEq, Eq)]
struct Question {
    url: String,
    agent: Agent,
    transport: Option<Transport>,
    headers: ProbeHeaders,
}

struct Followed {
    question: Question,
    /// None while the agent is not ready.
    read_at: Option<Instant>,
    failures: u32,
    /// The digest of the description, unless the agent may have started again since.
    current: Option<u64>,
    description: Option<Rc<Description>>,
}

pub(super) struct Agents<'h> {
    host: &'h dyn Host,
    /// By id.
    followed: HashMap<String, Followed>,
    /// By digest, because replicas say the same.
    shared: HashMap<u64, Weak<Description>>,
    reads: JoinSet<(String, Question, Outcome)>,
    sessions: Arc<Sessions>,
    _ending_sessions: JoinSet<()>,
}

impl<'h> Agents<'h> {
    pub(super) fn new(host: &'h dyn Host) -> Self {
        let sessions = Arc::<Sessions>::default();
        let kept = sessions.clone();
        let ending = JoinSet::from_iter([async move { kept.end_unused().await }]);
        Self {
            host,
            followed: HashMap::new(),
            shared: HashMap::new(),
            reads: JoinSet::new(),
            sessions,
            _ending_sessions: ending,
        }
    }

    pub(super) fn description(&self, id: &str) -> Option<Rc<Description>> {
        self.followed.get(id)?.description.clone()
    }

    pub(super) fn follow(&mut self, snapshot: &Snapshot) {
        let mut before = std::mem::take(&mut self.followed);
        for (id, original) in &snapshot.originals {
            let Some(agent) = original.template.agent else { continue };
            let (transport, headers) = (original.template.transport, original.template.headers.clone());
            let question = Question { url: original.url.clone(), agent, transport, headers };
            let known = before.remove(id).filter(|known| known.question == question);
            let mut followed =
                known.unwrap_or(Followed { question, read_at: None, failures: 0, current: None, description: None });
            let is_ready = matches!(original.status, Status::Active | Status::Degraded);
            followed.read_at = is_ready.then(|| followed.read_at.unwrap_or_else(Instant::now));
            followed.current = followed.current.filter(|_| is_ready);
            self.followed.insert(id.clone(), followed);
        }
        self.shared.retain(|_, description| description.strong_count() > 0);
    }

    /// Waits until an agent says something new.
    pub(super) async fn changed(&mut self) {
        loop {
            let wake_at = self.start_reads();
            tokio::select! {
                Some(first) = self.reads.join_next() => {
                    let others = std::iter::from_fn(|| self.reads.try_join_next());
                    let answers: Vec<_> = others.chain([first]).flatten().collect();
                    if answers.into_iter().fold(false, |is_new, answer| self.take(answer) | is_new) {
                        return;
                    }
                }
                () = sleep_until(wake_at), if self.reads.len() < READS_MAX => {}
            }
        }
    }

    /// Returns when the next one is due.
    fn start_reads(&mut self) -> Instant {
        let now = Instant::now();
        while self.reads.len() < READS_MAX {
            let ready = self.followed.iter_mut().filter_map(|(id, it)| Some((it.read_at?, id, it)));
            let Some((due_at, id, followed)) = ready.min_by_key(|(due_at, ..)| *due_at) else { break };
            if now < due_at {
                return due_at;
            }
            followed.read_at = Some(now + READ_INTERVAL);
            let (id, question) = (id.clone(), followed.question.clone());
            let (sessions, current) = (self.sessions.clone(), followed.current);
            self.reads.spawn(async move {
                let answer = timeout(READ_TIMEOUT, read(&sessions, &id, &question, current)).await;
                (id, question, answer.unwrap_or_else(|_| Err("no answer in time".to_owned())))
            });
        }
        now + READ_INTERVAL
    }

    /// Returns whether the answer is news. After a failure, the agent keeps what it said last.
    fn take(&mut self, (id, question, answer): (String, Question, Outcome)) -> bool {
        let Some(followed) = self.followed.get_mut(&id).filter(|it| it.question == question) else { return false };
        match answer {
            Ok(None) => false,
            Ok(Some(new)) => {
                let digest = new.digest;
                let new = self.shared.get(&digest).and_then(Weak::upgrade).unwrap_or_else(|| Rc::new(new));
                self.shared.insert(digest, Rc::downgrade(&new));
                (followed.failures, followed.current) = (0, followed.read_at.map(|_| digest));
                followed.description.replace(new).is_none_or(|before| before.digest != digest)
            }
            Err(reason) => {
                followed.failures = followed.failures.saturating_add(1);
                let pause = (Duration::from_millis(500) * followed.failures).min(READ_INTERVAL);
                followed.read_at = followed.read_at.map(|_| Instant::now() + pause);
                if followed.failures == QUIET_FAILURES {
                    let what = if question.agent == Agent::Mcp { "tools" } else { "card" };
                    self.host
                        .tell(&format!("cannot read the {what} of {id} at {}: {reason}; trying again", question.url));
                }
                false
            }
        }
    }
}

async fn read(sessions: &Sessions, id: &str, question: &Question, stored: Option<u64>) -> Outcome {
    let url = Url::parse(&question.url).map_err(|error| error.to_string())?;
    let connector = PROBER.connector(url.as_str(), question.headers.clone(), READ_TIMEOUT).await;
    let server = Arc::new(Server(connector.map_err(|error| error.to_string())?));
    if question.agent == Agent::A2a {
        let card = read_card(&*server, &url, CARD_BYTES_MAX).await.map_err(|missing| causes(&missing.cause))?.text;
        let digest = digest(card_content(&card).unwrap_or_default());
        return Ok(Some(Description { body: json!({"a2a": String::from_utf8_lossy(&card)}), digest }));
    }
    let visit = Visit {
        key: &format!("{:?}", (id, &question.url, question.transport, digest(question.headers.to_text().into()))),
        http: &*server,
        lasting_http: server.clone(),
        url: &url,
        transport: question.transport,
        stored,
        list_after: READ_INTERVAL / 2,
        end_after: 2 * READ_INTERVAL,
    };
    let listed = sessions.check(&visit).await.map_err(|error| causes(&error))?;
    let Some(McpServer { transport, name, title, version, description, tools }) = listed else { return Ok(None) };
    // Some servers list their tools in another order each time.
    let mut digests: Vec<_> =
        tools.iter().map(|tool| digest(api::json::from_str(tool).unwrap_or_default())).collect();
    digests.sort_unstable();
    let mut server = json!({
        "transport": transport.as_str(), "name": name, "title": title, "version": version, "description": description,
    });
    let digest = digest(json!([server, digests]));
    sessions.confirm(visit.key, digest);
    server["tools"] = tools.into();
    Ok(Some(Description { body: json!({"mcp": server}), digest }))
}

struct Server(Connector);

impl Http for Server {
    fn send(&self, request: http::Request<Bytes>) -> BoxFuture<'_, Result<http::Response<Body>, ConnectionError>> {
        Box::pin(async move { Ok(self.0.send(request).await?) })
    }
}
