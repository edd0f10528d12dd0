//! Registrations that the node makes of what an agent says at an address, at first and whenever it reads it again.
//!
//! `rollcall_agents` reads, `card` and `tools` translate, and the node decides when to read and what to write.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use axum::http::{Request, Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use reqwest::Url;
use rollcall_agents::{
    self as agents, Body, ConnectionError, FoundCard, Http, McpServer, NoCard, ReadError, Sessions, Transport, Visit,
};
use rollcall_api::{CheckType, HealthCheck};
use rollcall_check::finding::Fault;
use rollcall_check::take_credentials;
use rollcall_net::log_limit::LogLimiter;
use rollcall_node::checks::{
    self, Connector, FetchError, Probe, ProbeHeaders, Reading, RequestError, Source, SourceReader,
};
use rollcall_node::{Caller, Error, Node};
use rollcall_registry::health::checks::SOURCE_CHECK;
use rollcall_registry::{
    Instance, KeySource, Kind, Metadata, PackedRegistration, REAP_AFTER_MS, Refusal, Registered, Registration,
    ServiceName, url_without_secrets,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::agent::{a2a_card, id_from, key, pack_card};
use super::card::{Card, UNSPECIFIED_HOST, has_unspecified_host};
use super::terms::Terms;
use super::{RegistrationLimits, distinct, json_text, local_card, metadata_in, tools};
use crate::http::Failure;
use crate::limits::CARD_BYTES_MAX;

/// Only the caller's own timeout limits the first read.
const TIMEOUT: Duration = Duration::MAX;

/// By default, that is one list of the tools a minute.
const CHECKS_PER_LIST: u32 = 6;

/// Many publishers wait only 5 s, and the nodes read the tools again soon.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(2);

/// A recipe shares the 8 KiB of a check with its URL and the registrant's scopes.
const RECIPE_BYTES_MAX: usize = 2_048;

/// What a node has too many of if a fetch gets no room.
const FETCHES: &str = "reads of agents in progress";

const KEY_IN_QUERY: &str = "must have no key in its query, because every reader of the registry gets the URL: give the \
                            key in `headers` of POST /api/sources, or by `rollcall register --header`";

/// For log lines that clients cause.
static LOG_LIMITER: LazyLock<LogLimiter> = LazyLock::new(LogLimiter::default);

/// Finds the instance of an address, whatever its name is now.
pub(crate) static ADDRESS: KeySource = KeySource {
    name: "source/address",
    reads_only_registration: false,
    texts: |instance, _, each| {
        if let Some((recipe, url)) = Source::of(instance).as_ref().and_then(Recipe::of) {
            each(&recipe.address_key(&url));
        }
    },
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Content {
    Card,
    Server,
    /// Only the tools of a server. The rest is from its `server.json`.
    Tools,
}

/// The protocol by which the nodes follow an instance, if they do.
pub(crate) fn protocol(instance: &Instance) -> Option<&'static str> {
    let (recipe, _) = Recipe::of(&Source::of(instance)?)?;
    Some(match recipe.content {
        Content::Card => "a2a",
        Content::Server | Content::Tools => "mcp",
    })
}

/// What to read, and what the client has set itself. Its JSON is stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Recipe {
    pub(crate) content: Content,
    pub(crate) name: Option<String>,
    pub(crate) version: Option<String>,
    pub(crate) tags: Vec<String>,
    #[serde(default, deserialize_with = "rollcall_api::json::literal")]
    pub(crate) metadata: Option<Map<String, Value>>,
    /// Whether tools keep their annotations, and local cards get the source's address. Only old stored entries lack
    /// that. A node does not change them, because their registrant may no longer have the rights or the quota for it.
    #[serde(default, rename = "has_level_8", skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_complete: bool,
}

impl Recipe {
    pub(crate) fn new(content: Content) -> Self {
        Self { content, name: None, version: None, tags: Vec::new(), metadata: None, is_complete: true }
    }

    fn of(source: &Source) -> Option<(Self, Url)> {
        serde_json::from_str(&source.recipe).ok().zip(source.url.parse().ok())
    }

