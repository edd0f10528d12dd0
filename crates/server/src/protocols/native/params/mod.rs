//! Parses query parameters. Errors name every fault.

mod documented;
mod overviews;
mod ranking;

use std::time::Duration;

use axum::http::Uri;
use rollcall_node::relevance::TASK_BYTES_MAX;
use rollcall_registry::ids::{NAME_BYTES_MAX, check_name};
use rollcall_registry::query::LIMIT_MAX;
use rollcall_registry::{Epoch, Filter, Revision, Sort, TenantId};
use rollcall_replica::{Consistency, OperationOptions};

use serde_json::{Map, Value};

use crate::http::{Failure, Faults, Params, canonical_name};
use crate::limits::{POLL_MS_MAX, QUERY_BYTES_MAX};
use crate::protocols::AVAILABLE;

pub(crate) use documented::{ChangeTerms, ForcibleChangeTerms, Freshness, RankParameters};
pub(crate) use overviews::{GroupsQuery, changes, filtered, groups, tenants};
pub(crate) use ranking::{PickQuery, RankQuery, pick};

const LIMIT_DEFAULT: usize = 50;

/// The default time that another cluster has to answer: some round trips around the earth.
const FEDERATED_TIMEOUT_MS_DEFAULT: u64 = 1_000;
const FEDERATED_TIMEOUT_MS_MAX: u64 = 10_000;

const POLL_MS_DEFAULT: u64 = 30_000;

/// The message for a watcher's query that is too long.
pub(crate) fn query_too_long() -> String {
    format!("is longer than {QUERY_BYTES_MAX} bytes: use fewer or shorter filters")
}

impl Params<'_> {
    fn task(&mut self) -> Option<String> {
        let task = self.single("task")?;
        if task.trim().is_empty() {
            self.faults.push("task", "must not be empty: say in a few words what an instance must be able to do");
        } else if task.len() > TASK_BYTES_MAX {
            self.faults.push("task", format!("has {} bytes, at most {TASK_BYTES_MAX} are allowed", task.len()));
        }
        Some(task)
    }

    /// The filter of a watch or an overview. These cannot search, because a score depends on all other instances.
    fn filter_without_task(&mut self) -> Filter {
        if !self.given.take("task").is_empty() {
            self.faults.push("task", "works only with GET /api/services and GET /api/services/pick");
        }
        self.filter()
    }

    fn consistency(&mut self) -> Consistency {
        self.consistency_beside(false)
    }

    /// `epoch` belongs to `min_revision`, and to the request's other revision if it has one.
    fn consistency_beside(&mut self, has_other_revision: bool) -> Consistency {
        let consistency = Consistency {
            linearizable: self.one_of("consistency", &[("local", false), ("linearizable", true)]).unwrap_or(false),
            min_revision: self.number("min_revision", 0, u64::MAX).map(Revision),
            epoch: self.number("epoch", 0, u64::MAX).map(Epoch),
            max_staleness_ms: self.number("max_staleness_ms", 0, u64::MAX),
        };
        if consistency.epoch.is_some() && consistency.min_revision.is_none() && !has_other_revision {
            self.faults.push("epoch", "needs the revision that it belongs to");
        }
        consistency
    }

    /// Reads `include_federated`.
    fn federated(&mut self) -> bool {
        self.one_of("include_federated", &[("true", true), ("false", false)]).unwrap_or(false)
    }

    /// Reads all parameters about other clusters.
    fn federation(&mut self) -> Federated {
        let is_given = self.given.has("include_federated");
        let included = self.federated();
        let is_live = self.one_of("federated", &[("live", true), ("copy", false)]);
        let patience = self.number("federated_timeout_ms", 1, FEDERATED_TIMEOUT_MS_MAX);
        if is_live.is_some() && is_given && !included {
            self.faults.push("federated", "contradicts include_federated=false");
        }
        if patience.is_some() && is_live != Some(true) {
            self.faults.push("federated_timeout_ms", "needs federated=live");
        }
        match is_live {
            Some(true) => Federated::Live(Duration::from_millis(patience.unwrap_or(FEDERATED_TIMEOUT_MS_DEFAULT))),
            Some(false) => Federated::Copy,
            None if included => Federated::Copy,
            None => Federated::No,
        }
    }

    /// Checks `requester_id` and ignores its value, because only a token can identify the client.
    fn check_requester(&mut self) {
        if let Some(Err(error)) = self.single("requester_id").map(|text| check_name(&text, NAME_BYTES_MAX)) {
            self.faults.push("requester_id", error.to_string());
        }
    }

    /// The node keeps a watcher's query in memory while the client watches.
    fn check_length(&mut self, uri: &Uri) {
        if uri.query().is_some_and(|query| query.len() > QUERY_BYTES_MAX) {
            self.faults.push("query", query_too_long());
        }
    }
}

