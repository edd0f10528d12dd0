//! The native API: `/api/…`, and the routes for operators and orchestrators.
//!
//! `translate` converts between the types of the API and those of the registry. [`render`] writes instances, the most
//! frequent output, directly as JSON text.
//!
//! Read in this order: `params` and `parse` for input, then `signing`; `translate`, [`render`], `cursor` and `frame`
//! for output; then the handlers, with those for operators in `admin`.

mod admin;
mod changes;
mod check_results;
mod cluster;
mod cursor;
mod deregistrations;
mod discovery;
mod down;
mod filter_orders;
mod frame;
mod groups;
pub(super) mod health;
mod heartbeats;
mod named_checks;
mod openapi;
mod orders;
mod params;
mod parse;
mod pick;
mod search;
mod services;
mod signatures;
mod signing;
mod socket;
mod sources;
mod tenants;
pub(crate) mod translate;
mod watch;
mod whoami;

use std::sync::Arc;

use axum::extract::{FromRef, Request};
use axum::http::StatusCode;
use axum::response::Response;
use rollcall_node::watch::Encoding;
use rollcall_node::{Caller, Load, Node, RefreshResult};
use rollcall_registry::{SettingChange, SettingOutcome};
use serde::Serialize;
use serde_json::Value;

use super::{ProtocolContext, SettingRules};
use crate::http::{
    Access, Endpoint, Failure, Faults, JsonBody, Protocol, body_missing, json, read_json_body, routes,
    set_revision_header, with,
};
use crate::limits::BODY_BYTES_MAX;
use crate::metrics::Exposition;
use crate::registration::RegistrationLimits;
use crate::render::Renderer;
use crate::settings::settings;
use admin::{
    access_mode, access_tokens, alerts, backup, bindings, checks, join_tokens, members, protection, quota, ranking,
    tenancy, trust, upgrade,
};
use frame::{EventEncoding, EventForm};
use params::Federated;

settings! {
    /// The settings of the native API.
    pub struct Settings => Config {
        /// Compress long pages of `GET /api/services` for clients that accept zstd. This saves most of their bytes, but
        /// takes more processor time unless clients share a page.
        compress_lookups: bool = true, "BOOL";
    }
}

impl SettingRules for Config {}

/// The state that the API's handlers share.
#[derive(Clone)]
pub(super) struct Native {
    node: Node,
    limits: RegistrationLimits,
    compresses_lookups: bool,
    renderer: Arc<Renderer>,
    /// Encodes changes for watchers, once for all with the same query.
    encoding: Arc<dyn Encoding>,
    /// The same for watchers that have asked for short events.
    short_encoding: Arc<dyn Encoding>,
    exposition: Exposition,
}

impl FromRef<Native> for Node {
    fn from_ref(native: &Native) -> Self {
        native.node.clone()
    }
}

