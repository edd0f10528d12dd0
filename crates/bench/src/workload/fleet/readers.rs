//! Readers of every protocol. They neither decompress nor parse answers, because they share the cores with the nodes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hdrhistogram::Histogram;
use memchr::memmem;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use serde_json::{Map, json};
use tokio::time::{Instant, sleep};

use super::client::{Client, is_unavailable};
use super::population::{COMMON_SKILL, Kind, Population, words};
use super::questions::{QUESTIONS, Question, Request};
use crate::engine::{Done, Session};
use crate::envoy::receive_endpoints;
use crate::error::RequestError;
use crate::events::{self, EventStream, SHORT_EVENTS};
use crate::http::{Call, KeepBody, uri};
use crate::record::{chain, histogram, note};
use crate::report::Report;
use crate::workload::dns::{DnsServers, code_by_tcp, code_by_udp};
use crate::workload::locked;

const ZSTD: &[(&str, &str)] = &[("accept-encoding", "zstd")];
const GZIP: &[(&str, &str)] = &[("accept", "application/json"), ("accept-encoding", "gzip")];
const MCP: &[(&str, &str)] = &[("accept", "application/json, text/event-stream")];

/// Shorter than any `Retry-After`. Without it, quick refusals would keep the generator busy.
const FAILURE_PAUSE: Duration = Duration::from_millis(200);

/// The wait of Consul's blocking queries.
pub(super) const QUERY_WAIT: Duration = Duration::from_secs(60);

/// How a reader waits for the changes of a service.
#[derive(Clone, Copy)]
pub(super) enum Wait {
    Watch,
    /// A watch with short events, as the directories of the SDKs have it.
    Directory,
    BlockingQuery,
    Envoy,
}

pub(super) const WAITS: [(&str, Wait); 3] =
    [("native_watch", Wait::Watch), ("consul_blocking", Wait::BlockingQuery), ("envoy", Wait::Envoy)];

pub(super) const DIRECTORY: (&str, Wait) = ("native_directory", Wait::Directory);

#[derive(Default)]
struct Outcomes {
    answered: u64,
    /// The node was overloaded, or the answer too large.
    refused: u64,
    /// Timeouts, broken connections and ended streams.
    unanswered: u64,
    /// The first failure that no load explains.
    error: Option<String>,
    /// Of answers to readers that do not wait for changes.
    latency_us: Option<Histogram<u64>>,
}

/// What all readers share.
pub(super) struct Readers {
    pub(super) population: Arc<Population>,
    dns: DnsServers,
    questions: Vec<&'static Question>,
    /// The ids of instances with an A2A card that are never replaced.
    agents: Vec<String>,
    outcomes: Mutex<BTreeMap<&'static str, Outcomes>>,
    /// What all directories have received after their snapshots.
    directory_bytes: AtomicU64,
    directory_changes: AtomicU64,
}

impl Readers {
    pub(super) fn new(population: Arc<Population>, dns: DnsServers) -> Self {
        let questions = QUESTIONS.iter().filter(|question| !question.is_dns() || !dns.addresses.is_empty()).collect();
        let lasting = (0..population.services.len()).map(|slot| population.first_of(slot));
        let agents = lasting.filter(|first| first.service.kind == Kind::A2a).map(|first| first.id()).collect();
        Self {
            population,
            dns,
            questions,
            agents,
            outcomes: Mutex::default(),
            directory_bytes: 0.into(),
            directory_changes: 0.into(),
        }
    }

    /// The rate of all ordinary readers together.
    pub(super) fn questions_per_s(&self) -> f64 {
        self.questions.iter().map(|question| question.per_s(self.population.slots())).sum()
    }

    fn count(&self, name: &'static str, change: impl FnOnce(&mut Outcomes)) {
        change(locked(&self.outcomes).entry(name).or_default());
    }

    fn count_failure(&self, name: &'static str, error: &RequestError) {
        self.count(name, |outcomes| match error {
            RequestError::Refused { status: 413 | 429 | 500.., .. } => outcomes.refused += 1,
            _ if is_unavailable(error) => outcomes.unanswered += 1,
            _ => outcomes.error = outcomes.error.take().or_else(|| Some(chain(error))),
        });
    }

