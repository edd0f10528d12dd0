//! Each test changes a healthy cluster, and expects exactly the findings that follow.

use rollcall_client::HealthWarning;
use rollcall_client::api::{ConnectionsResponse, PeerCause, PeerError, ReadinessCheck, Role, UnfinishedUpgrade};
use serde_json::json;

use super::facts::Severity::{self, Advice, Critical, Warning};
use super::facts::{Facts, Finding, Node};
use super::metrics::Metrics;
use super::notes::notes;
use super::{Report, add_names, describe, judge};
use crate::command::config::CheckedFile;

/// Metrics of a healthy node on a machine of its own.
fn metrics(machine: &str) -> String {
    format!(
        "rollcall_machine_info{{boot=\"{machine}\",zone=\"zone-{machine}\"}} 1.0\n\
         rollcall_setting_hash{{setting=\"auth\"}} 7.0\nrollcall_setting_hash{{setting=\"checks\"}} 8.0\n\
         rollcall_port_open{{port=\"client\"}} 0.0\nrollcall_port_open{{port=\"peer\"}} 0.0\n\
         rollcall_backup_age_seconds 7200.0\nrollcall_backup_interval_seconds 21600.0\n\
         rollcall_protection_age_seconds 60.0\nrollcall_alert_targets_failing 0\n\
         rollcall_log_flush_duration_seconds_bucket{{le=\"0.1\"}} 9999\n\
         rollcall_log_flush_duration_seconds_count 10000\nprocess_open_fds 100\nprocess_max_fds 65536\n"
    )
}

/// Three nodes on three machines. `change` changes the metrics of a node.
fn cluster(change: impl Fn(u64, String) -> String) -> Facts {
    let member = |id: u64| {
        json!({
            "node_id": id, "role": "voter", "api_address": format!("10.0.0.{id}:7900"),
            "peer_address": format!("10.0.0.{id}:7901"), "reachable": true, "applied_index": 7, "lag_entries": 0,
            "version": "1.0.0", "feature_level": 11, "name": format!("n{id}"),
        })
    };
    let status = json!({
        "cluster_id": "c", "epoch": 0, "node_id": 1, "leader_id": 1, "term": 1, "revision": 1, "applied_index": 7,
        "committed_index": 7, "cluster_time_ms": 5, "members": [member(1), member(2), member(3)],
    });
    let node = |id: u64| {
        let metrics = Metrics::parse(&change(id, metrics(&id.to_string())));
        (id, Node { metrics, ..Node::default() })
    };
    Facts {
        connections: ConnectionsResponse::default(),
        cluster: serde_json::from_value(status).expect("a status"),
        nodes: (1..=3).map(node).collect(),
        other_views: Vec::new(),
        strangers: Vec::new(),
        waiting: Vec::new(),
        sources: Vec::new(),
        bindings: Vec::new(),
        tokens: Vec::new(),
        trouble: Vec::new(),
        config: None,
        now: "2026-11-26T12:00:00Z".parse().expect("a time"),
    }
}

fn healthy() -> Facts {
    cluster(|_, metrics| metrics)
}

/// The cluster after this text was replaced in the metrics of some nodes.
fn with_metric(nodes: &[u64], old: &str, new: &str) -> Facts {
    cluster(|id, metrics| {
        if !nodes.contains(&id) {
            return metrics;
        }
        assert!(metrics.contains(old), "{old}");
        metrics.replace(old, new)
    })
}

#[track_caller]
fn expect(facts: &Facts, expected: &[(Severity, &str, &[u64])]) -> Vec<Finding> {
    let findings = judge(facts);
    let found: Vec<_> = findings.iter().map(|finding| (finding.severity, &*finding.name, &*finding.nodes)).collect();
    assert_eq!(found, expected, "{findings:#?}");
    assert!(findings.iter().all(|finding| !finding.what.is_empty() && !finding.help.is_empty()));
    findings
}

