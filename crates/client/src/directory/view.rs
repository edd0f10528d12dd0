//! One state of a directory, from which instances are picked.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rollcall_api::ServiceObject;
use rollcall_api::selection::{self, selectable};

/// A failure older than this is ignored. Otherwise an instance that failed once would not be tried again until
/// another one fails.
const FAILURE_FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// How one of several instances is picked. Programs match these without an arm for others, so a new variant would keep
/// them from compiling. Other ways to pick are functions of [`Directory`](crate::Directory).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// In turn.
    RoundRobin,
    /// At random, in proportion to `weight`. Instances with weight 0 are picked only if all have weight 0.
    Weighted,
    /// The instance whose last failure is the oldest. Instances without a failure come first, in turn.
    LeastRecentlyFailed,
}

/// Times of the last failed calls, as 1 plus the milliseconds since the directory's start. 0 if there is none.
#[derive(Debug, Default)]
struct Failures {
    /// Of any instance with the same URL: the workers of a server share one, and fail together.
    url: AtomicU64,
    own: AtomicU64,
}

impl Failures {
    /// Orders instances by their last failures. Those that are forgotten are 0.
    fn recent(&self, now: Duration) -> [u64; 2] {
        let forgotten = ms(now.saturating_sub(FAILURE_FORGOTTEN_AFTER));
        [&self.url, &self.own].map(|time| time.load(Ordering::Relaxed).saturating_sub(forgotten))
    }
}

type FailedAt = Arc<Failures>;

#[derive(Clone, Debug)]
pub(super) struct Entry {
    service: Arc<ServiceObject>,
    failed_at: FailedAt,
}

impl Entry {
    /// Takes over the failure time of `before` if it was the same registration.
    pub(super) fn new(service: ServiceObject, before: Option<&Self>) -> Self {
        let same = before.filter(|before| before.service.lease.id == service.lease.id);
        let failed_at = same.map(|before| Arc::clone(&before.failed_at)).unwrap_or_default();
        Self { service: Arc::new(service), failed_at }
    }
}

