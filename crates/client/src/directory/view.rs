//! One state of a directory, from which instances are picked.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use rollcall_api::address::has_unusable_address;
use rollcall_api::{Instance, Status, selection};

use super::avoidance::{self, Failure, LastFailure, prefer};

/// How one of several instances is picked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Strategy {
    /// In turn.
    RoundRobin,
    /// At random, in proportion to `weight`.
    Weighted,
    /// In turn, without the instances that [calls avoid](crate::Directory::call).
    LeastRecentlyFailed,
    /// The one with the lowest `load`, a number from 0 to 1 that agents report in their metadata. Instances that report
    /// none count as half busy, and equals are picked in turn.
    LeastLoaded,
}

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) service: Arc<Instance>,
    pub(super) failure: Arc<LastFailure>,
    calls: Arc<Calls>,
    /// The lowest is the best, in the order of [`selection::selectable`].
    pub(super) tier: Tier,
    is_usable: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tier {
    is_doubtful: bool,
    has_worse_status: bool,
}

impl Entry {
    /// Takes over the failure of `before` if it was the same registration.
    pub(super) fn new(service: Instance, before: Option<&Self>) -> Self {
        let same = before.filter(|before| before.service.lease.id == service.lease.id);
        let failure = same.map(|before| Arc::clone(&before.failure)).unwrap_or_default();
        let is_doubtful = service.suspect || service.stale == Some(true);
        let tier = Tier { is_doubtful, has_worse_status: service.status != Status::Active };
        let calls = before.map(|before| Arc::clone(&before.calls)).unwrap_or_default();
        let is_usable = !has_unusable_address(&service.url);
        Self { is_usable, service: Arc::new(service), failure, calls, tier }
    }
}

#[derive(Debug, Default)]
struct Calls {
    /// Those that the instance has not answered yet.
    open: AtomicUsize,
    /// An instance that fails at once has the fewest open calls, and must not get those of the others.
    was_last_an_error: AtomicBool,
}

/// Counts as an unanswered call until it is dropped.
pub(super) struct OpenCall(Arc<Calls>);

