//! Overviews for people: services with counts, the latest changes and checks, tenants, and the caller's own rights.

use reqwest::Method;
use rollcall_api::{
    CallerRights, ChangeMinutesResponse, CheckHistory, DownServices, GroupsResponse, History, TenantsResponse,
    TenantsTrouble,
};

use crate::client::{Client, addressable};
use crate::error::Error;
use crate::query::{Consistency, Filters};
use crate::request::{Repeat, Request};

/// The order of services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupSort {
    /// Services with the largest share of instances in a bad status come first.
    #[default]
    Worst,
    Name,
    /// Services with the most instances come first.
    Size,
    /// Services that changed last come first.
    Changed,
}

/// Which services to list with their counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupsQuery {
    /// Select the instances that count. `statuses` selects whole services: those with such an instance.
    pub filters: Filters,
    /// The beginning of the service's name, in upper or lower case. Default: any name.
    pub prefix: String,
    pub sort: GroupSort,
    /// Page size, 1 to 1,000. Default: 50.
    pub limit: Option<u32>,
    /// The `next_cursor` of the previous page. The rest of the query must be the same.
    pub cursor: Option<String>,
    pub consistency: Consistency,
}

impl GroupsQuery {
    fn parameters(&self) -> Vec<(&'static str, String)> {
        let mut parameters = self.filters.parameters();
        if !self.prefix.is_empty() {
            parameters.push(("q", self.prefix.clone()));
        }
        let sort = match self.sort {
            GroupSort::Worst => "worst",
            GroupSort::Name => "name",
            GroupSort::Size => "size",
            GroupSort::Changed => "changed",
        };
        parameters.push(("sort", sort.to_owned()));
        parameters.extend(self.limit.map(|limit| ("limit", limit.to_string())));
        parameters.extend(self.cursor.clone().map(|cursor| ("cursor", cursor)));
        parameters.extend(self.consistency.parameters());
        parameters
    }
}

/// Which of the latest changes to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangesQuery {
    /// An instance must match before or after the change. Without `statuses`, `offline` instances match too.
    pub filters: Filters,
    /// Only changes of the instance with this id.
    pub id: Option<String>,
    /// Only changes after this time, in RFC 3339.
    pub since: Option<String>,
    /// Only changes up to this time, in RFC 3339.
    pub until: Option<String>,
    /// The `next_before_revision` of the previous page.
    pub before_revision: Option<u64>,
    /// Page size, 1 to 1,000. Default: 50.
    pub limit: Option<u32>,
    pub consistency: Consistency,
}

impl ChangesQuery {
    fn parameters(&self) -> Vec<(&'static str, String)> {
        let mut parameters = self.filters.parameters();
        let texts = [("id", &self.id), ("since", &self.since), ("until", &self.until)];
        parameters.extend(texts.into_iter().filter_map(|(name, text)| Some((name, text.clone()?))));
        parameters.extend(self.before_revision.map(|revision| ("before_revision", revision.to_string())));
        parameters.extend(self.limit.map(|limit| ("limit", limit.to_string())));
        parameters.extend(self.consistency.parameters());
        parameters
    }
}

impl Client {
    /// Returns services with the number of their instances by status, version and zone.
    ///
    /// # Errors
    /// 400 for a malformed filter; 410 `cursor_expired`; 503 or 504 if the requested consistency cannot be reached in
    /// time.
    pub async fn groups(&self, query: &GroupsQuery) -> Result<GroupsResponse, Error> {
        let request = Request::new(Method::GET, &["api", "groups"], Repeat::Safe);
        self.send(&request.query(query.parameters())).await
    }

    /// Returns the services that have served, and have no instance that works. The last instance must match the filters.
    ///
    /// # Errors
    /// 400 for a malformed filter; 503 or 504 if the requested consistency cannot be reached in time.
    pub async fn down_services(&self, filters: &Filters, consistency: Consistency) -> Result<DownServices, Error> {
        let request = Request::new(Method::GET, &["api", "down"], Repeat::Safe);
        self.send(&request.query(filters.parameters()).query(consistency.parameters())).await
    }