    pub(super) fn add_to_report(&self, mut report: Report) -> Report {
        let (all, mut each) = (locked(&self.outcomes), Map::new());
        for (name, Outcomes { answered, refused, unanswered, error, latency_us }) in all.iter() {
            let mut shown = json!({ "answered": answered, "refused": refused, "unanswered": unanswered });
            if let Some(latency_us) = latency_us {
                shown["latency_p90_us"] = latency_us.value_at_quantile(0.9).into();
            }
            each.insert((*name).to_owned(), shown);
            if let Some(error) = error {
                report.add_error(format!("{name}: {error}"));
            }
        }
        let sum = |of: fn(&Outcomes) -> u64| all.values().map(of).sum::<u64>();
        let reads = json!({
            "answered": sum(|one| one.answered), "refused": sum(|one| one.refused),
            "unanswered": sum(|one| one.unanswered),
        });
        let (bytes, changes) =
            (self.directory_bytes.load(Ordering::Relaxed), self.directory_changes.load(Ordering::Relaxed));
        let change_bytes = bytes.checked_div(changes);
        report.with_extra(json!({ "readers": each, "reads": reads, "directory_bytes_per_change": change_bytes }))
    }
}

pub(super) struct Reader {
    pub(super) readers: Arc<Readers>,
    pub(super) client: Client,
    pub(super) random: SmallRng,
    /// A greedy reader chooses services by their size, and an ordinary one chooses each equally often.
    pub(super) greedy: bool,
}

impl Reader {
    fn service(&mut self) -> String {
        let population = &self.readers.population;
        let slots = if self.greedy { population.slots() } else { population.services.len() };
        population.first_of(self.random.random_range(0..slots)).service.name.clone()
    }

    fn fill_in(&mut self, text: &str) -> String {
        let mut text = text.replace("SERVICE", &self.service()).replace("SKILL", COMMON_SKILL);
        if text.contains("WORDS") {
            // A plus separates words in a query string and in a task.
            text = text.replace("WORDS", &words(3, &mut self.random).replace(' ', "+"));
        }
        let agent = self.readers.agents.choose(&mut self.random).expect("a fleet has services of each kind");
        let number = self.random.random_range(0..self.readers.population.slots());
        text.replace("AGENT", agent).replace("NUMBER", &number.to_string())
    }

