//! Gets a node its identity: it founds a cluster alone or with others, joins one, or waits for an operator.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::Membership;
use openraft::entry::RaftEntry;
use openraft::storage::RaftLogStorageExt;
use rollcall_storage::{
    Agreement, ClusterId, DataDir, DiskId, Founder, Founding, Identity, LogEntry, Member, NodeId, NodeLog, log_id,
};
use tokio::time::Instant;

use crate::core::{Core, Raft};
use crate::failure::StartError;
use crate::membership::founding::{self, Answer, Candidate, Standing, Step};
use crate::membership::pending::{IdentitySaved, PendingNode};
use crate::membership::presence::{LISTEN_ROUND_TRIPS, LISTEN_TIME};
use crate::membership::{info_timeout, migration};
use crate::options::{Options, Search, StartMode};
use crate::peer::message::{IdentifyResponse, JoinRequest, JoinResponse};
use crate::peer::network::{self, AnyTransport, with_sources};
use crate::peer::{PeerRoute, SentFlag};
use crate::replica::FOUNDER;

/// Timeout for one attempt to join. It covers connecting, and the log entries that the members write.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
const JOIN_ROUND_TRIPS: u32 = 15;

/// Timeout for asking a node for its standing. Connecting takes most of it.
const STANDING_TIMEOUT: Duration = Duration::from_secs(2);
const STANDING_ROUND_TRIPS: u32 = 6;

/// The pause after all peers were asked.
const ROUND_PAUSE: Duration = Duration::from_millis(250);

/// The pause after a refusal, which usually lasts until an operator acts.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// Gets an identity for a directory without one, and saves it.
pub(crate) async fn new_identity(
    options: &Options,
    transport: &dyn AnyTransport,
    dir: &DataDir,
) -> Result<Identity, StartError> {
    // An older leader would admit this node, which could then only end.
    migration::check_programs(transport, options, None, options.start.peers()).await?;
    let node = NewNode { options, transport, dir };
    let (identity, saved) = match &options.start {
        StartMode::Bootstrap => {
            let cluster = ClusterId(rand::random());
            tracing::info!(%cluster, "founding a cluster");
            (identity(cluster, FOUNDER), None)
        }
        StartMode::Join { peers, token } => (node.join(peers, token.as_deref()).await?, None),
        StartMode::Wait(pending) => {
            let (path, peer) = (options.data_dir.display(), &options.peer_address);
            tracing::warn!(
                "{path} belongs to no cluster yet: waiting for `rollcall cluster add {peer}` at a member; \
                 --bootstrap founds a cluster, --join joins one"
            );
            pending.note_wait(format!("`rollcall cluster add {peer}` at a member, or for `replace` if it was one"));
            pending.show(node.description(), Standing::JoinsOnly);
            added_or(pending, std::future::pending()).await?
        }
        StartMode::Search(search) => added_or(&search.pending, node.search(search)).await?,
    };
    dir.write_identity(identity)?;
    if let Some(saved) = saved {
        saved.report();
    }
    Ok(identity)
}

fn identity(cluster_id: ClusterId, node_id: NodeId) -> Identity {
    Identity { cluster_id, node_id, removed: false }
}

/// Waits until an operator adds this node, or the node has found an identity by itself.
async fn added_or(
    pending: &PendingNode,
    found: impl Future<Output = Result<Identity, StartError>>,
) -> Result<(Identity, Option<IdentitySaved>), StartError> {
    let result = tokio::select! {
        (cluster, node, saved) = pending.wait_for_id() => {
            tracing::info!(%cluster, node, "an operator added this node to the cluster");
            Ok((identity(cluster, node), Some(saved)))
        }
        found = found => found.map(|identity| (identity, None)),
    };
    pending.close();
    result
}

enum NotJoined {
    Refused(StartError),
    /// No leader answered, for this reason.
    Unanswered(String),
}

/// The last reason for waiting, so that each is logged once.
#[derive(Default)]
struct Waiting {
    why: String,
    shown_by: Option<PendingNode>,
}

