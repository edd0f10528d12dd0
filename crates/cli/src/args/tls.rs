//! `rollcall tls`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::PATH;
use super::cluster::parse_node;

#[derive(Debug, Subcommand)]
pub(crate) enum Tls {
    /// Create certificates for nodes, and two authorities: one for clients, and one between nodes. Existing files are not
    /// overwritten. If the directory has authorities, they sign the new certificates
    Init(TlsInit),
    /// Replace the certificates and keys in a directory by new ones, with the same authorities and names
    Renew(TlsRenew),
}

#[derive(Args, Debug)]
pub(crate) struct TlsInit {
    /// Directory for the files
    #[arg(value_name = "DIR", value_parser = PATH)]
    pub(crate) dir: PathBuf,
    /// Host names and addresses at which clients and other nodes reach a node. Repeat it for each node
    #[arg(long = "node", value_name = "NAME[,ADDRESS…]", required_unless_present = "clients")]
    pub(crate) nodes: Vec<String>,
    /// Name of a client that gets a certificate, for nodes with tls_client_ca. Repeat it for several
    #[arg(long = "client", value_name = "NAME")]
    pub(crate) clients: Vec<String>,
    /// Number of days for which the certificates are valid
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3_650))]
    pub(crate) days: u32,
}

#[derive(Args, Debug)]
pub(crate) struct TlsRenew {
    /// Directory that `cluster init` or `tls init` wrote
    #[arg(value_name = "DIR", value_parser = PATH)]
    pub(crate) dir: PathBuf,
    /// Renew only for this node or client, or for the nodes at this host. Repeat it for several [default: all]
    #[arg(long = "node", visible_alias = "client", value_name = "NAME", value_parser = parse_node)]
    pub(crate) names: Vec<String>,
    /// Also replace a node's peer.pem, peer.key and peer-ca.pem if they are of another authority
    #[arg(long)]
    pub(crate) replace_peer: bool,
    /// Number of days for which the new certificates are valid
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3_650))]
    pub(crate) days: u32,
}
