//! Registrations that the node makes of what an agent says at an address, at first and whenever it reads it again.
//!
//! `rollcall_agents` reads, `card` and `tools` translate, and the node decides when to read and what to write.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use axum::http::{Request, Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use reqwest::Url;
use rollcall_agents::{self as agents, Body, ConnectionError, Http, McpServer, NoCard, ReadError, Transport};
use rollcall_api::{CheckType, HealthCheck};
use rollcall_net::log_limit::LogLimiter;
use rollcall_node::checks::{self, FetchError, Reading, RequestError, Source, SourceReader};
use rollcall_node::{Caller, Error, Node};
use rollcall_registry::{
    Instance, KeySource, Metadata, PackedRegistration, Refusal, Registered, Registration, ServiceName,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::agent::{a2a_card, id_from, key, pack_card};
use super::card::{Card, UNSPECIFIED_HOST, has_unspecified_host};
use super::terms::Terms;
use super::{RegistrationLimits, distinct, json_text, metadata_in, tools};
use crate::http::Failure;
use crate::limits::CARD_BYTES_MAX;

/// Such an agent does not know the registry, so nothing would register it again. Three days outlast a weekend.
pub(crate) const REAP_AFTER_MS: u32 = 3 * 86_400_000;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Many publishers wait only 5 s, and the nodes read the tools again soon.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(2);

/// A recipe shares the 8 KiB of a check with its URL and the registrant's scopes.
const RECIPE_BYTES_MAX: usize = 2_048;

/// What a node has too many of if a fetch gets no room.
const FETCHES: &str = "reads of agents in progress";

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

/// What to read, and what the client has set itself. Its JSON is stored.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Recipe {
    pub(crate) content: Content,
    pub(crate) name: Option<String>,
    pub(crate) version: Option<String>,
    pub(crate) tags: Vec<String>,
    #[serde(default, deserialize_with = "rollcall_api::json::literal")]
    pub(crate) metadata: Option<Map<String, Value>>,
}