/// The parameters of discovery. The cursor is still text, because it can be decoded only together with the query.
#[derive(Clone, Debug)]
pub(crate) struct DiscoveryQuery {
    pub(crate) task: Option<String>,
    pub(crate) filter: Filter,
    pub(crate) sort: Sort,
    /// The default unless the results are sorted by rank.
    pub(crate) rank: RankQuery,
    /// Whether to show the parts of each rank.
    pub(crate) explain: bool,
    pub(crate) limit: usize,
    pub(crate) cursor: Option<String>,
    pub(crate) poll: Option<LongPoll>,
    pub(crate) consistency: Consistency,
    pub(crate) federated: Federated,
}

/// Whether instances of other clusters match too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Federated {
    #[default]
    No,
    /// Yes, from the copies at this cluster.
    Copy,
    /// Yes, after this cluster has asked the others for their latest changes. Each of them has this time to answer.
    Live(Duration),
}

impl Federated {
    pub(crate) fn is_included(self) -> bool {
        self != Self::No
    }
}

/// The answer waits for a change after a revision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LongPoll {
    pub(crate) after: Revision,
    pub(crate) wait: Duration,
}

/// The parameters of a watcher.
#[derive(Clone, Debug)]
pub(crate) struct WatchQuery {
    pub(crate) filter: Filter,
    pub(crate) from_revision: Option<u64>,
    /// Its epoch is that of `from_revision` too.
    pub(crate) consistency: Consistency,
    /// Whether instances of other clusters match too.
    pub(crate) federated: bool,
}

pub(crate) fn watch(uri: &Uri) -> Result<WatchQuery, Failure> {
    let mut params = Params::parse(uri);
    let filter = params.filter_without_task();
    params.check_length(uri);
    let from_revision = params.number("from_revision", 0, u64::MAX);
    let consistency = params.consistency_beside(from_revision.is_some());
    let federated = params.federated();
    params.check_requester();
    params.finish()?;
    Ok(WatchQuery { filter, from_revision, consistency, federated })
}

/// Parses the same filters from members of a JSON object. Each is a text, a number, `true` or `false`, or a list of
/// these.
pub(crate) fn parse_filter(path: &str, members: &Map<String, Value>, faults: &mut Faults) -> Filter {
    let mut params = Params::default();
    for (name, value) in members {
        // The name stays borrowed, or a long list would hold one copy of it for each value.
        let name = canonical_name(name.into());
        let values = match value {
            Value::Null => continue,
            Value::Array(values) => values.as_slice(),
            one => std::slice::from_ref(one),
        };
        for value in values {
            match value {
                Value::String(text) => params.given.push(name.clone(), text.into()),
                Value::Number(number) => params.given.push(name.clone(), number.to_string().into()),
                Value::Bool(flag) => params.given.push(name.clone(), flag.to_string().into()),
                _ => params.faults.push(name.clone(), "must be a string or a list of strings"),
            }
        }
    }
    let filter = params.filter_without_task();
    params.check_requester();
    for fault in params.finished().into_vec() {
        faults.push(format!("{path}.{}", fault.field), fault.message);
    }
    filter
}