    async fn send(&mut self, request: Request) -> Result<(), RequestError> {
        // MCP and DNS refuse in their own ways, which count as HTTP's 503 does.
        let refused = || RequestError::Refused { status: 503, code: String::new(), detail: String::new() };
        let call = match request {
            Request::Native(path) => Call::get(uri(self.fill_in(path))).with_headers(ZSTD),
            Request::Get(path) => Call::get(uri(self.fill_in(path))).with_headers(GZIP),
            Request::Post(path, body) => Call::post(uri(path.to_owned()), self.fill_in(body)).with_headers(GZIP),
            Request::Tool(name, arguments) => {
                let params = format!(r#"{{"name":"{name}","arguments":{}}}"#, self.fill_in(arguments));
                let body = format!(r#"{{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{params}}}"#);
                let call = Call::post(uri("/mcp".to_owned()), body).with_headers(MCP).keep(KeepBody::All);
                self.client.send(&call).await?;
                return memmem::find(self.client.connection.body(), br#""isError":false"#)
                    .map(drop)
                    .ok_or_else(refused);
            }
            Request::DnsByUdp | Request::DnsByTcp => {
                let (service, dns) = (self.service(), &self.readers.dns);
                let server =
                    *dns.addresses.choose(&mut self.random).expect("without a server, no question is for DNS");
                let code = match request {
                    Request::DnsByUdp => code_by_udp(server, &dns.name_of(&service)).await?,
                    _ => code_by_tcp(server, &dns.name_of(&service), self.client.timeout).await?,
                };
                return match code {
                    0 => Ok(()),
                    // SERVFAIL and REFUSED.
                    2 | 5 => Err(refused()),
                    _ => Err(RequestError::Unexpected { what: format!("code {code} for {}", dns.name_of(&service)) }),
                };
            }
        };
        self.client.send(&call).await
    }

    /// Returns whether the question was answered.
    async fn ask(&mut self, question: &Question) -> bool {
        let started = Instant::now();
        let result = self.send(question.request).await;
        match &result {
            Ok(()) => self.readers.count(question.name, |outcomes| {
                outcomes.answered += 1;
                note(outcomes.latency_us.get_or_insert_with(histogram), started.elapsed());
            }),
            Err(error) => self.readers.count_failure(question.name, error),
        }
        result.is_ok()
    }

    /// So that even a short run has the rare questions.
    pub(super) async fn ask_each_once(mut self) {
        for question in self.readers.questions.clone() {
            self.ask(question).await;
        }
    }

    /// Asks one random question after another. So most such readers wait for what costs the nodes most, and cheap
    /// questions do not keep the generator busy.
    pub(super) async fn ask_forever(mut self) {
        loop {
            let question = *self.readers.questions.choose(&mut self.random).expect("there are questions");
            if !self.ask(question).await {
                sleep(FAILURE_PAUSE).await;
            }
        }
    }

    /// Follows a random service.
    pub(super) async fn wait_forever(mut self, wait: (&'static str, Wait)) {
        let service = self.service();
        self.follow_forever(wait, service).await;
    }

    /// Follows one service, at another node after each failure.
    pub(super) async fn follow_forever(mut self, (name, wait): (&'static str, Wait), service: String) {
        let readers = self.readers.clone();
        loop {
            match self.follow(wait, &service, || readers.count(name, |outcomes| outcomes.answered += 1)).await {
                // A node may end a stream, such as one that is too slow.
                Err(RequestError::Unexpected { .. }) => readers.count(name, |outcomes| outcomes.unanswered += 1),
                Err(error) => readers.count_failure(name, &error),
            }
            self.client.change_node();
            sleep(FAILURE_PAUSE).await;
        }
    }

    async fn follow(
        &mut self,
        wait: Wait,
        service: &str,
        answered: impl Fn() + Send + Sync,
    ) -> Result<Infallible, RequestError> {
        let Client { connection, timeout, .. } = &mut self.client;
        match wait {
            Wait::BlockingQuery => {
                let (wait_s, mut index) = (QUERY_WAIT.as_secs(), 0);
                loop {
                    let query = format!("index={index}&wait={wait_s}s&filter=Service.Meta.zone==a");
                    let call = Call::get(uri(format!("/v1/health/service/{service}?{query}")));
                    connection.send(&call.with_headers(GZIP)).await?;
                    index = connection.consul_index()?;
                    answered();
                }
            }
            Wait::Watch => {
                let timeout = *timeout;
                let mut events = EventStream::open(self.client.node(), timeout, &format!("name={service}")).await?;
                answered();
                loop {
                    events.next(|_| answered()).await?;
                }
            }
            Wait::Directory => {
                let timeout = *timeout;
                let filter = format!("name={service}");
                let mut stream = EventStream::open_with(self.client.node(), timeout, &filter, SHORT_EVENTS).await?;
                answered();
                loop {
                    let bytes_before = stream.received_bytes;
                    let mut changes = 0;
                    stream.next(|event| changes += u64::from(event.kind == events::Kind::Change)).await?;
                    self.readers.directory_changes.fetch_add(changes, Ordering::Relaxed);
                    self.readers.directory_bytes.fetch_add(stream.received_bytes - bytes_before, Ordering::Relaxed);
                }
            }
            Wait::Envoy => receive_endpoints(&self.client.node(), service, |_| answered()).await,
        }
    }
}

/// Asks for many ordinary clients, each question at its own rate.
impl Session for Reader {
    type Error = Infallible;

    async fn operate(&mut self, _number: u64) -> Result<Done, Infallible> {
        let question = self.readers.questions.choose_weighted(&mut self.random, |question| question.per_s(1));
        let question = *question.expect("each question has a rate");
        Ok(Done::items(self.ask(question).await.into()))
    }
}
