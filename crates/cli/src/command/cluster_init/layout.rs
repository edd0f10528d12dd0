//! What all machines of a cluster have in common, and the configuration files that say it.

use std::path::{Path, PathBuf};

use toml::Value as Toml;

use super::FIRST_TOKEN;
use super::machine::Machine;
use crate::args::Value;
use crate::failure::Failure;
use crate::toml_file;

pub(super) struct Layout {
    /// The machines for which the directory was created, unless they were removed.
    pub(super) first: Vec<Machine>,
    /// The present machines.
    pub(super) machines: Vec<Machine>,
    /// Peer addresses of no known machine, which the operator has put into `join`.
    pub(super) other_peers: Vec<String>,
    pub(super) data_dir: PathBuf,
    pub(super) backup_dir: PathBuf,
}

impl Layout {
    /// With the directories that the systemd unit creates.
    pub(super) fn new(first: Vec<Machine>) -> Self {
        Self {
            first,
            machines: Vec::new(),
            other_peers: Vec::new(),
            data_dir: "/var/lib/rollcall".into(),
            backup_dir: "/var/lib/rollcall-backups".into(),
        }
    }

    /// Reads what [`Self::record`] wrote.
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let mut layout = Self::new(Vec::new());
        toml_file::read(path, |key, values| {
            let machines = values.iter().map(|text| Machine::parse(&text.to_string_lossy()));
            match key {
                "founders" => layout.first = machines.collect::<Result<_, _>>()?,
                "machines" => layout.machines = machines.collect::<Result<_, _>>()?,
                "data_dir" => layout.data_dir = PathBuf::read(values)?.ok_or("is empty")?,
                "backup_dir" => layout.backup_dir = PathBuf::read(values)?.ok_or("is empty")?,
                _ => return Err("unknown key".to_owned()),
            }
            Ok(())
        })?;
        if layout.first.is_empty() && layout.machines.is_empty() {
            return Err(Failure::Usage { what: format!("{}: founders: must be given", path.display()) });
        }
        if layout.machines.is_empty() {
            layout.machines.clone_from(&layout.first);
        }
        Ok(layout)
    }

    /// All voters, so that none founds a cluster while another has its disk (P17).
    pub(super) fn join(&self) -> Vec<String> {
        let voters = self.machines.iter().filter(|machine| !machine.is_learner);
        voters.map(Machine::peer_address).chain(self.other_peers.iter().cloned()).collect()
    }

    /// `bootstrap_expect`. None once all first machines have left: their successors are empty until they get the
    /// registry, from a member or a backup, and must not found a cluster meanwhile.
    pub(super) fn founders(&self) -> Option<usize> {
        let is_first = |machine: &Machine| self.first.iter().any(|first| first.record() == machine.record());
        self.machines.iter().any(|machine| !machine.is_learner && is_first(machine)).then(|| self.join().len())
    }

    pub(super) fn record(&self) -> String {
        let founders = list(&self.first, Machine::record);
        let (data_dir, backup_dir) = (quoted(&self.data_dir), quoted(&self.backup_dir));
        format!(
            "# `rollcall cluster init` reads this file when it adds a machine.
founders = {founders}
data_dir = {data_dir}
backup_dir = {backup_dir}
"
        )
    }

    pub(super) fn node_config(&self, machine: &Machine) -> String {
        let name = machine.node_name().map(|name| format!("node_name = \"{name}\"\n")).unwrap_or_default();
        let ([listen, peer_listen], address, peer_address) =
            (machine.listens(), machine.address(), machine.peer_address());
        let expected = self.founders().map(|count| format!("bootstrap_expect = {count}\n")).unwrap_or_default();
        let join = Toml::from(self.join());
        let (data_dir, backup_dir) = (quoted(&self.data_dir), quoted(&self.backup_dir));
        format!(
            r#"# `rollcall serve --help` explains all settings, and `rollcall config check` checks this file.
paths_relative_to_file = true
data_dir = {data_dir}

{name}listen = "{listen}"
peer_listen = "{peer_listen}"
advertise = "{address}"
peer_advertise = "{peer_address}"

# All voters; `rollcall cluster init` updates them. Founders found a cluster only when all of them are empty.
{expected}join = {join}

tls_cert = "tls.pem"
tls_key = "tls.key"
peer_tls_cert = "peer.pem"
peer_tls_key = "peer.key"
peer_tls_ca = "peer-ca.pem"
auth = true
first_token_file = "{FIRST_TOKEN}"

backup_dir = {backup_dir}
"#
        )
    }

    /// For commands on a machine, which ask its own node first. It has no secret, so that all users may read it.
    pub(super) fn machine_client_config(&self, machine: &Machine) -> String {
        let others = self.machines.iter().filter(|other| other.address() != machine.address());
        client_config([machine].into_iter().chain(others)) + &format!("token_file = \"{FIRST_TOKEN}\"\n")
    }

    pub(super) fn operator_client_config(&self, token: &str) -> String {
        client_config(&self.machines) + &format!("token = {}\n", Toml::from(token))
    }
}

fn client_config<'m>(machines: impl IntoIterator<Item = &'m Machine>) -> String {
    let endpoints = list(machines, Machine::endpoint);
    format!(
        r#"# For the commands of `rollcall`: see --client-config. Paths are relative to this file.
endpoints = {endpoints}
ca = "client-ca.pem"
"#
    )
}

pub(super) fn list<'m>(machines: impl IntoIterator<Item = &'m Machine>, text: impl Fn(&Machine) -> String) -> Toml {
    machines.into_iter().map(text).collect::<Vec<_>>().into()
}

fn quoted(path: &Path) -> Toml {
    path.display().to_string().into()
}