    fn source(&self, url: &str, was_read: bool) -> Source {
        Source { url: url.to_owned(), recipe: json_text(self).0.into(), was_read }
    }

    fn address_key(&self, url: &Url) -> String {
        format!("{:?} {}", self.content, agents::agent_address(url))
    }

    fn card_text(&self, found: FoundCard) -> Vec<u8> {
        self.is_complete.then(|| local_card::relocated(&found)).flatten().unwrap_or(found.text)
    }

    /// Adds the client's own values to those of the agent.
    fn complete(&self, mut registration: Registration, limits: RegistrationLimits) -> Registration {
        if let Some(Ok(name)) = self.name.as_deref().map(ServiceName::parse) {
            registration.name = name;
        }
        registration.version = self.version.as_deref().map(Box::from).or(registration.version);
        let tags = self.tags.iter().cloned().chain(registration.tags.iter().map(ToString::to_string));
        registration.tags = distinct(tags.collect()).into_iter().take(limits.tags_max).map(Into::into).collect();
        registration.metadata = registration.metadata.merged(&metadata_in(self.metadata.clone().unwrap_or_default()));
        registration.extras.health_check = Some(json_text(&health_check()));
        registration
    }
}

/// Renews the lease of an agent that sends no heartbeats. Not by HTTP, because agents answer `HEAD` with 405.
pub(crate) fn health_check() -> HealthCheck {
    HealthCheck { check_type: Some(CheckType::Tcp), renews: Some(true), ..HealthCheck::default() }
}

/// A client's request to register what is at an address.
pub(crate) struct ByAddress {
    /// The member of the request that has the URL.
    pub(crate) member: &'static str,
    pub(crate) url: Url,
    pub(crate) headers: ProbeHeaders,
    pub(crate) recipe: Recipe,
    pub(crate) terms: Terms,
}

impl ByAddress {
    pub(crate) async fn register(
        mut self,
        node: &Node,
        by: &Caller,
        limits: RegistrationLimits,
    ) -> Result<(PackedRegistration, Registered), Failure> {
        self.check()?;
        self.admit_headers(node)?;
        self.terms.reap_after_ms.get_or_insert(REAP_AFTER_MS);
        let (registration, url, tools) = if self.recipe.content == Content::Card {
            let (registration, url) = self.fetch_card(node, by, limits).await?;
            (registration, url, None)
        } else {
            let (server, reading) =
                fetch_server(node, by, &self.url, &self.headers, None, TIMEOUT).await.map_err(|error| {
                    if error == FetchError::from(RequestError::BUSY) {
                        return Failure::overloaded(FETCHES);
                    }
                    let is_elsewhere = error == FetchError::from(RequestError::http_code(404));
                    let hint = if is_elsewhere { "; give its exact URL, which usually ends with /mcp" } else { "" };
                    Failure::coded_fault(
                        "tools_not_read",
                        self.member,
                        format!("leads to no MCP server: {error}{hint}"),
                    )
                })?;
            (
                tools::registration(&server, &self.url, &self.terms, limits),
                self.url.clone(),
                Some((server.tools, reading)),
            )
        };
        let mut registration = self.recipe.complete(registration, limits);
        if self.terms.id.is_none() {
            node.wait_for_latest_or_local(by).await?;
            let known = node.replaceable_with_key(by, &ADDRESS.key(&self.recipe.address_key(&url)));
            registration.id = known.unwrap_or_else(|| id_from(registration.name.as_str(), &registration.url));
        }
        if let Some((tools, reading)) = tools {
            let whole = with_tools(&reading, registration, tools, &self.recipe, limits).await;
            registration = whole.map_err(|_| Failure::overloaded(FETCHES))?;
        }
        let (registration, source) = (pack_card(&registration)?, self.recipe.source(url.as_str(), true));
        Ok((registration.clone(), node.register_with_source(by, registration, source, self.headers).await?))
    }

