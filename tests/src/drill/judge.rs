//! The judge: a pure function from the record of a drill to its verdict.

use std::collections::BTreeMap;

use super::faults::{Effect, Target};
use super::kinds::Checker;
use super::record::{Caller, Instance, Look, Ms, NODES, Offer, Play, Port, Record, Span, State};
use super::verdict::{Figures, Finding, Harm, Standing, Verdict, heading};
use super::{KINDS, OBSERVERS};

/// P19: how long a caller may differ from the cluster. It may also be without an answer or a warning for so long.
pub(super) const LAG_MS_MAX: Ms = 15_000;

/// A node ends its streams after 10 s without a leader, each at a random time.
const STREAM_MS_MAX: Ms = 25_000;

/// P4's second, the grace periods of some elections, and a heartbeat that was under way.
const EXPIRY_SLACK_MS: Ms = 8_000;

/// A caller can hear of a change before the drill does.
const EARLY_MS: Ms = 3_000;

/// A longer gap between pulses counts. It is below P5's 3 s, so the judge misses no outage that extends leases.
const GAP_MS: Ms = 2_000;

/// The drill's own backends and agents are to blame if they stood still for so long within the longest TTL.
const STARVED_MS: Ms = 3_000;
const STARVED_WITHIN_MS: Ms = 30_000;

pub fn judge(record: &Record) -> Verdict<'_> {
    let contacts = |node: usize| record.pulses[node].iter().map(|pulse| pulse.at - pulse.staleness_ms);
    let spans = |it: &Instance| [State::Offered, State::Degraded].map(|worst| it.spans(worst, record.end));
    let judge = Judge {
        record,
        outages: gaps((0..NODES).flat_map(contacts), record.end),
        stale: std::array::from_fn(|node| gaps(contacts(node), record.end)),
        silent: record.pulses.each_ref().map(|pulses| gaps(pulses.iter().map(|pulse| pulse.at), record.end)),
        stalls: merged(record.stalls.clone()),
        offered: record.instances.iter().map(|(port, instance)| (*port, spans(instance))).collect(),
    };
    let mut verdict = Verdict {
        record,
        findings: Vec::new(),
        figures: vec![Figures::default(); record.plays.len()],
        failures: [record.failures.clone(), unproved(record)].concat(),
        stalled_ms: overlap(&judge.stalls, &(0..record.end)),
    };
    if record.plays.is_empty() {
        verdict.failures.push("no fault was played".to_owned());
        return verdict;
    }
    // Outages excuse much, so one faulty node must not cause a long one.
    for play in record.plays.iter().filter(|play| play.nodes.len() <= 1) {
        if overlap(&judge.outages, &play.span) - overlap(&judge.stalls, &play.span) > LAG_MS_MAX {
            verdict.failures.push(format!("{} left the cluster without a leader for 15 s", heading(play)));
        }
    }
    for (port, instance) in &record.instances {
        judge.live_instance(*port, instance, &mut verdict);
        judge.dead_instance(*port, instance, &mut verdict);
    }
    for caller in &record.callers {
        judge.failed_lookups(caller, &mut verdict);
        for look in caller.looks.iter().filter(|look| look.span.end < record.end) {
            let Ok(offer) = &look.answer else { continue };
            judge.instances_in(caller, look, offer, &mut verdict);
            judge.staleness_of(caller, look, offer, &mut verdict);
        }
    }
    for call in &record.calls {
        let figures = &mut verdict.figures[judge.play_at(call.ended)];
        figures.calls += 1;
        figures.failed_calls += usize::from(call.failure.is_some());
    }
    // Most instances live throughout, so no fault of the registry may stop the calls.
    for (play, _) in record.plays.iter().zip(&verdict.figures).filter(|(_, it)| 2 * it.failed_calls >= it.calls) {
        verdict.failures.push(format!("at most half of the calls succeeded during {}", heading(play)));
    }
    verdict.findings.sort_by_key(|finding| finding.at);
    verdict
}