    /// Returns the latest changes, newest first. To get each change as it happens, use [`Client::watch_instances`].
    ///
    /// # Errors
    /// 400 for a malformed filter or time; 503 or 504 if the requested consistency cannot be reached in time.
    pub async fn history(&self, query: &ChangesQuery) -> Result<History, Error> {
        self.send(&Request::new(Method::GET, &["api", "changes"], Repeat::Safe).query(query.parameters())).await
    }

    /// Returns the number of changes in each minute of the last hour. An instance must match before or after a change.
    ///
    /// # Errors
    /// 400 for a malformed filter; 503 while no leader is known.
    pub async fn change_minutes(&self, filters: &Filters) -> Result<ChangeMinutesResponse, Error> {
        let request = Request::new(Method::GET, &["api", "changes", "minutes"], Repeat::Safe);
        self.send(&request.query(filters.parameters())).await
    }

    /// Returns the results of the last checks of an instance. Without `check`, those of its `health_check`, or else
    /// of its first named check.
    ///
    /// # Errors
    /// 404 if the instance is not registered; 503 `checks_unavailable` if the node that checks it does not answer.
    pub async fn check_history(&self, id: &str, check: Option<&str>) -> Result<CheckHistory, Error> {
        let mut path = vec!["api", "services", addressable(id)?, "checks"];
        path.extend(check.map(addressable).transpose()?);
        self.send(&Request::new(Method::GET, &path, Repeat::Safe)).await
    }

    /// Returns the tenants of the cluster after a name: the `next_after` of the previous page.
    ///
    /// # Errors
    /// 403 unless the token is for all tenants.
    pub async fn tenants(&self, after: Option<&str>) -> Result<TenantsResponse, Error> {
        let after = after.map(|after| ("after", after.to_owned())).into_iter().collect();
        self.send(&Request::new(Method::GET, &["api", "tenants"], Repeat::Safe).query(after)).await
    }

    /// Returns the tenants that have a service that is down, or an instance that is not well.
    ///
    /// # Errors
    /// 403 unless the token is for all tenants.
    pub async fn tenants_trouble(&self) -> Result<TenantsTrouble, Error> {
        self.send(&Request::new(Method::GET, &["api", "tenants", "trouble"], Repeat::Safe)).await
    }

    /// Returns what this client may do.
    ///
    /// # Errors
    /// 401 if its token is not valid.
    pub async fn caller_rights(&self) -> Result<CallerRights, Error> {
        self.send(&Request::new(Method::GET, &["api", "whoami"], Repeat::Safe)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_send_only_what_is_set() {
        assert_eq!(GroupsQuery::default().parameters(), [("sort", "worst".to_owned())]);
        assert!(ChangesQuery::default().parameters().is_empty());
        let filters = Filters { statuses: vec!["error".into()], ..Filters::default() };
        let groups =
            GroupsQuery { filters: filters.clone(), prefix: "we".into(), limit: Some(7), ..GroupsQuery::default() };
        let expected = [("status", "error"), ("q", "we"), ("sort", "worst"), ("limit", "7")];
        assert_eq!(groups.parameters(), expected.map(|(name, value)| (name, value.to_owned())));
        let since = Some("2026-01-31T08:00:00Z".to_owned());
        let changes = ChangesQuery {
            filters,
            id: Some("a".into()),
            since,
            until: Some("2026-01-31T09:00:00Z".to_owned()),
            before_revision: Some(9),
            ..ChangesQuery::default()
        };
        let expected = [
            ("status", "error"),
            ("id", "a"),
            ("since", "2026-01-31T08:00:00Z"),
            ("until", "2026-01-31T09:00:00Z"),
            ("before_revision", "9"),
        ];
        assert_eq!(changes.parameters(), expected.map(|(name, value)| (name, value.to_owned())));
    }
}
