//! Decides when a receiver hears that a service is down, and that this is over.
//!
//! It compares what the receiver was told with the registry's [`Down`]s. Plain state: time is an argument.

use std::collections::BTreeMap;

use rollcall_api::AlertKind;
use rollcall_registry::{Cause, Down, DownEnd, EndedBy, Revision, WallTime};

use super::downs::{Downs, DownsStamp};
use crate::read::down::{describe_failure, shown_address};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServiceAlert {
    pub(super) down: Down,
    pub(super) is_over: bool,
    pub(super) at: WallTime,
}

impl ServiceAlert {
    /// One of the released kinds, because receivers refuse others.
    pub(super) fn kind(&self) -> AlertKind {
        match self.down.end {
            _ if !self.is_over => AlertKind::Offline,
            Some(end) if end.by == EndedBy::Serving => AlertKind::Recovered,
            _ => AlertKind::Removed,
        }
    }

    pub(super) fn summary(&self) -> String {
        let what = match self.down.end.map(|end| end.by) {
            _ if !self.is_over => {
                let address = shown_address(&self.down.instance);
                &format!("is down: its last instance at {address} {}", describe_failure(&self.down))
            }
            Some(EndedBy::Serving) => "serves again",
            Some(EndedBy::Stop | EndedBy::NoRestart) => "was stopped",
            Some(EndedBy::Order) => "was taken out of service by an order",
            Some(EndedBy::Dismissal) => "was dismissed by an operator",
            None => "has not returned, and is no longer reported",
        };
        format!("the service {} {what}", self.down.service())
    }
}

#[derive(Debug)]
struct Told {
    /// None once the receiver knows of its end.
    down: Option<Down>,
    /// An earlier leader may have sent it or not. So the receiver gets it again, or else its end.
    is_in_doubt: bool,
    /// When the service may cause its next alert.
    next_at: u64,
}

/// For one receiver and one tenant.
#[derive(Debug)]
pub(super) struct ServiceAlerts {
    interval_ms: u64,
    /// Until the first comparison: how far an earlier leader has got.
    resumes_at: Option<Revision>,
    /// Whether the receiver must hear again of all that lasts.
    repeats_all: bool,
    told: BTreeMap<Box<str>, Told>,
    /// With the same failures, no alert is due before this time.
    quiet: Option<(DownsStamp, u64)>,
}

