//! Metrics of the replica, its registry and its data directory.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::registry::Unit;
use rollcall_registry::{MARGIN_PARTS, Tally};
use rollcall_replica::meter::Counts;
use rollcall_replica::{Follower, Meters, Observation, Replica};

use super::encode::{NS_PER_SECOND, Writer};
use crate::background::environment;
use crate::node::Node;
use crate::time::wall;
use crate::write::audit::backlog;

/// Upper bounds of [`Tally::renewed`], in thousandths of a TTL.
const MARGIN_PERMILLE: [u64; MARGIN_PARTS + 1] = [0, 100, 200, 300, 400, 500, 600, 700, 800, 900, 1_000];

#[derive(Debug)]
pub(super) struct Collected(pub(super) Node);

impl Collector for Collected {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        let mut writer = Writer(encoder);
        build_info(&mut writer)?;
        // The other metrics need the replica.
        let Ok(running) = self.0.try_running() else { return Ok(()) };
        let replica = &running.replica;
        let observed = replica.observe();
        raft(&mut writer, &observed)?;
        peers(&mut writer, &observed.followers)?;
        work(&mut writer, replica, &observed)?;
        registry(&mut writer, &observed)?;
        protection(&mut writer, replica)?;
        let help = "Issuers whose keys this node could not fetch the last time, including jwt_jwks_url.";
        writer.gauge("issuers_failing", help, None, self.0.key_warnings().len() as f64)?;
        self.backups(&mut writer)?;
        // The questions about such a disk might hang too, and with them the metric that shows it.
        if replica.hanging_disk().is_some() { Ok(()) } else { self.disk(&mut writer, replica) }
    }
}

fn build_info(writer: &mut Writer<'_>) -> fmt::Result {
    let version = [("version", env!("CARGO_PKG_VERSION").to_owned())];
    writer.gauges("build_info", "Always 1. The label is the program's version.", None, [(version, 1.0)])?;
    let is_quick = f64::from(environment::IS_QUICK_BUILD);
    writer.gauge("quick_build", "1 if the program was built without optimisation.", None, is_quick)
}

fn raft(writer: &mut Writer<'_>, observed: &Observation) -> fmt::Result {
    let flag = |holds: bool| f64::from(u8::from(holds));
    writer.gauge("raft_is_leader", "1 if this node leads.", None, flag(observed.is_leader))?;
    writer.gauge("raft_leader_known", "1 if this node knows a leader.", None, flag(observed.leader.is_some()))?;
    writer.gauge("raft_term", "The current term. Each election starts a new one.", None, observed.term as f64)?;
    let index = |name, help, index| (name, help, index as f64);
    for (name, help, index) in [
        index("raft_last_log_index", "Index of the last entry in this node's log.", observed.last_log_index),
        index(
            "raft_committed_index",
            "Index of the last entry that this node knows to be committed.",
            observed.committed_index,
        ),
        index("raft_applied_index", "Index of the last entry that this node has applied.", observed.applied_index),
    ] {
        writer.gauge(name, help, None, index)?;
    }
    let roles = [("voter", observed.voters), ("learner", observed.learners)];
    let members = roles.map(|(role, count)| ([("role", role.to_owned())], count as f64));
    writer.gauges("raft_members", "Members by role, including this node.", None, members)?;
    writer.gauge("feature_level", "The cluster's feature level.", None, observed.feature_level.0 as f64)?;
    let help = "The feature level that this node's program supports.";
    writer.gauge("program_feature_level", help, None, observed.program_feature_level.0 as f64)?;
    let caught_up = flag(observed.staleness.is_some());
    writer.gauge(
        "caught_up",
        "1 once this node has caught up since it started. Before that it refuses reads.",
        None,
        caught_up,
    )?;
    let staleness = observed.staleness.map_or(f64::NAN, |staleness| staleness.as_secs_f64());
    let help = "How old the registry that this node shows may be. NaN before it has caught up.";
    writer.gauge("staleness", help, Some(Unit::Seconds), staleness)?;
    let help = "Members whose state differed from this node's at their last comparison.";
    writer.gauge("digest_mismatches", help, None, observed.differing_peers.len() as f64)?;
    let offset = observed.clock_offset_ms.map_or(f64::NAN, |ms| ms as f64 / 1_000.0);
    let help = "Offset of the peer whose wall clock differs most. NaN before this node has asked one.";
    writer.gauge("clock_offset", help, Some(Unit::Seconds), offset)
}

