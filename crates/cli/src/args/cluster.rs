//! `rollcall cluster …`.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use rollcall_bench::args::parse_positive_duration;

use super::{NodeDirectory, Upgrade};

#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// Write all that a secure cluster needs: for each machine a folder with its configuration and certificates, and a
    /// client configuration with the first token
    Init(super::ClusterInit),
    /// Show the members, the leader, and how far each node has applied the log
    Status(StatusFlags),
    #[command(flatten)]
    Membership(Membership),
    /// Remove all members but the named ones, which then are the voters. Checks everything before it begins
    Keep(Keep),
    /// Show whether the next node may be replaced by one with this program; finish an upgrade
    Upgrade(Upgrade),
    /// Create a token with which nodes join; list or revoke such tokens
    JoinToken(JoinToken),
    /// Stop requiring tokens, after you have removed the setting `auth` from all nodes
    EndAuth,
    /// Wait until the cluster is ready
    Wait(Wait),
    /// Say what should be done about the cluster, the most urgent first. Changes nothing
    Doctor(super::Doctor),
    /// Back up the registry of all tenants into a file, while the cluster serves
    Backup(Backup),
    /// Verify a backup as a restore does, and summarize it
    Verify {
        /// Backup; `-` reads standard input
        file: PathBuf,
    },
    /// Create a new cluster from a backup, in a new or empty directory
    Restore(Restore),
    /// Create a new cluster from the data of one node, if too many others are gone for good
    Recover(Recover),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Membership {
    /// Add a node that waits for it: `rollcall serve` on an empty directory, with neither --bootstrap nor --join
    Add(Add),
    /// Make a learner a voter, once it has caught up
    Promote(Promote),
    /// Make a voter a learner, until it is promoted
    Demote(MemberChange),
    /// Remove a node, which then ends
    Remove(MemberChange),
    /// Replace a node by an empty one, at the same address or at another
    Replace(Replace),
    /// Change the addresses of a node. A node that starts at other addresses reports them itself
    Relocate(Relocate),
    /// Transfer leadership to a voter
    Transfer(Transfer),
}

#[derive(Args, Debug)]
pub(crate) struct StatusFlags {
    /// Refresh the status every second, until a signal
    #[arg(long)]
    pub(crate) watch: bool,
}

#[derive(Args, Debug)]
pub(crate) struct JoinToken {
    #[command(subcommand)]
    pub(crate) command: Option<JoinTokenCommand>,
    /// How long the token is valid: `30m`, `1h`, at most `30d` [default: 1h]
    #[arg(long, value_name = "TIME", value_parser = parse_positive_duration)]
    pub(crate) ttl: Option<Duration>,
    /// Number of nodes that the token admits, at most 100 [default: any number]
    #[arg(long, value_name = "N")]
    pub(crate) uses: Option<u32>,
    /// Admit learners only
    #[arg(long)]
    pub(crate) learner: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum JoinTokenCommand {
    /// List all join tokens, without their secrets
    List,
    /// Revoke a join token. No node can join with it any more
    Revoke {
        /// Token, or its id as `list` shows it
        #[arg(value_name = "ID")]
        id: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Backup {
    /// File for the backup; `-` writes to standard output. A file gets this name only when it is complete, verified and
    /// durable. A pipe or a device gets the data as it arrives
    pub(crate) file: PathBuf,
    /// Replace an existing file
    #[arg(long)]
    pub(crate) overwrite: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// Backup, or a directory of scheduled backups for the newest one; `-` reads standard input
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) node: NodeDirectory,
    /// `host:port` at which clients will reach the node. A node that starts at another address reports it itself
    /// [default: from the node's settings, or 127.0.0.1:7900]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) advertise: Option<String>,
    /// `host:port` at which other nodes will reach it, as above [default: from its settings, or 127.0.0.1:7901]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) peer_advertise: Option<String>,
    /// Succeed and change nothing if the directory belongs to a node already
    #[arg(long)]
    pub(crate) if_empty: bool,
    /// Epoch of the new cluster. Set a higher one if another cluster was restored from this backup before [default: the
    /// backup's + 1]
    #[arg(long)]
    pub(crate) epoch: Option<u64>,
}

#[derive(Args, Debug)]
pub(crate) struct Recover {
    #[command(flatten)]
    pub(crate) node: NodeDirectory,
    /// `host:port` at which clients will reach the node [default: from its settings, or as before]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) advertise: Option<String>,
    /// `host:port` at which other nodes will reach it [default: from its settings, or as before]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) peer_advertise: Option<String>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// Show what would be kept and dropped, and change nothing
    #[arg(long, conflicts_with = "yes")]
    pub(crate) dry_run: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Add {
    /// HOST:PORT of the peer port at which the node waits; a HOST alone means port 7901
    #[arg(value_name = "PEER_ADDRESS")]
    pub(crate) peer_address: String,
    /// HOST:PORT of its client port [default: the address that the node reports]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) api_address: Option<String>,
    /// Keep the node a learner: it has the whole registry and answers reads, but does not vote
    #[arg(long)]
    pub(crate) learner: bool,
    #[command(flatten)]
    pub(crate) flags: ChangeFlags,
}

#[derive(Args, Debug)]
#[command(mut_arg("force", |arg| arg.help(
    "Promote the node even if it cannot call the voters, or if too few voters answer. Until enough do, the cluster \
     takes no writes"
)))]
pub(crate) struct Promote {
    #[command(flatten)]
    pub(crate) change: MemberChange,
    /// Do not wait until the node has caught up
    #[arg(long)]
    pub(crate) no_wait: bool,
}

