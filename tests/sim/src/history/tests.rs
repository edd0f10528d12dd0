//! The checks accept every history that can be true, and reject every planted error. The histories are written by
//! hand, or come from a simulated register.

use super::*;
use crate::random::Random;

const W: fn(u64) -> Request = |value| Request::Write { value };
const DONE: fn(u64) -> Reply = |revision| Reply::Done { revision };
const SHOWN: fn(u64, u64) -> Reply = |revision, value| Reply::Shown(Some((revision, value)));
const NOTHING: Reply = Reply::Shown(None);

/// When the client sent the request, when it got the reply, the request, and the reply.
type Exchange = (u64, u64, Request, Reply);

fn calls(exchanges: &[Exchange]) -> Vec<Call> {
    exchanges
        .iter()
        .map(|(sent_us, answered_us, request, reply)| Call {
            key: 7,
            sent_us: *sent_us,
            answered_us: *answered_us,
            request: *request,
            reply: *reply,
        })
        .collect()
}

/// The violations. Empty if an order explains all replies.
fn found(exchanges: &[Exchange]) -> String {
    let report = check(&calls(exchanges), STEPS_MAX);
    assert!(report.undecided.is_empty(), "{report:?}");
    report.faults.join("\n")
}

#[test]
fn p8_possible_answers_are_explained() {
    let true_ones: &[&[Exchange]] = &[
        &[],
        &[(0, 9, Request::Read, NOTHING), (10, 20, W(1), DONE(1)), (21, 30, Request::Read, SHOWN(1, 1))],
        // Two concurrent writes. Each may have been the first.
        &[(0, 9, W(1), DONE(2)), (0, 9, W(2), DONE(1)), (10, 20, Request::Read, SHOWN(2, 1))],
        // A read that overlaps a write may show either value.
        &[(0, 90, W(1), DONE(1)), (10, 20, Request::Read, SHOWN(1, 1)), (5, 9, Request::Read, NOTHING)],
        // A write with an unknown outcome may take effect at once, much later, or never.
        &[(0, 9, W(1), Reply::Unknown), (10, 20, Request::Read, SHOWN(1, 1))],
        &[(0, 9, W(1), Reply::Unknown), (10, 20, Request::Read, NOTHING), (30, 40, Request::Read, SHOWN(1, 1))],
        &[(0, 9, W(1), Reply::Unknown), (10, 20, Request::Read, NOTHING)],
        // The write must have taken effect, and so must the removal.
        &[
            (0, 9, W(1), Reply::Unknown),
            (10, 20, Request::Create { value: 2 }, Reply::Refused),
            (30, 40, Request::Read, NOTHING),
            (0, 5, Request::Remove, Reply::Unknown),
        ],
        // A removal and a creation, both with unknown outcomes, between two replies.
        &[
            (0, 9, W(1), DONE(1)),
            (10, 11, Request::Remove, Reply::Unknown),
            (12, 13, Request::Create { value: 2 }, Reply::Unknown),
            (20, 30, Request::Read, SHOWN(1, 1)),
            (40, 50, Request::Read, SHOWN(3, 2)),
        ],
        &[
            (0, 9, W(1), DONE(1)),
            (10, 20, Request::Replace { value: 2, expected: 1 }, DONE(2)),
            (21, 30, Request::Replace { value: 3, expected: 1 }, Reply::Refused),
        ],
        &[(0, 9, W(1), Reply::NotApplied), (10, 20, Request::Remove, Reply::Refused)],
    ];
    for exchanges in true_ones {
        assert_eq!(found(exchanges), "", "{exchanges:?}");
    }
}

