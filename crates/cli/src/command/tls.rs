//! `rollcall tls`.

use std::fmt::Write as _;
use std::path::PathBuf;

use rollcall_api::node_name::host_and_port;
use rollcall_server::tls::init::{
    CertificatePlan, ClientFiles, CreatedFiles, Hosts, NodeFiles, Renewed, init, renew,
};
use serde::Serialize;

use crate::args::{Tls, TlsInit, TlsRenew};
use crate::failure::Failure;
use crate::output::{self, Format, Table};

/// The created files, by the settings and flags that use them.
#[derive(Serialize)]
struct TlsFiles {
    client_ca: PathBuf,
    peer_ca: PathBuf,
    authorities_kept: bool,
    nodes: Vec<NodeTlsFiles>,
    clients: Vec<ClientTlsFiles>,
}

#[derive(Serialize)]
struct NodeTlsFiles {
    name: String,
    tls_cert: PathBuf,
    tls_key: PathBuf,
    peer_tls_cert: PathBuf,
    peer_tls_key: PathBuf,
}

#[derive(Serialize)]
struct ClientTlsFiles {
    name: String,
    client_cert: PathBuf,
    client_key: PathBuf,
}

#[derive(Serialize)]
struct RenewedFiles {
    renewed: Vec<RenewedFile>,
    of_other_authorities: Vec<PathBuf>,
}

#[derive(Serialize)]
struct RenewedFile {
    cert: PathBuf,
    key: PathBuf,
    names: Vec<String>,
    valid_until: String,
}

pub(super) fn run(command: Tls, format: Format) -> Result<(), Failure> {
    match command {
        Tls::Init(args) => run_init(args, format),
        Tls::Renew(args) => run_renew(&args, format),
    }
}

fn run_renew(TlsRenew { dir, names, replace_peer, days }: &TlsRenew, format: Format) -> Result<(), Failure> {
    let names: Vec<_> = names.iter().map(|name| host_and_port(name).0.to_owned()).collect();
    let renewal = renew(dir, &names, *days, *replace_peer)
        .map_err(|source| Failure::Tls { action: "renew certificates", source })?;
    // A client port may well have a public authority. A peer port with another one cuts its node off.
    let is_peer = |path: &PathBuf| path.ends_with("peer.pem");
    let count = renewal.foreign.iter().filter(|path| is_peer(path)).count();
    for path in &renewal.foreign {
        let remedy = if is_peer(path) {
            "to give the node peer files of this directory's authority, repeat the command with --replace-peer"
        } else {
            "renew it there"
        };
        output::note(&format!("{} was not renewed: another authority signed it; {remedy}", path.display()));
    }
    let file = |Renewed { cert, key, hosts, last_day }| RenewedFile {
        cert,
        key,
        names: hosts,
        valid_until: last_day.to_string(),
    };
    let renewed = renewal.renewed.into_iter().map(file).collect();
    output::show(format, &RenewedFiles { renewed, of_other_authorities: renewal.foreign }, |files| {
        let mut table = Table::new(&["CERTIFICATE", "VALID UNTIL", "NAMES"]);
        for file in &files.renewed {
            table.row(vec![file.cert.display().to_string(), file.valid_until.clone(), file.names.join(",")]);
        }
        table.render()
            + "The authorities were kept. Give each node its new certificates and keys; it needs no restart.\n"
    })?;
    if count == 0 { Ok(()) } else { Err(Failure::Findings { count }) }
}

fn run_init(TlsInit { dir, nodes, clients, days }: TlsInit, format: Format) -> Result<(), Failure> {
    let failed = |source| Failure::Tls { action: "create certificates", source };
    let nodes = nodes.iter().map(|text| Hosts::parse(text)).collect::<Result<_, _>>().map_err(failed)?;
    let created = init(&CertificatePlan { dir, nodes, clients, days }).map_err(failed)?;
    output::show(format, &TlsFiles::from(created), describe)
}

impl From<CreatedFiles> for TlsFiles {
    fn from(created: CreatedFiles) -> Self {
        let node = |node: NodeFiles| NodeTlsFiles {
            name: node.name,
            tls_cert: node.tls_cert,
            tls_key: node.tls_key,
            peer_tls_cert: node.peer_tls_cert,
            peer_tls_key: node.peer_tls_key,
        };
        let client = |client: ClientFiles| ClientTlsFiles {
            name: client.name,
            client_cert: client.cert,
            client_key: client.key,
        };
        Self {
            client_ca: created.client_ca,
            peer_ca: created.peer_ca,
            authorities_kept: created.authorities_existed,
            nodes: created.nodes.into_iter().map(node).collect(),
            clients: created.clients.into_iter().map(client).collect(),
        }
    }
}

fn describe(files: &TlsFiles) -> String {
    let TlsFiles { client_ca, peer_ca, authorities_kept, nodes, clients } = files;
    let mut text = String::new();
    let word = if *authorities_kept { "kept" } else { "new" };
    let _ = writeln!(text, "authorities  {} and {} ({word})", client_ca.display(), peer_ca.display());
    for NodeTlsFiles { name, tls_cert, tls_key, peer_tls_cert, peer_tls_key } in nodes {
        let _ = writeln!(text, "{name:<11}  rollcall serve … \\");
        let _ = writeln!(text, "    --tls-cert {} --tls-key {} \\", tls_cert.display(), tls_key.display());
        let (cert, key, ca) = (peer_tls_cert.display(), peer_tls_key.display(), peer_ca.display());
        let _ = writeln!(text, "    --peer-tls-cert {cert} --peer-tls-key {key} --peer-tls-ca {ca}");
    }
    let _ = writeln!(text, "clients      rollcall --ca {} …, or ROLLCALL_CA", client_ca.display());
    for ClientTlsFiles { name, client_cert, client_key } in clients {
        let (cert, key) = (client_cert.display(), client_key.display());
        let _ = writeln!(text, "{name:<11}  --client-cert {cert} --client-key {key}");
    }
    if !clients.is_empty() {
        let _ = writeln!(text, "    for nodes with --tls-client-ca {}", client_ca.display());
    }
    let _ =
        writeln!(text, "The authorities' keys are needed only to add and renew certificates: give them to no node.");
    text
}