#[test]
fn report_has_the_names_of_nodes() {
    let facts = with_metric(&[2], "7.0", "9.0");
    let mut report =
        Report { findings: judge(&facts), nodes: Vec::new(), not_checked: Vec::new(), notes: Vec::new() };
    add_names(&mut report, &facts.cluster.nodes());
    assert_eq!(report.findings[0].what, "`auth` has different values: at nodes 1 (n1) and 3 (n3); at node 2 (n2)");
}

#[test]
fn healthy_cluster_has_no_findings() {
    expect(&healthy(), &[]);
    let report = |findings, not_checked| Report { findings, nodes: vec![1, 2, 3], not_checked, notes: Vec::new() };
    assert_eq!(describe(&report(Vec::new(), Vec::new()), &[]), "nothing to do: nodes 1, 2 and 3 checked\n");
    let findings = ["a", "b"].map(|what| Finding::new(Warning, "rule", what, "do this"));
    let text = describe(&report(findings.into(), vec!["the tokens".to_owned()]), &[]);
    assert_eq!(text, "warning   a\n          do this\nwarning   b\n          do this\nnot checked: the tokens\n");
}

#[test]
fn incomplete_examination_always_has_a_finding() {
    let gaps = |parts: &[&str]| super::gaps::Gaps {
        parts: parts.iter().map(|it| (*it).to_owned()).collect(),
        lacks_rights: false,
    };
    assert_eq!(gaps(&[]).finding(&[]), None);
    assert_eq!(gaps(&["node 2"]).finding(&[]).map(|finding| finding.name).as_deref(), Some("not_checked"));
}

#[test]
fn refused_keys_and_sessions_are_a_note_and_no_finding() {
    let refused =
        |code: &str| cluster(|id, metrics| format!("{metrics}rollcall_refusals_total{{code=\"{code}\"}} {id}\n"));
    assert!(notes(&refused("not_found")).is_empty());
    let facts = refused("not_supported");
    let text = describe(
        &Report { findings: expect(&facts, &[]), nodes: vec![1], not_checked: Vec::new(), notes: notes(&facts) },
        &[],
    );
    assert!(text.contains("\nnote: nodes 1, 2 and 3 refused") && text.contains("(6 since"), "{text}");
}

#[test]
fn refused_registrations_of_all_nodes_are_one_note_for_each_service() {
    let refusal = |service: &str, client: &str, minute: u8| {
        let refusal = json!({
            "tenant": "shop", "service": service, "client": client, "route": "/eureka/apps/{app}", "code": "forbidden",
            "reason": format!("reason {minute}"), "count": 2, "last_at": format!("2026-11-26T11:{minute:02}:00.000Z"),
        });
        serde_json::from_value(refusal).expect("a refusal")
    };
    let mut facts = healthy();
    let mut refuse = |node: u64, refusal| facts.nodes.get_mut(&node).unwrap().refused_registrations.push(refusal);
    refuse(1, refusal("PAY", "10.0.1.1", 30));
    refuse(3, refusal("PAY", "10.0.1.2", 40));
    (0..12).for_each(|minute| refuse(2, refusal(&format!("JOB-{minute}"), "10.0.1.3", minute)));
    expect(&facts, &[]);
    let notes = notes(&facts);
    let expected = "nodes 1 and 3 refused to register `PAY` in the tenant shop from 10.0.1.2 and 1 more (4 times, last at \
                    2026-11-26T11:40:00.000Z): reason 40";
    assert_eq!(notes[0], expected);
    assert!(notes.len() == 11 && notes[1].contains("JOB-11") && notes[10].contains("3 more"), "{notes:?}");
}

