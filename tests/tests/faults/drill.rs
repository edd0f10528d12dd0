//! A short drill, and its judge on written records: see `rollcall_tests::drill`.

use rollcall_tests::drill::{self, Plan};
use rollcall_tests::skip;

#[test]
fn p5_p14_p18_p19_p20_callers_get_the_truth() {
    let scenes =
        ["cut-from-peers", "issuer-down+kill-all", "replace-node", "no-quorum"].map(|scene| scene.parse().unwrap());
    match drill::run(&Plan::Only(scenes.to_vec()), crate::seed(1), &mut std::io::stdout()) {
        Ok(record) => {
            let verdict = drill::judge(&record);
            assert!(verdict.passed(), "\n{verdict}");
        }
        Err(missing) => skip("the drill", missing),
    }
}

/// All times are in seconds. The fault lasts from 100 to 130.
mod rules {
    use std::ops::Range;
    use std::time::Duration;

    use rollcall_tests::drill::record::{Call, Caller, Instance, Look, Offer, Play, Port, Pulse, State};
    use rollcall_tests::drill::{FAULTS, Harm, KINDS, OBSERVERS, Plan, Record, Scene, Standing, judge};
    use rollcall_tests::faults::Fault;

    const END: i64 = 300;
    const STEADY: Port = 0;
    const SUBJECT: Port = 1;
    const ALL: &[usize] = &[0, 1, 2];

    struct Case(Record);

    fn ms(seconds: Range<i64>) -> Range<i64> {
        seconds.start * 1_000..seconds.end * 1_000
    }

    fn offer(ports: &[Port]) -> Offer {
        ports.iter().copied().collect()
    }

    fn case(scene: &str, nodes: &[usize]) -> Case {
        let play = Play {
            scene: scene.parse().expect("a scene"),
            nodes: nodes.iter().copied().collect(),
            span: ms(100..130),
            inner_span: None,
        };
        let pulses = std::array::from_fn(|_| (0..END).map(|at| Pulse { at: at * 1_000, staleness_ms: 0 }).collect());
        Case(Record { plays: vec![play], pulses, end: END * 1_000, ..Record::default() }).offered("Eureka", 0)
    }

    impl Case {
        /// Adds an instance. The next two functions change it.
        fn offered(mut self, kind: &str, at: i64) -> Self {
            let kind = KINDS.iter().find(|it| it.name == kind).expect("a kind");
            let instance = Instance {
                kind,
                service: "web".to_owned(),
                awaits_answer: false,
                knew_one_node_until: None,
                died: None,
                gone: None,
                states: Vec::new(),
            };
            self.0.instances.insert(self.0.instances.len() as Port, instance);
            self.becomes(State::Offered, at)
        }

        fn becomes(mut self, state: State, at: i64) -> Self {
            self.0.instances.values_mut().next_back().expect("an instance").states.push((at * 1_000, state));
            self
        }

        fn dies(mut self, at: i64) -> Self {
            let instance = self.0.instances.values_mut().next_back().expect("an instance");
            (instance.died, instance.gone) = (Some(at * 1_000), Some(at * 1_000));
            self
        }

        fn knew_one_node_until(mut self, node: usize, at: i64) -> Self {
            self.0.instances.values_mut().next_back().expect("an instance").knew_one_node_until =
                Some((node, at * 1_000));
            self
        }

        /// These nodes have no leader during the fault.
        fn stale(mut self, nodes: &[usize]) -> Self {
            self.0.plays[0].nodes.extend(nodes);
            for node in nodes {
                self.0.pulses[*node][100..130].iter_mut().for_each(|pulse| pulse.staleness_ms = pulse.at - 100_000);
            }
            self
        }

        fn stalls(mut self, span: Range<i64>) -> Self {
            self.0.stalls.push(ms(span));
            self
        }

        fn looks(mut self, observer: &str, times: Range<i64>, answer: Result<Offer, String>) -> Self {
            let observer = OBSERVERS.iter().find(|it| it.name == observer).expect("an observer");
            let look = |at| Look { service: "web".to_owned(), span: ms(at..at), answer: answer.clone() };
            self.0.callers.push(Caller { observer, looks: times.map(look).collect() });
            self
        }

