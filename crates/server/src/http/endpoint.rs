//! How a protocol describes itself to the HTTP layer.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName, Uri};
use rollcall_net::port::Port;
use rollcall_node::{Load, Need, Node, RequiredReach, bearer};
use rollcall_registry::{AccessRole, Verb};
use tokio_util::sync::CancellationToken;
use zeroize::Zeroizing;

use super::document::operations;
use super::hosts::OwnHost;
use super::reply::{ErrorBody, Failure};
use super::routes::Routes;

/// Work that does not belong to a request. It runs from when the node is a member until the node stops.
pub(crate) type BackgroundTask =
    Box<dyn FnOnce(Node, CancellationToken) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send>;

/// A wire protocol. The node reads this once, at its start.
pub(crate) struct Protocol {
    /// Below these paths, errors have this protocol's format, even if no endpoint matches. The longest prefix wins.
    pub(crate) path_prefixes: &'static [&'static str],
    /// Paths that clients of this protocol use and that the node does not support, each with the reason. Without an
    /// endpoint, every request to them and below them gets 501 and this reason. They count as `path_prefixes` too.
    pub(crate) unsupported: &'static [(&'static str, &'static str)],
    /// The error for a path without an endpoint, if the protocol knows the mistake. It comes before `unsupported`.
    pub(crate) explain_path: fn(&str) -> Option<Failure>,
    /// Whether each endpoint also exists below `/ns/{tenant}`, for clients that can configure only a URL.
    pub(crate) in_namespaces: bool,
    /// Paths that exist below `/ns/{tenant}` although the others do not, for URLs in the responses of other
    /// protocols.
    pub(crate) paths_in_namespaces: &'static [&'static str],
    /// Endpoints on the client port, which all protocols share.
    pub(crate) endpoints: Vec<Endpoint>,
    /// Where else the node serves the client port, for clients that expect a certain port number.
    pub(crate) http_ports: Vec<HttpPort>,
    /// The protocol's own ports. The node binds them together with its own, so a port in use prevents the start.
    pub(crate) ports: Vec<Port<Node>>,
    pub(crate) background_tasks: Vec<BackgroundTask>,
    /// Recognises the host names that this protocol gives the node. A node without `auth` answers to them too.
    pub(crate) own_host: Option<OwnHost>,
    /// Headers of this protocol's responses that web pages of `allowed_origins` may read, in lower case.
    pub(crate) exposed_headers: &'static [&'static str],
    /// Reads the token of a request. If clients send it in the query, `secret_params` must list the parameter.
    pub(crate) credential: fn(&HeaderMap, &Uri) -> Option<Zeroizing<String>>,
    /// Query parameters that contain secrets. The edge removes them before a handler, a log or a trace gets the URI.
    pub(crate) secret_params: &'static [&'static str],
    /// The members of a registration's body that can name its service, for the log of refusals. The first that is
    /// present counts, in any case. A parameter in the endpoint's path comes before them.
    pub(crate) service_members: &'static [&'static str],
    /// Formats every error response of this protocol, also those of the edge. If it returns `None`, the client gets a
    /// problem document.
    pub(crate) refuse: fn(&Failure) -> Option<ErrorBody>,
    /// A header that each response copies from its request. It is empty if the request has none.
    pub(crate) echo: Option<HeaderName>,
    /// The name and description of each tag that this protocol adds to the API document.
    pub(crate) tags: &'static [(&'static str, &'static str)],
    pub(crate) error_form: ErrorForm,
    pub(crate) without_token: WithoutToken,
}

/// How the API document describes the bodies of a protocol's errors. [`Protocol::refuse`] makes them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorForm {
    /// Problem documents.
    Problem,
    /// Plain JSON, with the schema that an endpoint names.
    Json,
    /// Not described. Where an endpoint names a JSON body, that is a problem document.
    Other,
}