#[test]
fn missing_leader_and_silent_nodes_are_urgent() {
    let mut facts = healthy();
    facts.cluster.members[2].reachable = false;
    let findings = expect(&facts, &[(Critical, "voter_unreachable", &[3])]);
    assert!(findings[0].what.contains("if one more voter fails"), "{findings:?}");
    assert!(findings[0].help.contains("rollcall cluster replace n3`"), "{findings:?}");

    facts.cluster.members[1].reachable = false;
    facts.cluster.leader_id = None;
    // The check of the leader says nothing new.
    let check = ReadinessCheck { name: "leader".to_owned(), ok: false, detail: "no leader is known".to_owned() };
    facts.nodes.entry(1).or_default().health.checks = vec![check];
    expect(
        &facts,
        &[(Critical, "no_leader", &[]), (Critical, "voter_unreachable", &[2]), (Critical, "voter_unreachable", &[3])],
    );

    let mut facts = healthy();
    facts.cluster.members[2].role = Role::Learner;
    facts.cluster.members[2].reachable = false;
    expect(&facts, &[(Warning, "learner_unreachable", &[3]), (Advice, "even_voters", &[])]);
}

#[test]
fn failed_connections_count_for_the_node_that_they_share() {
    let failing = |pairs: &[(u64, u64)]| {
        let failures =
            pairs.iter().map(|(from, to)| PeerError::new(*from, *to, PeerCause::Network, "timed out".into()));
        Facts { connections: ConnectionsResponse::new(vec![1, 2, 3], failures.collect()), ..healthy() }
    };
    for pairs in [&[(1, 2), (3, 2)][..], &[(2, 1), (2, 3)], &[(1, 2), (2, 1), (2, 3), (3, 2)], &[(3, 2)]] {
        let findings = expect(&failing(pairs), &[(Critical, "cannot_reconnect", &[2])]);
        assert!(findings[0].what.ends_with("timed out") && findings[0].help.contains("firewalls"), "{findings:?}");
    }
}

/// All nodes answer this machine, and these calls between them fail. The status of `best` counts.
fn with_failing_calls(best: u64, calls: &[(u64, u64)]) -> Facts {
    let view = |node: u64| {
        let mut view = healthy().cluster;
        view.node_id = node;
        for member in view.members.iter_mut().filter(|member| calls.contains(&(node, member.node_id))) {
            member.reachable = false;
            member.last_error = Some(PeerError::new(node, member.node_id, PeerCause::Network, "timed out".into()));
        }
        view
    };
    Facts { cluster: view(best), other_views: (1..=3).filter(|node| *node != best).map(view).collect(), ..healthy() }
}

#[test]
fn node_of_all_failing_links_is_blamed_whichever_status_counts() {
    for (calls, says) in [
        (&[(1, 2), (1, 3)][..], "n1 cannot call n2, n3;"),
        (&[(2, 1), (3, 1)], "n2, n3 cannot call n1;"),
        (&[(1, 2), (1, 3), (2, 1)], "n1 cannot call n2, n3, and n2 cannot call n1;"),
    ] {
        for best in 1..=3 {
            let name = if calls.contains(&(best, 1)) { "voter_unreachable" } else { "cannot_reconnect" };
            let findings = expect(&with_failing_calls(best, calls), &[(Critical, name, &[1])]);
            let Finding { what, help, .. } = &findings[0];
            assert!(what.starts_with("node 1 (n1 at") && what.contains(says), "{what}");
            assert!(help.starts_with("the node runs") && !help.contains("replace"), "{help}");
        }
    }
}

#[test]
fn node_that_only_hears_its_leader_is_blamed_if_no_other_can_be_asked() {
    let mut facts = Facts { other_views: Vec::new(), ..with_failing_calls(3, &[(3, 1), (3, 2)]) };
    expect(&facts, &[(Critical, "voter_unreachable", &[1]), (Critical, "voter_unreachable", &[2])]);
    let check = |name: &str, ok| ReadinessCheck { name: name.to_owned(), ok, detail: String::new() };
    facts.nodes.entry(3).or_default().health.checks = vec![check("leader", true), check("leader_calls", false)];
    expect(&facts, &[(Critical, "cannot_reconnect", &[3]), (Warning, "not_ready", &[3])]);
}

#[test]
fn recovery_is_advised_only_if_no_majority_runs() {
    let mut facts = with_failing_calls(1, &[(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)]);
    facts.cluster.leader_id = None;
    for running in [3, 2, 1] {
        facts.other_views.truncate(running - 1);
        assert_eq!(judge(&facts).iter().any(|finding| finding.help.contains("cluster recover")), running == 1);
    }
}

