//! `rollcall sync docker` with the real engine. It also sees the containers of other tests, so each test looks only at
//! its own.

pub(crate) mod mock;
mod socket;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rollcall_tests::{
    Docker, Events, Missing, base_image, python_command, python_tool, run_program, skip, wait_until, workspace,
};

use crate::paging::Alertmanager;
use crate::syncing::{DEADLINE, Registry};
use socket::{Fault, Socket};

/// A container with these options is healthy while it has the file `/ready`.
const CHECKED: &str = "--health-cmd=</ready --health-interval=1s --health-retries=1";

const MCP_SERVER: &str = r#"
from mcp.server import MCPServer
server = MCPServer("office")
@server.tool()
def undo(number: str) -> str:
    """Refunds an invoice."""
    return number
server.run("streamable-http", host="0.0.0.0", port=8000)
"#;

/// As many do, its card names an address that is right only inside the container.
const A2A_AGENT: &str = r#"
from agent import Starlette, card, create_agent_card_routes, uvicorn
uvicorn.run(Starlette(routes=create_agent_card_routes(card("http://localhost:8000"))), host="0.0.0.0", port=8000)
"#;

/// A cluster, and a network for containers. In the lines for Docker, `@` stands for a prefix that only this test has.
struct Machine {
    docker: Docker,
    socket: PathBuf,
    registry: Registry,
}

impl Machine {
    async fn start(test: &str, nodes: usize) -> Option<Self> {
        let docker = Docker::without_image(test)?;
        let machine = Self { socket: docker.socket(test)?, docker, registry: Registry::start(nodes).await };
        machine.add_network("@net");
        Some(machine)
    }

    fn expand(&self, text: &str) -> String {
        text.replace('@', &format!("{}-", self.docker.name()))
    }

    fn docker(&self, line: &str) -> String {
        self.docker_with(line, &[])
    }

    fn docker_with(&self, line: &str, more: &[&str]) -> String {
        let line = self.expand(line);
        let words: Vec<_> = line.split_whitespace().chain(more.iter().copied()).collect();
        self.docker.docker(&words).trim().to_owned()
    }

    fn add_network(&self, name: &str) {
        self.docker(&format!("network create --label {} {name}", self.docker.label()));
    }

    /// Starts a container with the label. As process 1, its program ignores all signals but SIGKILL.
    fn run(&self, name: &str, options: &str) -> String {
        self.run_with(name, options, &[&base_image(), "sleep", "infinity"])
    }

    fn run_with(&self, name: &str, options: &str, more: &[&str]) -> String {
        let (mine, network) =
            (self.docker.label(), if options.contains("--network") { "" } else { "--network @net" });
        self.docker_with(
            &format!("run -d --name @{name} -l {mine} -l rollcall/register=true {network} {options}"),
            more,
        )
    }

    /// The base image has no Python, so the container gets that of this machine, with its libraries.
    async fn run_python(&self, name: &str, options: &str, python: &Path, script: &str) {
        let mut ask = python_command(python);
        ask.args(["-c", "import sys; print(sys.prefix); print(sys.base_prefix)"]);
        let (prefixes, example) = (run_program(ask).await, workspace().join("examples/a2a").display().to_string());
        let paths = prefixes.lines().filter(|path| !path.starts_with("/usr")).chain(["/usr", example.as_str()]);
        let mounts: Vec<_> = paths.map(|path| format!("--volume={path}:{path}:ro")).collect();
        let image = base_image();
        let program = ["-w", example.as_str(), &image, python.to_str().expect("a path in UTF-8"), "-c", script];
        self.run_with(name, options, &mounts.iter().map(String::as_str).chain(program).collect::<Vec<_>>());
    }

    fn address(&self, name: &str, network: &str) -> String {
        let format = self.expand(&format!("{{{{(index .NetworkSettings.Networks \"{network}\").IPAddress}}}}"));
        self.docker.inspect(&self.expand(&format!("@{name}")), &format)
    }

    fn id(&self, name_and_port: &str) -> String {
        self.expand(&format!("docker:here:@{name_and_port}"))
    }

    fn sync(&self, socket: &Path, options: &str) -> Command {
        let mut command = self.registry.command(&["docker", "--source", "here"]);
        command
            .args(self.expand(options).split_whitespace())
            .env("DOCKER_HOST", format!("unix://{}", socket.display()));
        command
    }