/// Sorted by id. Both lists have the same length.
#[derive(Debug, Default)]
pub(super) struct View {
    services: Arc<[Arc<ServiceObject>]>,
    failed_at: Vec<FailedAt>,
    /// Indexes of the instances that can be picked: the best of those that can take traffic.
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
        let (services, failed_at): (Vec<_>, Vec<_>) =
            entries.into_iter().map(|entry| (entry.service, entry.failed_at)).unzip();
        let groups = selection::STATUSES.into_iter().map(|status| {
            let has_status =
                |it: &ServiceObject| takes_traffic(it, any_status) && (any_status || it.status == status);
            (0..services.len()).filter(|at| has_status(&services[*at])).collect()
        });
        let candidates = selectable(groups, |at: &usize| services[*at].suspect || services[*at].stale == Some(true));
        let mut sum = 0;
        let weights = candidates.iter().map(|at| {
            sum += u64::from(services[*at].weight);
            sum
        });
        let weights = weights.collect();
        let loads = candidates.iter().map(|at| {
            let service = &services[*at];
            (service.weight == 0, selection::load(service.metadata.get(selection::LOAD)))
        });
        let loads: Vec<_> = loads.collect();
        let lowest = loads.iter().min();
        let least_loaded = (0..loads.len()).filter(|index| Some(&loads[*index]) == lowest).collect();
        Self { services: services.into(), failed_at, candidates, weights, least_loaded, any_status }
    }

    /// The same state without some instances. So worse ones may become candidates.
    pub(super) fn without(&self, is_excluded: impl Fn(&ServiceObject) -> bool) -> Self {
        Self::new(self.entries().filter(|entry| !is_excluded(&entry.service)), self.any_status)
    }

    fn entries(&self) -> impl Iterator<Item = Entry> {
        let pairs = self.services.iter().cloned().zip(self.failed_at.iter().cloned());
        pairs.map(|(service, failed_at)| Entry { service, failed_at })
    }

    pub(super) fn candidates(&self) -> impl Iterator<Item = Arc<ServiceObject>> {
        (0..self.candidates.len()).map(|index| self.candidate(index))
    }

    pub(super) fn services(&self) -> Arc<[Arc<ServiceObject>]> {
        Arc::clone(&self.services)
    }

    pub(super) fn get(&self, id: &str) -> Option<Arc<ServiceObject>> {
        self.position(id).map(|at| Arc::clone(&self.services[at]))
    }

    pub(super) fn has_failed_since(&self, id: &str, since: Duration) -> bool {
        self.position(id).is_some_and(|at| self.failed_at[at].url.load(Ordering::Relaxed) > ms(since))
    }

    /// Sets or clears the time of an instance's last failure. Ignores unknown ids.
    pub(super) fn set_failed(&self, id: &str, failed_at: Option<Duration>) {
        let Some(at) = self.position(id) else { return };
        let time = failed_at.map_or(0, |failed_at| ms(failed_at) + 1);
        self.failed_at[at].own.store(time, Ordering::Relaxed);
        // Most calls are successes after successes, and need no search.
        if self.failed_at[at].url.load(Ordering::Relaxed) != time {
            for (service, failures) in self.services.iter().zip(&self.failed_at) {
                if service.url == self.services[at].url {
                    failures.url.store(time, Ordering::Relaxed);
                }
            }
        }
    }

    pub(super) fn pick(&self, strategy: Strategy, turn: usize, now: Duration) -> Option<Arc<ServiceObject>> {
        if self.candidates.is_empty() {
            return None;
        }
        let index = match strategy {
            Strategy::RoundRobin => turn % self.candidates.len(),
            Strategy::Weighted => match self.weights.last() {
                Some(&sum) if sum > 0 => self.at_weight(rand::random_range(0..sum)),
                _ => turn % self.candidates.len(),
            },
            Strategy::LeastRecentlyFailed => return self.least_recently_failed(turn, now),
        };
        Some(self.candidate(index))
    }

    /// Picks one of the instances with the lowest load.
    pub(super) fn pick_least_loaded(&self, turn: usize) -> Option<Arc<ServiceObject>> {
        let count = self.least_loaded.len();
        (count > 0).then(|| self.candidate(self.least_loaded[turn % count]))
    }

    fn candidate(&self, index: usize) -> Arc<ServiceObject> {
        Arc::clone(&self.services[self.candidates[index]])
    }

    /// Returns the candidate into whose part of the summed weights `drawn` falls.
    fn at_weight(&self, drawn: u64) -> usize {
        self.weights.partition_point(|&sum| sum <= drawn)
    }

    /// Visits all instances only if all candidates have failed recently.
    fn least_recently_failed(&self, turn: usize, now: Duration) -> Option<Arc<ServiceObject>> {
        let count = self.candidates.len();
        let mut indexes = (0..count).map(|step| (turn % count + step) % count);
        match indexes.find(|index| self.failed_at[self.candidates[*index]].recent(now) == [0, 0]) {
            Some(index) => Some(self.candidate(index)),
            None => self.with_oldest_failures(now).pick(Strategy::RoundRobin, turn, now),
        }
    }

    /// Lets `pick` choose among the instances without a recent failure, or else among those with the oldest.
    pub(super) fn pick_unfailed(
        &self,
        turn: usize,
        now: Duration,
        pick: impl Fn(&Self, usize) -> Option<Arc<ServiceObject>>,
    ) -> Option<Arc<ServiceObject>> {
        let picked = pick(self, turn)?;
        if self.failed_at[self.position(&picked.id)?].recent(now) == [0, 0] {
            return Some(picked);
        }
        // With the same turn, one instance could get all calls of a failed one.
        pick(&self.with_oldest_failures(now), rand::random_range(0..usize::MAX))
    }

    fn with_oldest_failures(&self, now: Duration) -> Self {
        let in_service = self.entries().filter(|entry| takes_traffic(&entry.service, self.any_status));
        // Read once, because other calls report meanwhile.
        let all: Vec<_> = in_service.map(|entry| (entry.failed_at.recent(now), entry)).collect();
        let oldest = all.iter().map(|(at, _)| *at).min();
        Self::new(all.into_iter().filter(|(at, _)| Some(*at) == oldest).map(|(_, entry)| entry), self.any_status)
    }

    fn position(&self, id: &str) -> Option<usize> {
        self.services.binary_search_by(|service| service.id.as_str().cmp(id)).ok()
    }
}