impl ServiceAlerts {
    pub(super) fn new(interval_ms: u64, resumes_at: Revision, repeats_all: bool) -> Self {
        Self { interval_ms, resumes_at: Some(resumes_at), repeats_all, told: BTreeMap::new(), quiet: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.told.is_empty()
    }

    /// In doubt, the receiver gets an alert twice. That of a repeated failure may have waited for its interval, that
    /// of a start for its minute, and that of a reported error for a deregistration.
    fn resume(&mut self, downs: &[Down], sent: Revision, now: WallTime) {
        for down in downs.iter().filter(|down| self.may_be_open(down, sent, now)).collect::<Vec<_>>() {
            // No leader has sent this one, so the receiver must not hear of its end.
            if !down.is_repeated && down.may_be_orderly(down.end.map_or(now, |end| end.at)) {
                continue;
            }
            let may_have_waited = down.is_repeated || down.is_late || down.cause == Cause::Report;
            let is_in_doubt = down.revision > sent || may_have_waited || self.repeats_all;
            self.told.insert(down.service().into(), Told { down: Some(down.clone()), is_in_doubt, next_at: 0 });
        }
    }

    /// Returns up to `count_max` alerts. Changes after `processed` wait, so that the alert of the instance comes first.
    pub(super) fn take_due(
        &mut self,
        downs: &Downs,
        processed: Revision,
        now: WallTime,
        count_max: usize,
    ) -> Vec<ServiceAlert> {
        if self.quiet.is_some_and(|(stamp, until)| stamp == downs.stamp && now.0 < until) {
            return Vec::new();
        }
        let alerts = self.compare(&downs.list, processed, now, count_max);
        let is_processed = |down: &Down| {
            down.revision <= processed && down.end.is_none_or(|end| !end.is_change() || end.revision <= processed)
        };
        let is_complete = alerts.len() < count_max && downs.list.iter().all(is_processed);
        self.quiet = is_complete.then(|| (downs.stamp, self.next_interval_end(&downs.list, now)));
        alerts
    }

    /// When the next interval ends for which an alert or a recovery may wait.
    fn next_interval_end(&self, downs: &[Down], now: WallTime) -> u64 {
        let after_ends = downs.iter().filter_map(|down| Some(down.end?.at.0 + self.interval_ms));
        let after_alerts = self.told.values().map(|told| told.next_at);
        after_ends.chain(after_alerts).filter(|end| *end > now.0).min().unwrap_or(u64::MAX)
    }

    /// `downs` are sorted by name.
    fn compare(&mut self, downs: &[Down], processed: Revision, now: WallTime, count_max: usize) -> Vec<ServiceAlert> {
        if let Some(sent) = self.resumes_at.take() {
            self.resume(downs, sent, now);
        }
        let mut alerts = Vec::new();
        let is_processed = |end: DownEnd| !end.is_change() || end.revision <= processed;
        let has_settled = |last: &Down| !may_relapse(last, now, self.interval_ms);
        self.told.retain(|name, told| {
            let last = downs.binary_search_by(|down| down.service().cmp(name)).ok().map(|at| &downs[at]);
            let is_over =
                last.is_none_or(|last| !last.lasts(now) && last.end.is_none_or(is_processed) && has_settled(last));
            if let Some(known) = told.down.take_if(|_| is_over && alerts.len() < count_max) {
                let down = last.filter(|last| last.revision >= known.revision).cloned().unwrap_or(known);
                alerts.push(ServiceAlert { at: down.end.map_or(now, |end| end.at), down, is_over });
            }
            told.down.is_some() || now.0 < told.next_at
        });
        for down in
            downs.iter().filter(|down| down.lasts(now) && !down.may_be_orderly(now) && down.revision <= processed)
        {
            if alerts.len() < count_max && self.told.get(down.service()).is_none_or(|told| told.is_in_doubt) {
                let next_at = now.0.saturating_add(self.interval_ms);
                let told = Told { down: Some(down.clone()), is_in_doubt: false, next_at };
                self.told.insert(down.service().into(), told);
                alerts.push(ServiceAlert { down: down.clone(), is_over: false, at: down.since });
            }
        }
        alerts
    }

    /// Whether a receiver that has got all up to this revision may not have heard of an end. A recovery may have waited
    /// for one interval, and the second allows for the change of the leader.
    fn may_be_open(&self, down: &Down, sent: Revision, now: WallTime) -> bool {
        down.end.map_or(down.lasts(now), |end| end.revision > sent) || may_relapse(down, now, 2 * self.interval_ms)
    }
}

/// Whether a service that has relapsed before has served for less than this time. Its recovery waits, because each
/// outage of a loop of crashes may be too short to page.
fn may_relapse(down: &Down, now: WallTime, time_ms: u64) -> bool {
    down.is_relapse && down.end.is_some_and(|end| end.by == EndedBy::Serving && now.0 < end.at.0 + time_ms)
}

#[cfg(test)]
mod tests {
    use AlertKind::{Offline, Recovered, Removed};
    use rollcall_registry::{
        ClusterTime, Command, Condition, DOWN_MS_MAX, InstanceId, Options, Proposal, Registration, ServiceName,
        State, TenantId, Term,
    };

    use super::*;

    fn tenant() -> TenantId {
        TenantId::parse("t").unwrap()
    }

    /// Registers an instance if there is none, and lets it expire otherwise.
    fn toggle(state: &mut State, at: u64) {
        let (id, name) = (InstanceId::parse(&format!("i{at}")).unwrap(), ServiceName::parse("web").unwrap());
        let command = match state.is_empty() {
            true => {
                Command::register(tenant(), Registration::new(id, name, "http://a", 1_000).pack(), Condition::None)
            }
            false => Command::Expire { term: Term(1), up_to: ClusterTime(at), limit: 1 },
        };
        state.apply(
            Term(1),
            &Proposal { stamp: ClusterTime(at), wall: WallTime(at), commands: vec![command], once: vec![] },
        );
    }

