//! Assigns instances to the nodes that check them. Each node computes this from its own view of the live nodes. Nodes
//! may disagree for a while, because each writes only certain results, and a verdict is not repeated.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_api::node_name::name_of;
use rollcall_check::cluster::hash;
use rollcall_registry::TenantId;
use rollcall_replica::{ClusterStatus, MemberStatus, NodeId};

/// A node loses its share after missing this many answers in a row. So one late answer moves nothing.
const MISSES_MAX: u32 = 3;

/// A node that lags further behind learns too late which instances to check.
const LAG_ENTRIES_MAX: u64 = 10_000;

/// A node that checks instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Prober {
    pub(crate) node_id: NodeId,
    pub(crate) name: Box<str>,
    pub(crate) api_address: Box<str>,
}

/// Sorted by node id.
pub(super) type Probers = Arc<[Prober]>;

/// Tracks which nodes have answered recently.
#[derive(Debug, Default)]
pub(super) struct ProberTracker {
    /// How many answers in a row a node has missed. Has no entry for a node that never answered.
    missed: BTreeMap<NodeId, u32>,
}

impl ProberTracker {
    /// Takes the current status of all nodes, and returns those that count as alive.
    pub(super) fn update(&mut self, status: &ClusterStatus) -> Probers {
        self.missed.retain(|known, _| status.members.iter().any(|member| member.node_id == *known));
        let mut alive: Vec<_> = status.members.iter().filter_map(|member| self.observe(member)).collect();
        alive.sort_by_key(|prober| prober.node_id);
        alive.into()
    }

    fn observe(&mut self, member: &MemberStatus) -> Option<Prober> {
        let answers = member.reachable && member.lag_entries.is_some_and(|lag| lag <= LAG_ENTRIES_MAX);
        if answers {
            self.missed.insert(member.node_id, 0);
        }
        let missed = self.missed.get_mut(&member.node_id)?;
        if !answers {
            *missed = missed.saturating_add(1);
        }
        let name = name_of(member.name.as_deref(), &member.peer_address).into();
        let prober = Prober { node_id: member.node_id, name, api_address: member.api_address.as_str().into() };
        (*missed < MISSES_MAX).then_some(prober)
    }
}

/// Chooses the live node that checks an instance, by rendezvous hashing: the one with the highest common hash. If a
/// node dies, only its own share moves, and the others get equal parts of it.
pub(super) fn prober<'p>(probers: &'p [Prober], tenant: &TenantId, id: &str) -> Option<&'p Prober> {
    let name = hash(0, tenant, id);
    probers.iter().max_by_key(|prober| (mix(name ^ mix(prober.node_id)), prober.node_id))
}

/// The mixing function of SplitMix64. It is a bijection, and each bit of the input affects all others.
fn mix(number: u64) -> u64 {
    let z = number.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use rollcall_registry::{ClusterTime, Epoch, FEATURE_LEVEL, Revision};

    use super::*;

    fn probers(ids: &[NodeId]) -> Vec<Prober> {
        ids.iter().map(|id| Prober { node_id: *id, name: "".into(), api_address: "a:1".into() }).collect()
    }

    fn shares(ids: &[NodeId]) -> Vec<NodeId> {
        let (probers, tenant) = (probers(ids), TenantId::parse("t").unwrap());
        (0..10_000).map(|n| prober(&probers, &tenant, &format!("web-{n}")).unwrap().node_id).collect()
    }

    #[test]
    fn only_the_share_of_a_dead_node_moves() {
        let (before, after) = (shares(&[1, 7, 9]), shares(&[1, 9]));
        for id in [1, 7, 9] {
            let share = before.iter().filter(|prober| **prober == id).count();
            assert!((3_000..3_700).contains(&share), "{id} has {share} of 10000");
        }
        let moved: Vec<_> = before.iter().zip(&after).filter(|(before, after)| before != after).collect();
        assert!(moved.iter().all(|(before, _)| **before == 7), "the shares of other nodes moved");
        let inherited = moved.iter().filter(|(_, after)| **after == 1).count();
        assert!((1_450..1_900).contains(&inherited), "one inherited {inherited} of {}", moved.len());
    }

    #[test]
    fn shares_differ_between_tenants() {
        let probers = probers(&[1, 2, 3]);
        let shares_of = |tenant: &str| {
            let tenant = TenantId::parse(tenant).unwrap();
            (0..100).map(|n| prober(&probers, &tenant, &n.to_string()).unwrap().node_id).collect::<Vec<_>>()
        };
        assert_ne!(shares_of("a"), shares_of("b"));
        assert_eq!(prober(&[], &TenantId::parse("a").unwrap(), "x"), None);
    }

    fn status(members: &[(NodeId, bool, Option<u64>)]) -> ClusterStatus {
        let member = |&(node_id, reachable, lag_entries): &(NodeId, bool, Option<u64>)| MemberStatus {
            name: None,
            node_id,
            voter: true,
            api_address: format!("host-{node_id}:1"),
            peer_address: String::new(),
            replaces: None,
            reachable,
            applied_index: None,
            lag_entries,
            version: None,
            feature_level: FEATURE_LEVEL,
        };
        ClusterStatus {
            cluster_id: String::new(),
            epoch: Epoch(0),
            node_id: 1,
            leader_id: None,
            term: 1,
            revision: Revision(0),
            applied_index: 0,
            committed_index: 0,
            membership_index: 0,
            members_changing: false,
            feature_level: FEATURE_LEVEL,
            cluster_time: ClusterTime(0),
            autopilot: None,
            members: members.iter().map(member).collect(),
        }
    }

    #[test]
    fn node_loses_its_share_after_three_missed_answers() {
        let mut tracker = ProberTracker::default();
        let mut observe = |answers: bool| {
            let members = [(1, true, Some(0)), (2, answers, answers.then_some(0))];
            tracker.update(&status(&members)).iter().map(|prober| prober.node_id).collect::<Vec<_>>()
        };
        assert_eq!(observe(false), [1], "node 2 has never answered");
        assert_eq!(observe(true), [1, 2]);
        assert_eq!((observe(false), observe(false), observe(false)), (vec![1, 2], vec![1, 2], vec![1]));
        assert_eq!((observe(true), observe(false)), (vec![1, 2], vec![1, 2]));
    }

    #[test]
    fn lagging_nodes_check_nothing() {
        let mut tracker = ProberTracker::default();
        let members = [(3, true, Some(0)), (2, true, Some(1 << 20))];
        let probers = tracker.update(&status(&members));
        assert_eq!(probers.iter().map(|prober| prober.node_id).collect::<Vec<_>>(), [3]);
    }
}