    /// Every reader gets the URL, so its password becomes a header. Only the client knows the header for a key.
    fn admit_headers(&mut self, node: &Node) -> Result<(), Failure> {
        let fault = |message: String| Failure::fault(self.member, message);
        take_credentials(&mut self.url, &mut self.headers).map_err(|error| fault(error.to_string()))?;
        if url_without_secrets(self.url.as_str(), Kind::Agent).is_some() {
            return Err(fault(KEY_IN_QUERY.to_owned()));
        }
        if self.headers.is_empty() {
            return Ok(());
        }
        let probe = Probe::new(self.url.as_str(), &mut self.headers).map_err(|error| fault(error.to_string()))?;
        node.probe_obstacle(&probe, &self.headers)
            .map_or(Ok(()), |obstacle| Err(fault(format!("cannot be read: {obstacle}"))))
    }

    fn check(&self) -> Result<(), Failure> {
        let interval_ms = checks::interval_ms(None, None, self.terms.ttl_ms, true);
        if interval_ms > self.terms.ttl_ms / 2 {
            let rule = format!("must be at least {}, because the nodes renew the lease", 2 * interval_ms);
            return Err(Failure::fault("ttl_ms", rule));
        }
        if json_text(&self.recipe).0.len() > RECIPE_BYTES_MAX {
            let rule = format!("must take at most {RECIPE_BYTES_MAX} bytes together with name, version and tags");
            return Err(Failure::fault("metadata", rule));
        }
        Ok(())
    }

    /// Also returns where the card is. The client may not be allowed to read that server, so no error quotes it.
    async fn fetch_card(
        &self,
        node: &Node,
        by: &Caller,
        limits: RegistrationLimits,
    ) -> Result<(Registration, Url), Failure> {
        let fault = |what: String| Failure::coded_fault("card_not_fetched", self.member, format!("leads to {what}"));
        let read = |reading: Reading| async move {
            let found = agents::read_card(&Outbound(reading.clone()), &self.url, CARD_BYTES_MAX).await;
            found.map(|found| (found, reading))
        };
        let found =
            node.fetch(by, self.url.as_str(), &self.headers, TIMEOUT, read).await.map_err(|error| match error {
                FetchError::Faulty(RequestError::BUSY) => Failure::overloaded(FETCHES),
                error => fault(format!("no card: {error}")),
            })?;
        let (found, reading) = found.map_err(|NoCard { cause, tried }| {
            let tried: Vec<_> = tried.iter().map(Url::as_str).collect();
            fault(format!("no card: {cause} (tried {})", tried.join(", ")))
        })?;
        let (terms, invalid) = (self.terms.clone(), fault("no card: the document is no valid A2A card".to_owned()));
        let (url, recipe) = (found.url.clone(), self.recipe.clone());
        let parsing = reading.parse(found.text.len(), move || {
            let text = recipe.card_text(found);
            let registration = Card::parse(&text, limits).map_err(|_| invalid)?.registration(&terms, limits);
            // Each skill repeats the card's modes, so this can be far larger than the card.
            pack_card(&registration).map(|_| registration)
        });
        let registration = parsing.await.map_err(|_| Failure::overloaded(FETCHES))??;
        if let Some(reason) = node.check_obstacle(&health_check(), &registration.url) {
            if let Some(untold) = LOG_LIMITER.admit(Instant::now()) {
                let tenant = by.tenant();
                tracing::info!(%tenant, reason, untold, "did not register an agent by the URL of its card");
            }
            return Err(fault(match has_unspecified_host(&registration.url) {
                true => format!("a card whose URL {UNSPECIFIED_HOST}"),
                false => "an agent that the nodes cannot check: the URL in its card needs a port, and an address \
                          that their setting check_allow allows"
                    .to_owned(),
            }));
        }
        Ok((registration, url))
    }
}