pub(crate) fn discovery(uri: &Uri) -> Result<DiscoveryQuery, Failure> {
    let mut params = Params::parse(uri);
    let (task, mut filter) = (params.task(), params.filter());
    if task.is_some() && filter.statuses.is_empty() {
        filter.statuses = AVAILABLE.to_vec();
    }
    let sorts = [("id", Sort::Id), ("rank", Sort::Rank), ("lease", Sort::Lease), ("worst", Sort::Worst)];
    let sort = params.one_of("sort", &sorts).unwrap_or(if task.is_some() { Sort::Rank } else { Sort::default() });
    if task.is_some() && sort != Sort::Rank {
        params
            .faults
            .push("sort", "must be rank or absent with task: the best match comes first, and equal ones by rank");
    }
    if sort != Sort::Rank {
        params.refuse_rank_parameters();
    }
    let (rank, explain) = (params.rank(), params.explain());
    let rank = if sort == Sort::Rank { rank } else { RankQuery::default() };
    let limit = params.number("limit", 1, LIMIT_MAX as u64).and_then(|limit| usize::try_from(limit).ok());
    let cursor = params.single("cursor");
    let poll = poll(&mut params, cursor.is_some());
    if poll.is_some() {
        params.check_length(uri);
    }
    let consistency = params.consistency_beside(poll.is_some());
    let federated = params.federation();
    params.finish()?;
    let limit = limit.unwrap_or(LIMIT_DEFAULT);
    Ok(DiscoveryQuery { task, filter, sort, rank, explain, limit, cursor, poll, consistency, federated })
}

fn poll(params: &mut Params<'_>, has_cursor: bool) -> Option<LongPoll> {
    let after = params.number("after_revision", 0, u64::MAX);
    let wait_ms = params.number("wait_ms", 0, POLL_MS_MAX);
    match (after, wait_ms) {
        (None, None) => None,
        (None, Some(_)) => {
            params.faults.push("wait_ms", "needs after_revision: the revision of the previous answer");
            None
        }
        (Some(_), _) if has_cursor => {
            params.faults.push("after_revision", "cannot be combined with cursor, whose pages do not change");
            None
        }
        (Some(after), wait_ms) => {
            let wait = Duration::from_millis(wait_ms.unwrap_or(POLL_MS_DEFAULT));
            Some(LongPoll { after: Revision(after), wait })
        }
    }
}

/// The parameters of a read of one instance's signature.
pub(crate) fn read(uri: &Uri) -> Result<Consistency, Failure> {
    let mut params = Params::parse(uri);
    let consistency = params.consistency();
    params.check_requester();
    params.finish().map(|()| consistency)
}

/// The parameters of a read of one instance.
pub(crate) fn read_instance(uri: &Uri) -> Result<(Consistency, Federated), Failure> {
    let mut params = Params::parse(uri);
    let (consistency, federated) = (params.consistency(), params.federation());
    params.check_requester();
    params.finish().map(|()| (consistency, federated))
}

/// The parameters of other reads.
pub(crate) fn consistency(uri: &Uri) -> Result<Consistency, Failure> {
    let mut params = Params::parse(uri);
    let consistency = params.consistency();
    params.finish().map(|()| consistency)
}

/// The parameters of a page of owners: the last owner of the previous page, and how many to list.
pub(crate) fn owner_page(uri: &Uri) -> Result<(Option<String>, usize), Failure> {
    let mut params = Params::parse(uri);
    let after = params.single("after");
    let limit = params.number("limit", 1, LIMIT_MAX as u64).and_then(|limit| usize::try_from(limit).ok());
    params.finish().map(|()| (after, limit.unwrap_or(LIMIT_DEFAULT)))
}

/// The `lease_id` of a deregistration.
pub(crate) fn lease(uri: &Uri) -> Result<Option<u64>, Failure> {
    let mut params = Params::parse(uri);
    let lease = params.number("lease_id", 0, u64::MAX);
    params.finish().map(|()| lease)
}

/// The `index` of a digest.
pub(crate) fn index(uri: &Uri) -> Result<Option<u64>, Failure> {
    let mut params = Params::parse(uri);
    let index = params.number("index", 0, u64::MAX);
    params.finish().map(|()| index)
}

/// The conditions of a change of the cluster's members.
pub(crate) fn terms(uri: &Uri, can_be_forced: bool) -> Result<OperationOptions, Failure> {
    let mut params = Params::parse(uri);
    let dry_run = params.one_of("dry_run", SWITCH).unwrap_or(false);
    let force = can_be_forced && params.one_of("force", SWITCH).unwrap_or(false);
    let if_membership = params.number("if_membership", 0, u64::MAX);
    params.finish().map(|()| OperationOptions { dry_run, force, if_membership })
}

/// For an endpoint whose only parameter is the switch `force`.
pub(crate) fn force(uri: &Uri) -> Result<bool, Failure> {
    let mut params = Params::parse(uri);
    let force = params.one_of("force", SWITCH).unwrap_or(false);
    params.finish().map(|()| force)
}

