//! Queries of reads and watches, as URL parameters.

use std::time::Duration;

use rollcall_api::{PickStrategy, RankWeights, ResumePoint};

/// How fresh the result of a read must be. By default, the node responds with its current state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consistency {
    /// Include every write that was acknowledged before this request.
    pub linearizable: bool,
    /// Include everything up to this revision, such as a write through another node.
    pub min_revision: Option<u64>,
    /// Fail with `too_stale` if the node's state may be older than this.
    pub max_staleness_ms: Option<u64>,
}

impl Consistency {
    pub(crate) fn parameters(&self) -> Vec<(&'static str, String)> {
        let mut parameters = Vec::new();
        if self.linearizable {
            parameters.push(("consistency", "linearizable".to_owned()));
        }
        if let Some(revision) = self.min_revision {
            parameters.push(("min_revision", revision.to_string()));
        }
        if let Some(staleness_ms) = self.max_staleness_ms {
            parameters.push(("max_staleness_ms", staleness_ms.to_string()));
        }
        parameters
    }
}

/// The order of the results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Sort {
    Id,
    /// Best score first.
    Rank,
    /// By time of registration.
    Lease,
}

/// Selects registrations. An empty list does not filter. An instance must match all `tags`, `capabilities` and
/// `selectors`, and one value of each other list.
///
/// In most lists, a comma within a text separates several values; `versions` and `selectors` are exceptions. Use
/// [`Filters::escape`] for a value from elsewhere, such as an owner's name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filters {
    pub names: Vec<String>,
    pub types: Vec<String>,
    pub tags: Vec<String>,
    pub capabilities: Vec<String>,
    /// Default: all except `offline`.
    pub statuses: Vec<String>,
    pub visibilities: Vec<String>,
    pub owners: Vec<String>,
    pub protocols: Vec<String>,
    /// Semver ranges such as `>=1.2, <2`, or exact versions.
    pub versions: Vec<String>,
    pub consumed_events: Vec<String>,
    pub produced_events: Vec<String>,
    pub regions: Vec<String>,
    pub zones: Vec<String>,
    /// Label selectors over the metadata, such as `env=prod,tier in (a,b),!canary`.
    pub selectors: Vec<String>,
    /// The host in the instance's URL, or the machine that `rollcall sync` names for it.
    pub hosts: Vec<String>,
}

/// How results are ranked, in addition to the settings of operators.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RankBy {
    /// Default: the tenant's weights.
    pub weights: Option<RankWeights>,
    /// Preferred, not required: an instance with more of these ranks higher.
    pub preferred_capabilities: Vec<String>,
    /// The region of the client.
    pub region: Option<String>,
    pub zone: Option<String>,
    /// Latitude and longitude of the client, in degrees.
    pub coordinates: Option<[f64; 2]>,
    /// The id of an instance whose locality is used for fields that are not set.
    pub requester_id: Option<String>,
    /// Include the parts of each score.
    pub explain: bool,
}

impl RankBy {
    fn parameters(&self) -> Vec<(&'static str, String)> {
        let mut parameters = Vec::new();
        if let Some(RankWeights { capability, health, proximity, trust }) = self.weights {
            let text = format!("capability:{capability},health:{health},proximity:{proximity},trust:{trust}");
            parameters.push(("rank_weights", text));
        }
        parameters.extend(self.preferred_capabilities.iter().map(|name| ("preferred_capabilities", name.clone())));
        let texts = [
            ("requester_region", &self.region),
            ("requester_zone", &self.zone),
            ("requester_id", &self.requester_id),
        ];
        parameters.extend(texts.into_iter().filter_map(|(name, text)| Some((name, text.clone()?))));
        if let Some([latitude, longitude]) = self.coordinates {
            parameters.push(("requester_latitude", latitude.to_string()));
            parameters.push(("requester_longitude", longitude.to_string()));
        }
        if self.explain {
            parameters.push(("explain", "true".to_owned()));
        }
        parameters
    }
}

