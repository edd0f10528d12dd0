//! Runs the lines of the pages about secure machines as they are, in a network of this test's own.
//!
//! A machine is a mount namespace with its own `/etc` and `/var/lib`, and with what the package installs. `ssh` enters
//! it. The test does the work of systemd: it runs the commands of the shipped unit, as the unit's user.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rollcall_tests::{
    Api, Missing, Process, binary_path, clean_command, enter_local_network, run_program, skip, wait_until, workspace,
};
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(90);
const HOSTS: [&str; 6] = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5", "10.0.0.6"];

const REGISTER: &str = "register --id web-1 --name web --url http://10.0.0.1:1 --ttl 10m";

const SSH: &str = r#"#!/bin/sh
[ "$1" = -l ] && shift 2
cd "$HOME/${1#root@}" && shift && exec unshare --mount sh -ec '
    mount --bind bin /usr/local/bin; mount --bind "$PROGRAM" /usr/local/bin/rollcall
    mount --bind lib /var/lib; mount --bind etc /etc
    cd /; HOME=/nonexistent; PATH=/usr/local/bin:$PATH; eval "$*"' ssh "$@"
"#;

/// Without `--no-block`, the real one would wait for a node that waits for the others.
const SYSTEMCTL: &str = "#!/bin/sh\n[ \"$*\" = 'enable --now --no-block rollcall' ] && touch /etc/start\n";

fn shipped(path: &str) -> String {
    fs::read_to_string(workspace().join(path)).expect(path)
}

fn unit(key: &str) -> String {
    let text = shipped("cluster/systemd/rollcall.service");
    text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).expect(key).to_owned()
}

/// The lines of each block of commands.
fn blocks(page: &str) -> Vec<Vec<&str>> {
    let blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.map(|block| block.lines().filter(|line| !line.is_empty()).collect()).collect()
}

fn put(path: &Path, text: &str) {
    let dir = path.parent().expect("a directory");
    fs::create_dir_all(dir).and_then(|()| fs::write(path, text)).expect("a new file");
    for path in [dir, path] {
        fs::set_permissions(path, Permissions::from_mode(0o755)).expect("a mode");
    }
}

struct Machines {
    nodes: [Process; HOSTS.len()],
    /// The operator's home, with a folder for each machine.
    home: TempDir,
    program: PathBuf,
}