/// For an endpoint whose only parameter is the `name` of a tenant.
pub(crate) fn tenant_name(uri: &Uri) -> Result<TenantId, Failure> {
    let mut params = Params::parse(uri);
    let name = params.single("name");
    params.finish()?;
    TenantId::parse(&name.unwrap_or_default()).map_err(|error| Failure::fault("name", error.to_string()))
}

/// The values of a switch. It is on if it has no value.
const SWITCH: &[(&str, bool)] = &[("", true), ("true", true), ("1", true), ("false", false), ("0", false)];

/// The switches of `/readyz`.
pub(crate) struct Readiness {
    pub(crate) verbose: bool,
    pub(crate) lookups: bool,
}

pub(crate) fn readiness(uri: &Uri) -> Result<Readiness, Failure> {
    let mut params = Params::parse(uri);
    let [verbose, lookups] = ["verbose", "lookups"].map(|name| params.one_of(name, SWITCH).unwrap_or(false));
    params.finish().map(|()| Readiness { verbose, lookups })
}

/// For endpoints without query parameters.
pub(crate) fn none(uri: &Uri) -> Result<(), Failure> {
    Params::parse(uri).finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn discover(query: &str) -> Result<DiscoveryQuery, Failure> {
        discovery(&format!("/api/services?{query}").parse().unwrap())
    }

    fn detail(query: &str) -> String {
        discover(query).expect_err(query).detail().to_owned()
    }

    #[test]
    fn repeated_and_comma_separated_filters_are_equal() {
        let repeated = discover("tags=b&tags=a&type=agent&type=tool").unwrap();
        let separated = discover("tags=a,b,a&type=tool,%20agent").unwrap();
        assert_eq!(repeated.filter, separated.filter);
        assert_eq!(repeated.limit, 50);
    }

    #[test]
    fn filters_accept_the_names_of_the_kai_contract() {
        let ours =
            discover("type=agent&status=active&visibility=public&capabilities=a,b&owner=o&protocol=http").unwrap();
        let theirs = discover(
            "types=agent&status_filter=active&visibility_filter=public&required_capabilities=b&capabilities=a\
             &owner_filter=o&protocol_filter=http",
        );
        assert_eq!(theirs.unwrap().filter, ours.filter);
    }

    #[test]
    fn ranges_and_selectors_keep_their_commas() {
        let discovery =
            discover("version=%3E%3D1.0,%3C2.0&selector=env%3Dprod,tier%20in%20(a,b)&selector=!old").unwrap();
        assert_eq!(discovery.filter.versions.len(), 1);
        assert_eq!(discovery.filter.selector.0.len(), 3);
    }

    #[test]
    fn every_fault_is_named() {
        let detail = detail(
            "limit=-1&limt=5&sort=name&sort=id&type=robot&tags=a,,b&version=%3E%3D&selector=a%20b&min_revision=x\
             &consistency=strong&include_federated=maybe",
        );
        for part in
            ["limit must", "limt unknown", "sort must not be given twice", "type `robot`", "tags ``", "version `>=`"]
        {
            assert!(detail.contains(part), "{part} in {detail}");
        }
        for part in ["selector `a b`", "min_revision must", "consistency must", "include_federated must"] {
            assert!(detail.contains(part), "{part} in {detail}");
        }
    }

    #[test]
    fn limit_is_1_to_1000() {
        assert_eq!(discover("limit=1000").unwrap().limit, 1_000);
        for bad in ["limit=0", "limit=1001", "limit=-1", "limit=%2B1", "limit=", "limit=1.5"] {
            assert!(detail(bad).contains("limit must be a whole number"), "{bad}");
        }
    }

    #[test]
    fn reads_accept_only_consistency_parameters() {
        let uri = |query: &str| format!("/api/services/x?{query}").parse::<Uri>().unwrap();
        let consistency = read(&uri("consistency=linearizable&min_revision=7&max_staleness_ms=0")).unwrap();
        assert!(consistency.linearizable);
        assert_eq!((consistency.min_revision, consistency.max_staleness_ms), (Some(Revision(7)), Some(0)));
        assert!(read(&uri("limit=1")).is_err());
    }

    proptest! {
        #[test]
        fn parsing_never_panics(query in "[a-z]{0,8}=[%0-9A-Za-z,()!=&.<>^~*+-]{0,40}") {
            if let Ok(uri) = format!("/?{query}").parse() {
                let _ = discovery(&uri);
            }
        }
    }
}