impl Recipe {
    pub(crate) fn new(content: Content) -> Self {
        Self { content, name: None, version: None, tags: Vec::new(), metadata: None }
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
        self.terms.reap_after_ms.get_or_insert(REAP_AFTER_MS);
        let (registration, url, tools) = if self.recipe.content == Content::Card {
            let (registration, url) = self.fetch_card(node, by, limits).await?;
            (registration, url, None)
        } else {
            let (server, reading) = fetch_server(node, by, &self.url, None, TIMEOUT).await.map_err(|error| {
                if error == FetchError::from(RequestError::BUSY) {
                    return Failure::overloaded(FETCHES);
                }
                let is_elsewhere = [301, 302, 307, 308, 404]
                    .into_iter()
                    .any(|code| error == FetchError::from(RequestError::http_code(code)));
                let hint = if is_elsewhere { "; give its exact URL, which usually ends with /mcp" } else { "" };
                Failure::coded_fault("tools_not_read", self.member, format!("leads to no MCP server: {error}{hint}"))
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
            let whole = with_tools(&reading, registration, tools, limits).await;
            registration = whole.map_err(|_| Failure::overloaded(FETCHES))?;
        }
        let (registration, source) = (pack_card(&registration)?, self.recipe.source(url.as_str(), true));
        Ok((registration.clone(), node.register_with_source(by, registration, source).await?))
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
        let found = node.fetch(by, self.url.as_str(), TIMEOUT, read).await.map_err(|error| match error {
            FetchError::Faulty(RequestError::BUSY) => Failure::overloaded(FETCHES),
            error => fault(format!("no card: {error}")),
        })?;
        let (found, reading) = found.map_err(|NoCard { cause, tried }| {
            let tried: Vec<_> = tried.iter().map(Url::as_str).collect();
            fault(format!("no card: {cause} (tried {})", tried.join(", ")))
        })?;
        let (terms, invalid) = (self.terms.clone(), fault("no card: the document is no valid A2A card".to_owned()));
        let parsing = reading.parse(found.text.len(), move || {
            let registration = Card::parse(&found.text, limits).map_err(|_| invalid)?.registration(&terms, limits);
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
                false => "an agent that the nodes cannot check, so its lease would expire".to_owned(),
            }));
        }
        Ok((registration, found.url))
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
    let source = |was_read| Recipe::new(Content::Tools).source(url.as_str(), was_read);
    let whole = async {
        let (server, reading) = fetch_server(node, by, &url, transport(&registration), PUBLISH_TIMEOUT).await?;
        Ok::<_, FetchError>(with_tools(&reading, registration.clone(), server.tools, limits).await?)
    };
    let cause = match whole.await {
        Ok(whole) => match node.register_with_source(by, whole.pack(), source(true)).await {
            Ok(_) => return Ok(None),
            Err(Error::Refused(refusal @ Refusal::QuotaExceeded { .. })) => refusal.to_string(),
            Err(error) => return Err(error.into()),
        },
        Err(error) => error.to_string(),
    };
    let known = node.read(by, |view| view.get(&registration.id)).map(|view| view.instance);
    let known = known.filter(|known| Source::of(known) == Some(source(true)));
    if let Some(known) = known.as_ref().map(|known| known.registration()) {
        let counts = Metadata::new(known.metadata.filter(|(name, _)| key::MCP_LEFT_OUT.contains(name)));
        registration.metadata = registration.metadata.merged(&counts);
        registration.capabilities = known.to_registration().capabilities;
    }
    node.register_with_source(by, registration.pack(), source(known.is_some())).await?;
    Ok(Some(cause))
}

async fn fetch_server(
    node: &Node,
    by: &Caller,
    url: &Url,
    transport: Option<Transport>,
    timeout: Duration,
) -> Result<(McpServer, Reading), FetchError> {
    let read = |reading: Reading| async move {
        let server = agents::read_server(Arc::new(Outbound(reading.clone())), url, transport).await;
        server.map(|server| (server, reading))
    };
    Ok(node.fetch(by, url.as_str(), timeout, read).await?.map_err(request_error)?)
}

async fn with_tools(
    reading: &Reading,
    mut registration: Registration,
    tools: Vec<String>,
    limits: RegistrationLimits,
) -> Result<Registration, RequestError> {
    let parsing = reading.parse(tools.iter().map(String::len).sum(), move || {
        tools::set_tools(&mut registration, &tools, limits);
        registration
    });
    parsing.await
}

fn transport(registration: &Registration) -> Option<Transport> {
    Transport::parse(registration.metadata.pairs().get(key::MCP_TRANSPORT)?.label()?)
}

/// Reads sources again for the node.
pub(crate) struct Reader(pub(crate) RegistrationLimits);

impl SourceReader for Reader {
    fn read<'a>(
        &'a self,
        reading: Reading,
        source: &'a Source,
        instance: &'a Instance,
    ) -> BoxFuture<'a, Result<PackedRegistration, RequestError>> {
        Box::pin(async move {
            let (recipe, url) = Recipe::of(source).ok_or(RequestError::UNUSABLE)?;
            let (http, limits) = (Outbound(reading.clone()), self.0);
            // A read that hangs must hold no copy of a large registration.
            let known = || instance.registration().to_registration();
            let pack = |registration: Registration| pack_card(&registration).map_err(|_| RequestError::TOO_LARGE);
            if recipe.content == Content::Card {
                let found = agents::read_card(&http, &url, CARD_BYTES_MAX).await;
                let text = found.map_err(|missing| request_error(missing.cause))?.text;
                let (before, unchanged) = (a2a_card(instance).unwrap_or_default(), instance.registration.clone());
                if before.as_bytes() == text {
                    return Ok(unchanged);
                }
                let (before, terms) = (before.to_owned(), Terms::of(&known()));
                let parsing = reading.parse(before.len() + text.len(), move || {
                    if agents::card_content(before.as_bytes()) == agents::card_content(&text) {
                        return Ok(unchanged);
                    }
                    let card = Card::parse(&text, limits).map_err(|_| RequestError::UNUSABLE)?;
                    pack(recipe.complete(card.registration(&terms, limits), limits))
                });
                return parsing.await?;
            }
            let transport = transport(&known());
            let server = agents::read_server(Arc::new(http), &url, transport).await.map_err(request_error)?;
            let mut registration = known();
            if recipe.content == Content::Server {
                let terms = Terms::of(&registration);
                registration = recipe.complete(tools::registration(&server, &url, &terms, limits), limits);
            }
            pack(with_tools(&reading, registration, server.tools, limits).await?)
        })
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
        ReadError::NoAnswer => RequestError::NO_ANSWER,
        ReadError::Unusable => RequestError::UNUSABLE,
        ReadError::TooLarge => RequestError::TOO_LARGE,
    }
}
