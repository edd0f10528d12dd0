//! What the operator must change before a node gets this program: settings with which it would not start, and binding
//! rules by which it would admit nobody.
//!
//! A node does not tell its settings over the API, so the command reads them on its own machine, as `serve` would.

use futures_util::future::join_all;
use rollcall_api::{Cluster, Member};
use rollcall_client::{Client, with_sources};

use super::{Obstacle, VERSION};
use crate::args::Global;
use crate::command::binding::{admits_nobody, without_condition};
use crate::command::cluster::PROBE_TIMEOUT;
use crate::command::config::NodeSettings;
use crate::command::{FEATURE_LEVEL, contacts};

const SETTINGS_REFUSED: &str = "settings_refused";
const RULE_WITHOUT_CONDITION: &str = "rule_without_condition";
const CANNOT_CHECK: &str = "cannot_check";

/// The obstacles that only the operator can remove.
pub(super) const CODES: [&str; 3] = [SETTINGS_REFUSED, RULE_WITHOUT_CONDITION, CANNOT_CHECK];

#[derive(Default)]
pub(super) struct Changes {
    pub(super) obstacles: Vec<Obstacle>,
    pub(super) not_checked: Vec<String>,
}

pub(super) async fn find(global: &Global, client: &Client, cluster: &Cluster, settings: &NodeSettings) -> Changes {
    let is_older = |member: &&Member| member.reachable && member.feature_level < FEATURE_LEVEL;
    let older: Vec<&Member> = cluster.members.iter().filter(is_older).collect();
    // If all nodes run this program, the check is for a restart, which changes nothing about the rules.
    let is_upgrade = !older.is_empty();
    let mut changes = Changes::default();
    changes.judge_settings(settings, is_upgrade);
    if is_upgrade {
        changes.obstacles.extend(keys_without_auth(global, cluster, &older).await);
        // The list would wait for a leader, whose absence is an obstacle already.
        if cluster.leader_id.is_some() {
            changes.obstacles.extend(rules_without_condition(client).await);
        }
    }
    changes
}

impl Changes {
    fn judge_settings(&mut self, settings: &NodeSettings, is_upgrade: bool) {
        match settings {
            NodeSettings::Read { faults, .. } if faults.is_empty() => {}
            NodeSettings::Read { origin, faults } => {
                let detail = format!("version {VERSION} would not start with {origin}: {}", faults.join("; "));
                self.obstacles.push(Obstacle { code: SETTINGS_REFUSED, detail });
            }
            NodeSettings::Unreadable { why } if is_upgrade => {
                let detail = format!("the node's settings are not checked ({why}): run this command as root");
                self.obstacles.push(Obstacle { code: CANNOT_CHECK, detail });
            }
            NodeSettings::Unreadable { why } => self.not_checked.push(format!("the node's settings: {why}")),
            NodeSettings::Unknown if is_upgrade => self.not_checked.push(format!(
                "whether version {VERSION} starts with the next node's settings, such as its `jwt_*` keys: run this \
                 command on that node's machine or with its variables, or name its file by --config"
            )),
            NodeSettings::Unknown => {}
        }
    }
}

/// The one refused setting that a node of the previous release shows by its answers.
async fn keys_without_auth(global: &Global, cluster: &Cluster, older: &[&Member]) -> Option<Obstacle> {
    // This machine may reach the nodes only by other addresses than their own.
    let given = global.endpoints().filter(|endpoint| !contacts::is_member(cluster, endpoint)).cloned();
    let members = older.iter().map(|member| contacts::endpoint_of(global, &member.api_address));
    let asked = given.chain(members).map(|endpoint| async move {
        let client = contacts::client_of(global, &endpoint)?.with_timeout(PROBE_TIMEOUT);
        client.has_jwt_keys_without_auth().await.ok()?.then_some(endpoint)
    });
    let endpoints: Vec<String> = join_all(asked).await.into_iter().flatten().collect();
    (!endpoints.is_empty()).then(|| Obstacle {
        code: SETTINGS_REFUSED,
        detail: format!(
            "version {VERSION} would not start at {}, which has a key in a `jwt_*` setting, but no `auth`: set `auth`, \
             or remove these settings, and restart the node with its old program",
            endpoints.join(" and at ")
        ),
    })
}

async fn rules_without_condition(client: &Client) -> Vec<Obstacle> {
    match client.binding_rules().await {
        Ok(list) => {
            let obstacle = |(name, step): (&str, &str)| Obstacle {
                code: RULE_WITHOUT_CONDITION,
                detail: format!("{}: {step}", admits_nobody(name)),
            };
            without_condition(&list).map(obstacle).collect()
        }
        Err(error) if error.status() == Some(403) => {
            let detail = "the binding rules are not checked, because this token may not list them: use the token of an \
                          `admin` of all tenants, without scopes";
            vec![Obstacle { code: CANNOT_CHECK, detail: detail.to_owned() }]
        }
        Err(error) => {
            let detail = format!("the binding rules are not checked: {}", with_sources(&error));
            vec![Obstacle { code: if error.is_transient() { "no_answer" } else { CANNOT_CHECK }, detail }]
        }
    }
}
