//! `rollcall sync kubernetes` at a real API server, with the chart's command, role and service account.
//!
//! No kubelet runs. The tests report the status of pods, and the real controller makes the EndpointSlices.

mod faults;
mod stub;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use rollcall_tests::{Cluster, ControlPlane, Events, clean_command, rollcall, wait_until, workspace};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::syncing::{DEADLINE, Registry};

const WEB_1: &str = "kubernetes:cluster:shop:web:web-1:8080";
const WEB_2: &str = "kubernetes:cluster:shop:web:web-2:8080";

/// The chart is in the namespace `registry`, and workloads are in `shop`.
struct Site {
    plane: ControlPlane,
    /// Stands for the file system of the chart's pod.
    root: TempDir,
}

impl Site {
    /// Moves the test into the control plane's network.
    fn start(values: &str) -> Option<Self> {
        let plane = ControlPlane::start("rollcall sync kubernetes")?;
        plane.enter();
        let site = Self { plane, root: tempfile::tempdir().expect("a directory") };
        let restricted = json!({"name": "registry", "labels": {"pod-security.kubernetes.io/enforce": "restricted"}});
        let namespace = |metadata| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
        site.apply(&[restricted, json!({"name": "shop"})].map(namespace));
        site.helm(values);
        site.kubectl("wait --for create serviceaccount/default --timeout 2m");
        site.kubectl("wait --for create configmap/kube-root-ca.crt --timeout 2m");
        site.write("account/ca.crt", site.kubectl(r"get configmap kube-root-ca.crt -o jsonpath={.data.ca\.crt}"));
        site.write("account/namespace", "registry");
        site.issue_token();
        Some(site)
    }

    fn issue_token(&self) {
        self.write("account/token", self.kubectl("-n registry create token rollcall-sync").trim());
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.root.path().join(name);
        fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
        fs::write(path, content).expect("a file");
    }

    fn helm(&self, values: &str) {
        let mut helm = self.plane.command("helm");
        helm.args("-n registry upgrade --install --force-conflicts rollcall cluster/kubernetes/rollcall".split(' '));
        succeed(helm.args(["--set", values]).current_dir(workspace()));
    }

    fn kubectl(&self, line: &str) -> String {
        succeed(self.plane.command("kubectl").args(["-n", "shop"]).args(line.split(' ')).current_dir(&self.root)).0
    }

    fn apply(&self, objects: &[Value]) {
        self.write("objects.json", json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string());
        self.kubectl("apply --server-side --validate=false -f objects.json");
    }

    /// Reports the pod `web-N` as a kubelet would.
    fn report(&self, n: u8, ready: &str) {
        let (ip, conditions) = (format!("10.244.1.{n}"), json!([{"type": "Ready", "status": ready}]));
        let patch =
            json!({"status": {"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}], "conditions": conditions}});
        self.kubectl(&format!("patch pod web-{n} --subresource status --type merge -p {patch}"));
    }

    /// What the chart's pod runs, with its service account at the usual place. Pod Security has admitted that pod.
    async fn pod_command(&self, registry: &Registry) -> Command {
        const MOUNT: &str = "mount -t tmpfs none /var/run && mkdir -p /var/run/secrets/kubernetes.io \
                             && ln -s \"$0\" /var/run/secrets/kubernetes.io/serviceaccount && exec \"$@\"";
        let container: Value = wait_until("the Deployment has a pod", DEADLINE, || async {
            let line = "-n registry get pods -l app=rollcall-sync -o jsonpath={.items[*].spec.containers[0]}";
            serde_json::Deserializer::from_str(&self.kubectl(line)).into_iter().next()?.ok()
        })
        .await;
        let list = |key: &str| container[key].as_array().into_iter().flatten();
        let mut command = clean_command(Path::new("unshare"));
        command.args(["--mount", "sh", "-c", MOUNT]).arg(self.root.path().join("account"));
        command.arg(rollcall().get_program()).args(list("command").skip(1).chain(list("args")).map(text));
        for variable in list("env") {
            let value = text(&variable["value"]);
            let is_mounted =
                list("volumeMounts").any(|mount| Path::new(value).starts_with(text(&mount["mountPath"])));
            command.env(text(&variable["name"]), if is_mounted { &value[1..] } else { value });
        }
        command.env("ROLLCALL_ENDPOINTS", registry.cluster.endpoints()).current_dir(&self.root);
        command.env("KUBERNETES_SERVICE_HOST", "127.0.0.1").env("KUBERNETES_SERVICE_PORT", "6443");
        // The developer's kubeconfig may name a real cluster.
        command.env_remove("KUBECONFIG").env("HOME", self.root.path());
        command
    }

    /// The command as it runs outside the cluster.
    fn outside_command(&self, registry: &Registry, flags: &str) -> Command {
        let cluster = json!({"server": "https://127.0.0.1:6443", "certificate-authority": "account/ca.crt"});
        let config = json!({
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"tokenFile": "account/token"}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        });
        self.write("kubeconfig", config.to_string());
        let mut command = registry.command(&["kubernetes", "--source", "cluster", "--kubeconfig"]);
        command.arg(self.root.path().join("kubeconfig")).args(flags.split_whitespace());
        command.env_remove("HTTPS_PROXY").env_remove("https_proxy");
        command
    }

    /// Changes another Service, and waits for its copy. By then, the command has compared all copies.
    async fn compared(&self, registry: &Registry, step: &str) {
        let keys = json!({"rollcall/address": "service", "rollcall/metadata.step": step});
        self.apply(&[service("marker", &keys, &external_name())]);
        let id = "kubernetes:cluster:shop:marker:db.example.com:80";
        registry.has(id, &format!("changes after: {step}"), |copy| copy["metadata"]["step"] == step).await;
    }
}

/// Returns the output and the messages.
fn succeed(command: &mut Command) -> (String, String) {
    let output = command.output().expect("the program starts");
    let [printed, messages] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("text"));
    assert!(output.status.success(), "{command:?}: {messages}");
    (printed, messages)
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

fn service(name: &str, annotations: &Value, spec: &Value) -> Value {
    let metadata = json!({"name": name, "labels": {"rollcall/register": "true"}, "annotations": annotations});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
}

fn external_name() -> Value {
    json!({"type": "ExternalName", "externalName": "db.example.com", "ports": [{"port": 80}]})
}

fn pod(n: u8, port: u16) -> Value {
    let container = json!({"name": "web", "image": "web", "ports": [{"name": "web", "containerPort": port}]});
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("web-{n}"), "labels": {"app": "web"}},
        "spec": {"nodeName": format!("machine-{n}"), "containers": [container]},
    })
}