/// Which registration to pick.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PickQuery {
    pub filters: Filters,
    /// Default: the one with the best score.
    pub strategy: Option<PickStrategy>,
    /// Semver ranges with the share of requests for each. The node first draws a range.
    pub split: Vec<(String, u32)>,
    pub rank: RankBy,
    pub consistency: Consistency,
    /// Include instances of other clusters.
    pub federated: Federated,
}

impl PickQuery {
    pub(crate) fn parameters(&self) -> Vec<(&'static str, String)> {
        let mut parameters = self.filters.parameters();
        parameters.extend(self.strategy.map(|strategy| ("strategy", strategy.to_string())));
        parameters.extend(self.split.iter().map(|(range, weight)| ("split", format!("{range}:{weight}"))));
        parameters.extend(self.rank.parameters());
        parameters.extend(self.consistency.parameters());
        parameters.extend(self.federated.parameters());
        parameters
    }
}

/// Which registrations to return, and how.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DiscoverQuery {
    pub filters: Filters,
    /// Page size, 1 to 1,000. Default: 50.
    pub limit: Option<u32>,
    /// The `next_cursor` of the previous page. The filters must be the same.
    pub cursor: Option<String>,
    pub sort: Option<Sort>,
    /// How to rank. Only used with [`Sort::Rank`].
    pub rank: RankBy,
    pub consistency: Consistency,
    /// Whether to include instances of other clusters.
    pub federated: Federated,
}

/// Whether to include instances of other clusters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Federated {
    #[default]
    No,
    /// As this cluster last received them.
    Copy,
    /// As the other clusters return them now. Each gets up to this time to respond. Default: the server's.
    Live(Option<Duration>),
}

impl Federated {
    pub(crate) fn parameters(self) -> Vec<(&'static str, String)> {
        let live = || ("federated", "live".to_owned());
        match self {
            Self::No => Vec::new(),
            Self::Copy => vec![("include_federated", "true".to_owned())],
            Self::Live(None) => vec![live()],
            Self::Live(Some(patience)) => {
                vec![live(), ("federated_timeout_ms", patience.as_millis().to_string())]
            }
        }
    }
}

impl Filters {
    /// Escapes a text so that it counts as one value of a filter or selector, whatever characters it contains:
    ///
    /// ```
    /// use rollcall_client::Filters;
    ///
    /// let owner = Filters::escape("Acme, Inc.");
    /// let filters = Filters { owners: vec![owner], ..Filters::default() };
    /// assert_eq!(filters.owners, [r"Acme\, Inc."]);
    /// ```
    pub fn escape(value: &str) -> String {
        // Only leading and trailing blanks need escaping, because a node trims them.
        let inner = value.len() - value.trim_start().len()..value.trim_end().len();
        let mut escaped = String::with_capacity(value.len());
        for (at, char) in value.char_indices() {
            if "\\,()=!".contains(char) || char.is_whitespace() && !inner.contains(&at) {
                escaped.push('\\');
            }
            escaped.push(char);
        }
        escaped
    }

    pub(crate) fn parameters(&self) -> Vec<(&'static str, String)> {
        let lists: [(&'static str, &[String]); 15] = [
            ("name", &self.names),
            ("type", &self.types),
            ("tags", &self.tags),
            ("capabilities", &self.capabilities),
            ("status", &self.statuses),
            ("visibility", &self.visibilities),
            ("owner", &self.owners),
            ("protocol", &self.protocols),
            ("version", &self.versions),
            ("consumed_event", &self.consumed_events),
            ("produced_event", &self.produced_events),
            ("region", &self.regions),
            ("zone", &self.zones),
            ("selector", &self.selectors),
            ("host", &self.hosts),
        ];
        lists.into_iter().flat_map(|(name, values)| values.iter().map(move |v| (name, v.clone()))).collect()
    }
}

impl From<Filters> for DiscoverQuery {
    fn from(filters: Filters) -> Self {
        Self { filters, ..Self::default() }
    }
}

impl DiscoverQuery {
    pub(crate) fn parameters(&self) -> Vec<(&'static str, String)> {
        let mut parameters = self.filters.parameters();
        if let Some(limit) = self.limit {
            parameters.push(("limit", limit.to_string()));
        }
        if let Some(cursor) = &self.cursor {
            parameters.push(("cursor", cursor.clone()));
        }
        if let Some(sort) = self.sort {
            let word = match sort {
                Sort::Id => "id",
                Sort::Rank => "rank",
                Sort::Lease => "lease",
            };
            parameters.push(("sort", word.to_owned()));
        }
        parameters.extend(self.rank.parameters());
        parameters.extend(self.consistency.parameters());
        parameters.extend(self.federated.parameters());
        parameters
    }
}

/// Where a watch starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchStart {
    /// With all current matches.
    #[default]
    Snapshot,
    /// With the first change after this point, which comes from [`resume_point`](crate::InstanceWatch::resume_point).
    After(ResumePoint),
    /// With the first change after this revision, such as one of your own writes. Use a [`ResumePoint`] if the
    /// registry may have been restored from a backup since: a revision alone cannot show that.
    AfterRevision(u64),
}

