//! Reads the tools or the card of the program of `rollcall run`, before its registration and then again and again.
//!
//! It reads at the address that callers get. So a server that refuses this host, or has another path, is never offered.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::time::Duration;

use rollcall_client::Reporter;
use rollcall_signature::statement::SIGNATURE;
use rollcall_sync::agent_reader::{Agent, AgentReader, Answer, ProbeHeaders, Question};
use serde_json::Value;
use tokio::time::{Instant, sleep};
use url::{Position, Url};

use super::register::parse_headers;
use crate::args::AgentFlags;
use crate::failure::Failure;
use crate::output::{note, printable};

/// Each read is a line in the program's access log.
const READ_INTERVAL: Duration = Duration::from_secs(10);

/// Pauses between the first reads. A program may open its port before it has its routes, and a deploy waits for it.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);

/// When the command first says why it still waits. Each further time is twice as late.
const FIRST_REMINDER: Duration = Duration::from_secs(2);

/// One lost answer is no news.
const FAILURES_TOLD: u32 = 2;

/// Where all official SDKs serve, or where their examples do.
const MCP_PATH: &str = "/mcp";

pub(super) struct RunningAgent {
    reader: AgentReader,
    question: Question,
    /// The digest of the last answer.
    known: Cell<Option<u64>>,
    /// Why the last attempt at the first read failed.
    obstacle: RefCell<Option<String>>,
}

impl RunningAgent {
    /// None without `--mcp` and `--a2a`. Gives the registration of an MCP server its path.
    pub(super) fn new(flags: AgentFlags, document: &mut Value) -> Result<Option<Self>, Failure> {
        let usage = |what: String| Failure::Usage { what };
        let (agent, path) = match (flags.mcp, flags.a2a) {
            (Some(path), _) => (Agent::Mcp, path),
            (_, Some(path)) => (Agent::A2a, path),
            (None, None) => return Ok(None),
        };
        let content = agent.content();
        if !document[SIGNATURE].is_null() {
            return Err(usage(format!("the file's signature cannot cover the program's {content}")));
        }
        let address = document["url"].as_str().and_then(|url| Url::parse(url).ok());
        let address = address.filter(|url| matches!(url.scheme(), "http" | "https"));
        let address =
            address.ok_or_else(|| usage(format!("to read the {content}, give --port, or an http(s) --url")))?;
        let default_path = (agent == Agent::Mcp && address.path() == "/").then_some(MCP_PATH);
        let url = path.as_deref().or(default_path).map_or_else(|| address.to_string(), |path| below(&address, path));
        // The endpoint of an A2A agent is in its card, where the node finds it.
        if agent == Agent::Mcp && url != address.as_str() {
            keep_checks_at(&address, document);
            document["url"] = url.as_str().into();
        }
        let headers = ProbeHeaders::from_json(parse_headers(&flags.headers)?.into());
        let headers = headers.map_err(|error| usage(format!("--header {error}")))?;
        Ok(Some(Self {
            reader: AgentReader::new(READ_INTERVAL),
            question: Question { url, agent, transport: None, headers },
            known: Cell::default(),
            obstacle: RefCell::default(),
        }))
    }

    /// Why the program is not registered yet, once a read has failed.
    pub(super) fn obstacle(&self) -> Option<String> {
        self.obstacle.borrow().clone()
    }

