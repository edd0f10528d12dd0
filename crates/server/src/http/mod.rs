//! HTTP for all protocols: receives requests, sends responses, and bounds what both may use. `grpc` adds the framing
//! and the statuses of gRPC.
//!
//! This module knows a protocol only by its [`Protocol`] value, which lists one row for each endpoint. Routing,
//! access, load shedding, quotas, metrics and the API document all read that row. A row that lacks a part does not
//! compile.
//!
//! Read in this order: `endpoint`, `routes`, `endpoint_table`, `active_request`, `edge` with `uri`,
//! `hosts` and `cross_origin`, `event_source`, `slow_log` and `metrics`. Then `path_params`, `filters` with `query_pairs`,
//! `request`, `body` with `body_budget`, `json` and `fault` for requests, `reply`, `compression`, `refusals` and `node_url` for responses,
//! `response_memory`, `header_names`, `basic_auth`, `refused_registrations`, and `document` with `go_names`.

mod active_request;
mod basic_auth;
mod body;
mod body_budget;
mod compression;
mod cross_origin;
mod document;
mod edge;
mod endpoint;
mod endpoint_table;
mod event_source;
mod fault;
mod filters;
mod go_names;
mod grpc;
mod header_names;
mod hosts;
mod json;
mod member_news;
mod metrics;
mod node_url;
mod path_params;
mod query_pairs;
mod refusals;
mod refused_registrations;
mod reply;
mod request;
mod response_memory;
mod routes;
mod slow_log;
#[cfg(test)]
mod tests;
mod uri;

pub(crate) use active_request::{ActiveRequest, EdgeContext};
pub(crate) use basic_auth::{basic_password, decode_password};
pub(crate) use body::{
    BodyLimits, BodyMemory, JsonBody, TextBody, body_missing, parse as parse_json, parse_body, parse_body_up_to,
    read_json_body, read_json_text, read_json_within, read_text_body,
};
pub(crate) use body_budget::{BodyAccount, parsed_bytes, queue_deadline};
pub(crate) use compression::{ListWriter, PageCoding, accepts_gzip, compressed_body, text_response};
pub(crate) use cross_origin::CrossOrigin;
pub(crate) use document::{
    LatestRefusals, MembershipRefusals, ReadRefusals, WriteRefusals, document, documented_answer,
};
pub(crate) use edge::{API_KEY, Edge};
pub(crate) use endpoint::{Access, BackgroundTask, Endpoint, ErrorForm, HttpPort, Protocol, WithoutToken};
pub(crate) use endpoint_table::EndpointTable;
pub(crate) use event_source::is_event_source;
#[cfg(test)]
pub(crate) use fault::faulty_fields;
pub(crate) use fault::{Faults, Fields, LEASE_ID_RULE, is_stepped, kind_of, object, shown, stepped_rule, whole};
pub(crate) use filters::{Filters, Params, canonical_name, filters, parameter};
#[cfg(any(test, fuzzing))]
pub use grpc::fuzz as grpc_fuzz;
pub(crate) use grpc::{grpc_messages, grpc_prefix, grpc_response, grpc_status};
pub(crate) use hosts::{AllowedHosts, OwnHost};
pub(crate) use json::{LEVELS_MAX, READABLE_LEVELS_MAX, parse as parse_strict_json, strip_bom};
pub(crate) use member_news::MemberNews;
pub(crate) use node_url::NodeUrl;
pub(crate) use path_params::{FromPathParam, Path, PathParam, PathTexts, path_param};
pub(crate) use reply::{
    ErrorBody, Failure, json, json_text, set_entity_tag, set_read_headers, set_revision_header, with_read_headers,
};
pub(crate) use request::{RequestCaller, condition, last_event_id, reject_parameters};
pub(crate) use response_memory::within_budget;
pub(crate) use routes::{Documentation, Handler, Routes, Schemas, routes, with};
pub(crate) use slow_log::SlowLog;
