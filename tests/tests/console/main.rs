//! Opens the web console in a real browser. The scenarios are in the Python files. The gate installs the browser and
//! what drives it.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rollcall_tests::{
    Cluster, Missing, Node, enter_local_network, python_command, python_tool, rollcall, run_program, skip,
    wait_until, workspace,
};
use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};

/// Debian and other distributions give the browser different names.
fn chromium() -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let named =
        |name: &str| std::env::split_paths(&path).map(|directory| directory.join(name)).find(|path| path.is_file());
    ["chromium", "chromium-browser", "google-chrome"].into_iter().find_map(named)
}

struct Browser {
    python: PathBuf,
    chromium: PathBuf,
}

impl Browser {
    /// Moves the test into a network of its own, if it may. Chromium drops its requests whenever an address of its
    /// network changes, and other tests add interfaces to that of the machine.
    fn find() -> Option<Self> {
        let (Some(python), Some(chromium)) = (python_tool("console", "python"), chromium()) else {
            skip("the web console", Missing::Tool("Chromium or Playwright"));
            return None;
        };
        let trial = Command::new("unshare").args(["--net", "ip", "link", "add", "type", "veth"]).output();
        if trial.is_ok_and(|output| output.status.success()) {
            enter_local_network().expect("a network");
            // As root, Chromium raises its own priority, and then starves the nodes of all tests.
            remove_capability_from_bounding_set(CapabilitySet::SYS_NICE).expect("root can give up a capability");
        }
        Some(Self { python, chromium })
    }

    async fn run(&self, script: &str, cluster: &Cluster) {
        self.run_by(Command::new(&self.python), script, cluster).await;
    }

    /// `command` starts Python.
    async fn run_by(&self, mut command: Command, script: &str, cluster: &Cluster) {
        // The scripts run `rollcall` too.
        for (name, value) in python_command(&self.python).get_envs().chain(rollcall().get_envs()) {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command.env("XDG_CONFIG_HOME", cluster.directory()).env_remove("HTTPS_PROXY").env_remove("https_proxy");
        command.arg(workspace().join("tests/tests/console").join(script));
        command.args(cluster.nodes.iter().map(|node| format!("http://{}={}", node.client_address(), node.pid())));
        command.env("TOKEN", cluster.credentials().1.unwrap_or_default()).env("CHROMIUM", &self.chromium);
        command.env("PROGRAM", rollcall().get_program());
        run_program(command).await;
    }
}

async fn named_cluster() -> Cluster {
    let directory = tempfile::tempdir().expect("a directory");
    let nodes = ["alpha", "bravo", "charlie"].map(|name| {
        let flags = ["--node-name", name, "--check-allow", "127.0.0.1/32"];
        Node::new(directory.path(), name, flags.map(str::to_owned).into())
    });
    Cluster::bootstrap(directory, nodes.into()).await
}

#[tokio::test]
async fn operators_use_the_console_in_a_browser() {
    let Some(browser) = Browser::find() else { return };
    browser.run("browser.py", &Cluster::start_with_auth_in(&std::env::temp_dir(), 3, &[], false).await).await;
}

#[tokio::test]
async fn console_shows_access_sources_and_history() {
    let Some(browser) = Browser::find() else { return };
    browser.run("views.py", &Cluster::start_with_auth_in(&std::env::temp_dir(), 1, &[], false).await).await;
}

#[tokio::test]
async fn console_and_get_say_why_an_instance_is_down() {
    let Some(browser) = Browser::find() else { return };
    browser.run("causes.py", &named_cluster().await).await;
}

#[tokio::test]
async fn console_shows_a_dead_service_first_and_no_rolling_deploy() {
    let Some(browser) = Browser::find() else { return };
    browser.run("outages.py", &named_cluster().await).await;
}

#[tokio::test]
async fn p10_console_shows_the_trouble_of_all_tenants_only_to_their_administrator() {
    let Some(browser) = Browser::find() else { return };
    browser.run("tenants.py", &Cluster::start_with_auth_in(&std::env::temp_dir(), 1, &[], false).await).await;
}

#[tokio::test]
async fn p19_console_says_when_its_node_is_stale() {
    let Some(browser) = Browser::find() else { return };
    let mut cluster = named_cluster().await;
    cluster.nodes[1..].iter().for_each(Node::stop);
    cluster.nodes[0].kill9();
    cluster.nodes[0].start();
    wait_until("the node answers", Duration::from_secs(120), || cluster.nodes[0].api.status()).await;
    browser.run("nodes.py", &cluster).await;
}

#[tokio::test]
async fn foreign_page_neither_reads_nor_writes_without_auth() {
    let Some(browser) = Browser::find() else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = Node::new(directory.path(), "alpha", vec!["--allowed-hosts=registry.example".to_owned()]);
    let origin = node.client_address().replace("127.0.0.1", "http://app.example");
    node.add_argument(&format!("--allowed-origins={origin}"));
    browser.run("foreign_pages.py", &Cluster::bootstrap(directory, vec![node]).await).await;
}

mod kubernetes {
    use rollcall_tests::ControlPlane;

    use super::{Browser, named_cluster};

    #[tokio::test]
    async fn console_and_get_say_that_a_pod_is_not_ready() {
        let Some(browser) = Browser::find() else { return };
        let Some(plane) = ControlPlane::start("a pod in the web console") else { return };
        plane.enter();
        browser.run_by(plane.command(&browser.python), "pod.py", &named_cluster().await).await;
    }
}