        fn sees(self, observer: &str, at: i64, offer: Offer) -> Self {
            self.looks(observer, at..at + 1, Ok(offer))
        }

        /// Lets every kind and every observer do something before the fault.
        fn complete(mut self) -> Self {
            self.0.calls.extend(self.0.plays.iter().map(|play| Call { ended: play.span.start, failure: None }));
            for kind in KINDS {
                self = self.offered(kind.name, 10).dies(11).becomes(State::Removed, 12);
            }
            for observer in OBSERVERS {
                self = self.sees(observer.name, 0, offer(&[])).sees(observer.name, 1, offer(&[STEADY]));
            }
            self
        }

        fn found(&self) -> Vec<(Harm, Standing)> {
            judge(&self.0).findings.iter().map(|finding| (finding.harm, finding.standing)).collect()
        }

        #[track_caller]
        fn violates(self, harms: &[Harm]) {
            assert_eq!(self.found(), Vec::from_iter(harms.iter().map(|harm| (*harm, Standing::Violation))));
            assert_eq!(judge(&self.complete().0).passed(), harms.is_empty());
        }

        #[track_caller]
        fn holds(self) {
            self.violates(&[]);
        }

        #[track_caller]
        fn counts(self, harm: Harm, reason: &'static str) {
            assert_eq!(self.found(), [(harm, Standing::Counted(reason))]);
            assert!(judge(&self.complete().0).passed());
        }
    }

    /// A live instance leaves, and is back at once.
    fn loss(scene: &str, nodes: &[usize], kind: &str, state: State) -> Case {
        case(scene, nodes).offered(kind, 0).becomes(state, 110).becomes(State::Offered, 110)
    }

    #[test]
    fn p20_begins_with_the_first_answer() {
        let removed = || loss("cut-from-all", &[0], "Python SDK, one address", State::Removed);
        removed().knew_one_node_until(0, 131).counts(Harm::Removed, "the agent's only node had never answered");
        removed().knew_one_node_until(0, 99).violates(&[Harm::Removed]);
        removed().knew_one_node_until(1, 131).violates(&[Harm::Removed]);
        let hidden = loss("cut-from-all", &[0], "Python SDK, one address", State::Hidden);
        hidden.knew_one_node_until(0, 131).violates(&[Harm::Hidden]);
    }

    #[test]
    fn p18_live_instance_is_neither_hidden_nor_removed() {
        loss("kill", &[0], "JWT", State::Removed).violates(&[Harm::Removed]);
        loss("kill", &[0], "Consul TTL", State::Expired).violates(&[Harm::Removed]);
        loss("kill", &[0], "renews", State::Degraded).violates(&[Harm::Hidden]);
        loss("kill", &[0], "JWT", State::Removed).stalls(100..104).counts(Harm::Removed, "the drill was starved");
        loss("kill", &[0], "JWT", State::Removed).stalls(50..60).violates(&[Harm::Removed]);
        loss("checks-off", &[], "Consul HTTP", State::Hidden).counts(Harm::Hidden, "checks are off");
        loss("checks-off", &[], "sync files", State::Hidden).violates(&[Harm::Hidden]);
        loss("kill+cut-from-instances", &[0, 1], "JWT", State::Removed).counts(Harm::Removed, "two faulty nodes");
        loss("kill+cut-from-instances", &[0], "JWT", State::Removed).violates(&[Harm::Removed]);
        let new = || case("cut-from-peers", &[0]).stale(&[0]).offered("JWT", 101);
        new().sees("command line", 116, offer(&[STEADY])).holds();
        new().sees("command line", 117, offer(&[STEADY])).violates(&[Harm::Hidden]);
    }

    #[test]
    fn p5_outage_removes_no_live_instance() {
        for scene in ["kill-all", "no-quorum", "kill+freeze-leader", "issuer-down+kill-all"] {
            loss(scene, ALL, "fixed period", State::Removed).stale(ALL).violates(&[Harm::Removed]);
        }
    }