/// Registers a published server with its tools. If that fails, it keeps the tools that it had, and this returns why.
pub(crate) async fn publish(
    node: &Node,
    by: &Caller,
    mut registration: Registration,
    limits: RegistrationLimits,
) -> Result<Option<String>, Failure> {
    let url = Url::parse(&registration.url).map_err(|error| Failure::fault("remotes[0].url", error.to_string()))?;
    let recipe = Recipe::new(Content::Tools);
    let (source, headers) = (|was_read| recipe.source(url.as_str(), was_read), ProbeHeaders::default());
    let whole = async {
        let (server, reading) =
            fetch_server(node, by, &url, &headers, transport(&registration), PUBLISH_TIMEOUT).await?;
        Ok::<_, FetchError>(with_tools(&reading, registration.clone(), server.tools, &recipe, limits).await?)
    };
    let cause = match whole.await {
        Ok(whole) => match node.register_with_source(by, whole.pack(), source(true), headers.clone()).await {
            Ok(_) => return Ok(None),
            Err(Error::Refused(refusal @ Refusal::QuotaExceeded { .. })) => refusal.to_string(),
            Err(error) => return Err(error.into()),
        },
        // The usual advice would be taken for `remotes[].headers`, which every reader gets.
        Err(error) if error == FetchError::from(RequestError::http_code(401)) => {
            "HTTP code 401; to give the nodes credentials, use `rollcall register --mcp URL --header`".to_owned()
        }
        Err(error) => error.to_string(),
    };
    let known = node.read(by, |view| view.get(&registration.id)).map(|view| view.instance);
    let old_recipe = Recipe { is_complete: false, ..recipe.clone() };
    let sources = [source(true), old_recipe.source(url.as_str(), true)];
    let known = known.filter(|known| Source::of(known).is_some_and(|source| sources.contains(&source)));
    if let Some(known) = known.as_ref().map(|known| known.registration()) {
        let counts = Metadata::new(known.metadata.filter(|(name, _)| key::MCP_LEFT_OUT.contains(name)));
        registration.metadata = registration.metadata.merged(&counts);
        registration.capabilities = known.to_registration().capabilities;
    }
    node.register_with_source(by, registration.pack(), source(known.is_some()), headers).await?;
    Ok(Some(cause))
}

async fn fetch_server(
    node: &Node,
    by: &Caller,
    url: &Url,
    headers: &ProbeHeaders,
    transport: Option<Transport>,
    timeout: Duration,
) -> Result<(McpServer, Reading), FetchError> {
    let read = |reading: Reading| async move {
        let server = agents::read_server(&Outbound(reading.clone()), url, transport).await;
        server.map(|server| (server, reading))
    };
    Ok(node.fetch(by, url.as_str(), headers, timeout, read).await?.map_err(request_error)?)
}

async fn with_tools(
    reading: &Reading,
    mut registration: Registration,
    tools: Vec<String>,
    recipe: &Recipe,
    limits: RegistrationLimits,
) -> Result<Registration, RequestError> {
    let annotates = recipe.is_complete;
    let parsing = reading.parse(tools.iter().map(String::len).sum(), move || {
        tools::set_tools(&mut registration, &tools, annotates, limits);
        registration
    });
    parsing.await
}

fn transport(registration: &Registration) -> Option<Transport> {
    Transport::parse(registration.metadata.pairs().get(key::MCP_TRANSPORT)?.label()?)
}

/// Reads sources again for the node.
pub(crate) struct Reader {
    limits: RegistrationLimits,
    sessions: Sessions,
}

impl SourceReader for Reader {
    fn read<'a>(
        &'a self,
        reading: Reading,
        source: &'a Source,
        instance: &'a Instance,
    ) -> BoxFuture<'a, Result<PackedRegistration, RequestError>> {
        Box::pin(async move {
            let (recipe, url) = Recipe::of(source).ok_or(RequestError::UNUSABLE)?;
            match recipe.content {
                Content::Card => self.read_card(reading, recipe, &url, instance).await,
                Content::Server | Content::Tools => self.read_server(reading, recipe, &url, instance).await,
            }
        })
    }

    fn tidy(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.sessions.end_unused())
    }
}

impl Reader {
    pub(crate) fn new(limits: RegistrationLimits) -> Self {
        Self { limits, sessions: Sessions::default() }
    }