/// Which registrations to watch, and where to start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchQuery {
    pub filters: Filters,
    pub start: WatchStart,
    /// Include instances of other clusters. A watch that starts at a point sends them all as new, and cannot say
    /// which earlier ones are gone.
    pub federated: bool,
}

impl WatchQuery {
    /// All parameters except the start.
    pub(crate) fn parameters(&self) -> Vec<(&'static str, String)> {
        let mut parameters = self.filters.parameters();
        if self.federated {
            parameters.extend(Federated::Copy.parameters());
        }
        parameters
    }
}

impl From<Filters> for WatchQuery {
    fn from(filters: Filters) -> Self {
        Self { filters, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discover_query_sends_only_the_filters_that_are_set() {
        assert!(DiscoverQuery::default().parameters().is_empty());
        let filters = Filters {
            tags: vec!["a".into(), "b".into()],
            selectors: vec!["env in (prod,dev)".into()],
            hosts: vec!["10.0.0.7".into()],
            ..Filters::default()
        };
        let query = DiscoverQuery {
            filters,
            limit: Some(7),
            sort: Some(Sort::Rank),
            consistency: Consistency { linearizable: true, min_revision: Some(9), max_staleness_ms: None },
            federated: Federated::Live(Some(Duration::from_millis(250))),
            ..DiscoverQuery::default()
        };
        let expected = [
            ("tags", "a"),
            ("tags", "b"),
            ("selector", "env in (prod,dev)"),
            ("host", "10.0.0.7"),
            ("limit", "7"),
            ("sort", "rank"),
            ("consistency", "linearizable"),
            ("min_revision", "9"),
            ("federated", "live"),
            ("federated_timeout_ms", "250"),
        ];
        assert_eq!(query.parameters(), expected.map(|(name, value)| (name, value.to_owned())));
    }

    #[test]
    fn pick_query_sends_every_part_of_the_ranking() {
        let query = PickQuery {
            strategy: Some(PickStrategy::RoundRobin),
            split: vec![("^1.4".into(), 95), (">=2, <3".into(), 5)],
            rank: RankBy {
                weights: Some(RankWeights { health: 0.25, proximity: 1.0, ..RankWeights::default() }),
                preferred_capabilities: vec!["ocr".into()],
                region: Some("eu".into()),
                coordinates: Some([52.52, -13.0]),
                explain: true,
                ..RankBy::default()
            },
            ..PickQuery::default()
        };
        let expected = [
            ("strategy", "round_robin"),
            ("split", "^1.4:95"),
            ("split", ">=2, <3:5"),
            ("rank_weights", "capability:0,health:0.25,proximity:1,trust:0"),
            ("preferred_capabilities", "ocr"),
            ("requester_region", "eu"),
            ("requester_latitude", "52.52"),
            ("requester_longitude", "-13"),
            ("explain", "true"),
        ];
        assert_eq!(query.parameters(), expected.map(|(name, value)| (name, value.to_owned())));
        assert!(PickQuery::default().parameters().is_empty());
    }
}
