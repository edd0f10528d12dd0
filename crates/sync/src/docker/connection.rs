//! Sends `GET` to a Docker engine, and limits its answers. The client of bollard reads answers of any size.

use std::error::Error as StdError;
use std::path::{Path, PathBuf};
use std::{env, io};

use futures_util::{Stream, StreamExt, TryStreamExt};
use reqwest::{Certificate, Client, ClientBuilder, Identity, Response, StatusCode};
use rollcall_text_file as text_file;
use serde::de::DeserializeOwned;
use tokio_util::codec::{FramedRead, LinesCodec, LinesCodecError};
use tokio_util::io::StreamReader;

use crate::answer::{self, ReadError};

const HOST_DEFAULT: &str = "unix:///var/run/docker.sock";

/// An event has all labels of its container.
const EVENT_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("ask {host}")]
    Send {
        host: String,
        #[source]
        source: reqwest::Error,
    },
    #[error("the engine answers {status}: {text}")]
    Refused { status: StatusCode, text: String },
    #[error(transparent)]
    Read(ReadError),
    #[error(transparent)]
    ReadEvent(io::Error),
    #[error("an event is larger than the limit of {} MiB", EVENT_BYTES_MAX >> 20)]
    EventTooLarge,
    #[error("the answer is not that of an engine")]
    Parse(#[source] serde_json::Error),
}

pub(super) struct Connection {
    http: Client,
    /// As the operator has named it.
    host: String,
    /// The beginning of each URL.
    base: String,
}

/// `DOCKER_HOST`, or else the host of Docker's current context.
pub(super) fn host() -> Result<String, bollard::errors::Error> {
    bollard::context::resolve_host(HOST_DEFAULT)
}

impl Connection {
    /// Reads the variables that Docker's own command reads.
    pub(super) fn from_environment() -> Result<Self, Box<dyn StdError>> {
        let host = host()?;
        let builder = Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none());
        // A firewall may drop an idle connection without a word.
        let builder = builder.pool_max_idle_per_host(0);
        // Without TLS, the machine's authorities need not be loaded. A slim container has none.
        let (builder, base) = match host.trim_end_matches('/').split_once("://") {
            Some(("unix", path)) => (builder.unix_socket(Path::new(path)).tls_certs_only([]), "http://docker".into()),
            Some(("tcp" | "http", address)) if env::var_os("DOCKER_TLS_VERIFY").is_none() => {
                (builder.tls_certs_only([]), format!("http://{address}"))
            }
            Some(("tcp" | "http" | "https", address)) => (with_tls(builder)?, format!("https://{address}")),
            _ => return Err(format!("{host} begins with none of unix://, tcp:// and https://").into()),
        };
        Ok(Self { http: builder.build()?, host, base })
    }

    /// An engine refuses versions of the API that are too old, so all further requests name its own.
    pub(super) async fn with_engines_version(mut self) -> Result<Self, RequestError> {
        let pong = self.send("/_ping", &[]).await?;
        if let Some(version) = pong.headers().get("api-version").and_then(|version| version.to_str().ok()) {
            self.base += &format!("/v{version}");
        }
        Ok(self)
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, RequestError> {
        serde_json::from_slice(&self.read(path, &[]).await?).map_err(RequestError::Parse)
    }

    pub(super) async fn read(&self, path: &str, query: &[(&str, String)]) -> Result<Vec<u8>, RequestError> {
        answer::read(self.send(path, query).await?).await.map_err(RequestError::Read)
    }

    /// Reads an answer that does not end, and has one event in each line.
    pub(super) async fn follow<T: DeserializeOwned>(
        &self,
        path: &str,
        query: Vec<(&str, String)>,
    ) -> Result<impl Stream<Item = Result<T, RequestError>> + use<T>, RequestError> {
        let body = StreamReader::new(self.send(path, &query).await?.bytes_stream().map_err(io::Error::other));
        let lines = FramedRead::new(body, LinesCodec::new_with_max_length(EVENT_BYTES_MAX));
        let lines = lines.try_filter(|line| std::future::ready(!line.trim().is_empty()));
        Ok(lines.map(|line| match line {
            Ok(line) => serde_json::from_str(&line).map_err(RequestError::Parse),
            Err(LinesCodecError::MaxLineLengthExceeded) => Err(RequestError::EventTooLarge),
            Err(LinesCodecError::Io(error)) => Err(RequestError::ReadEvent(error)),
        }))
    }

    async fn send(&self, path: &str, query: &[(&str, String)]) -> Result<Response, RequestError> {
        let sent = self.http.get(format!("{}{path}", self.base)).query(query).send().await;
        let response =
            sent.map_err(|error| RequestError::Send { host: self.host.clone(), source: error.without_url() })?;
        match response.status() {
            status if status.is_success() => Ok(response),
            status => Err(RequestError::Refused { status, text: answer::refusal(response).await }),
        }
    }
}

fn with_tls(builder: ClientBuilder) -> Result<ClientBuilder, Box<dyn StdError>> {
    let named = ["DOCKER_CERT_PATH", "DOCKER_CONFIG"].into_iter().find_map(env::var_os).map(PathBuf::from);
    let directory = named.unwrap_or_else(|| env::home_dir().unwrap_or_default().join(".docker"));
    let read = |name: &str| {
        let path = directory.join(name);
        text_file::read_pem(&path).map_err(|error| format!("read {}: {error}", path.display()))
    };
    let builder = builder.tls_certs_only(Certificate::from_pem_bundle(&read("ca.pem")?)?);
    if !directory.join("cert.pem").exists() {
        return Ok(builder);
    }
    Ok(builder.identity(Identity::from_pem(&[read("cert.pem")?, read("key.pem")?].join(&b'\n'))?))
}
