//! The REST API of Netflix Eureka, as its clients use it. All paths exist below `/eureka` and `/eureka/v2`.
//!
//! Clients read only the status of an error. After 404 for a renewal they register again, and after 503 they keep
//! their data and ask another node. An empty list empties their tables. So a node that does not know the registry's
//! state says 503, and never sends 404 or a part of a list.
//!
//! Read in this order: `status`, `document`, `registration` with `xml_body`, `lookup`, `instances` and `overrides` for
//! clients that register. Then `render`, `tree` with `json` and `xml`, `writer`, `stopping`, `applications`, `answers`,
//! `apps`, `vips`, and `delta` with `changes` for clients that fetch.

mod answers;
mod applications;
mod apps;
mod changes;
mod credential;
mod delta;
mod document;
mod instances;
mod json;
mod lookup;
mod overrides;
mod registration;
mod render;
mod status;
mod stopping;
mod tree;
mod vips;
mod writer;
mod xml;
mod xml_body;

use axum::extract::{FromRef, FromRequestParts, Query};
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use rollcall_node::{Load, Node};

use super::{NoSettings, ProtocolContext};
use crate::http::{Access, Endpoint, ErrorBody, ErrorForm, Failure, Params, PathTexts, Protocol, routes, with};
use crate::registration::RegistrationLimits;
pub(super) use lookup::CLIENT_ID;
pub(super) use vips::vip_of_tag;

pub(crate) type Settings = NoSettings;

/// The state that the protocol's handlers share.
#[derive(Clone)]
struct Eureka {
    node: Node,
    limits: RegistrationLimits,
}

impl FromRef<Eureka> for Node {
    fn from_ref(eureka: &Eureka) -> Self {
        eureka.node.clone()
    }
}

pub(crate) fn protocol(_: &Settings, context: &mut ProtocolContext<'_>) -> Protocol {
    use Load::{Heartbeat, Read, Write};
    let eureka = Eureka { node: context.node.clone(), limits: context.common.registrations };
    let endpoints = [
        Endpoint(Access::REGISTER, Write, with(&eureka, routes!(instances::register))),
        Endpoint(Access::HEARTBEAT, Heartbeat, routes!(instances::renew)),
        Endpoint(Access::DEREGISTER, Write, routes!(instances::cancel)),
        Endpoint(Access::DEREGISTER, Write, routes!(overrides::override_status)),
        Endpoint(Access::DEREGISTER, Write, routes!(overrides::restore_status)),
        Endpoint(Access::HEARTBEAT, Heartbeat, routes!(instances::set_metadata)),
        Endpoint(Access::READ, Read, routes!(apps::applications)),
        Endpoint(Access::READ, Read, routes!(delta::delta)),
        Endpoint(Access::READ, Read, routes!(apps::application)),
        Endpoint(Access::READ, Read, routes!(instances::get_in_application)),
        Endpoint(Access::READ, Read, routes!(instances::get)),
        Endpoint(Access::READ, Read, routes!(vips::vip)),
        Endpoint(Access::READ, Read, routes!(vips::secure_vip)),
    ];
    Protocol {
        path_prefixes: &["/eureka"],
        in_namespaces: true,
        endpoints: endpoints.into_iter().flat_map(|row| row.at_both_paths(("/eureka", "/eureka/v2"), "V2")).collect(),
        credential: credential::credential,
        refuse: |failure| Some(refuse(failure)),
        tags: &[(
            "eureka",
            "The REST API of Netflix Eureka: PROTOCOLS.md. Each path also exists below `/ns/{tenant}`",
        )],
        error_form: ErrorForm::Other,
        ..Protocol::default()
    }
}

/// Clients try the next node after a 503, also if this one waited for a leader until the request's timeout.
fn refuse(failure: &Failure) -> ErrorBody {
    let body = ErrorBody::text(failure.detail());
    match failure.status() {
        StatusCode::GATEWAY_TIMEOUT => body.with_status(StatusCode::SERVICE_UNAVAILABLE),
        _ => body,
    }
}

/// The names in a path.
struct PathNames<T>(T);

impl<T: PathTexts, S: Send + Sync> FromRequestParts<S> for PathNames<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        T::read(parts).map(Self).map_err(|message| Failure::fault("path", message))
    }
}

/// The query parameters as they are. [`Params`] would translate the names of some.
fn query(uri: &Uri) -> Result<Vec<(String, String)>, Failure> {
    let faults = Params::parse(uri).faults;
    if !faults.is_empty() {
        return Err(Failure::from_faults(faults));
    }
    let Query(pairs) = Query::try_from_uri(uri).map_err(|error| Failure::fault("query", error.to_string()))?;
    Ok(pairs)
}
