//! Questions between nodes about what only one of them knows: its health, the results of its checks, and how the
//! leader's alerts arrive.
//!
//! Questions and answers are JSON, so that nodes of different versions understand each other. A node that does not
//! know a question says so. The node that asks has already checked what its caller may see.

use std::collections::BTreeMap;

use rollcall_api::node_name::{self, NamedNode};
use rollcall_api::{CheckResult, NodeWarning};
use rollcall_check::cluster::{Reply, Request};
use rollcall_net::Warning;
use rollcall_net::address::split_address;
use rollcall_registry::{Instance, InstanceId, LeaseId, TargetName, TenantId, WallTime};
use rollcall_replica::{NodeId, Replica};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::background::alerts::Delivery;
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Question {
    /// The answer is [`MemberHealth`].
    Health,
    /// The answer is a list of [`CheckResult`], newest first.
    CheckResults { tenant: TenantId, id: InstanceId, lease: LeaseId, name: Option<String> },
    /// The answer is a [`Reply`].
    Attempts(Request),
    /// The answer is a [`Delivery`] for each target.
    Deliveries { tenant: TenantId },
    /// The answer is whether the node has the setting `auth`.
    AuthSetting,
}

impl Question {
    fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a question has no failing serializer")
    }
}

/// How a node does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberHealth {
    /// By the node's own clock.
    pub started_at: WallTime,
    /// Problems that do not stop the node.
    pub warnings: Vec<NodeWarning>,
}

fn encode(answer: &impl Serialize) -> Option<Vec<u8>> {
    serde_json::to_vec(answer).ok()
}

fn decode<T: DeserializeOwned>(answer: Option<Vec<u8>>) -> Option<T> {
    serde_json::from_slice(&answer?).ok()
}

/// Asks another node to try some checks, and fetches what it has found.
pub(crate) async fn ask_for_attempts(replica: &Replica, node: NodeId, request: Request) -> Option<Reply> {
    decode(replica.ask(node, &Question::Attempts(request).encode()).await)
}

pub(crate) fn named(replica: &Replica) -> Vec<NamedNode> {
    let members = replica.members().into_iter();
    members.map(|(id, it)| NamedNode::new(id, it.name.as_deref(), &it.peer_address, &it.api_address)).collect()
}

impl Node {
    /// Adds the members' names to a message that has their numbers.
    pub fn with_names(&self, message: &str) -> String {
        let nodes = self.try_running().map(|running| named(&running.replica)).unwrap_or_default();
        node_name::with_names(message, &nodes)
    }

    /// Whether a member advertises this host name, to clients or to the other nodes. `host` has no dot at its end.
    pub fn is_host_of_member(&self, host: &str) -> bool {
        let Ok(running) = self.try_running() else { return false };
        let has_host = |address: &str| {
            split_address(address).is_some_and(|(own, _)| own.trim_end_matches('.').eq_ignore_ascii_case(host))
        };
        let mut members = running.replica.members().into_iter();
        members.any(|(_, member)| has_host(&member.api_address) || has_host(&member.peer_address))
    }

    /// Answers another node. None for a question that this version does not know.
    pub(crate) fn answer_member(&self, question: &[u8]) -> Option<Vec<u8>> {
        let running = self.try_running().ok()?;
        match serde_json::from_slice::<Question>(question).ok()? {
            Question::Health => {
                let warning = |Warning { name, detail }| NodeWarning { name: name.to_owned(), detail };
                let warnings = self.warnings().into_iter().map(warning).collect();
                encode(&MemberHealth { started_at: running.started_at, warnings })
            }
            Question::CheckResults { tenant, id, lease, name } => {
                encode(&running.checker.results((tenant, id), lease, name.as_deref()))
            }
            Question::Attempts(request) => encode(&running.checker.reply(request)?),
            Question::Deliveries { tenant } => encode(&running.deliveries.of_tenant(&tenant)),
            Question::AuthSetting => encode(&self.config().auth),
        }
    }

    /// How each member does. Leaves out those that do not answer.
    pub async fn member_health(&self) -> Result<BTreeMap<NodeId, MemberHealth>, Error> {
        let answers = self.try_running()?.replica.ask_all(&Question::Health.encode()).await;
        Ok(answers.into_iter().filter_map(|(id, answer)| Some((id, decode(answer)?))).collect())
    }

    /// Whether each member has the setting `auth`. None for a member that does not answer.
    pub(crate) async fn auth_settings(&self, by: &Caller) -> Vec<(NodeId, Option<bool>)> {
        let answers = self.running(by).replica.ask_all(&Question::AuthSetting.encode()).await;
        answers.into_iter().map(|(id, answer)| (id, decode(answer))).collect()
    }

    /// The results of the last checks of an instance that the caller sees, newest first. None if the node that checks
    /// it does not answer.
    pub async fn check_results(
        &self,
        by: &Caller,
        instance: &Instance,
        name: Option<String>,
    ) -> Option<Vec<CheckResult>> {
        let ((tenant, id), lease) = (instance.key(), instance.lease);
        let question = Question::CheckResults { tenant, id, lease, name }.encode();
        let running = self.running(by);
        decode(running.replica.ask(running.checker.owner(instance)?, &question).await)
    }

    /// How the alerts arrive at each target of the caller's tenant. None if no leader answers.
    pub async fn deliveries(&self, by: &Caller) -> Option<BTreeMap<TargetName, Delivery>> {
        let replica = &self.running(by).replica;
        let question = Question::Deliveries { tenant: by.tenant.clone() }.encode();
        decode(replica.ask(replica.leader()?, &question).await)
    }
}
