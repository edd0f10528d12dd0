//! Rules about single nodes, and about what the cluster does: its disks, certificates, backups, tokens and alerts.

use std::cmp::Reverse;

use rollcall_client::api::{AccessToken, ReadinessCheck, TOKEN_IN_USE_MS, TokenStatus};

use super::facts::{Facts, Finding, Severity, group, name_nodes};
use crate::command::format_duration;
use crate::command::token::word;

const DAY_S: f64 = 86_400.0;

/// Most outages that cause a protection are shorter.
const PROTECTION_S_MAX: f64 = 3_600.0;

/// A token that ends within this time needs a successor.
const TOKEN_ENDS_SOON_MS: u64 = 7 * 86_400_000;

/// The share of flushes that may take more than 100 ms. It is a share of at least so many, because a few slow ones
/// after a start say nothing.
const SLOW_FLUSHES_MAX: f64 = 0.01;
const FLUSHES_MIN: f64 = 1_000.0;

const OPEN_FILES_MAX: f64 = 0.8;

pub(super) const RULES: &[fn(&Facts) -> Vec<Finding>] = &[
    unready_nodes,
    warnings,
    slow_flushes,
    open_files,
    open_ports,
    backups,
    tokens,
    protection,
    alerts,
    federation,
    configuration,
];

fn unready_nodes(facts: &Facts) -> Vec<Finding> {
    let failed = |check: &&ReadinessCheck| !check.ok;
    let nodes = facts.nodes.iter().filter_map(|(id, node)| {
        // `disk_hangs` reports that check.
        let check = node.health.checks.iter().find(failed).filter(|check| check.name != "flush")?;
        Some((*id, check.detail.clone()))
    });
    // Without a leader, no node is ready.
    let nodes = nodes.filter(|_| facts.cluster.leader_id.is_some());
    let finding = |(why, nodes): (String, Vec<u64>)| {
        let verb = if nodes.len() == 1 { "is" } else { "are" };
        let what = format!("{} {verb} not ready: {why}", facts.labels(&nodes));
        let help = "if this lasts, look at the end of the node's log";
        Finding::new(Severity::Warning, "not_ready", what, help).at(nodes)
    };
    group(nodes).into_iter().map(finding).collect()
}

/// What helps against a warning of a node.
fn remedy(warning: &str) -> (Severity, &'static str) {
    match warning {
        "disk_space" => {
            (Severity::Critical, "free some space, or set lower `log_entries_kept` and `snapshot_entries`")
        }
        "audit_hangs" => (Severity::Critical, "repair the disk of `audit_file`, or the reader of the node's output"),
        "filesystem" => (Severity::Critical, "set `data_dir` to a directory on a disk or a mounted volume"),
        "tls_files" | "peer_tls_files" => {
            (Severity::Critical, "correct the certificate files; with these, the node would not start again")
        }
        "tls_expiry" | "peer_tls_expiry" => {
            (Severity::Critical, "renew it, as by `rollcall tls renew DIR`; the node reads new files by itself")
        }
        "other_cluster" => (Severity::Critical, "run `rollcall cluster doctor` at a node of the other cluster too"),
        "state_differs" => (
            Severity::Critical,
            "run `rollcall cluster backup` at each side, then replace the wrong one: docs/OPERATIONS.md#rollcallstatediffers",
        ),
        "issuer_keys" => (Severity::Warning, "the node's log and `rollcall issuer list` at that node say why"),
        "checks_contradicted" => (
            Severity::Warning,
            "repair this node's way to the instances: firewall, routes, DNS, `check_allow`, `check_ca`",
        ),
        "checks_without_result" => (
            Severity::Warning,
            "the node has too many checks, too few files, or no name server: docs/OPERATIONS.md#rollcallcheckswithoutresult",
        ),
        "name_servers" => (
            Severity::Warning,
            "repair the name server, or take it out of /etc/resolv.conf: docs/operate/network.md#host-names",
        ),
        "slow_flush" => (Severity::Warning, "set `data_dir` to a directory on a faster disk"),
        "open_files" => {
            (Severity::Warning, "raise the limit: `LimitNOFILE=` of systemd, `ulimits:` of Compose, `ulimit -n`")
        }
        "clock_offset" => (Severity::Warning, "repair the time synchronisation: `chronyc tracking`, `timedatectl`"),
        "backup" => (Severity::Warning, "repair the directory `backup_dir`; the nodes then continue by themselves"),
        _ => (Severity::Warning, "docs/OPERATIONS.md explains the warnings of `GET /readyz?verbose`"),
    }
}

