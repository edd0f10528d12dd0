//! The settings and host names of `docker-compose.yml`, without an engine. Each container is a network namespace, and
//! `/etc/hosts` takes the place of Docker's name server.

use std::path::Path;
use std::process::Command;

use reqwest::Method;
use rollcall_tests::faults::{HostNames, Network};
use rollcall_tests::{
    Api, Compose, Missing, Process, python_command, python_tool, rollcall, run_program, skip, succeeds, wait_until,
    workspace,
};
use serde_json::Value;

const YAML_TO_JSON: &str = "import json, sys, yaml; json.dump(yaml.safe_load(open(sys.argv[1])), sys.stdout)";

fn services(python: &Path, file: &str) -> Value {
    let json = succeeds(python_command(python).args(["-c", YAML_TO_JSON]).arg(workspace().join(file)));
    serde_json::from_str::<Value>(&json).expect("JSON")["services"].take()
}

/// The program with the variables of a service, as Compose sets them without a file `.env`.
fn container(service: &Value) -> Command {
    let mut command = rollcall();
    for (name, value) in service["environment"].as_object().expect("variables") {
        let value = value.as_str().expect("a text");
        let default = value.strip_suffix('}').and_then(|value| value.split_once(":-")).map(|(_, default)| default);
        command.env(name, default.unwrap_or(value));
    }
    command.env("no_proxy", "*");
    command
}

#[tokio::test]
async fn nodes_of_the_compose_file_answer_each_others_clients() {
    const WHAT: &str = "the host names of the Compose file";
    let Some(python) = python_tool("lints", "python") else { return skip(WHAT, Missing::Tool("PyYAML")) };
    let network = match Network::new(Compose::NODES.len(), 0) {
        Ok(network) => network,
        Err(error) => return skip(WHAT, Missing::Root(error.to_string())),
    };
    let names = match HostNames::enter(&network) {
        Ok(names) => names,
        Err(error) => return skip(WHAT, Missing::Root(error.to_string())),
    };
    names.set(&Compose::NODES);
    let nodes = services(&python, "docker-compose.yml");
    let containers = || Compose::NODES.into_iter().zip(&network.namespaces);
    let directory = tempfile::tempdir().expect("a directory");
    let mut processes: [Process; 3] = Default::default();
    for ((name, namespace), process) in containers().zip(&mut processes) {
        let mut serve = container(&nodes[name]);
        // The image sets this variable.
        serve.arg("serve").env("ROLLCALL_DATA_DIR", directory.path().join(name));
        namespace.enter(&mut serve);
        process.start(serve, &directory.path().join(format!("{name}.log")));
    }
    let apis = Compose::NODES.map(|name| Api::new(&format!("{name}:7900")));
    for api in &apis {
        wait_until("the node is ready", Compose::DEADLINE, || async { api.is_ready().await.then_some(()) }).await;
    }

    // A client in each container registers at the next node.
    for ((name, namespace), next) in containers().zip(Compose::NODES.iter().cycle().skip(1)) {
        let mut register = container(&nodes[name]);
        let arguments = format!("register --id {name} --name web --url http://{name} --ttl 10m --timeout 60s");
        register.args(arguments.split(' ')).arg(format!("--endpoint={next}:7900"));
        namespace.enter(&mut register);
        run_program(register).await;
    }
    let mut discover = container(&services(&python, "cluster/compose/sync.yml")["sync"]);
    discover.args(["discover", "web"]);
    assert!(run_program(discover).await.contains("http://node"));

    for api in &apis {
        let mut ids = api.ids("consistency=linearizable").await.expect("a list");
        ids.sort();
        assert_eq!(ids, Compose::NODES);
        // A published port passes on the host that the client named. Docker also resolves the names of containers.
        for (host, status) in [
            ("127.0.0.1:7910", 200),
            ("localhost:7910", 200),
            ("rollcall-node1-1:7900", 200),
            ("site.example:7910", 403),
        ] {
            let answer = api.send(api.request(Method::GET, "/api/services").header("host", host)).await;
            assert_eq!(answer.expect("an answer").status, status, "{host}");
        }
    }
}