impl Machines {
    async fn install() -> Self {
        let program = binary_path("rollcall", "rollcall", "ROLLCALL_BIN").canonicalize().expect("the program");
        // The usual temporary directory may forbid scripts.
        let home = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
        let machines = Self { nodes: Default::default(), home, program };
        put(&machines.path("bin/ssh"), SSH);
        std::os::unix::fs::symlink(&machines.program, machines.path("bin/rollcall")).expect("a link");
        for host in HOSTS {
            for (file, text) in [
                ("etc/passwd", "root:x:0:0::/root:/bin/sh\nrollcall:x:990:990::/var/lib/rollcall:/bin/false\n"),
                ("etc/group", "root:x:0:\nrollcall:x:990:\n"),
                ("etc/rollcall/node.toml", &shipped("cluster/systemd/node.toml")),
                ("bin/rollcall", ""),
                ("bin/systemctl", SYSTEMCTL),
            ] {
                put(&machines.path(host).join(file), text);
            }
            machines.run(&format!("mkdir -m 755 {host}/lib && ip address add {host} dev lo")).await;
        }
        machines
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn shell(&self, line: &str) -> Command {
        let mut shell = clean_command(Path::new("sh"));
        shell.arg("-ec").arg(format!("PATH=$HOME/bin:$PATH; {line}")).current_dir(self.home.path());
        shell.env("HOME", self.home.path()).env("PROGRAM", &self.program).env("no_proxy", "*");
        shell.env_remove("XDG_CONFIG_HOME").env_remove("RSYNC_RSH");
        shell
    }

    async fn run(&self, line: &str) -> String {
        run_program(self.shell(&format!("exec 2>&1; {line}"))).await
    }

    /// Returns all that the lines printed.
    async fn follow(&mut self, lines: &[&str]) -> String {
        let mut output = String::new();
        for line in lines {
            output += &self.run(line).await;
            for (at, host) in HOSTS.iter().enumerate() {
                if fs::remove_file(self.path(host).join("etc/start")).is_ok() {
                    self.start(at);
                }
            }
        }
        output
    }

    fn start(&mut self, at: usize) {
        let [user, mode, dirs] = ["User", "StateDirectoryMode", "StateDirectory"].map(unit);
        let [check, serve] = ["ExecStartPre", "ExecStart"].map(as_service);
        let service = format!("(cd /var/lib; install -d -o {user} -m {mode} {dirs}); {check}; exec {serve}");
        let (command, journal) = (self.shell(&format!("exec ssh {} '{service}'", HOSTS[at])), self.journal_path(at));
        self.nodes[at].start(command, &journal);
    }

    /// Sets up three machines, and registers `web-1`. Returns its agent's token.
    async fn set_up(&mut self) -> String {
        let printed = self.follow(&blocks(&shipped("docs/operate/production.md"))[..2].concat()).await;
        self.run(&format!("rollcall {REGISTER}")).await;
        printed.lines().find(|line| line.starts_with("rctoken-")).expect("a token").to_owned()
    }

    /// Follows the block of a page that has this text.
    async fn follow_block(&mut self, page: &str, text: &str) -> String {
        let page = shipped(&format!("docs/operate/{page}"));
        self.follow(&blocks(&page).into_iter().find(|lines| lines.concat().contains(text)).expect(text)).await
    }

    /// Copies these files or folders to a machine.
    async fn copy(&self, files: &str, at: usize) {
        self.run(&format!("rsync -aI --chown=root:rollcall --chmod=D755,g+r {files} {}:/etc/rollcall/", HOSTS[at]))
            .await;
    }

    async fn lose_disk(&mut self, at: usize) {
        if self.nodes[at].is_running() {
            self.nodes[at].kill9();
        }
        self.run(&format!("rm -r {0}/lib/* {0}/journal", HOSTS[at])).await;
    }

    async fn assert_waits(&self, at: usize, text: &str) {
        wait_until(text, DEADLINE, || async {
            let journal = self.journal(at);
            assert!(!journal.contains("founding a cluster"), "{} founds a cluster", HOSTS[at]);
            journal.contains(text).then_some(())
        })
        .await;
    }

    async fn assert_has_registry(&self, at: usize) {
        let token = fs::read_to_string(self.path(HOSTS[at]).join("etc/rollcall/first.token")).expect("a token");
        let api =
            Api::with_ca(&format!("{}:7900", HOSTS[at]), &self.path("prod/client-ca.pem")).with_token(token.trim());
        let ids =
            wait_until("the node answers", DEADLINE, || async { api.ids("consistency=linearizable").await.ok() });
        assert_eq!(ids.await, ["web-1"]);
    }

    fn journal_path(&self, at: usize) -> PathBuf {
        self.path(HOSTS[at]).join("journal")
    }

    fn journal(&self, at: usize) -> String {
        fs::read_to_string(self.journal_path(at)).unwrap_or_default()
    }

    async fn wait_for_journal(&self, at: usize, text: &str) {
        wait_until(text, DEADLINE, || async { self.journal(at).contains(text).then_some(()) }).await;
    }
}

impl Drop for Machines {
    #[expect(clippy::print_stderr, reason = "a failed test shows the logs")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            HOSTS.iter().enumerate().for_each(|(at, host)| eprintln!("--- {host}\n{}", self.journal(at)));
        }
    }
}

/// One of the unit's commands, as the unit's user.
fn as_service(key: &str) -> String {
    let [user, group, command] = ["User", "Group", key].map(unit);
    format!("setpriv --reuid {user} --regid {group} --clear-groups --pdeathsig KILL {command}")
}

async fn machines() -> Option<Machines> {
    let missing = match enter_local_network() {
        Err(error) => Missing::Root(error.to_string()),
        Ok(()) if Command::new("rsync").arg("--version").output().is_err() => Missing::Tool("rsync"),
        Ok(()) => return Some(Machines::install().await),
    };
    skip("nodes on machines", missing);
    None
}

