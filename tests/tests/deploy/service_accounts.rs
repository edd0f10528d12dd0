//! A workload logs in with a token from the real API server of Kubernetes.

use std::fs;
use std::process::Command;
use std::time::Duration;

use rollcall_tests::{ControlPlane, Process, rollcall, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(120);

/// Programs in the control plane's network namespace, where every port of a node is free.
struct Site {
    plane: ControlPlane,
    dir: TempDir,
}

impl Site {
    fn kubectl(&self, line: &str) -> String {
        output(self.plane.command("kubectl").args(line.split(' ')), 0)
    }

    fn write(&self, name: &str, content: &str) {
        let next = self.dir.path().join("next");
        fs::write(&next, content).expect("a file");
        fs::rename(next, self.dir.path().join(name)).expect("the same directory");
    }

    fn command(&self, token_file: &str, line: &str) -> Command {
        let clean = rollcall();
        let mut command = self.plane.command(clean.get_program());
        for (name, value) in clean.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command.env("ROLLCALL_ENDPOINTS", "127.0.0.1:7900").env("ROLLCALL_TOKEN_FILE", token_file);
        command.args(line.split(' ')).current_dir(&self.dir);
        command
    }

    fn start(&self, token_file: &str, line: &str) -> Process {
        let mut process = Process::default();
        process.start(self.command(token_file, line), &self.dir.path().join("log"));
        process
    }

    fn expect(&self, token_file: &str, line: &str, code: i32) -> String {
        output(&mut self.command(token_file, line), code)
    }

    /// None if the command fails.
    fn json(&self, token_file: &str, line: &str) -> Option<Value> {
        let output = self.command(token_file, line).args(["-o", "json"]).output().expect("the program starts");
        serde_json::from_slice(&output.stdout).ok().filter(|_| output.status.success())
    }

    fn set_rule(&self, audience: &str) {
        let binds = "--bind-tenant ${/kubernetes.io/namespace} --service ${/kubernetes.io/serviceaccount/name}";
        self.expect(
            "admin",
            &format!("binding-rule set pods --issuer k8s --audience {audience} --role agent {binds}"),
            0,
        );
    }
}

/// The output of a success, or the message of a failure.
fn output(command: &mut Command, code: i32) -> String {
    let output = command.output().expect("the program starts");
    assert_eq!(output.status.code(), Some(code), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(if code == 0 { output.stdout } else { output.stderr }).expect("text")
}

#[tokio::test]
async fn account_registers_only_its_own_service_and_keeps_the_lease_with_a_new_token() {
    let Some(plane) = ControlPlane::start("service accounts of Kubernetes") else { return };
    let site = Site { plane, dir: tempfile::tempdir().expect("a directory") };
    let _node =
        site.start("", "serve --bootstrap --auth --listen 127.0.0.1:7900 --data-dir data --admin-token-file admin");
    site.kubectl("create namespace shop");
    site.kubectl("-n shop create serviceaccount cart");
    let first = site.kubectl("-n shop create token cart --audience rollcall");
    site.write("cart", &first);
    site.write("for-kubernetes", &site.kubectl("create token default"));
    site.kubectl("wait --for create configmap/kube-root-ca.crt --timeout 2m");
    site.write("ca.pem", &site.kubectl(r"get configmap kube-root-ca.crt -o jsonpath={.data.ca\.crt}"));
    wait_until("the node has an administrator", DEADLINE, || async { site.json("admin", "whoami") }).await;
    let issuer = "issuer set k8s --url https://127.0.0.1:6443 --issuer-ca ca.pem --issuer-token-file for-kubernetes";
    site.expect("admin", issuer, 0);
    site.set_rule("rollcall");

    let me: Value = serde_json::from_str(&site.expect("cart", "whoami -o json", 0)).expect("JSON");
    assert_eq!(
        json!([me["principal"], me["rule"], me["tenant"], me["role"], me["exact_services"]]),
        json!(["oidc:k8s:system:serviceaccount:shop:cart", "pods", "shop", "agent", ["cart"]])
    );
    let register = "register --url http://127.0.0.1:8080 --name";
    for (token_file, rest, named) in [
        ("cart", "payments", "`payments`"),
        ("cart", "cart-2", "`cart-2`"),
        ("cart", "cart --tenant default", "`shop`"),
        ("for-kubernetes", "default", "aud"),
    ] {
        let refusal = site.expect(token_file, &format!("{register} {rest}"), 5);
        assert!(refusal.contains(named), "{rest}: {refusal}");
    }
    let _kept = site.start("cart", &format!("{register} cart --id cart-1 --ttl 15s --keep-alive"));
    let instance = || site.json("admin", "get cart-1 --tenant shop");
    let registered = wait_until("cart is registered", DEADLINE, || async { instance() }).await;

    // Kubernetes makes no token for less than ten minutes, so another audience ends the first one.
    site.write("cart", &site.kubectl("-n shop create token cart --audience rollcall --audience later"));
    site.set_rule("later");
    site.write("first", &first);
    site.expect("first", "whoami", 5);
    let before = instance().expect("cart is registered");
    let renewed = || async { instance().filter(|now| now["heartbeat"] != before["heartbeat"]) };
    let renewed = wait_until("the new token renews the lease", DEADLINE, renewed).await;
    assert_eq!(renewed["lease"]["id"], registered["lease"]["id"]);
}
