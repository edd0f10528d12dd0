//! Searches for an order of calls, after Wing and Gong, and remembers visited states, as Lowe does.
//!
//! Three rules keep the search short, although a third of the outcomes is unknown:
//! - Some calls with unknown outcomes do the same, and no reply tells their effects apart. The search only tries the
//!   earliest of them, because it may take effect whenever a later one may.
//! - A call with an unknown outcome is placed right before a reply that it makes possible. If a reply shows the value
//!   that it writes, the call can wait for the first reply that fits. Only a removal may be followed by another such
//!   call, which creates.
//! - A value is not replaced before all replies that show it have been placed.

use std::collections::HashMap;

use super::{Call, Known, Reply, Request};

pub(crate) enum Verdict {
    Explained,
    Undecided,
    Violated(String),
}

/// The current value. All values that appear in no reply are equivalent.
type Stored = Option<u64>;

const UNSEEN: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Put(u64),
    PutIfAbsent(u64),
    /// The expected value is none if no reply tells it. Then it is never current.
    PutIf(u64, Option<u64>),
    Clear,
    Show(Stored),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Done,
    Refused,
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct Step {
    sent_us: u64,
    answered_us: u64,
    operation: Operation,
    outcome: Outcome,
    revision: Option<u64>,
    /// The index of the call in the history.
    call: usize,
    hash: u128,
}

impl Step {
    /// The value after this step. None if the step is not possible now.
    fn apply(&self, stored: Stored) -> Option<Stored> {
        let (holds, after) = match self.operation {
            Operation::Put(value) => (true, Some(value)),
            Operation::PutIfAbsent(value) => (stored.is_none(), Some(value)),
            Operation::PutIf(value, expected) => (expected.is_some() && stored == expected, Some(value)),
            Operation::Clear => (stored.is_some(), None),
            Operation::Show(shown) => return (shown == stored).then_some(stored),
        };
        match (self.outcome, holds) {
            (Outcome::Done | Outcome::Unknown, true) => Some(after),
            (Outcome::Refused, false) => Some(stored),
            // A call with an unknown outcome that changes nothing needs no place.
            _ => None,
        }
    }

    fn written_value(&self) -> Option<u64> {
        match self.operation {
            Operation::Put(value) | Operation::PutIfAbsent(value) | Operation::PutIf(value, _) => Some(value),
            Operation::Clear | Operation::Show(_) => None,
        }
        .filter(|value| *value != UNSEEN)
    }

    /// The group of steps whose effects no reply tells apart.
    fn group(&self) -> Option<usize> {
        match self.operation {
            Operation::PutIfAbsent(UNSEEN) => Some(0),
            Operation::Put(UNSEEN) => Some(1),
            Operation::Clear => Some(2),
            _ => None,
        }
    }

    /// The value that must be current for this reply.
    fn required_value(&self) -> Option<u64> {
        match self.operation {
            Operation::Show(shown) => shown,
            Operation::PutIf(_, expected) if self.outcome == Outcome::Done => expected,
            _ => None,
        }
    }
}

fn step(calls: &[Call], known: &Known, at: usize) -> Option<Step> {
    let Call { sent_us, answered_us, request, reply, .. } = calls[at];
    let outcome = match reply {
        Reply::Done { .. } | Reply::Shown(_) => Outcome::Done,
        Reply::Refused => Outcome::Refused,
        Reply::Unknown => Outcome::Unknown,
        Reply::NotApplied => return None,
    };
    let canonical = |value| if known.revisions.contains_key(&value) { value } else { UNSEEN };
    let operation = match (request, reply) {
        (Request::Write { value }, _) => Operation::Put(canonical(value)),
        (Request::Create { value }, _) => Operation::PutIfAbsent(canonical(value)),
        (Request::Replace { value, expected }, _) => {
            Operation::PutIf(canonical(value), known.values.get(&expected).copied())
        }
        (Request::Remove, _) => Operation::Clear,
        (Request::Read, Reply::Shown(shown)) => Operation::Show(shown.map(|(_, value)| value)),
        // A read without a reply constrains nothing.
        (Request::Read, _) => return None,
    };
    let revision = match (reply, request.value()) {
        (Reply::Done { revision }, _) => Some(revision),
        (Reply::Unknown, Some(value)) => known.revisions.get(&value).copied(),
        _ => None,
    };
    let answered_us = if outcome == Outcome::Unknown { u64::MAX } else { answered_us };
    Some(Step { sent_us, answered_us, operation, outcome, revision, call: at, hash: hash(at as u64) })
}