fn takes_traffic(service: &ServiceObject, any_status: bool) -> bool {
    service.operator.is_none() && (any_status || selection::STATUSES.contains(&service.status))
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX - 1)
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    const STRATEGIES: [Strategy; 3] = [Strategy::RoundRobin, Strategy::Weighted, Strategy::LeastRecentlyFailed];

    pub(in crate::directory) fn service(id: &str, lease: u64, weight: u32) -> ServiceObject {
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
        (0..count).map(|turn| view.pick_least_loaded(turn).expect("an instance").id.clone()).collect()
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
        assert!(View::default().pick_least_loaded(7).is_none());
    }

    #[test]
    fn p16_pick_skips_unhealthy_instances_unless_the_filters_name_statuses() {
        use rollcall_api::Status::{Active, Degraded, Error, Maintenance, Offline};
        let entries = [("a", Active), ("d", Degraded), ("e", Error), ("m", Maintenance), ("o", Offline)]
            .map(|(id, status)| Entry::new(ServiceObject { status, ..service(id, 1, 1) }, None));
        let view = View::new(entries.clone(), false);
        assert_eq!(picks(&view, Strategy::RoundRobin, 3, NOW).concat(), "aaa");
        assert_eq!(picks(&view.without(|it| it.id == "a"), Strategy::RoundRobin, 3, NOW).concat(), "ddd");
        view.set_failed("a", Some(NOW));
        assert_eq!(picks(&view, Strategy::LeastRecentlyFailed, 3, NOW).concat(), "ddd");
        assert_eq!(picks(&View::new(entries, true), Strategy::RoundRobin, 5, NOW).concat(), "ademo");
    }

    #[test]
    fn pick_skips_instances_with_an_operators_order() {
        let ordered = |id: &str| {
            let mut service = service(id, 1, 1);
            service.operator = Some(rollcall_api::OperatorOrders::default());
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
        let suspect = |id: &str| Entry::new(ServiceObject { suspect: true, ..service(id, 1, 1) }, None);
        let view: View = [suspect("a"), Entry::new(service("b", 1, 1), None)].into_iter().collect();
        assert_eq!(picks(&view, Strategy::RoundRobin, 2, NOW), ["b", "b"]);
        let view: View = [suspect("a"), suspect("c")].into_iter().collect();
        assert_eq!(picks(&view, Strategy::RoundRobin, 2, NOW), ["a", "c"]);
    }

    #[test]
    fn round_robin_picks_instances_in_turn() {
        let view = view(&[("a", 1), ("b", 9), ("c", 0)]);
        assert_eq!(picks(&view, Strategy::RoundRobin, 5, NOW), ["a", "b", "c", "a", "b"]);
    }

    #[test]
    fn weighted_pick_follows_the_weights_and_skips_zero() {
        let weighted = view(&[("a", 0), ("b", 1), ("c", 0), ("d", 3), ("e", 0)]);
        let drawn: Vec<_> = (0..4).map(|drawn| weighted.services[weighted.at_weight(drawn)].id.as_str()).collect();
        assert_eq!(weighted.candidates, [0, 1, 2, 3, 4]);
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
    fn least_recently_failed_prefers_instances_without_a_failure() {
        let view = view(&[("a", 1), ("b", 1), ("c", 1)]);
        let pick = |count, now| picks(&view, Strategy::LeastRecentlyFailed, count, now);
        assert_eq!(pick(4, NOW), ["a", "b", "c", "a"]);
        view.set_failed("a", Some(NOW));
        view.set_failed("nobody", Some(NOW));
        assert_eq!(pick(4, NOW), ["b", "c", "b", "c"]);
        view.set_failed("c", Some(NOW - Duration::from_secs(2)));
        view.set_failed("b", Some(NOW - Duration::from_secs(1)));
        assert_eq!(pick(3, NOW), ["c", "c", "c"]);
        view.set_failed("b", None);
        assert_eq!(pick(3, NOW), ["b", "b", "b"]);
        let later = NOW + FAILURE_FORGOTTEN_AFTER + Duration::from_millis(1);
        assert_eq!(pick(3, later), ["a", "b", "c"], "failures are forgotten");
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
        view.set_failed("a", Some(NOW));
        let changed = Entry::new(service("a", 1, 5), Some(&before));
        assert!(Arc::ptr_eq(&changed.failed_at, &before.failed_at));
        let anew = Entry::new(service("a", 2, 1), Some(&before));
        assert_eq!(anew.failed_at.own.load(Ordering::Relaxed), 0);
    }
}
