//! Reads the queries that clients send as the names of resources: `NAME?FILTERS`.

use std::collections::HashSet;
use std::time::Instant;

use axum::http::Uri;
use parking_lot::Mutex;
use rollcall_net::log_limit::LogLimiter;
use rollcall_registry::ids::{NAME_BYTES_MAX, check_name};
use rollcall_registry::{Filter, Status, TenantId};
use xxhash_rust::xxh3::xxh3_64;

use crate::http::{Failure, Params};
use crate::limits::QUERY_BYTES_MAX;

/// How many invalid names the node remembers, so that it logs each of them once.
const LOGGED_MAX: usize = 4_096;

const LOGGED_CHARS_MAX: usize = 256;

/// The instances that a name describes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NamedQuery {
    /// None for the caller's own tenant.
    pub(super) tenant: Option<TenantId>,
    pub(super) filter: Filter,
}

impl NamedQuery {
    pub(super) fn parse(text: &str) -> Result<Self, Failure> {
        if text.len() > QUERY_BYTES_MAX {
            return Err(Failure::fault("", format!("is longer than {QUERY_BYTES_MAX} bytes")));
        }
        let (service, filters) = text.split_once('?').unwrap_or((text, ""));
        if service.is_empty() && filters.is_empty() {
            return Err(Failure::fault("", "names no service and has no filter"));
        }
        // A URI would end at `#`.
        let uri = format!("/?{filters}").parse::<Uri>().ok().filter(|_| !filters.contains('#'));
        let uri = uri.ok_or_else(|| Failure::fault("", "has filters that are not percent-encoded"))?;
        let mut params = Params::parse(&uri);
        if !params.given.take("status").is_empty() {
            params.faults.push("status", "must be absent: the node chooses the instances as `pick` does");
        }
        let tenant = params.single("tenant").and_then(|text| {
            TenantId::parse(&text).map_err(|error| params.faults.push("tenant", error.to_string())).ok()
        });
        let mut filter = params.filter();
        // `answer` then reads no instances that `pick` never chooses.
        filter.statuses = vec![Status::Active, Status::Degraded];
        if !service.is_empty() {
            match check_name(service, NAME_BYTES_MAX) {
                Err(error) => params.faults.push("name", error.to_string()),
                Ok(()) if filter.names.is_empty() || filter.names.iter().any(|name| **name == *service) => {
                    filter.names = vec![service.into()];
                }
                Ok(()) => params.faults.push("name", "must be the service before `?`"),
            }
        }
        params.finish()?;
        Ok(Self { tenant, filter })
    }
}

/// Logs each invalid name once, however often clients ask for it.
#[derive(Default)]
pub(super) struct InvalidNames {
    logged: Mutex<HashSet<u64>>,
    limiter: LogLimiter,
}

impl InvalidNames {
    pub(super) fn log(&self, client: &str, name: &str, reason: &Failure) {
        let is_new = {
            let mut logged = self.logged.lock();
            if logged.len() == LOGGED_MAX {
                logged.clear();
            }
            logged.insert(xxh3_64(name.as_bytes()))
        };
        if is_new && let Some(untold) = self.limiter.admit(Instant::now()) {
            tracing::warn!(
                client = shortened(client),
                name = shortened(name),
                reason = shortened(reason.detail()),
                untold,
                "an xDS client asks for an invalid name, and gets no answer for it"
            );
        }
    }
}

/// The beginning of a client's text, for the log.
pub(super) fn shortened(text: &str) -> String {
    text.chars().take(LOGGED_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Box<str> {
        text.into()
    }

    fn filter(change: impl FnOnce(&mut Filter)) -> Filter {
        let mut filter = Filter { statuses: vec![Status::Active, Status::Degraded], ..Filter::default() };
        change(&mut filter);
        filter
    }

    #[test]
    fn name_is_a_service_with_filters() {
        let parse = |text: &str| NamedQuery::parse(text).unwrap_or_else(|error| panic!("{text}: {}", error.detail()));
        assert_eq!(parse("web").filter, filter(|filter| filter.names = vec![text("web")]));
        // The service is as registered, and only the filters are encoded.
        for name in ["Weather Agent", "a%20b", "a#b,c", "é"] {
            assert_eq!(parse(name).filter.names, [text(name)], "{name}");
        }
        let found = parse("web?version=^1.4&tags=eu,a%20b&tenant=team-a");
        assert_eq!(found.tenant, Some(TenantId::parse("team-a").unwrap()));
        assert_eq!(found.filter.names, [text("web")]);
        assert_eq!((found.filter.tags.len(), found.filter.versions.len()), (2, 1));
        let by_capability = parse("?capabilities=read-text");
        assert_eq!(by_capability.filter, filter(|filter| filter.capabilities = vec![text("read-text")]));
        assert_eq!(parse("?name=what%3F").filter.names, [text("what?")]);
        assert_eq!(parse("web?name=db,web"), parse("web"));
    }

    #[test]
    fn invalid_name_says_why() {
        let long = "a".repeat(QUERY_BYTES_MAX + 1);
        for (name, reason) in [
            ("", "no service"),
            ("?", "no service"),
            ("web?limit=5", "limit"),
            ("web?cursor=x", "cursor"),
            ("web?sort=rank", "sort"),
            ("web?status=active", "status"),
            ("web?nonsense=1", "nonsense"),
            ("web?name=db", "name"),
            ("web?tenant=", "tenant"),
            ("web?tenant=a&tenant=b", "tenant"),
            ("web?tags=a b", "percent-encoded"),
            ("web?tags=a#b", "percent-encoded"),
            ("a\nb", "name must not contain"),
            (long.as_str(), "longer"),
        ] {
            let error = NamedQuery::parse(name).expect_err(name);
            assert!(error.detail().contains(reason), "{name}: {}", error.detail());
        }
    }
}
