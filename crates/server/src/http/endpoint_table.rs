//! All endpoints of a node. Each request is looked up here once.

use axum::http::{HeaderMap, HeaderName, Method, Uri};
use rollcall_node::Load;
use zeroize::Zeroizing;

use super::endpoint::{Access, Endpoint, Protocol};
use super::path_params::{PARAMS_MAX, ParamSpans};
use super::reply::{ErrorBody, Failure};
use super::routes::Handler;

/// A prefix that names the tenant of the rest of the path.
const NAMESPACE: &str = "/ns/{tenant}";

/// The route label of requests that match no endpoint. Otherwise each invented path would add a time series.
const NO_ENDPOINT: &str = "none";

const METHODS: [&str; 5] = ["GET", "POST", "PUT", "DELETE", "other"];

pub(crate) struct EndpointTable {
    templates: matchit::Router<PathMatch>,
    paths: Vec<PathEntry>,
    protocols: Vec<ProtocolRules>,
}

#[derive(Clone, Copy)]
struct PathMatch {
    path: usize,
    in_namespace: bool,
}

struct PathEntry {
    template: String,
    protocol: usize,
    operations: Vec<Operation>,
}

struct Operation {
    method: &'static str,
    access: Access,
    load: Load,
    /// See [`EndpointMatch::handler`].
    handler: usize,
}

/// How a protocol reads tokens and formats errors. [`Protocol`] describes the fields.
pub(crate) struct ProtocolRules {
    path_prefixes: &'static [&'static str],
    unsupported: &'static [(&'static str, &'static str)],
    explain_path: fn(&str) -> Option<Failure>,
    in_namespaces: bool,
    pub(crate) credential: fn(&HeaderMap, &Uri) -> Option<Zeroizing<String>>,
    pub(crate) secret_params: &'static [&'static str],
    pub(super) service_members: &'static [&'static str],
    pub(crate) refuse: fn(&Failure) -> Option<ErrorBody>,
    pub(crate) echo: Option<HeaderName>,
}

impl ProtocolRules {
    /// The path without `/ns/{tenant}`, if the protocol is available there.
    fn path_in_protocol<'p>(&self, path: &'p str) -> &'p str {
        let rest = path.strip_prefix("/ns/").filter(|_| self.in_namespaces);
        rest.and_then(|rest| Some(&rest[rest.find('/')?..])).unwrap_or(path)
    }

    /// The length of the longest prefix of this protocol that the path has.
    fn prefix_bytes(&self, path: &str) -> Option<usize> {
        let path = self.path_in_protocol(path);
        let unsupported = self.unsupported.iter().map(|(prefix, _)| prefix);
        let prefixes = self.path_prefixes.iter().chain(unsupported);
        prefixes.filter(|prefix| is_below(path, prefix)).map(|prefix| prefix.len()).max()
    }

    /// Why the node does not support a path.
    fn unsupported_reason(&self, path: &str) -> Option<&'static str> {
        let path = self.path_in_protocol(path);
        let found = self.unsupported.iter().filter(|(prefix, _)| is_below(path, prefix));
        found.max_by_key(|(prefix, _)| prefix.len()).map(|(_, reason)| *reason)
    }
}

/// Whether a path equals a prefix or is below it. `/v1/agents` is not below `/v1/agent`.
fn is_below(path: &str, prefix: &str) -> bool {
    let rest = path.strip_prefix(prefix.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The path of an endpoint and a method. Metrics are counted for each route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    path: usize,
    method: usize,
}

/// The table's entry for a request.
pub(crate) struct EndpointMatch<'t> {
    pub(crate) route: Route,
    pub(crate) access: Access,
    pub(crate) load: Load,
    /// The position of the handler in the list that [`EndpointTable::new`] returns. `None` if the path does not exist,
    /// or not with this method.
    pub(crate) handler: Option<usize>,
    pub(super) params: ParamSpans,
    pub(crate) protocol: &'t ProtocolRules,
    pub(crate) namespace: Option<Namespace>,
}

/// A path below `/ns/{tenant}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Namespace {
    /// Still percent-encoded.
    pub(crate) tenant: String,
    /// The position in the path where the rest begins.
    pub(crate) rest: usize,
}