pub(crate) fn protocol(config: &Config, context: &mut ProtocolContext<'_>) -> Protocol {
    use Load::{Always, Diagnostics, Heartbeat, Read, Write};
    let renderer = Arc::<Renderer>::default();
    let native = Native {
        node: context.node.clone(),
        limits: context.common.registrations,
        compresses_lookups: config.compress_lookups,
        encoding: Arc::new(EventEncoding::new(renderer.clone(), EventForm::Whole)),
        short_encoding: Arc::new(EventEncoding::new(renderer.clone(), EventForm::Short)),
        renderer,
        exposition: context.exposition.clone(),
    };
    let metrics = if context.common.metrics_open { Access::Open } else { Access::READ_CLUSTER };
    let endpoints = vec![
        Endpoint(Access::REGISTER, Write, with(&native, routes!(services::register))),
        Endpoint(Access::REGISTER, Write, with(&native, routes!(sources::register))),
        Endpoint(Access::READ, Read, with(&native, routes!(services::get))),
        Endpoint(Access::DEREGISTER, Write, routes!(services::deregister)),
        Endpoint(Access::DEREGISTER, Write, with(&native, routes!(deregistrations::deregister))),
        Endpoint(Access::HEARTBEAT, Heartbeat, routes!(heartbeats::heartbeat)),
        Endpoint(Access::HEARTBEAT, Heartbeat, with(&native, routes!(heartbeats::heartbeats))),
        Endpoint(Access::READ, Read, with(&native, routes!(discovery::discover))),
        Endpoint(Access::READ, Read, with(&native, routes!(pick::pick))),
        Endpoint(Access::READ, Read, routes!(groups::list)),
        Endpoint(Access::READ, Read, routes!(down::list)),
        Endpoint(Access::READ, Read, with(&native, routes!(changes::list))),
        Endpoint(Access::READ, Read, routes!(changes::minutes)),
        Endpoint(Access::WATCH, Read, with(&native, routes!(watch::watch))),
        Endpoint(Access::WATCH, Read, with(&native, routes!(socket::socket))),
        Endpoint(Access::ANY_TOKEN, Read, routes!(whoami::whoami)),
        Endpoint(Access::ADMINISTER, Write, routes!(access_tokens::create)),
        Endpoint(Access::ADMINISTER, Read, routes!(access_tokens::list)),
        Endpoint(Access::ADMINISTER, Write, routes!(access_tokens::rotate)),
        Endpoint(Access::ADMINISTER, Write, routes!(access_tokens::revoke)),
        Endpoint(Access::ADMINISTER_CLUSTER, Read, routes!(bindings::issuers)),
        Endpoint(Access::ADMINISTER_CLUSTER, Write, routes!(bindings::set_issuer)),
        Endpoint(Access::ADMINISTER_CLUSTER, Write, routes!(bindings::remove_issuer)),
        Endpoint(Access::ADMINISTER_CLUSTER, Read, routes!(bindings::rules)),
        Endpoint(Access::ADMINISTER_CLUSTER, Write, routes!(bindings::set_rule)),
        Endpoint(Access::ADMINISTER_CLUSTER, Write, routes!(bindings::remove_rule)),
        Endpoint(Access::OPERATE, Write, routes!(orders::start_maintenance)),
        Endpoint(Access::OPERATE, Write, routes!(orders::end_maintenance)),
        Endpoint(Access::OPERATE, Write, routes!(orders::start_drain)),
        Endpoint(Access::OPERATE, Write, routes!(orders::end_drain)),
        Endpoint(Access::READ, Read, routes!(orders::list)),
        Endpoint(Access::OPERATE, Write, routes!(filter_orders::start_maintenance)),
        Endpoint(Access::OPERATE, Write, routes!(filter_orders::end_maintenance)),
        Endpoint(Access::OPERATE, Write, routes!(filter_orders::start_drain)),
        Endpoint(Access::OPERATE, Write, routes!(filter_orders::end_drain)),
        Endpoint(Access::OPERATE, Write, routes!(down::dismiss)),
        Endpoint(Access::READ, Read, routes!(trust::list)),
        Endpoint(Access::OPERATE, Write, routes!(trust::put)),
        Endpoint(Access::OPERATE, Write, routes!(trust::remove)),
        Endpoint(Access::READ, Read, ranking::RANKING.reads(&native.node)),
        Endpoint(Access::OPERATE, Write, ranking::RANKING.writes(&native.node)),
        // An operator must be able to raise a quota that is used up.
        Endpoint(Access::AUDIT, Always, quota::QUOTA.reads(&native.node)),
        Endpoint(Access::OPERATE_ANY, Always, quota::QUOTA.writes(&native.node)),
        Endpoint(Access::READ_CLUSTER, Read, routes!(tenants::list)),
        Endpoint(Access::READ_CLUSTER, Read, routes!(tenants::trouble)),
        Endpoint(Access::OPERATE_CLUSTER, Write, routes!(tenancy::create)),
        Endpoint(Access::OPERATE_CLUSTER, Write, routes!(tenancy::remove)),
        Endpoint(Access::ADMINISTER_CLUSTER, Write, routes!(tenancy::end_auth)),
        Endpoint(Access::READ, Read, routes!(check_results::list)),
        Endpoint(Access::READ, Read, routes!(check_results::list_named)),
        Endpoint(Access::REGISTER, Write, routes!(named_checks::put)),
        Endpoint(Access::REGISTER, Write, routes!(named_checks::remove)),
        Endpoint(Access::READ, Read, access_mode::ACCESS.reads(&native.node)),
        Endpoint(Access::OPERATE, Write, access_mode::ACCESS.writes(&native.node)),
        Endpoint(Access::READ, Read, checks::CHECKS.reads(&native.node)),
        Endpoint(Access::OPERATE, Write, checks::CHECKS.writes(&native.node)),
        Endpoint(Access::OPERATE, Read, routes!(alerts::list)),
        Endpoint(Access::OPERATE, Write, routes!(alerts::set_target)),
        Endpoint(Access::OPERATE, Write, routes!(alerts::remove)),
        Endpoint(Access::OPERATE, Write, routes!(alerts::test)),
        Endpoint(Access::OPERATE, Read, protection::PROTECTION.reads(&native.node)),
        Endpoint(Access::OPERATE, Write, protection::PROTECTION.writes(&native.node)),
        Endpoint(Access::OPERATE, Write, routes!(protection::release)),
        Endpoint(Access::READ, Diagnostics, routes!(cluster::status)),
        Endpoint(Access::READ, Diagnostics, routes!(cluster::connections)),
        Endpoint(Access::AUDIT_CLUSTER, Diagnostics, routes!(cluster::refused_registrations)),
        Endpoint(Access::READ_CLUSTER, Read, routes!(cluster::digest)),
        Endpoint(Access::OPERATE_CLUSTER, Write, routes!(members::add)),
        Endpoint(Access::OPERATE_CLUSTER, Write, routes!(members::promote)),
        Endpoint(Access::OPERATE_CLUSTER, Write, routes!(members::demote)),
        Endpoint(Access::OPERATE_CLUSTER, Write, routes!(members::remove)),
        Endpoint(Access::OPERATE_CLUSTER, Write, routes!(members::replace)),
        Endpoint(Access::OPERATE_CLUSTER, Write, routes!(members::relocate)),
        Endpoint(Access::OPERATE_CLUSTER, Write, routes!(upgrade::finish)),
        Endpoint(Access::OPERATE_CLUSTER, Write, routes!(members::transfer)),
        Endpoint(Access::OPERATE_CLUSTER, Write, routes!(join_tokens::create)),
        Endpoint(Access::OPERATE_CLUSTER, Read, routes!(join_tokens::list)),
        Endpoint(Access::OPERATE_CLUSTER, Write, routes!(join_tokens::revoke)),
        Endpoint(Access::BACKUP, Read, routes!(backup::backup)),
        Endpoint(Access::READ, Read, routes!(signatures::of_service)),
        Endpoint(Access::READ, Read, routes!(signatures::mode)),
        Endpoint(Access::OPERATE, Write, routes!(signatures::set_mode)),
        Endpoint(Access::OPERATE, Write, routes!(signatures::unset_mode)),
        Endpoint(Access::READ, Read, routes!(signatures::owner_keys)),
        Endpoint(Access::OPERATE, Write, routes!(signatures::put_owner_key)),
        Endpoint(Access::OPERATE, Write, routes!(signatures::remove_owner_key)),
        Endpoint(Access::Probe, Always, routes!(health::livez)),
        Endpoint(metrics, Diagnostics, with(&native, routes!(health::metrics))),
        Endpoint(Access::Open, Read, routes!(openapi::document)),
    ];
    Protocol {
        path_prefixes: &["/"],
        service_members: &["name", "registration.name"],
        // ARD refers to instances by the first path. Agents that know only a URL register and renew by the others.
        paths_in_namespaces: &[
            "/api/services/{id}",
            "/api/services/{id}/heartbeat",
            "/api/services/register",
            "/api/sources",
        ],
        endpoints,
        tags: &[
            ("services", "Registered instances"),
            ("heartbeats", "Renew leases"),
            ("tokens", "Access tokens, if the cluster requires them"),
            ("operators", "An operator's orders and settings for a tenant"),
            ("cluster", "The nodes of the cluster"),
            ("signatures", "Signed registrations, and the keys of owners"),
            ("health", "For orchestrators and load balancers"),
        ],
        ..Protocol::default()
    }
}

