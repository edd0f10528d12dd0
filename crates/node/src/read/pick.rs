//! Chooses one instance for a caller.

use std::sync::atomic::{AtomicU64, Ordering};

use rollcall_api::address::has_unusable_address;
use rollcall_api::selection::selectable;
use rollcall_registry::{
    ClusterTime, ForeignOrigin, InstanceView as Instance, LeaseId, PickStrategy, Picked, Query, Selection, State,
    Status, VersionRange,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::read::view::{Search, View};

/// Searches share these counters by hash. Two searches with the same counter sometimes skip an instance, and nothing
/// worse.
const COUNTERS: usize = 1_024;

/// Counts this node's round-robin picks, by search.
#[derive(Debug)]
pub(crate) struct RoundRobin(Box<[AtomicU64]>);

impl Default for RoundRobin {
    /// Each node starts elsewhere, so that not all begin with the same instance.
    fn default() -> Self {
        Self((0..COUNTERS).map(|_| AtomicU64::new(u64::from(rand::random::<u32>()))).collect())
    }
}

impl RoundRobin {
    pub(crate) fn next(&self, search: &Search, task: &str) -> u64 {
        let query = (search.tenant(), search.filter(), &search.query.ranking.requester, task);
        let query = serde_json::to_vec(&query).expect("a filter has no failing serializer");
        self.0[(xxh3_64(&query) % COUNTERS as u64) as usize].fetch_add(1, Ordering::Relaxed)
    }
}

/// The chosen instance.
#[derive(Debug)]
pub struct Choice {
    pub picked: Picked,
    /// Set if the instance belongs to another cluster.
    pub origin: Option<ForeignOrigin>,
    /// Set if the choice was split between versions.
    pub range: Option<VersionRange>,
}

impl View<'_> {
    /// Chooses an active instance, or a degraded one if none is active. If the search names statuses, chooses among
    /// those instead. Chooses a suspect only if there is no other instance. With `split`, `random` first chooses a
    /// range of versions by weight. Ranges without instances do not count.
    ///
    /// An unusable address is the last resort, because `0.0.0.0` works for a caller on the same machine.
    pub fn choose(
        &self,
        search: Search,
        split: &[(VersionRange, u32)],
        random: u64,
        draw: PickStrategy,
    ) -> Option<Choice> {
        let federated_at = search.federated.then(|| self.now());
        Pool::new(self.state, federated_at).choose(search.query, split, random, draw)
    }

    /// The instances from which [`Self::choose`] chooses, for protocols whose clients choose for themselves. They have
    /// no unusable address.
    pub fn selectable(&self, search: &Search) -> Selection<'_> {
        let pool = Pool::new(self.state, search.federated.then(|| self.now()));
        let mut query = search.query.clone();
        let groups = status_groups(std::mem::take(&mut query.filter.statuses)).into_iter();
        let selections = groups.map(|statuses| {
            query.filter.statuses = statuses;
            Vec::from_iter(Some(pool.select(&query)).filter(|found| !found.is_empty()))
        });
        selectable(selections, Selection::is_doubtful).pop().unwrap_or_else(|| Selection::empty(self.state))
    }

    /// The instance whose current lease this is, if a search for it alone would find it selectable.
    pub fn selectable_holder(&self, lease: LeaseId) -> Option<Instance> {
        let holder = self.state.holder(lease).filter(|holder| {
            let is_selectable = status_groups(Vec::new()).concat().contains(&holder.status());
            is_selectable && holder.tenant == self.by.tenant && self.by.viewer.sees(holder)
        });
        holder.map(|holder| self.state.view_of_past(holder))
    }
}

/// Groups of statuses, the best first. Without statuses, they are those of [`rollcall_api::selection::STATUSES`].
pub(crate) fn status_groups(statuses: Vec<Status>) -> Vec<Vec<Status>> {
    if statuses.is_empty() { vec![vec![Status::Active], vec![Status::Degraded]] } else { vec![statuses] }
}

#[derive(Clone, Copy)]
struct Pool<'a> {
    state: &'a State,
    /// Set if other clusters' instances count too. Instances that are stale at this time are fallbacks.
    federated_at: Option<ClusterTime>,
    /// Says which URLs do not count.
    is_unusable: fn(&str) -> bool,
}

impl<'a> Pool<'a> {
    fn new(state: &'a State, federated_at: Option<ClusterTime>) -> Self {
        Self { state, federated_at, is_unusable: has_unusable_address }
    }