impl Waiting {
    fn of(search: &Search) -> Self {
        Self { why: String::new(), shown_by: Some(search.pending.clone()) }
    }

    /// Returns whether the reason is new.
    fn note(&mut self, what: &str, why: &str) -> bool {
        if let Some(pending) = &self.shown_by {
            pending.note_wait(format!("{what}: {why}"));
        }
        std::mem::replace(&mut self.why, why.to_owned()) != why
    }

    async fn pause(&mut self, what: &str, why: &str) {
        if self.note(what, why) {
            tracing::info!(why, "waiting for {what}");
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

const A_MEMBER: &str = "a member that accepts this node";
const THE_FOUNDERS: &str = "all founders, or for a member of their cluster";

struct NewNode<'a> {
    options: &'a Options,
    transport: &'a dyn AnyTransport,
    dir: &'a DataDir,
}

impl NewNode<'_> {
    fn description(&self) -> IdentifyResponse {
        let Options { api_address, learner, feature_level, .. } = self.options;
        IdentifyResponse {
            identity: None,
            api_address: api_address.clone(),
            learner: *learner,
            feature_level: *feature_level,
        }
    }

    /// Tries until a leader accepts or refuses this node.
    async fn join(&self, peers: &[String], token: Option<&str>) -> Result<Identity, StartError> {
        let mut waiting = Waiting::default();
        loop {
            match self.ask_to_join(peers, token, PeerRoute::Join).await {
                Ok(identity) => return Ok(identity),
                Err(NotJoined::Refused(error)) => return Err(error),
                Err(NotJoined::Unanswered(why)) => waiting.pause(A_MEMBER, &why).await,
            }
        }
    }

    /// Asks one member after the other to accept this node. Members name the leader.
    async fn ask_to_join(
        &self,
        peers: &[String],
        token: Option<&str>,
        route: PeerRoute,
    ) -> Result<Identity, NotJoined> {
        let Self { options, transport, .. } = *self;
        let request = JoinRequest {
            api_address: options.api_address.clone(),
            peer_address: options.peer_address.clone(),
            learner: options.learner,
            token: token.map(str::to_owned),
            feature_level: options.feature_level,
        };
        let timeout = options.patience().wait(JOIN_TIMEOUT, JOIN_ROUND_TRIPS);
        let mut why = "no member is the leader".to_owned();
        for peer in peers {
            let mut address = peer.clone();
            // Asks the given address, then the leader that it names. One more attempt covers a change of leader.
            for _ in 0..3 {
                match network::call(transport, &address, route, &request, timeout, SentFlag::default()).await {
                    Ok(JoinResponse::Accepted { cluster, node_id }) => {
                        tracing::info!(%cluster, node = node_id, peer = address, "joined the cluster");
                        return Ok(identity(cluster, node_id));
                    }
                    Ok(JoinResponse::Refused { reason }) => {
                        return Err(NotJoined::Refused(StartError::JoinRefused { peer: address, reason }));
                    }
                    Ok(JoinResponse::NotLeader { leader_peer_address: Some(leader) }) => address = leader,
                    Ok(JoinResponse::NotLeader { leader_peer_address: None }) => break,
                    Err(error) => {
                        why = with_sources(&error);
                        break;
                    }
                }
            }
        }
        Err(NotJoined::Unanswered(why))
    }

    /// Joins the peers' cluster if they have one. Otherwise founds it with them, if this node may.
    async fn search(&self, search: &Search) -> Result<Identity, StartError> {
        if let Some(Founding { disk, agreement: Some(agreement) }) = self.dir.founding()? {
            return Ok(self.finish_founding(search, disk, &agreement).await);
        }
        let route = if search.replaces_lost { PeerRoute::JoinInstead } else { PeerRoute::Join };
        let (mut standing, mut waiting) = (self.first_standing(search)?, Waiting::of(search));
        let listens_until = Instant::now() + self.options.patience().wait(LISTEN_TIME, LISTEN_ROUND_TRIPS);
        let address = &self.options.peer_address;
        tracing::info!(
            "asking the nodes in `join`; if the cluster runs only on others, `rollcall cluster add {address}` there \
             adds this node"
        );
        loop {
            let (answers, members) = self.survey(&search.pending, &search.peers, &standing).await;
            if !members.is_empty() {
                match self.ask_to_join(&members, search.token.as_deref(), route).await {
                    Ok(identity) => return Ok(identity),
                    Err(NotJoined::Unanswered(why)) => waiting.pause(A_MEMBER, &why).await,
                    Err(NotJoined::Refused(error)) => {
                        if waiting.note(A_MEMBER, &error.to_string()) {
                            tracing::warn!("{error}; this node waits, and asks again");
                        }
                        tokio::time::sleep(REFUSED_PAUSE).await;
                    }
                }
                continue;
            }
            // A cluster may have more members than its founders, and outlive all their disks.
            if let Some(calls) = search.pending.other_cluster().has_called() {
                let why = format!(
                    "{calls}, so this node founds no other; at a member, run `rollcall cluster replace {address}` if \
                     that address is still a member's, or else `rollcall cluster add {address}`"
                );
                waiting.pause(A_MEMBER, &why).await;
                continue;
            }
            let Standing::Empty(candidate) = &mut standing else {
                let silence = answers.into_iter().find_map(|(_, answer)| answer.err());
                waiting.pause(A_MEMBER, silence.as_deref().unwrap_or("no node in `join` is a member")).await;
                continue;
            };
            match founding::next_step(candidate, &answers) {
                Ok(Step::Propose(_)) if Instant::now() < listens_until => {
                    waiting.pause("calls of an existing cluster", "all founders are empty").await;
                }
                Ok(Step::Propose(proposal)) => candidate.proposal = Some(proposal),
                Ok(Step::Agree(agreement)) => {
                    let disk = candidate.own.disk;
                    self.dir.write_founding(&Founding { disk, agreement: Some(agreement.clone()) })?;
                    return Ok(self.finish_founding(search, disk, &agreement).await);
                }
                Err(why) => waiting.pause(THE_FOUNDERS, &why).await,
            }
        }
    }

    fn first_standing(&self, search: &Search) -> Result<Standing, StartError> {
        if let Some(Identity { cluster_id: cluster, node_id: node, .. }) = self.dir.former_identity() {
            tracing::info!(%cluster, node, "the node of this directory was removed or lost data; joining as a new node");
            return Ok(Standing::Removed(cluster));
        }
        if !search.founds || self.options.learner {
            return Ok(Standing::JoinsOnly);
        }
        let disk = self.dir.founding()?.map_or_else(|| DiskId(rand::random()), |founding| founding.disk);
        self.dir.write_founding(&Founding { disk, agreement: None })?;
        let Options { api_address, peer_address, feature_level, .. } = self.options.clone();
        let own = Founder { disk, api_address, peer_address, feature_level };
        Ok(Standing::Empty(Candidate { own, founders: search.peers.clone(), proposal: None }))
    }

    /// Waits for the other founders, after this one has stored the agreement.
    async fn finish_founding(&self, search: &Search, disk: DiskId, agreement: &Agreement) -> Identity {
        // The settings may have changed since.
        let founders: Vec<_> = agreement.founders.iter().map(|founder| founder.peer_address.clone()).collect();
        let (standing, mut waiting) = (Standing::Agreed(agreement.clone()), Waiting::of(search));
        loop {
            let (answers, _) = self.survey(&search.pending, &founders, &standing).await;
            let Err(why) = founding::may_start(agreement, &answers) else { break };
            waiting.pause(THE_FOUNDERS, &why).await;
        }
        let (cluster, node) = (agreement.cluster_id(), agreement.node_id(disk).expect("only a founder agrees"));
        tracing::info!(%cluster, node, founders = founders.join(","), "founding a cluster");
        identity(cluster, node)
    }

    /// Shows this node's standing, and then asks the peers for theirs. Also returns those that are members.
    async fn survey<'a>(
        &self,
        pending: &PendingNode,
        peers: &'a [String],
        own: &Standing,
    ) -> (Vec<Answer<'a>>, Vec<String>) {
        pending.show(self.description(), own.clone());
        let timeout = self.options.patience().wait(STANDING_TIMEOUT, STANDING_ROUND_TRIPS);
        let asked = peers.iter().map(|peer| async move {
            if *peer == self.options.peer_address {
                return Ok(own.clone());
            }
            network::call(self.transport, peer, PeerRoute::Founding, &(), timeout, SentFlag::default()).await
        });
        let (mut answers, mut members) = (Vec::new(), Vec::new());
        for (peer, answer) in peers.iter().zip(join_all(asked).await) {
            if matches!(answer, Ok(Standing::Member(_))) {
                members.push(peer.clone());
            }
            answers.push((peer.as_str(), answer.map_err(|error| with_sources(&error))));
        }
        (answers, members)
    }
}