#[test]
fn p1_p8_every_planted_lie_is_found() {
    let lies: &[(&str, &[Exchange])] = &[
        ("a stale read", &[(0, 9, W(1), DONE(1)), (10, 20, W(2), DONE(2)), (21, 30, Request::Read, SHOWN(1, 1))]),
        (
            "a read that goes back",
            &[(0, 90, W(1), DONE(1)), (5, 9, Request::Read, SHOWN(1, 1)), (10, 20, Request::Read, NOTHING)],
        ),
        ("a lost write", &[(0, 9, W(1), DONE(1)), (10, 20, Request::Read, NOTHING)]),
        (
            "a refused write that took effect",
            &[(0, 9, Request::Create { value: 1 }, Reply::Refused), (10, 20, Request::Read, SHOWN(1, 1))],
        ),
        (
            "a write that took effect, but was reported as not applied",
            &[(0, 9, W(1), Reply::NotApplied), (10, 20, Request::Read, SHOWN(1, 1))],
        ),
        ("a value that no client wrote", &[(0, 9, Request::Read, SHOWN(1, 1))]),
        (
            "applied twice, under one revision",
            &[
                (0, 9, W(1), DONE(1)),
                (10, 20, W(2), DONE(2)),
                (21, 30, Request::Read, SHOWN(2, 2)),
                (31, 40, Request::Read, SHOWN(1, 1)),
            ],
        ),
        ("applied twice, under two revisions", &[(0, 9, W(1), DONE(1)), (10, 20, Request::Read, SHOWN(3, 1))]),
        (
            "a write with an unknown outcome that was applied twice",
            &[
                (0, 9, W(1), Reply::Unknown),
                (10, 20, Request::Read, SHOWN(1, 1)),
                (21, 30, W(2), DONE(2)),
                (31, 40, Request::Read, SHOWN(1, 1)),
            ],
        ),
        (
            "a removal with an unknown outcome that was applied twice",
            &[
                (0, 9, W(1), DONE(1)),
                (10, 20, Request::Remove, Reply::Unknown),
                (21, 30, Request::Read, NOTHING),
                (31, 40, W(2), DONE(3)),
                (41, 50, Request::Read, NOTHING),
            ],
        ),
        (
            "a condition that was false",
            &[
                (0, 9, W(1), DONE(1)),
                (10, 20, W(2), DONE(2)),
                (21, 30, Request::Replace { value: 3, expected: 1 }, DONE(3)),
            ],
        ),
        (
            "two creations",
            &[(0, 9, Request::Create { value: 1 }, DONE(1)), (10, 20, Request::Create { value: 2 }, DONE(2))],
        ),
        ("a removal of nothing", &[(0, 9, Request::Remove, DONE(1))]),
        ("a refusal without a reason", &[(0, 9, Request::Create { value: 1 }, Reply::Refused)]),
        ("revisions that go back", &[(0, 9, W(1), DONE(5)), (10, 20, W(2), DONE(3))]),
        ("one revision for two values", &[(0, 9, W(1), DONE(5)), (10, 20, W(2), DONE(5))]),
    ];
    for (lie, exchanges) in lies {
        assert_ne!(found(exchanges), "", "{lie} is accepted");
    }
}

/// The calls of clients to a correct register. Some replies are lost, and some calls take effect late.
fn simulate_register(seed: u64, count: u64) -> Vec<Call> {
    let mut random = Random::new(seed);
    let mut calls: Vec<(u64, Call)> = Vec::new();
    for number in 1..=count {
        let sent_us = number * 10 + random.below(10);
        let unknown = random.permille(350);
        let effect_us =
            sent_us + 1 + if unknown && random.permille(300) { random.below(3_000) } else { random.below(40) };
        let answered_us = if unknown { sent_us + 40 } else { effect_us + 1 + random.below(20) };
        let request = match random.below(10) {
            0..=1 => W(number),
            2 => Request::Create { value: number },
            3..=4 => Request::Replace { value: number, expected: 0 },
            5 => Request::Remove,
            _ => Request::Read,
        };
        let reply = if unknown { Reply::Unknown } else { NOTHING };
        calls.push((effect_us, Call { key: 7, sent_us, answered_us, request, reply }));
    }
    calls.sort_by_key(|(effect_us, _)| *effect_us);
    let (mut revision, mut stored): (u64, Option<(u64, u64)>) = (0, None);
    // The last revision in a reply. Conditional writes use it.
    let mut known = 0;
    for (_, call) in &mut calls {
        let never = call.reply == Reply::Unknown && random.permille(500);
        if let Request::Replace { expected, .. } = &mut call.request {
            *expected = known;
        }
        let reply = match call.request {
            Request::Read => Reply::Shown(stored),
            Request::Remove if stored.is_none() => Reply::Refused,
            Request::Create { .. } if stored.is_some() => Reply::Refused,
            Request::Replace { expected, .. } if stored.is_none_or(|(of, _)| of != expected) => Reply::Refused,
            request => {
                if !never {
                    revision += 1;
                    stored = request.value().map(|value| (revision, value));
                }
                Reply::Done { revision }
            }
        };
        if call.reply != Reply::Unknown {
            call.reply = reply;
            known = match (call.request.value(), reply) {
                (Some(_), Reply::Done { revision }) | (None, Reply::Shown(Some((revision, _)))) => revision,
                _ => known,
            };
        }
    }
    calls.into_iter().map(|(_, call)| call).collect()
}

