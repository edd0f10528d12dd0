//! Asks labelled tasks as an agent does, by the MCP tool `find_agents`, and measures how often the answer is right.

mod files;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use hyper::{Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Finished, Operation, Run, Work, with_operation};
use crate::engine::{self, Load, Span};
use crate::error::{Error, RequestError};
use crate::http::{Call, Connection, KeepBody, uri};
use crate::metrics;
use crate::report::{Report, rounded};
use files::LabelledTask;

const RESULTS: usize = 5;
const MCP: &[(&str, &str)] = &[("accept", "application/json, text/event-stream")];

/// The agents of an interrupted run expire after this time.
const TTL_MS: u32 = 3_600_000;

/// A model that has made no vector for so long is not waited for.
const MODEL_PATIENCE: Duration = Duration::from_secs(60);
const MODEL_POLL: Duration = Duration::from_millis(250);

#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// Tasks with their right answers, as JSON, JSON Lines or CSV: `task`, and the name of an `agent` or a `tool`.
    /// If no such name is registered, as with `-`, nobody can do the task
    #[arg(long, value_name = "FILE")]
    tasks: PathBuf,
    /// Agents to register for this run, in the same formats: `name` and `description` [default: search those that are
    /// registered]
    #[arg(long, value_name = "FILE")]
    agents: Option<PathBuf>,
    /// Register the entries with the same value in this column as the skills of one agent
    #[arg(long, value_name = "COLUMN", requires = "agents")]
    group_by: Option<String>,
    /// Number of tasks to show whose first result is wrong
    #[arg(long, value_name = "N", default_value_t = 10)]
    misses: usize,
}

impl Work for Args {
    // A reader of one tenant may measure its searches.
    const NEEDS_STATUS: bool = false;

    async fn run(&self, run: &Run) -> Result<Finished, Error> {
        let tasks = files::tasks(&self.tasks)?;
        let cards = self.agents.as_deref().map(|path| files::cards(path, self.group_by.as_deref())).transpose()?;
        let (mut connection, mut ids) = (run.target.connect_any().await?, Vec::new());
        let report = async {
            for card in cards.iter().flatten() {
                let id = format!("search-{}-{:06}", run.name, ids.len());
                let call = Call::post(uri(format!("/a2a/agents?id={id}&ttl_ms={TTL_MS}")), card.to_string());
                let sent = connection.send(&call.expect(StatusCode::CREATED)).await;
                sent.map_err(|error| failed("register the agents")(about(&card["name"], &error)))?;
                ids.push(id);
            }
            self.measure(run, tasks).await
        }
        .await;
        let mut connection = run.target.connect_any().await?;
        for id in ids {
            let call = Call::new(Method::DELETE, uri(format!("/api/services/{id}")), "");
            connection.send(&call).await.map_err(failed("deregister the agents"))?;
        }
        Ok(run.finish(report?))
    }
}

impl Args {
    async fn measure(&self, run: &Run, tasks: Vec<LabelledTask>) -> Result<Report, Error> {
        let mut connection = run.target.connect_any().await?;
        // The first search of a tenant builds its index.
        find(&mut connection, "warm up").await.map_err(failed("search"))?;
        let vectors_missing = wait_for_vectors(&mut connection).await;
        let texts: Vec<_> = tasks.iter().map(|task| task.text.clone()).collect();
        let sessions = with_operation(vec![connection], |_| Ask { texts: texts.clone(), answers: BTreeMap::new() });
        let load =
            Load { title: "search", kinds: &["search"], span: Span::Count(tasks.len() as u64), rate_per_s: None };
        let (measured, mut sessions) = engine::run(&load, sessions, &run.processes).await;
        let session = sessions.pop().expect("the engine returns its sessions");
        let (mut connection, answers) = (session.connection, session.operation.answers);
        let names = registered_names(&mut connection).await.map_err(failed("list the agents"))?;
        let known: BTreeSet<_> = names.values().flatten().collect();
        let is_possible = |task: &LabelledTask| task.labels.iter().any(|label| known.contains(label));
        let possible = tasks.iter().filter(|task| is_possible(task)).count();

        // `right` and `impossible` say of each such answer whether it is confident.
        let (mut places, mut misses, mut right, mut impossible) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for (number, answer) in &answers {
            let (task, first) = (&tasks[*number], &answer["agents"][0]);
            let is_confident = first["score"].is_u64() && first["weak"] != true;
            let place = place(answer, &task.labels, &names);
            let is_miss = if is_possible(task) { place != Some(1) } else { is_confident };
            if is_miss && misses.len() < self.misses {
                let LabelledTask { text, labels } = task;
                misses.push(json!({ "task": text, "expected": labels, "first": first["name"], "place": place }));
            }
            places.extend(place);
            right.extend((place == Some(1)).then_some(is_confident));
            impossible.extend((!is_possible(task)).then_some(is_confident));
        }
        let share = |part: f64, all: usize| (all > 0).then(|| rounded(100.0 * part / all as f64, 1));
        let percent =
            |gain: fn(f64) -> f64| share(places.iter().fold(0.0, |sum, place| sum + gain(*place as f64)), possible);
        let confident =
            |all: &[bool]| share(all.iter().filter(|is_confident| **is_confident).count() as f64, all.len());
        let own = json!({ "tasks": tasks.len(), "group_by": self.group_by });
        Ok(run.report("search", own, &measured).with_extra(json!({
            "recall_at_1_percent": percent(|place| f64::from(place < 2.0)),
            "recall_at_5_percent": percent(|_| 1.0),
            "ndcg_at_5_percent": percent(|place| 1.0 / (place + 1.0).log2()),
            "right_and_confident_percent": confident(&right),
            "tasks_nobody_can_do": tasks.len() - possible,
            "false_confidence_percent": confident(&impossible),
            "searches_by_meaning": answers.values().filter(|answer| answer["search"]["by"] == "meaning").count(),
            "vectors_missing": vectors_missing,
            "misses": misses,
        })))
    }
}

