//! The Rust SDK of Rollcall: register instances, renew their leases, and discover other instances.
//!
//! - A [`Client`] needs one node that answers, and learns the other members from it. If one does not respond, it tries
//!   the next. Every node serves every request.
//! - A write with an unknown outcome is repeated only if a second execution does no harm. No request waits longer
//!   than its timeout.
//! - A client finds its own writes at any node.
//! - Lookups and watches leave a node that has lost its leader. If all nodes have, they use the newest state, and
//!   [`Client::staleness`] says how old it is.
//! - A [`KeepAlive`] and a watch outlast any failure of the cluster. They wait for it at their start, too.
//! - A watch delivers every change once and in order, over any number of connections and nodes. If it cannot, it
//!   says so and starts again.
//! - The client connects to nodes directly: it uses no proxy and follows no redirect.
//! - The endpoint `mdns:` stands for the nodes on the local network. The client searches for them only while it knows
//!   no node that it can reach.
//! - One request renews all leases that a client keeps.
//! - Only the cluster that granted a lease may renew or end it. If the endpoints lead to another one, the client
//!   registers its instances there, and watches start again.
//! - Only [`Client::from_env`] and [`Builder::from_env`] read the variables `ROLLCALL_…`.
//! - The client enforces no rules of the registry. The node decides.
//! - Only a [`Directory`] has a cache. Its background task ends when the directory is dropped. A client that had to
//!   fall back on other nodes has such a task too, which probes the given endpoints.
//!
//! [`KeepAlive`] keeps an instance registered while the program runs:
//!
//! ```no_run
//! use rollcall_client::api::{Capability, Kind};
//! use rollcall_client::{Client, DiscoverQuery, Filters, Registration, build};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::from_env()?;
//!
//! let translator = build!(Registration {
//!     id: Some("translator-1".into()),
//!     name: "translator".into(),
//!     kind: Some(Kind::Agent),
//!     url: "http://127.0.0.1:8080".into(),
//!     capabilities: Some(vec![Capability::Name("translate".into())]),
//!     ttl_ms: Some(10_000),
//! });
//! let presence = client.keep_alive(&translator.with_check("/health")).await?;
//! let presence = presence.on_state(|state, _| tracing::info!("the translator is {state}"));
//! presence.reporter().set_metadata("load", 0.2);
//! let present = tokio::spawn(presence.run(async {
//!     let _ = tokio::signal::ctrl_c().await;
//! }));
//!
//! let filters = Filters { capabilities: vec!["translate".into()], ..Filters::default() };
//! for service in client.instances(&DiscoverQuery::from(filters)).await?.services {
//!     tracing::info!("{} at {}", service.id, service.url);
//! }
//! present.await??;
//! # Ok(())
//! # }
//! ```
//!
//! [`Directory`] keeps the current instances in memory, and picks one for each call:
//!
//! ```no_run
//! use rollcall_client::{Client, Directory, Filters};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::from_env()?;
//! let translators = Filters {
//!     capabilities: vec!["translate".into()],
//!     statuses: vec!["active".into()],
//!     ..Filters::default()
//! };
//! let directory = Directory::start(&client, translators);
//! let http = Directory::http_client().build()?;
//! let response = directory.call(|translator| http.post(&translator.url).body("Hallo").send()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! [`InstanceWatch`] delivers each change as it happens:
//!
//! ```no_run
//! use rollcall_client::{Client, InstanceEvent, WatchQuery};
//!
//! # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
//! let mut watch = client.watch_instances(&WatchQuery::default()).await?;
//! while let Some(event) = watch.next().await {
//!     match event? {
//!         InstanceEvent::Init { .. } => tracing::info!("the current instances follow; forget all others"),
//!         InstanceEvent::Present(service) => tracing::info!("{} is there", service.id),
//!         InstanceEvent::Changed(update) => tracing::info!("{} {}", update.service.id, update.update_type),
//!         _ => {}
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! The numbers of rules mean those of `docs/reference/client-rules.md`. Read in this order: [`Client`], `endpoints`,
//! `rounds` (how a request finds a node), `connecting`, `hedging`, `attempt`, `fallback`, `pools`, `staleness`,
//! `own_writes`, `leases`, [`KeepAlive`], `description`, `granting_cluster`, `shared_heartbeats`, `departures`,
//! [`InstanceWatch`], [`Directory`], [`Error`].

mod attempt;
mod backup;
mod bindings;
mod body;
mod client;
mod cluster;
mod compression;
mod connecting;
mod departures;
mod description;
mod diagnostics;
mod directory;
mod endpoint;
mod endpoints;
mod environment;
mod error;
mod fallback;
mod federation;
mod granting_cluster;
mod hedging;
mod keep_alive;
mod lease_state;
mod leases;
mod node_search;
mod operator;
mod overview;
mod own_address;
mod own_writes;
mod pick;
mod pools;
mod query;
mod reporter;
mod request;
mod response;
mod rounds;
mod search;
mod shared_heartbeats;
mod signature;
mod sleep_watch;
mod sources;
mod staleness;
mod startup_port;
mod tenancy;
mod tls;
mod token;
mod turns;
mod watch;

/// Compiles the examples of the guide. The file is a link, which `cargo package` replaces by a copy.
#[cfg(doctest)]
#[doc = include_str!("../tests/guide.txt")]
struct Guide;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

pub use backup::Backup;
pub use client::{Builder, Client, Condition, Readiness};
pub use cluster::{ChangeTerms, ClusterChange};
pub use description::{Description, McpDescription};
pub use diagnostics::{Health, HealthWarning};
pub use directory::{CallError, CallOptions, Change, Directory, DirectoryBuilder, Strategy, Updates, is_unreached};
pub use error::{BuildError, Error, WatchFault, with_sources};
pub use keep_alive::{KeepAlive, KeepAliveError};
pub use lease_state::LeaseState;
pub use node_search::SearchError;
pub use operator::Order;
pub use overview::{ChangesQuery, GroupSort, GroupsQuery};
pub use pick::Picker;
pub use query::{Consistency, DiscoverQuery, Federated, Filters, PickQuery, RankBy, Sort, WatchQuery, WatchStart};
pub use reporter::Reporter;
pub use rollcall_api as api;
pub use rollcall_api::{
    HeartbeatRequest, Instance, InstanceUpdate, Problem, Registration, ResumePoint, UpdateType, build,
};
pub use signature::stamp_registration;
pub use startup_port::{StartupPort, StartupPortError};
pub use tls::TlsTrouble;
pub use token::Token;
pub use watch::{InitCause, InstanceEvent, InstanceWatch};