#[tokio::test]
async fn p17_page_sets_up_machines_that_survive_a_lost_disk() {
    let Some(mut machines) = machines().await else { return };
    let page = shipped("docs/operate/production.md");
    let [set_up, admit, renew, replace, add] = <[_; 5]>::try_from(blocks(&page)).expect("five blocks");
    assert!(set_up.len() <= 8, "{set_up:?}");
    let mut printed = machines.follow(&[set_up, admit].concat()).await;

    let token = machines.run("cat prod/first.token").await.trim().to_owned();
    let ca = machines.path("prod/client-ca.pem");
    let apis = HOSTS.map(|host| Api::with_ca(&format!("{host}:7900"), &ca).with_token(&token));
    assert_eq!(apis[0].clone().without_token().get("/api/services").await.refused(401), "token_missing");
    apis[0].register("web-1", 600_000).await;
    wait_until("a scheduled backup", DEADLINE, || async {
        machines.run("ls */lib/rollcall-backups").await.contains(".backup\n").then_some(())
    })
    .await;
    let secrets = format!("grep -rl -e 'PRIVATE KEY' -e {token} */etc | xargs stat -c %u:%g:%a | sort -u");
    assert_eq!(machines.run(&secrets).await, "0:990:640\n");

    printed += &machines.follow(&renew).await;
    machines.nodes[1].signal(Signal::HUP);
    machines.wait_for_journal(1, "the certificates were read again").await;

    machines.nodes[..3].iter_mut().for_each(Process::kill9);
    printed += &machines.journal(0);
    machines.run("rm -r 10.0.0.1/lib/* 10.0.0.1/journal").await;
    machines.start(0);
    let life = async {
        machines.wait_for_journal(0, "10.0.0.2:7901").await;
        wait_until("the first node answers", DEADLINE, || async { apis[0].try_get("/livez").await.ok() }).await;
        machines.run("! rollcall cluster wait --ready --endpoint 10.0.0.1:7900 --timeout 2s").await;
        machines.start(1);
        machines.start(2);
        machines.wait_for_journal(0, "rollcall cluster replace").await;
    };
    tokio::select! {
        () = life => {}
        () = wait_until("the others run", 3 * DEADLINE, || async { apis[0].is_ready().await.then_some(()) }) => {
            panic!("the empty node is ready");
        }
    }
    assert!(machines.run("rollcall discover --timeout 60s").await.contains("web-1"));
    let first_answer = async {
        wait_until("the node is ready", DEADLINE, || async { apis[0].is_ready().await.then_some(()) }).await;
        assert_eq!(apis[0].ids("").await.expect("an answer"), ["web-1"]);
    };
    printed += &tokio::join!(machines.follow(&replace), first_answer).0;

    printed += &machines.follow(&add).await;
    let status = apis[1].status().await.expect("a status");
    assert_eq!(status["members"].as_array().map(Vec::len), Some(4), "{status}");
    assert!(machines.run("ssh 10.0.0.4 rollcall discover --consistency linearizable").await.contains("web-1"));
    // The page's token registers the MCP server of the README, and no other tool.
    let agent = printed.lines().find(|line| line.starts_with("rctoken-")).expect("a token");
    for (tool, status) in [("forecast", 201), ("charge", 403)] {
        let tools = [json!({"name": tool, "inputSchema": {"type": "object"}}).to_string()];
        let server = json!({"registration": {"name": "weather", "url": "http://10.0.0.1:8083/mcp"},
            "mcp": {"transport": "streamable-http", "tools": tools}});
        let registered = apis[1].clone().with_token(agent).post("/api/sources", &server).await;
        assert_eq!(registered.status, status, "{}", registered.body);
    }

    printed.extend((0..HOSTS.len()).map(|at| machines.journal(at)));
    let secret = token.rsplit('-').next().expect("a secret");
    assert!(!printed.contains(secret) && !printed.contains("PRIVATE KEY"), "{printed}");
}

#[tokio::test]
async fn p17_cluster_that_grew_from_one_machine_survives_the_loss_of_its_disk() {
    let Some(mut machines) = machines().await else { return };
    let rollcall = "rollcall --client-config prod/client.toml";
    machines.run("rollcall cluster init prod --node n1,10.0.0.1").await;
    machines.copy("prod/n1/", 0).await;
    machines.start(0);
    machines.run(&format!("{rollcall} cluster wait --ready; {rollcall} {REGISTER}")).await;
    let printed = machines.run("rollcall cluster init prod --node n2,10.0.0.2 --node n3,10.0.0.3").await;
    for file in printed.split_whitespace().filter(|word| word.starts_with("prod/n1/")) {
        machines.copy(file, 0).await;
    }
    for at in [1, 2] {
        machines.copy(&format!("prod/n{}/", at + 1), at).await;
        machines.start(at);
    }
    machines.run(&format!("{rollcall} cluster wait --ready --voters 3")).await;

    // No node calls the first one, so only its settings protect it.
    machines.nodes[1..3].iter_mut().for_each(Process::kill9);
    machines.lose_disk(0).await;
    machines.start(0);
    machines.assert_waits(0, "waiting for all founders").await;
    (1..3).for_each(|at| machines.start(at));
    machines.assert_waits(0, "is a voter at").await;
    machines.run(&format!("{rollcall} cluster replace n1")).await;
    machines.assert_has_registry(0).await;
}

