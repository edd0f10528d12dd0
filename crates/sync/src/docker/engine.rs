//! Requests to a Docker engine, in the engine's own version of the API.

use std::cell::Cell;
use std::collections::HashMap;
use std::future::ready;
use std::net::UdpSocket;

use bollard::models::{ContainerInspectResponse, ContainerSummary, EventMessage, SystemInfo};
use futures_util::stream::{self, LocalBoxStream};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt};
use http::StatusCode;
use jiff::Timestamp;
use rollcall_client::api::{Address, Host};
use tokio::time::Instant;

use super::connection::{self, Connection, RequestError};
use super::container::{Container, Exit};
use crate::error::{Error, causes};
use crate::platform::in_time;

const CONNECT: &str = "reach Docker (DOCKER_HOST, or /var/run/docker.sock)";
const READ_EVENTS: &str = "read Docker's events";

/// A container may have changed.
pub(super) struct Event {
    pub(super) container: String,
    /// The signal that it got, and when.
    pub(super) signal: Option<(i32, Timestamp)>,
    /// Set if it has ended. It comes with its name and its labels, because it may be removed at once.
    pub(super) exit: Option<(Exit, HashMap<String, String>)>,
}

pub(super) struct Engine {
    docker: Connection,
    pub(super) id: Option<String>,
    /// The name of its host.
    pub(super) machine: Option<String>,
    /// The last event, or else the connection, by the engine's clock and by ours. So the clocks cannot drift apart.
    heard_at: Cell<(Timestamp, Instant)>,
}

impl Engine {
    pub(super) async fn connect() -> Result<Self, Error> {
        let docker = Connection::from_environment().map_err(|error| Error::setup(CONNECT, &*error))?;
        let docker = ask(CONNECT, docker.with_engines_version()).await?;
        let info: SystemInfo = ask("read Docker's /info", docker.get("/info")).await?;
        let time = info.system_time.and_then(|time| time.parse().ok()).unwrap_or_else(Timestamp::now);
        Ok(Self {
            docker,
            id: info.id.filter(|id| !id.is_empty()),
            machine: info.name,
            heard_at: Cell::new((time, Instant::now())),
        })
    }

    pub(super) fn now(&self) -> Timestamp {
        let (time, instant) = self.heard_at.get();
        time.checked_add(instant.elapsed()).unwrap_or(Timestamp::MAX)
    }

    /// The engine remembers its last 256.
    pub(super) async fn past_events(&self) -> Result<Vec<Event>, Error> {
        let query = events_query(Timestamp::constant(1, 0), Some(self.heard_at.get().0));
        let text = ask(READ_EVENTS, self.docker.read("/events", &query)).await?;
        let messages = serde_json::Deserializer::from_slice(&text).into_iter::<EventMessage>();
        let events: Result<_, _> = messages.filter_map(|message| message.map(event).transpose()).collect();
        events.map_err(|error| Error::platform(READ_EVENTS, &error))
    }

    /// All from the last one on. Ends with an error.
    pub(super) fn events(&self) -> LocalBoxStream<'_, Result<Event, Error>> {
        let since = self.heard_at.get().0;
        let messages = self.docker.follow::<EventMessage>("/events", events_query(since, None)).try_flatten_stream();
        let messages = messages.map_err(|error| Error::platform(READ_EVENTS, &error)).inspect_ok(move |message| {
            if let Some(time) = time(message).filter(|time| since < *time) {
                self.heard_at.set((time, Instant::now()));
            }
        });
        let end = Error::Platform { action: READ_EVENTS.to_owned(), reason: "the engine ended them".to_owned() };
        messages.try_filter_map(|message| ready(Ok(event(message)))).chain(stream::iter([Err(end)])).boxed_local()
    }

    pub(super) async fn list(&self) -> Result<Vec<ContainerSummary>, Error> {
        ask("list the containers", self.docker.get("/containers/json")).await
    }

    /// None if the container is gone.
    pub(super) async fn inspect(&self, id: &str) -> Result<Option<Container>, String> {
        let Some(inspected) = self.inspect_one(id).await? else { return Ok(None) };
        let mode = inspected.host_config.as_ref().and_then(|config| config.network_mode.clone());
        let mut container = Container::new(inspected);
        if let Some(owner) = mode.as_ref().and_then(|mode| mode.strip_prefix("container:")) {
            container.share_network(self.inspect_one(owner).await?.unwrap_or_default());
        }
        Ok(Some(container))
    }

    async fn inspect_one(&self, id: &str) -> Result<Option<ContainerInspectResponse>, String> {
        let path = format!("/containers/{id}/json");
        match in_time("inspect it", self.docker.get(&path)).await.map_err(|error| error.to_string())? {
            Err(RequestError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
            result => result.map(Some).map_err(|error| causes(&error)),
        }
    }
}

/// Whether the engine, or a proxy for it, is on this machine.
pub(super) fn is_local() -> bool {
    let url = connection::host().unwrap_or_default();
    url.starts_with("unix://") || Address::parse(&url).is_some_and(|address| is_this_machine(&address.host))
}

pub(super) fn is_this_machine(host: &Host) -> bool {
    match host {
        Host::Ip(address) => UdpSocket::bind((*address, 0)).is_ok(),
        Host::Name(name) => name == "localhost" || *name == crate::host_name(),
    }
}

async fn ask<T>(action: &str, request: impl Future<Output = Result<T, RequestError>>) -> Result<T, Error> {
    in_time(action, request).await?.map_err(|error| Error::platform(action, &error))
}

fn events_query(since: Timestamp, until: Option<Timestamp>) -> Vec<(&'static str, String)> {
    let text = |time: Timestamp| format!("{}.{:09}", time.as_second(), time.subsec_nanosecond());
    let mut query = vec![("since", text(since))];
    query.extend(until.map(|until| ("until", text(until))));
    // A filter by label would hide the events of networks.
    query.push(("filters", r#"{"type":["container","network"]}"#.to_owned()));
    query
}

fn time(message: &EventMessage) -> Option<Timestamp> {
    Timestamp::from_nanosecond(message.time_nano?.into()).ok()
}

/// None for the events that each health check causes.
fn event(message: EventMessage) -> Option<Event> {
    let time = time(&message);
    let (action, actor) = (message.action.filter(|action| !action.starts_with("exec_"))?, message.actor?);
    let mut attributes = actor.attributes.unwrap_or_default();
    let signal = attributes.get("signal").filter(|_| action == "kill").and_then(|signal| signal.parse().ok());
    let container = if action.ends_with("connect") { attributes.remove("container") } else { actor.id };
    let code = attributes.get("exitCode").filter(|_| action == "die").and_then(|code| code.parse().ok());
    let exit = code.zip(time).map(|(code, at)| (Exit { code, at }, attributes));
    Some(Event { container: container?, signal: signal.zip(time), exit })
}
