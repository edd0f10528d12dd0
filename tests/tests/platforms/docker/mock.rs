//! A mock of the engine, for the ends of containers. It needs no engine on the machine.

use std::collections::BTreeMap;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::syncing::{DEADLINE, Registry};

#[derive(Default)]
struct State {
    /// By name, which is the id too. The exit code is there once it has ended.
    containers: BTreeMap<String, Option<i64>>,
    events: Vec<Value>,
}

pub(crate) struct MockEngine {
    state: watch::Sender<State>,
    directory: TempDir,
    _serving: AbortOnDropHandle<()>,
}

impl MockEngine {
    pub(crate) fn start() -> Self {
        let (state, directory) = (watch::Sender::default(), tempfile::tempdir().expect("a directory"));
        let listener = UnixListener::bind(directory.path().join("docker.sock")).expect("a socket");
        let shared = state.subscribe();
        let serving = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(answer(stream, shared.clone()));
            }
        });
        Self { state, directory, _serving: AbortOnDropHandle::new(serving) }
    }

    pub(crate) fn sync(&self, registry: &Registry) -> Command {
        let mut command = registry.command(&["docker", "--source", "here"]);
        command.env("DOCKER_HOST", format!("unix://{}", self.directory.path().join("docker.sock").display()));
        command
    }

    pub(crate) fn run(&self, name: &str) {
        self.happens(name, "start", &json!({}), |containers| _ = containers.insert(name.to_owned(), None));
    }

    fn signal(&self, name: &str, signal: i32) {
        self.happens(name, "kill", &json!({"signal": signal.to_string()}), |_| ());
    }

    pub(crate) fn end(&self, name: &str, code: i64) {
        let attributes = json!({"exitCode": code.to_string()});
        self.happens(name, "die", &attributes, |containers| _ = containers.insert(name.to_owned(), Some(code)));
    }

    /// As with `docker run --rm`.
    fn end_and_remove(&self, name: &str, code: i64) {
        self.happens(name, "die", &json!({"exitCode": code.to_string()}), |containers| _ = containers.remove(name));
    }

    fn happens(
        &self,
        name: &str,
        action: &str,
        more: &Value,
        change: impl FnOnce(&mut BTreeMap<String, Option<i64>>),
    ) {
        let mut attributes = more.clone();
        (attributes["name"], attributes["rollcall/register"]) = (name.into(), "true".into());
        let nanos = std::time::UNIX_EPOCH.elapsed().expect("a clock").as_nanos() as u64;
        let actor = json!({"ID": name, "Attributes": attributes});
        self.state.send_modify(|state| {
            change(&mut state.containers);
            state.events.push(json!({"Type": "container", "Action": action, "Actor": actor, "timeNano": nanos}));
        });
    }
}

fn inspection(name: &str, exit_code: Option<i64>) -> Value {
    json!({
        "Id": name,
        "State": {"Running": exit_code.is_none(), "ExitCode": exit_code.unwrap_or(0)},
        "Config": {"ExposedPorts": {"80/tcp": {}}, "Labels": {"rollcall/register": "true"}},
        "NetworkSettings": {"Networks": {"bridge": {"IPAddress": if exit_code.is_none() { "172.17.0.2" } else { "" }}}},
    })
}

async fn answer(stream: UnixStream, mut state: watch::Receiver<State>) -> Option<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await.ok()? > 2 {}
    let path: Vec<_> = head.split([' ', '?']).nth(1)?.split('/').collect();
    let containers = state.borrow().containers.clone();
    let summary = |name| json!({"Id": name, "Names": [format!("/{name}")], "Labels": {"rollcall/register": "true"}});
    let (status, body) = match path[..] {
        [.., "info"] => (200, json!({"ID": "engine", "Name": "machine"}).to_string()),
        [.., "containers", "json"] => {
            let running = containers.iter().filter(|(_, exit_code)| exit_code.is_none());
            (200, running.map(|(name, _)| summary(name)).collect::<Value>().to_string())
        }
        [.., "containers", name, "json"] => match containers.get(name) {
            Some(exit_code) => (200, inspection(name, *exit_code).to_string()),
            None => (404, json!({"message": "no such container"}).to_string()),
        },
        _ => (200, String::new()),
    };
    let answer = format!("HTTP/1.1 {status} -\r\napi-version: 1.41\r\nconnection: close\r\n\r\n{body}");
    stream.write_all(answer.as_bytes()).await.ok()?;
    if path.last() != Some(&"events") || head.contains("until=") {
        return Some(());
    }
    let first = state.borrow().events.len();
    for next in first.. {
        let event = state.wait_for(|state| state.events.len() > next).await.ok()?.events[next].clone();
        stream.write_all(format!("{event}\n").as_bytes()).await.ok()?;
    }
    None
}

#[tokio::test]
async fn container_that_fails_is_a_crash_unless_it_was_told_to_stop() {
    let (registry, engine) = (Registry::start(1).await, MockEngine::start());
    let _sync = registry.spawn(engine.sync(&registry));
    let names = ["crashed", "finished", "killed", "released", "removed", "stopped"];
    let id = |name: &str| format!("docker:here:{name}:80");
    for name in names {
        engine.run(name);
        registry.has_status(&id(name), "active").await;
    }
    engine.end("crashed", 1);
    engine.end("finished", 0);
    engine.signal("killed", 9);
    engine.end("killed", 137);
    engine.end("released", 0);
    engine.end_and_remove("removed", 2);
    engine.signal("stopped", 15);
    engine.signal("stopped", 9);
    engine.end("stopped", 137);
    for name in names {
        registry.lacks(&id(name)).await;
    }
    // Its next release ends before any list has it.
    engine.end("released", 3);

    let expected = ["crashed: exit code 1", "killed: exit code 137", "released: exit code 3", "removed: exit code 2"];
    rollcall_tests::wait_until("the services are down, and have no instance", DEADLINE, || async {
        let down = registry.api().get("/api/down").await.ok();
        let describe = |it: &Value| Some(it["detail"].as_str()?.replace("crashed", it["name"].as_str()?));
        let mut found: Vec<_> = down["services"].as_array()?.iter().filter_map(describe).collect();
        found.sort();
        let is_empty = registry.api().ids("").await.ok()?.iter().all(|id| !id.starts_with("docker:here:"));
        (found == expected && is_empty).then_some(())
    })
    .await;
}
