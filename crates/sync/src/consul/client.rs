//! Requests to a Consul agent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use reqwest::header::HeaderValue;
use reqwest::{Certificate, Identity, Method, RequestBuilder, Response, Url};
use rollcall_client::Token;
use rollcall_client::api::scheme::{Credentials, DefaultScheme};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use super::instance::Entries;
use super::wire::{Check, Health, Service, status};
use crate::answer::{self, ReadError};
use crate::error::Error;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How to reach a Consul agent.
#[derive(Clone, Default)]
pub struct Connection {
    /// `https://10.0.0.1:8501`, `http://10.0.0.1:8500` or `10.0.0.1:8500`. Without a scheme it is `https` if there is
    /// a `ca`, or a token for a host beyond loopback.
    pub url: String,
    /// Requests carry none while it is empty.
    pub token: Option<Token>,
    /// Trusts only certificates from these authorities (PEM).
    pub ca: Option<Vec<u8>>,
    /// A client certificate with its chain and its key (PEM).
    pub identity: Option<Vec<u8>>,
    /// A namespace of Consul Enterprise.
    pub namespace: Option<String>,
}

/// An answer to a query that can wait for a change.
#[derive(Debug)]
pub(crate) struct Answer<T> {
    /// The next query can wait for a change after this index. Never 0.
    pub(crate) index: u64,
    /// Whether the token may not read all that there is.
    pub(crate) is_filtered: bool,
    pub(crate) content: T,
}

impl<T> Answer<T> {
    pub(crate) fn map<U>(self, change: impl FnOnce(T) -> U) -> Answer<U> {
        let Self { index, is_filtered, content } = self;
        Answer { index, is_filtered, content: change(content) }
    }
}

/// Waits for a change after an index, but no longer than a time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct After {
    /// 0 for an answer at once.
    pub(crate) index: u64,
    pub(crate) wait: Duration,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AgentIdentity {
    pub(crate) datacenter: String,
    #[serde(default)]
    pub(crate) node_name: String,
}

pub(crate) struct Consul {
    http: reqwest::Client,
    url: Url,
    token: Token,
    namespace: Option<String>,
}