/// Writes the first membership, with the founder alone. Does nothing if it exists.
pub(crate) async fn bootstrap(raft: &Raft, options: &Options) -> Result<(), StartError> {
    let fatal = |source: Box<dyn std::error::Error + Send + Sync>| StartError::Raft { source };
    if raft.is_initialized().await.map_err(|error| fatal(error.into()))? {
        return Ok(());
    }
    let founder = Member {
        name: None,
        api_address: options.api_address.clone(),
        peer_address: options.peer_address.clone(),
        learner: false,
        replaces: None,
        feature_level: options.feature_level,
    };
    raft.initialize(BTreeMap::from([(FOUNDER, founder)])).await.map_err(|error| fatal(error.into()))
}

/// Writes the founders' agreement into an empty log, and then removes it from the directory.
///
/// All founders write the same entry. openraft's `initialize` would also begin an election without a pre-vote, so a
/// late founder would depose the first leader.
pub(crate) async fn write_founders(dir: &DataDir, own: Identity, log: &mut impl NodeLog) -> Result<(), StartError> {
    let Some(Founding { agreement, .. }) = dir.founding()? else { return Ok(()) };
    let failed = |source: Box<dyn Error + Send + Sync>| StartError::Raft { source };
    let is_empty = log.get_log_state().await.map_err(|error| failed(error.into()))?.last_log_id.is_none();
    if let Some(agreement) = agreement.filter(|agreement| is_empty && agreement.cluster_id() == own.cluster_id) {
        let entry = LogEntry::new_membership(log_id(0, 0, 0), first_membership(agreement));
        log.blocking_append([entry]).await.map_err(|error| failed(error.into()))?;
    }
    Ok(dir.end_founding()?)
}

fn first_membership(Agreement { founders }: Agreement) -> Membership<NodeId, Member> {
    let feature_level = founders.iter().map(|founder| founder.feature_level).min().unwrap_or_default();
    let members = founders.into_iter().map(|Founder { api_address, peer_address, .. }| Member {
        api_address,
        peer_address,
        feature_level,
        ..Member::default()
    });
    let members: BTreeMap<NodeId, Member> = (FOUNDER..).zip(members).collect();
    Membership::new(vec![members.keys().copied().collect()], members).expect("all voters are members")
}

/// The other members at the addresses that this node would join. A node that was away for long may know none of them.
pub(crate) async fn members_to_join(core: &Core) -> Vec<(NodeId, String)> {
    let (transport, timeout) = (core.network.transport(), info_timeout(core));
    let asked = core.options.start.peers().iter().map(|peer| async move {
        let asked = network::call(transport, peer, PeerRoute::Identify, &(), timeout, SentFlag::default());
        let response: IdentifyResponse = asked.await.ok()?;
        let (cluster, id) = response.identity?;
        (cluster == core.cluster && id != core.node_id).then(|| (id, peer.clone()))
    });
    join_all(asked).await.into_iter().flatten().collect()
}