/// The kinds and observers about which the run proves nothing.
pub(super) fn unproved(record: &Record) -> Vec<String> {
    let came_and_went = |it: &Instance| {
        it.died.is_some()
            && it.state() > State::Degraded
            && it.states.iter().any(|(_, state)| *state == State::Offered)
    };
    let kinds = KINDS
        .iter()
        .filter(|kind| !record.instances.values().any(|it| it.kind.name == kind.name && came_and_went(it)));
    let observers = OBSERVERS.iter().filter(|observer| {
        let callers = record.callers.iter().filter(|caller| caller.observer.name == observer.name);
        let mut offers = callers.flat_map(|caller| &caller.looks).flat_map(|look| &look.answer);
        offers.next().is_none_or(|first| offers.all(|offer| offer.ports == first.ports))
    });
    let kinds = kinds.map(|kind| format!("no instance of {} came and went", kind.name));
    kinds.chain(observers.map(|observer| format!("{} saw no change", observer.name))).collect()
}

struct Judge<'a> {
    record: &'a Record,
    /// When no node had a leader.
    outages: Vec<Span>,
    /// For each node, when it had no leader, and when it answered no lookups.
    stale: [Vec<Span>; NODES],
    silent: [Vec<Span>; NODES],
    stalls: Vec<Span>,
    /// When every protocol had to offer an instance, and when some protocol could.
    offered: BTreeMap<Port, [Vec<Span>; 2]>,
}

