//! Several nodes found one cluster together, and never a second one (P17).
//!
//! Each empty directory gets a random number, so a founder that lost its disk is a different founder. The founders only
//! ask each other for their [`Standing`], again and again. Each takes three steps by itself:
//!
//! 1. If all answer as empty, it *proposes* these disks. It may propose others later.
//! 2. If all propose what it proposed before it asked, it stores that as the *agreement*. So does a founder that sees
//!    an agreement with its own disk. From now on it never answers as empty.
//! 3. If each disk of the agreement has stored it or is lost, it *starts* as a voter.
//!
//! So while a disk of a cluster that has started exists, step 1 cannot happen again. No step follows from silence.

use std::collections::BTreeSet;

use rollcall_storage::{Agreement, ClusterId, DiskId, Founder};
use serde::{Deserialize, Serialize};

/// What a node has to do with a cluster. Other nodes read this, so the order of fields and variants is fixed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Standing {
    Empty(Candidate),
    Agreed(Agreement),
    Member(ClusterId),
    /// The cluster has removed the node, and may live on without any founder.
    Removed(ClusterId),
    /// The node is empty, but its settings do not let it found a cluster.
    JoinsOnly,
}

/// An empty node that would found a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Candidate {
    pub own: Founder,
    /// The founders' addresses in its settings.
    pub founders: Vec<String>,
    pub proposal: Option<Agreement>,
}

/// A founder's address, and its answer or why there is none.
pub(crate) type Answer<'a> = (&'a str, Result<Standing, String>);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Propose(Agreement),
    Agree(Agreement),
}