    #[test]
    fn p4_dead_instance_leaves_in_time() {
        let leaves = |scene, kind, at| case(scene, &[0]).offered(kind, 0).dies(101).becomes(State::Removed, at);
        let late = &[Harm::DeadOffered, Harm::DeadListed];
        leaves("kill", "sync files", 124).holds();
        leaves("kill", "sync files", 125).violates(late);
        leaves("kill", "sync files", 125).stalls(110..112).holds();
        leaves("freeze", "JWT", 125).violates(late);
        leaves("freeze", "JWT", 116).becomes(State::Offered, 130).becomes(State::Removed, 145).holds();
        leaves("kill", "JWT", 116).becomes(State::Offered, 130).becomes(State::Removed, 145).violates(late);
        leaves("no-quorum", "JWT", 153).stale(ALL).holds();
        leaves("no-quorum", "JWT", 154).stale(ALL).violates(late);
        leaves("kill", "MCP by address", 177).holds();
        leaves("kill", "MCP by address", 178).violates(&[Harm::DeadOffered]);
        leaves("protection", "JWT", 153).holds();
        leaves("checks-off", "renews", 153).holds();
        leaves("checks-off", "JWT", 153).violates(late);
        case("kill", &[0])
            .offered("Consul HTTP", 0)
            .dies(101)
            .becomes(State::Hidden, 105)
            .violates(&[Harm::DeadListed]);
    }

    /// The restarts are too short for a gap between pulses.
    #[test]
    fn p4_lease_waits_for_a_check_that_has_moved() {
        let leaves = |kind, died, at| {
            let mut case = case("issuer-down+rolling-restart", ALL);
            case.0.plays[0].inner_span = Some(ms(103..106));
            case.0.plays.push(Play { span: ms(135..150), ..self::case("kill", &[0]).0.plays.remove(0) });
            case.offered(kind, 0).dies(died).becomes(State::Removed, at)
        };
        let late = &[Harm::DeadOffered, Harm::DeadListed];
        leaves("renews", 100, 129).holds();
        leaves("renews", 100, 130).violates(late);
        leaves("renews", 50, 74).violates(late);
        leaves("JWT", 100, 124).violates(late);
    }

    fn outdated(observer: &str, at: i64) -> Case {
        let case = case("cut-from-peers", &[0]).offered("JWT", 0).dies(90).becomes(State::Removed, 101);
        case.sees(observer, at, offer(&[STEADY, SUBJECT]))
    }

    #[test]
    fn p19_caller_follows_the_cluster() {
        outdated("Rust directory", 116).stale(&[0]).holds();
        outdated("Rust directory", 117).stale(&[0]).violates(&[Harm::Outdated]);
        outdated("Rust directory", 117).stalls(105..107).holds();
        outdated("Rust directory", 145).stale(ALL).holds();
        outdated("Rust directory", 146).stale(ALL).violates(&[Harm::Outdated]);
        outdated("DNS", 117).stale(&[0]).counts(Harm::Outdated, "another's client at a stale node");
        outdated("DNS", 146).stale(&[0]).violates(&[Harm::Outdated]);
        outdated("DNS", 117).violates(&[Harm::Outdated]);
    }

    #[test]
    fn p19_caller_says_that_all_nodes_are_stale() {
        let says = |stale, at| {
            case("no-quorum", &[0, 1]).sees("command line", at, Offer { says_stale: Some(stale), ..offer(&[STEADY]) })
        };
        says(false, 116).stale(ALL).violates(&[Harm::NoWarning]);
        says(false, 115).stale(ALL).holds();
        says(false, 116).stale(&[0]).holds();
        says(true, 116).stale(ALL).holds();
    }

    #[test]
    fn p14_stale_node_denies_no_service() {
        let stale = || case("kill+cut-from-peers", &[0, 1]).stale(ALL);
        stale().sees("DNS", 120, offer(&[])).violates(&[Harm::Denied]);
        stale().looks("DNS", 120..121, Err("refused".to_owned())).holds();
    }

