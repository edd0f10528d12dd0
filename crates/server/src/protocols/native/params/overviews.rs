//! The parameters of groups, changes and tenants.

use axum::http::Uri;
use rollcall_node::{ChangeSearch, GroupSearch, GroupSort, parse_rfc3339};
use rollcall_registry::query::LIMIT_MAX;
use rollcall_registry::{Filter, InstanceId, Revision, TenantId};
use rollcall_replica::Consistency;

use super::{LIMIT_DEFAULT, Params};
use crate::http::Failure;

/// The parameters of a page of groups.
#[derive(Clone, Debug)]
pub(crate) struct GroupsQuery {
    /// Without its position, which is in the cursor.
    pub(crate) search: GroupSearch,
    /// Still text, because it can be decoded only together with the search.
    pub(crate) cursor: Option<String>,
    pub(crate) consistency: Consistency,
}

pub(crate) fn groups(uri: &Uri) -> Result<GroupsQuery, Failure> {
    let mut params = Params::parse(uri);
    // Here it is the beginning of a service's name only, so the filter must not read it.
    let prefix = params.beginning().unwrap_or_default();
    let filter = params.filter_without_task();
    let sorts = [
        ("worst", GroupSort::Worst),
        ("name", GroupSort::Name),
        ("size", GroupSort::Size),
        ("changed", GroupSort::Changed),
    ];
    let sort = params.one_of("sort", &sorts).unwrap_or_default();
    let limit = params.limit();
    let cursor = params.single("cursor");
    let consistency = params.consistency();
    params.finish()?;
    Ok(GroupsQuery { search: GroupSearch { filter, prefix, sort, after: None, limit }, cursor, consistency })
}

pub(crate) fn changes(uri: &Uri) -> Result<(ChangeSearch, Consistency), Failure> {
    let mut params = Params::parse(uri);
    let filter = params.filter_without_task();
    let id = params.parsed("id", |text| InstanceId::parse(text).map_err(|error| error.to_string()));
    let time = |text: &str| {
        parse_rfc3339(text).ok_or_else(|| "must be a time in RFC 3339, such as 2026-01-31T08:00:00Z".to_owned())
    };
    let (since, until) = (params.parsed("since", time), params.parsed("until", time));
    if since.zip(until).is_some_and(|(since, until)| until < since) {
        params.faults.push("until", "is before since");
    }
    let before = params.number("before_revision", 0, u64::MAX).map(Revision);
    let count_max = params.limit();
    let consistency = params.consistency();
    params.finish()?;
    Ok((ChangeSearch { filter, id, since, until, before, count_max }, consistency))
}

pub(crate) fn filtered(uri: &Uri) -> Result<(Filter, Consistency), Failure> {
    let mut params = Params::parse(uri);
    let (filter, consistency) = (params.filter_without_task(), params.consistency());
    params.finish().map(|()| (filter, consistency))
}

/// The last tenant of the previous page, and how many to list.
pub(crate) fn tenants(uri: &Uri) -> Result<(Option<TenantId>, usize, Consistency), Failure> {
    let mut params = Params::parse(uri);
    let after = params.parsed("after", |text| TenantId::parse(text).map_err(|error| error.to_string()));
    let limit = params.limit();
    let consistency = params.consistency();
    params.finish().map(|()| (after, limit, consistency))
}

impl Params<'_> {
    fn limit(&mut self) -> usize {
        let limit = self.number("limit", 1, LIMIT_MAX as u64).and_then(|limit| usize::try_from(limit).ok());
        limit.unwrap_or(LIMIT_DEFAULT)
    }

    fn parsed<T>(&mut self, name: &str, parse: impl Fn(&str) -> Result<T, String>) -> Option<T> {
        let text = self.single(name)?;
        parse(&text).map_err(|message| self.faults.push(name, message)).ok()
    }
}

#[cfg(test)]
mod tests {
    use rollcall_registry::WallTime;

    use super::*;

    fn uri(query: &str) -> Uri {
        format!("/?{query}").parse().unwrap()
    }

    #[test]
    fn groups_accept_the_filters_of_discovery() {
        let query = groups(&uri("name=web&status=error&q=We&sort=size&limit=7")).unwrap();
        let GroupSearch { filter, prefix, sort, after, limit } = query.search;
        assert_eq!((filter.names, filter.statuses.len()), (vec!["web".into()], 1));
        assert_eq!((&*prefix, sort, after, limit), ("We", GroupSort::Size, None, 7));
        let search = groups(&uri("q=")).unwrap().search;
        assert_eq!((&*search.prefix, search.sort, search.limit), ("", GroupSort::Worst, 50));
    }

    #[test]
    fn every_fault_of_groups_and_changes_is_named() {
        let detail = groups(&uri("q=%0A&sort=id&limit=1001&explain=true")).unwrap_err().detail().to_owned();
        for fault in ["q must not contain", "sort must be one of worst, name", "limit must", "explain unknown"] {
            assert!(detail.contains(fault), "{fault} in {detail}");
        }
        let detail = changes(&uri("id=watch&since=now&before_revision=-1&cursor=1")).unwrap_err().detail().to_owned();
        for fault in ["id `watch` is reserved", "since must be a time", "before_revision must", "cursor unknown"] {
            assert!(detail.contains(fault), "{fault} in {detail}");
        }
    }

    #[test]
    fn changes_can_start_at_a_time() {
        let search = |query| changes(&uri(query)).unwrap().0;
        let at = Some(WallTime(1_500));
        assert_eq!(search("since=1970-01-01T00:00:01.5Z").since, at);
        assert_eq!(search("since=1970-01-01T02:00:01.5%2B02:00").since, at);
        assert_eq!(search("before_revision=9&limit=500").before, Some(Revision(9)));
    }
}
