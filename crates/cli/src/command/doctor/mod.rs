//! `rollcall cluster doctor`: says what an experienced operator would do about a cluster.
//!
//! [`collect`] asks the nodes, and changes nothing. Each rule is a function from [`facts`] to findings. The rules in
//! [`members`] judge the cluster as a whole, those in [`founders`] what follows a lost disk, and those in
//! [`condition`] its nodes and their work. [`links`] finds the faulty node among those that blame each other.
//! [`summary`] makes one finding of many.

mod bindings;
mod collect;
mod condition;
mod facts;
mod founders;
mod gaps;
mod links;
mod members;
mod metrics;
mod notes;
mod sources;
mod summary;
#[cfg(test)]
mod tests;
mod waiting;

use rollcall_api::node_name::{NamedNode, with_names};
use serde::Serialize;

use super::config;
use crate::args::{Doctor, Global};
use crate::failure::Failure;
use crate::output;
use facts::{Facts, Finding, Severity};

#[derive(Serialize)]
struct Report {
    /// The worst first.
    findings: Vec<Finding>,
    /// The nodes that answered.
    nodes: Vec<u64>,
    not_checked: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

pub(super) async fn run(global: &Global, args: &Doctor) -> Result<(), Failure> {
    let mut members = Vec::new();
    let mut report = match collect::collect(global).await {
        Ok((mut facts, gaps)) => {
            facts.config = args.config.as_deref().map(config::examine);
            members = facts.cluster.nodes();
            let notes = notes::notes(&facts);
            let mut findings = judge(&facts);
            findings.extend(gaps.finding(&findings));
            findings.sort();
            Report { findings, nodes: facts.nodes.keys().copied().collect(), not_checked: gaps.parts, notes }
        }
        Err(failure) => {
            let findings = waiting::findings(global).await.ok_or(failure)?;
            let not_checked = vec!["all else, because no member answers".to_owned()];
            Report { findings, nodes: Vec::new(), not_checked, notes: Vec::new() }
        }
    };
    add_names(&mut report, &members);
    output::show(global.output, &report, |report| describe(report, &members))?;
    match report.findings.len() {
        0 => Ok(()),
        count => Err(Failure::Findings { count }),
    }
}

fn judge(facts: &Facts) -> Vec<Finding> {
    let rules = members::RULES.iter().chain(founders::RULES).chain(condition::RULES);
    let mut findings: Vec<_> = rules.flat_map(|rule| rule(facts)).collect();
    findings.extend(facts.waiting.iter().chain(&facts.sources).chain(&facts.bindings).cloned());
    if facts.nodes.is_empty() {
        let what = "no node could be checked: the cluster gave its status, but no member answers this machine";
        let help = "name the client address of each node by --endpoint, or run this command on a node's machine";
        findings.push(Finding::new(Severity::Critical, "no_node_checked", what, help));
    }
    let mut findings = summary::sum_up(findings);
    findings.sort();
    findings
}

/// The rules and the nodes speak of numbers, which an operator does not know.
fn add_names(report: &mut Report, members: &[NamedNode]) {
    let findings = report.findings.iter_mut().flat_map(|Finding { what, help, parts, .. }| {
        [what, help].into_iter().chain(parts.iter_mut().flat_map(|part| [&mut part.what, &mut part.help]))
    });
    for text in findings.chain(&mut report.notes).chain(&mut report.not_checked) {
        *text = with_names(text, members);
    }
}

fn describe(report: &Report, members: &[NamedNode]) -> String {
    let mut text = match report.findings.is_empty() {
        true => format!("nothing to do: {} checked\n", with_names(&facts::name_nodes(&report.nodes), members)),
        false => String::new(),
    };
    for Finding { severity, what, help, .. } in &report.findings {
        text += &output::fields(&[(severity.as_str(), what.clone()), ("        ", help.clone())]);
    }
    text.extend(report.notes.iter().map(|note| format!("note: {}\n", output::printable(note))));
    let missing = report.not_checked.iter().map(|what| format!("not checked: {}\n", output::printable(what)));
    text + &missing.collect::<String>()
}
