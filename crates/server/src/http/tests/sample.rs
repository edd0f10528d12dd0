//! Small protocols for tests of this module. Their endpoints are like some of the real ones, and each handler only
//! returns 200.
//!
//! Unit tests must not build the real protocols: the compiler would put all their handlers into the test program, which
//! takes longer than everything else in it. `tests/one_node/routes.rs` tests the real endpoints.

use axum::http::StatusCode;
use axum::response::IntoResponse;
use rollcall_node::Load;
use serde_json::json;
use utoipa::openapi::{HttpMethod, PathItem};

use crate::http::{Access, Endpoint, ErrorBody, Protocol, Routes, Schemas};

/// One protocol has the root, and a few of its paths also exist below `/ns/{tenant}`. All paths of the second one do.
/// The third one has its own error format.
pub(in crate::http) fn protocols() -> Vec<Protocol> {
    use HttpMethod::{Delete, Get, Post};
    use Load::{Always, Diagnostics, Heartbeat, Read, Write};
    let native = vec![
        Endpoint(Access::REGISTER, Write, route(&Post, "/api/services/register")),
        Endpoint(Access::READ, Read, route(&Get, "/api/services/{id}")),
        Endpoint(Access::DEREGISTER, Write, route(&Delete, "/api/services/{id}")),
        Endpoint(Access::HEARTBEAT, Heartbeat, route(&Post, "/api/services/{id}/heartbeat")),
        Endpoint(Access::HEARTBEAT, Heartbeat, route(&Post, "/api/heartbeats")),
        Endpoint(Access::READ, Read, route(&Get, "/api/services")),
        Endpoint(Access::WATCH, Read, route(&Get, "/api/services/watch")),
        Endpoint(Access::BACKUP, Read, route(&Get, "/api/cluster/backup")),
        Endpoint(Access::Probe, Always, route(&Get, "/livez")),
        Endpoint(Access::READ_CLUSTER, Diagnostics, route(&Get, "/metrics")),
        Endpoint(Access::Open, Read, route(&Get, "/")),
        Endpoint(Access::Open, Read, route(&Get, "/pages/{file}")),
    ];
    let agents = vec![
        Endpoint(Access::REGISTER, Write, route(&Post, "/agents")),
        Endpoint(Access::Probe, Read, route(&Get, "/healthz")),
        Endpoint(Access::Probe, Read, route(&Get, "/readyz")),
    ];
    let versioned = vec![
        Endpoint(Access::READ, Read, route(&Get, "/v1/agents/discover")),
        Endpoint(Access::DEREGISTER, Write, route(&Delete, "/v1/agents/discover")),
        Endpoint(Access::DEREGISTER, Write, route(&Delete, "/v1/agents/{id}")),
    ];
    vec![
        Protocol {
            path_prefixes: &["/"],
            paths_in_namespaces: &["/api/services/{id}", "/api/services/{id}/heartbeat"],
            endpoints: native,
            ..Protocol::default()
        },
        Protocol { path_prefixes: &["/agents"], in_namespaces: true, endpoints: agents, ..Protocol::default() },
        Protocol {
            path_prefixes: &["/v1"],
            endpoints: versioned,
            refuse: |_| Some(ErrorBody::json(json!({ "detail": "Not Found" }))),
            ..Protocol::default()
        },
    ]
}

fn route(method: &HttpMethod, path: &str) -> Routes {
    let describe = || (PathItem::default(), Schemas::new());
    Routes::new(path, describe).on(method, |_, _| Box::pin(async { StatusCode::OK.into_response() }))
}