impl EndpointTable {
    /// Returns the table and the handlers. They are apart, because the metrics hold the table, and some handlers hold
    /// the metrics: such a cycle would never be freed.
    pub(crate) fn new(protocols: Vec<Protocol>) -> (Self, Vec<Handler>) {
        let mut table = Self { templates: matchit::Router::new(), paths: Vec::new(), protocols: Vec::new() };
        let mut handlers = Vec::new();
        for mut protocol in protocols {
            for Endpoint(access, load, routes) in std::mem::take(&mut protocol.endpoints) {
                let path = table.add_path(&routes.path, protocol.is_in_namespaces(&routes.path));
                for (method, handler) in routes.handlers {
                    let PathEntry { template, operations, .. } = &mut table.paths[path];
                    let is_new = operations.iter().all(|known| known.method != method);
                    assert!(is_new, "{method} {template} has two handlers");
                    operations.push(Operation { method, access, load, handler: handlers.len() });
                    handlers.push(handler);
                }
            }
            table.protocols.push(ProtocolRules {
                path_prefixes: protocol.path_prefixes,
                unsupported: protocol.unsupported,
                explain_path: protocol.explain_path,
                in_namespaces: protocol.in_namespaces,
                credential: protocol.credential,
                secret_params: protocol.secret_params,
                service_members: protocol.service_members,
                refuse: protocol.refuse,
                echo: protocol.echo,
            });
        }
        (table, handlers)
    }

    /// Adds a path of the next protocol, if the table lacks it. Returns its index.
    fn add_path(&mut self, template: &str, in_namespaces: bool) -> usize {
        let protocol = self.protocols.len();
        if let Some(known) = self.paths.iter().position(|path| path.template == template) {
            assert_eq!(self.paths[known].protocol, protocol, "{template} is a path of two protocols");
            return known;
        }
        assert!(template.matches('{').count() <= PARAMS_MAX, "{template} has too many parameters");
        let path = self.paths.len();
        self.paths.push(PathEntry { template: template.to_owned(), protocol, operations: Vec::new() });
        let mut insert = |template: String, in_namespace| {
            let inserted = self.templates.insert(template, PathMatch { path, in_namespace });
            inserted.unwrap_or_else(|error| panic!("{error}"));
        };
        insert(template.to_owned(), false);
        if in_namespaces {
            insert(format!("{NAMESPACE}{template}"), true);
        }
        path
    }

    pub(crate) fn find(&self, method: &Method, path: &str) -> EndpointMatch<'_> {
        let matched = self.templates.at(path).ok();
        let path_match = matched.as_ref().map(|matched| *matched.value);
        let label = METHODS.iter().position(|known| *known == method.as_str()).unwrap_or(METHODS.len() - 1);
        let route = Route { path: path_match.map_or(self.paths.len(), |found| found.path), method: label };
        // The handler of GET also answers HEAD.
        let name = if *method == Method::HEAD { "GET" } else { method.as_str() };
        let operations = path_match.map_or(&[][..], |found| &self.paths[found.path].operations);
        let operation = operations.iter().find(|operation| operation.method == name);
        // A request that matches no endpoint needs a token too, so a client without one cannot find out what exists.
        let load = if name == "GET" { Load::Read } else { Load::Write };
        let (access, load) = operation.map_or((Access::READ, load), |found| (found.access, found.load));
        let handler = operation.map(|found| found.handler);
        let protocol = path_match.map_or_else(|| self.protocol_at(path), |found| self.paths[found.path].protocol);
        let in_namespace = matched.as_ref().filter(|matched| matched.value.in_namespace);
        let namespace = in_namespace.and_then(|matched| {
            let tenant = matched.params.get("tenant")?;
            Some(Namespace { tenant: tenant.to_owned(), rest: "/ns/".len() + tenant.len() })
        });
        let (rest, skipped) = namespace.as_ref().map_or((path, 0), |namespace| (&path[namespace.rest..], 1));
        let params = matched.as_ref().map(|matched| {
            let texts = matched.params.iter().map(|(_, text)| text);
            ParamSpans::new(rest, texts.skip(skipped))
        });
        EndpointMatch {
            route,
            access,
            load,
            handler,
            params: params.unwrap_or_default(),
            protocol: &self.protocols[protocol],
            namespace,
        }
    }

    /// Whether a slash at the end of a path belongs to a parameter that may contain slashes, as in the name `api/`.
    pub(crate) fn ends_with_slash_of_parameter(&self, path: &str) -> bool {
        let takes_slashes =
            |path: &str| Some(self.paths[self.templates.at(path).ok()?.value.path].template.contains("{*"));
        path.ends_with('/')
            && takes_slashes(path) == Some(true)
            && takes_slashes(path.trim_end_matches('/')) != Some(false)
    }

    /// The methods of a path. None if no endpoint matches it.
    pub(crate) fn methods(&self, route: Route) -> impl Iterator<Item = &'static str> {
        let operations = self.paths.get(route.path).map_or(&[][..], |path| &path.operations);
        operations.iter().map(|operation| operation.method)
    }

    /// The protocol whose error format a path without an endpoint has.
    fn protocol_at(&self, path: &str) -> usize {
        let protocols = self.protocols.iter().enumerate();
        let matches = protocols.filter_map(|(n, protocol)| Some((protocol.prefix_bytes(path)?, n)));
        matches.max().map_or(0, |(_, n)| n)
    }

    /// The error for a path that no endpoint matches.
    pub(crate) fn no_route(&self, path: &str) -> Failure {
        if let Some(name) = self.missing_parameter(path) {
            return Failure::no_parameter(name);
        }
        let protocol = &self.protocols[self.protocol_at(path)];
        (protocol.explain_path)(protocol.path_in_protocol(path))
            .or_else(|| protocol.unsupported_reason(path).map(Failure::unsupported))
            .unwrap_or_else(|| Failure::no_route(path))
    }

    /// The name of the parameter that is missing at the end of a path. The edge has removed the last slash.
    fn missing_parameter(&self, path: &str) -> Option<&str> {
        let complete = self.templates.at(&format!("{path}/-")).ok()?.value.path;
        let (_, name) = self.paths[complete].template.strip_suffix('}')?.rsplit_once('{')?;
        Some(name.trim_start_matches('*'))
    }

    /// The path of an endpoint as in the API document, such as `/api/services/{id}`.
    pub(crate) fn template(&self, route: Route) -> &str {
        self.paths.get(route.path).map_or(NO_ENDPOINT, |path| &path.template)
    }

    pub(crate) fn method(route: Route) -> &'static str {
        METHODS[route.method]
    }

    /// All routes that metrics can count.
    pub(crate) fn routes(&self) -> impl Iterator<Item = Route> + use<> {
        let paths = self.paths.len() + 1;
        (0..paths).flat_map(|path| (0..METHODS.len()).map(move |method| Route { path, method }))
    }
}

