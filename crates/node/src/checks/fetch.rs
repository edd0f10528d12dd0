//! Fetches documents that clients refer to. The node connects as for a check: only to an allowed address, without a
//! proxy, and without following redirects.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, LengthLimitError, Limited};
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, HOST, USER_AGENT};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio_util::task::AbortOnDropHandle;

use super::dial::ResolvedTarget;
use super::finding::{Failure, Fault};
use super::plan::{Options, Target, TargetError, plain_target};
use crate::caller::Caller;
use crate::node::Node;

/// For the whole request, from the look-up of the name to the end of the document.
const TIMEOUT_MS: u32 = 5_000;

const AGENT: &str = concat!("rollcall/", env!("CARGO_PKG_VERSION"));

/// Why a document was not fetched. Its text contains nothing from the other server, and no address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    #[error("the URL {0}")]
    Url(#[from] TargetError),
    #[error("the nodes fetch nothing: their setting `checks` is off")]
    Off,
    /// The node's log has the reason. A client must not learn which names and addresses exist in private networks.
    #[error("the nodes cannot connect to this URL")]
    NotConnected,
    /// The answer was unusable. The text is that of a health check.
    #[error("{0}")]
    Faulty(String),
}

impl Node {
    /// Fetches a document of at most `bytes_max` by `http` or `https`. Only the status 200 counts.
    pub async fn fetch(&self, by: &Caller, url: &str, bytes_max: usize) -> Result<Bytes, FetchError> {
        let target = plain_target(url)?;
        let checker = &*self.running(by).checker.0;
        if !checker.enabled {
            return Err(FetchError::Off);
        }
        let fetch = async {
            let _permit = checker.fetches.acquire().await.expect("the semaphore is never closed");
            let options = Options::default();
            let resolved = checker.dialer.prepare(&by.tenant, &target, &options, TIMEOUT_MS).await?;
            get(&resolved, &target, bytes_max).await
        };
        let fetched = tokio::time::timeout(Duration::from_millis(TIMEOUT_MS.into()), fetch).await;
        let fetched = fetched.unwrap_or_else(|_| Err(Fault::TimedOut { timeout_ms: TIMEOUT_MS }.into()));
        fetched.map_err(|failure| match failure {
            Failure::Fault(fault) => FetchError::Faulty(fault.to_string()),
            Failure::Obstacle(obstacle) => {
                if let Some(untold) = checker.fetch_log.admit(Instant::now()) {
                    let (tenant, host, reason) = (&by.tenant, &target.host, obstacle.reason());
                    tracing::info!(%tenant, %host, reason, untold, "did not fetch a client's document");
                }
                FetchError::NotConnected
            }
        })
    }
}

async fn get(resolved: &ResolvedTarget<'_>, target: &Target, bytes_max: usize) -> Result<Bytes, Failure> {
    let stream = resolved.connect(b"http/1.1").await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(|_| Fault::NoAnswer)?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let request = Request::get(&*target.path)
        .header(HOST, &*target.authority)
        .header(USER_AGENT, AGENT)
        .header(ACCEPT, "application/json")
        .body(Empty::<Bytes>::new())
        .map_err(|_| Fault::NoAnswer)?;
    let response = sender.send_request(request).await;
    let response = response.map_err(|error| if error.is_parse() { Fault::OtherProtocol } else { Fault::NoAnswer })?;
    if response.status() != StatusCode::OK {
        return Err(Fault::HttpCode(response.status().as_u16()).into());
    }
    match Limited::new(response.into_body(), bytes_max).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(Fault::TooLarge.into()),
        Err(_) => Err(Fault::NoAnswer.into()),
    }
}
