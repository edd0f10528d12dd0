//! `rollcall issuer` and `rollcall binding-rule`.

use std::path::PathBuf;

use rollcall_api::{BindingChange, BindingRule, BindingRuleList, Issuer, IssuerList};

use super::{attempt, client_for_tenant, read_text};
use crate::args::Global;
use crate::args::binding::{IssuerCommand, IssuerSet, RuleCommand, RuleSet};
use crate::failure::Failure;
use crate::output::{self, Table};

pub(super) async fn issuer(global: &Global, args: IssuerCommand) -> Result<(), Failure> {
    let client = client_for_tenant(global, None)?;
    match args {
        IssuerCommand::Set(args) => {
            let name = args.name.clone();
            let answer = attempt(format!("set issuer `{name}`"), client.set_issuer(&name, &issuer_of(*args)?).await)?;
            show(global, &answer, &format!("issuer {name}"), ["was set", "is unchanged"])
        }
        IssuerCommand::List => {
            let list = attempt("list the issuers", client.issuers().await)?;
            list.warnings
                .iter()
                .for_each(|(name, warning)| output::note(&format!("warning: issuer {name}: {warning}")));
            output::show(global.output, &list, issuers)
        }
        IssuerCommand::Remove { name } => {
            let answer = attempt(format!("remove issuer `{name}`"), client.remove_issuer(&name).await)?;
            show(
                global,
                &answer,
                &format!("issuer {name}"),
                ["was removed, with its binding rules", "does not exist"],
            )
        }
    }
}

pub(super) async fn rule(global: &Global, args: RuleCommand) -> Result<(), Failure> {
    let client = client_for_tenant(global, None)?;
    match args {
        RuleCommand::Set(args) => {
            let name = args.name.clone();
            let answer =
                attempt(format!("set rule `{name}`"), client.set_binding_rule(&name, &rule_of(*args)?).await)?;
            show(global, &answer, &format!("rule {name}"), ["was set", "is unchanged"])
        }
        RuleCommand::List => {
            let list = attempt("list the rules", client.binding_rules().await)?;
            for (name, fault) in without_condition(&list) {
                output::warn(&format!("{}; {fault}", admits_nobody(name)));
            }
            output::show(global.output, &list, rules)
        }
        RuleCommand::Remove { name } => {
            let answer = attempt(format!("remove rule `{name}`"), client.remove_binding_rule(&name).await)?;
            show(global, &answer, &format!("rule {name}"), ["was removed", "does not exist"])
        }
    }
}

/// The names of the rules that lack a condition, each with the step. Nodes of the previous release do not name them.
pub(super) fn without_condition(list: &BindingRuleList) -> impl Iterator<Item = (&str, &'static str)> {
    list.rules.iter().filter_map(|(name, rule)| Some((name.as_str(), rule.missing_condition()?)))
}

pub(super) fn admits_nobody(rule: &str) -> String {
    format!("nodes of version {} admit nobody by the binding rule `{rule}`", env!("CARGO_PKG_VERSION"))
}

fn show(global: &Global, answer: &BindingChange, what: &str, [changed, same]: [&str; 2]) -> Result<(), Failure> {
    if let Some(warning) = &answer.warning {
        output::note(&format!("warning: {warning}"));
    }
    output::show(global.output, answer, |answer| format!("{what} {}\n", if answer.changed { changed } else { same }))
}

fn issuer_of(args: IssuerSet) -> Result<Issuer, Failure> {
    let read =
        |path: Option<PathBuf>| path.map(|path| read_text(&path).map(|text| text.trim().to_owned())).transpose();
    let mut issuer = Issuer::default();
    (issuer.url, issuer.discovery_url, issuer.jwks_url) = (args.url, args.discovery_url, args.jwks_url);
    issuer.jwks = read(args.jwks_file)?;
    issuer.ca_pem = read(args.issuer_ca)?;
    issuer.token = read(args.issuer_token_file)?;
    Ok(issuer)
}

fn rule_of(args: RuleSet) -> Result<BindingRule, Failure> {
    let mut rule = BindingRule::default();
    for condition in &args.matches {
        let usage = |fault: &str| Failure::Usage { what: format!("--match {condition}: {fault}") };
        let (claim, pattern) = condition.split_once('=').ok_or_else(|| usage("write CLAIM=PATTERN"))?;
        if rule.matches.insert(claim.to_owned(), pattern.to_owned()).is_some() {
            return Err(usage("a rule has one pattern for each claim; make another rule for an alternative"));
        }
    }
    (rule.issuer, rule.audience, rule.certificate) = (args.issuer, args.audience, args.certificate);
    (rule.audience_claim, rule.tenant, rule.role) = (args.audience_claim, args.bind_tenant, args.role);
    (rule.services, rule.capabilities, rule.verbs) = (args.services, args.capabilities, args.verbs);
    Ok(rule)
}

fn issuers(list: &IssuerList) -> String {
    if list.issuers.is_empty() {
        return "no issuers\n".to_owned();
    }
    let mut table = Table::new(&["NAME", "URL", "KEYS"]);
    for (name, issuer) in &list.issuers {
        let otherwise = if issuer.jwks.is_some() { "stored" } else { "discovery" };
        let keys = issuer.jwks_url.as_deref().or(issuer.discovery_url.as_deref()).unwrap_or(otherwise);
        table.row(vec![name.clone(), issuer.url.clone(), keys.to_owned()]);
    }
    table.render()
}

fn rules(list: &BindingRuleList) -> String {
    if list.rules.is_empty() {
        return "no binding rules\n".to_owned();
    }
    let mut table =
        Table::new(&["NAME", "ISSUER", "AUDIENCE", "MATCH", "TENANT", "ROLE", "SERVICES", "CAPABILITIES", "VERBS"]);
    let listed = |texts: &[String]| if texts.is_empty() { "-".to_owned() } else { texts.join(",") };
    for (name, rule) in &list.rules {
        let matches: Vec<_> = rule.matches.iter().map(|(claim, pattern)| format!("{claim}={pattern}")).collect();
        let claim = rule.audience_claim.as_ref().map(|claim| format!("{claim}=")).unwrap_or_default();
        table.row(vec![
            name.clone(),
            rule.issuer.clone().unwrap_or_else(|| "(certificates)".to_owned()),
            claim + &listed(rule.audience.as_slice()),
            listed(&matches),
            rule.tenant.clone(),
            rule.role.clone(),
            listed(&rule.services),
            listed(&rule.capabilities),
            listed(&rule.verbs),
        ]);
    }
    table.render()
}
