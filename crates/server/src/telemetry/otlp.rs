//! Reads the `OTEL_…` variables and creates the exporter.
//!
//! `opentelemetry-otlp` could read them too. But it ignores a protocol or header that it cannot use, treats an empty
//! variable as set, and appends its path after a query.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use opentelemetry_otlp::{Protocol, RetryPolicy, SpanExporter, WithExportConfig, WithHttpConfig};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Certificate, Url};
use rollcall_net::outbound::http_client_for;
use rollcall_net::tls::machine_authorities;
use rollcall_text_file as text_file;
use tokio_util::sync::CancellationToken;

use super::retrying_client::{Backoff, RetryingClient};
use super::{PROTOCOL, TelemetryError};

const ENDPOINT_DEFAULT: &str = "http://localhost:4318";
const TIMEOUT_MS_DEFAULT: u64 = 10_000;
const PATH: &str = "/v1/traces";

/// Where and how to send spans.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ExporterSettings {
    url: Url,
    headers: HeaderMap,
    timeout: Duration,
    /// A PEM file with the authorities to trust instead of the machine's.
    authorities: Option<PathBuf>,
}

impl ExporterSettings {
    /// Returns `None` if the variables do not ask for traces.
    pub(super) fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, TelemetryError> {
        let has_word = |name: &str, word: &str| variable(name).is_some_and(|value| value.eq_ignore_ascii_case(word));
        if has_word("OTEL_SDK_DISABLED", "true") || has_word("OTEL_TRACES_EXPORTER", "none") {
            return Ok(None);
        }
        // Variables for traces override those for all signals.
        let either = |traces: &'static str, all: &'static str| {
            variable(traces).map(|value| (traces, value)).or_else(|| variable(all).map(|value| (all, value)))
        };
        let endpoints = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT");
        // By the specification, every node would look for a collector at the default endpoint. This node does so only
        // on request.
        let default_endpoint =
            || has_word("OTEL_TRACES_EXPORTER", "otlp").then(|| (endpoints.1, ENDPOINT_DEFAULT.to_owned()));
        let named = either(endpoints.0, endpoints.1).or_else(default_endpoint);
        let Some((name, endpoint)) = named else { return Ok(None) };
        let url = Url::parse(&endpoint).ok().filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host());
        let mut url = url.ok_or(TelemetryError::Endpoint { variable: name, value: endpoint })?;
        if name == endpoints.1 {
            url.set_path(&format!("{}{PATH}", url.path().trim_end_matches('/')));
        }
        let protocol = either("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL");
        if let Some((variable, value)) = protocol.filter(|(_, protocol)| !protocol.eq_ignore_ascii_case(PROTOCOL)) {
            return Err(TelemetryError::Protocol { variable, value });
        }
        let headers = match either("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "OTEL_EXPORTER_OTLP_HEADERS") {
            None => HeaderMap::new(),
            Some((variable, text)) => headers(&text).ok_or(TelemetryError::Headers { variable })?,
        };
        let timeout = either("OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "OTEL_EXPORTER_OTLP_TIMEOUT");
        let timeout = match timeout.and_then(|(_, ms)| ms.parse().ok()).unwrap_or(TIMEOUT_MS_DEFAULT) {
            // 0 means no limit, but a batch has one.
            0 => Backoff::default().total,
            ms => Duration::from_millis(ms),
        };
        let authorities = either("OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE", "OTEL_EXPORTER_OTLP_CERTIFICATE");
        let authorities = authorities.map(|(_, path)| path.into());
        Ok(Some(Self { url, headers, timeout, authorities }))
    }

    /// `stopping` tells the exporter that the node stops. Call this on a runtime.
    pub(super) fn exporter(
        self,
        backoff: Backoff,
        stopping: CancellationToken,
    ) -> Result<SpanExporter, TelemetryError> {
        let Self { url, headers, timeout, authorities } = self;
        let authorities = match authorities {
            // A collector without TLS has no certificate to verify.
            _ if url.scheme() == "http" => Vec::new(),
            None => machine_authorities().collect(),
            Some(path) => read(&path).map_err(|source| TelemetryError::Authorities { path, source })?,
        };
        let http = http_client_for(url.as_str()).tls_certs_only(authorities).default_headers(headers);
        // Connecting gets half of the time, so that a second address of the collector can be tried.
        let client = http.timeout(timeout).connect_timeout(timeout / 2).build().map_err(TelemetryError::Client)?;
        let client = RetryingClient::new(client, backoff, stopping);
        let exporter = SpanExporter::builder().with_http().with_http_client(client);
        let exporter = exporter.with_endpoint(url).with_protocol(Protocol::HttpBinary);
        exporter.with_retry_policy(RetryPolicy::disabled()).build().map_err(TelemetryError::Exporter)
    }
}