    fn due(alerts: &mut ServiceAlerts, state: &State, now: u64) -> Vec<AlertKind> {
        let downs = Downs::read(state, &tenant(), WallTime(now));
        alerts.take_due(&downs, state.revision(), WallTime(now), usize::MAX).iter().map(ServiceAlert::kind).collect()
    }

    #[test]
    fn flapping_service_alerts_once_in_an_interval_and_for_at_most_a_day() {
        let (mut state, mut alerts) =
            (State::for_test(Options::default()), ServiceAlerts::new(60_000, Revision(0), false));
        let sent = (0..10).flat_map(|second| {
            toggle(&mut state, second * 1_000);
            due(&mut alerts, &state, second * 1_000)
        });
        assert_eq!(sent.collect::<Vec<_>>(), [Offline, Recovered]);
        assert_eq!(due(&mut alerts, &state, 61_000), [Offline]);
        assert_eq!(due(&mut alerts, &state, DOWN_MS_MAX), []);
        assert_eq!(due(&mut alerts, &state, DOWN_MS_MAX + 9_000), [Removed]);
        assert!(alerts.is_empty());
    }

    #[test]
    fn loop_of_crashes_stays_one_alert_until_the_service_has_served_for_an_interval() {
        let (mut state, mut alerts) =
            (State::for_test(Options::default()), ServiceAlerts::new(60_000, Revision(0), false));
        let sent = (0..=100).flat_map(|step| {
            toggle(&mut state, step * 3_000);
            due(&mut alerts, &state, step * 3_000)
        });
        assert_eq!(sent.collect::<Vec<_>>(), [Offline, Recovered, Offline]);
        for mut alerts in [alerts, ServiceAlerts::new(60_000, state.revision(), false)] {
            assert_eq!(due(&mut alerts, &state, 359_999), []);
            assert_eq!(due(&mut alerts, &state, 360_000), [Recovered]);
        }
    }

    #[test]
    fn new_leader_sends_what_the_last_one_may_not_have() {
        let resumed = |changes: u64, sent| {
            let mut state = State::for_test(Options::default());
            (0..changes).for_each(|second| toggle(&mut state, second * 1_000));
            due(&mut ServiceAlerts::new(60_000, Revision(sent), false), &state, 9_000)
        };
        assert_eq!([resumed(2, 1), resumed(3, 2), resumed(4, 4)], [[Offline], [Recovered], [Offline]]);
        assert_eq!([resumed(2, 2), resumed(3, 3)], [[], []]);
    }

    #[test]
    fn reported_error_alerts_only_if_no_deregistration_follows() {
        let mut state = State::for_test(Options::default());
        toggle(&mut state, 0);
        let (id, status) = (InstanceId::parse("i0").unwrap(), Some(rollcall_registry::Status::Error));
        let commands =
            vec![Command::Heartbeat { tenant: tenant(), id, lease: None, status, metadata: None, by: None }];
        state.apply(Term(1), &Proposal { stamp: ClusterTime(0), wall: WallTime(0), commands, once: vec![] });
        // The second one is a new leader, whose predecessor still waited.
        for sent in [Revision(0), state.revision()] {
            let mut alerts = ServiceAlerts::new(60_000, sent, false);
            assert_eq!(due(&mut alerts, &state, 10_000), []);
            assert_eq!(due(&mut alerts, &state, 10_001), [Offline]);
        }
    }

    #[test]
    fn new_leader_ends_an_alert_that_it_had_no_time_to_repeat() {
        let (mut state, mut alerts) =
            (State::for_test(Options::default()), ServiceAlerts::new(60_000, Revision(0), false));
        (0..2).for_each(|second| toggle(&mut state, second * 1_000));
        let downs = Downs::read(&state, &tenant(), WallTime(1_000));
        assert_eq!(alerts.take_due(&downs, Revision(0), WallTime(1_000), usize::MAX), []);
        toggle(&mut state, 2_000);
        assert_eq!(due(&mut alerts, &state, 2_000), [Recovered]);
    }
}
