//! The settings of a client.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use reqwest::Url;
use reqwest::header::HeaderValue;
use rollcall_api::scheme::{Credentials, DefaultScheme};
use rollcall_names::Resolver;
use rollcall_signature::{SigningKey, SigningKeyError};

use super::{Client, Shared};
use crate::departures::Departures;
use crate::endpoint::parse_url;
use crate::endpoints::Endpoints;
use crate::environment::Environment;
use crate::error::BuildError;
use crate::fallback::Returning;
use crate::hedging::Hedging;
use crate::node_search::{self, NodeSearch};
use crate::own_writes::OwnWrites;
use crate::pools::Pools;
use crate::shared_heartbeats::WaitingLeases;
use crate::staleness::{Listener, Staleness};
use crate::startup_port::StartupPort;
use crate::tls::Tls;
use crate::token::{GivenToken, Token};
use crate::turns::Turns;

/// Nodes send at least every 8 s, and a watch must leave a frozen one within 15 s (P19).
const WATCH_SILENCE_MAX_DEFAULT: Duration = Duration::from_secs(10);

/// Settings for a [`Client`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Builder {
    endpoints: Vec<String>,
    has_fixed_endpoints: Option<bool>,
    token: Option<GivenToken>,
    tenant: Option<String>,
    ca: Option<Vec<u8>>,
    identity: Option<Vec<u8>>,
    signing_key: Option<Result<SigningKey, SigningKeyError>>,
    timeout: Option<Duration>,
    watch_silence_max: Option<Duration>,
    on_staleness: Listener,
    probes: bool,
    startup_port: Option<StartupPort>,
    environment: Option<Environment>,
    pub(crate) resolver: Resolver,
}

impl Builder {
    /// Begins with the variables that the command line and the Python SDK read:
    ///
    /// | variable | stands for |
    /// |---|---|
    /// | `ROLLCALL_ENDPOINTS` | [`endpoints`](Self::endpoints), separated by commas. Default: `127.0.0.1:7900` |
    /// | `ROLLCALL_FIXED_ENDPOINTS` | [`fixed_endpoints`](Self::fixed_endpoints): `true` or `false` |
    /// | `ROLLCALL_TENANT` | [`tenant`](Self::tenant) |
    /// | `ROLLCALL_TOKEN` | [`token`](Self::token) |
    /// | `ROLLCALL_TOKEN_FILE` | [`token_file`](Self::token_file), unless `ROLLCALL_TOKEN` is set |
    /// | `ROLLCALL_CA` | a file for [`ca`](Self::ca) |
    /// | `ROLLCALL_CLIENT_CERT`, `ROLLCALL_CLIENT_KEY` | files for [`client_certificate`](Self::client_certificate) |
    /// | `ROLLCALL_SIGN_KEY` | a file for [`signing_key`](Self::signing_key) |
    /// | `ROLLCALL_STARTUP_PORT` | [`startup_port`](Self::startup_port) |
    ///
    /// A blank variable counts as not set. A call of one of these methods overrides its variables, which are then not
    /// checked. So [`endpoint`](Self::endpoint) replaces the endpoints of the variable, and does not add to them.
    /// [`build`](Self::build) reads the files, and reports a fault as [`BuildError::Environment`].
    pub fn from_env() -> Self {
        Self::from_variables(std::env::var_os)
    }

    pub(crate) fn from_variables(lookup: impl Fn(&'static str) -> Option<OsString>) -> Self {
        Self { environment: Some(Environment::capture(lookup)), ..Self::default() }
    }

    /// Adds the client port of a node, as `https://10.0.0.1:7900`, `http://10.0.0.1:7900` or
    /// `10.0.0.1:7900`. Without a scheme it is `https` if a [`ca`](Self::ca) is set, or if the client has a token and
    /// the host is not loopback. So a token crosses a network in plain text only if you write `http://`. Give a DNS name
    /// for all nodes, or else each node, so that the program can start while one is down. Once a node has answered,
    /// the client knows the other members, and uses them while no given endpoint serves it.
    ///
    /// `mdns:` as the only endpoint stands for all nodes that announce themselves on the local network. If they belong
    /// to several clusters, add the id of one, or its beginning: `mdns:44137345`. A client with a token then needs a
    /// [`ca`](Self::ca) that signs only nodes, because any host on the network can claim to be a node.
    pub fn endpoint(mut self, endpoint: impl Into<String>) -> Self {
        self.endpoints.push(endpoint.into());
        self
    }

    pub fn endpoints(mut self, endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.endpoints.extend(endpoints.into_iter().map(Into::into));
        self
    }

    /// Replaces all endpoints by this one.
    pub fn only_endpoint(mut self, endpoint: impl Into<String>) -> Self {
        self.endpoints = vec![endpoint.into()];
        self
    }

    /// Uses only the given endpoints, in their order. By default the client shuffles them once, and falls back on the
    /// other members of the cluster.
    pub fn fixed_endpoints(mut self, are_fixed: bool) -> Self {
        self.has_fixed_endpoints = Some(are_fixed);
        self
    }

    /// The bearer token that authenticates this client.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(GivenToken::Token(Token::fixed(&token.into())));
        self
    }