    /// Waits until the program has answered.
    pub(super) async fn first_answer(&self) -> Answer {
        let began = Instant::now();
        let mut reminder = FIRST_REMINDER;
        let mut pause = RETRY_PAUSE_MIN;
        loop {
            match self.read().await {
                Ok(Some(answer)) => return answer,
                Ok(None) => {}
                Err(obstacle) => {
                    if began.elapsed() >= reminder {
                        reminder *= 2;
                        note(&format!("not registered yet: {obstacle}"));
                    }
                    self.obstacle.replace(Some(obstacle));
                }
            }
            sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }

    /// Reports each change. A read that fails says nothing about the tools, so the instance keeps them.
    pub(super) async fn follow(&self, reporter: &Reporter) -> Infallible {
        let content = self.question.agent.content();
        let mut failures: u32 = 0;
        loop {
            sleep(READ_INTERVAL).await;
            match self.read().await {
                Ok(answer) => {
                    if std::mem::take(&mut failures) >= FAILURES_TOLD {
                        note(&format!("the program's {content} can be read again"));
                    }
                    if let Some(answer) = answer {
                        note(&format!("registering the program's changed {content}"));
                        reporter.set_description(answer.description);
                    }
                }
                Err(obstacle) => {
                    failures = failures.saturating_add(1);
                    if failures == FAILURES_TOLD {
                        note(&format!("the registration stays as it is: {obstacle}"));
                    }
                }
            }
        }
    }

    /// None if nothing has changed.
    async fn read(&self) -> Result<Option<Answer>, String> {
        let Question { url, agent, .. } = &self.question;
        let answer = self.reader.read("", &self.question, self.known.get()).await.map_err(|reason| {
            format!("cannot read the {} at {}: {reason}{}", agent.content(), printable(url), advice(*agent, &reason))
        })?;
        Ok(answer.filter(|answer| self.known.replace(Some(answer.digest)) != Some(answer.digest)))
    }
}

fn advice(agent: Agent, reason: &str) -> &'static str {
    match (reason.strip_prefix("HTTP code "), agent) {
        (Some("404" | "405"), Agent::Mcp) => "; give the server's path as `--mcp /PATH`",
        (Some("404"), Agent::A2a) => "; give the path of the agent or of its card as `--a2a /PATH`",
        (Some("401"), _) => "; give credentials by --header",
        (Some("403" | "421"), _) => {
            "; add this address to the server's allowed hosts, or give credentials by --header"
        }
        _ => "",
    }
}

/// Appends a path, which may have a query. Without one, the query of the address stays.
fn below(address: &Url, path: &str) -> String {
    let base = address[..Position::AfterPath].trim_end_matches('/');
    let query = if path.contains('?') { "" } else { &address[Position::AfterPath..Position::AfterQuery] };
    format!("{base}{path}{query}")
}

/// `--check /health` means a path below the address that the user gave, and not below the MCP server's own.
fn keep_checks_at(address: &Url, document: &mut Value) {
    let base = address[..Position::AfterPath].trim_end_matches('/');
    let checks: Vec<_> = match document.get_mut("checks") {
        Some(Value::Array(checks)) => checks.iter_mut().collect(),
        Some(Value::Object(checks)) => checks.values_mut().collect(),
        _ => Vec::new(),
    };
    for check in checks.into_iter().filter_map(Value::as_object_mut) {
        // The node names the fault of any other check.
        let path = check.get("path").and_then(Value::as_str).filter(|path| path.starts_with('/'));
        if let Some(url) = path.filter(|_| !check.contains_key("url")).map(|path| format!("{base}{path}")) {
            check.remove("path");
            check.insert("url".to_owned(), url.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn flags(mcp: Option<Option<&str>>, a2a: Option<Option<&str>>) -> AgentFlags {
        let owned = |flag: Option<Option<&str>>| flag.map(|path| path.map(str::to_owned));
        AgentFlags { mcp: owned(mcp), a2a: owned(a2a), headers: Vec::new() }
    }

    #[tokio::test]
    async fn path_is_that_of_the_flag_or_the_url_or_the_usual_one() {
        for (flags, given, read, registered) in [
            (flags(Some(None), None), "http://a:1", "http://a:1/mcp", "http://a:1/mcp"),
            (flags(Some(None), None), "http://a:1/rpc", "http://a:1/rpc", "http://a:1/rpc"),
            (flags(Some(Some("/")), None), "http://a:1", "http://a:1/", "http://a:1"),
            (flags(Some(Some("/sse")), None), "http://a/v1/?k=1", "http://a/v1/sse?k=1", "http://a/v1/sse?k=1"),
            (flags(None, Some(None)), "http://a:1", "http://a:1/", "http://a:1"),
            (flags(None, Some(Some("/card.json"))), "http://a:1", "http://a:1/card.json", "http://a:1"),
        ] {
            let mut document = json!({"url": given});
            let agent = RunningAgent::new(flags, &mut document).expect(given).expect("an agent");
            assert_eq!((agent.question.url.as_str(), &document["url"]), (read, &json!(registered)));
        }
    }
}
