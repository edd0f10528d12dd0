//! Requests to the HTTP API, without the SDK.

use std::path::Path;
use std::time::Duration;

use reqwest::{Certificate, Method, RequestBuilder, header::HeaderMap};
use serde_json::{Value, json};

/// Longer than a node holds any request.
const TIMEOUT: Duration = Duration::from_secs(45);

/// How long a node may hold a request. On a busy machine, an election takes a while.
const REQUEST_TIMEOUT_MS: &str = "30000";

/// Longer than any test runs.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The client port of one node.
#[derive(Clone, Debug)]
pub struct Api {
    base: String,
    http: reqwest::Client,
    token: Option<String>,
    tenant: Option<String>,
}

/// The response of a node, with any status.
#[derive(Clone, Debug)]
pub struct Answer {
    pub status: u16,
    pub headers: HeaderMap,
    /// Null if the body is not JSON.
    pub body: Value,
}

impl Answer {
    /// Checks that the status is 2xx, and returns the body.
    #[track_caller]
    pub fn ok(self) -> Value {
        assert!((200..300).contains(&self.status), "expected a success, got {} {}", self.status, self.body);
        self.body
    }

    /// Checks that the request was refused with this status, and returns the code of the error.
    #[track_caller]
    pub fn refused(&self, status: u16) -> &str {
        assert_eq!(self.status, status, "{}", self.body);
        let content_type = self.headers.get("content-type").and_then(|value| value.to_str().ok());
        assert!(content_type.is_some_and(|kind| kind.starts_with("application/problem+json")), "{content_type:?}");
        self.body["code"].as_str().expect("a problem has a code")
    }

    /// The value of a header that must be a number.
    #[track_caller]
    pub fn header_number(&self, name: &str) -> u64 {
        let value = self.headers.get(name).and_then(|value| value.to_str().ok());
        value.and_then(|text| text.parse().ok()).unwrap_or_else(|| panic!("{name} is {value:?}"))
    }
}

impl Api {
    pub fn new(address: &str) -> Self {
        let http = reqwest::Client::builder()
            .no_proxy()
            .tls_certs_only([])
            .timeout(TIMEOUT)
            .build()
            .expect("a plain client");
        Self { base: format!("http://{address}"), http, token: None, tenant: None }
    }

    /// A client port with TLS. `ca` is the file of the certificate authority.
    pub fn with_ca(address: &str, ca: &Path) -> Self {
        let ca = std::fs::read(ca).expect("the certificate authority");
        let ca = Certificate::from_pem_bundle(&ca).expect("PEM certificates");
        let http = reqwest::Client::builder().no_proxy().tls_certs_only(ca).timeout(TIMEOUT);
        let http = http.build().expect("a client with an authority");
        Self { base: format!("https://{address}"), http, token: None, tenant: None }
    }

    #[must_use]
    pub fn with_token(self, token: &str) -> Self {
        Self { token: Some(token.to_owned()), ..self }
    }

    #[must_use]
    pub fn without_token(self) -> Self {
        Self { token: None, ..self }
    }

    #[must_use]
    pub fn with_tenant(self, tenant: &str) -> Self {
        Self { tenant: Some(tenant.to_owned()), ..self }
    }

    /// A request that the caller can complete and pass to [`Self::send`].
    pub fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let mut request = self.http.request(method, format!("{}{path}", self.base));
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        if let Some(tenant) = &self.tenant {
            request = request.header("x-tenant-id", tenant);
        }
        request
    }

    fn request_with_timeout(&self, method: Method, path: &str) -> RequestBuilder {
        self.request(method, path).header("x-request-timeout-ms", REQUEST_TIMEOUT_MS)
    }

    /// Fails only if no complete response arrives. So do all functions `try_…`.
    pub async fn send(&self, request: RequestBuilder) -> Result<Answer, reqwest::Error> {
        let response = request.send().await?;
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let body = serde_json::from_slice(&response.bytes().await?).unwrap_or(Value::Null);
        Ok(Answer { status, headers, body })
    }

    /// Opens an event stream, whose body does not end.
    pub(crate) async fn watch(&self, query: &str, last_id: &str) -> Result<reqwest::Response, reqwest::Error> {
        let request = self.request(Method::GET, &format!("/api/services/watch{query}"));
        request.header("last-event-id", last_id).timeout(WATCH_TIMEOUT).send().await
    }

    pub async fn try_get(&self, path: &str) -> Result<Answer, reqwest::Error> {
        self.send(self.request(Method::GET, path).timeout(Duration::from_secs(3))).await
    }

    pub async fn try_post(&self, path: &str, body: &Value) -> Result<Answer, reqwest::Error> {
        self.send(self.request_with_timeout(Method::POST, path).json(body)).await
    }

    pub async fn get(&self, path: &str) -> Answer {
        let request = self.request_with_timeout(Method::GET, path);
        self.send(request).await.unwrap_or_else(|e| panic!("GET {path}: {e:?}"))
    }

    /// The value of a gauge or counter without labels, if the node responds.
    pub async fn metric(&self, name: &str) -> Option<u64> {
        let text = self.request(Method::GET, "/metrics").send().await.ok()?.text().await.ok()?;
        text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim_end_matches(".0").parse().ok())
    }

    pub async fn post(&self, path: &str, body: &Value) -> Answer {
        self.try_post(path, body).await.unwrap_or_else(|e| panic!("POST {path}: {e:?}"))
    }

    pub async fn delete(&self, path: &str) -> Answer {
        let request = self.request_with_timeout(Method::DELETE, path);
        self.send(request).await.unwrap_or_else(|e| panic!("DELETE {path}: {e:?}"))
    }

    /// Registers an instance of the service `web`, and returns the id of its lease.
    pub async fn register(&self, id: &str, ttl_ms: u64) -> u64 {
        let body = json!({ "id": id, "name": "web", "url": format!("http://{id}"), "ttl_ms": ttl_ms });
        let answer = self.post("/api/services/register", &body).await.ok();
        answer["lease"]["id"].as_u64().expect("a lease")
    }

    /// The ids of all instances that match, at one revision. An error is the first answer with another status than
    /// 200.
    #[expect(clippy::result_large_err, reason = "tests read the refusal, and its size costs them nothing")]
    pub async fn ids(&self, query: &str) -> Result<Vec<String>, Answer> {
        let (mut ids, mut cursor) = (Vec::new(), String::new());
        loop {
            let answer = self.get(&format!("/api/services?limit=1000&{query}{cursor}")).await;
            if answer.status != 200 {
                return Err(answer);
            }
            let services = answer.body["services"].as_array().expect("a list of services");
            ids.extend(services.iter().map(|service| service["id"].as_str().expect("an id").to_owned()));
            match answer.body["next_cursor"].as_str() {
                Some(next) => cursor = format!("&cursor={next}"),
                None => {
                    assert_eq!(answer.body["total_count"], ids.len(), "total_count differs from the pages");
                    return Ok(ids);
                }
            }
        }
    }

    /// The status of the cluster as this node sees it, if the node responds.
    pub async fn status(&self) -> Option<Value> {
        let answer = self.send(self.request(Method::GET, "/api/cluster/status")).await.ok()?;
        (answer.status == 200).then_some(answer.body)
    }

    pub async fn is_ready(&self) -> bool {
        self.try_get("/readyz").await.is_ok_and(|answer| answer.status == 200)
    }
}
