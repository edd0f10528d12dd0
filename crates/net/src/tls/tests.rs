//! Certificate files as operators provide them: valid, faulty in every way, and replaced while the node runs.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rcgen::{CertificateParams, Issuer, KeyPair};
use tempfile::TempDir;

use super::init::{CertificatePlan, CreatedFiles, Hosts, InitError, NodeFiles, init};
use super::*;

fn plan(dir: &Path, nodes: &[&str], clients: &[&str]) -> CertificatePlan {
    let nodes = nodes.iter().map(|text| Hosts::parse(text).unwrap()).collect();
    let clients = clients.iter().map(|&name| name.to_owned()).collect();
    CertificatePlan { dir: dir.to_owned(), nodes, clients, days: 30 }
}

/// Creates certificates for the given nodes, and for one client.
pub(crate) fn create(nodes: &[&str]) -> (TempDir, CreatedFiles) {
    let dir = tempfile::tempdir().unwrap();
    let created = init(&plan(dir.path(), nodes, &["agent"])).unwrap();
    (dir, created)
}

pub(crate) fn peer_files(created: &CreatedFiles, node: &NodeFiles, host: &str) -> Files {
    Files {
        port: TlsPort::Peer,
        cert: node.peer_tls_cert.clone(),
        key: node.peer_tls_key.clone(),
        ca: Some(created.peer_ca.clone()),
        host: Some(host.to_owned()),
    }
}

fn client_files(node: &NodeFiles) -> Files {
    Files { port: TlsPort::Client, cert: node.tls_cert.clone(), key: node.tls_key.clone(), ca: None, host: None }
}

/// All faults in the files, each with its setting.
fn faults(files: &Files) -> Vec<(String, String)> {
    let mut faults = Vec::new();
    files.check(&mut |key: &str, text: &str| faults.push((key.to_owned(), text.to_owned())));
    faults
}

fn assert_only_fault(files: &Files, key: &str, text: &str) {
    let faults = faults(files);
    let [(found, message)] = &faults[..] else { panic!("{faults:?}") };
    assert!(found == key && message.contains(text), "{found}: {message}");
}

#[test]
fn init_creates_usable_certificates() {
    let (_dir, created) = create(&["n1,10.0.0.1,::1", "n2"]);
    let [n1, n2] = &created.nodes[..] else { panic!("{created:?}") };
    for (node, host) in [(n1, "n1"), (n1, "10.0.0.1"), (n1, "::1"), (n2, "n2")] {
        assert_eq!(faults(&peer_files(&created, node, host)), [], "{host}");
        assert_eq!(faults(&client_files(node)), []);
    }
    let validity = client_files(n1).load().map_err(|faults| format!("{faults:?}")).unwrap().validity;
    assert_eq!(validity.fault(now_s(), EXPIRES_SOON_S), None);
    assert!(validity.fault(now_s() + 31 * 86_400, 0).unwrap().starts_with("expired at "));
    assert!(validity.fault(now_s() + 20 * 86_400, EXPIRES_SOON_S).unwrap().starts_with("expires at "));
    assert!(validity.fault(now_s() - 3 * 86_400, 0).unwrap().starts_with("is not valid before "));
}

#[test]
fn init_makes_keys_readable_by_their_owner_only() {
    let (dir, created) = create(&["n1"]);
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let secrets = ["client-ca.key", "peer-ca.key", "n1/tls.key", "n1/peer.key", "agent/client.key"];
    for secret in secrets {
        assert_eq!(mode(&dir.path().join(secret)), 0o600, "{secret}");
    }
    assert_eq!(mode(&created.client_ca), 0o644);
}

#[test]
fn init_overwrites_nothing_and_adds_nodes_to_existing_authorities() {
    let (dir, first) = create(&["n1"]);
    let read = |path: &PathBuf| fs::read(path).unwrap();
    let before = read(&first.nodes[0].peer_tls_key);
    let again = init(&plan(dir.path(), &["n2", "n1"], &[])).unwrap_err();
    let InitError::Exists { paths } = &again else { panic!("{again}") };
    assert_eq!(paths.len(), 4, "{again}");
    assert!(!dir.path().join("n2").exists(), "init creates nothing if a file exists");
    assert_eq!(read(&first.nodes[0].peer_tls_key), before);

    let second = init(&plan(dir.path(), &["n2"], &[])).unwrap();
    assert!(second.authorities_existed && !first.authorities_existed);
    assert_eq!(faults(&peer_files(&second, &second.nodes[0], "n2")), [], "the existing authority signed it");
}