    /// The lines about this test's containers, with `@` for their prefix.
    fn dry_run(&self, options: &str) -> String {
        let output = self.sync(&self.socket, options).arg("--dry-run").output().expect("the program starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).replace(&self.expand("@"), "@");
        assert!(output.status.success(), "{text}");
        text.split_inclusive('\n').filter(|line| line.contains('@')).collect()
    }
}

#[track_caller]
fn assert_says(output: &str, texts: &[&str]) {
    for text in texts {
        assert!(output.contains(text), "`{text}` is not in:\n{output}");
    }
}

#[tokio::test]
async fn container_is_offered_only_between_its_health_and_its_stop() {
    let Some(machine) = Machine::start("life", 1).await else { return };
    let (registry, id) = (&machine.registry, &machine.id("web:80"));
    let start = || registry.spawn(machine.sync(&machine.socket, "--network @net"));
    let sync = start();
    sync.says("copying from").await;
    let mut events = Events::open(registry.api(), "?name=web", "").await.expect("a watch");

    machine.run("web", &format!("--expose 80 -l rollcall/name=web -e PASSWORD=sesame --stop-timeout 600 {CHECKED}"));
    let instance = registry.has_status(id, "error").await;
    assert_eq!(instance["url"], format!("http://{}:80", machine.address("web", "@net")));
    assert_eq!(instance["metadata"]["rollcall-copied-from"], "docker:here");
    assert!(!instance.to_string().contains("sesame"), "{instance}");
    assert_eq!(registry.dns_records("web").await, 0);
    for (line, status, records) in [
        ("exec @web touch /ready", "active", 1),
        ("exec @web rm /ready", "error", 0),
        ("exec @web touch /ready", "active", 1),
    ] {
        machine.docker(line);
        registry.has_status(id, status).await;
        assert_eq!(registry.dns_records("web").await, records, "{line}");
    }

    let mut stop = tokio::process::Command::new("docker");
    let mut stop = stop.args(["stop", &machine.expand("@web")]).stdout(Stdio::null()).spawn().expect("docker starts");
    registry.has_status(id, "maintenance").await;
    assert_eq!(registry.dns_records("web").await, 0);
    assert_eq!(machine.docker("inspect -f {{.State.Status}},{{.State.Health.Status}} @web"), "running,healthy");

    // A new process learns of the stop from the engine's past events.
    sync.stop().await;
    let _sync = start();
    machine.run("later", "--expose 80");
    registry.has_status(&machine.id("later:80"), "active").await;
    machine.docker("kill @web");
    registry.lacks(id).await;
    assert!(stop.wait().await.expect("docker ends").success());

    let mut seen = Vec::new();
    while seen.last().is_none_or(|last| last != "removed") {
        let event = events.next().await.expect("an event");
        match event.data["update_type"].as_str() {
            Some("deregistered") => seen.push("removed".to_owned()),
            _ => seen.extend(event.data["service"]["status"].as_str().map(str::to_owned)),
        }
    }
    assert_eq!(seen, ["error", "active", "error", "active", "maintenance", "removed"]);

    // The signals of its last run no longer count.
    machine.docker("start @web");
    registry.has_status(id, "active").await;
}

#[tokio::test]
async fn killed_container_pages_until_it_runs_again_and_a_stopped_one_does_not() {
    let Some(machine) = Machine::start("paging", 1).await else { return };
    let Some(alertmanager) = Alertmanager::start().await else { return };
    let registry = &machine.registry;
    let cluster =
        registry.api().status().await.expect("a status")["cluster_id"].as_str().expect("an id")[..8].to_owned();
    let subject = machine.expand(&format!("{cluster}/@web"));
    alertmanager.listen_to(&registry.cluster);
    let _sync = registry.spawn(machine.sync(&machine.socket, "--network @net"));
    for name in ["web", "other"] {
        machine.run(name, "--expose 80");
        registry.has_status(&machine.id(&format!("{name}:80")), "active").await;
    }
    machine.docker("stop -t 1 @other");
    machine.docker("kill @web");
    // The engine also has the containers of other tests, which crash on purpose.
    let own = machine.expand("@");
    alertmanager.has_paged_about(&own, &[(&subject, "firing")]).await;
    machine.docker("start @web");
    alertmanager.has_paged_about(&own, &[(&subject, "firing resolved")]).await;
}

#[tokio::test]
async fn only_a_pause_or_the_stop_signal_means_maintenance() {
    let Some(machine) = Machine::start("signals", 1).await else { return };
    let (registry, web, other) = (&machine.registry, &machine.id("web:80"), &machine.id("other:80"));
    let _sync = registry.spawn(machine.sync(&machine.socket, "--network @net"));
    machine.run("web", "--expose 80 --stop-signal SIGQUIT --stop-timeout 5");
    machine.run("other", "--expose 80");
    let before = registry.has_status(web, "active").await;

    machine.docker("kill -s HUP @web");
    machine.docker("kill -s TERM @web");
    // Events arrive in order, so these also show that the command has seen the signals.
    for (line, status) in [("pause @other", "maintenance"), ("unpause @other", "active")] {
        machine.docker(line);
        registry.has_status(other, status).await;
    }
    assert_eq!(registry.has_status(web, "active").await["revision"], before["revision"]);

    machine.docker("kill -s QUIT @web");
    registry.has_status(web, "maintenance").await;
    machine.docker("rename @other @renamed");
    registry.has_status(&machine.id("renamed:80"), "active").await;
    registry.lacks(other).await;
    // It has outlived its stop timeout.
    registry.has_status(web, "active").await;
}

#[tokio::test]
async fn restarts_and_outages_change_no_copy() {
    let Some(mut machine) = Machine::start("outages", 3).await else { return };
    let mut socket = Socket::before(&machine.socket);
    let [web, first, second] = ["web", "first", "second"].map(|name| {
        machine.run(name, "--expose 80");
        machine.id(&format!("{name}:80"))
    });
    let path = socket.path();
    let start = || machine.registry.spawn(machine.sync(&path, "--network @net --keep 10m"));
    let sync = start();
    sync.says("reach Docker").await;
    socket.open();
    for id in [&web, &first, &second] {
        machine.registry.has_status(id, "active").await;
    }
    let before = machine.registry.revisions(&[&web]).await;

    // After each fault, a change of another container shows that the command has compared again.
    sync.stop().await;
    machine.docker("kill @first");
    let mut killed = start();
    machine.registry.lacks(&first).await;

    killed.process.kill9();
    let sync = start();
    machine.docker("start @first");
    machine.registry.has_status(&first, "active").await;

    machine.registry.restart_leader().await;
    machine.docker("pause @first");
    machine.registry.has_status(&first, "maintenance").await;

    socket.close();
    sync.says("reach Docker").await;
    machine.docker("kill @second");
    socket.set_fault(Some(Fault::Refuse("/containers/json".to_owned())));
    socket.open();
    sync.says("forbidden").await;
    machine.registry.has_status(&second, "active").await;
    socket.set_fault(None);
    machine.registry.lacks(&second).await;
    assert_eq!(machine.registry.revisions(&[&web]).await, before);

    let version = machine.docker("version -f {{.Server.APIVersion}}");
    let allowed = ["info", "events", "containers/"].map(|path| format!("GET /v{version}/{path}"));
    for request in socket.requests() {
        assert!(request.starts_with("GET /_ping") || allowed.iter().any(|it| request.starts_with(it)), "{request}");
    }
}

#[tokio::test]
async fn stuck_container_keeps_its_copy_and_delays_no_other() {
    let Some(machine) = Machine::start("stuck", 1).await else { return };
    let (registry, stuck, web) = (&machine.registry, &machine.id("stuck:80"), &machine.id("web:80"));
    let container = machine.run("stuck", "--expose 80 --stop-timeout 600");
    machine.run("web", "--expose 80");
    let mut socket = Socket::before(&machine.socket);
    socket.open();
    let sync = registry.spawn(machine.sync(&socket.path(), "--network @net"));
    registry.has_status(web, "active").await;
    let before = registry.has_status(stuck, "active").await;

    socket.set_fault(Some(Fault::Hang(container)));
    machine.docker("kill -s HUP @stuck");
    machine.docker("pause @web");
    registry.has_status(web, "maintenance").await;
    assert!(!sync.output().contains("stuck: inspect it"), "the other container has waited for the inspection");
    sync.says("stuck: inspect it: no answer").await;
    machine.docker("unpause @web");
    registry.has_status(web, "active").await;
    assert_eq!(registry.has_status(stuck, "active").await["revision"], before["revision"]);

    machine.docker("kill -s TERM @stuck");
    registry.has_status(stuck, "maintenance").await;
    machine.docker("kill @stuck");
    registry.lacks(stuck).await;
}

#[tokio::test]
async fn copies_expire_while_the_engine_is_down_and_return_with_it() {
    let Some(machine) = Machine::start("expiry", 1).await else { return };
    let (registry, web, mut socket) = (&machine.registry, &machine.id("web:80"), Socket::before(&machine.socket));
    machine.run("web", "--expose 80");
    socket.open();
    let _sync = registry.spawn(machine.sync(&socket.path(), "--network @net --keep 3s"));
    registry.renews(web).await;
    socket.close();
    registry.lacks(web).await;
    socket.open();
    registry.has_status(web, "active").await;
}

#[tokio::test]
async fn addresses_are_never_guessed() {
    let Some(machine) = Machine::start("addresses", 1).await else { return };
    machine.add_network("@back");
    machine.run("both", "--expose 80");
    machine.run("chosen", "--expose 80 -l rollcall/network=@back");
    machine.docker("network connect @back @both");
    machine.docker("network connect @back @chosen");
    machine.run("host", "--network host -l rollcall/port=80");
    machine.run("local", "-p 127.0.0.1::80");
    machine.run("sidecar", "--network container:@local -l rollcall/port=81");
    let at = |name: &str, network: &str| format!("@{name}  {}:80 ", machine.address(name, network));

    assert_says(
        &machine.dry_run(""),
        &[
            "@both: it is in several networks (@back, @net)",
            "@host: it uses the host's network, which needs --host-address",
            &at("chosen", "@back"),
            &at("local", "@net"),
            &format!("@sidecar  {}:81 ", machine.address("local", "@net")),
        ],
    );
    assert_says(&machine.dry_run("--network @net"), &[&at("both", "@net"), &at("chosen", "@back")]);
    assert_says(&machine.dry_run("--network @back"), &["@local: it has no address in the network @back"]);
    assert_says(
        &machine.dry_run("--host-address host.example"),
        &[
            "@host  host.example:80 ",
            "@both: its port 80 is not published",
            "@local: its port 80 is published only on 127.0.0.1",
        ],
    );
    let published = format!("@local:80  @local  {} ", machine.docker("port @local 80"));
    assert_says(&machine.dry_run("--host-address 127.0.0.1"), &[&published]);
    let (registry, id) = (&machine.registry, &machine.id("both:80"));
    assert_eq!(registry.api().ids("").await.expect("a list"), [""; 0]);

    let sync = registry.spawn(machine.sync(&machine.socket, ""));
    sync.says("both: it is in several networks").await;
    machine.docker("network disconnect @back @both");
    let before = registry.has_status(id, "active").await;
    machine.docker("network connect @back @both");
    machine.docker("pause @both");
    assert_eq!(registry.has_status(id, "maintenance").await["url"], before["url"]);
}

#[tokio::test]
async fn container_and_its_successor_keep_the_last_good_choice() {
    let Some(machine) = Machine::start("choice", 1).await else { return };
    let (registry, id) = (&machine.registry, &machine.id("web:80"));
    let sync = registry.spawn(machine.sync(&machine.socket, ""));
    let returns = async || {
        let copy = registry.has_status(id, "active").await;
        assert_eq!(copy["url"], format!("http://{}:80", machine.address("web", "@net")));
        assert_eq!(copy["weight"], 7);
        machine.docker("kill @web");
        registry.lacks(id).await;
    };
    machine.run("web", "--expose 80 -l rollcall/weight=7");
    returns().await;
    machine.add_network("@back");
    machine.docker("network connect @back @web");
    machine.docker("start @web");
    returns().await;
    for (options, fault) in [
        ("--expose 79-80 -l rollcall/weight=7", "web: it has several ports"),
        ("--expose 80 -l rollcall/weight=x", "web: rollcall/weight is `x`"),
    ] {
        machine.docker("rm @web");
        machine.run("web", options);
        sync.says(fault).await;
        returns().await;
    }
}

#[tokio::test]
async fn p16_container_fails_with_the_network_that_it_shares() {
    let Some(machine) = Machine::start("shared", 1).await else { return };
    let (registry, id) = (&machine.registry, &machine.id("app:80"));
    machine.run("vpn", "-l rollcall/register=false");
    machine.run("app", "--network container:@vpn -l rollcall/port=80");
    let _sync = registry.spawn(machine.sync(&machine.socket, ""));
    for line in ["restart -t 0 @vpn", "kill @vpn"] {
        machine.docker("restart -t 0 @app");
        registry.has_status(id, "active").await;
        machine.docker(line);
        let metadata = &registry.has_status(id, "error").await["metadata"];
        assert_says(&metadata["rollcall-reason"].to_string(), &["network"]);
        assert_eq!(metadata["rollcall-machine"], machine.docker("info -f {{.Name}}"));
    }
}

#[tokio::test]
async fn p16_check_of_a_file_fails_if_its_container_does_not_run() {
    let Some(machine) = Machine::start("exec", 1).await else { return };
    let (registry, file) = (&machine.registry, machine.registry.cluster.directory().join("db.hcl"));
    let text = r#"service { name = "db", check { docker_container_id = "@db", args = ["false"], interval = "1s" } }"#;
    std::fs::write(&file, machine.expand(text)).expect("a file");
    machine.run("db", "-l rollcall/register=false");
    let start = |source, socket: &Path| {
        let mut command = registry.command(&["files", "--allow-scripts", "--source", source]);
        command.arg(&file).env("DOCKER_HOST", format!("unix://{}", socket.display()));
        registry.spawn(command)
    };
    let _sync = start("m", &machine.socket);
    registry.has_status("files:m:db", "degraded").await;
    start("cut", &file.with_extension("sock")).says("status error: Docker cannot run the script").await;
    machine.docker("kill @db");
    let copy = registry.has("files:m:db", "says why", |it| it.to_string().contains("Docker cannot run")).await;
    assert_eq!(copy["status"], "error");
}

#[tokio::test]
async fn labels_choose_containers_and_ports() {
    let Some(machine) = Machine::start("ports", 1).await else { return };
    for (name, options) in [
        ("none", ""),
        ("several", "--expose 80-81"),
        ("one", "--expose 80-81 -l rollcall/port=81 -l rollcall/tag=a"),
        ("each", "--expose 80-82 -l rollcall/name.80=shop -l rollcall/name.81=metrics"),
        ("dns", "--expose 53/udp --expose 53/tcp"),
        ("heavy", "--expose 80 -l rollcall/weight=much"),
        ("shy", "--expose 80 -l rollcall/visibility=nobody"),
        ("silent", "--expose 80 -l rollcall/register="),
        ("dotted", "--expose 80 -l rollcall/register= -l rollcall.register=true"),
        ("twins", "-l rollcall/name.53=a -l rollcall/name.53/udp=b"),
        ("private", "--expose 80 -l rollcall/register=false"),
    ] {
        machine.run(name, options);
    }
    let output = machine.dry_run("");
    assert_says(
        &output,
        &[
            "@none: it declares no port",
            "@several: it has several ports (80, 81)",
            "@one:81  @one ",
            "@one: ignored the unknown key rollcall/tag",
            "@each:80  shop ",
            "@each:81  metrics ",
            "@dns:53  @dns ",
            "@heavy: rollcall/weight is `much`",
            "@dotted:80 ",
            "@twins:53  a ",
            "@twins:53:udp  b ",
            "@shy: rollcall/visibility is `nobody`",
        ],
    );
    assert_eq!(output.matches("docker:here:").count(), 7, "{output}");
    let output = machine.dry_run("--all");
    assert!(output.contains("@silent:80") && !output.contains("@private"), "{output}");
}

#[tokio::test]
async fn agents_with_two_labels_are_found_by_what_they_do() {
    let Some(mcp) = python_tool("mcp", "python") else { return skip("agents in containers", Missing::Tool("mcp")) };
    let Some(a2a) = python_tool("a2a", "python") else {
        return skip("agents in containers", Missing::Tool("a2a-sdk"));
    };
    let Some(machine) = Machine::start("agents", 1).await else { return };
    let registry = &machine.registry;
    let start = || registry.spawn(machine.sync(&machine.socket, "--network @net"));
    let sync = start();
    machine.run_python("one", "--expose 8000 -l rollcall/protocol=mcp", &mcp, MCP_SERVER).await;
    machine.run_python("two", "--expose 8000 -l rollcall/protocol=a2a", &a2a, A2A_AGENT).await;

    for (task, name, kind, path) in
        [("refund+an+invoice", "one", "tool", "/mcp"), ("translate+a+word", "two", "agent", "")]
    {
        let found = wait_until(&format!("a search finds `{task}`"), DEADLINE, || async {
            registry.api().get(&format!("/api/services?task={task}")).await.ok()["services"].get(0).cloned()
        })
        .await;
        assert_eq!(found["id"], machine.id(&format!("{name}:8000")));
        assert_eq!(found["type"], kind);
        assert_eq!(found["url"], format!("http://{}:8000{path}", machine.address(name, "@net")));
    }

    // A new process must not register them without their skills first.
    let (one, two) = (machine.id("one:8000"), machine.id("two:8000"));
    let before = registry.revisions(&[&one, &two]).await;
    sync.stop().await;
    let sync = start();
    sync.says("copying from").await;
    machine.run("later", "--expose 80");
    registry.has_status(&machine.id("later:80"), "active").await;
    assert_eq!(registry.revisions(&[&one, &two]).await, before);
}