    /// A file with the token, which another program may renew: see [`Token::from_file`]. Once a node has accepted a
    /// token from it, a refusal is [transient](Error::is_transient): leases and watches wait for the next token.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.token = Some(GivenToken::File(path.into()));
        self
    }

    /// As [`token`](Self::token) or [`token_file`](Self::token_file), with a token that the program has made.
    pub fn token_source(mut self, token: Token) -> Self {
        self.token = Some(GivenToken::Token(token));
        self
    }

    /// The tenant. Default: the tenant of the token, or else `default`.
    pub fn tenant(mut self, tenant: impl Into<String>) -> Self {
        self.tenant = Some(tenant.into());
        self
    }

    /// Trusts only certificates from these authorities (PEM). Without this call, the client trusts the machine's
    /// authorities. With it, plain http is refused.
    pub fn ca(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.ca = Some(pem.into());
        self
    }

    /// The client certificate with its chain, and its key (both PEM). Nodes may require one.
    pub fn client_certificate(mut self, cert_pem: impl AsRef<[u8]>, key_pem: impl AsRef<[u8]>) -> Self {
        self.identity = Some([cert_pem.as_ref(), b"\n", key_pem.as_ref()].concat());
        self
    }

    /// Signs registrations and deregistrations with the owner's Ed25519 key (PKCS #8, PEM). The node then refuses
    /// registrations without an owner.
    pub fn signing_key(mut self, pem: &str) -> Self {
        self.signing_key = Some(SigningKey::from_pem(pem));
        self
    }

    /// How long a request may take in total, over all endpoints. Default: 10 s. Nodes hold a request for at most 60
    /// s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// How long a watch may be silent before its connection counts as dead. Default: 10 s. Nodes send something at
    /// least every 8 s.
    pub fn watch_silence_max(mut self, silence_max: Duration) -> Self {
        self.watch_silence_max = Some(silence_max);
        self
    }

    /// Calls a function with the age of the data when only stale nodes answer, and with none when that ends. Without
    /// one, the client logs both. A lookup waits until the function returns.
    pub fn on_staleness(mut self, on_staleness: impl Fn(Option<Duration>) + Send + Sync + 'static) -> Self {
        self.on_staleness = Listener(Arc::new(on_staleness));
        self
    }

    /// Looks for a ready node if the first request is a write, also if that write may be repeated. For programs that
    /// end after one: a node that is frozen or cut off would delay it each time.
    pub fn probe_before_first_write(mut self) -> Self {
        self.probes = true;
        self
    }

    /// Opens this port once an instance that the client [keeps alive](Client::keep_alive) is `active`. A platform that
    /// probes it stops no old replica before callers can find the new one.
    pub fn startup_port(mut self, port: StartupPort) -> Self {
        self.startup_port = Some(port);
        self
    }

    /// # Errors
    /// If there is no endpoint, an endpoint is not the URL of a node, the token or tenant does not fit into a header,
    /// the token file or the certificates cannot be used, or a token is given with `mdns:` but without an authority.
    pub fn build(mut self) -> Result<Client, BuildError> {
        let Some(mut environment) = self.environment.take() else { return self.build_as_given() };
        self.complete(&mut environment)?.build_as_given().map_err(|error| environment.blame(error))
    }

    /// Takes from the variables what no call has set.
    fn complete(mut self, environment: &mut Environment) -> Result<Self, BuildError> {
        if self.endpoints.is_empty() {
            self.endpoints = environment.endpoints()?;
        }
        if self.has_fixed_endpoints.is_none() {
            self.has_fixed_endpoints = environment.fixed_endpoints()?;
        }
        if self.tenant.is_none() {
            self.tenant = environment.tenant()?;
        }
        if self.startup_port.is_none() {
            self.startup_port = environment.startup_port()?;
        }
        if self.token.is_none() {
            self.token = environment.token()?;
        }
        if self.ca.is_none() {
            self.ca = environment.ca()?;
        }
        if self.identity.is_none()
            && let Some([certificate, key]) = environment.client_certificate()?
        {
            self = self.client_certificate(certificate, key);
        }
        if self.signing_key.is_none()
            && let Some(pem) = environment.signing_key()?
        {
            self = self.signing_key(&String::from_utf8_lossy(&pem));
        }
        Ok(self)
    }

    fn build_as_given(self) -> Result<Client, BuildError> {
        let secure = self.ca.is_some();
        let scheme = DefaultScheme::of(Credentials { has_ca: secure, has_token: self.token.is_some() });
        let search = NodeSearch::parse(&self.endpoints, secure)?;
        if search.is_some() && self.token.is_some() && !secure {
            return Err(BuildError::TokenWithoutAuthority);
        }
        let resolver = search.as_ref().map_or(self.resolver, NodeSearch::resolver);
        let urls: Vec<_> = match search {
            Some(_) => vec![Url::parse(node_search::ENDPOINT).expect("this is a URL")],
            None if self.endpoints.is_empty() => return Err(BuildError::NoEndpoint),
            None => self.endpoints.iter().map(|text| parse_url(text, scheme)).collect::<Result<_, _>>()?,
        };
        if self.tenant.as_ref().is_some_and(|tenant| HeaderValue::from_str(tenant).is_err()) {
            return Err(BuildError::Header { what: "tenant", header: "X-Tenant-ID" });
        }
        let mut tls = Tls::new(self.ca, self.identity)?;
        if search.is_some() {
            tls.distrust_machine();
        }
        let is_fixed = self.has_fixed_endpoints.unwrap_or_default();
        let endpoints = Endpoints::new(urls.clone(), scheme.for_members(&self.endpoints), is_fixed);
        let endpoints = Arc::new(Mutex::new(endpoints));
        let pools = Pools::new(tls, resolver, &endpoints);
        for url in &urls {
            pools.common(url).map_err(|source| match url.scheme() == "https" && !secure {
                true => BuildError::MachineAuthorities { source },
                false => BuildError::Http { source },
            })?;
        }
        let watch_silence_max = self.watch_silence_max.unwrap_or(WATCH_SILENCE_MAX_DEFAULT);
        let signing_key = self.signing_key.transpose().map_err(|source| BuildError::SigningKey { source })?;
        let shared = Shared {
            pools,
            endpoints,
            search,
            returning: Returning::default(),
            is_admitted: AtomicBool::default(),
            knows_node: AtomicBool::default(),
            token: self.token.map(GivenToken::open).transpose()?,
            tenant: self.tenant,
            watch_silence_max,
            signing_key,
            own_writes: OwnWrites::default(),
            waiting_leases: WaitingLeases::default(),
            departures: Departures::default(),
            turns: Turns::default(),
            hedging: Mutex::new(Hedging::new(tokio::time::Instant::now())),
            staleness: Staleness::new(self.on_staleness),
            is_probe_due: self.probes.into(),
            startup_port: self.startup_port,
        };
        Ok(Client::new(Arc::new(shared), self.timeout))
    }
}

