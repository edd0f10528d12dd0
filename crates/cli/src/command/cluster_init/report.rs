//! Says what was written, and which files go to which machine. It has no secret.

use std::path::{Path, PathBuf};

use serde::Serialize;

use super::NODE_CONFIG;
use super::machine::Machine;
use crate::output::Table;

#[derive(Serialize)]
pub(super) struct Written {
    pub(super) new_cluster: bool,
    /// 0 if the machines never found a cluster.
    pub(super) founders: usize,
    pub(super) join: Vec<String>,
    pub(super) client_config: PathBuf,
    pub(super) client_config_changed: bool,
    pub(super) nodes: Vec<NewNode>,
    pub(super) kept: Vec<KeptNode>,
    pub(super) other_peers: Vec<String>,
    /// Where the folders of removed machines are now.
    pub(super) removed: Vec<PathBuf>,
    /// The keys of `--set`.
    pub(super) set: Vec<String>,
    /// The keys that new machines have from the others.
    pub(super) inherited: Vec<String>,
    pub(super) inherited_hosts: Vec<String>,
    pub(super) warnings: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct NewNode {
    name: String,
    dir: PathBuf,
    endpoint: String,
    peer_address: String,
}

impl NewNode {
    pub(super) fn new(dir: &Path, machine: &Machine) -> Self {
        let (name, dir) = (machine.name().to_owned(), dir.join(machine.name()));
        Self { name, dir, endpoint: machine.endpoint(), peer_address: machine.peer_address() }
    }
}

#[derive(Serialize)]
pub(super) struct KeptNode {
    name: String,
    endpoint: String,
    /// The files to copy again.
    changed: Vec<PathBuf>,
    has_config: bool,
}

impl KeptNode {
    pub(super) fn new(dir: &Path, machine: &Machine, changed: &[PathBuf]) -> Self {
        let (name, dir) = (machine.name().to_owned(), dir.join(machine.name()));
        let changed = changed.iter().filter(|path| path.starts_with(&dir)).cloned().collect();
        Self { name, endpoint: machine.endpoint(), changed, has_config: dir.join(NODE_CONFIG).exists() }
    }
}

pub(super) fn describe(written: &Written) -> String {
    let mut text = String::new();
    if !written.nodes.is_empty() {
        let mut table = Table::new(&["NAME", "FOLDER", "ENDPOINT", "PEER ADDRESS"]);
        for NewNode { name, dir, endpoint, peer_address } in &written.nodes {
            table.row(vec![name.clone(), dir.display().to_string(), endpoint.clone(), peer_address.clone()]);
        }
        text += &table.render();
        text += "Copy each folder's files to /etc/rollcall on its machine, readable for the node's user";
        text += match (written.new_cluster, written.kept.is_empty()) {
            (true, _) => ", and start the nodes.\n",
            (false, false) => {
                ", and start the nodes.\nThey join the existing cluster, if a machine below is a member.\n"
            }
            (false, true) => {
                ".\nNo earlier machine is left. Run `rollcall cluster restore` on one machine before you start it, or \
                 `rollcall cluster add` at a member that still runs.\n"
            }
        };
    }
    let client_config = written.client_config.display();
    if written.new_cluster {
        text += &format!(
            "Your commands get endpoints, authority and the first token by --client-config {client_config}\n"
        );
    }
    text += &describe_kept(written);
    if written.client_config_changed {
        text += &format!("{client_config} has new endpoints. Give them to your copies of it, and to clients.\n");
    }
    for folder in &written.removed {
        text +=
            &format!("{} has the files of a removed machine, with any settings that you added.\n", folder.display());
    }
    if !written.removed.is_empty() {
        text += "This command changes no membership: see `rollcall cluster remove`. A removed machine keeps its keys and \
                 the first token: docs/operate/members.md says what to revoke.\n";
    }
    if written.founders == 0 {
        text += "These machines never found a cluster. For a new, empty one, name a new directory.\n";
    }
    if written.join.len() < 3 {
        text += "With fewer than three machines, none may fail. Each machine needs its own --node.\n";
    }
    text += &describe_settings(written);
    text + "Keep the directory, and keep it secret: it renews certificates and adds machines.\n"
}

fn describe_settings(written: &Written) -> String {
    let mut text = String::new();
    for (what, names) in [
        ("These settings are now in each folder, and take effect when a node starts", &written.set),
        ("New machines inherit these settings from the others", &written.inherited),
        ("Like those of the others, the new certificates are valid for", &written.inherited_hosts),
    ] {
        if !names.is_empty() {
            text += &format!("{what}: {}\n", names.join(", "));
        }
    }
    text.extend(written.warnings.iter().map(|warning| format!("warning: {warning}\n")));
    text
}

fn describe_kept(written: &Written) -> String {
    let (mut text, mut table) = (String::new(), Table::new(&["NAME", "ENDPOINT", "COPY AGAIN"]));
    for KeptNode { name, endpoint, changed, .. } in &written.kept {
        let files: Vec<_> = changed.iter().map(|path| path.display().to_string()).collect();
        table.row(vec![name.clone(), endpoint.clone(), if files.is_empty() { "-".into() } else { files.join(" ") }]);
    }
    if !written.kept.is_empty() {
        text += &format!("\n{}", table.render());
        let has_changed = written.kept.iter().any(|node| !node.changed.is_empty());
        let has_only_settings = !written.set.is_empty() && written.nodes.is_empty() && written.removed.is_empty();
        if has_changed {
            text += "Copy these files again to /etc/rollcall on their machines.";
            text += match (has_only_settings, written.set.is_empty()) {
                (true, _) => "\n",
                (false, false) => " With the old ones, machines that lose their disks may found an empty cluster.\n",
                (false, true) => {
                    " With the old ones, machines that lose their disks may found an empty cluster.\nThe copy protects a \
                     machine at once. Restart the nodes one after the other when it suits you.\n"
                }
            };
        }
        if !written.set.is_empty() {
            text += "Then restart the nodes one after the other. Until its restart, a node runs with its old settings, and \
                     no command reports that.\n";
        }
        if !has_only_settings {
            text += "`rollcall cluster doctor` names each node that still runs with an older `join` or `bootstrap_expect`. \
                     If a machine has left, name it in --remove.\n";
        }
    }
    let unwritten = written.kept.iter().filter(|node| !node.has_config).map(|node| &node.name);
    for name in unwritten.chain(&written.other_peers) {
        let expected = match written.founders {
            0 => "no `bootstrap_expect`".to_owned(),
            count => format!("`bootstrap_expect = {count}`"),
        };
        text += &format!(
            "{name} has no {NODE_CONFIG} here. On that machine, set `join = {:?}` and {expected}. If it has left, run \
             this command with `--remove {name}`.\n",
            written.join
        );
        if !written.set.is_empty() {
            text += &format!("Also set these there: {}\n", written.set.join(", "));
        }
    }
    text
}