    fn choose(
        self,
        mut query: Query,
        split: &[(VersionRange, u32)],
        random: u64,
        draw: PickStrategy,
    ) -> Option<Choice> {
        let groups = status_groups(std::mem::take(&mut query.filter.statuses));
        [self, Self { is_unusable: |_| false, ..self }].into_iter().find_map(|pool| {
            let choices = groups.iter().map(|statuses| {
                query.filter.statuses.clone_from(statuses);
                Vec::from_iter(pool.choose_matching(&mut query, split, random, draw))
            });
            selectable(choices, |choice| pool.is_fallback(choice)).pop()
        })
    }

    /// Chooses an instance with one of the statuses in the query.
    fn choose_matching(
        self,
        query: &mut Query,
        split: &[(VersionRange, u32)],
        random: u64,
        draw: PickStrategy,
    ) -> Option<Choice> {
        let range = match split {
            [] => None,
            split => Some(self.draw_range(query, split, random)?),
        };
        query.filter.versions.extend(range.clone());
        let picked = self.select(query).pick(query, draw);
        if range.is_some() {
            query.filter.versions.clear();
        }
        picked.map(|(picked, origin)| Choice { picked, origin, range })
    }

    /// Whether to use this choice only if there is no better one.
    fn is_fallback(self, Choice { picked, origin, .. }: &Choice) -> bool {
        let is_stale = |origin: &ForeignOrigin| self.federated_at.is_some_and(|now| now > origin.stale_after);
        picked.score.suspect || origin.as_ref().is_some_and(is_stale)
    }

    fn select(self, query: &Query) -> Selection<'a> {
        self.state.select_usable(query, self.federated_at, self.is_unusable)
    }

    /// Chooses one of the ranges that have instances, with a probability in proportion to its weight.
    fn draw_range(self, query: &Query, split: &[(VersionRange, u32)], random: u64) -> Option<VersionRange> {
        let has_instances = |range: &VersionRange| {
            let mut query = query.clone();
            query.filter.versions = vec![range.clone()];
            !self.select(&query).is_empty()
        };
        let available: Vec<_> = split.iter().filter(|(range, weight)| *weight > 0 && has_instances(range)).collect();
        let sum: u64 = available.iter().map(|(_, weight)| u64::from(*weight)).sum();
        let mut drawn = random.checked_rem(sum)?;
        let share = available.into_iter().find(|(_, weight)| {
            let is_drawn = drawn < u64::from(*weight);
            drawn = drawn.saturating_sub(u64::from(*weight));
            is_drawn
        });
        share.map(|(range, _)| range.clone())
    }
}

#[cfg(test)]
mod tests {
    use rollcall_registry::{
        Command, Condition, Filter, InstanceId, Metadata, MetadataValue, Options, Proposal, Ranking, Registration,
        ServiceName, Sort, TenantId, Term, WallTime,
    };

    use super::*;

    fn tenant() -> TenantId {
        TenantId::parse("default").unwrap()
    }