#[test]
fn p8_a_register_that_is_right_is_believed_whatever_answers_are_lost() {
    let mut unknown = 0;
    for seed in 0..300 {
        let calls = simulate_register(seed, 300);
        unknown += calls.iter().filter(|call| call.reply == Reply::Unknown).count();
        let report = check(&calls, STEPS_MAX);
        assert_eq!((report.faults, report.undecided), (vec![], vec![]), "seed {seed}");
        assert!(report.steps < 50 * 300, "seed {seed}: {} places were tried for 300 calls", report.steps);
    }
    assert!(unknown > 300 * 80, "{unknown}");
}

/// A late read returns what an early one returned, although it has been replaced since.
#[test]
fn p8_stale_reads_are_found() {
    let (mut tried, mut found) = (0, 0);
    for seed in 0..300 {
        let mut calls = simulate_register(seed, 120);
        let shown: Vec<usize> =
            (0..calls.len()).filter(|at| matches!(calls[*at].reply, Reply::Shown(Some(_)))).collect();
        let Some((first, last)) = shown.first().zip(shown.last()) else { continue };
        if calls[*first].reply == calls[*last].reply || calls[*first].answered_us + 200 > calls[*last].sent_us {
            continue;
        }
        tried += 1;
        calls[*last].reply = calls[*first].reply;
        let report = check(&calls, STEPS_MAX);
        assert!(report.undecided.is_empty(), "seed {seed}: {report:?}");
        found += usize::from(!report.faults.is_empty());
    }
    assert!(tried > 100, "{tried}");
    // The old value may still be current if no reply proves that it was replaced.
    assert!(found * 10 > tried * 9, "{found} of {tried}");
}

#[test]
fn violation_names_the_unexplained_answer() {
    let exchanges = found(&[(0, 9, W(1), DONE(1)), (10, 20, W(2), DONE(2)), (21, 30, Request::Read, SHOWN(1, 1))]);
    assert!(exchanges.starts_with("P8: i-7: no order explains all replies"), "{exchanges}");
    assert!(exchanges.contains("[21..30] Read got Shown(Some((1, 1)))"), "{exchanges}");
}

#[test]
fn search_reports_undecided_instances() {
    let report = check(&simulate_register(1, 300), 10);
    assert_eq!((report.faults, report.undecided), (vec![], vec![7]));
}

#[test]
fn p3_p5_a_lease_that_ends_too_early_is_found() {
    let leases = |told_ms: u64, still_ms: Option<(u64, u64)>| {
        let mut leases = Leases::default();
        leases.record_renewal((1, 5), 1_000_000, 500_000);
        leases.record_renewal((1, 5), 1_000_000, 400_000);
        leases.record_end((1, 5), told_ms * 1_000);
        // No renewal of this lease was recorded.
        leases.record_end((2, 6), 1);
        if let Some((from, until)) = still_ms {
            leases.record_outage(from * 1_000, until * 1_000, 400_000);
        }
        leases.faults().join("\n")
    };
    assert_eq!(leases(1_500, None), "");
    assert_eq!(leases(1_499, None), "P3: i-1: lease 5 ended 1 ms before its time");
    // An outage of 500 ms counts as 100 ms, and only within the lease's time.
    assert_eq!(leases(1_600, Some((800, 1_300))), "");
    assert!(leases(1_599, Some((800, 1_300))).starts_with("P5: i-1: lease 5 ran out"), "P5");
    assert_eq!(leases(1_500, Some((0, 500))), "");
}