impl Consul {
    pub(crate) fn new(connection: &Connection) -> Result<Self, Error> {
        let Connection { url, token, ca, identity, namespace } = connection;
        let url =
            parse_url(url, DefaultScheme::of(Credentials { has_ca: ca.is_some(), has_token: token.is_some() }))?;
        let token = token.clone().unwrap_or_else(|| Token::fixed(""));
        let certificates = |source| Error::Certificates { source };
        let mut http = reqwest::Client::builder();
        if let Some(ca) = ca {
            let authorities = Certificate::from_pem_bundle(ca).map_err(certificates)?;
            if authorities.is_empty() {
                return Err(Error::NoAuthority);
            }
            http = http.tls_certs_only(authorities);
        } else if url.scheme() == "http" {
            // Loading the machine's authorities takes time, and a slim container has none.
            http = http.tls_certs_only([]);
        }
        if let Some(identity) = identity {
            http = http.identity(Identity::from_pem(identity).map_err(certificates)?);
        }
        let http = http
            .user_agent(concat!("rollcall-sync/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .build()
            .map_err(certificates)?;
        Ok(Self { http, url, token, namespace: namespace.clone() })
    }

    /// Also shows whether the agent answers.
    pub(crate) async fn identity(&self) -> Result<AgentIdentity, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Agent {
            config: AgentIdentity,
        }
        let agent: Agent = self.get(&["agent", "self"]).await?;
        Ok(agent.config)
    }

    /// The ids of the instances with a check that the catalog has for an agent.
    pub(crate) async fn ids_at(&self, agent: &str) -> Result<BTreeSet<String>, Error> {
        let checks: Vec<Check> = self.get(&["health", "node", agent]).await?;
        Ok(checks.into_iter().map(|check| check.service_id).collect())
    }

    /// The agents that have an instance with a check, and with this beginning of its id.
    pub(crate) async fn agents_with(&self, prefix: &str) -> Result<BTreeSet<String>, Error> {
        let (path, filter) = (["health", "state", "any"], format!("ServiceID contains `{prefix}`"));
        let request = self.request(Method::GET, &path).query(&[("filter", filter)]);
        let checks: Vec<Check> = match self.send(request, &path).await {
            // The filter only shortens the answer, and not every version knows it.
            Err(Error::Refused { .. }) => self.get(&path).await?,
            response => self.read(response?, &path).await?,
        };
        Ok(checks.into_iter().filter(|check| check.service_id.starts_with(prefix)).map(|check| check.node).collect())
    }

    /// The checks at this agent, by the id of their instance.
    pub(crate) async fn checks_here(&self) -> Result<BTreeMap<String, Vec<Check>>, Error> {
        let checks: BTreeMap<String, Check> = self.get(&["agent", "checks"]).await?;
        let mut grouped = BTreeMap::<_, Vec<_>>::new();
        for check in checks.into_values() {
            grouped.entry(check.service_id.clone()).or_default().push(check);
        }
        Ok(grouped)
    }

    pub(crate) async fn service_names(&self, after: After) -> Result<Answer<Vec<String>>, Error> {
        let answer: Answer<BTreeMap<String, IgnoredAny>> = self.query(&["catalog", "services"], after).await?;
        Ok(answer.map(|services| services.into_keys().collect()))
    }

    /// The instances of a service. Their ids begin with the name of their machine, because an id in Consul is
    /// distinct only there.
    pub(crate) async fn instances(&self, service: &str, after: After) -> Result<Answer<Entries>, Error> {
        let answer: Answer<Vec<Health>> = self.query(&["health", "service", service], after).await?;
        if answer.is_filtered {
            return Err(Error::Filtered { service: service.to_owned() });
        }
        let entry = |Health { node, service: instance, checks }: Health| {
            let id = format!("{}:{}", node.node, instance.id);
            // Proxies of Consul's service mesh are of no use outside it.
            let is_proxy = !instance.kind.is_empty();
            let entry = instance.entry(&node.address, status(checks.iter().flatten()))?;
            // Consul ignores the case of a name, but lists each spelling as a service.
            (!is_proxy && entry.instance.service == service).then_some((id, entry))
        };
        Ok(answer.map(|instances| instances.into_iter().filter_map(entry).collect()))
    }

    /// The instances that are registered at this agent, by id.
    pub(crate) async fn registered_here(&self) -> Result<Entries, Error> {
        let services: BTreeMap<String, Service> = self.get(&["agent", "services"]).await?;
        let checks = self.checks_here().await?;
        let entry = |(id, service): (String, Service)| {
            let status = status(checks.get(&id).into_iter().flatten());
            Some((id, service.entry("", status)?))
        };
        Ok(services.into_iter().filter_map(entry).collect())
    }

    pub(crate) async fn register(&self, registration: &Value) -> Result<(), Error> {
        self.put(&["agent", "service", "register"], &[], Some(registration)).await
    }

    pub(crate) async fn deregister(&self, id: &str) -> Result<(), Error> {
        match self.put(&["agent", "service", "deregister", id], &[], None).await {
            Err(Error::Refused { status: 404, .. }) => Ok(()),
            result => result,
        }
    }

    /// Reports the status of a check, which renews its lease.
    pub(crate) async fn update_check(&self, check_id: &str, status: &str, output: &str) -> Result<(), Error> {
        let body = json!({ "Status": status, "Output": output });
        self.put(&["agent", "check", "update", check_id], &[], Some(&body)).await
    }

    pub(crate) async fn set_maintenance(&self, id: &str, is_on: bool) -> Result<(), Error> {
        let parameters = [("enable", if is_on { "true" } else { "false" }), ("reason", "maintenance in Rollcall")];
        self.put(&["agent", "service", "maintenance", id], &parameters, None).await
    }

    async fn put(&self, path: &[&str], parameters: &[(&str, &str)], body: Option<&Value>) -> Result<(), Error> {
        let mut request = self.request(Method::PUT, path).query(parameters);
        if let Some(body) = body {
            request = request.json(body);
        }
        self.send(request, path).await.map(drop)
    }

    async fn get<T: DeserializeOwned>(&self, path: &[&str]) -> Result<T, Error> {
        let response = self.send(self.request(Method::GET, path), path).await?;
        self.read(response, path).await
    }

    async fn query<T: DeserializeOwned>(&self, path: &[&str], after: After) -> Result<Answer<T>, Error> {
        let After { index, wait } = after;
        let mut request = self.request(Method::GET, path);
        if index > 0 {
            let parameters = [("index", index.to_string()), ("wait", format!("{}ms", wait.as_millis()))];
            // Consul waits up to a sixteenth longer, so that not all clients come back at once.
            request = request.query(&parameters).timeout(wait + wait / 16 + REQUEST_TIMEOUT);
        }
        let response = self.send(request, path).await?;
        let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
        let is_filtered = header("x-consul-results-filtered-by-acls") == Some("true");
        let index = header("x-consul-index").and_then(|index| index.parse().ok()).unwrap_or_default();
        Ok(Answer { index: u64::max(index, 1), is_filtered, content: self.read(response, path).await? })
    }

    fn request(&self, method: Method, path: &[&str]) -> RequestBuilder {
        let mut url = self.url.clone();
        url.path_segments_mut()
            .expect("only http URLs are accepted, and those have a path")
            .pop_if_empty()
            .push("v1")
            .extend(path);
        let namespace = self.namespace.as_ref().map(|namespace| ("ns", namespace));
        self.http.request(method, url).query(namespace.as_slice()).timeout(REQUEST_TIMEOUT)
    }

    /// Sends a request with the current token, and once more if that was replaced meanwhile.
    async fn send(&self, request: RequestBuilder, path: &[&str]) -> Result<Response, Error> {
        let (sent, again) = (self.token.current(), request.try_clone());
        let mut result = self.send_with(&sent, request, path).await;
        if matches!(result, Err(Error::Refused { status: 401 | 403, .. }))
            && let Some((newer, again)) = self.token.instead_of(&sent).zip(again)
        {
            result = self.send_with(&newer, again, path).await;
        }
        match result {
            Err(Error::Refused { status, text, .. })
                if is_unknown_token(status, &text) && self.token.may_be_renewed() =>
            {
                Err(Error::TokenEnded { text })
            }
            result => result.inspect(|_| self.token.note_accepted()),
        }
    }

    async fn send_with(&self, token: &str, mut request: RequestBuilder, path: &[&str]) -> Result<Response, Error> {
        if !token.is_empty() {
            let mut value = HeaderValue::from_bytes(token.as_bytes()).map_err(|_| Error::Text { what: "token" })?;
            value.set_sensitive(true);
            request = request.header("x-consul-token", value);
        }
        let response = request.send().await.map_err(|source| self.unreachable(source))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let text = answer::refusal(response).await;
        Err(Error::Refused { request: path.join("/"), status: status.as_u16(), text })
    }

    async fn read<T: DeserializeOwned>(&self, response: Response, path: &[&str]) -> Result<T, Error> {
        let body = answer::read(response).await.map_err(|error| match error {
            ReadError::Transport(source) => self.unreachable(source),
            ReadError::TooLarge => Error::platform(&format!("read Consul's answer to `{}`", path.join("/")), &error),
        })?;
        serde_json::from_slice(&body).map_err(|source| Error::Answer { request: path.join("/"), source })
    }

    fn unreachable(&self, source: reqwest::Error) -> Error {
        Error::Unreachable { url: self.url.to_string(), source: source.without_url() }
    }
}

/// Consul has the same status for a token that is gone and for one that lacks a right.
fn is_unknown_token(status: u16, text: &str) -> bool {
    status == 401 || status == 403 && text.contains("ACL not found")
}

fn parse_url(text: &str, scheme: DefaultScheme) -> Result<Url, Error> {
    // Before an `@` may be a password.
    let shown = if text.contains('@') { "…" } else { text };
    let invalid = |reason| Error::Url { url: shown.to_owned(), reason };
    let is_secure = scheme == DefaultScheme::Https;
    let url = Url::parse(&scheme.complete(text)).map_err(|_| invalid("it cannot be parsed"))?;
    match url.scheme() {
        "https" => {}
        // Otherwise a missing `s` would send the token in clear text.
        "http" if is_secure => return Err(invalid("it is plain http, but a certificate authority is given")),
        "http" => {}
        _ => return Err(invalid("the scheme is neither https nor http")),
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(invalid("it contains a password, which other users could see"));
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err(invalid("it has a query or a fragment"));
    }
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection(url: &str) -> Connection {
        Connection { url: url.to_owned(), ..Connection::default() }
    }

    #[test]
    fn url_is_that_of_an_http_server() {
        let url = |text: &str| Consul::new(&connection(text)).map(|consul| consul.url.to_string()).ok();
        assert_eq!(url("127.0.0.1:8500").as_deref(), Some("http://127.0.0.1:8500/"));
        assert_eq!(url("https://consul/prefix").as_deref(), Some("https://consul/prefix"));
        for text in ["", "ftp://consul", "http://consul?token=x", "http://user:secret@consul"] {
            assert_eq!(url(text), None, "{text}");
        }
        for text in ["http://user:secret@consul", "http://user:secret/2@consul"] {
            let Err(error) = parse_url(text, DefaultScheme::Http) else { panic!("a password is refused") };
            assert!(!error.to_string().contains("secret"), "{error}");
        }
        assert_eq!(parse_url("consul:8501", DefaultScheme::Https).expect("a URL").scheme(), "https");
        assert!(parse_url("http://consul", DefaultScheme::Https).is_err());
    }

    #[test]
    fn authority_is_a_certificate() {
        let connection = Connection { ca: Some(b"no PEM".to_vec()), ..connection("https://consul") };
        assert!(matches!(Consul::new(&connection), Err(Error::NoAuthority)));
    }

    #[test]
    fn path_and_namespace_are_encoded() {
        let consul = Consul::new(&Connection { namespace: Some("a b".to_owned()), ..connection("http://c/prefix/") });
        let request = consul.expect("a client").request(Method::GET, &["health", "service", "a/b c"]).build();
        assert_eq!(request.expect("a request").url().as_str(), "http://c/prefix/v1/health/service/a%2Fb%20c?ns=a+b");
    }
}