impl Judge<'_> {
    /// P5 and P18: the cluster neither hides nor removes a live instance, however briefly.
    fn live_instance(&self, port: Port, instance: &Instance, verdict: &mut Verdict) {
        for (&(_, before), &(at, after)) in instance.states.iter().zip(instance.states.iter().skip(1)) {
            let harm = match after {
                _ if instance.died.is_some_and(|died| died <= at) => return,
                State::Expired | State::Removed if before < State::Expired => Harm::Removed,
                State::Degraded | State::Hidden if before == State::Offered => Harm::Hidden,
                _ => continue,
            };
            verdict.findings.push(self.finding(at, harm, Some(port), None));
        }
    }

    /// P4: the cluster stops offering a dead instance in time, and then removes it.
    fn dead_instance(&self, port: Port, instance: &Instance, verdict: &mut Verdict) {
        for (since, worst, allowed_ms, harm) in [
            (instance.died, State::Degraded, instance.kind.offered_ms_max, Harm::DeadOffered),
            (instance.gone, State::Expired, instance.kind.listed_ms_max, Harm::DeadListed),
        ] {
            let (Some(since), Some(last)) = (since, instance.spans(worst, self.record.end).pop()) else { continue };
            let deadline = self.deadline(instance, since, allowed_ms + EXPIRY_SLACK_MS, &last);
            if last.end > deadline {
                verdict.findings.push(self.finding(deadline.max(last.start), harm, Some(port), None));
            }
            if harm == Harm::DeadOffered {
                verdict.figures[self.play_at(last.end)].note(last.end - since, 0, false);
            }
        }
    }

    /// The allowed time begins again after each span in which the cluster could not know, or was told to wait.
    /// `last` is when the cluster last had the instance.
    fn deadline(&self, instance: &Instance, since: Ms, allowed_ms: Ms, last: &Span) -> Ms {
        let mut pauses = self.outages.clone();
        if instance.kind.checker == Checker::Nodes {
            // A check can move whenever a node leaves or returns, and then counts its failures from zero.
            let faults = self.record.plays.iter().flat_map(Play::spans_at_nodes);
            let moves = self.stale.iter().flatten().chain(faults).flat_map(|span| [span.start, span.end]);
            pauses.extend(moves.map(|at| at..at));
        }
        for Play { scene, span, .. } in &self.record.plays {
            if scene.has(Effect::Protects)
                || (scene.has(Effect::StopsChecks) && instance.kind.checker == Checker::Nodes)
            {
                pauses.push(span.clone());
            }
            if (scene.has(Effect::HoldsRequests) || scene.has(Effect::CutsPeers))
                && (span.start - GAP_MS..span.end).contains(&since)
            {
                // A late request renews the lease, or brings the instance back. TCP doubles its pauses meanwhile.
                let start = if last.start > since { since } else { span.end };
                pauses.push(start..span.end + (span.end - span.start));
            }
        }
        let mut deadline = since + allowed_ms;
        for pause in merged(pauses) {
            if pause.start < deadline {
                deadline = deadline.max(pause.end + allowed_ms);
            }
        }
        deadline + overlap(&self.stalls, &(since..deadline))
    }

    /// P14, P18 and P19: a caller offers what the cluster offers.
    fn instances_in(&self, caller: &Caller, look: &Look, offer: &Offer, verdict: &mut Verdict) {
        let (asked, answered) = (look.span.start, look.span.end + EARLY_MS);
        for ((port, instance), [must, may]) in self.record.instances.iter().zip(self.offered.values()) {
            let (harm, since) = if offer.ports.contains(port) {
                let Some(last) = may.iter().rfind(|span| span.start <= answered) else { continue };
                if let Some(died) = instance.died {
                    verdict.figures[self.play_at(asked)].note(
                        asked - died,
                        asked - last.end.max(died),
                        caller.observer.is_ours,
                    );
                }
                (Harm::Outdated, last.end)
            } else {
                let span = covering(must, &(asked..answered)).filter(|_| instance.service == look.service);
                let Some(span) = span else { continue };
                if offer.ports.is_empty() && asked - span.start > LAG_MS_MAX {
                    return verdict.findings.push(self.finding(asked, Harm::Denied, None, Some(caller)));
                }
                if instance.died.is_some_and(|died| died <= answered) {
                    continue;
                }
                (Harm::Hidden, span.start)
            };
            // Without a leader, a caller has no better node to go to. But it must keep what it could know before.
            let lag = since..asked;
            let parts = self.outages.iter().filter(|outage| outage.end > since && outage.start < asked);
            let (starts, ends) =
                ([since].into_iter().chain(parts.clone().map(|it| it.end)), parts.map(|it| it.start).chain([asked]));
            if lag.is_empty() || !starts.zip(ends).any(|(start, end)| self.running_ms(start..end) > LAG_MS_MAX) {
                continue;
            }
            let mut finding = self.finding(asked, harm, Some(*port), Some(caller));
            let lately = asked - LAG_MS_MAX..asked;
            if !caller.observer.is_ours
                && self
                    .stale
                    .iter()
                    .any(|stale| overlap(stale, &lately) > 0 && overlap(stale, &(since..since + LAG_MS_MAX)) > 0)
            {
                finding.standing = Standing::Counted("another's client at a stale node");
            }
            verdict.findings.push(finding);
        }
    }

    /// P19: a client of ours says if all nodes are stale. A stale node ends the streams of other clients.
    fn staleness_of(&self, caller: &Caller, look: &Look, offer: &Offer, verdict: &mut Verdict) {
        let asked = look.span.start;
        if offer.says_stale == Some(false)
            && let Some(outage) = covering(&self.outages, &(asked..look.span.end + EARLY_MS))
            && self.running_ms(outage.start..asked) > LAG_MS_MAX
        {
            verdict.findings.push(self.finding(asked, Harm::NoWarning, None, Some(caller)));
        }
        if let Some((node, opened)) = offer.stream
            && let Some(stale) = covering(&self.stale[node], &look.span)
            && opened <= stale.start + GAP_MS
            && self.running_ms(stale.start..asked) - overlap(&self.silent[node], &(stale.start..asked))
                > STREAM_MS_MAX
        {
            verdict.findings.push(self.finding(asked, Harm::StreamKept, None, Some(caller)));
        }
    }

    /// Lookups continue while any node answers them.
    fn failed_lookups(&self, caller: &Caller, verdict: &mut Verdict) {
        for looks in caller.looks.split(|look| look.answer.is_ok()) {
            let [first, .., last] = looks else { continue };
            let span = first.span.start..last.span.end.min(self.record.end);
            if self.silent.iter().any(|silent| self.running_ms(span.clone()) - overlap(silent, &span) > LAG_MS_MAX) {
                let finding = self.finding(span.start + LAG_MS_MAX, Harm::NoAnswer, None, Some(caller));
                verdict.findings.push(Finding { error: last.answer.clone().err(), ..finding });
            }
        }
    }

    fn finding(&self, at: Ms, harm: Harm, port: Option<Port>, caller: Option<&Caller>) -> Finding {
        let (play, observer) = (self.play_at(at), caller.map(|caller| caller.observer.name));
        let Play { scene, nodes, .. } = &self.record.plays[play];
        let kind = port.map(|port| self.record.instances[&port].kind);
        let by_cluster = kind.filter(|_| caller.is_none());
        let is_pair_of_nodes = scene.inner.is_some() && scene.outer.target != Target::NoNode && nodes.len() > 1;
        // P14 always holds, and all that is promised without a quorum does if two nodes are out.
        let still_holds = harm == Harm::Denied
            || (matches!(harm, Harm::Removed | Harm::NoWarning | Harm::NoAnswer)
                && scene.faults().all(|fault| fault.has(Effect::TakesOut)));
        let is_loss = by_cluster.is_some() && matches!(harm, Harm::Hidden | Harm::Removed);
        // Agents also start during a fault, and P20 begins with an agent's first answer.
        let only_node = port.and_then(|port| self.record.instances[&port].knew_one_node_until);
        let knew_only_a_faulty_node = only_node.is_some_and(|(node, until)| until > at && nodes.contains(&node));
        let standing = if (is_pair_of_nodes || scene.has(Effect::LosesPackets)) && !still_holds {
            Standing::Counted("two faulty nodes")
        } else if harm == Harm::Hidden
            && scene.has(Effect::StopsChecks)
            && by_cluster.is_some_and(|kind| kind.checker == Checker::Nodes)
        {
            Standing::Counted("checks are off")
        } else if is_loss && harm == Harm::Removed && knew_only_a_faulty_node {
            Standing::Counted("the agent's only node had never answered")
        } else if is_loss && overlap(&self.stalls, &(at - STARVED_WITHIN_MS..at)) >= STARVED_MS {
            Standing::Counted("the drill was starved")
        } else {
            Standing::Violation
        };
        Finding { at, play, harm, port, kind: kind.map(|kind| kind.name), observer, error: None, standing }
    }

    fn play_at(&self, at: Ms) -> usize {
        self.record.plays.partition_point(|play| play.span.start <= at).saturating_sub(1)
    }

    /// The length of a span, without the drill's stalls.
    fn running_ms(&self, span: Span) -> Ms {
        span.end - span.start - overlap(&self.stalls, &span)
    }
}

fn gaps(times: impl Iterator<Item = Ms>, end: Ms) -> Vec<Span> {
    let mut times: Vec<Ms> = times.map(|time| time.max(0)).chain([0, end]).collect();
    times.sort_unstable();
    times.windows(2).map(|pair| pair[0]..pair[1]).filter(|gap| gap.end - gap.start > GAP_MS).collect()
}

fn merged(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_by_key(|span| span.start);
    spans.dedup_by(|next, kept| {
        let touches = next.start <= kept.end;
        if touches {
            kept.end = kept.end.max(next.end);
        }
        touches
    });
    spans
}

fn overlap(spans: &[Span], with: &Span) -> Ms {
    spans.iter().map(|span| (span.end.min(with.end) - span.start.max(with.start)).max(0)).sum()
}

fn covering<'a>(spans: &'a [Span], inner: &Span) -> Option<&'a Span> {
    spans.iter().find(|span| span.start <= inner.start && inner.end <= span.end)
}
