//! `rollcall sync files`, with real servers and scripts under check.

use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;

use reqwest::Method;
use rollcall_tests::{Agents, Cluster, Port, wait_until};
use serde_json::json;

use crate::syncing::{DEADLINE, Registry};

const WEB: &str = "files:m:web";
const DB: &str = "files:m:db";

fn directory(registry: &Registry) -> PathBuf {
    let directory = registry.cluster.directory().join("consul.d");
    fs::create_dir_all(&directory).expect("a directory");
    directory
}

fn command(registry: &Registry, arguments: &[&str]) -> Command {
    let mut command = registry.command(&["files", "--source", "m"]);
    command.arg(directory(registry)).args(arguments);
    command
}

fn write(registry: &Registry, name: &str, content: impl AsRef<[u8]>) {
    fs::write(directory(registry).join(name), content).expect("a file");
}

fn service(name: &str, check: &str) -> String {
    format!("service {{\n name = \"{name}\"\n port = 80\n check {{ {check}, interval = \"1s\" }}\n}}\n")
}

#[tokio::test]
async fn p16_services_follow_their_checks_and_outlive_restarts_and_broken_files() {
    let (mut registry, agents, port) = (Registry::start(3).await, Agents::start().await, Port::reserve());
    let web = service("web", &format!("http = \"{}\"", agents.url("web")));
    let url = format!("postgres://127.0.0.1:{}", port.number());
    let check = json!({"interval_ms": 1_000, "unhealthy_threshold": 1});
    let db = format!("\u{feff}{}", json!([{"id": "db", "name": "db", "url": url, "health_check": check}]));
    write(&registry, "web.hcl", &web);
    write(&registry, "db.json", Vec::from_iter(db.encode_utf16().flat_map(u16::to_le_bytes)));
    write(&registry, "agent.hcl", "advertise_addr = \"10.0.0.5\"");
    agents.set_status("web", 500);
    let first = registry.spawn(command(&registry, &[]));
    for id in [WEB, DB] {
        let copy = registry.has_status(id, "error").await;
        assert_eq!(copy["revision"], copy["created_revision"], "it had another status before");
    }
    assert_eq!(registry.dns_records("web").await, 0);
    agents.set_status("web", 200);
    let _db = TcpListener::bind(("127.0.0.1", port.number())).expect("the port");
    assert_eq!(registry.has_status(WEB, "active").await["url"], "http://10.0.0.5:80");
    registry.has_status(DB, "active").await;
    assert_eq!(registry.dns_records("web").await, 1);

    write(&registry, "web.hcl", web.replace("check", "chek"));
    first.says("web.hcl, line 4: unknown key `chek`").await;
    agents.set_status("web", 429);
    registry.has_status(WEB, "degraded").await;
    assert_eq!(command(&registry, &["--dry-run"]).output().expect("it starts").status.code(), Some(2));

    let before = registry.revisions(&[WEB, DB]).await;
    first.stop().await;
    let second = registry.spawn(command(&registry, &[]));
    second.says("copying from").await;
    registry.restart_leader().await;
    registry.renews(DB).await;
    assert_eq!(registry.revisions(&[WEB, DB]).await, before);

    write(&registry, "web.hcl", web.replace("port = 80", "port = 81"));
    registry.has(WEB, "has moved", |copy| copy["url"] == "http://10.0.0.5:81").await;
    fs::remove_file(directory(&registry).join("db.json")).expect("the file");
    second.says(&format!("remove  rollcall  {DB}")).await;
    registry.lacks(DB).await;
}

#[tokio::test]
async fn services_expire_with_their_machine() {
    // The lock would be shorter than these nodes allow.
    let registry = Registry { cluster: Cluster::start_with(1, &["--ttl-ms-min", "5000"]).await };
    let port = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let check = format!("udp = \"{}\", timeout = \"200ms\"", port.local_addr().expect("an address"));
    write(&registry, "all.hcl", service("db", &check) + "service { name = \"web\", port = 80 }");
    let mut syncing = registry.spawn(command(&registry, &["--keep", "5s"]));
    assert_eq!(registry.has_status(WEB, "active").await["url"], "http://127.0.0.1:80");
    registry.has_status(DB, "active").await;
    drop(port);
    registry.has_status(DB, "error").await;
    syncing.process.kill9();
    registry.lacks(WEB).await;
}

