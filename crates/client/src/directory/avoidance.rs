//! Which instances calls avoid after failures: rules 16 and 17.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::view::Entry;

/// A failure older than this is ignored. Otherwise an instance that failed once would stay unused.
pub(super) const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
pub(super) struct Failure {
    /// Since the directory's start.
    pub(super) at: Duration,
    pub(super) is_unreachable: bool,
}

/// The last failure of a registration, as its nanoseconds and two flags. So picks need no lock.
#[derive(Debug, Default)]
pub(super) struct LastFailure(AtomicU64);

impl LastFailure {
    const EXISTS: u64 = 1;
    const UNREACHABLE: u64 = 2;

    /// None if it is forgotten.
    pub(super) fn get(&self, now: Duration) -> Option<Failure> {
        let bits = self.0.load(Ordering::Relaxed);
        let failure = Failure { at: Duration::from_nanos(bits >> 2), is_unreachable: bits & Self::UNREACHABLE != 0 };
        (bits & Self::EXISTS != 0 && now < failure.at + FORGOTTEN_AFTER).then_some(failure)
    }

    fn set(&self, failure: Option<Failure>) {
        let bits = failure.map_or(0, |Failure { at, is_unreachable }| {
            (at.as_nanos() as u64) << 2 | Self::EXISTS | if is_unreachable { Self::UNREACHABLE } else { 0 }
        });
        self.0.store(bits, Ordering::Relaxed);
    }
}

/// Sets or clears the failure of an instance, and of the other workers of its server.
pub(super) fn record(entry: &Entry, offered: &[Entry], failure: Option<Failure>) {
    let all = offered.iter().chain([entry]);
    let unit = unit(all.clone());
    all.filter(|other| unit(other) == unit(entry)).for_each(|worker| worker.failure.set(failure));
}

/// A success says nothing about a failure after its attempt began.
pub(super) fn record_success(entry: &Entry, offered: &[Entry], began: Duration) {
    let Some(last) = entry.failure.get(began).filter(|last| last.at <= began) else { return };
    record(entry, offered, None);
    // After a common outage, the first instance that is back must not get all calls.
    if last.is_unreachable {
        for other in offered {
            other.failure.0.fetch_and(!LastFailure::UNREACHABLE, Ordering::Relaxed);
        }
    }
}

type Judged<'a> = (&'a Entry, Option<Failure>);

/// The instances to choose from. There is at least one, if any is offered.
pub(super) fn candidates(offered: &[Entry], now: Duration, is_retry: bool) -> Vec<Entry> {
    // Read once, because other calls report meanwhile.
    let mut left: Vec<Judged<'_>> = offered.iter().map(|entry| (entry, entry.failure.get(now))).collect();
    prefer(&mut left, |(_, failure)| failure.is_none_or(|it| !it.is_unreachable));
    let weighted: BTreeSet<_> = left.iter().filter(|(it, _)| it.service.weight > 0).map(|(it, _)| it.tier).collect();
    left.retain(|(it, _)| it.service.weight > 0 || !weighted.contains(&it.tier));
    if is_retry {
        prefer(&mut left, |(_, failure)| failure.is_none());
    }
    // The limit holds within the tier too. Otherwise idle degraded instances would count as the half that is left.
    let best = spared(&left).iter().map(|it| it.tier).min();
    let tier: Vec<_> = left.iter().filter(|(it, _)| Some(it.tier) == best).copied().collect();
    let mut chosen = spared(&tier);
    // If the whole tier is broken, a worse instance that works must not stay idle.
    left.retain(|(_, failure)| failure.is_none());
    let working = left.iter().map(|(it, _)| it.tier).min().filter(|tier| Some(*tier) != best);
    chosen.extend(left.iter().map(|(it, _)| *it).filter(|it| Some(it.tier) == working));
    chosen.into_iter().cloned().collect()
}

/// Leaves out the instances with the latest failures, but at most half.
fn spared<'a>(all: &[Judged<'a>]) -> Vec<&'a Entry> {
    let unit = unit(all.iter().map(|(entry, _)| *entry));
    let avoided_max = all.iter().map(|(entry, _)| unit(entry)).collect::<BTreeSet<_>>().len() / 2;
    let mut failed: Vec<_> = all.iter().filter_map(|&(it, failure)| Some((Reverse(failure?.at), unit(it)))).collect();
    failed.sort_unstable();
    let mut avoided = BTreeSet::new();
    for (_, name) in failed {
        if avoided.len() < avoided_max {
            avoided.insert(name);
        }
    }
    all.iter().filter(|(it, failure)| failure.is_none() || !avoided.contains(unit(it))).map(|(it, _)| *it).collect()
}

/// The workers of a server have one URL, and fail as one. But if all have the same, only ids tell them apart.
fn unit<'a>(entries: impl Iterator<Item = &'a Entry>) -> fn(&Entry) -> &str {
    let mut urls = entries.map(|entry| &entry.service.url);
    let first = urls.next();
    if urls.all(|url| Some(url) == first) { |entry| &entry.service.id } else { |entry| &entry.service.url }
}

/// Keeps the preferred items, unless there are none.
pub(super) fn prefer<T>(items: &mut Vec<T>, is_preferred: impl Fn(&T) -> bool) {
    if items.iter().any(&is_preferred) {
        items.retain(is_preferred);
    }
}
