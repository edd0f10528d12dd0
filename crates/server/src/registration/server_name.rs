//! The names of MCP servers. Clients accept only names with a namespace, as in `com.example/weather`.

use rollcall_agents::is_server_name;

/// The namespace of services whose names have none: the registry's domain name, reversed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Namespace(String);

impl Namespace {
    pub(crate) fn new(domain: &str) -> Self {
        Self(domain.rsplit('.').collect::<Vec<_>>().join("."))
    }

    /// The name of a service as a server. None if it has no such name.
    ///
    /// Two services never get the same name. So a service that already has this namespace in its name gets none.
    pub(crate) fn server_name(&self, service: &str) -> Option<String> {
        let name = match service.split_once('/') {
            Some((namespace, _)) if namespace == self.0 => return None,
            Some(_) => service.to_owned(),
            None => self.with(service),
        };
        is_server_name(&name).then_some(name)
    }

    /// The name of something that belongs to this registry. `own_name` has only letters, digits, `.`, `_` and `-`.
    pub(crate) fn with(&self, own_name: &str) -> String {
        format!("{}/{own_name}", self.0)
    }

    /// The service with this name as a server.
    pub(crate) fn service_name<'n>(&self, server: &'n str) -> Option<&'n str> {
        let (namespace, own_name) = server.split_once('/').filter(|_| is_server_name(server))?;
        Some(if namespace == self.0 { own_name } else { server })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_and_servers_have_one_name_each() {
        let namespace = Namespace::new("agents.example.com");
        for (service, server) in [
            ("ocr", Some("com.example.agents/ocr")),
            ("O_c.r-2", Some("com.example.agents/O_c.r-2")),
            ("com.example/weather", Some("com.example/weather")),
            ("com.example.agents/ocr", None),
            ("my service", None),
            ("é", None),
            ("a/b/c", None),
            ("/b", None),
            ("a/", None),
            ("a_b/c", None),
            (&*"x".repeat(200), None),
        ] {
            assert_eq!(namespace.server_name(service).as_deref(), server, "{service}");
            if let Some(server) = server {
                assert_eq!(namespace.service_name(server), Some(service));
            }
        }
        for server in ["ocr", "a/b/c", "com.example/", ""] {
            assert_eq!(namespace.service_name(server), None, "{server}");
        }
    }
}