/// Only the leader knows these. Other nodes have no samples.
fn peers(writer: &mut Writer<'_>, followers: &[Follower]) -> fmt::Result {
    let peer = |follower: &Follower| [("peer", follower.node_id.to_string())];
    let lag = followers.iter().map(|follower| (peer(follower), follower.lag_entries as f64));
    writer.gauges("raft_peer_lag_entries", "At the leader: entries that a peer lacks.", None, lag)?;
    let answers = followers.iter().map(|follower| {
        let [peer] = peer(follower);
        let role = if follower.voter { "voter" } else { "learner" };
        ([peer, ("role", role.to_owned())], f64::from(u8::from(follower.answers)))
    });
    let help = "At the leader: 1 for a peer that answered within the longest election timeout.";
    writer.gauges("raft_peer_answers", help, None, answers)
}

fn work(writer: &mut Writer<'_>, replica: &Replica, observed: &Observation) -> fmt::Result {
    let Meters {
        log_flush,
        commit,
        forward,
        entry_commands,
        leader_changes,
        snapshots_sent,
        snapshots_received,
        autopilot_removals,
        digest_comparisons,
        outages,
        leases_spared,
    } = replica.meters();
    let state = replica.registry().meters();
    for (name, help, histogram) in [
        ("log_flush_duration", "Time to flush the log to disk. Every write waits for a flush.", &**log_flush),
        ("commit_duration", "At the leader: time from the proposal of an entry until it is applied.", commit),
        ("forward_duration", "At a follower: time for a batch to the leader and back.", forward),
        ("apply_duration", "Time to apply one entry, including the wait for readers.", &state.apply),
        ("checkpoint_duration", "Time to write one checkpoint of the state.", &state.checkpoint),
    ] {
        writer.histogram(name, help, Some(Unit::Seconds), &histogram.counts(), NS_PER_SECOND)?;
    }
    let help = "At the leader: commands in one log entry, with each renewed lease as one.";
    writer.histogram("entry_commands", help, None, &entry_commands.counts(), 1.0)?;
    for (name, help, counter) in [
        ("leader_changes", "Changes of leader that this node has seen.", leader_changes),
        ("check_leases_spared", "At the leader: leases renewed because their check had not failed.", leases_spared),
        ("snapshots_sent", "Whole snapshots sent to peers.", snapshots_sent),
        ("snapshots_received", "Whole snapshots received.", snapshots_received),
        (
            "autopilot_removals",
            "Nodes that this leader removed because it could not reach them for too long.",
            autopilot_removals,
        ),
        ("digest_comparisons", "Comparisons of this node's state with that of another member.", digest_comparisons),
        ("outages", "Outages after which this leader gave all leases a grace.", outages),
    ] {
        writer.counter(name, help, None, counter.get() as f64)?;
    }
    let help = "For how long the flush of the log that is under way has been waiting for the disk. 0 if none is.";
    writer.gauge("log_flush_waiting", help, Some(Unit::Seconds), observed.disk_wait.as_secs_f64())?;
    let help = "For how long a line has been waiting for the audit log's reader or disk. 0 if none is.";
    writer.gauge("audit_waiting", help, Some(Unit::Seconds), backlog::waited().as_secs_f64())?;
    let waiting = observed.waiting_requests as f64;
    writer.gauge("queue_requests", "Writes that wait in the queue.", None, waiting)?;
    let help = "Memory of the writes that wait or are in progress. The node refuses more than 128 MiB.";
    writer.gauge("queue", help, Some(Unit::Bytes), observed.waiting_bytes as f64)
}