#[test]
fn init_refuses_incomplete_and_foreign_authorities() {
    let (dir, created) = create(&["n1"]);
    let (_other, others) = super::tests::create(&["n1"]);
    let key = dir.path().join("client-ca.key");
    fs::copy(others.client_ca.with_extension("key"), &key).unwrap();
    let refused = init(&plan(dir.path(), &["n2"], &[])).unwrap_err();
    assert!(matches!(&refused, InitError::Foreign { reason, .. } if reason.contains("key beside it")), "{refused}");
    fs::remove_file(&key).unwrap();
    let refused = init(&plan(dir.path(), &["n2"], &[])).unwrap_err();
    assert!(matches!(refused, InitError::Incomplete { .. }), "{refused}");
    fs::copy(&created.peer_ca, &created.client_ca).unwrap();
    fs::copy(created.peer_ca.with_extension("key"), &key).unwrap();
    let refused = init(&plan(dir.path(), &["n2"], &[])).unwrap_err();
    assert!(
        matches!(&refused, InitError::Foreign { reason, .. } if reason.contains("another authority")),
        "{refused}"
    );
}

#[test]
fn init_refuses_names_that_no_certificate_can_hold() {
    for name in ["", "a b", "..", "a/b", "n1,,n2", "n1:7900", "-"] {
        assert!(matches!(Hosts::parse(name), Err(InitError::InvalidName { .. })), "{name}");
    }
    let dir = tempfile::tempdir().unwrap();
    let twice = init(&plan(dir.path(), &["n1"], &["n1"])).unwrap_err();
    assert!(matches!(twice, InitError::Duplicate { .. }), "{twice}");
    assert_eq!(Hosts::parse("n1,[::1]").unwrap().others, ["::1"]);
}

#[test]
fn wildcard_certificate_is_valid_for_every_host_of_its_domain() {
    let (dir, created) = create(&["*.rollcall.default.svc,rollcall-api"]);
    let node = &created.nodes[0];
    assert_eq!(node.tls_cert, dir.path().join("_wildcard.rollcall.default.svc/tls.pem"));
    for host in ["rollcall-0.rollcall.default.svc", "rollcall-2.rollcall.default.svc", "rollcall-api"] {
        assert_eq!(faults(&peer_files(&created, node, host)), [], "{host}");
    }
    assert_only_fault(
        &peer_files(&created, node, "rollcall-0.rollcall"),
        "peer_tls_cert",
        "is not valid for rollcall-0.rollcall",
    );
    // No client accepts a certificate for `*.rollcall`.
    assert!(matches!(Hosts::parse("*.rollcall"), Err(InitError::Wildcard { .. })));
    for name in ["*", "*.", "*.10.0.0.1", "a.*.b.c", "*a.b.c", "*.*.b.c"] {
        assert!(matches!(Hosts::parse(name), Err(InitError::InvalidName { .. })), "{name}");
    }
}

#[test]
fn certificate_files_load_in_every_encoding_that_windows_saves() {
    let (dir, created) = create(&["n1"]);
    let other = super::tests::create(&["n1"]);
    let save = |path: &Path, encode: fn(&str) -> Vec<u8>| {
        let text = fs::read_to_string(path).unwrap().replace('\n', "\r\n");
        fs::write(path, encode(&text)).unwrap();
    };
    let marked = |text: &str| ["\u{feff}", text].concat().into_bytes();
    let utf_16 = |text: &str| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    // The file's first authority signed the certificate, and the byte order mark must not hide it.
    let both = dir.path().join("both.pem");
    let authorities = [&created.peer_ca, &other.1.peer_ca].map(|path| fs::read_to_string(path).unwrap());
    fs::write(&both, authorities.concat()).unwrap();
    save(&both, marked);
    save(&created.nodes[0].peer_tls_cert, utf_16);
    save(&created.nodes[0].peer_tls_key, marked);
    let files = peer_files(&created, &created.nodes[0], "n1");
    assert_eq!(faults(&Files { ca: Some(both), ..files }), []);
}

#[test]
fn every_fault_in_the_files_is_reported_with_its_setting() {
    let (dir, created) = create(&["n1"]);
    let (_other, others) = super::tests::create(&["n1"]);
    let good = peer_files(&created, &created.nodes[0], "n1");
    let text = |text: &str| {
        let path = dir.path().join("text");
        fs::write(&path, text).unwrap();
        path
    };
    assert_only_fault(&Files { cert: "/none".into(), ..good.clone() }, "peer_tls_cert", "/none: No such file");
    assert_only_fault(&Files { key: text("no PEM"), ..good.clone() }, "peer_tls_key", "holds no PEM private key");
    assert_only_fault(&Files { cert: text("no PEM"), ..good.clone() }, "peer_tls_cert", "holds no PEM certificate");
    let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    assert_only_fault(&Files { cert: text(broken), ..good.clone() }, "peer_tls_cert", "cannot be read");
    assert_only_fault(&Files { ca: Some(text(broken)), ..good.clone() }, "peer_tls_ca", "cannot be read");
    assert_only_fault(&Files { cert: text(&" ".repeat(5 << 20)), ..good.clone() }, "peer_tls_cert", "larger than");
    let key = others.nodes[0].peer_tls_key.clone();
    assert_only_fault(&Files { key, ..good.clone() }, "peer_tls_key", "is not the key of the certificate");
    let ca = Some(others.peer_ca.clone());
    assert_only_fault(&Files { ca, ..good.clone() }, "peer_tls_cert", "not signed by the authority");
    let host = Some("n2".to_owned());
    assert_only_fault(&Files { host, ..good.clone() }, "peer_tls_cert", "is not valid for n2");
    let both = Files { cert: "/none".into(), key: "/nor".into(), ca: Some("/nothing".into()), ..good.clone() };
    assert_eq!(faults(&both).len(), 3);
    // A node also dials, so a certificate for servers alone is not enough.
    let server = client_files(&created.nodes[0]);
    let ca = Some(created.client_ca.clone());
    assert_only_fault(&Files { cert: server.cert, key: server.key, ca, ..good }, "peer_tls_cert", "cannot be used");
}

