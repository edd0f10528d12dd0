//! Sums up many findings of one kind, so that they do not bury the others.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::Finding;

/// So many findings of one kind and one tenant are shown each by itself.
const FINDINGS_OF_TENANT_MAX: usize = 5;

/// If a kind still has more findings than this, one finding names all their tenants.
const FINDINGS_OF_KIND_MAX: usize = 10;

const EXAMPLES_MAX: usize = 3;

/// A summary quotes the first findings, so each rule gives its most important ones first.
pub(super) fn sum_up(findings: Vec<Finding>) -> Vec<Finding> {
    let kinds = group_by(findings, |finding| (finding.severity, finding.name.clone()));
    kinds.flat_map(sum_up_kind).collect()
}

fn sum_up_kind(findings: Vec<Finding>) -> Vec<Finding> {
    let tenants = group_by(findings.clone(), |finding| finding.tenant.clone());
    let of_tenant = |own: Vec<Finding>| if own.len() > FINDINGS_OF_TENANT_MAX { vec![summary(own)] } else { own };
    let shown: Vec<_> = tenants.flat_map(of_tenant).collect();
    if shown.len() > FINDINGS_OF_KIND_MAX { vec![summary(findings)] } else { shown }
}

fn group_by<K: Ord>(findings: Vec<Finding>, key: fn(&Finding) -> K) -> impl Iterator<Item = Vec<Finding>> {
    let mut groups = BTreeMap::<K, Vec<Finding>>::new();
    for finding in findings {
        groups.entry(key(&finding)).or_default().push(finding);
    }
    groups.into_values()
}

fn summary(parts: Vec<Finding>) -> Finding {
    let mut counts = BTreeMap::<&str, usize>::new();
    for tenant in parts.iter().filter_map(|part| part.tenant.as_deref()) {
        *counts.entry(tenant).or_default() += 1;
    }
    let first = &parts[0];
    let (whose, tenant) = match Vec::from_iter(counts)[..] {
        [] => (String::new(), None),
        [(tenant, _)] => (format!(" in the tenant {tenant}"), Some(tenant.to_owned())),
        ref several => {
            let tenants: Vec<_> = several.iter().map(|(tenant, count)| format!("{tenant} ({count})")).collect();
            (format!(" in the tenants {}", tenants.join(", ")), None)
        }
    };
    let examples: Vec<_> = parts.iter().take(EXAMPLES_MAX).map(|part| part.what.as_str()).collect();
    let what = format!("{} findings of one kind{whose}, such as: {}", parts.len(), examples.join("; "));
    let help = format!("`-o json` lists them all; for the first, {}", first.help);
    let nodes: BTreeSet<u64> = parts.iter().flat_map(|part| part.nodes.iter().copied()).collect();
    let summary = Finding::new(first.severity, &first.name, what, help).at(Vec::from_iter(nodes));
    Finding { tenant, parts, ..summary }
}
