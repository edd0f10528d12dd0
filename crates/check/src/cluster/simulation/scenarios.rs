//! What the simulated clusters must do.

use rand::seq::IndexedRandom;
use rollcall_registry::LeaseSet;
use rollcall_registry::health::checks::SOURCE_CHECK;

use super::NodeFault::{CutOff, Frozen, Mute, Network};
use super::*;

const QUICK: Meets = Meets::AnswerAfter(1);
const SLOW: Meets = Meets::AnswerAfter(2_500);

const BAD_NETWORKS: [NodeFault; 3] =
    [Network(Meets::Silence), Network(Meets::ClosedPort), Network(Meets::Obstacle(Obstacle::NoRoute))];
const OTHER_FAULTS: [NodeFault; 4] = [Network(Meets::Obstacle(Obstacle::Exhausted)), CutOff, Frozen, Mute];

impl Cluster {
    fn register_all(
        &mut self,
        prefix: &str,
        count: usize,
        renews: bool,
        interval_ms: u32,
        meets: Meets,
    ) -> Vec<String> {
        let ids = (0..count).map(|n| format!("{prefix}{n}"));
        ids.inspect(|id| self.register(id, renews, interval_ms, meets)).collect()
    }

    fn active(&self, ids: &[String]) -> usize {
        ids.iter().filter(|id| self.is_active(id)).count()
    }

    fn listed(&self, ids: &[String]) -> usize {
        ids.iter().filter_map(|id| self.instance(id)).count()
    }

    fn set(&mut self, ids: &[String], meets: Meets) {
        self.instances.extend(ids.iter().map(|id| (id.clone(), meets)));
    }

    fn contradicted(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].prober.survey().contradicted > 0).collect()
    }
}

#[test]
fn p18_no_fault_of_one_node_hides_a_live_instance_or_keeps_a_dead_one() {
    for seed in 0..12 {
        let enabled = [&[true; 3][..], &[true; 5], &[false, true, true]][seed as usize % 3];
        let mut cluster = Cluster::new(seed, enabled);
        cluster.loss = 0.05;
        let kinds = [
            ("a", false, 1_000, QUICK),
            ("b", false, 10_000, SLOW),
            ("c", true, 1_000, QUICK),
            ("d", true, 5_000, SLOW),
        ];
        let live = kinds
            .map(|(prefix, renews, interval_ms, meets)| cluster.register_all(prefix, 5, renews, interval_ms, meets))
            .concat();
        let verify =
            |it: &Cluster| assert_eq!(it.active(&live), live.len(), "seed {seed}, at {}: {:?}", it.now, it.fault);
        cluster.run(10_000, |_| ());
        for round in 0..8 {
            let mortal = [("m", false), ("r", true)]
                .map(|(it, renews)| cluster.register_all(&format!("{it}{round}-"), 3, renews, 2_000, QUICK));
            // Attempts that began under the last fault end meanwhile.
            cluster.run(12_000, verify);
            assert_eq!(cluster.active(&mortal.concat()), 6, "seed {seed}");
            let fault = *[&BAD_NETWORKS[..], &OTHER_FAULTS].concat().choose(&mut cluster.random).unwrap();
            cluster.fault = Some((cluster.random.random_range(0..enabled.len()), fault, cluster.now));
            let death = *[Meets::Error, Meets::ClosedPort, Meets::Silence].choose(&mut cluster.random).unwrap();
            cluster.set(&mortal.concat(), death);
            let lasts_ms = *[500, 2_000, 7_000, 30_000].choose(&mut cluster.random).unwrap();
            cluster.run(lasts_ms, verify);
            // These two can leave a check without a second opinion.
            if lasts_ms < 30_000 || fault == Mute || (fault == OTHER_FAULTS[0] && !enabled[0]) {
                cluster.fault = None;
                cluster.run(25_000, verify);
            }
            assert_eq!(
                (cluster.active(&mortal[0]), cluster.listed(&mortal[1])),
                (0, 0),
                "seed {seed}: {fault:?}, {death:?}"
            );
            cluster.fault = None;
        }
    }
}