/// How the API document describes the response to a request without a valid token.
#[derive(Clone, Copy)]
pub(crate) enum WithoutToken {
    /// 401, in the form of the other errors.
    Unauthorized,
    /// 401, with a body that this text describes.
    OwnBody(&'static str),
    /// 403, as for a token that allows too little.
    Forbidden,
}

impl Protocol {
    /// Whether a path also exists below `/ns/{tenant}`.
    pub(super) fn is_in_namespaces(&self, template: &str) -> bool {
        self.in_namespaces || self.paths_in_namespaces.contains(&template)
    }
}

/// A protocol without endpoints, whose clients send bearer tokens and read problem documents.
impl Default for Protocol {
    fn default() -> Self {
        Self {
            path_prefixes: &[],
            unsupported: &[],
            explain_path: |_| None,
            in_namespaces: false,
            paths_in_namespaces: &[],
            endpoints: Vec::new(),
            http_ports: Vec::new(),
            ports: Vec::new(),
            background_tasks: Vec::new(),
            own_host: None,
            exposed_headers: &[],
            credential: |headers, _| bearer(headers),
            secret_params: &[],
            service_members: &["name"],
            refuse: |_| None,
            echo: None,
            tags: &[],
            error_form: ErrorForm::Problem,
            without_token: WithoutToken::Unauthorized,
        }
    }
}

/// A further address of the client port. TLS, limits and endpoints are the same at all of them.
pub(crate) struct HttpPort {
    /// The setting that names the address. `CommonSettings::http_port_fault` checks it.
    pub(crate) name: &'static str,
    /// `host:port`. Port 0 picks a free one.
    pub(crate) address: String,
}

/// One operation: who may call it, its load class, and its method, path, documentation and handler. None of the three
/// has a default, so a protocol cannot forget one. Operations on the same path may share a row. If a path ends with
/// `{*name}`, this parameter may contain slashes.
pub(crate) struct Endpoint(pub(crate) Access, pub(crate) Load, pub(crate) Routes);

impl Endpoint {
    /// Returns the endpoint, and the same one at a second path, which has `other` in the place of `prefix`. In the
    /// API's document, `suffix` distinguishes the ids of its operations.
    pub(crate) fn at_both_paths(self, (prefix, other): (&str, &str), suffix: &'static str) -> [Self; 2] {
        let Self(access, load, routes) = self;
        let mut second = routes.clone();
        second.path = routes.path.replacen(prefix, other, 1);
        let describe = Arc::clone(&routes.describe);
        second.describe = Arc::new(move || {
            let (mut item, schemas) = describe();
            for id in operations(&mut item).filter_map(|operation| operation.operation_id.as_mut()) {
                id.push_str(suffix);
            }
            (item, schemas)
        });
        [Self(access, load, routes), Self(access, load, second)]
    }
}

/// Who may call an endpoint if the node requires tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Every client, even without a client certificate. Orchestrators and load balancers have neither token nor
    /// certificate.
    Probe,
    /// Every client that may connect. The endpoint shows no instances, or public ones only.
    Open,
    Token(Need),
}

const fn token(role: AccessRole, verb: Verb, reach: RequiredReach) -> Access {
    Access::Token(Need { role, verb: Some(verb), reach })
}

impl Access {
    /// Every valid token, whatever it allows.
    pub(crate) const ANY_TOKEN: Self =
        Self::Token(Need { role: AccessRole::Reader, verb: None, reach: RequiredReach::Tenant });
    pub(crate) const READ: Self = token(AccessRole::Reader, Verb::Read, RequiredReach::Tenant);
    pub(crate) const WATCH: Self = token(AccessRole::Reader, Verb::Watch, RequiredReach::Tenant);
    pub(crate) const REGISTER: Self = token(AccessRole::Agent, Verb::Register, RequiredReach::Tenant);
    pub(crate) const HEARTBEAT: Self = token(AccessRole::Agent, Verb::Heartbeat, RequiredReach::Tenant);
    pub(crate) const DEREGISTER: Self = token(AccessRole::Agent, Verb::Deregister, RequiredReach::Tenant);
    pub(crate) const DEFINE: Self = token(AccessRole::Agent, Verb::Define, RequiredReach::Tenant);
    /// For what operators decide in a tenant.
    pub(crate) const OPERATE: Self = token(AccessRole::Operator, Verb::Operate, RequiredReach::Tenant);
    /// For counts over all instances of a tenant, including those that the caller may not see.
    pub(crate) const AUDIT: Self = token(AccessRole::Operator, Verb::Read, RequiredReach::Tenant);
    pub(crate) const ADMINISTER: Self = token(AccessRole::Admin, Verb::Administer, RequiredReach::Own);
    /// For what a tenant may not decide about itself.
    pub(crate) const OPERATE_ANY: Self = token(AccessRole::Operator, Verb::Operate, RequiredReach::AnyTenant);
    /// For counts and digests over all tenants.
    pub(crate) const READ_CLUSTER: Self = token(AccessRole::Reader, Verb::Read, RequiredReach::Cluster);
    /// For names from all tenants, including those that readers may not see.
    pub(crate) const AUDIT_CLUSTER: Self = token(AccessRole::Operator, Verb::Read, RequiredReach::Cluster);
    pub(crate) const OPERATE_CLUSTER: Self = token(AccessRole::Operator, Verb::Operate, RequiredReach::Cluster);
    pub(crate) const BACKUP: Self = token(AccessRole::Operator, Verb::Backup, RequiredReach::Cluster);
    /// For what gives others access to the data of all tenants.
    pub(crate) const ADMINISTER_CLUSTER: Self = token(AccessRole::Admin, Verb::Administer, RequiredReach::Cluster);
}