#[test]
fn number_of_voters_is_judged() {
    let mut facts = healthy();
    facts.cluster.members[2].role = Role::Learner;
    let findings = expect(&facts, &[(Advice, "even_voters", &[]), (Advice, "learner", &[3])]);
    assert_eq!(findings[1].help, "`rollcall cluster promote n3`");
    facts.cluster.members[2].replaces = Some(2);
    let findings = expect(&facts, &[(Advice, "even_voters", &[]), (Advice, "learner", &[3])]);
    assert!(findings[1].what.contains("the place of node 2"), "{findings:?}");
    facts.cluster.members.truncate(1);
    expect(&facts, &[(Advice, "one_voter", &[])]);

    // With three voters, a learner is there for its readers.
    let mut facts = healthy();
    let mut learner = facts.cluster.members[0].clone();
    (learner.node_id, learner.role) = (4, Role::Learner);
    facts.cluster.members.push(learner);
    expect(&facts, &[]);
    facts.cluster.members[3].lag_entries = Some(20_000);
    expect(&facts, &[(Warning, "member_lags", &[4])]);
}

#[test]
fn quorum_on_one_machine_or_in_one_zone_is_found() {
    expect(&with_metric(&[3], "boot=\"3\"", "boot=\"1\""), &[(Warning, "quorum_on_one_machine", &[1, 3])]);
    expect(&with_metric(&[3], "zone-3", "zone-2"), &[(Advice, "quorum_in_one_zone", &[2, 3])]);
    expect(&with_metric(&[1, 2, 3], "zone=\"zone-", "zone=\"\",was=\""), &[]);
    // Without metrics, the addresses say it. A cluster on loopback is a trial.
    let mut facts = healthy();
    facts.nodes.clear();
    expect(&facts, &[(Critical, "no_node_checked", &[])]);
    for member in &mut facts.cluster.members {
        member.peer_address = format!("127.0.0.1:79{}1", member.node_id);
    }
    expect(&facts, &[(Critical, "no_node_checked", &[]), (Advice, "quorum_on_one_machine", &[1, 2, 3])]);
}

#[test]
fn differences_between_nodes_are_found() {
    let mut facts = with_metric(&[2], "{setting=\"auth\"} 7.0", "{setting=\"auth\"} 9.0");
    let findings = expect(&facts, &[(Warning, "settings_differ", &[])]);
    assert_eq!(findings[0].what, "`auth` has different values: at nodes 1 and 3; at node 2");
    facts.cluster.members[0].version = Some("1.1.0".to_owned());
    let findings = expect(&facts, &[(Warning, "versions_differ", &[])]);
    assert!(findings[0].what.ends_with("1.0.0 (nodes 2 and 3), 1.1.0 (node 1)"), "{findings:?}");

    let mut facts = healthy();
    facts.strangers.push("http://10.9.0.1:7900".to_owned());
    expect(&facts, &[(Critical, "two_clusters", &[])]);
}

#[test]
fn program_below_the_level_of_its_cluster_is_found() {
    let mut facts = healthy();
    facts.cluster.feature_level = 11;
    facts.cluster.members[2].feature_level = 10;
    expect(&facts, &[(Critical, "program_too_old", &[3])]);
}

#[test]
fn upgrade_that_only_waits_for_the_operator_is_found() {
    let mut facts = healthy();
    facts.cluster.feature_level = 10;
    facts.cluster.unfinished_upgrade = Some(UnfinishedUpgrade { feature_level: 11, waits_for: vec![3] });
    expect(&facts, &[]);
    facts.cluster.unfinished_upgrade = Some(UnfinishedUpgrade { feature_level: 11, waits_for: Vec::new() });
    for (member, day) in facts.cluster.members.iter_mut().zip([20, 23, 21]) {
        member.started_at = Some(format!("2026-11-{day}T11:30:00.123Z"));
    }
    let findings = expect(&facts, &[(Warning, "upgrade_unfinished", &[])]);
    let says = "every node supports feature level 11 (for 3 d 0 h at least), but the cluster is at 10, ";
    assert!(findings[0].what.starts_with(says), "{findings:?}");
    assert!(findings[0].help.starts_with("`rollcall cluster upgrade --finish`"), "{findings:?}");
}