#[test]
fn p18_contradicted_node_is_named_and_delays_no_verdict() {
    for (fault, faulty) in BAD_NETWORKS.into_iter().zip(0..) {
        let mut cluster = Cluster::new(1, &[true; 3]);
        let [early, late] = ["e", "l"].map(|prefix| cluster.register_all(prefix, 12, false, 1_000, QUICK));
        cluster.run(3_000, |_| ());
        cluster.fault = Some((faulty, fault, cluster.now));
        for ids in [&early, &late] {
            cluster.set(ids, Meets::ClosedPort);
            cluster.run(2_500, |_| ());
            assert_eq!(cluster.active(ids), 0, "{fault:?}");
            cluster.set(ids, QUICK);
            cluster.run(20_000, |_| ());
            assert_eq!((cluster.active(ids), cluster.contradicted()), (12, vec![faulty]), "{fault:?}");
        }
        cluster.fault = None;
        cluster.run(10_000, |_| ());
        assert_eq!(cluster.contradicted(), [0; 0]);
        assert!(cluster.nodes[faulty].prober.targets.all().all(|(_, target)| target.taken_by.is_none()));
    }
}

#[test]
fn p18_only_able_node_decides_alone_but_not_across_a_pause() {
    for (enabled, fault) in [(&[true][..], Frozen), (&[true, false, false], Frozen), (&[true, false, false], CutOff)]
    {
        let mut cluster = Cluster::new(1, enabled);
        let ids = cluster.register_all("a", 20, false, 5_000, SLOW);
        cluster.run(10_000, |_| ());
        for fault in [Some((0, fault, cluster.now)), None, None] {
            cluster.fault = fault;
            cluster.run(6_000, |it| assert_eq!(it.active(&ids), 20, "{enabled:?}"));
            assert!(cluster.nodes.iter().all(|node| node.prober.has_checks_on()));
        }
        cluster.set(&ids, Meets::Silence);
        cluster.run(12_000, |_| ());
        assert_eq!(cluster.active(&ids), 0);
    }
}

#[test]
fn p18_node_that_hears_no_other_says_that_it_has_no_results() {
    let mut cluster = Cluster::new(1, &[true; 3]);
    let ids = cluster.register_all("a", 12, true, 5_000, QUICK);
    cluster.fault = Some((0, Mute, cluster.now));
    cluster.run(70_000, |it| assert_eq!(it.active(&ids), 12));
    let without_result: Vec<_> = cluster.nodes.iter().map(|node| node.prober.survey().without_result > 0).collect();
    assert_eq!(without_result, [true, false, false]);
}

#[test]
fn p10_p18_thousands_of_hanging_instances_starve_no_others() {
    for (nodes, renews) in [(1, true), (3, true), (1, false)] {
        let mut cluster = Cluster::new(1, &vec![true; nodes]);
        let live = [
            cluster.register_all("a-slow", 30, renews, 10_000, SLOW),
            cluster.register_all("b", 9, false, 1_000, QUICK),
        ]
        .concat();
        cluster.run(3_000, |_| ());
        let hanging = cluster.register_all("a", 3_000, renews, 10_000, Meets::Silence);
        let verify = |it: &Cluster| assert_eq!(it.active(&live), live.len(), "{nodes} nodes");
        cluster.run(50_000, verify);
        let new = cluster.register_all("a-new", 1, false, 1_000, QUICK);
        // Three nodes may still be busy with the first checks of the hanging instances, which are new too.
        cluster.run(if nodes == 1 { 500 } else { 20_000 }, verify);
        assert_eq!(cluster.active(&new), 1, "{nodes} nodes");
        // Named checks that could not be repeated before their removal need a second minute.
        cluster.run(if renews { 50_000 } else { 110_000 }, verify);
        assert_eq!(cluster.listed(&hanging), 0, "{nodes} nodes");
        assert!(cluster.late_ms_max[&tenant("b")] <= TICK_MS, "{:?}", cluster.late_ms_max);
    }
}

