//! Requests to an OpenAI-compatible `/v1/embeddings` endpoint, and the checks of its answers.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::{HeaderMap, HeaderValue, StatusCode};
use reqwest::redirect::Policy;
use rollcall_net::outbound::{http_client_for, is_local_url};
use rollcall_net::tls::machine_authorities;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::OnceCell;

use super::WordsOnly;
use super::config::{EmbeddingsConfig, read_key};
use super::vector::{DIMENSIONS_MAX, Vector};
use crate::secret::Secret;

/// A server may have to load its model first.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Shared by all addresses of the server, which the client tries in turn.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Servers such as uvicorn close a connection after 5 s. A request at that moment would fail.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// For each text. An indented number takes up to 32 bytes.
const ANSWER_BYTES_MAX: usize = DIMENSIONS_MAX * 32;

/// A wrong header must not end the search by meaning for days.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);

/// A token has at least one byte, and small models take 128. So a shorter text was not refused for its length.
const SHORT_BYTES: usize = 126;

/// How much of an endpoint's complaint is kept for the log.
const COMPLAINT_BYTES_MAX: usize = 300;

/// `Display` shows neither the URL nor anything that the endpoint wrote.
#[derive(Debug, thiserror::Error)]
pub(super) enum EmbedError {
    #[error("read embeddings_key_file")]
    Key(#[source] io::Error),
    #[error("the endpoint cannot be reached")]
    Send(#[source] reqwest::Error),
    #[error("the endpoint does not answer in time")]
    Timeout,
    #[error("the endpoint answers {status}")]
    Status { status: StatusCode, retry_after: Option<Duration>, complaint: String },
    #[error("the endpoint's answer {0}")]
    Invalid(&'static str),
}

impl EmbedError {
    pub(super) fn reason(&self) -> WordsOnly {
        match self {
            Self::Key(_) | Self::Send(_) => WordsOnly::Unreachable,
            Self::Timeout => WordsOnly::Slow,
            Self::Status { status, .. } if matches!(status.as_u16(), 429 | 503) => WordsOnly::Busy,
            Self::Status { .. } => WordsOnly::Refused,
            Self::Invalid(_) => WordsOnly::InvalidAnswer,
        }
    }

    /// For a long text, OpenAI, vLLM and Ollama answer 400, TEI 413 or 422, and llama.cpp 500.
    fn may_be_about_length(&self) -> bool {
        matches!(self, Self::Status { status, .. } if matches!(status.as_u16(), 400 | 413 | 422 | 500))
    }
}

/// One vector for each text, in their order.
pub(super) struct Embedded {
    pub(super) model_name: Option<String>,
    pub(super) vectors: Vec<Vector>,
}

pub(super) struct Client {
    config: EmbeddingsConfig,
    http: OnceCell<reqwest::Client>,
    /// Whether requests have `encoding_format`, which Voyage refuses.
    names_format: AtomicBool,
}

impl Client {
    pub(super) fn new(config: EmbeddingsConfig) -> Self {
        if config.key_file.is_some() && config.url.scheme() == "http" && !is_local_url(&config.url) {
            tracing::warn!("the key for embeddings is sent without TLS: use https in embeddings_url");
        }
        Self { config, http: OnceCell::new(), names_format: AtomicBool::new(true) }
    }

    pub(super) async fn embed(&self, texts: &[&str]) -> Result<Embedded, EmbedError> {
        let request = async {
            let names_format = self.names_format.load(Ordering::Relaxed);
            let first = self.request(texts, names_format).await;
            let is_refused =
                matches!(&first, Err(EmbedError::Status { status, .. }) if matches!(status.as_u16(), 400 | 422));
            if !is_refused || texts.iter().any(|text| text.len() > SHORT_BYTES) {
                return first;
            }
            let second = self.request(texts, !names_format).await;
            second.inspect(|_| self.names_format.store(!names_format, Ordering::Relaxed)).or(first)
        };
        tokio::time::timeout(REQUEST_TIMEOUT, request).await.unwrap_or(Err(EmbedError::Timeout))
    }

    /// Halves a text until the endpoint accepts it. Only the model knows how many tokens it has, and servers share no
    /// option to cut it.
    pub(super) async fn embed_beginning(&self, mut text: &str) -> Result<Embedded, EmbedError> {
        loop {
            match self.embed(&[text]).await {
                Err(error) if error.may_be_about_length() && text.len() > SHORT_BYTES => {
                    text = beginning(text, text.len() / 2);
                }
                result => return result,
            }
        }
    }

    async fn request(&self, texts: &[&str], names_format: bool) -> Result<Embedded, EmbedError> {
        let unsent = |error: reqwest::Error| EmbedError::Send(error.without_url());
        let mut body = json!({"model": self.config.model, "input": texts});
        if names_format {
            body["encoding_format"] = "float".into();
        }
        let mut request = self.http().await.map_err(unsent)?.post(self.config.url.clone()).json(&body);
        let key = match self.config.key_file.clone() {
            Some(path) => Some(blocking(move || read_key(&path)).await.map_err(EmbedError::Key)?),
            None => None,
        };
        if let Some(key) = &key {
            request = request.bearer_auth(key.expose());
            // Azure documents this header for keys, and the bearer token only for JWTs.
            if self.config.url.path().contains("/openai/deployments/")
                && !key.expose().starts_with("eyJ")
                && let Ok(mut value) = HeaderValue::from_str(key.expose())
            {
                value.set_sensitive(true);
                request = request.header("api-key", value);
            }
        }
        let mut response = request.send().await.map_err(unsent)?;
        let (status, count) = (response.status(), texts.len());
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(unsent)? {
            if body.len() + chunk.len() > count * ANSWER_BYTES_MAX {
                return Err(EmbedError::Invalid("is larger than the limit of 512 KiB for each text"));
            }
            body.extend_from_slice(&chunk);
        }
        if !status.is_success() {
            let retry_after = retry_after(response.headers(), jiff::Timestamp::now());
            return Err(EmbedError::Status { status, retry_after, complaint: complaint(&body, key.as_ref()) });
        }
        // Megabytes of numbers must not delay heartbeats (P15).
        blocking(move || parse(&body, count)).await.map_err(EmbedError::Invalid)
    }

    async fn http(&self) -> reqwest::Result<&reqwest::Client> {
        let make = || {
            // A redirect would send the texts to a server that the operator did not name.
            let builder = http_client_for(self.config.url.as_str()).redirect(Policy::none());
            let builder = builder.connect_timeout(CONNECT_TIMEOUT).pool_idle_timeout(IDLE_TIMEOUT);
            blocking(move || builder.tls_certs_only(machine_authorities()).build())
        };
        self.http.get_or_try_init(make).await
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(|error| error.try_into_panic()) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime shuts down, and drops the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}

pub(super) fn beginning(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

/// Endpoints quote a key that they refuse, often only its ends. So no word with four of its characters in a row stays.
fn complaint(body: &[u8], key: Option<&Secret>) -> String {
    let key = key.map_or(&[][..], |key| key.expose().as_bytes());
    let run = key.len().clamp(1, 4);
    let quotes_key = |word: &str| word.as_bytes().windows(run).any(|part| key.windows(run).any(|own| own == part));
    let text = String::from_utf8_lossy(&body[..body.len().min(COMPLAINT_BYTES_MAX)]);
    text.split_whitespace().map(|word| if quotes_key(word) { "…" } else { word }).collect::<Vec<_>>().join(" ")
}

/// `Retry-After` has seconds or a date. Some hosted services send `retry-after-ms`.
fn retry_after(headers: &HeaderMap, now: jiff::Timestamp) -> Option<Duration> {
    let text = |name: &str| headers.get(name)?.to_str().ok();
    let number = |name: &str| text(name)?.parse::<f64>().ok();
    let seconds = number("retry-after-ms").map(|ms| ms / 1e3).or_else(|| number("retry-after")).or_else(|| {
        let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text("retry-after")?).ok()?;
        Some(date.duration_since(now).as_secs_f64())
    })?;
    Some(Duration::try_from_secs_f64(seconds).ok()?.min(RETRY_AFTER_MAX))
}

fn parse(body: &[u8], count: usize) -> Result<Embedded, &'static str> {
    #[derive(Deserialize)]
    struct Answer {
        model: Option<String>,
        data: Vec<Item>,
    }
    #[derive(Deserialize)]
    struct Item {
        index: Option<usize>,
        embedding: Vec<f32>,
    }

    let Answer { model, data } =
        serde_json::from_slice(body).map_err(|_| "is not JSON with numbers in `data[].embedding`")?;
    if data.len() != count {
        return Err("does not have one vector for each text");
    }
    let mut vectors = vec![None; count];
    for (position, Item { index, embedding }) in data.into_iter().enumerate() {
        let place = vectors.get_mut(index.unwrap_or(position)).ok_or("has an index without a text")?;
        *place = Some(Vector::new(&embedding).ok_or("has a vector that is empty, too long or not finite")?);
    }
    let vectors = vectors.into_iter().collect::<Option<_>>().ok_or("has an index twice")?;
    Ok(Embedded { model_name: model, vectors })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_a_number_or_a_date() {
        for (name, value, expected_ms) in [
            ("retry-after", "7", Some(7_000)),
            ("retry-after-ms", "250", Some(250)),
            ("retry-after", "Thu, 01 Jan 1970 00:00:09 GMT", Some(9_000)),
            ("retry-after", "999999", Some(600_000)),
            ("retry-after", "-1", None),
            ("retry-after", "NaN", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(name, http::HeaderValue::from_static(value));
            let wait = retry_after(&headers, jiff::Timestamp::UNIX_EPOCH);
            assert_eq!(wait, expected_ms.map(Duration::from_millis), "{value}");
        }
    }

    #[test]
    fn complaint_has_no_part_of_the_key() {
        let key = Secret::from("sk-0123456789".to_owned());
        assert_eq!(complaint(b"wrong key sk-***6789.\nGot 'sk-0123456789'", Some(&key)), "wrong key … Got …");
        assert_eq!(complaint(b"no such model", None), "no such model");
    }

    #[test]
    fn each_index_occurs_once() {
        let twice = br#"{"data": [{"index": 0, "embedding": [1]}, {"index": 0, "embedding": [2]}]}"#;
        assert_eq!(parse(twice, 2).err(), Some("has an index twice"));
        assert!(parse(br#"{"data": [{"embedding": [1]}, {"embedding": [2]}]}"#, 2).is_ok());
    }
}