#[derive(Args, Debug)]
pub(crate) struct MemberChange {
    /// Name, address or number of the node, as `cluster status` shows it
    #[arg(value_name = "NODE", value_parser = parse_node)]
    pub(crate) node: String,
    /// Begin the change even if too few of the remaining voters answer. Until they do, the cluster takes no writes
    #[arg(long)]
    pub(crate) force: bool,
    /// Check everything, show the result, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Replace {
    /// Name, address or number of the node that leaves, as `cluster status` shows it
    #[arg(value_name = "NODE", value_parser = parse_node)]
    pub(crate) node: String,
    /// HOST:PORT of its successor's peer port. The successor is a node that waits to be added, or a learner
    /// [default: the address of NODE, which has lost its disk]
    #[arg(value_name = "PEER_ADDRESS")]
    pub(crate) peer_address: Option<String>,
    /// HOST:PORT of the successor's client port [default: the address that the successor reports]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) api_address: Option<String>,
    /// Begin the change even if too few of the remaining voters answer. Until they do, the cluster takes no writes
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) flags: ChangeFlags,
}

#[derive(Args, Debug)]
pub(crate) struct Relocate {
    /// Name, address or number of the node, as `cluster status` shows it
    #[arg(value_name = "NODE", value_parser = parse_node)]
    pub(crate) node: String,
    /// HOST:PORT of its new peer port, where the node must already answer
    #[arg(value_name = "PEER_ADDRESS")]
    pub(crate) peer_address: String,
    /// HOST:PORT of its client port [default: as before]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) api_address: Option<String>,
    /// Check everything and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Transfer {
    /// Name, address or number of the new leader [default: the voter with the longest log]
    #[arg(value_name = "NODE", value_parser = parse_node)]
    pub(crate) node: Option<String>,
    /// Check everything and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ChangeFlags {
    /// Check everything, show the result, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not wait until the node has caught up and the change is complete
    #[arg(long)]
    pub(crate) no_wait: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Keep {
    /// Names, addresses or numbers of the nodes that stay. If a node leaves, all of them must be members and answer
    #[arg(value_name = "NODE", value_parser = parse_node, required = true, value_delimiter = ',')]
    pub(crate) nodes: Vec<String>,
    /// Consider only members whose host is NAME.DOMAIN, and leave the others alone
    #[arg(long, value_name = "DOMAIN")]
    pub(crate) domain: Option<String>,
    /// The nodes that were deployed until now. If all of them stay, a failure is only a note
    #[arg(long, value_name = "NODE,…", value_parser = parse_node, value_delimiter = ',')]
    pub(crate) before: Vec<String>,
    /// Check everything, show the result, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Args, Debug, Default)]
#[group(required = true, multiple = true)]
pub(crate) struct Wait {
    /// Wait until every endpoint is ready
    #[arg(long)]
    pub(crate) ready: bool,
    /// Wait until the cluster has this many voters or more, all reachable
    #[arg(long, value_name = "N")]
    pub(crate) voters: Option<usize>,
    /// Wait until the voters are exactly these nodes, all reachable
    #[arg(long, value_name = "NODE,…", value_parser = parse_node, value_delimiter = ',')]
    pub(crate) exactly: Vec<String>,
    /// For --exactly, consider only members whose host is NAME.DOMAIN
    #[arg(long, value_name = "DOMAIN", requires = "exactly")]
    pub(crate) domain: Option<String>,
}

/// An endpoint names a node by its address.
pub(super) fn parse_node(text: &str) -> Result<String, Infallible> {
    let address = ["https://", "http://"].into_iter().find_map(|scheme| text.strip_prefix(scheme));
    Ok(address.map_or(text, |address| address.trim_end_matches('/')).to_owned())
}
