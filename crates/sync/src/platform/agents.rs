//! Reads the tools of MCP servers and the cards of A2A agents, once they are ready and then now and again.

use std::collections::HashMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use rollcall_client::api::Status;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::snapshot::Snapshot;
use crate::agent_reader::{AgentReader, Answer, Question};
use crate::reconciler::Host;

const READS_MAX: usize = 16;
const READ_INTERVAL: Duration = Duration::from_secs(60);

/// A container without a health check counts as ready before it listens. So the first failures are no news.
const QUIET_FAILURES: u32 = 5;

/// None if the last description still counts.
type Outcome = Result<Option<Answer>, String>;

struct Followed {
    question: Question,
    /// None while the agent is not ready.
    read_at: Option<Instant>,
    failures: u32,
    /// The digest of the description, unless the agent may have started again since.
    current: Option<u64>,
    description: Option<Rc<Answer>>,
}

pub(super) struct Agents<'h> {
    host: &'h dyn Host,
    /// By id.
    followed: HashMap<String, Followed>,
    /// By digest, because replicas say the same.
    shared: HashMap<u64, Weak<Answer>>,
    reads: JoinSet<(String, Question, Outcome)>,
    reader: Arc<AgentReader>,
}

impl<'h> Agents<'h> {
    pub(super) fn new(host: &'h dyn Host) -> Self {
        let reader = Arc::new(AgentReader::new(READ_INTERVAL));
        Self { host, followed: HashMap::new(), shared: HashMap::new(), reads: JoinSet::new(), reader }
    }

    pub(super) fn description(&self, id: &str) -> Option<Rc<Answer>> {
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
            let (reader, current) = (self.reader.clone(), followed.current);
            self.reads.spawn(async move {
                let answer = reader.read(&id, &question, current).await;
                (id, question, answer)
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
                    let what = question.agent.content();
                    self.host
                        .tell(&format!("cannot read the {what} of {id} at {}: {reason}; trying again", question.url));
                }
                false
            }
        }
    }
}