#[test]
fn p18_time_in_which_no_node_can_check_counts_towards_no_removal() {
    let mut cluster = Cluster::new(1, &[true; 3]);
    let [named, renewed, dead] = [("a", false), ("b", true), ("c", false)]
        .map(|(it, renews)| cluster.register_all(it, 3, renews, 2_000, QUICK));
    let all = [&named[..], &renewed, &dead].concat();
    cluster.run(5_000, |_| ());
    cluster.set(&all, Meets::Obstacle(Obstacle::Unresolved));
    cluster.run(120_000, |_| ());
    assert_eq!((cluster.listed(&all), cluster.active(&all)), (9, 0));
    cluster.set(&all, QUICK);
    cluster.set(&dead, Meets::ClosedPort);
    cluster.run(59_000, |_| ());
    assert_eq!((cluster.listed(&all), cluster.active(&all)), (9, 6));
    cluster.run(4_000, |_| ());
    assert_eq!(cluster.listed(&dead), 0);
}

#[test]
fn p18_time_without_name_servers_changes_no_status() {
    let mut cluster = Cluster::new(1, &[true; 3]);
    let live = [("a", false), ("b", true)].map(|(it, renews)| cluster.register_all(it, 3, renews, 2_000, QUICK));
    let all = [live.concat(), cluster.register_all("c", 3, false, 2_000, Meets::Error)].concat();
    cluster.run(15_000, |_| ());
    cluster.set(&all, Meets::Obstacle(Obstacle::NoNameServer));
    cluster.run(120_000, |it| assert_eq!((it.listed(&all), it.active(&all)), (9, 6)));
    cluster.set(&all, QUICK);
    cluster.run(5_000, |_| ());
    assert_eq!(cluster.active(&all), 9);
}

#[test]
fn p18_failure_that_cannot_be_repeated_removes_nothing() {
    for failure in [Meets::Error, Meets::Silence] {
        let mut cluster = Cluster::new(1, &[true; 3]);
        let [recovered, dead] = ["a", "b"].map(|it| cluster.register_all(it, 3, false, 2_000, failure));
        let all = [&recovered[..], &dead].concat();
        cluster.run(15_000, |_| ());
        cluster.set(&all, Meets::Obstacle(Obstacle::Exhausted));
        cluster.run(120_000, |it| assert_eq!((it.listed(&all), it.active(&all)), (6, 0), "{failure:?}"));
        cluster.set(&recovered, QUICK);
        cluster.set(&dead, failure);
        cluster.run(80_000, |_| ());
        assert_eq!((cluster.active(&recovered), cluster.listed(&dead)), (3, 0), "{failure:?}");
    }
}

#[test]
fn confirmations_overlap_until_silence_is_the_verdict() {
    let mut cluster = Cluster { failures_needed: 3, ..Cluster::new(1, &[true; 3]) };
    let ids = cluster.register_all("a", 6, true, 7_000, QUICK);
    cluster.run(15_000, |_| ());
    cluster.set(&ids, Meets::Silence);
    // Heartbeats keep the leases, so that three failures decide.
    for _ in 0..4 {
        let leases = LeaseSet::new(ids.iter().map(|id| cluster.instance(id).unwrap().lease).collect());
        cluster.apply(vec![Command::Renew { tenant: tenant("a"), leases, by: None }]);
        cluster.run(7_000, |_| ());
    }
    assert_eq!((cluster.listed(&ids), cluster.active(&ids)), (6, 0));
}

/// A restarted node has no results, and spreads the first rounds of its share over the interval.
#[test]
fn p4_lease_that_checks_renew_ends_within_a_ttl_after_the_verdict() {
    let mut cluster = Cluster { failures_needed: 3, ..Cluster::new(1, &[true; 3]) };
    let ids = cluster.register_all("a", 60, true, 10_000, QUICK);
    cluster.run(15_000, |_| ());
    cluster.set(&ids, Meets::Silence);
    cluster.nodes[0] = Cluster::new(1, &[true; 3]).nodes.remove(0);
    cluster.run(37_000, |_| ());
    assert_eq!(cluster.active(&ids), 0);
    cluster.run(30_000, |_| ());
    assert_eq!(cluster.listed(&ids), 0);
}