/// Two rounds of SplitMix64. The sum of these hashes identifies a set of calls.
fn hash(n: u64) -> u128 {
    let mix = |seed: u64| {
        let mut z = n.wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(seed);
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        u128::from(z ^ (z >> 31))
    };
    mix(0x5EED) << 64 | mix(0xBEE5)
}

/// How many calls of each indistinguishable group have been placed.
type UnseenCounts = [u32; 3];

/// A state of the search.
struct Point {
    stored: Stored,
    /// The latest known revision.
    revision: u64,
    /// Identifies the placed calls, except those in `unseen_counts`.
    taken: u128,
    unseen_counts: UnseenCounts,
    /// All answered calls before this index have been placed.
    first: usize,
    /// The next steps to try. The most likely one is last.
    next: Vec<Choice>,
    by: Option<Choice>,
}

#[derive(Clone, Copy)]
enum Choice {
    Answered(usize),
    Unknown(usize),
}

struct Search {
    /// Answered calls, and those with unknown outcomes, both in the order in which they were sent.
    answered: Vec<Step>,
    unknown: Vec<Step>,
    answered_taken: Vec<bool>,
    unknown_taken: Vec<bool>,
    /// The number of remaining replies that need each value.
    due: HashMap<u64, u32>,
    /// Visited states, with the smallest counts of indistinguishable calls.
    visited: HashMap<(u128, Stored), Vec<UnseenCounts>>,
}

pub(crate) fn search(calls: &[Call], known: &Known, steps_max: u64) -> (Verdict, u64) {
    let mut steps: Vec<Step> = (0..calls.len()).filter_map(|at| step(calls, known, at)).collect();
    steps.sort_by_key(|step| (step.sent_us, step.answered_us));
    let (unknown, answered): (Vec<_>, Vec<_>) = steps.into_iter().partition(|step| step.outcome == Outcome::Unknown);
    let (answered_taken, unknown_taken) = (vec![false; answered.len()], vec![false; unknown.len()]);
    let mut due = HashMap::new();
    answered.iter().filter_map(Step::required_value).for_each(|value| *due.entry(value).or_default() += 1);
    Search { answered, unknown, answered_taken, unknown_taken, due, visited: HashMap::new() }.run(calls, steps_max)
}

impl Search {
    fn run(&mut self, calls: &[Call], steps_max: u64) -> (Verdict, u64) {
        let mut begin = Point {
            stored: None,
            revision: 0,
            taken: 0,
            unseen_counts: UnseenCounts::default(),
            first: 0,
            next: Vec::new(),
            by: None,
        };
        begin.next = self.choices(&begin);
        let mut path = vec![begin];
        let (mut steps, mut placed, mut dead_end) = (0, 0, String::new());
        while let Some(point) = path.last_mut() {
            if point.first == self.answered.len() {
                return (Verdict::Explained, steps);
            }
            let Some(choice) = point.next.pop() else {
                if placed < path.len() || dead_end.is_empty() {
                    (placed, dead_end) = (path.len(), self.dead_end(&path, calls));
                }
                if let Some(Point { by: Some(by), .. }) = path.pop() {
                    self.mark(by, false);
                }
                continue;
            };
            steps += 1;
            if steps > steps_max {
                return (Verdict::Undecided, steps);
            }
            let Some(after) = self.after(path.last().expect("the path is not empty"), choice) else { continue };
            path.push(after);
        }
        (Verdict::Violated(dead_end), steps)
    }

    fn step(&self, choice: Choice) -> &Step {
        match choice {
            Choice::Answered(at) => &self.answered[at],
            Choice::Unknown(at) => &self.unknown[at],
        }
    }

    fn mark(&mut self, choice: Choice, taken: bool) {
        match choice {
            Choice::Answered(at) => self.answered_taken[at] = taken,
            Choice::Unknown(at) => self.unknown_taken[at] = taken,
        }
        if let Some(due) = self.step(choice).required_value().and_then(|value| self.due.get_mut(&value)) {
            *due = if taken { *due - 1 } else { *due + 1 };
        }
    }