/// The next step of an empty node, or why it waits. `answers` has all founders.
pub(crate) fn next_step(candidate: &Candidate, answers: &[Answer<'_>]) -> Result<Step, String> {
    let disk = candidate.own.disk;
    for (_, answer) in answers {
        if let Ok(Standing::Agreed(agreement)) = answer
            && agreement.node_id(disk).is_some()
        {
            return Ok(Step::Agree(agreement.clone()));
        }
    }
    let mut all = all_of(answers.iter().map(|answer| Ok((answer.0, as_empty(candidate, answer)?))))?;
    // One founder's list decides on the order, in case the lists differ in it.
    let (_, first) = *all.iter().min_by_key(|(address, _)| *address).ok_or("`join` names no founder")?;
    all.sort_by_key(|(address, _)| first.founders.iter().position(|founder| founder == address));
    for (at, (address, one)) in all.iter().enumerate() {
        let is_same = |other: &Founder| other.disk == one.own.disk || other.peer_address == one.own.peer_address;
        if let Some((twin, _)) = all[..at].iter().find(|(_, other)| is_same(&other.own)) {
            return Err(format!(
                "{twin} and {address} are one node, run on copies of one directory, or advertise one address"
            ));
        }
    }
    let proposal = Agreement { founders: all.iter().map(|(_, candidate)| candidate.own.clone()).collect() };
    if proposal.node_id(disk).is_none() {
        return Err("this node is none of the founders in `join`, and they have no cluster yet".to_owned());
    }
    if candidate.proposal.as_ref() != Some(&proposal) {
        return Ok(Step::Propose(proposal));
    }
    match all.iter().find(|(_, other)| other.proposal != candidate.proposal) {
        Some((address, _)) => Err(format!("{address} has not found all founders empty yet")),
        None => Ok(Step::Agree(proposal)),
    }
}

fn as_empty<'a>(own: &Candidate, (address, answer): &'a Answer<'_>) -> Result<&'a Candidate, String> {
    match answer.as_ref()? {
        Standing::Empty(other) if BTreeSet::from_iter(&other.founders) == BTreeSet::from_iter(&own.founders) => {
            Ok(other)
        }
        Standing::Empty(other) => {
            Err(format!("{address} has other founders in `join`: {}", other.founders.join(",")))
        }
        Standing::Agreed(agreement) => Err(format!("{address} is founding cluster {}", agreement.cluster_id())),
        Standing::Member(cluster) => Err(format!("{address} is a member of cluster {cluster}")),
        Standing::Removed(cluster) => {
            Err(format!("{address} was removed from cluster {cluster}, which may still run"))
        }
        Standing::JoinsOnly => Err(format!("{address} runs without `bootstrap_expect`, or as a learner")),
    }
}

/// Checks that a founder that has stored the agreement may start. The error says why it waits.
pub(crate) fn may_start(agreement: &Agreement, answers: &[Answer<'_>]) -> Result<(), String> {
    let cluster = agreement.cluster_id();
    // The first member has made this check.
    if answers.iter().any(|(_, answer)| *answer == Ok(Standing::Member(cluster))) {
        return Ok(());
    }
    let is_new = |disk: DiskId| agreement.node_id(disk).is_none();
    let settled = answers.iter().map(|(address, answer)| match answer.as_ref()? {
        Standing::Agreed(other) if other == agreement => Ok(()),
        Standing::Removed(other) if *other == cluster => Ok(()),
        Standing::Empty(other) if is_new(other.own.disk) => Ok(()),
        Standing::Empty(_) | Standing::JoinsOnly => Err(format!("{address} has not stored the agreement yet")),
        Standing::Agreed(_) | Standing::Member(_) | Standing::Removed(_) => Err(format!(
            "this node has agreed to found cluster {cluster}, but {address} belongs to another one; to join that, \
             move this node's directory aside and start it again"
        )),
    });
    all_of(settled).map(drop)
}

/// All values, or all errors in one text.
fn all_of<T>(results: impl Iterator<Item = Result<T, String>>) -> Result<Vec<T>, String> {
    let mut errors = Vec::new();
    let values = results.filter_map(|result| result.map_err(|error| errors.push(error)).ok()).collect();
    if errors.is_empty() { Ok(values) } else { Err(errors.join("; ")) }
}

#[cfg(test)]
mod tests {
    use rollcall_registry::FEATURE_LEVEL;

    use super::*;

    fn candidate(address: &str, disk: u128) -> Candidate {
        let (api_address, peer_address) = (address.to_owned(), address.to_owned());
        let own = Founder { disk: DiskId(disk), api_address, peer_address, feature_level: FEATURE_LEVEL };
        Candidate { own, founders: vec!["b".to_owned(), "a".to_owned()], proposal: None }
    }

    fn agreement() -> Agreement {
        Agreement { founders: vec![candidate("b", 2).own, candidate("a", 1).own] }
    }

    #[test]
    fn p17_founder_agrees_only_with_empty_founders_of_the_same_list() {
        let a = Candidate { proposal: Some(agreement()), ..candidate("a", 1) };
        let step = |b| next_step(&a, &[("b", b), ("a", Ok(Standing::Empty(a.clone())))]);
        let b = |founders: [&str; 2]| {
            let founders = founders.map(str::to_owned).to_vec();
            Ok(Standing::Empty(Candidate { founders, proposal: Some(agreement()), ..candidate("b", 2) }))
        };
        assert_eq!(step(b(["a", "b"])), Ok(Step::Agree(agreement())));
        assert!(matches!(step(Ok(Standing::Empty(candidate("b", 3)))), Ok(Step::Propose(_))));
        for (answer, why) in [
            (Err("silence".to_owned()), "silence"),
            (b(["b", "c"]), "other founders"),
            (Ok(Standing::Empty(candidate("b", 2))), "has not found"),
            (Ok(Standing::Empty(candidate("b", 1))), "copies of one directory"),
            (Ok(Standing::Agreed(Agreement { founders: vec![candidate("a", 4).own] })), "is founding"),
            (Ok(Standing::Member(ClusterId(7))), "is a member"),
            (Ok(Standing::Removed(ClusterId(7))), "was removed"),
            (Ok(Standing::JoinsOnly), "without `bootstrap_expect`"),
        ] {
            assert!(step(answer).unwrap_err().contains(why), "{why}");
        }
    }

    #[test]
    fn p17_founder_starts_only_if_no_disk_of_the_agreement_is_still_empty() {
        let starts = |b| may_start(&agreement(), &[("b", b), ("a", Ok(Standing::Agreed(agreement())))]).is_ok();
        assert!(starts(Ok(Standing::Agreed(agreement()))));
        assert!(starts(Ok(Standing::Empty(candidate("b", 3)))));
        assert!(!starts(Ok(Standing::Empty(candidate("b", 2)))));
        assert!(!starts(Ok(Standing::Member(ClusterId(7)))));
        assert!(!starts(Err("silence".to_owned())));
    }
}