#[test]
fn warnings_of_nodes_have_a_remedy() {
    let mut facts = healthy();
    let warn = |facts: &mut Facts, id: u64, name: &str| {
        let warning = HealthWarning { name: name.to_owned(), detail: "it is bad".to_owned() };
        facts.nodes.entry(id).or_default().health.warnings.push(warning);
    };
    for (id, name) in [(1, "slow_flush"), (3, "slow_flush"), (2, "disk_space"), (2, "of_a_later_version")] {
        warn(&mut facts, id, name);
    }
    let findings = expect(
        &facts,
        &[(Critical, "disk_space", &[2]), (Warning, "of_a_later_version", &[2]), (Warning, "slow_flush", &[1, 3])],
    );
    assert_eq!(findings[2].what, "nodes 1 and 3: it is bad");

    let mut facts = healthy();
    let check = |name: &str, ok| ReadinessCheck { name: name.to_owned(), ok, detail: format!("{name} is {ok}") };
    facts.nodes.entry(2).or_default().health.checks = vec![check("leader", true), check("caught_up", false)];
    let findings = expect(&facts, &[(Warning, "not_ready", &[2])]);
    assert_eq!(findings[0].what, "node 2 (n2 at 10.0.0.2:7901) is not ready: caught_up is false");
}

#[test]
fn metrics_of_nodes_are_judged() {
    let flushes = with_metric(&[2], "{le=\"0.1\"} 9999", "{le=\"0.1\"} 9800");
    expect(&flushes, &[(Warning, "flushes_slow", &[2])]);
    let young = |fast| cluster(|_, metrics| metrics.replace("9999", fast).replace("10000", "50"));
    expect(&young("45"), &[]);
    expect(&young("30"), &[(Warning, "flushes_slow", &[1, 2, 3])]);
    expect(&with_metric(&[1], "open_fds 100", "open_fds 60000"), &[(Critical, "files_exhausted", &[1])]);
    let open = with_metric(&[1, 2], "{port=\"client\"} 0.0", "{port=\"client\"} 1.0");
    expect(&open, &[(Warning, "port_open", &[1, 2])]);
    let failing = with_metric(&[3], "targets_failing 0", "targets_failing 2");
    expect(&failing, &[(Warning, "alerts_fail", &[])]);
    let long = with_metric(&[1, 2, 3], "protection_age_seconds 60.0", "protection_age_seconds 7200.0");
    let findings = expect(&long, &[(Warning, "protection_lasts", &[])]);
    assert!(findings[0].what.contains("for 2 h 0 min"), "{findings:?}");
    let silent = "process_max_fds 65536\nrollcall_federation_peer_stale{peer=\"north\"} 1.0";
    let findings =
        expect(&with_metric(&[1, 2], "process_max_fds 65536", silent), &[(Warning, "cluster_silent", &[])]);
    assert_eq!(findings[0].help, "`rollcall federation status north`");
}

#[test]
fn old_backup_is_found() {
    let age = |nodes: &[u64], age: &str| with_metric(nodes, "backup_age_seconds 7200.0", age);
    // One node knows of a later backup.
    expect(&age(&[1, 2], "backup_age_seconds 90000.0"), &[]);
    let findings = expect(&age(&[1, 2, 3], "backup_age_seconds 90000.0"), &[(Warning, "backup_old", &[])]);
    assert_eq!(findings[0].what, "the last backup is 1 d 1 h old");
    let findings = expect(&age(&[1, 2, 3], "backup_age_seconds inf"), &[(Warning, "backup_old", &[])]);
    assert_eq!(findings[0].what, "the nodes know of no backup");
    let weekly = cluster(|_, metrics| metrics.replace(" 7200.0", " 90000.0").replace(" 21600.0", " 604800.0"));
    expect(&weekly, &[]);
}