#[tokio::test]
async fn scripts_run_only_if_allowed_and_end_with_their_children() {
    let registry = Registry::start(1).await;
    let [code, pid] = ["code", "pid"].map(|name| directory(&registry).join(name).display().to_string());
    let exits = format!("args = [\"sh\", \"-c\", \"echo why; exit $(cat {code})\"]");
    let hangs = format!("args = [\"sh\", \"-c\", \"sleep 600 & echo $! >{pid}; wait\"], timeout = \"1s\"");
    write(&registry, "all.hcl", service("web", &exits) + &service("db", &hangs));
    write(&registry, "code", "0");
    assert!(command(&registry, &["--dry-run", "--allow-scripts"]).output().expect("it starts").status.success());
    let refusing = registry.spawn(command(&registry, &[]));
    refusing.says("scripts run only with --allow-scripts").await;
    registry.has_status(WEB, "error").await;
    refusing.stop().await;
    assert!(!Path::new(&pid).exists());

    let syncing = registry.spawn(command(&registry, &["--allow-scripts"]));
    for (code, status) in [("0", "active"), ("1", "degraded"), ("2", "error")] {
        write(&registry, "code", code);
        registry.has_status(WEB, status).await;
    }
    syncing.says("output: \"why\"").await;
    syncing.says("did not end within 1s").await;
    let child: u32 =
        wait_until("a pid", DEADLINE, || async { fs::read_to_string(&pid).ok()?.trim().parse().ok() }).await;
    wait_until("the child has ended", DEADLINE, || async { fs::read_link(format!("/proc/{child}/exe")).err() }).await;

    write(&registry, "code", "3");
    let copy = registry
        .has(WEB, "has the code", |it| it["metadata"]["rollcall-reason"] == "all.hcl, line 4: exit code 3")
        .await;
    assert!(copy["metadata"]["rollcall-machine"].is_string() && !copy.to_string().contains("why"), "{copy}");
    syncing.stop().await;
    let _sharing = registry.spawn(command(&registry, &["--allow-scripts", "--script-output"]));
    registry.has(WEB, "has the output", |it| it["metadata"]["rollcall-reason"].to_string().contains("why")).await;
}

#[tokio::test]
async fn full_quota_stops_no_removal_and_other_instances_stay() {
    let registry = Registry::start(1).await;
    let api = registry.api();
    let own = json!({"id": WEB, "name": "web", "url": "http://own", "ttl_ms": 600_000});
    api.post("/api/services/register", &own).await.ok();
    write(&registry, "web.hcl", "service { name = \"web\", port = 80 }");
    write(&registry, "db.hcl", "service { name = \"db\", port = 80 }");
    let before = registry.revisions(&[WEB]).await;
    let syncing = registry.spawn(command(&registry, &["--keep", "1h"]));
    syncing.says("no copy from `files:m` has this id").await;
    registry.has_status(DB, "active").await;
    api.send(api.request(Method::PUT, "/api/quota").json(&json!({"registrations": 1})))
        .await
        .expect("an answer")
        .ok();
    write(&registry, "more.hcl", "service { name = \"more\", port = 80 }");
    syncing.says("more.hcl, line 1: register a copy").await;
    for name in ["web.hcl", "db.hcl"] {
        fs::remove_file(directory(&registry).join(name)).expect("the file");
    }
    registry.lacks(DB).await;
    assert_eq!(registry.revisions(&[WEB]).await, before);
}

