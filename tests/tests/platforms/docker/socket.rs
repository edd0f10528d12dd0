//! A proxy of the engine's socket. It records requests, and fails as an engine can.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

/// What happens to the requests whose path contains a text.
#[derive(Clone)]
pub(super) enum Fault {
    Refuse(String),
    Hang(String),
}

#[derive(Default)]
struct State {
    requests: Vec<String>,
    fault: Option<Fault>,
}

pub(super) struct Socket {
    engine: PathBuf,
    directory: TempDir,
    state: Arc<Mutex<State>>,
    serving: Option<AbortOnDropHandle<()>>,
}

impl Socket {
    /// It is closed at first.
    pub(super) fn before(engine: &Path) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        Self { engine: engine.to_owned(), directory, state: Arc::default(), serving: None }
    }

    pub(super) fn path(&self) -> PathBuf {
        self.directory.path().join("docker.sock")
    }

    pub(super) fn open(&mut self) {
        let listener = UnixListener::bind(self.path()).expect("a socket");
        let (engine, state) = (self.engine.clone(), self.state.clone());
        self.serving = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(forward(client, engine.clone(), state.clone()));
            }
        })));
    }

    /// Also ends all connections.
    pub(super) fn close(&mut self) {
        self.serving = None;
        std::fs::remove_file(self.path()).expect("the socket is open");
    }

    pub(super) fn set_fault(&self, fault: Option<Fault>) {
        self.state.lock().expect("no panic while locked").fault = fault;
    }

    /// The first line of each.
    pub(super) fn requests(&self) -> Vec<String> {
        self.state.lock().expect("no panic while locked").requests.clone()
    }
}

/// Allows one request for each connection, so that it sees them all.
async fn forward(client: UnixStream, engine: PathBuf, state: Arc<Mutex<State>>) -> io::Result<()> {
    let (mut client, mut line) = (BufReader::new(client), String::new());
    if client.read_line(&mut line).await? == 0 {
        return Ok(());
    }
    let fault = {
        let mut state = state.lock().expect("no panic while locked");
        state.requests.push(line.clone());
        state.fault.clone()
    };
    match fault {
        Some(Fault::Refuse(text)) if line.contains(&text) => {
            client
                .write_all(b"HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: 9\r\n\r\nforbidden")
                .await
        }
        Some(Fault::Hang(text)) if line.contains(&text) => std::future::pending().await,
        _ => {
            let mut engine = UnixStream::connect(engine).await?;
            engine.write_all(format!("{line}connection: close\r\n").as_bytes()).await?;
            copy_bidirectional(&mut client, &mut engine).await.map(drop)
        }
    }
}