    async fn read_card(
        &self,
        reading: Reading,
        recipe: Recipe,
        url: &Url,
        instance: &Instance,
    ) -> Result<PackedRegistration, RequestError> {
        let found = agents::read_card(&Outbound(reading.clone()), url, CARD_BYTES_MAX).await;
        let found = found.map_err(|missing| request_error(missing.cause))?;
        let (before, unchanged) = (a2a_card(instance).unwrap_or_default(), instance.registration.clone());
        if before.as_bytes() == found.text {
            return Ok(unchanged);
        }
        let (before, limits) = (before.to_owned(), self.limits);
        let terms = Terms::of(&instance.registration.stored_view().to_registration());
        let parsing = reading.parse(before.len() + found.text.len(), move || {
            let text = recipe.card_text(found);
            if agents::card_content(before.as_bytes()) == agents::card_content(&text) {
                return Ok(unchanged);
            }
            let card = Card::parse(&text, limits).map_err(|_| RequestError::UNUSABLE)?;
            pack_card(&recipe.complete(card.registration(&terms, limits), limits))
                .map_err(|_| RequestError::TOO_LARGE)
        });
        parsing.await?
    }

    async fn read_server(
        &self,
        reading: Reading,
        recipe: Recipe,
        url: &Url,
        instance: &Instance,
    ) -> Result<PackedRegistration, RequestError> {
        // The check gets another version with another URL or secret, and the instance another lease with other content.
        let version = instance.rare.named_checks().iter().find(|it| it.id() == SOURCE_CHECK).map(|it| it.version);
        let (key, stored) =
            (&format!("{:?}", (instance.key(), instance.created_revision, version)), instance.lease.0);
        let interval = Duration::from_millis(Source::interval_ms(instance.registration.ttl_ms()).into());
        let visit = Visit {
            key,
            http: &Outbound(reading.clone()),
            lasting_http: Arc::new(Lasting(reading.connector())),
            url,
            transport: instance.metadata_text(key::MCP_TRANSPORT).and_then(Transport::parse),
            stored: Some(stored),
            // Between two checks, so that it does not depend on their delays which of them lists.
            list_after: interval * (2 * CHECKS_PER_LIST - 1) / 2,
            end_after: interval * CHECKS_PER_LIST,
        };
        let Some(server) = self.sessions.check(&visit).await.map_err(request_error)? else {
            return Ok(instance.registration.clone());
        };
        let (mut registration, limits) = (instance.registration.stored_view().to_registration(), self.limits);
        if recipe.content == Content::Server {
            let terms = Terms::of(&registration);
            registration = recipe.complete(tools::registration(&server, url, &terms, limits), limits);
        }
        let registration = with_tools(&reading, registration, server.tools, &recipe, limits).await?;
        let registration = pack_card(&registration).map_err(|_| RequestError::TOO_LARGE)?;
        if registration == instance.registration {
            self.sessions.confirm(key, stored);
        }
        Ok(registration)
    }
}

struct Lasting(Arc<Connector>);

impl Http for Lasting {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, ConnectionError>> {
        Box::pin(async move { Ok(self.0.send(request).await?) })
    }
}

struct Outbound(Reading);

impl Http for Outbound {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, ConnectionError>> {
        Box::pin(async move { Ok(self.0.send(request).await?) })
    }

    fn parse(&self, bytes: usize, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'_, Result<(), ConnectionError>> {
        Box::pin(async move { Ok(self.0.parse(bytes, work).await?) })
    }
}

fn request_error(error: ReadError) -> RequestError {
    match error {
        ReadError::Connection(error) => error.downcast_ref().copied().unwrap_or(RequestError::NO_ANSWER),
        ReadError::Status(code) => RequestError::http_code(code),
        ReadError::Rpc(code) => RequestError(Fault::RpcError(code).into()),
        ReadError::Redirects => RequestError(Fault::Redirects.into()),
        ReadError::NoAnswer => RequestError::NO_ANSWER,
        ReadError::Unusable => RequestError::UNUSABLE,
        ReadError::TooLarge => RequestError::TOO_LARGE,
    }
}
