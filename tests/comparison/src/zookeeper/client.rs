//! A session at one ZooKeeper node. It is no library's client, because these send pings only by their own clock, and a
//! ping is ZooKeeper's heartbeat.

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::wire::{Frame, Reader};

const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const GET_CHILDREN: i32 = 8;
const SYNC: i32 = 9;
const PING: i32 = 11;
const MULTI_READ: i32 = 22;
const CLOSE_SESSION: i32 = -11;

/// The request id of every ping.
const PING_ID: i32 = -2;

const ALL_PERMISSIONS: i32 = 31;

/// The size of the versions and times that follow the data of a znode.
const STAT_BYTES: usize = 68;

/// The longest that a node grants with the usual tick of 2 s.
const SESSION_TIMEOUT_MS: i32 = 40_000;

/// ZooKeeper 3.6.0 to 3.8.0 can overlook a request until the next one arrives at the same node (ZOOKEEPER-4537). After
/// this time without an answer, the client sends such a request on another connection.
const WAKE_AFTER: Duration = Duration::from_secs(1);

/// Another kind of server at the address could announce a frame of gigabytes.
const FRAME_BYTES_MAX: u32 = 64 << 20;

#[derive(Debug, thiserror::Error)]
pub enum ZooKeeperError {
    #[error("talk to ZooKeeper at {address}")]
    Connection {
        address: String,
        #[source]
        source: io::Error,
    },
    #[error("ZooKeeper at {address} does not serve requests")]
    NotServing { address: String },
    #[error("ZooKeeper refuses to {action}, with the error code {code}")]
    Refused { action: &'static str, code: i32 },
    #[error("ZooKeeper's answer to the request to {action} is not as expected")]
    Unexpected { action: &'static str },
}

/// How long a znode exists.
#[derive(Clone, Copy, Debug)]
pub enum Lifetime {
    Persistent = 0,
    /// Until the session ends that created it.
    Ephemeral = 1,
}

#[derive(Debug)]
pub struct Status {
    pub version: String,
    pub is_leader: bool,
}

/// Asks a node about itself, without a session.
pub async fn status(address: &str, timeout: Duration) -> Result<Status, ZooKeeperError> {
    let mut text = String::new();
    within(address, timeout, async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(b"srvr").await?;
        stream.read_to_string(&mut text).await
    })
    .await?;
    let field = |name| text.lines().find_map(|line| line.strip_prefix(name));
    let (version, mode) = field("Zookeeper version: ")
        .zip(field("Mode: "))
        .ok_or_else(|| ZooKeeperError::NotServing { address: address.to_owned() })?;
    let version = version.chars().take_while(|letter| letter.is_ascii_digit() || *letter == '.').collect();
    Ok(Status { version, is_leader: mode != "follower" && mode != "observer" })
}

#[derive(Debug)]
pub struct ZooKeeperClient {
    stream: BufReader<TcpStream>,
    address: String,
    timeout: Duration,
    last_id: i32,
    answer: Vec<u8>,
}

impl ZooKeeperClient {
    /// Begins a session at a node, a `host:port`. `timeout` applies to the connection and to each request.
    pub async fn connect(address: &str, timeout: Duration) -> Result<Self, ZooKeeperError> {
        let stream = within(address, timeout, async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true).map(|()| BufReader::new(stream))
        })
        .await?;
        let mut client = Self { stream, address: address.to_owned(), timeout, last_id: 0, answer: Vec::new() };
        client.exchange(new_session()).await?;
        Ok(client)
    }

    /// Creates a znode that everyone may use. Its parent must exist.
    pub async fn create(&mut self, path: &str, data: &[u8], lifetime: Lifetime) -> Result<(), ZooKeeperError> {
        let access = |frame: Frame| frame.int(1).int(ALL_PERMISSIONS).bytes("world").bytes("anyone");
        let body = |frame: Frame| access(frame.bytes(path).bytes(data)).int(lifetime as i32);
        self.call("create a znode", CREATE, body, |_| Some(())).await
    }

    /// Renews the session.
    pub async fn ping(&mut self) -> Result<(), ZooKeeperError> {
        self.call("renew the session", PING, |frame| frame, |_| Some(())).await
    }

    /// Waits until the node has the changes that the leader has committed.
    pub async fn sync(&mut self) -> Result<(), ZooKeeperError> {
        self.call("catch up", SYNC, |frame| frame.bytes("/"), |_| Some(())).await
    }

    /// Lists the children of a znode, and reads all of them in a second request. Returns how many it has read.
    pub async fn read_children(&mut self, path: &str) -> Result<usize, ZooKeeperError> {
        let body = |frame: Frame| frame.bytes(path).flag(false);
        let names = self.call("list children", GET_CHILDREN, body, |answer| answer.texts()).await?;
        // Before each part: its kind, whether it is the end, and an error code.
        let get =
            |frame: Frame, name| frame.int(GET_DATA).flag(false).int(-1).bytes(format!("{path}/{name}")).flag(false);
        let body = |frame| names.iter().fold(frame, get).int(-1).flag(true).int(-1);
        let read = |answer: &mut Reader<'_>| {
            for _ in &names {
                answer.int().filter(|kind| *kind == GET_DATA)?;
                answer.take(1 + 4)?;
                answer.bytes()?;
                answer.take(STAT_BYTES)?;
            }
            Some(names.len())
        };
        self.call("read children", MULTI_READ, body, read).await
    }

    /// Ends the session, which removes its ephemeral znodes.
    pub async fn close(mut self) -> Result<(), ZooKeeperError> {
        self.call("end the session", CLOSE_SESSION, |frame| frame, |_| Some(())).await
    }

    async fn call<T>(
        &mut self,
        action: &'static str,
        kind: i32,
        write: impl FnOnce(Frame) -> Frame,
        read: impl FnOnce(&mut Reader<'_>) -> Option<T>,
    ) -> Result<T, ZooKeeperError> {
        self.last_id = self.last_id % i32::MAX + 1;
        let id = if kind == PING { PING_ID } else { self.last_id };
        self.exchange(write(Frame::new().int(id).int(kind))).await?;
        let mut answer = Reader(&self.answer);
        // The id of the request, that of the node's last change, and an error code.
        match (answer.int(), answer.take(8), answer.int()) {
            (Some(answered), _, Some(0)) if answered == id => read(&mut answer),
            (Some(answered), _, Some(code)) if answered == id => {
                return Err(ZooKeeperError::Refused { action, code });
            }
            _ => None,
        }
        .ok_or(ZooKeeperError::Unexpected { action })
    }

    /// Sends a frame, and reads the next one into `answer`.
    async fn exchange(&mut self, request: Frame) -> Result<(), ZooKeeperError> {
        let Self { stream, address, timeout, answer, .. } = self;
        let mut talk = pin!(async {
            stream.write_all(&request.finish()).await?;
            let length = stream.read_u32().await?;
            if length > FRAME_BYTES_MAX {
                return Err(io::Error::other(format!("it announces an answer of {length} bytes")));
            }
            answer.resize(length as usize, 0);
            stream.read_exact(answer).await.map(drop)
        });
        within(address, *timeout, async {
            loop {
                match tokio::time::timeout(WAKE_AFTER, &mut talk).await {
                    Ok(result) => return result,
                    Err(_) => TcpStream::connect(&*address).await?.write_all(&new_session().finish()).await?,
                }
            }
        })
        .await
    }
}

fn new_session() -> Frame {
    // The protocol's version, the last change seen, the timeout, an earlier session with its password, read-only.
    Frame::new().int(0).long(0).int(SESSION_TIMEOUT_MS).long(0).bytes([0; 16]).flag(false)
}

async fn within<T>(
    address: &str,
    timeout: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> Result<T, ZooKeeperError> {
    let result = tokio::time::timeout(timeout, work).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    result.map_err(|source| ZooKeeperError::Connection { address: address.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn client_wakes_a_node_that_overlooked_its_request() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("an address").to_string();
        let _node = tokio::spawn(async move {
            let (mut overlooked, _) = listener.accept().await.expect("the client");
            let (mut next, _) = listener.accept().await.expect("another connection");
            next.read_u32().await.expect("another request");
            overlooked.write_all(&Frame::new().finish()).await.expect("an answer");
            // The connections stay open until the test ends.
            (listener, overlooked, next)
        });
        ZooKeeperClient::connect(&address, Duration::from_secs(30)).await.expect("a session");
    }
}