    /// Three instances of version 1 and one of version 2, with weights 1, 2, 0 and 4.
    fn state() -> State {
        let instances = [("a", "1.0.0", 1), ("b", "1.0.0", 2), ("c", "1.1.0", 0), ("d", "2.0.0", 4)];
        let commands = instances.map(|(id, version, weight)| {
            let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse("web").unwrap());
            let registration = Registration {
                version: Some(version.into()),
                weight,
                ..Registration::new(id, name, "http://a", 10_000)
            };
            Command::register(tenant(), registration.pack(), Condition::None)
        });
        let mut state = State::for_test(Options::default());
        let (stamp, wall) = (ClusterTime(0), WallTime(0));
        state.apply(Term(1), &Proposal { stamp, wall, commands: commands.into(), once: Vec::new() });
        state
    }

    fn own(state: &State) -> Pool<'_> {
        Pool::new(state, None)
    }

    fn query() -> Query {
        let (tenant, filter, ranking) = (tenant(), Filter::default(), Ranking::default());
        Query { tenant, filter, sort: Sort::Id, ranking, after: None, limit: 1 }
    }

    fn range(text: &str, weight: u32) -> (VersionRange, u32) {
        (VersionRange::parse(text).unwrap(), weight)
    }

    fn heartbeat(state: &mut State, id: &str, status: Status) {
        let command = Command::Heartbeat {
            tenant: tenant(),
            id: InstanceId::parse(id).unwrap(),
            lease: None,
            status: Some(status),
            metadata: None,
            by: None,
        };
        let (stamp, wall) = (ClusterTime(0), WallTime(0));
        state.apply(Term(1), &Proposal { stamp, wall, commands: vec![command], once: Vec::new() });
    }

    #[test]
    fn pick_follows_weights() {
        let state = state();
        let mut drawn = std::collections::BTreeMap::new();
        for n in 0..70 {
            let Choice { picked, origin, range } =
                own(&state).choose(query(), &[], 0, PickStrategy::Weighted(n)).unwrap();
            assert_eq!((picked.candidates, range, origin.is_none()), (4, None, true));
            *drawn.entry(picked.view.instance.id().to_owned()).or_insert(0) += 1;
        }
        assert_eq!(drawn.into_iter().collect::<Vec<_>>(), [("a".into(), 10), ("b".into(), 20), ("d".into(), 40)]);
    }

    #[test]
    fn calls_are_spread_over_the_nearest_instances() {
        let mut state = state();
        let commands = ["x", "y"].map(|id| {
            let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse("web").unwrap());
            let mut registration = Registration::new(id, name, "http://a", 10_000);
            registration.extras.zone = Some("near".into());
            Command::register(tenant(), registration.pack(), Condition::None)
        });
        let (stamp, wall) = (ClusterTime(0), WallTime(0));
        state.apply(Term(1), &Proposal { stamp, wall, commands: commands.into(), once: Vec::new() });
        let picks = |state: &State, strategy: fn(u64) -> PickStrategy| {
            let mut query = query();
            query.ranking.requester.zone = Some("near".into());
            let pick = |n| own(state).choose(query.clone(), &[], 0, strategy(n)).unwrap().picked.view.instance;
            (0..300).map(|n| pick(n).id().to_owned()).collect::<std::collections::BTreeSet<_>>()
        };
        for strategy in [PickStrategy::Weighted, PickStrategy::RoundRobin, PickStrategy::LeastLoaded] {
            assert!(picks(&state, strategy).iter().eq(["x", "y"]));
        }
        ["x", "y"].into_iter().for_each(|id| heartbeat(&mut state, id, Status::Error));
        assert!(picks(&state, PickStrategy::Weighted).iter().eq(["a", "b", "d"]));
    }

    #[test]
    fn split_shares_ignore_instance_weights() {
        let state = state();
        let split = [range("^1", 95), range("^2", 5), range("^3", 900)];
        let canaries = (0..1_000).filter(|random| {
            let choice = own(&state).choose(query(), &split, *random, PickStrategy::Weighted(*random));
            let Choice { picked, range, .. } = choice.unwrap();
            let range = String::from(range.unwrap());
            assert_eq!(range == "^2", picked.view.instance.id() == "d", "{range}");
            range == "^2"
        });
        assert_eq!(canaries.count(), 50, "a range without instances has no share");
    }

    #[test]
    fn degraded_instance_is_chosen_if_none_is_active() {
        let mut state = state();
        let picked =
            |state: &State| own(state).choose(query(), &[], 0, PickStrategy::Best).map(|choice| choice.picked);
        for id in ["a", "b", "c"] {
            heartbeat(&mut state, id, Status::Degraded);
        }
        assert_eq!(picked(&state).unwrap().view.instance.id(), "d");
        heartbeat(&mut state, "d", Status::Error);
        let degraded = picked(&state).unwrap();
        assert_eq!((degraded.view.instance.id(), degraded.candidates), ("a", 3));
        for id in ["a", "b", "c"] {
            heartbeat(&mut state, id, Status::Maintenance);
        }
        assert!(picked(&state).is_none());
        let mut query = query();
        query.filter.statuses = vec![Status::Error];
        assert_eq!(own(&state).choose(query, &[], 0, PickStrategy::Best).unwrap().picked.view.instance.id(), "d");
    }

    /// The index spares most URLs the rule, so this compares the two.
    #[test]
    fn unusable_address_is_the_last_resort() {
        let mut state = state();
        ["a", "b", "c", "d"].into_iter().for_each(|id| heartbeat(&mut state, id, Status::Degraded));
        let (label, name) = ("a".repeat(64), ["abc"; 64].join("."));
        let hosts = "a a_b a-b -a a- a..b a. 3f a.0x1f 0 10.0.0.7 10.0.0.300 0.0.0.0 224.0.0.1 255.255.255.255 [::] [::1] \
                     [fd00::7] [ff02::1] [::ffff:0.0.0.0] u:1@0 xn--a ${HOST}";
        for host in hosts.split(' ').chain([&*label, &*name]) {
            for url in ["", ":80/a:0", ":0", ":00", ":0?a:1", ":65536"].map(|end| format!("http://{host}{end}")) {
                let (id, name) = (InstanceId::parse("x").unwrap(), ServiceName::parse("web").unwrap());
                let registration =
                    Registration { version: Some("3.0.0".into()), ..Registration::new(id, name, &url, 10_000) };
                let commands = vec![Command::register(tenant(), registration.pack(), Condition::None)];
                state.apply(
                    Term(1),
                    &Proposal { stamp: ClusterTime(0), wall: WallTime(0), commands, once: Vec::new() },
                );
                let is_picked = |split: &[_]| {
                    own(&state).choose(query(), split, 0, PickStrategy::Best).unwrap().picked.view.instance.id()
                        == "x"
                };
                assert_eq!(is_picked(&[]), !has_unusable_address(&url), "{url}");
                assert_eq!(is_picked(&[range("^3", 1), range("^1", 1)]), is_picked(&[]), "{url}");
                assert!(is_picked(&[range("^3", 1)]), "{url}");
            }
        }
    }

    fn report_load(state: &mut State, id: &str, load: MetadataValue<'_>) {
        let (tenant, id) = (tenant(), InstanceId::parse(id).unwrap());
        let metadata = Some(Metadata::new([("load", load)]));
        let command = Command::Heartbeat { tenant, id, lease: None, status: None, metadata, by: None };
        let (stamp, wall) = (ClusterTime(0), WallTime(0));
        state.apply(Term(1), &Proposal { stamp, wall, commands: vec![command], once: Vec::new() });
    }

    #[test]
    fn least_loaded_instance_is_picked_and_equals_take_turns() {
        use MetadataValue::{Json, Text};
        let mut state = state();
        let picked = |state: &State| {
            let pick = |turn| own(state).choose(query(), &[], 0, PickStrategy::LeastLoaded(turn)).unwrap().picked;
            let ids = (0..6).map(|turn| pick(turn).view.instance.id().to_owned());
            ids.collect::<Vec<_>>().concat()
        };
        assert_eq!(picked(&state), "abdabd", "c has the weight 0");
        report_load(&mut state, "a", Json("0.7"));
        assert_eq!(picked(&state), "bdbdbd", "no report counts as half busy");
        report_load(&mut state, "b", Json("0.4"));
        report_load(&mut state, "c", Json("0"));
        assert_eq!(picked(&state), "bbbbbb");
        report_load(&mut state, "d", Text("0.25"));
        assert_eq!(picked(&state), "dddddd");
        report_load(&mut state, "d", Json("1.5"));
        report_load(&mut state, "b", Json("1"));
        assert_eq!(picked(&state), "aaaaaa");
        report_load(&mut state, "a", Json("1"));
        assert_eq!(picked(&state), "abdabd", "more than 1 counts as 1");
        for id in ["a", "b", "d"] {
            heartbeat(&mut state, id, Status::Error);
        }
        assert_eq!(picked(&state), "cccccc");
    }

    #[test]
    fn load_is_read_as_by_clients() {
        let mut state = state();
        for (text, load) in [
            ("0", 0),
            ("0.7", 700),
            ("1", 1_000),
            ("80", 1_000),
            ("-0.1", 500),
            ("true", 500),
            ("null", 500),
            ("[0.1]", 500),
            ("\"0.7\"", 700),
            ("\"NaN\"", 500),
            ("\"low\"", 500),
        ] {
            let value: serde_json::Value = serde_json::from_str(text).unwrap();
            let reported = value.as_str().map_or(MetadataValue::Json(text), MetadataValue::Text);
            report_load(&mut state, "a", reported);
            let own = state.get(&tenant(), &InstanceId::parse("a").unwrap()).unwrap().instance.load();
            assert_eq!((own, rollcall_api::selection::load(Some(&value))), (load, load), "{text}");
        }
        assert_eq!(rollcall_api::selection::load(None), 500);
    }

    #[test]
    fn status_groups_are_those_of_clients() {
        let groups = status_groups(Vec::new()).concat().into_iter().map(crate::to_api_status);
        assert_eq!(groups.collect::<Vec<_>>(), rollcall_api::selection::STATUSES);
    }

    #[test]
    fn round_robin_reaches_every_instance_with_a_weight() {
        let (state, round_robin) = (state(), RoundRobin::default());
        let search = Search::new(tenant(), Filter::default());
        let next = || {
            own(&state)
                .choose(query(), &[], 0, PickStrategy::RoundRobin(round_robin.next(&search, "")))
                .unwrap()
                .picked
        };
        let mut seen: Vec<String> = (0..3).map(|_| next().view.instance.id().into()).collect();
        seen.sort();
        assert_eq!(seen, ["a", "b", "d"]);
    }
}