impl Route {
    /// The index in [`EndpointTable::routes`].
    pub(crate) fn number(self) -> usize {
        self.path * METHODS.len() + self.method
    }
}

/// The second path of an endpoint whose protocol is available below `/ns/{tenant}`.
pub(super) fn in_namespace(template: &str) -> String {
    format!("{NAMESPACE}{template}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::tests::sample;

    fn found(table: &EndpointTable, method: &str, path: &str) -> (String, &'static str, Access) {
        let found = table.find(&Method::from_bytes(method.as_bytes()).unwrap(), path);
        (table.template(found.route).to_owned(), EndpointTable::method(found.route), found.access)
    }

    #[test]
    fn request_is_matched_to_its_endpoint() {
        let (table, _) = EndpointTable::new(sample::protocols());
        for (method, path, template, label, access) in [
            ("GET", "/api/services/a-1", "/api/services/{id}", "GET", Access::READ),
            ("DELETE", "/api/services/a-1", "/api/services/{id}", "DELETE", Access::DEREGISTER),
            ("GET", "/api/services/watch", "/api/services/watch", "GET", Access::WATCH),
            ("HEAD", "/api/cluster/backup", "/api/cluster/backup", "other", Access::BACKUP),
            ("POST", "/ns/a/agents", "/agents", "POST", Access::REGISTER),
            ("GET", "/ns/a/healthz", "/healthz", "GET", Access::Probe),
            ("GET", "/ns/a/api/services/a-1", "/api/services/{id}", "GET", Access::READ),
            ("DELETE", "/v1/agents/discover", "/v1/agents/discover", "DELETE", Access::DEREGISTER),
            ("GET", "/", "/", "GET", Access::Open),
        ] {
            assert_eq!(found(&table, method, path), (template.to_owned(), label, access), "{method} {path}");
        }
        let namespace = table.find(&Method::GET, "/ns/a/agents").namespace;
        assert_eq!(namespace, Some(Namespace { tenant: "a".to_owned(), rest: 5 }));
    }

    #[test]
    fn unknown_path_needs_a_token_and_adds_no_series() {
        let (table, _) = EndpointTable::new(sample::protocols());
        for (method, path, template) in [
            ("GET", "/nowhere", NO_ENDPOINT),
            ("GET", "//", NO_ENDPOINT),
            ("GET", "/api/services/a/b", NO_ENDPOINT),
            ("GET", "/ns/a", NO_ENDPOINT),
            ("GET", "/ns/a/api/services", NO_ENDPOINT),
            ("GET", "/ns/a/ns/b/agents", NO_ENDPOINT),
            ("GET", "/pages", NO_ENDPOINT),
            ("PUT", "/livez", "/livez"),
            ("BREW", "/api/services", "/api/services"),
        ] {
            let (found, _, access) = found(&table, method, path);
            assert_eq!((found.as_str(), access), (template, Access::READ), "{method} {path}");
        }
        assert_eq!(found(&table, "BREW", "/livez").1, "other");
    }

    #[test]
    fn longest_prefix_decides_the_error_format() {
        let (table, _) = EndpointTable::new(sample::protocols());
        let refused = |path: &str| {
            let failure = Failure::new(axum::http::StatusCode::NOT_FOUND, "no_such_route", "");
            (table.find(&Method::GET, path).protocol.refuse)(&failure).is_some()
        };
        for path in ["/v1/nowhere", "/v1"] {
            assert!(refused(path), "{path}");
        }
        for path in ["/v10", "/nowhere", "/agents/nowhere"] {
            assert!(!refused(path), "{path}");
        }
    }
}
