//! Sends requests to alert targets. Connects only to allowed addresses, follows no redirect and reads no body.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect::Policy;
use reqwest::{Client, Url};
use rollcall_check::addresses::{BlockedAddress, Network, check_address};
use rollcall_limiter::Limiter;
use rollcall_names::Resolver;
use rollcall_net::tls::machine_authorities;
use rollcall_registry::{AlertTarget, TenantId};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::message;

/// From the first packet to the status line.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Outlasts the requests that hang before this one.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// When the request was made, in seconds since 1970.
pub(super) const TIMESTAMP: &str = "rollcall-timestamp";
/// Proves that the cluster made the request.
pub(super) const SIGNATURE: &str = "rollcall-signature";

/// Why a target did not accept alerts.
#[derive(Debug, thiserror::Error)]
pub enum WebhookError {
    #[error("{0}")]
    Address(#[from] AlertUrlError),
    #[error("cannot create the client: {}", cause(.0))]
    Client(#[source] reqwest::Error),
    #[error("no answer: {}", cause(.0))]
    Send(#[source] reqwest::Error),
    #[error("answered {0}")]
    Status(u16),
    #[error("not sent: this node has too many requests to alert targets in progress")]
    Busy,
}

impl WebhookError {
    /// The status of the answer, if there was one.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Status(status) => Some(*status),
            Self::Address(_) | Self::Client(_) | Self::Send(_) | Self::Busy => None,
        }
    }
}

/// Why a URL cannot be an alert target.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AlertUrlError {
    #[error("must be an http:// or https:// URL with a host")]
    Malformed,
    #[error("leads to a {0} address, which `alert_allow` does not name")]
    Refused(&'static str),
}

/// The innermost cause. The outer errors only say that a request failed.
fn cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct WebhookClient {
    /// Created at the first request, because it needs the machine's authorities.
    client: Arc<OnceCell<Client>>,
    allowed: Arc<[Network]>,
    names: Resolver,
    requests: Limiter<TenantId>,
}

/// Resolves names to allowed addresses only.
struct AllowedResolver {
    names: Resolver,
    allowed: Arc<[Network]>,
}

impl Resolve for AllowedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let (names, allowed) = (self.names.clone(), self.allowed.clone());
        Box::pin(async move {
            let mut refused = None;
            let mut allowed_addresses = Vec::new();
            for address in names.lookup(name.as_str()).await?.iter() {
                match check_address(address.ip(), &allowed) {
                    Ok(ip) => allowed_addresses.push(SocketAddr::new(ip, 0)),
                    Err(BlockedAddress(kind)) => refused = Some(AlertUrlError::Refused(kind)),
                }
            }
            match refused {
                Some(error) if allowed_addresses.is_empty() => Err(error.into()),
                _ => Ok(Box::new(allowed_addresses.into_iter()) as Addrs),
            }
        })
    }
}

impl WebhookClient {
    pub(crate) fn new(allowed: &[Network], requests_max: usize) -> Self {
        let requests = Limiter::new(requests_max);
        Self { client: Arc::default(), allowed: allowed.into(), names: Resolver::default(), requests }
    }

    async fn client(&self) -> Result<&Client, WebhookError> {
        let resolver = AllowedResolver { names: self.names.clone(), allowed: self.allowed.clone() };
        let make = || {
            let builder = Client::builder()
                .no_proxy()
                .tls_certs_only(machine_authorities())
                .redirect(Policy::none())
                .timeout(TIMEOUT)
                .connect_timeout(CONNECT_TIMEOUT)
                // A pool would keep a file for each target, and there can be any number of them.
                .pool_max_idle_per_host(0)
                .user_agent(concat!("rollcall/", env!("CARGO_PKG_VERSION")))
                .dns_resolver(Arc::new(resolver));
            builder.build().map_err(WebhookError::Client)
        };
        let making = || async {
            match tokio::task::spawn_blocking(make).await {
                Ok(client) => client,
                Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
            }
        };
        self.client.get_or_try_init(making).await
    }

    /// Parses a target's URL and checks its address. Does not resolve host names.
    pub(crate) fn check(&self, url: &str) -> Result<Url, AlertUrlError> {
        let url = Url::parse(url).map_err(|_| AlertUrlError::Malformed)?;
        let host = url.host_str().filter(|_| matches!(url.scheme(), "http" | "https"));
        let host = host.ok_or(AlertUrlError::Malformed)?;
        // The resolver never sees a host that is an address.
        if let Ok(address) = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
            check_address(address, &self.allowed).map_err(|BlockedAddress(kind)| AlertUrlError::Refused(kind))?;
        }
        Ok(url)
    }

    /// Sends alerts to a target. Any status other than 2xx is an error.
    pub(crate) async fn post(
        &self,
        tenant: &TenantId,
        target: &AlertTarget,
        body: Vec<u8>,
    ) -> Result<u16, WebhookError> {
        let url = self.check(&target.url)?;
        let _permit =
            self.requests.acquire(tenant, 1, Instant::now() + TURN_TIMEOUT).await.map_err(|_| WebhookError::Busy)?;
        let timestamp = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let signature = message::sign(target.secret.expose(), timestamp, &body);
        let request = self.client().await?.post(url).header("content-type", "application/json");
        let request = request.header(TIMESTAMP, timestamp).header(SIGNATURE, signature).body(body);
        let answer = request.send().await.map_err(|error| WebhookError::Send(error.without_url()))?;
        let status = answer.status();
        if status.is_success() { Ok(status.as_u16()) } else { Err(WebhookError::Status(status.as_u16())) }
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn check_refuses_forbidden_addresses() {
        let none = WebhookClient::new(&[], 1);
        for (url, kind) in [
            ("http://127.0.0.1/x", "loopback"),
            ("http://[::1]/x", "loopback"),
            ("http://10.0.0.1", "private"),
            ("http://169.254.169.254/latest/meta-data", "metadata"),
            ("http://2130706433/", "loopback"),
            ("http://0x7f.1/", "loopback"),
            ("http://[::ffff:127.0.0.1]/", "loopback"),
        ] {
            assert_eq!(none.check(url), Err(AlertUrlError::Refused(kind)), "{url}");
        }
        for url in ["", "pager", "ftp://a/", "http://", "file:///etc/passwd", "unix:/x"] {
            assert_eq!(none.check(url), Err(AlertUrlError::Malformed), "{url}");
        }
        assert!(none.check("https://hooks.example.org/x?y=z").is_ok());
        let private = WebhookClient::new(&["10.0.0.0/8".parse().unwrap()], 1);
        assert!(private.check("http://10.0.0.1/").is_ok());
        assert!(private.check("http://127.0.0.1/").is_err());
    }

    #[tokio::test]
    async fn post_refuses_names_that_resolve_to_loopback() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let names = Resolver::with_lookup(|_| async { Ok(vec![([127, 0, 0, 1], 0).into()]) });
        let webhook_client = WebhookClient { names, ..WebhookClient::new(&[], 1) };
        let target = AlertTarget {
            url: format!("http://pager.example:{}/", listener.local_addr().unwrap().port()).into(),
            form: rollcall_registry::AlertForm::Json,
            secret: rollcall_registry::AlertSecret::parse("a secret of some length").unwrap(),
            interval_ms: 0,
        };
        let error =
            webhook_client.post(&TenantId::parse("a").unwrap(), &target, Vec::new()).await.unwrap_err().to_string();
        assert!(error.contains("leads to a loopback address"), "{error}");
        assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock, "the client did not connect");
    }
}