#[tokio::test]
async fn p16_restart_with_broken_files_neither_offers_nor_moves_a_service_of_another_file() {
    let (registry, closed) = (Registry::start(1).await, Port::reserve());
    write(
        &registry,
        "a.hcl",
        r#"service { name = "web", port = 1 } service { name = "db", address = "db", port = 1 }"#,
    );
    write(&registry, "b.hcl", r#"service { name = "web", port = 80 }"#);
    write(&registry, "agent.hcl", r#"bind_addr = "10.0.0.5""#);
    write(
        &registry,
        "check.hcl",
        format!(r#"check {{ service_id = "db", tcp = ":{}", interval = "1s" }}"#, closed.number()),
    );
    let first = registry.spawn(command(&registry, &[]));
    assert_eq!(registry.has_status(WEB, "active").await["url"], "http://10.0.0.5:80");
    registry.has_status(DB, "error").await;
    let before = registry.revisions(&[WEB, DB]).await;

    let mut elsewhere = registry.command(&["files", "--source", "m"]);
    elsewhere.arg(registry.cluster.directory());
    registry.spawn(elsewhere).says("choose another --source").await;
    first.stop().await;
    write(&registry, "agent.hcl", "{");
    write(&registry, "c.hcl", r#"service { name = "other", address = "other", port = 2 }"#);
    write(&registry, "check.hcl", r#"check { service_id = "db", "#);
    let _second = registry.spawn(command(&registry, &[]));
    registry.has_status("files:m:other", "active").await;
    assert_eq!(registry.revisions(&[WEB, DB]).await, before);
}

#[tokio::test]
async fn command_says_that_copies_belong_to_an_earlier_token() {
    let registry = Registry { cluster: Cluster::start_with_auth(1).await };
    write(&registry, "web.hcl", r#"service { name = "web", port = 80 }"#);
    for text in [WEB, "belong to another token"] {
        let created = registry.api().post("/api/tokens", &json!({"role": "agent", "services": ["*"]})).await.ok();
        let mut command = command(&registry, &[]);
        command.env("ROLLCALL_TOKEN", created["token"].as_str().expect("a token"));
        command.envs(registry.cluster.credentials().0.map(|ca| ("ROLLCALL_CA", ca)));
        let syncing = registry.spawn(command);
        syncing.says(text).await;
        syncing.stop().await;
    }
}

#[tokio::test]
async fn p16_only_the_service_whose_check_is_broken_waits_or_expires() {
    let (registry, agents) = (Registry::start(1).await, Agents::start().await);
    let check = format!(r#"check {{ service_id = "web", http = "{}", interval = "1s" }}"#, agents.url("web"));
    let start = || registry.spawn(command(&registry, &["--keep", "3s"]));
    let only_db_stays = async || {
        registry.lacks(WEB).await;
        registry.renews(DB).await;
        assert_eq!(registry.dns_records("web").await, 0);
    };
    write(&registry, "all.hcl", r#"service { name = "web", port = 80 } service { name = "db", port = 81 }"#);
    let mistaken = check.replacen("web", "wbe", 1);
    for text in [check.trim_end_matches('}'), &mistaken] {
        write(&registry, "x.hcl", text);
        assert_eq!(command(&registry, &["--dry-run"]).output().expect("it starts").status.code(), Some(2));
    }
    std::os::unix::fs::symlink("nowhere", directory(&registry).join("unreadable.hcl")).expect("a link");
    let first = start();
    first.says("`web` waits for x.hcl").await;
    only_db_stays().await;
    agents.set_status("web", 200);
    write(&registry, "x.hcl", &check);
    registry.has_status(WEB, "active").await;

    write(&registry, "x.hcl", &mistaken);
    first.says("no service has the id `wbe` (its last good definitions hold)").await;
    agents.set_status("web", 429);
    registry.has_status(WEB, "degraded").await;
    first.stop().await;
    let second = start();
    only_db_stays().await;

    // Only the copy tells what this text was for.
    write(&registry, "x.hcl", &check);
    registry.has_status(WEB, "degraded").await;
    second.stop().await;
    write(&registry, "x.hcl", "{");
    let _third = start();
    only_db_stays().await;
    // A lost lease makes the command read the copies again.
    let api = registry.api();
    api.send(api.request(Method::DELETE, &format!("/api/services/{DB}"))).await.expect("an answer").ok();
    only_db_stays().await;
}

#[tokio::test]
async fn check_of_a_removed_service_holds_back_no_other_of_its_file() {
    let (registry, agents) = (Registry::start(1).await, Agents::start().await);
    let check = |id| format!("check {{ service_id = \"{id}\", http = \"{}\", interval = \"1s\" }}\n", agents.url(id));
    agents.set_status("web", 429);
    write(&registry, "web.hcl", r#"service { name = "web", port = 80 }"#);
    write(&registry, "health.hcl", check("web") + &check("db"));
    let syncing = registry.spawn(command(&registry, &[]));
    syncing.says("no service has the id `db`").await;
    registry.has_status(WEB, "degraded").await;
}