fn headers(text: &str) -> Option<HeaderMap> {
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        let value = percent_decoded(value.trim())?;
        Some((name.trim().parse::<HeaderName>().ok()?, HeaderValue::from_bytes(value.as_bytes()).ok()?))
    };
    text.split(',').filter(|part| !part.trim().is_empty()).map(pair).collect()
}

pub(super) fn percent_decoded(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        // `from_str_radix` accepts a sign.
        digits.bytes().all(|digit| digit.is_ascii_hexdigit()).then_some(())?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(bytes).ok()
}

fn read(authorities: &Path) -> io::Result<Vec<Certificate>> {
    let found = Certificate::from_pem_bundle(&text_file::read_pem(authorities)?).map_err(io::Error::other)?;
    if found.is_empty() { Err(io::Error::other("the file has no certificate")) } else { Ok(found) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use opentelemetry_sdk::Resource;
    use opentelemetry_sdk::trace::SpanExporter as _;
    use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;
    use tokio_rustls::rustls::pki_types::PrivateKeyDer;
    use tokio_rustls::rustls::{self, ServerConfig};

    use super::*;

    fn settings(variables: &[(&str, &str)]) -> Result<Option<ExporterSettings>, TelemetryError> {
        ExporterSettings::from_variables(|name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn variables_choose_the_endpoint() {
        const ENDPOINT: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://c:4318/");
        const TRACES: (&str, &str) = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://t:1/x");
        assert_eq!(settings(&[]).unwrap(), None);
        assert_eq!(settings(&[ENDPOINT, ("OTEL_SDK_DISABLED", "True")]).unwrap(), None);
        assert_eq!(settings(&[ENDPOINT, ("OTEL_TRACES_EXPORTER", "none")]).unwrap(), None);
        assert_eq!(settings(&[ENDPOINT]).unwrap().unwrap().url.as_str(), "http://c:4318/v1/traces");
        assert_eq!(settings(&[ENDPOINT, TRACES]).unwrap().unwrap().url.as_str(), "http://t:1/x");
        let below = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://c/mine?key=1");
        assert_eq!(settings(&[below]).unwrap().unwrap().url.as_str(), "http://c/mine/v1/traces?key=1");
        let secure = ("OTEL_EXPORTER_OTLP_ENDPOINT", "https://c:4318");
        assert_eq!(settings(&[secure]).unwrap().unwrap().url.as_str(), "https://c:4318/v1/traces");
        let asked_for = settings(&[("OTEL_TRACES_EXPORTER", "otlp")]).unwrap().unwrap();
        assert_eq!(asked_for.url.as_str(), "http://localhost:4318/v1/traces");
        let more = [
            ("OTEL_EXPORTER_OTLP_HEADERS", "a=1, b = x%20y,c=Z%C3%BCrich"),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "250"),
            ENDPOINT,
        ];
        let ExporterSettings { headers, timeout, .. } = settings(&more).unwrap().unwrap();
        assert_eq!((headers["a"].to_str().unwrap(), headers["b"].to_str().unwrap()), ("1", "x y"));
        assert_eq!(headers["c"].as_bytes(), "Zürich".as_bytes());
        assert_eq!(timeout, Duration::from_millis(250));
        let unlimited = settings(&[ENDPOINT, ("OTEL_EXPORTER_OTLP_TIMEOUT", "0")]).unwrap().unwrap();
        assert_eq!(unlimited.timeout, Backoff::default().total);
    }

    #[test]
    fn unusable_variable_is_named() {
        const ENDPOINT: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://c:4318");
        for (variables, named) in [
            (&[("OTEL_EXPORTER_OTLP_ENDPOINT", "ftp://c:4318")][..], "ftp://c:4318"),
            (&[("OTEL_EXPORTER_OTLP_ENDPOINT", "c:4318")], "OTEL_EXPORTER_OTLP_ENDPOINT"),
            (&[ENDPOINT, ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")], "OTEL_EXPORTER_OTLP_PROTOCOL is grpc"),
            (
                &[ENDPOINT, ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "grpc")],
                "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL is grpc",
            ),
            (&[ENDPOINT, ("OTEL_EXPORTER_OTLP_HEADERS", "novalue")], "OTEL_EXPORTER_OTLP_HEADERS"),
            (&[ENDPOINT, ("OTEL_EXPORTER_OTLP_HEADERS", "a=%4")], "OTEL_EXPORTER_OTLP_HEADERS"),
            (&[ENDPOINT, ("OTEL_EXPORTER_OTLP_HEADERS", "a=%+4")], "OTEL_EXPORTER_OTLP_HEADERS"),
        ] {
            let error = settings(variables).unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }

    const BACKOFF: Backoff =
        Backoff { min: Duration::from_millis(1), max: Duration::from_millis(4), total: Duration::from_secs(60) };

    /// Exports one batch.
    async fn export(variables: &[(&str, &str)], backoff: Backoff, stopping: CancellationToken) -> Result<(), String> {
        let mut exporter = settings(variables).unwrap().unwrap().exporter(backoff, stopping).unwrap();
        exporter.set_resource(&Resource::builder_empty().with_service_name("whole").build());
        exporter.export(Vec::new()).await.map_err(|error| error.to_string())
    }

    /// Reads a batch and sends the answer. An empty answer closes the connection.
    async fn answer_batch(mut stream: impl AsyncRead + AsyncWrite + Unpin, answer: &str) {
        let mut request = Vec::new();
        while !request.windows(5).any(|part| part == b"whole") {
            assert!(stream.read_buf(&mut request).await.unwrap() > 0);
        }
        if !answer.is_empty() {
            let answer = format!("HTTP/1.1 {answer}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    }

    /// Exports one batch to a collector that gives these answers, and counts the requests. The node may stop during
    /// the first.
    async fn export_to(
        answers: &'static [&'static str],
        backoff: Backoff,
        stops: bool,
    ) -> (Result<(), String>, usize) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let (requests, stopping) = (Arc::<AtomicUsize>::default(), CancellationToken::new());
        let (counter, stop) = (requests.clone(), stopping.clone());
        let collector = tokio::spawn(async move {
            for answer in answers {
                let (stream, _) = listener.accept().await.unwrap();
                counter.fetch_add(1, Ordering::Relaxed);
                if stops {
                    stop.cancel();
                }
                answer_batch(stream, answer).await;
            }
        });
        let exported = export(&[("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint)], backoff, stopping).await;
        collector.abort();
        (exported, requests.load(Ordering::Relaxed))
    }

    #[tokio::test]
    async fn batch_is_retried_while_the_collector_is_busy() {
        let answers = &["429 Busy", "502 Busy", "503 Busy\r\nretry-after: 0", "504 Busy", "", "200 OK"];
        assert_eq!(export_to(answers, BACKOFF, false).await, (Ok(()), 6));
    }

    #[tokio::test]
    async fn refused_batch_is_not_retried() {
        for answers in [&["400 Bad Request", "200 OK"], &["500 Internal Server Error", "200 OK"]] {
            let (exported, times) = export_to(answers, BACKOFF, false).await;
            assert!(exported.is_err_and(|error| error.contains(&answers[0][..3])));
            assert_eq!(times, 1, "{answers:?}");
        }
    }

    #[tokio::test]
    async fn long_retry_after_drops_the_batch() {
        let (exported, times) = export_to(&["503 Busy\r\nretry-after: 61", "200 OK"], BACKOFF, false).await;
        assert_eq!((exported.is_err(), times), (true, 1));
    }

    #[tokio::test]
    async fn shutdown_sends_a_waiting_batch_once_more() {
        let hour = Duration::from_secs(3_600);
        let backoff = Backoff { min: hour, max: hour, total: 2 * hour };
        assert_eq!(export_to(&["503 Busy", "200 OK"], backoff, true).await, (Ok(()), 2));
        let (exported, times) = export_to(&["503 Busy", "503 Busy", "200 OK"], backoff, true).await;
        assert_eq!((exported.is_err(), times), (true, 2));
    }

    #[tokio::test]
    async fn https_collector_is_trusted_by_its_certificate_file() {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let config = config.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key).unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("https://{}", listener.local_addr().unwrap());
        let collector = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                if let Ok(stream) = acceptor.accept(stream).await {
                    answer_batch(stream, "200 OK").await;
                }
            }
        });
        let authority = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&authority, made.cert.pem()).unwrap();
        let authority = authority.path().to_str().unwrap();
        let known = [("OTEL_EXPORTER_OTLP_ENDPOINT", &*endpoint), ("OTEL_EXPORTER_OTLP_CERTIFICATE", authority)];
        let once = Backoff { total: Duration::ZERO, ..BACKOFF };
        assert_eq!(export(&known, once, CancellationToken::new()).await, Ok(()));
        assert!(export(&known[..1], once, CancellationToken::new()).await.is_err());
        collector.abort();
    }

    #[test]
    fn certificate_file_without_a_certificate_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let named = file.path().to_str().unwrap();
        let variables =
            [("OTEL_EXPORTER_OTLP_ENDPOINT", "https://c:4318"), ("OTEL_EXPORTER_OTLP_CERTIFICATE", named)];
        let settings = settings(&variables).unwrap().unwrap();
        let error = settings.exporter(BACKOFF, CancellationToken::new()).unwrap_err();
        assert!(error.to_string().contains(named), "{error}");
    }
}