fn warnings(facts: &Facts) -> Vec<Finding> {
    let all = facts.nodes.iter().flat_map(|(id, node)| {
        node.health.warnings.iter().map(move |warning| (*id, (warning.name.clone(), warning.detail.clone())))
    });
    let finding = |((name, detail), nodes): ((String, String), Vec<u64>)| {
        let (severity, help) = remedy(&name);
        Finding::new(severity, &name, format!("{}: {detail}", name_nodes(&nodes)), help).at(nodes)
    };
    group(all).into_iter().map(finding).collect()
}

fn slow_flushes(facts: &Facts) -> Vec<Finding> {
    let slow = facts.nodes.iter().filter(|(_, node)| {
        let count = node.metrics.value("rollcall_log_flush_duration_seconds_count").unwrap_or(0.0);
        let mut buckets = node.metrics.by_label("rollcall_log_flush_duration_seconds_bucket", "le");
        let fast = buckets.find(|(bound, _)| *bound == "0.1").map_or(count, |(_, fast)| fast);
        let is_known = node.health.warnings.iter().any(|warning| warning.name == "slow_flush");
        !is_known && count - fast > SLOW_FLUSHES_MAX * count.max(FLUSHES_MIN)
    });
    let nodes: Vec<u64> = slow.map(|(id, _)| *id).collect();
    if nodes.is_empty() {
        return Vec::new();
    }
    let what =
        format!("{}: more than 1 % of the flushes take over 100 ms, and writes wait for them", facts.labels(&nodes));
    let help = "give `data_dir` a disk of its own; slow flushes also delay elections";
    vec![Finding::new(Severity::Warning, "flushes_slow", what, help).at(nodes)]
}

fn open_files(facts: &Facts) -> Vec<Finding> {
    let full = facts.nodes.iter().filter_map(|(id, node)| {
        let (open, max) = (node.metrics.value("process_open_fds")?, node.metrics.value("process_max_fds")?);
        (open > OPEN_FILES_MAX * max).then_some((*id, open, max))
    });
    let finding = |(id, open, max): (u64, f64, f64)| {
        let what = format!("node {id} has {open} of {max} files open; without one, it accepts no connection");
        Finding::new(Severity::Critical, "files_exhausted", what, remedy("open_files").1).at(vec![id])
    };
    full.map(finding).collect()
}

fn open_ports(facts: &Facts) -> Vec<Finding> {
    let open = facts.nodes.iter().flat_map(|(id, node)| {
        let ports = node.metrics.by_label("rollcall_port_open", "port").filter(|(_, is_open)| *is_open > 0.0);
        ports.map(move |(port, _)| (*id, port.to_owned()))
    });
    let finding = |(port, nodes): (String, Vec<u64>)| {
        let (can, help) = match port.as_str() {
            "peer" => ("act as a node", "set `peer_tls_cert`, `peer_tls_key` and `peer_tls_ca` at all nodes"),
            _ => (
                "read and write, or read the tokens of others",
                "set `tls_cert`, `tls_key` and `auth`: `rollcall tls init` makes certificates",
            ),
        };
        let what = format!("{}: everyone who reaches the {port} port can {can} (`insecure`)", name_nodes(&nodes));
        Finding::new(Severity::Warning, "port_open", what, help).at(nodes)
    };
    group(open).into_iter().map(finding).collect()
}

fn backups(facts: &Facts) -> Vec<Finding> {
    let Some(age) = facts.metric("rollcall_backup_age_seconds").map(|(_, age)| age).reduce(f64::min) else {
        return Vec::new();
    };
    let interval = facts.metric("rollcall_backup_interval_seconds").map(|(_, interval)| interval).fold(0.0, f64::max);
    if age <= DAY_S.max(2.0 * interval) {
        return Vec::new();
    }
    let what = match age.is_finite() {
        true => format!("the last backup is {} old", format_duration((age * 1_000.0) as u64)),
        false => "the nodes know of no backup".to_owned(),
    };
    let help = match interval > 0.0 {
        true => "the log of each node says why it makes none; meanwhile: `rollcall cluster backup FILE`",
        false => "set `backup_dir` at all nodes, or run `rollcall cluster backup FILE` every day",
    };
    vec![Finding::new(Severity::Warning, "backup_old", what, help)]
}