fn registry(writer: &mut Writer<'_>, observed: &Observation) -> fmt::Result {
    writer.gauge(
        "instances",
        "Registered instances, including offline ones. Each has a lease.",
        None,
        observed.instances as f64,
    )?;
    let help = "Silent instances that protection keeps in the registry.";
    writer.gauge("suspects", help, None, observed.suspects as f64)?;
    let help = "Tenants whose protection from a mass expiry is in force.";
    writer.gauge("tenants_protected", help, None, observed.tenants_protected as f64)?;
    let help = "Events and schemas of all tenants.";
    writer.gauge("definitions", help, None, observed.definitions as f64)?;
    let help = "Size of all definitions. The registry refuses more than 256 MiB, or 16 MiB for one tenant.";
    writer.gauge("definitions", help, Some(Unit::Bytes), observed.definition_bytes as f64)?;
    writer.gauge("revision", "The number of the last visible change.", None, observed.revision.0 as f64)?;
    let help = "Cluster time. It stands still while no leader has a quorum.";
    writer.gauge("cluster_time", help, Some(Unit::Seconds), observed.cluster_time.0 as f64 / 1_000.0)?;
    let Tally { created, replaced, deregistered, lapsed, suspected, expired, renewed, margin_permille } =
        observed.tally;
    let registrations = [([("result", "created")], created), ([("result", "replaced")], replaced)];
    writer.counters(
        "registrations",
        "Applied registrations of new instances and new incarnations.",
        registrations,
    )?;
    for (name, help, count) in [
        ("deregistrations", "Applied deregistrations.", deregistered),
        ("renewals", "Applied renewals of leases.", renewed.iter().sum()),
        ("lapses", "Applied: instances that became offline because they sent no heartbeats.", lapsed),
        ("suspicions", "Applied: instances that fell silent while protection kept them in the registry.", suspected),
        ("expiries", "Applied: instances that the registry removed because they sent no heartbeats.", expired),
    ] {
        writer.counter(name, help, None, count as f64)?;
    }
    // No lease has more than its whole TTL left.
    let counts =
        Counts { bounds: &MARGIN_PERMILLE, counts: renewed.into_iter().chain([0]).collect(), sum: margin_permille };
    let help = "The share of its TTL that a lease had left when it was renewed. 0 is after the deadline.";
    writer.histogram("renewal_margin", help, Some(Unit::Other("ratio".to_owned())), &counts, 1e3)
}

fn protection(writer: &mut Writer<'_>, replica: &Replica) -> fmt::Result {
    let since = replica.registry().read(|state| state.protection_statuses().filter_map(|(_, now)| now.since).min());
    let ms = since.map_or(0, |since| wall().0.saturating_sub(since.0));
    let help = "How long the protection of a tenant has been in force: the longest. 0 if none is.";
    writer.gauge("protection_age", help, Some(Unit::Seconds), ms as f64 / 1_000.0)
}

impl Collected {
    fn backups(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let backups = self.0.backups();
        let age = backups.age().map_or(f64::INFINITY, |age| age.as_secs_f64());
        let help = "Age of the cluster's last backup, by a node or an operator. Infinite if this node knows of none.";
        writer.gauge("backup_age", help, Some(Unit::Seconds), age)?;
        let is_blocked = f64::from(u8::from(backups.warning().is_some()));
        let help = "1 if this node should make backups, but its directory cannot be used or its last backup failed.";
        writer.gauge("backup_blocked", help, None, is_blocked)?;
        let interval = backups.interval().unwrap_or_default().as_secs_f64();
        let help = "Time between two backups that the nodes make by themselves. 0 if this node makes none.";
        writer.gauge("backup_interval", help, Some(Unit::Seconds), interval)
    }

    fn disk(&self, writer: &mut Writer<'_>, replica: &Replica) -> fmt::Result {
        let usage = replica.disk_usage().map(|(store, bytes)| ([("store", store.to_owned())], bytes as f64));
        writer.gauges("data", "Size of the data directory, by store.", Some(Unit::Bytes), usage)?;
        let space = environment::disk_space(&self.0.config().data_dir).map(|(size, free)| (size as f64, free as f64));
        let (size, free) = space.unwrap_or((f64::NAN, f64::NAN));
        writer.gauge("data_filesystem_size", "Size of the data directory's file system.", Some(Unit::Bytes), size)?;
        let help = "Free space of the data directory's file system.";
        writer.gauge("data_filesystem_free", help, Some(Unit::Bytes), free)
    }
}