impl OpenCall {
    pub(super) fn note_answer(&self, is_error: bool) {
        self.0.was_last_an_error.store(is_error, Ordering::Relaxed);
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Each list is sorted by id.
#[derive(Debug, Default)]
pub(super) struct View {
    entries: Vec<Entry>,
    services: Arc<[Arc<Instance>]>,
    /// The instances that may get calls.
    offered: Vec<Entry>,
    /// Indexes of the offered instances that get them while nothing fails.
    candidates: Vec<usize>,
    /// For each candidate, the sum of the weights up to and including its own.
    weights: Vec<u64>,
    /// Indexes of the candidates with the lowest load.
    least_loaded: Vec<usize>,
    any_status: bool,
}

impl View {
    /// The entries must be sorted by id. `any_status` is for a caller that has named the statuses that it wants.
    pub(super) fn new(entries: impl IntoIterator<Item = Entry>, any_status: bool) -> Self {
        let entries = Vec::from_iter(entries);
        let services = entries.iter().map(|entry| Arc::clone(&entry.service)).collect();
        let mut offered: Vec<_> =
            entries.iter().filter(|it| takes_traffic(&it.service, any_status)).cloned().collect();
        prefer(&mut offered, |entry| entry.is_usable);
        offered.iter_mut().for_each(|entry| entry.tier.has_worse_status &= !any_status);
        let best = offered.iter().map(|entry| entry.tier).min();
        let mut candidates: Vec<_> = (0..offered.len()).filter(|at| Some(offered[*at].tier) == best).collect();
        prefer(&mut candidates, |at| offered[*at].service.weight > 0);
        let mut sum = 0;
        let weights = candidates.iter().map(|at| {
            sum += u64::from(offered[*at].service.weight);
            sum
        });
        let weights = weights.collect();
        let load = |at: &usize| selection::load(offered[*at].service.metadata.get(selection::LOAD));
        let loads: Vec<_> = candidates.iter().map(load).collect();
        let lowest = loads.iter().min();
        let least_loaded = (0..loads.len()).filter(|index| Some(&loads[*index]) == lowest).collect();
        Self { entries, services, offered, candidates, weights, least_loaded, any_status }
    }

    /// The same state without some instances. So worse ones may become candidates.
    pub(super) fn without(&self, is_excluded: impl Fn(&Instance) -> bool) -> Self {
        Self::new(self.entries.iter().filter(|entry| !is_excluded(&entry.service)).cloned(), self.any_status)
    }

    /// The state from which a further attempt of a call chooses.
    pub(super) fn for_retry(&self, is_untried: impl Fn(&Instance) -> bool, now: Duration) -> Self {
        let left: Vec<_> = self.offered.iter().filter(|entry| is_untried(&entry.service)).cloned().collect();
        Self::new(avoidance::candidates(&left, now, true), self.any_status)
    }

    pub(super) fn offered(&self) -> impl Iterator<Item = &Instance> {
        self.offered.iter().map(|entry| &*entry.service)
    }

    pub(super) fn candidates(&self) -> impl Iterator<Item = Arc<Instance>> {
        (0..self.candidates.len()).map(|index| self.candidate(index))
    }

    pub(super) fn services(&self) -> Arc<[Arc<Instance>]> {
        Arc::clone(&self.services)
    }

    pub(super) fn get(&self, id: &str) -> Option<Arc<Instance>> {
        self.entry(id).map(|entry| Arc::clone(&entry.service))
    }

    /// Ignores unknown ids, as does the next.
    pub(super) fn failed(&self, id: &str, failure: Failure) {
        if let Some(entry) = self.entry(id) {
            avoidance::record(entry, &self.offered, Some(failure));
        }
    }

    pub(super) fn succeeded(&self, id: &str, began: Duration) {
        if let Some(entry) = self.entry(id) {
            avoidance::record_success(entry, &self.offered, began);
        }
    }

    pub(super) fn pick(&self, strategy: Strategy, turn: usize, now: Duration) -> Option<Arc<Instance>> {
        match (strategy, *self.weights.last()?) {
            (Strategy::Weighted, sum @ 1..) => Some(self.candidate(self.at_weight(rand::random_range(0..sum)))),
            (Strategy::Weighted | Strategy::RoundRobin, _) => Some(self.candidate(turn % self.candidates.len())),
            (Strategy::LeastLoaded, _) => Some(self.candidate(self.least_loaded[turn % self.least_loaded.len()])),
            (Strategy::LeastRecentlyFailed, _) => {
                self.pick_unavoided(turn, now, |view, turn| view.pick(Strategy::RoundRobin, turn, now))
            }
        }
    }

    /// The default of rule 14. `rounds` says at which instance each round begins.
    pub(super) fn pick_least_busy(&self, turn: usize, rounds: &RandomState) -> Option<Arc<Instance>> {
        let count = self.candidates.len();
        let start = rounds.hash_one(turn.checked_div(count)?) as usize % count;
        let next = (start + turn % count) % count;
        let calls = |index: usize| &self.offered[self.candidates[index]].calls;
        let own = calls(next).open.load(Ordering::Relaxed);
        if own == 0 {
            return Some(self.candidate(next));
        }
        // Read once, because other calls begin and end meanwhile.
        let open = |calls: &Arc<Calls>| match calls.was_last_an_error.load(Ordering::Relaxed) {
            true => usize::MAX,
            false => calls.open.load(Ordering::Relaxed),
        };
        let all: Vec<_> = (0..count).map(calls).map(open).collect();
        let fewest = all.iter().min().filter(|fewest| **fewest < own);
        let least_busy: Vec<_> = (0..count).filter(|index| Some(&all[*index]) == fewest).collect();
        let chosen = if least_busy.is_empty() { next } else { least_busy[rand::random_range(0..least_busy.len())] };
        Some(self.candidate(chosen))
    }

    /// None for an unknown id.
    pub(super) fn open_call(&self, id: &str) -> Option<OpenCall> {
        let calls = Arc::clone(&self.entry(id)?.calls);
        calls.open.fetch_add(1, Ordering::Relaxed);
        Some(OpenCall(calls))
    }

    fn candidate(&self, index: usize) -> Arc<Instance> {
        Arc::clone(&self.offered[self.candidates[index]].service)
    }

    /// Returns the candidate into whose part of the summed weights `drawn` falls.
    fn at_weight(&self, drawn: u64) -> usize {
        self.weights.partition_point(|&sum| sum <= drawn)
    }

    /// Lets `pick` choose an instance that is not avoided. Visits all instances only if its first choice has failed.
    pub(super) fn pick_unavoided(
        &self,
        turn: usize,
        now: Duration,
        pick: impl Fn(&Self, usize) -> Option<Arc<Instance>>,
    ) -> Option<Arc<Instance>> {
        let picked = pick(self, turn)?;
        if self.entry(&picked.id)?.failure.get(now).is_none() {
            return Some(picked);
        }
        let left = avoidance::candidates(&self.offered, now, false);
        // With the same turn, one instance could get all calls of an avoided one.
        let turn = rand::random_range(0..usize::MAX);
        // Broken instances displace each other from the avoided half. By load or weight, they may get all calls.
        if left.iter().any(|entry| entry.failure.get(now).is_some()) {
            return Some(Arc::clone(&left[turn % left.len()].service));
        }
        pick(&Self::new(left, self.any_status), turn)
    }

    fn entry(&self, id: &str) -> Option<&Entry> {
        self.entries.binary_search_by(|entry| entry.service.id.as_str().cmp(id)).ok().map(|at| &self.entries[at])
    }
}

fn takes_traffic(service: &Instance, any_status: bool) -> bool {
    service.operator.is_none() && (any_status || selection::STATUSES.contains(&service.status))
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    const FAILURE: Failure = Failure { at: NOW, is_unreachable: false };

    const STRATEGIES: [Strategy; 4] =
        [Strategy::RoundRobin, Strategy::Weighted, Strategy::LeastRecentlyFailed, Strategy::LeastLoaded];

    pub(in crate::directory) fn service(id: &str, lease: u64, weight: u32) -> Instance {
        serde_json::from_value(json!({
            "id": id, "tenant": "default", "name": "web", "type": "service", "tags": [], "url": "http://a",
            "protocol": "http", "endpoints": [], "visibility": "private", "capabilities": [], "consumed_events": [],
            "produced_events": [], "metadata": {}, "weight": weight, "ttl_ms": 3_000, "reap_after_ms": 0,
            "status": "active", "lease": {"id": lease, "ttl_ms": 3_000, "expires_in_ms": 2_900}, "revision": lease,
            "created_revision": lease, "registered_at": "2026-01-01T00:00:00Z", "heartbeat": "2026-01-01T00:00:00Z",
        }))
        .expect("a service object")
    }

    impl FromIterator<Entry> for View {
        fn from_iter<T: IntoIterator<Item = Entry>>(entries: T) -> Self {
            Self::new(entries, false)
        }
    }

    fn view(weights: &[(&str, u32)]) -> View {
        weights.iter().map(|(id, weight)| Entry::new(service(id, 1, *weight), None)).collect()
    }

    fn picks(view: &View, strategy: Strategy, count: usize, now: Duration) -> Vec<String> {
        (0..count).map(|turn| view.pick(strategy, turn, now).expect("an instance").id.clone()).collect()
    }

    fn least_loaded(view: &View, count: usize) -> String {
        picks(view, Strategy::LeastLoaded, count, NOW).concat()
    }

    fn shares(picks: Vec<String>) -> BTreeMap<String, usize> {
        picks.into_iter().fold(BTreeMap::new(), |mut shares, id| {
            *shares.entry(id).or_default() += 1;
            shares
        })
    }

    #[test]
    fn pick_returns_none_if_there_are_no_instances() {
        for strategy in STRATEGIES {
            assert!(View::default().pick(strategy, 7, NOW).is_none());
        }
    }

    #[test]
    fn p16_pick_skips_unhealthy_instances_unless_the_filters_name_statuses() {
        use rollcall_api::Status::{Active, Degraded, Error, Maintenance, Offline};
        let entries =
            [("a", Active), ("d", Degraded), ("e", Error), ("m", Maintenance), ("o", Offline)].map(|(id, status)| {
                let mut service = service(id, 1, 1);
                service.status = status;
                Entry::new(service, None)
            });
        let view = View::new(entries.clone(), false);
        assert_eq!(picks(&view, Strategy::RoundRobin, 3, NOW).concat(), "aaa");
        assert_eq!(picks(&view.without(|it| it.id == "a"), Strategy::RoundRobin, 3, NOW).concat(), "ddd");
        view.failed("a", FAILURE);
        assert_eq!(picks(&view, Strategy::LeastRecentlyFailed, 3, NOW).concat(), "ddd");
        assert_eq!(picks(&View::new(entries, true), Strategy::RoundRobin, 5, NOW).concat(), "ademo");
    }

    #[test]
    fn pick_skips_instances_with_an_operators_order() {
        let ordered = |id: &str| {
            let mut service = service(id, 1, 1);
            service.operator = Some(rollcall_api::Orders::default());
            Entry::new(service, None)
        };
        let plain = |id: &str| Entry::new(service(id, 1, 1), None);
        let view: View = [ordered("a"), plain("b"), ordered("c"), plain("d")].into_iter().collect();
        for strategy in STRATEGIES {
            let shares = shares(picks(&view, strategy, 100, NOW));
            assert_eq!(shares.keys().collect::<Vec<_>>(), ["b", "d"], "{strategy:?}");
        }
        assert_eq!(least_loaded(&view, 3), "bdb");
        let view: View = [ordered("a")].into_iter().collect();
        assert!(view.pick(Strategy::RoundRobin, 0, NOW).is_none());
        assert_eq!(view.services().len(), 1);
    }

    #[test]
    fn pick_returns_suspects_only_if_there_are_no_others() {
        let suspect = |id: &str| {
            let mut service = service(id, 1, 1);
            service.suspect = true;
            Entry::new(service, None)
        };
        let view: View = [suspect("a"), Entry::new(service("b", 1, 1), None)].into_iter().collect();
        assert_eq!(picks(&view, Strategy::RoundRobin, 2, NOW), ["b", "b"]);
        let view: View = [suspect("a"), suspect("c")].into_iter().collect();
        assert_eq!(picks(&view, Strategy::RoundRobin, 2, NOW), ["a", "c"]);
    }

    #[test]
    fn round_robin_picks_instances_in_turn() {
        let view = view(&[("a", 1), ("b", 9), ("c", 0)]);
        assert_eq!(picks(&view, Strategy::RoundRobin, 5, NOW), ["a", "b", "a", "b", "a"]);
    }

    #[test]
    fn weighted_pick_follows_the_weights_and_skips_zero() {
        let weighted = view(&[("a", 0), ("b", 1), ("c", 0), ("d", 3), ("e", 0)]);
        let drawn: Vec<_> = (0..4).map(|drawn| weighted.candidate(weighted.at_weight(drawn)).id.clone()).collect();
        assert_eq!(drawn, ["b", "d", "d", "d"]);

        let shares_of = |view: &View| shares(picks(view, Strategy::Weighted, 8_000, NOW));
        let shares = shares_of(&weighted);
        assert_eq!(shares.keys().collect::<Vec<_>>(), ["b", "d"]);
        // 2,000 expected, and one standard deviation is 39.
        assert!((1_700..2_300).contains(&shares["b"]), "{shares:?}");
        assert_eq!(
            shares_of(&view(&[("a", 0), ("b", 0)])),
            BTreeMap::from([("a".into(), 4_000), ("b".into(), 4_000)])
        );
    }

    #[test]
    fn least_recently_failed_avoids_the_latest_failures_up_to_half() {
        let view = view(&[("a", 1), ("b", 1), ("c", 1)]);
        let pick = |count, now| picks(&view, Strategy::LeastRecentlyFailed, count, now);
        assert_eq!(pick(4, NOW), ["a", "b", "c", "a"]);
        view.failed("a", FAILURE);
        view.failed("nobody", FAILURE);
        let earlier = NOW - Duration::from_secs(1);
        view.failed("b", Failure { at: earlier, ..FAILURE });
        view.succeeded("a", earlier);
        assert_eq!(String::from_iter(shares(pick(300, NOW)).into_keys()), "bc");
        view.succeeded("a", NOW);
        assert_eq!(String::from_iter(shares(pick(300, NOW)).into_keys()), "ac");
        let later = NOW + avoidance::FORGOTTEN_AFTER + Duration::from_millis(1);
        assert_eq!(pick(3, later), ["a", "b", "c"], "failures are forgotten");
    }

    #[test]
    fn heavy_broken_instances_leave_calls_to_a_light_one() {
        let view = view(&[("a", 1_000_000), ("b", 1_000_000), ("c", 1)]);
        view.failed("a", FAILURE);
        view.failed("b", FAILURE);
        let pick = |turn| view.pick_unavoided(turn, NOW, |view, turn| view.pick(Strategy::Weighted, turn, NOW));
        assert!((0..40).filter_map(pick).any(|picked| picked.id == "c"));
    }

    #[test]
    fn least_loaded_instances_are_picked_in_turn() {
        let view = |loads: &[(&str, u32, Option<f64>)]| {
            let entries = loads.iter().map(|(id, weight, load)| {
                let mut service = service(id, 1, *weight);
                service.metadata.extend(load.map(|load| ("load".to_owned(), json!(load))));
                Entry::new(service, None)
            });
            entries.collect::<View>()
        };
        let pick = |loads: &[_]| least_loaded(&view(loads), 4);
        assert_eq!(pick(&[("a", 1, None), ("b", 9, None), ("c", 0, None)]), "abab");
        assert_eq!(pick(&[("a", 1, Some(0.6)), ("b", 1, None), ("c", 0, Some(0.1))]), "bbbb");
        assert_eq!(pick(&[("a", 1, Some(0.2)), ("b", 1, None), ("c", 1, Some(0.2))]), "acac");
        assert_eq!(pick(&[("a", 0, Some(0.2)), ("b", 0, Some(0.1))]), "bbbb");
    }

    #[test]
    fn failure_is_kept_for_the_same_registration_only() {
        let before = Entry::new(service("a", 1, 1), None);
        let view: View = [before.clone()].into_iter().collect();
        view.failed("a", FAILURE);
        let changed = Entry::new(service("a", 1, 5), Some(&before));
        assert!(changed.failure.get(NOW).is_some());
        let anew = Entry::new(service("a", 2, 1), Some(&before));
        assert!(anew.failure.get(NOW).is_none());
    }
}