/// Tries every order that the times allow.
fn is_explained_by_brute_force(left: &[Call], stored: Option<(u64, u64)>, revision: u64) -> bool {
    let answered = |call: &&Call| !matches!(call.reply, Reply::Unknown | Reply::NotApplied);
    let Some(until) = left.iter().filter(answered).map(|call| call.answered_us).min() else { return true };
    (0..left.len()).filter(|at| left[*at].sent_us <= until && left[*at].reply != Reply::NotApplied).any(|at| {
        let mut rest = left.to_vec();
        let call = rest.remove(at);
        let holds = match call.request {
            Request::Read => {
                return call.reply == Reply::Shown(stored) && is_explained_by_brute_force(&rest, stored, revision);
            }
            Request::Write { .. } => true,
            Request::Create { .. } => stored.is_none(),
            Request::Replace { expected, .. } => stored.is_some_and(|(of, _)| of == expected),
            Request::Remove => stored.is_some(),
        };
        let becomes = |of: u64| {
            of > revision && is_explained_by_brute_force(&rest, call.request.value().map(|value| (of, value)), of)
        };
        match (call.reply, holds) {
            (Reply::Done { revision: of }, true) => becomes(of),
            // The revision of a write with an unknown outcome is the one in a reply, or any later one.
            (Reply::Unknown, true) => {
                let shown = left.iter().find_map(|other| match other.reply {
                    Reply::Shown(Some((of, value))) if Some(value) == call.request.value() => Some(of),
                    _ => None,
                });
                becomes(shown.unwrap_or(revision + 1))
            }
            (Reply::Refused, false) => is_explained_by_brute_force(&rest, stored, revision),
            _ => false,
        }
    })
}

#[test]
fn p8_small_histories_are_judged_as_by_trying_every_order() {
    let (mut explained, mut lies) = (0, 0);
    for seed in 0..60_000 {
        let mut random = Random::new(seed);
        let count = random.between(3, 6);
        let mut calls = Vec::new();
        for number in 1..=count {
            let sent_us = random.below(30);
            let request = match random.below(8) {
                0..=2 => W(number),
                3 => Request::Create { value: number },
                4 => Request::Replace { value: number, expected: 100 * random.between(1, count) },
                5 => Request::Remove,
                _ => Request::Read,
            };
            // A value's revision is a hundred times the value, so that different orders allow different replies.
            let value = random.between(1, count);
            let reply = match (random.below(10), request) {
                (0..=3, Request::Read) => SHOWN(100 * value, value),
                (_, Request::Read) => NOTHING,
                (0..=4, _) => Reply::Unknown,
                (5, _) if !matches!(request, Request::Write { .. }) => Reply::Refused,
                (6, _) => Reply::NotApplied,
                _ => DONE(100 * number),
            };
            calls.push(Call { key: 7, sent_us, answered_us: sent_us + random.between(1, 20), request, reply });
        }
        let report = check(&calls, STEPS_MAX);
        let believed = report.faults.is_empty();
        let written = |value: u64| {
            calls.iter().any(|call| {
                call.request.value() == Some(value) && !matches!(call.reply, Reply::Refused | Reply::NotApplied)
            })
        };
        let from_somewhere =
            calls.iter().all(|call| !matches!(call.reply, Reply::Shown(Some((_, value))) if !written(value)));
        assert_eq!(
            believed,
            from_somewhere && is_explained_by_brute_force(&calls, None, 0),
            "seed {seed}: {calls:#?}\n{report:?}"
        );
        *(if believed { &mut explained } else { &mut lies }) += 1;
    }
    assert!(explained > 3_000 && lies > 3_000, "{explained} explained, {lies} lies");
}
