//! What the judge has found, and its text.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::FAULTS;
use super::record::{Ms, Play, Port, Record};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    Hidden,
    Removed,
    DeadOffered,
    DeadListed,
    Outdated,
    NoWarning,
    Denied,
    StreamKept,
    NoAnswer,
}

impl Harm {
    fn text(self) -> &'static str {
        match self {
            Self::Hidden => "hid a live instance (P18)",
            Self::Removed => "removed a live instance (P5, P18)",
            Self::DeadOffered => "offered a dead instance for too long (P4)",
            Self::DeadListed => "did not remove a dead instance in time (P4)",
            Self::Outdated => "offered an instance 15 s after the cluster had stopped (P19)",
            Self::NoWarning => "did not say that all nodes are stale (P19)",
            Self::Denied => "was told that a registered service has no instances (P14)",
            Self::StreamKept => "had a stream that a node without a leader did not end",
            Self::NoAnswer => "failed for 15 s while a node answered lookups",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Violation,
    /// No promise covers it, for this reason.
    Counted(&'static str),
}

#[derive(Debug)]
pub struct Finding {
    pub at: Ms,
    /// An index into [`Record::plays`].
    pub play: usize,
    pub harm: Harm,
    pub port: Option<Port>,
    pub kind: Option<&'static str>,
    /// `None` if the cluster's log shows it.
    pub observer: Option<&'static str>,
    pub error: Option<String>,
    pub standing: Standing,
}

/// The longest times for which a dead instance was offered: since its death, and since the cluster had stopped.
/// And the calls.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Figures {
    dead_ms: Ms,
    beyond_ms: Ms,
    beyond_by_ours_ms: Ms,
    pub(super) calls: usize,
    pub(super) failed_calls: usize,
}

impl Figures {
    pub(super) fn note(&mut self, dead_ms: Ms, beyond_ms: Ms, is_ours: bool) {
        self.dead_ms = self.dead_ms.max(dead_ms);
        let beyond = if is_ours { &mut self.beyond_by_ours_ms } else { &mut self.beyond_ms };
        *beyond = beyond_ms.max(*beyond);
    }
}

#[derive(Debug)]
pub struct Verdict<'a> {
    pub(super) record: &'a Record,
    pub findings: Vec<Finding>,
    /// For each play.
    pub(super) figures: Vec<Figures>,
    /// Why the run fails, apart from violations.
    pub failures: Vec<String>,
    pub(super) stalled_ms: Ms,
}

impl Verdict<'_> {
    pub fn passed(&self) -> bool {
        self.failures.is_empty() && self.findings.iter().all(|finding| finding.standing != Standing::Violation)
    }

    fn table(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "| fault | runs | live hidden | live removed | live missed by a caller | dead offered, s | beyond the cluster, s: our clients | others | failed calls |"
        )?;
        writeln!(f, "|---|--:|--:|--:|--:|--:|--:|--:|--:|")?;
        let row = |play: &Play| if play.scene.inner.is_some() { "pairs" } else { play.scene.outer.name };
        for name in FAULTS.iter().map(|fault| fault.name).chain(["pairs"]) {
            let plays: Vec<usize> =
                (0..self.figures.len()).filter(|play| row(&self.record.plays[*play]) == name).collect();
            let columns = [(Harm::Hidden, false), (Harm::Removed, false), (Harm::Hidden, true)];
            let [hidden, removed, missed] = columns.map(|(harm, by_caller)| {
                let findings = self.findings.iter().filter(|it| it.harm == harm && plays.contains(&it.play));
                let findings = findings.filter(|it| it.observer.is_some() == by_caller);
                findings.map(|it| (it.play, it.port)).collect::<BTreeSet<_>>().len()
            });
            let sum =
                |figure: fn(&Figures) -> usize| plays.iter().map(|play| figure(&self.figures[*play])).sum::<usize>();
            let longest = |figure: fn(&Figures) -> Ms| {
                plays.iter().map(|play| (figure(&self.figures[*play]) + 500) / 1_000).max()
            };
            if let [Some(dead), Some(ours), Some(others)] =
                [longest(|it| it.dead_ms), longest(|it| it.beyond_by_ours_ms), longest(|it| it.beyond_ms)]
            {
                writeln!(
                    f,
                    "| {name} | {} | {hidden} | {removed} | {missed} | {dead} | {ours} | {others} | {} of {} |",
                    plays.len(),
                    sum(|it| it.failed_calls),
                    sum(|it| it.calls)
                )?;
            }
        }
        Ok(())
    }

    /// One line for all instances to which the same happened in one play.
    fn list(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut sections: BTreeMap<String, BTreeMap<_, Vec<&Finding>>> = BTreeMap::new();
        for it in &self.findings {
            let title = match it.standing {
                Standing::Counted(reason) => format!("Counted only, {reason}"),
                Standing::Violation => "VIOLATIONS".to_owned(),
            };
            sections.entry(title).or_default().entry((it.play, it.harm, it.observer)).or_default().push(it);
        }
        for (title, lines) in sections {
            writeln!(f, "\n{title}:")?;
            for ((play, harm, observer), findings) in lines {
                let (time, play) = (clock(findings[0].at), heading(&self.record.plays[play]));
                write!(f, "- {time} {play}: {} {}", observer.unwrap_or("the cluster"), harm.text())?;
                let instances: Vec<_> =
                    BTreeSet::from_iter(findings.iter().filter_map(|it| it.kind.zip(it.port))).into_iter().collect();
                let kinds = instances.chunk_by(|a, b| a.0 == b.0).map(|same| match observer {
                    Some(_) => format!("{} × {}", same.len(), same[0].0),
                    // The ports lead to the agents' logs.
                    None => format!("{} {:?}", same[0].0, Vec::from_iter(same.iter().map(|(_, port)| port))),
                });
                let details = kinds.chain(findings[0].error.clone()).collect::<Vec<_>>().join(", ");
                writeln!(f, "{}{details}", if details.is_empty() { "" } else { ": " })?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Verdict<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.table(f)?;
        self.list(f)?;
        writeln!(f)?;
        let Record { instances, callers, calls, end, .. } = self.record;
        let mut errors = BTreeMap::<_, usize>::new();
        calls.iter().flat_map(|call| &call.failure).for_each(|error| *errors.entry(error).or_default() += 1);
        errors.iter().try_for_each(|(error, count)| writeln!(f, "{count} of {} calls: {error}", calls.len()))?;
        self.failures.iter().try_for_each(|failure| writeln!(f, "FAILURE: {failure}"))?;
        let looks: usize = callers.iter().map(|caller| caller.looks.len()).sum();
        let result = if self.passed() { "Passed" } else { "FAILED" };
        write!(f, "{result} after {}, with {} instances and {looks} looks. ", clock(*end), instances.len())?;
        write!(f, "The drill itself stood still for {} ms.", self.stalled_ms)
    }
}

pub(super) fn clock(at: Ms) -> String {
    format!("{:02}:{:02}", at / 60_000, at / 1_000 % 60)
}

pub(super) fn heading(play: &Play) -> String {
    let nodes: Vec<String> = play.nodes.iter().map(|node| (node + 1).to_string()).collect();
    match nodes.as_slice() {
        [] => play.scene.to_string(),
        [node] => format!("{} at node {node}", play.scene),
        _ => format!("{} at nodes {}", play.scene, nodes.join(", ")),
    }
}