#[test]
fn token_that_clients_use_and_that_ends_soon_is_found() {
    let token = |created_at: &str, expires_in_ms: Option<u64>, last_used_at: Option<&str>| {
        let token = json!({
            "id": "6a1f", "tenant": "acme", "role": "agent", "services": [], "verbs": [], "status": "active",
            "expires_in_ms": expires_in_ms, "description": "in Ulm", "created_by": null, "created_at": created_at,
            "rotated_at": null, "last_used_at": last_used_at, "revoked_at": null,
        });
        Facts { tokens: vec![serde_json::from_value(token).expect("a token")], ..healthy() }
    };
    let (day_ms, old, used) = (86_400_000, "2026-01-01T00:00:00Z", Some("2026-11-26T11:00:00Z"));
    let findings = expect(&token(old, Some(3 * day_ms), used), &[(Warning, "token_expiry", &[])]);
    assert_eq!(findings[0].what, "token 6a1f (in Ulm) ends in 3 d 0 h");
    assert!(
        findings[0].help.ends_with("`rollcall token create --role agent --tenant 'acme' --exact-service NAME`"),
        "{findings:?}"
    );
    expect(&token(old, Some(8 * day_ms), used), &[]);
    expect(&token(old, None, used), &[]);
    expect(&token(old, Some(3 * day_ms), None), &[]);
    expect(&token(old, Some(3 * day_ms), Some("2026-11-01T00:00:00Z")), &[]);
    let mut unused = token(old, Some(3 * day_ms), used);
    unused.tokens[0].in_use = Some(false);
    expect(&unused, &[]);
    expect(&token("2026-11-26T10:59:00Z", Some(25_000), used), &[(Warning, "token_expiry", &[])]);
}

#[test]
fn many_findings_of_a_kind_are_one_that_hides_no_tenant() {
    let token = |id: &str, tenant: &str, created_at: &str| {
        let token = json!({
            "id": id, "tenant": tenant, "role": "agent", "services": [], "verbs": [], "status": "active",
            "expires_in_ms": 60_000, "description": "", "created_by": null, "created_at": created_at,
            "rotated_at": null, "last_used_at": null, "revoked_at": null, "in_use": true,
        });
        serde_json::from_value(token).expect("a token")
    };
    let (old, new) = ("2026-01-01T00:00:00Z", "2026-11-26T11:00:00Z");
    let jobs = (0..200).map(|n| token(&format!("job{n}"), "ci", new));
    let tokens = jobs.chain([token("runner", "ci", old), token("orders", "prod", new)]).collect();
    let mut facts = Facts { tokens, ..healthy() };
    let findings = expect(&facts, &[(Warning, "token_expiry", &[]), (Warning, "token_expiry", &[])]);
    assert!(findings[0].what.starts_with("201 findings of one kind in the tenant ci, such as: token runner ends"));
    assert!(findings[0].parts.len() == 201 && findings[1].what.starts_with("token orders"), "{findings:?}");

    facts.tokens.extend((0..20).map(|n| token("other", &format!("a{n}"), new)));
    let findings = expect(&facts, &[(Warning, "token_expiry", &[])]);
    assert!(findings[0].what.contains("a9 (1), ci (201), prod (1), such as"), "{}", findings[0].what);
}

#[test]
fn faults_of_a_configuration_file_are_findings() {
    let (faults, unused) = (vec!["ttl: unknown key (line 2)".to_owned()], vec!["a: has no effect".to_owned()]);
    let config = Some(CheckedFile { file: "node.toml".to_owned(), faults, risks: Vec::new(), unused });
    let facts = Facts { config, ..healthy() };
    let findings = expect(&facts, &[(Critical, "configuration_faulty", &[]), (Advice, "setting_unused", &[])]);
    assert_eq!(findings[0].what, "node.toml: ttl: unknown key (line 2)");
}
