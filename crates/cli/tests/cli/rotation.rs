//! Tokens that are renewed while clients run, and `rollcall whoami`, at a real node.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use rollcall_client::{BuildError, Client, Token};
use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Running, reserve_address, rollcall, run, wait_until};

/// A node with `auth`, and the directory of its clients.
struct Site {
    _node: Running,
    dir: TempDir,
    address: String,
}

impl Site {
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let ((address, _client_port), (peer, _peer_port)) = (reserve_address(), reserve_address());
        let mut serve = rollcall(&["serve", "--bootstrap", "--auth", "--listen", &address, "--peer-listen", &peer]);
        serve.args(["--data-dir", "data", "--admin-token-file", "admin", "--log-level", "warn"]).current_dir(&dir);
        let site = Self { _node: Running(serve.spawn().expect("the program starts")), dir, address };
        site.until("admin", "rctoken-");
        site.ok("admin", "cluster wait --ready");
        site.ok("admin", "tenant create shop --open");
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn until(&self, name: &str, text: &str) {
        wait_until(&format!("{name} has `{text}`"), || self.read(name).contains(text));
    }

    fn command(&self, token_file: &str, line: &str) -> Command {
        let mut command = rollcall(&["--endpoint", &self.address, "--token-file", token_file]);
        command.args(line.split(' ')).current_dir(&self.dir);
        command
    }

    fn ok(&self, token_file: &str, line: &str) -> String {
        let (code, out, err) = run(&mut self.command(token_file, line));
        assert_eq!(code, Some(0), "{line}: {err}");
        out.trim().to_owned()
    }

    fn spawn(&self, log: &str, line: &str) -> Running {
        let log = File::create(self.path(log)).expect("a file");
        let mut command = self.command("current/token", line);
        Running(command.stdout(log.try_clone().expect("a handle")).stderr(log).spawn().expect("the program starts"))
    }

    /// Changes `current/token` as a kubelet does: it swaps the link to the directory.
    fn project(&self, token: &str) {
        let version = tempfile::tempdir_in(&self.dir).expect("a directory").keep();
        fs::write(version.join("token"), token).expect("a file");
        symlink(version, self.path("next")).expect("a link");
        fs::rename(self.path("next"), self.path("current")).expect("the same directory");
    }
}

#[test]
fn token_that_is_renewed_late_loses_no_lease_and_no_change() {
    let site = Site::start();
    let first = site.ok("admin", "token create --role agent --service *");
    site.project(&first);
    fs::write(site.path("list.j2"), "{% for s in services('web') %}{{ s.id }} {% endfor %}.").expect("a file");
    let _commands = [
        site.spawn("kept", "register --id web-1 --name web --url http://127.0.0.1:1 --ttl 18s --keep-alive"),
        site.spawn("watched", "watch"),
        site.spawn("rendered", "template list.j2:list"),
    ];
    site.until("watched", "web-1");
    site.until("list", "web-1");

    site.project("");
    let second = site.ok("admin", &format!("token rotate {first}"));
    let instance = || serde_json::from_str::<Value>(&site.ok("admin", "get web-1 -o json")).expect("JSON");
    let before = instance();
    site.until("watched", "token_expired");
    site.ok("admin", "register --id web-2 --name web --url http://127.0.0.1:2 --ttl 5m");
    site.until("kept", "token_expired");

    site.project(&second);
    site.until("watched", "web-2");
    site.until("list", "web-2");
    wait_until("a heartbeat arrives", || instance()["heartbeat"] != before["heartbeat"]);
    assert_eq!(instance()["lease"]["id"], before["lease"]["id"]);
    assert_eq!(site.read("watched").matches("web-1").count(), 1, "{}", site.read("watched"));

    site.project(&first);
    assert_eq!(run(&mut site.command("current/token", "watch")).0, Some(5), "no token of this command has worked");
}

#[tokio::test]
async fn sdk_follows_the_file_and_keeps_its_last_token() {
    let site = Site::start();
    let build = || Client::builder().endpoint(&site.address).token_file(site.path("current/token")).build();
    assert!(matches!(build(), Err(BuildError::TokenFile { .. })));
    site.project(&site.read("admin"));
    let client = build().expect("a client");
    let tenant = async || client.caller_rights().await.expect("an answer").tenant;
    assert_eq!(tenant().await, "*");
    let token = site.ok("admin", "token create --role reader --tenant shop");
    for content in [format!("\u{feff}{token}\r\n"), String::new(), "two words".to_owned(), "a".repeat(70_000)] {
        site.project(&content);
        assert_eq!(tenant().await, "shop");
    }
    fs::remove_file(site.path("current")).expect("a link");
    assert_eq!(tenant().await, "shop");
    assert!(!format!("{client:?}").contains(&token));

    let fixed =
        Client::builder().endpoint(&site.address).token_source(Token::fixed(&token)).build().expect("a client");
    fixed.caller_rights().await.expect("an answer");
    site.ok("admin", &format!("token revoke {token}"));
    assert!(client.caller_rights().await.expect_err("it is revoked").is_transient());
    assert!(!fixed.caller_rights().await.expect_err("it is revoked").is_transient());
}

#[test]
fn whoami_shows_what_role_scopes_and_mode_allow() {
    let site = Site::start();
    let shown = |flags: &str, parts: &[&str]| {
        site.project(&site.ok("admin", &format!("token create --tenant shop --role {flags}")));
        let text = site.ok("current/token", "whoami").split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(parts.iter().all(|part| text.contains(part)), "{flags}: {text}");
    };
    shown(
        "operator",
        &["principal token:", "rule none", "tenant shop role operator", "services any", "expires never"],
    );
    shown(
        "agent --exact-service cart --service web- --capability add --ttl 1h",
        &[" cart", "web-*", "capabilities add expires in"],
    );
    site.ok("admin", "--tenant shop tenant access set strict");
    shown("reader", &["verbs read, watch services it registers none", "access mode strict"]);
}

#[test]
fn bench_continues_its_requests_and_watches_with_the_next_token() {
    let site = Site::start();
    let [first, second] = [(); 2].map(|()| site.ok("admin", "token create --role operator --tenant *"));
    site.project(&first);
    let _watch = site.spawn("watched", "watch");
    site.ok("admin", "register --id web-1 --name web --url http://127.0.0.1:1 --ttl 5m");
    site.until("watched", "web-1");
    let mut bench = site.spawn("report", "bench watch --rate 20 --warm-up 1s --duration 3s");
    wait_until("changes follow the ten registrations", || site.read("watched").lines().count() > 20);
    site.project(&second);
    site.ok("admin", &format!("token revoke {first}"));
    assert!(bench.0.wait().expect("it ends").success(), "{}", site.read("report"));
}