fn failed(action: &'static str) -> impl Fn(RequestError) -> Error {
    move |source| Error::Request { action, source }
}

fn about(subject: &Value, error: &RequestError) -> RequestError {
    RequestError::Unexpected { what: format!("{subject}: {}", crate::record::chain(error)) }
}

async fn json_of(connection: &mut Connection, call: Call) -> Result<Value, RequestError> {
    connection.send(&call.keep(KeepBody::All)).await?;
    serde_json::from_slice(connection.body())
        .map_err(|error| RequestError::Unexpected { what: format!("the answer is not JSON: {error}") })
}

async fn find(connection: &mut Connection, task: &str) -> Result<Value, RequestError> {
    let params = json!({ "name": "find_agents", "arguments": { "task": task, "limit": RESULTS } });
    let body = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params }).to_string();
    let answer = json_of(connection, Call::post(uri("/mcp".to_owned()), body).with_headers(MCP)).await?;
    answer.pointer("/result/structuredContent").cloned().ok_or_else(|| {
        let reason = answer.pointer("/result/content/0/text").unwrap_or(&answer);
        RequestError::Unexpected { what: format!("`{task:.60}`: {reason}") }
    })
}

/// Returns how many vectors the node still lacks. None if it does not tell this client.
async fn wait_for_vectors(connection: &mut Connection) -> Option<u64> {
    let mut least = (u64::MAX, Instant::now());
    loop {
        let missing = metrics::read(connection, "rollcall_embeddings_missing").await.ok()??;
        least = least.min((missing, Instant::now()));
        if missing == 0 || least.1.elapsed() > MODEL_PATIENCE {
            return Some(missing);
        }
        sleep(MODEL_POLL).await;
    }
}

struct Ask {
    texts: Vec<String>,
    answers: BTreeMap<usize, Value>,
}

impl Operation for Ask {
    async fn operate(&mut self, connection: &mut Connection, number: u64) -> Result<u64, RequestError> {
        self.answers.insert(number as usize, find(connection, &self.texts[number as usize]).await?);
        Ok(1)
    }
}

/// By id: all that a label may call the agent.
type Names = BTreeMap<String, Vec<String>>;

/// Reads the native API, because `find_agents` shortens names and lists of skills.
async fn registered_names(connection: &mut Connection) -> Result<Names, RequestError> {
    let (mut all, mut cursor) = (Names::new(), String::new());
    loop {
        let page = json_of(connection, Call::get(uri(format!("/api/services?limit=1000{cursor}")))).await?;
        for agent in page["services"].as_array().into_iter().flatten() {
            let skills = agent["capabilities"].as_array().into_iter().flatten();
            let skills = skills.map(|skill| skill.get("capability_name").unwrap_or(skill));
            let names = skills.chain([&agent["id"], &agent["name"]]).filter_map(Value::as_str);
            all.insert(agent["id"].as_str().unwrap_or_default().to_owned(), names.map(str::to_owned).collect());
        }
        let Some(next) = page["next_cursor"].as_str() else { return Ok(all) };
        cursor = format!("&cursor={}", utf8_percent_encode(next, NON_ALPHANUMERIC));
    }
}

/// The place of the first right result, from 1.
fn place(answer: &Value, labels: &[String], names: &Names) -> Option<usize> {
    let mut found = answer["agents"].as_array()?.iter().map(|agent| names.get(agent["id"].as_str()?));
    Some(found.position(|names| names.is_some_and(|names| labels.iter().any(|label| names.contains(label))))? + 1)
}
