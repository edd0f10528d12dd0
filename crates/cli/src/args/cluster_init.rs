//! `rollcall cluster init`.

use std::path::PathBuf;

use clap::Args;

use super::PATH;

#[derive(Args, Debug)]
pub(crate) struct ClusterInit {
    /// Directory for the files. If it has a cluster already, the machines are added to it, and the settings
    /// of all machines are updated to name each other. No key or certificate is overwritten
    #[arg(value_name = "DIR", value_parser = PATH)]
    pub(crate) dir: PathBuf,
    /// One machine: its name, the address at which others reach it if that is not the name, and further hosts for its
    /// certificates. The address may end in a client port other than 7900; the peer port is the next one. Repeat it for
    /// each machine
    #[arg(long = "node", value_name = "NAME[,ADDRESS…]")]
    pub(crate) nodes: Vec<String>,
    /// A machine that has left the cluster or is lost. Its folder moves to DIR/.removed. Name it in --node too, to give
    /// it another address
    #[arg(long, value_name = "NAME")]
    pub(crate) remove: Vec<String>,
    /// A setting for all machines, such as check_allow=10.0.0.0/16. Repeat it for each setting. A later machine
    /// inherits the settings that the others share
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// Where each machine keeps its data. A relative path is in the machine's folder [default: /var/lib/rollcall]
    #[arg(long, value_name = "DIR", value_parser = PATH)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Where each machine keeps scheduled backups. A relative path is in the machine's folder [default:
    /// /var/lib/rollcall-backups]
    #[arg(long, value_name = "DIR", value_parser = PATH)]
    pub(crate) backup_dir: Option<PathBuf>,
    /// Number of days for which the certificates are valid
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3_650))]
    pub(crate) days: u32,
}