#[test]
fn refused_connection_of_a_source_is_confirmed_at_once() {
    for (id, active) in [(SOURCE_CHECK, 0..1), ("other", 10..21)] {
        let mut cluster = Cluster::new(1, &[true; 3]);
        let ids = cluster.register_all("a", 20, false, 3_600_000, QUICK);
        let probe = Probe { failures_needed: 2, ..Probe::new("http://a/", &mut ProbeHeaders::default()).unwrap() };
        let definition =
            CheckDefinition { source: CheckSource::Nodes { spec: probe.to_json().into() }, ..definition(id, 0) };
        let check = NewCheck { definition, secret: None, first: CheckState::Passing, output: "".into() };
        for id in &ids {
            let checks =
                RegisteredChecks { checks: vec![check.clone()], replace: true, ..RegisteredChecks::default() };
            let registration = cluster.instance(id).unwrap().registration.clone();
            cluster.apply(vec![Command::register(tenant(id), registration, Condition::None).with_checks(checks)]);
        }
        cluster.run(15_000, |_| ());
        assert_eq!(cluster.active(&ids), 20);
        cluster.set(&ids, Meets::ClosedPort);
        cluster.run(12_000, |_| ());
        assert!(active.contains(&cluster.active(&ids)), "{id}: {}", cluster.active(&ids));
    }
}

#[test]
fn starting_instance_is_offered_a_second_after_it_serves() {
    for (meets, start_ms, fault) in
        [(Meets::ClosedPort, 2_300, None), (Meets::Error, 55_000, None), (Meets::Error, 20_000, Some(Frozen))]
    {
        let mut cluster = Cluster::new(1, &[true; 3]);
        let ids = cluster.register_all("a", 20, false, 3_600_000, meets);
        cluster.run(2_000, |_| ());
        cluster.fault = fault.map(|fault| (1, fault, cluster.now));
        cluster.run(start_ms, |it| assert_eq!(it.active(&ids), 0));
        cluster.set(&ids, QUICK);
        cluster.run(1_400, |_| ());
        assert_eq!(cluster.active(&ids), 20, "{meets:?} for {start_ms} ms, {fault:?}");
        cluster.set(&ids, meets);
        cluster.run(3_000, |it| assert_eq!(it.active(&ids), 20, "the pass has ended the start"));
    }
}

#[test]
fn start_ends_after_a_minute_and_begins_again_with_a_new_registration() {
    let mut cluster = Cluster::new(1, &[true; 3]);
    // An obstacle removes no instance.
    cluster.register("a", false, 3_600_000, Meets::Obstacle(Obstacle::NoRoute));
    cluster.run(63_000, |_| ());
    cluster.set(&["a".to_owned()], QUICK);
    cluster.run(5_000, |it| assert!(!it.is_active("a")));
    for meets in [QUICK, Meets::Error] {
        cluster.set(&["a".to_owned()], meets);
        let registration = cluster.instance("a").unwrap().registration.clone();
        cluster.apply(vec![Command::register(tenant("a"), registration, Condition::NewIncarnation)]);
        cluster.nodes.iter_mut().for_each(|node| node.divided.0.clear());
        cluster.run(1_400, |_| ());
        assert_eq!(cluster.is_active("a"), meets == QUICK);
    }
}

#[test]
fn rounds_of_a_start_hasten_no_failure() {
    let mut cluster = Cluster { failures_needed: 3, ..Cluster::new(1, &[true; 3]) };
    // The first failure comes at once, and the next two are an interval apart.
    let ids = cluster.register_all("a", 20, true, 10_000, Meets::Error);
    cluster.run(10_000, |it| assert_eq!(it.active(&ids), 20));
    cluster.run(16_000, |_| ());
    assert!(cluster.active(&ids) < 20 && cluster.listed(&ids) == 20);
}