    #[test]
    fn stale_node_ends_its_streams() {
        let stream = |node, opened: i64, at| {
            let offer = Offer { stream: Some((node, opened * 1_000)), ..offer(&[STEADY]) };
            case("cut-from-peers", &[0]).stale(&[0]).sees("xDS", at, offer)
        };
        stream(0, 50, 129).violates(&[Harm::StreamKept]);
        stream(0, 50, 115).holds();
        stream(0, 115, 129).holds();
        stream(1, 50, 129).holds();
    }

    #[test]
    fn lookups_continue_while_a_node_answers() {
        let fails = |times| case("no-quorum", &[0, 1]).looks("HTTP behind HAProxy", times, Err("503".to_owned()));
        fails(100..130).stale(ALL).violates(&[Harm::NoAnswer]);
        fails(100..110).holds();
        let mut all_down = fails(100..130);
        all_down.0.pulses.iter_mut().for_each(|pulses| drop(pulses.drain(100..130)));
        all_down.holds();
    }

    #[test]
    fn failed_calls_are_counted_and_too_many_fail_the_run() {
        let mut record = case("kill", &[0]).complete().0;
        record.calls.push(Call { ended: 110_000, failure: Some("ReadTimeout".into()) });
        assert_eq!(judge(&record).failures, ["at most half of the calls succeeded during kill at node 1"]);
        record.calls.push(Call { ended: 111_000, failure: None });
        assert!(judge(&record).passed() && judge(&record).to_string().contains("| 1 of 3 |"));
    }

    #[test]
    fn p18_checks_have_no_excuse() {
        for kind in ["Consul HTTP", "renews", "MCP by address"] {
            loss("cut-from-instances", &[0], kind, State::Hidden).violates(&[Harm::Hidden]);
            loss("checks-off", &[], kind, State::Removed).violates(&[Harm::Removed]);
        }
    }

    #[test]
    fn idle_kind_or_observer_fails_the_run() {
        let mut record = case("kill", &[0]).complete().0;
        record.instances.retain(|_, instance| instance.kind.name != "JWT");
        record.callers.retain(|caller| caller.observer.name != "xDS");
        assert_eq!(judge(&record).failures, ["no instance of JWT came and went", "xDS saw no change"]);
        assert!(!judge(&record).passed());
    }

    #[test]
    fn long_outage_by_one_faulty_node_fails_the_run() {
        let mut record = case("kill", &[0]).stale(ALL).complete().0;
        record.plays[0].nodes = [0].into();
        assert_eq!(judge(&record).failures, ["kill at node 1 left the cluster without a leader for 15 s"]);
    }

    #[test]
    fn verdict_has_figures_and_violations() {
        let text =
            judge(&outdated("command line", 120).offered("Eureka", 0).becomes(State::Removed, 110).0).to_string();
        assert!(text.contains("| cut-from-peers | 1 | 0 | 1 | 0 | 30 | 19 | 0 |"), "{text}");
        assert!(
            text.contains(
                "01:50 cut-from-peers at node 1: the cluster removed a live instance (P5, P18): Eureka [2]"
            ),
            "{text}"
        );
    }

    #[test]
    fn full_run_plays_every_fault_and_then_pairs() {
        assert!(Fault::ALL.iter().all(|storm| FAULTS.iter().any(|fault| fault.storm() == Some(*storm))));
        let time = Duration::from_secs(30 * 60);
        let scene = |number, elapsed| Plan::For(time).scene(1, number, elapsed).map(|scene| scene.to_string());
        let required: Vec<String> = (0..).map_while(|number| scene(number, time)).collect();
        assert!(FAULTS.iter().all(|fault| required.iter().any(|scene| scene == fault.name)));
        assert!(scene(required.len(), time / 2).unwrap().contains('+'));
        for text in ["", "kil", "kill+kill", "kill+kill-all", "one-way+cut-from-peers"] {
            assert!(text.parse::<Scene>().is_err(), "{text}");
        }
    }
}