/// As people write one for a Service without a selector.
fn slice(service: &str, family: &str, endpoints: &Value) -> Value {
    let name = format!("{service}-{}", family.to_lowercase());
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": service}},
        "addressType": family, "ports": [{"port": 8080}], "endpoints": endpoints,
    })
}

#[tokio::test]
async fn pod_is_offered_only_while_it_is_ready_and_no_outage_changes_its_copy() {
    let Some(site) = Site::start("sync.enabled=true") else { return };
    let mut registry = Registry::start(3).await;
    let first = registry.spawn(site.pod_command(&registry).await);
    follow_the_life_of_a_pod(&site, &registry).await;
    let before = registry.revisions(&[WEB_2]).await;
    assert!(before[WEB_2].is_u64());
    let unchanged = async |registry: &Registry, step: &str| {
        site.compared(registry, step).await;
        assert_eq!(registry.revisions(&[WEB_2]).await, before, "{step}");
    };

    first.stop().await;
    let second = registry.spawn(site.pod_command(&registry).await);
    unchanged(&registry, "restart of the command").await;

    site.plane.stop_part("apiserver");
    second.says("stay as they are").await;
    site.plane.start_part("apiserver");
    unchanged(&registry, "restart of the API server").await;

    registry.restart_leader().await;
    unchanged(&registry, "restart of the leader").await;

    second.stop().await;
    site.kubectl(r#"patch clusterrole registry:rollcall-sync --type json -p [{"op":"remove","path":"/rules/1"}]"#);
    let third = registry.spawn(site.pod_command(&registry).await);
    third.says("endpointslices.discovery.k8s.io is forbidden").await;
    let refused = site.outside_command(&registry, "--dry-run").output().expect("the program starts");
    assert!(!refused.status.success() && refused.stdout.is_empty(), "{refused:?}");
    site.helm("sync.enabled=true");
    unchanged(&registry, "403").await;

    third.stop().await;
    site.write("account/token", "expired");
    let fourth = registry.spawn(site.pod_command(&registry).await);
    fourth.says("(401)").await;
    site.issue_token();
    unchanged(&registry, "new token").await;

    site.plane.stop_part("controllers");
    site.kubectl(r#"patch service web --type json -p [{"op":"add","path":"/spec/ports/0/name","value":"new"}]"#);
    unchanged(&registry, "the slices still have the old name of the port").await;

    site.kubectl("annotate service web rollcall/weight=heavy");
    fourth.says("skipped the Service shop/web: rollcall/weight").await;
    unchanged(&registry, "faulty annotation").await;

    fourth.stop().await;
    site.kubectl("label service web rollcall/register-");
    let _fifth = registry.spawn(site.pod_command(&registry).await);
    registry.lacks(WEB_2).await;
}

/// Leaves `web-2` running.
async fn follow_the_life_of_a_pod(site: &Site, registry: &Registry) {
    let mut events = Events::open(registry.api(), "?name=web.shop&status=active", "").await.expect("a watch");
    // With this flag, `ready` is true for every pod.
    let ports = json!([{"port": 80, "targetPort": "web"}]);
    let spec = json!({"selector": {"app": "web"}, "ports": ports, "publishNotReadyAddresses": true});
    site.apply(&[service("web", &json!({}), &spec), pod(1, 8080), pod(2, 8080)]);
    site.report(1, "False");
    let copy = registry.has_status(WEB_1, "error").await;
    assert_eq!(
        [&copy["name"], &copy["url"], &copy["locality"]["zone"], &copy["metadata"]["rollcall-copied-from"]],
        ["web.shop", "http://10.244.1.1:8080", "zone-1", "kubernetes:cluster"]
    );
    assert_eq!(registry.dns_records("web-shop").await, 0);

    site.report(1, "True");
    let ready = registry.has_status(WEB_1, "active").await;
    assert_eq!(registry.dns_records("web-shop").await, 1);
    let first_offer = loop {
        let event = events.next().await.expect("an event");
        if event.data.to_string().contains(WEB_1) {
            break event.revision();
        }
    };
    assert_eq!(ready["revision"], first_offer);

    site.kubectl("delete pod web-1 --wait=false");
    registry.has_status(WEB_1, "maintenance").await;
    assert_eq!(registry.dns_records("web-shop").await, 0);
    site.kubectl("delete pod web-1 --force");
    registry.lacks(WEB_1).await;
    site.report(2, "True");
    registry.has_status(WEB_2, "active").await;
}

/// Id and name of each copy that [`create_services`] leads to, and its URL.
const COPIES: [(&str, &str, &str); 19] = [
    ("dns:web-1:53", "dns-tcp", "http://10.244.1.1:53"),
    ("dns:web-1:53:udp", "dns-udp", "udp://10.244.1.1:53"),
    ("portless:web-1:5432", "portless.shop", "http://10.244.1.1:5432"),
    ("annotated:db.example.com:5432", "annotated.shop", "http://db.example.com:5432"),
    ("dotted:db.example.com:80", "dotted.shop", "http://db.example.com:80"),
    ("filled:fd00::4:8080", "filled.shop", "http://[fd00::4]:8080"),
    ("named:web-1:8080", "named.shop", "https://10.244.1.1:8080"),
    ("named:web-2:8081", "named.shop", "https://10.244.1.2:8081"),
    ("chosen:10.96.0.20:90", "chosen.shop", "http://10.96.0.20:90"),
    ("each:10.96.0.21:80", "front", "http://10.96.0.21:80"),
    ("each:10.96.0.21:90", "back", "http://10.96.0.21:90"),
    ("machines:10.244.2.1:30080", "machines.shop", "http://10.244.2.1:30080"),
    ("balanced:lb.example.com:80", "balanced.shop", "http://lb.example.com:80"),
    ("families:db-0:8080", "families.shop", "http://10.244.3.1:8080"),
    ("six:fd00::2:8080", "six.shop", "http://[fd00::2]:8080"),
    ("gateway:10.244.3.2:8080", "gateway.shop", "http://10.244.3.2:8080/mcp"),
    ("kagent:10.244.3.3:8080", "kagent.shop", "http://10.244.3.3:8080/tools"),
    ("a-b:db.example.com:80", "a-b.shop", "http://db.example.com:80"),
    ("a--b:db.example.com:80", "a--b.shop", "http://db.example.com:80"),
];

const REASONS: [&str; 8] = [
    "shop/several: it has several ports (web, admin)",
    "shop/mistyped: rollcall/port or rollcall/name.PORT names `wbe`",
    "shop/headless: rollcall/address is service, but it is headless",
    "shop/pending: rollcall/address is load-balancer, but it has none",
    "shop/nowhere: rollcall/address is `host`",
    "shop/external: an ExternalName has no pods",
    "shop/named: ignored the unknown key rollcall/tenant",
    "DNS spells `a--b.shop` and `a-b.shop` alike",
];

fn create_services(site: &Site) {
    let (none, web, one) = (json!({}), json!({"app": "web"}), json!([{"port": 80}]));
    let two = json!([{"name": "web", "port": 80}, {"name": "admin", "port": 90}]);
    let at = |address: &str| json!({"rollcall/address": address});
    let headless = json!({"clusterIP": "None", "ports": one});
    let balanced = json!({"type": "LoadBalancer", "selector": web, "ports": one});
    let named = json!({"selector": web, "ports": [{"port": 443, "targetPort": "web", "appProtocol": "https"}]});
    let machines = json!({"type": "NodePort", "selector": web, "ports": [{"port": 80, "nodePort": 30080}]});
    let chosen = json!({"rollcall/address": "service", "rollcall/port": "admin"});
    let each = json!({"rollcall/address": "service", "rollcall/name.web": "front", "rollcall/name.90": "back"});
    let plain = |address: &str| json!([{"addresses": [address]}]);
    let of_pod = |address: &str| json!([{"addresses": [address], "targetRef": {"kind": "Pod", "name": "db-0"}}]);
    let labelled = |mut service: Value, labels| {
        service["metadata"]["labels"] = labels;
        service
    };
    site.apply(&[
        pod(1, 8080),
        pod(2, 8081),
        service("named", &json!({"rollcall/tenant": "other"}), &named),
        service("chosen", &chosen, &json!({"selector": web, "ports": two, "clusterIP": "10.96.0.20"})),
        service("each", &each, &json!({"selector": web, "ports": two, "clusterIP": "10.96.0.21"})),
        service("machines", &at("node-port"), &machines),
        service("balanced", &at("load-balancer"), &balanced),
        service("families", &none, &headless),
        slice("families", "IPv6", &of_pod("fd00::1")),
        slice("families", "IPv4", &of_pod("10.244.3.1")),
        service("six", &none, &json!({"clusterIP": "None"})),
        slice("six", "IPv6", &plain("fd00::2")),
        service("gateway", &none, &json!({"ports": [{"port": 80, "appProtocol": "kgateway.dev/mcp"}]})),
        slice("gateway", "IPv4", &plain("10.244.3.2")),
        labelled(
            service("kagent", &json!({"kagent.dev/mcp-service-path": "/tools"}), &headless),
            json!({"rollcall/register": "true", "kagent.dev/mcp-service": "true"}),
        ),
        slice("kagent", "IPv4", &plain("10.244.3.3")),
        service("a-b", &at("service"), &external_name()),
        service("a--b", &at("service"), &external_name()),
        service("empty", &none, &json!({"selector": {"app": "none"}, "ports": one})),
        service("several", &none, &json!({"selector": web, "ports": two})),
        service("mistyped", &json!({"rollcall/port": "wbe"}), &json!({"selector": web, "ports": two})),
        service("headless", &at("service"), &headless),
        service("pending", &at("load-balancer"), &balanced),
        service("nowhere", &at("host"), &named),
        service("external", &none, &external_name()),
        labelled(service("silent", &at("service"), &external_name()), json!({})),
        labelled(service("unwilling", &at("service"), &external_name()), json!({"rollcall/register": "false"})),
    ]);
    let first = json!({"first": "true"});
    let dns = json!([{"name": "tcp", "port": 53}, {"name": "udp", "port": 53, "protocol": "UDP"}]);
    let both = json!({"rollcall/name.tcp": "dns-tcp", "rollcall/name.udp": "dns-udp", "rollcall/tags": r"use=gzip\,auth, v2"});
    let wish = |wish, port| json!({"rollcall/register": wish, "rollcall/address": "service", "rollcall/port": port});
    let portless = json!({"type": "ExternalName", "externalName": "db.example.com"});
    site.apply(&[
        service("dns", &both, &json!({"selector": first, "ports": dns})),
        service("portless", &json!({"rollcall/port": "5432"}), &json!({"selector": first, "clusterIP": "None"})),
        labelled(service("annotated", &wish("true", "5432"), &portless), json!({})),
        labelled(service("declining", &wish("false", "80"), &external_name()), json!({})),
        labelled(service("dotted", &at("service"), &external_name()), json!({"rollcall.register": "true"})),
        service("filled", &none, &headless),
        slice("filled", "IPv4", &json!([])),
        slice("filled", "IPv6", &plain("fd00::4")),
    ]);
    site.kubectl("label pod web-1 first=true");
    site.kubectl("-n kube-system create service clusterip system --tcp 80,90");
    let addresses = ["fd00::3", "10.244.2.1"].map(|address| json!({"type": "InternalIP", "address": address}));
    for (object, status) in [
        ("node/machine-1", json!({"addresses": addresses})),
        ("service/balanced", json!({"loadBalancer": {"ingress": [{"hostname": "lb.example.com"}]}})),
    ] {
        site.kubectl(&format!("patch {object} --subresource status --type merge -p {}", json!({"status": status})));
    }
    site.report(1, "True");
    site.report(2, "True");
}

#[tokio::test]
async fn no_port_or_address_is_guessed_and_dry_run_says_why() {
    let Some(site) = Site::start("sync.enabled=true") else { return };
    let registry = Registry::start(1).await;
    create_services(&site);
    let syncing = registry.spawn(site.outside_command(&registry, ""));
    let full = |id: &str| format!("kubernetes:cluster:shop:{id}");
    for (id, name, url) in COPIES {
        let copy = registry.has_status(&full(id), "active").await;
        assert_eq!([&copy["name"], &copy["url"]], [name, url]);
        assert_eq!(copy["type"] == "tool", matches!(name, "gateway.shop" | "kagent.shop"), "{copy}");
    }
    assert_eq!(registry.has_status(&full("dns:web-1:53"), "active").await["tags"], json!(["use=gzip,auth", "v2"]));
    syncing.says("the Node machine-2 has no IPv4 address").await;
    syncing.stop().await;
    succeed(&mut site.outside_command(&registry, "--remove"));

    let dry_run = |flags: &str| {
        let (printed, messages) = succeed(site.outside_command(&registry, flags).args(["--dry-run", "-o", "json"]));
        let id = |line| text(&serde_json::from_str::<Value>(line).expect("JSON")["id"]).to_owned();
        (printed.lines().map(id).collect::<BTreeSet<_>>(), messages)
    };
    let (ids, messages) = dry_run("");
    assert_eq!(ids, COPIES.map(|(id, ..)| full(id)).into());
    for reason in REASONS {
        assert!(messages.contains(reason), "{reason} in:\n{messages}");
    }
    let (all, messages) = dry_run("--all");
    let api_server = "kubernetes:cluster:default:kubernetes:10.244.0.1:6443".to_owned();
    assert_eq!(&all - &ids, [api_server.clone(), full("silent:db.example.com:80")].into());
    assert!(!messages.contains("kube-system/system"), "{messages}");
    assert_eq!(dry_run("--all --namespace default").0, [api_server].into());
    assert_eq!(registry.api().ids("").await.expect("a list"), [""; 0]);
}

/// With the chart's narrowest rights: a Role, TLS, and a token.
#[tokio::test]
async fn one_changed_endpoint_among_5000_is_one_revision() {
    let values = "sync.enabled=true,sync.namespaces={shop,default},tls.enabled=true,auth=true,sync.tokenSecret=sync";
    let Some(site) = Site::start(values) else { return };
    let registry = Registry { cluster: Cluster::start_with_auth(1).await };
    let token = registry.api().post("/api/tokens", &json!({"role": "agent", "services": ["*"]})).await.ok();
    site.write("token/token", text(&token["token"]));
    site.write(
        "tls/clients/ca.crt",
        fs::read(registry.cluster.certificates().join("client-ca.pem")).expect("a file"),
    );
    // Both lists have more than one page.
    let objects = (1..=125).flat_map(|n| {
        let name = format!("web-{n}");
        let endpoints = (1..=40).map(|host| json!({"addresses": [format!("10.244.{n}.{host}")]})).collect();
        [service(&name, &json!({}), &json!({"ports": [{"port": 80}]})), slice(&name, "IPv4", &endpoints)]
    });
    site.apply(&objects.collect::<Vec<_>>());
    let page = async || registry.api().get("/api/services?limit=1&consistency=linearizable").await.ok();
    let first = registry.spawn(site.pod_command(&registry).await);
    let is_complete = || async { (page().await["total_count"] == 5_001).then_some(()) };
    wait_until("all copies and the lock are registered", DEADLINE * 3, is_complete).await;
    let revision = async || page().await["revision"].as_u64().expect("a revision");
    let set_ready = async |ready: bool| {
        let patch = json!([{"op": "add", "path": "/endpoints/6/conditions", "value": {"ready": ready}}]);
        site.kubectl(&format!("patch endpointslice web-99-ipv4 --type json -p {patch}"));
        let status = if ready { "active" } else { "error" };
        registry.has_status("kubernetes:cluster:shop:web-99:10.244.99.7:8080", status).await;
    };

    let before = revision().await;
    for (ready, count) in [(false, 1), (true, 2)] {
        set_ready(ready).await;
        assert_eq!(revision().await, before + count);
    }

    first.stop().await;
    let second = registry.spawn(site.pod_command(&registry).await);
    set_ready(false).await;
    set_ready(true).await;
    let output = second.output();
    assert!(output.lines().all(|line| !line.contains(":shop:") || line.contains("10.244.99.7:")), "{output}");
}