/// Reads the body of a request that must have one, and cannot have query parameters.
async fn read_json(request: Request, by: &Caller) -> Result<JsonBody, Failure> {
    params::none(request.uri())?;
    read_json_body(request, BODY_BYTES_MAX, by.deadline()).await?.ok_or_else(body_missing)
}

/// As [`read_json`], and parses the body.
async fn read_body<T>(request: Request, by: &Caller, parse: fn(Value) -> Result<T, Faults>) -> Result<T, Failure> {
    let body = read_json(request, by).await?;
    parse(body.value).map_err(Failure::from_faults)
}

/// Changes a tenant setting. [`setting_response`] makes the response.
async fn change_setting(node: &Node, by: &Caller, change: SettingChange) -> Result<SettingOutcome, Failure> {
    tracing::info!(tenant = %by.tenant(), ?change, "an operator changes a tenant setting");
    Ok(node.set(by, change).await?)
}

fn setting_response(outcome: SettingOutcome, answer: &impl Serialize) -> Response {
    let mut response = json(StatusCode::OK, answer);
    set_revision_header(&mut response, outcome.revision);
    response
}

/// With `federated=live`, asks the other clusters for their latest changes. Returns which of them answered.
async fn refresh_peers(node: &Node, by: &Caller, federated: Federated) -> Option<Vec<RefreshResult>> {
    match federated {
        Federated::Live(patience) => Some(node.refresh(by, patience).await),
        Federated::No | Federated::Copy => None,
    }
}