#[cfg(test)]
mod tests {
    use rollcall_api::{MemberList, build};

    use super::*;

    #[test]
    fn builder_accepts_http_urls_and_host_and_port() {
        let build = |endpoint: &str| Client::builder().endpoint(endpoint).build();
        assert!(build("http://127.0.0.1:7900").is_ok());
        assert!(build("[::1]:7900").is_ok());
        let client = build("node-1:7900").expect("an endpoint without a scheme");
        assert_eq!(client.first_url(), "http://node-1:7900/");
        assert_eq!(build("https://node-1:7900").expect("https").first_url(), "https://node-1:7900/");
        for endpoint in ["ftp://a", "http://", "http://a?b", ""] {
            assert!(matches!(build(endpoint), Err(BuildError::Endpoint { .. })), "{endpoint}");
        }
        assert!(matches!(Client::builder().build(), Err(BuildError::NoEndpoint)));
    }

    #[test]
    fn token_goes_to_a_member_beyond_loopback_in_plain_text_only_if_http_is_written() {
        let addresses = vec!["10.0.0.2:7900".to_owned()];
        let list = build!(MemberList { cluster: "a".to_owned(), addresses });
        for (given, member) in
            [("127.0.0.1:7900", "https://10.0.0.2:7900/"), ("http://127.0.0.1:7900", "http://10.0.0.2:7900/")]
        {
            let client = Client::builder().endpoint(given).token("secret").build().expect("a client");
            let mut endpoints = client.endpoints();
            let first = endpoints.given().remove(0);
            endpoints.learn(&first, &list);
            assert_eq!(endpoints.in_order()[1].to_string(), member);
        }
    }

    #[test]
    fn builder_refuses_malformed_certificates() {
        let builder = || Client::builder().endpoint("https://a");
        for ca in ["", "no PEM"] {
            assert!(matches!(builder().ca(ca).build(), Err(BuildError::NoAuthority)), "{ca}");
        }
        let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert!(matches!(builder().ca(broken).build(), Err(BuildError::Http { .. })));
        let built = builder().client_certificate("no PEM", "no PEM").build();
        assert!(matches!(built, Err(BuildError::ClientCertificate { .. })), "{built:?}");
    }

    #[test]
    fn builder_refuses_a_token_that_does_not_fit_into_a_header() {
        let build = Client::builder().endpoint("http://a").token("a\nb").build();
        assert!(matches!(build, Err(BuildError::Header { what: "token", .. })));
    }

    #[test]
    fn builder_refuses_a_token_for_found_nodes_without_an_authority() {
        let build = |builder: Builder| builder.endpoint("mdns:").token("secret").build();
        let refused = build(Client::builder());
        assert!(matches!(refused, Err(BuildError::TokenWithoutAuthority)), "{refused:?}");
        let mixed = build(Client::builder().endpoint("https://a"));
        assert!(matches!(mixed, Err(BuildError::Endpoint { .. })), "{mixed:?}");
    }
}