#[tokio::test]
async fn p17_first_machines_wait_for_the_recovery_of_a_later_one() {
    let Some(mut machines) = machines().await else { return };
    machines.set_up().await;
    machines.follow_block("production.md", "--node n4").await;
    machines.assert_has_registry(3).await;
    machines.nodes[..4].iter_mut().for_each(Process::kill9);
    for at in 0..3 {
        machines.lose_disk(at).await;
        machines.start(at);
    }
    for at in 0..3 {
        machines.assert_waits(at, "10.0.0.4:7901").await;
    }
    machines.run("ssh 10.0.0.4 rollcall cluster recover --yes --config /etc/rollcall/node.toml").await;
    machines.start(3);
    machines.assert_has_registry(0).await;
}

#[tokio::test]
async fn page_restores_a_cluster_on_new_machines_with_its_authorities_and_tokens() {
    let Some(mut machines) = machines().await else { return };
    let agent = machines.set_up().await;
    let revoked = machines.run("cp prod/client-ca.pem old-ca.pem; cat prod/first.token").await;
    assert!(machines.follow_block("tokens.md", "token reset").await.contains("/etc/rollcall/first.token"));
    machines.run("ssh 10.0.0.2 rollcall token list; rollcall cluster backup roll.backup").await;
    machines.nodes[..3].iter_mut().for_each(Process::kill9);

    assert!(machines.follow_block("new-machines.md", "cluster restore").await.contains("web-1"));
    for (at, host) in HOSTS.iter().enumerate().skip(3) {
        machines.assert_has_registry(at).await;
        let api = |token| Api::with_ca(&format!("{host}:7900"), &machines.path("old-ca.pem")).with_token(token);
        assert_eq!(api(&agent).ids("").await.expect("a list"), ["web-1"]);
        assert_eq!(api(revoked.trim()).get("/api/services").await.refused(401), "token_revoked");
    }
    let found = machines.run("rollcall cluster doctor || true").await;
    assert!(!found.contains("`join`") && !found.contains("would found"), "{found}");

    machines.lose_disk(3).await;
    machines.start(3);
    machines.assert_waits(3, "is a voter at").await;
    machines.run("rollcall cluster replace n4").await;
    machines.assert_has_registry(3).await;

    for at in 3..6 {
        machines.lose_disk(at).await;
    }
    (3..6).for_each(|at| machines.start(at));
    machines.assert_waits(3, "no node in `join` is a member").await;
}

#[tokio::test]
async fn page_moves_a_cluster_to_new_machines_that_take_further_ones() {
    let Some(mut machines) = machines().await else { return };
    machines.set_up().await;
    machines.follow_block("new-machines.md", "--voters 6").await;
    machines.follow_block("new-machines.md", "cluster keep").await;
    let found = machines.run("! rollcall cluster doctor").await;
    assert!(found.contains("no members: 10.0.0.1:7901, 10.0.0.2:7901, 10.0.0.3:7901"), "{found}");

    machines.run("rollcall cluster remove n6; rollcall cluster init prod --remove n6 --node n6,10.0.0.1").await;
    machines.lose_disk(0).await;
    machines.copy("prod/n6/", 0).await;
    machines.start(0);
    machines.run("rollcall --client-config prod/client.toml cluster wait --ready --voters 3").await;
    machines.assert_has_registry(0).await;
}

#[tokio::test]
async fn packaged_node_writes_its_token_to_a_file() {
    let Some(mut machines) = machines().await else { return };
    machines
        .run("sed -i -E 's/^# (auth|admin_token_file|backup_dir) =/\\1 =/' 10.0.0.1/etc/rollcall/node.toml")
        .await;
    machines.start(0);
    let file = machines.path("10.0.0.1/lib/rollcall/admin.token");
    wait_until("the token's file", DEADLINE, || async { fs::metadata(&file).ok().filter(|file| file.len() > 0) })
        .await;
    machines
        .run("ssh 10.0.0.1 rollcall cluster wait --ready --voters 1 --token-file /var/lib/rollcall/admin.token")
        .await;
    assert!(!machines.journal(0).contains("rctoken-"));
}

#[tokio::test]
async fn closed_file_names_the_user_and_the_owner() {
    let Some(machines) = machines().await else { return };
    machines
        .run("umask 022; rollcall cluster init prod --node n1,10.0.0.1; cp -p prod/n1/* 10.0.0.1/etc/rollcall")
        .await;
    let check = format!("! ssh 10.0.0.1 {}", as_service("ExecStartPre"));
    let told = machines.run(&check).await;
    let expected =
        "tls.key: Permission denied for user 990 (rollcall): it belongs to user 0 (root) and group 0 (root)";
    assert!(told.contains(expected), "{told}");
    let told = machines.run(&format!("chmod 700 10.0.0.1/etc/rollcall; {check}")).await;
    assert!(told.contains("(rollcall): /etc/rollcall belongs to user 0") && told.contains("mode 0700"), "{told}");
}
