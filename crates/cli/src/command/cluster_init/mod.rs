//! `rollcall cluster init`: writes all that the machines of a secure cluster and their operator need.

mod document;
mod existing;
mod inherit;
mod layout;
mod machine;
mod report;
mod settings;

use std::fs;
use std::path::Path;

use rollcall_server::generate_token;
use rollcall_server::tls::init::{CertificatePlan, Hosts, NewFile, prepare, replace_all, write_all};
use zeroize::Zeroizing;

use crate::args::ClusterInit;
use crate::client_config::{FILE_NAME as CLIENT_CONFIG, read_token};
use crate::failure::Failure;
use crate::output::{self, Format};
use document::Document;
use inherit::Inherited;
use layout::Layout;
use machine::Machine;
use report::Written;

const RECORD: &str = "cluster.toml";
const FIRST_TOKEN: &str = "first.token";
const NODE_CONFIG: &str = "node.toml";

pub(super) fn run(args: &ClusterInit, format: Format) -> Result<(), Failure> {
    let (usage, failed) =
        (|what| Failure::Usage { what }, |source| Failure::Tls { action: "set up machines", source });
    let machines =
        args.nodes.iter().map(|text| Machine::parse(text)).collect::<Result<Vec<_>, _>>().map_err(usage)?;
    let (dir, record) = (&args.dir, args.dir.join(RECORD));
    let given = settings::parse(&args.set).map_err(usage)?;
    let new_cluster = !record.exists();

    let (mut layout, known) =
        if new_cluster { (Layout::new(machines.clone()), Vec::new()) } else { existing::read(dir, &args.remove)? };
    layout.data_dir = args.data_dir.clone().unwrap_or(layout.data_dir);
    layout.backup_dir = args.backup_dir.clone().unwrap_or(layout.backup_dir);
    let before = layout.machines.clone();
    let kept = change_machines(&mut layout, args, &machines)?;

    let staying = inherit::read(dir, &kept).map_err(usage)?;
    staying.iter().try_for_each(|it| settings::check(&given, &it.config)).map_err(usage)?;
    let plain_config =
        |machine: &Machine| Document::parse(dir.join(machine.name()).join(NODE_CONFIG), layout.node_config(machine));
    let inherited = match machines.first().filter(|_| !new_cluster) {
        Some(machine) => {
            // If all machines are replaced at once, their successors inherit from them.
            let earlier = if staying.is_empty() { inherit::read(dir, &before).map_err(usage)? } else { staying };
            Inherited::new(&earlier, &plain_config(machine)?, &given)
        }
        None => Inherited { warnings: inherit::differences(&staying, &given), ..Inherited::default() },
    };

    let nodes = machines.iter().map(|machine| inherited.hosts_of(machine)).collect();
    let plan = CertificatePlan { dir: dir.clone(), nodes, clients: Vec::new(), days: args.days };
    let (created, mut files) = prepare(&plan).map_err(failed)?;
    if new_cluster == created.authorities_existed {
        return Err(usage(half_a_cluster(dir, created.authorities_existed)));
    }
    check(&layout, &machines).map_err(usage)?;
    let (changed, updates): (Vec<_>, Vec<_>) =
        existing::updates(dir, &layout, &kept, &known, &given)?.into_iter().unzip();

    let token = if new_cluster { generate_token() } else { Zeroizing::new(read_token(&dir.join(FIRST_TOKEN))?) };
    let token_file = |dir: &Path| NewFile::secret(dir.join(FIRST_TOKEN), format!("{}\n", *token));
    if new_cluster {
        files.extend([
            token_file(dir),
            NewFile::secret(dir.join(CLIENT_CONFIG), layout.operator_client_config(&token)),
            NewFile::public(record, layout.record()),
        ]);
    }
    for machine in &machines {
        let (dir, mut config) = (dir.join(machine.name()), plain_config(machine)?);
        config.set_all(&inherited.settings);
        config.set_all(&given);
        settings::check(&given, &config).map_err(usage)?;
        let has_secret = settings::common().any(|setting| settings::is_secret(setting) && config.has(setting.key));
        files.extend([
            NewFile::public(dir.join(CLIENT_CONFIG), layout.machine_client_config(machine)),
            NewFile::public(dir.join("client-ca.pem"), created.client_ca_pem.clone()),
            NewFile::public(dir.join("peer-ca.pem"), created.peer_ca_pem.clone()),
            token_file(&dir),
            // Last, because it makes the folder a machine.
            config.into_file(has_secret),
        ]);
    }
    let removed = args.remove.iter().filter(|name| existing::has_folder(dir, name));
    let removed = removed.map(|name| existing::move_aside(dir, name)).collect::<Result<_, _>>()?;
    write_all(&files).map_err(failed)?;
    // A node does not create this directory. One with an absolute path is on another machine.
    if layout.backup_dir.is_relative() {
        for path in machines.iter().map(|machine| dir.join(machine.name()).join(&layout.backup_dir)) {
            fs::create_dir_all(&path).map_err(|source| Failure::Create { path, source })?;
        }
    }
    replace_all(&updates).map_err(failed)?;
    let written = Written {
        new_cluster,
        founders: layout.founders().unwrap_or(0),
        join: layout.join(),
        client_config: dir.join(CLIENT_CONFIG),
        client_config_changed: changed.contains(&dir.join(CLIENT_CONFIG)),
        nodes: machines.iter().map(|machine| report::NewNode::new(dir, machine)).collect(),
        kept: kept.iter().map(|machine| report::KeptNode::new(dir, machine, &changed)).collect(),
        other_peers: layout.other_peers,
        removed,
        set: given.keys().cloned().collect(),
        inherited: inherited.settings.keys().cloned().collect(),
        inherited_hosts: inherited.hosts,
        warnings: [inherited.warnings, settings::needed_files(&inherited.settings), settings::needed_files(&given)]
            .concat(),
    };
    output::show(format, &written, report::describe)
}

