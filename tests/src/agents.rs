//! Agents for the health checks of nodes: one HTTP server, where the first segment of the path is the agent's id.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

/// Serves until it is dropped.
#[derive(Debug)]
pub struct Agents {
    address: String,
    state: Arc<Mutex<State>>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Debug, Default)]
struct State {
    /// Statuses of agents that do not answer 200.
    statuses: BTreeMap<String, u16>,
    request_counts: BTreeMap<String, u64>,
    delay: Duration,
}

impl Agents {
    /// At first, all agents answer 200.
    pub async fn start() -> Self {
        Self::serve(TcpListener::bind("127.0.0.1:0").await.expect("a free port"))
    }

    /// As [`Self::start`], at an address that the caller has chosen.
    pub fn serve(listener: TcpListener) -> Self {
        let address = listener.local_addr().expect("a bound address").to_string();
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let shared = shared.clone();
                tokio::spawn(async move { serve(stream, &shared).await });
            }
        });
        Self { address, state, _task: AbortOnDropHandle::new(task) }
    }

    pub fn url(&self, id: &str) -> String {
        format!("http://{}/{id}", self.address)
    }

    /// Sets the HTTP status that an agent answers from now on.
    pub fn set_status(&self, id: &str, status: u16) {
        self.state.lock().expect("no panic while locked").statuses.insert(id.to_owned(), status);
    }

    /// Sets how long all agents take for an answer.
    pub fn set_delay(&self, delay: Duration) {
        self.state.lock().expect("no panic while locked").delay = delay;
    }

    /// How many requests an agent has received.
    pub fn request_count(&self, id: &str) -> u64 {
        self.state.lock().expect("no panic while locked").request_counts.get(id).copied().unwrap_or(0)
    }
}

/// Serves the requests of one connection.
async fn serve(stream: TcpStream, state: &Mutex<State>) {
    let mut stream = BufReader::new(stream);
    loop {
        let mut line = String::new();
        if !stream.read_line(&mut line).await.is_ok_and(|bytes| bytes > 0) {
            return;
        }
        let path = line.split(' ').nth(1).unwrap_or_default();
        let id = path.split('/').nth(1).unwrap_or_default().to_owned();
        while line != "\r\n" {
            line.clear();
            if !stream.read_line(&mut line).await.is_ok_and(|bytes| bytes > 0) {
                return;
            }
        }
        let (status, delay) = {
            let mut state = state.lock().expect("no panic while locked");
            let status = state.statuses.get(&id).copied().unwrap_or(200);
            *state.request_counts.entry(id).or_default() += 1;
            (status, state.delay)
        };
        if !delay.is_zero() {
            crate::wait_for(delay).await;
        }
        let answer = format!("HTTP/1.1 {status} So\r\ncontent-length: 0\r\n\r\n");
        if stream.write_all(answer.as_bytes()).await.is_err() {
            return;
        }
    }
}