/// Tokens that clients use and that end soon. Those with the longest life come first, and those of single jobs last.
fn tokens(facts: &Facts) -> Vec<Finding> {
    let ends_soon = |token: &AccessToken| {
        // Nodes of the previous release tell only when a token was used.
        let is_used = token.in_use.unwrap_or_else(|| {
            let used_at = token.last_used_at.as_deref().and_then(|at| at.parse::<jiff::Timestamp>().ok());
            used_at.is_some_and(|at| facts.now.duration_since(at).as_millis() < i128::from(TOKEN_IN_USE_MS))
        });
        let is_ending = token.expires_in_ms.is_some_and(|left_ms| left_ms < TOKEN_ENDS_SOON_MS);
        token.status == TokenStatus::Active && is_used && is_ending
    };
    let finding = |token: &AccessToken| {
        let AccessToken { more_verbs, exact_services, capabilities, .. } = token;
        let left = format_duration(token.expires_in_ms.unwrap_or_default());
        let purpose = Some(&token.description).filter(|text| !text.is_empty()).map(|text| format!(" ({text})"));
        let what = format!("token {}{} ends in {left}", token.id, purpose.unwrap_or_default());
        let (role, tenant) = (word(&token.role), &token.tenant);
        let verbs = token.verbs.iter().map(word).chain(more_verbs.iter().cloned());
        let flag = |flag: &str, text: &str| format!(" --{flag} '{}'", text.replace('\'', r"'\''"));
        let services = token.service_patterns().into_iter();
        let services =
            services.map(|it| flag(if exact_services.contains(&it) { "exact-service" } else { "service" }, &it));
        // A stored token may lack the scope that a new one needs.
        let lacks_scope = role == "agent" && token.services.is_empty();
        let services = services.chain(lacks_scope.then(|| " --exact-service NAME".to_owned()));
        let names = services.chain(capabilities.iter().map(|it| flag("capability", it)));
        let scopes: String = names.chain(verbs.map(|verb| format!(" --verb {verb}"))).collect();
        let help =
            format!("give its clients another: `rollcall token create --role {role} --tenant '{tenant}'{scopes}`");
        Finding::new(Severity::Warning, "token_expiry", what, help).in_tenant(Some(tenant))
    };
    let lifetime_ms = |token: &AccessToken| {
        let age = facts.now.duration_since(token.created_at.parse().ok()?);
        Some(age.as_millis() + i128::from(token.expires_in_ms?))
    };
    let mut ending: Vec<_> = facts.tokens.iter().filter(|token| ends_soon(token)).collect();
    ending.sort_by_cached_key(|token| Reverse(lifetime_ms(token)));
    ending.into_iter().map(finding).collect()
}

fn protection(facts: &Facts) -> Vec<Finding> {
    let longest = facts.metric("rollcall_protection_age_seconds").map(|(_, age)| age).fold(0.0, f64::max);
    if longest <= PROTECTION_S_MAX {
        return Vec::new();
    }
    let what = format!(
        "protection from a mass expiry is in force for {}, so instances that are gone stay listed",
        format_duration((longest * 1_000.0) as u64)
    );
    let help =
        "find out what stops the heartbeats; if the instances are gone: `rollcall --tenant … protection release`";
    vec![Finding::new(Severity::Warning, "protection_lasts", what, help)]
}

fn alerts(facts: &Facts) -> Vec<Finding> {
    if facts.above("rollcall_alert_targets_failing", 0.0).is_empty() {
        return Vec::new();
    }
    let what = "alerts do not reach some of their targets";
    let help = "`rollcall --tenant … alerts test NAME` shows the reason";
    vec![Finding::new(Severity::Warning, "alerts_fail", what, help)]
}

fn federation(facts: &Facts) -> Vec<Finding> {
    let silent = facts.nodes.iter().flat_map(|(id, node)| {
        let peers = node.metrics.by_label("rollcall_federation_peer_stale", "peer").filter(|(_, stale)| *stale > 0.0);
        peers.map(move |(peer, _)| (*id, peer.to_owned()))
    });
    // The nodes receive the same changes.
    let finding = |(peer, _): (String, Vec<u64>)| {
        let what = format!("nothing comes from the cluster {peer}, so its instances are shown as they were");
        Finding::new(Severity::Warning, "cluster_silent", what, format!("`rollcall federation status {peer}`"))
    };
    group(silent).into_iter().map(finding).collect()
}

fn configuration(facts: &Facts) -> Vec<Finding> {
    let Some(config) = &facts.config else { return Vec::new() };
    let finding = |severity, name, text: &String| {
        let help = "correct the file; `rollcall serve --help` lists every setting";
        Finding::new(severity, name, format!("{}: {text}", config.file), help)
    };
    let faults = config.faults.iter().map(|fault| finding(Severity::Critical, "configuration_faulty", fault));
    let unused = config.unused.iter().map(|setting| finding(Severity::Advice, "setting_unused", setting));
    let risks = config
        .risks
        .iter()
        .map(|risk| Finding::new(Severity::Warning, risk.name, format!("{}: {}", config.file, risk.what), risk.help));
    faults.chain(risks).chain(unused).collect()
}
