//! What all machines of a cluster have in common, and the configuration files that say it.

use std::path::{Path, PathBuf};

use toml::Value as Toml;

use super::FIRST_TOKEN;
use super::machine::Machine;
use crate::args::Value;
use crate::failure::Failure;
use crate::toml_file;

pub(super) struct Layout {
    pub(super) founders: Vec<Machine>,
    pub(super) data_dir: PathBuf,
    pub(super) backup_dir: PathBuf,
}

impl Layout {
    /// With the directories that the systemd unit creates.
    pub(super) fn new(founders: Vec<Machine>) -> Self {
        Self { founders, data_dir: "/var/lib/rollcall".into(), backup_dir: "/var/lib/rollcall-backups".into() }
    }

    /// Reads what [`Self::record`] wrote.
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let mut layout = Self::new(Vec::new());
        toml_file::read(path, |key, values| {
            match key {
                "founders" => {
                    let machines = values.iter().map(|text| Machine::parse(&text.to_string_lossy()));
                    layout.founders = machines.collect::<Result<_, _>>()?;
                }
                "data_dir" => layout.data_dir = PathBuf::read(values)?.ok_or("is empty")?,
                "backup_dir" => layout.backup_dir = PathBuf::read(values)?.ok_or("is empty")?,
                _ => return Err("unknown key".to_owned()),
            }
            Ok(())
        })?;
        if layout.founders.is_empty() {
            return Err(Failure::Usage { what: format!("{}: founders: must be given", path.display()) });
        }
        Ok(layout)
    }

    pub(super) fn record(&self) -> String {
        let founders = list(&self.founders, |machine| format!("{},{}", machine.name(), machine.address()));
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
        let (expected, join) = (self.founders.len(), list(&self.founders, Machine::peer_address));
        let (data_dir, backup_dir) = (quoted(&self.data_dir), quoted(&self.backup_dir));
        format!(
            r#"# `rollcall serve --help` explains all settings, and `rollcall config check` checks this file.
paths_relative_to_file = true
data_dir = {data_dir}

{name}listen = "{listen}"
peer_listen = "{peer_listen}"
advertise = "{address}"
peer_advertise = "{peer_address}"

# The founders, which are the same at all nodes. They found a cluster only when all of them are empty. Other nodes join.
bootstrap_expect = {expected}
join = {join}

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
        let others = self.founders.iter().filter(|founder| founder.address() != machine.address());
        client_config([machine].into_iter().chain(others)) + &format!("token_file = \"{FIRST_TOKEN}\"\n")
    }

    pub(super) fn operator_client_config(&self, token: &str) -> String {
        client_config(&self.founders) + &format!("token = {}\n", Toml::from(token))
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

fn list<'m>(machines: impl IntoIterator<Item = &'m Machine>, text: impl Fn(&Machine) -> String) -> Toml {
    machines.into_iter().map(text).collect::<Vec<_>>().into()
}

fn quoted(path: &Path) -> Toml {
    path.display().to_string().into()
}