    /// Takes a step. None if it is not possible or leads to a visited state.
    fn after(&mut self, point: &Point, choice: Choice) -> Option<Point> {
        let step = *self.step(choice);
        let stored = step.apply(point.stored)?;
        if step.revision.is_some_and(|revision| revision <= point.revision) {
            return None;
        }
        if let Some(value) = point.stored.filter(|_| stored != point.stored) {
            let others = self.due.get(&value).map_or(0, |due| due - u32::from(step.required_value() == Some(value)));
            if others > 0 {
                return None;
            }
        }
        let (mut taken, mut unseen_counts) = (point.taken, point.unseen_counts);
        match (choice, step.group()) {
            (Choice::Unknown(_), Some(group)) => unseen_counts[group] += 1,
            _ => taken = taken.wrapping_add(step.hash),
        }
        let before = self.visited.entry((taken, stored)).or_default();
        let no_more =
            |less: &UnseenCounts, more: &UnseenCounts| less.iter().zip(more).all(|(less, more)| less <= more);
        if before.iter().any(|less| no_more(less, &unseen_counts)) {
            return None;
        }
        before.retain(|more| !no_more(&unseen_counts, more));
        before.push(unseen_counts);
        self.mark(choice, true);
        let is_taken = |at: &usize| self.answered_taken.get(*at).copied().unwrap_or(false);
        let first = (point.first..).find(|at| !is_taken(at)).expect("there is an unplaced call");
        let revision = step.revision.unwrap_or(point.revision);
        let mut after = Point { stored, revision, taken, unseen_counts, first, next: Vec::new(), by: Some(choice) };
        after.next = self.choices(&after);
        Some(after)
    }

    /// The possible next steps: calls that were sent before the first remaining reply.
    fn choices(&self, point: &Point) -> Vec<Choice> {
        let mut until = u64::MAX;
        let mut answered = Vec::new();
        for (at, step) in self.answered.iter().enumerate().skip(point.first) {
            if step.sent_us > until {
                break;
            }
            if !self.answered_taken[at] {
                until = until.min(step.answered_us);
                answered.push(at);
            }
        }
        answered.retain(|at| self.answered[*at].sent_us <= until);
        let mut unknown: Vec<(u32, usize)> = Vec::new();
        let mut alike: Vec<Operation> = Vec::new();
        for (at, step) in self.unknown.iter().enumerate().take_while(|(_, step)| step.sent_us <= until) {
            let Some(after) = step.apply(point.stored).filter(|_| !self.unknown_taken[at]) else { continue };
            if step.written_value().is_none() {
                if alike.contains(&step.operation) {
                    continue;
                }
                alike.push(step.operation);
            }
            let due = answered.iter().map(|at| &self.answered[*at]);
            let helped: Vec<&Step> = due.filter(|due| due.apply(after).is_some()).collect();
            let is_named = helped
                .iter()
                .any(|due| due.required_value().is_some() && due.required_value() == step.written_value());
            match (helped.is_empty(), is_named, step.written_value()) {
                (true, ..) if step.operation != Operation::Clear => {}
                (true, ..) => unknown.push((0, at)),
                (false, false, Some(_)) => unknown.push((1, at)),
                // A creation is only possible here.
                (false, false, None) => unknown.push((if step.group() == Some(0) { 3 } else { 2 }, at)),
                (false, true, _) => unknown.push((4, at)),
            }
        }
        // The search tries the last step first.
        unknown.sort_by_key(|(rank, _)| *rank);
        answered.retain(|at| self.answered[*at].apply(point.stored).is_some());
        answered.sort_by_key(|at| std::cmp::Reverse(self.answered[*at].answered_us));
        let unknown = unknown.into_iter().map(|(_, at)| Choice::Unknown(at));
        unknown.chain(answered.into_iter().map(Choice::Answered)).collect()
    }

    /// Explains why the search cannot continue.
    fn dead_end(&self, path: &[Point], calls: &[Call]) -> String {
        const SHOWN: usize = 4;
        let point = path.last().expect("the path has a first state");
        let reply = |step: &Step| format!("\n    {}", calls[step.call]);
        let before = path.iter().rev().filter_map(|point| point.by).take(SHOWN).map(|by| reply(self.step(by)));
        let before: Vec<String> = before.collect();
        let left = (point.first..self.answered.len()).filter(|at| !self.answered_taken[*at]);
        let left: String = left.take(SHOWN).map(|at| reply(&self.answered[at])).collect();
        let stored = match point.stored {
            None => "no value".to_owned(),
            Some(UNSEEN) => "a value that no reply shows".to_owned(),
            Some(value) => format!("value {value}"),
        };
        let before: String = before.into_iter().rev().collect();
        let placed = self.answered_taken.iter().filter(|taken| **taken).count();
        format!(
            "no order explains all replies; the longest covers {placed} of {}, and ends with{before}\n  then the \
             instance has {stored}, which explains none of{left}",
            self.answered.len()
        )
    }
}
