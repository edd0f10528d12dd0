//! `rollcall cluster init`: writes all that the machines of a secure cluster and their operator need.

mod layout;
mod machine;

use std::fs;
use std::path::{Path, PathBuf};

use rollcall_server::generate_token;
use rollcall_server::tls::init::{CertificatePlan, Hosts, NewFile, prepare, write_all};
use serde::Serialize;
use zeroize::Zeroizing;

use crate::args::ClusterInit;
use crate::client_config::{FILE_NAME as CLIENT_CONFIG, read_token};
use crate::failure::Failure;
use crate::output::{self, Format, Table};
use layout::Layout;
use machine::Machine;

const RECORD: &str = "cluster.toml";
const FIRST_TOKEN: &str = "first.token";

/// The result, which has no secret.
#[derive(Serialize)]
struct Written {
    new_cluster: bool,
    founders: usize,
    client_config: PathBuf,
    nodes: Vec<WrittenNode>,
}

#[derive(Serialize)]
struct WrittenNode {
    name: String,
    dir: PathBuf,
    endpoint: String,
    peer_address: String,
}

pub(super) fn run(args: &ClusterInit, format: Format) -> Result<(), Failure> {
    let (usage, failed) =
        (|what| Failure::Usage { what }, |source| Failure::Tls { action: "set up machines", source });
    let machines =
        args.nodes.iter().map(|text| Machine::parse(text)).collect::<Result<Vec<_>, _>>().map_err(usage)?;
    let (dir, record) = (&args.dir, args.dir.join(RECORD));
    let nodes = machines.iter().map(|machine| machine.hosts.clone()).collect();
    let plan = CertificatePlan { dir: dir.clone(), nodes, clients: Vec::new(), days: args.days };
    let (created, mut files) = prepare(&plan).map_err(failed)?;
    let new_cluster = !record.exists();
    if new_cluster == created.authorities_existed {
        return Err(usage(half_a_cluster(dir, created.authorities_existed)));
    }

    let mut layout = if new_cluster { Layout::new(machines.clone()) } else { Layout::read(&record)? };
    layout.data_dir = args.data_dir.clone().unwrap_or(layout.data_dir);
    layout.backup_dir = args.backup_dir.clone().unwrap_or(layout.backup_dir);
    check(&layout, &machines).map_err(usage)?;

    let token = if new_cluster { generate_token() } else { Zeroizing::new(read_token(&dir.join(FIRST_TOKEN))?) };
    let token_file = |dir: &Path| NewFile::secret(dir.join(FIRST_TOKEN), format!("{}\n", *token));
    if new_cluster {
        files.extend([
            token_file(dir),
            NewFile::secret(dir.join(CLIENT_CONFIG), layout.operator_client_config(&token)),
            NewFile::public(record, layout.record()),
        ]);
    }
    let mut nodes = Vec::new();
    for machine in &machines {
        let (name, dir) = (machine.name().to_owned(), dir.join(machine.name()));
        files.extend([
            NewFile::public(dir.join("node.toml"), layout.node_config(machine)),
            NewFile::public(dir.join(CLIENT_CONFIG), layout.machine_client_config(machine)),
            NewFile::public(dir.join("client-ca.pem"), created.client_ca_pem.clone()),
            NewFile::public(dir.join("peer-ca.pem"), created.peer_ca_pem.clone()),
            token_file(&dir),
        ]);
        nodes.push(WrittenNode { name, dir, endpoint: machine.endpoint(), peer_address: machine.peer_address() });
    }
    write_all(&files).map_err(failed)?;
    // A node does not create this directory. One with an absolute path is on another machine.
    if layout.backup_dir.is_relative() {
        for path in nodes.iter().map(|node| node.dir.join(&layout.backup_dir)) {
            fs::create_dir_all(&path).map_err(|source| Failure::Create { path, source })?;
        }
    }
    let (founders, client_config) = (layout.founders.len(), dir.join(CLIENT_CONFIG));
    output::show(format, &Written { new_cluster, founders, client_config, nodes }, describe)
}

/// Machines with new founders or new authorities would never be part of the cluster that the directory is for.
fn half_a_cluster(dir: &Path, has_authorities: bool) -> String {
    let dir = dir.display();
    if has_authorities {
        format!(
            "{dir} has authorities but no {RECORD}, so the machines would found a second cluster: create certificates \
             for a further node by `rollcall tls init`, or name a new directory for a new cluster"
        )
    } else {
        format!("{dir} lacks its authorities: put client-ca.pem, peer-ca.pem and their keys back")
    }
}

fn check(layout: &Layout, machines: &[Machine]) -> Result<(), String> {
    for machine in machines {
        let mut others = layout.founders.iter().chain(machines).filter(|other| other.name() != machine.name());
        if let Some(other) = others.find(|other| other.shares_port_with(machine)) {
            let [one, other] = [machine, other].map(|machine| format!("{} at {}", machine.name(), machine.address()));
            return Err(format!("{one} and {other} would share a port: a node takes its port and the next one"));
        }
    }
    if layout.backup_dir.starts_with(&layout.data_dir) {
        return Err("--backup-dir must be outside --data-dir, because a lost disk would take both".to_owned());
    }
    Ok(())
}

fn describe(written: &Written) -> String {
    let mut table = Table::new(&["NAME", "FOLDER", "ENDPOINT", "PEER ADDRESS"]);
    for WrittenNode { name, dir, endpoint, peer_address } in &written.nodes {
        table.row(vec![name.clone(), dir.display().to_string(), endpoint.clone(), peer_address.clone()]);
    }
    let mut text = table.render();
    text += "Copy each folder's files to /etc/rollcall on its machine, readable for the node's user, and start the nodes.\n";
    let client_config = written.client_config.display();
    text += &if written.new_cluster {
        format!("Your commands get endpoints, authority and the first token by --client-config {client_config}\n")
    } else {
        format!("They join the existing cluster. Add their endpoints to {client_config}.\n")
    };
    if written.new_cluster {
        text += "Recommended, so that no agent takes another team's name: `rollcall tenant access set strict`\n";
    }
    if written.new_cluster && written.founders < 3 {
        text += "With fewer than three machines, none may fail. Each machine needs its own --node.\n";
    }
    text + "Keep the directory, and keep it secret: it renews certificates and adds machines.\n"
}