/// Applies --remove and --node. Returns the machines that stay.
fn change_machines(layout: &mut Layout, args: &ClusterInit, new: &[Machine]) -> Result<Vec<Machine>, Failure> {
    let (dir, names) = (&args.dir, layout.machines.iter().map(Machine::name).collect::<Vec<_>>());
    let is_removed = |name: &str| args.remove.iter().any(|removed| removed == name);
    for name in &args.remove {
        let has_folder = [dir, &dir.join(existing::REMOVED)].iter().any(|dir| existing::has_folder(dir, name));
        if !has_folder && !names.contains(&name.as_str()) && !layout.other_peers.contains(name) {
            let what = format!("{} has no machine `{name}` to remove; it has {names:?}", dir.display());
            return Err(Failure::Usage { what });
        }
    }
    if let Some(name) =
        new.iter().map(Machine::name).find(|name| existing::has_folder(dir, name) && !is_removed(name))
    {
        let what = format!(
            "{} is there already: leave it out of --node to keep it, or add `--remove {name}` to move its folder away \
             and write a new one, as for another address; `rollcall tls renew` renews certificates",
            dir.join(name).display()
        );
        return Err(Failure::Conflict { what });
    }
    layout.first.retain(|first| !is_removed(first.name()));
    layout.machines.retain(|old| !is_removed(old.name()) && new.iter().all(|new| new.name() != old.name()));
    layout.other_peers.retain(|peer| !is_removed(peer) && new.iter().all(|new| new.peer_address() != *peer));
    let kept = layout.machines.clone();
    layout.machines.extend_from_slice(new);
    Ok(kept)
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
        let mut others = layout.machines.iter().filter(|other| other.name() != machine.name());
        if let Some(other) = others.find(|other| other.shares_port_with(machine)) {
            let [one, other] = [machine, other].map(|machine| format!("{} at {}", machine.name(), machine.address()));
            return Err(format!("{one} and {other} would share a port: a node takes its port and the next one"));
        }
    }
    let join = layout.join();
    if let Some((_, twice)) = join.iter().enumerate().find(|(at, peer)| join[..*at].contains(peer)) {
        return Err(format!("two machines have the peer address {twice}: name the one that has left in --remove"));
    }
    if layout.machines.iter().all(|machine| machine.is_learner) {
        return Err("a cluster needs a machine that votes: name one by --node".to_owned());
    }
    if layout.backup_dir.starts_with(&layout.data_dir) {
        return Err("--backup-dir must be outside --data-dir, because a lost disk would take both".to_owned());
    }
    Ok(())
}