#[test]
fn incomplete_settings_are_reported() {
    let mut faults = Vec::new();
    let path = || Some(PathBuf::from("f"));
    let mut named = |port, paths| {
        faults.clear();
        let files = Files::from_settings(port, paths, None, &mut |key: &str, _: &str| faults.push(key.to_owned()));
        (files.is_some(), faults.clone())
    };
    assert_eq!(named(TlsPort::Client, [None, None, None]), (false, vec![]));
    assert_eq!(named(TlsPort::Client, [path(), path(), None]), (true, vec![]));
    assert_eq!(named(TlsPort::Client, [path(), None, None]), (false, vec!["tls_key".to_owned()]));
    assert_eq!(named(TlsPort::Client, [None, None, path()]).1, ["tls_cert", "tls_key"]);
    assert_eq!(named(TlsPort::Peer, [path(), path(), None]), (false, vec!["peer_tls_ca".to_owned()]));
    assert_eq!(named(TlsPort::Peer, [path(), path(), path()]), (true, vec![]));
}

/// Signs another peer certificate for the node, valid between the given dates.
fn signed_between(created: &CreatedFiles, from: (i32, u8, u8), until: (i32, u8, u8)) -> (String, String) {
    let key = KeyPair::from_pem(&fs::read_to_string(created.peer_ca.with_extension("key")).unwrap()).unwrap();
    let mut authority = CertificateParams::default();
    authority.distinguished_name = rcgen::DistinguishedName::new();
    authority.distinguished_name.push(rcgen::DnType::CommonName, "Rollcall peer CA");
    let issuer = Issuer::new(authority, key);
    let mut params = CertificateParams::new(vec!["n1".to_owned()]).unwrap();
    params.not_before = rcgen::date_time_ymd(from.0, from.1, from.2);
    params.not_after = rcgen::date_time_ymd(until.0, until.1, until.2);
    let key = KeyPair::generate().unwrap();
    (params.signed_by(&key, &issuer).unwrap().pem(), key.serialize_pem())
}

#[test]
fn expired_certificate_loads_with_a_warning() {
    let (_dir, created) = create(&["n1"]);
    let files = peer_files(&created, &created.nodes[0], "n1");
    for (from, until, text) in
        [((2020, 1, 1), (2021, 1, 1), "expired at 2021"), ((2900, 1, 1), (2901, 1, 1), "before 2900")]
    {
        let (cert, key) = signed_between(&created, from, until);
        fs::write(&files.cert, cert).unwrap();
        fs::write(&files.key, key).unwrap();
        let port = PortTls::load(&files).unwrap();
        let warnings = port.warnings(now_s());
        assert_eq!(warnings[0].name, "peer_tls_expiry");
        assert!(warnings[0].detail.contains(text), "{warnings:?}");
    }
}

#[test]
fn changed_files_are_used_only_if_they_are_valid() {
    let (_dir, created) = create(&["n1"]);
    let files = peer_files(&created, &created.nodes[0], "n1");
    let port = PortTls::load(&files).unwrap();
    let first = port.validity();
    port.refresh(false);
    assert_eq!(port.reloads.get(), 0, "nothing changed");

    let (cert, key) = signed_between(&created, (2020, 1, 1), (2900, 1, 1));
    fs::write(&files.cert, &cert).unwrap();
    port.refresh(false);
    assert_eq!(port.validity(), first, "the old key does not match");
    assert!(port.is_stale());
    let warnings = port.warnings(now_s());
    assert_eq!(warnings[0].name, "peer_tls_files");
    assert!(warnings[0].detail.contains("peer_tls_key: "), "{warnings:?}");

    fs::write(&files.key, &key).unwrap();
    port.refresh(false);
    assert_ne!(port.validity(), first);
    assert!(!port.is_stale() && port.warnings(now_s()).is_empty());
    assert_eq!(port.reloads.get(), 1);
    port.refresh(true);
    assert_eq!(port.reloads.get(), 2, "a request reloads unchanged files too");
    fs::remove_file(&files.cert).unwrap();
    port.refresh(false);
    assert!(port.is_stale() && port.reloads.get() == 2);
}
