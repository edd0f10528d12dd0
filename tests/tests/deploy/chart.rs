//! What Helm renders from the chart.

use std::fs;
use std::process::Output;

use rollcall_tests::{Missing, python_command, python_tool, rollcall, skip, workspace};
use serde_json::{Value, json};

const MANIFEST: &str = "cluster/kubernetes/rollcall.yaml";
const CHART: &str = "cluster/kubernetes/rollcall";

/// Variables that only commands read.
const COMMAND_VARIABLES: [&str; 4] =
    ["ROLLCALL_CA", "ROLLCALL_CLIENT_CERT", "ROLLCALL_CLIENT_KEY", "ROLLCALL_ENDPOINTS"];

/// Renders the chart with each of these values. None if Helm is not installed.
fn render(cases: &Value) -> Option<Vec<Value>> {
    let Some((python, helm)) = python_tool("lints", "python").zip(python_tool("kubernetes", "helm")) else {
        skip("the Helm chart", Missing::Tool("Helm"));
        return None;
    };
    let mut command = python_command(&python);
    command.arg("tests/tests/deploy/chart.py").arg(helm).args([CHART, &cases.to_string()]).current_dir(workspace());
    let output = command.output().expect("Python starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Some(serde_json::from_slice(&output.stdout).expect("JSON"))
}

/// `UPDATE_GOLDEN=1` writes the manifest, except for the comment at its beginning.
#[test]
fn manifest_is_the_chart_with_default_values() {
    let Some(rendered) = render(&json!([{}])) else { return };
    let made = rendered[0]["manifests"]["rollcall.yaml"].as_str().expect("a manifest");
    let path = workspace().join(MANIFEST);
    let text = fs::read_to_string(&path).expect("the manifest");
    let (comment, kept) = text.split_at(text.find("---\n").expect("a comment and objects"));
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&path, format!("{comment}{made}")).expect("a writable manifest");
    } else {
        assert!(kept == made, "{MANIFEST} is outdated; UPDATE_GOLDEN=1 updates it");
    }
}

#[test]
fn chart_takes_every_option_and_refuses_other_values() {
    let all = json!({
        "replicas": 5,
        "storage": {"class": "fast"},
        "separateMachines": "required",
        "tls": {"enabled": true, "clientCertificates": true, "issuer": {"kind": "ClusterIssuer", "name": "internal"}},
        "auth": true,
        "tokenSecret": "rollcall-token",
        "settings": {"ttl_ms_max": 90_000_000, "tenants": ["a", "b"], "dns_listen": "0.0.0.0:8600", "dns_tenants": "a"},
        "env": [{"name": "ROLLCALL_JOIN_TOKEN", "valueFrom": {"secretKeyRef": {"name": "join", "key": "token"}}}],
        "ports": [{"name": "dns", "port": 8600, "protocol": "UDP"}],
        "volumes": [{"name": "backups", "persistentVolumeClaim": {"claimName": "backups"}}],
        "volumeMounts": [{"name": "backups", "mountPath": "/backups"}],
        "podSpec": {"priorityClassName": "high"},
        "networkPolicy": {"from": [{"namespaceSelector": {}}]},
        "serviceMonitor": {"enabled": true, "labels": {"release": "prometheus"}},
        "removeNodes": true,
        "dns": {"enabled": true},
        "jobs": {"resources": {"limits": {"memory": "1Gi"}}, "podLabels": {"a": "b"}, "podAnnotations": {"a": "b"}},
        "updateStrategy": "OnDelete",
        "sync": {"enabled": true, "all": true, "keep": "2h", "replicas": 2, "podAnnotations": {"team": "a"}},
        "image": "example/rollcall:1",
        "firstTokenSecret": "first",
        "serviceAccount": {"create": true},
        "ingress": {"enabled": true, "hosts": [{"host": "rollcall.example.com"}]},
        "httpRoute": {"enabled": true, "parentRefs": [{"name": "gateway"}]},
    });
    let refused = [
        (json!({"replica": 5}), "'replica' not allowed"),
        (json!({"dns": {"enabled": true}, "auth": true}), "settings.dns_tenants"),
        (json!({"replicas": 0}), "replicas"),
        (json!({"tls": {"enabled": true}}), "set auth or tls.clientCertificates"),
        (json!({"settings": {"join": "a:1"}}), "settings.join: the chart sets this itself"),
        (json!({"autoscaling": {"enabled": true}}), "leave their voters"),
        (json!({"podLabels": {"app": "other"}}), "selects its pods by this label"),
        (json!({"restore": {"claim": "backups"}}), "Only `helm install` can restore"),
        (json!({"sync": {"enabled": true}, "auth": true}), "set sync.tokenSecret"),
    ];
    let cases: Vec<_> = refused.iter().map(|(values, _)| values).chain([&all]).collect();
    let Some(mut rendered) = render(&json!(cases)) else { return };
    let rendered_all = rendered.pop().expect("an answer for each case");
    for ((values, reason), answer) in refused.iter().zip(rendered) {
        assert!(answer["refused"].as_str().is_some_and(|text| text.contains(reason)), "{values}: {answer}");
    }
    assert_eq!(rendered_all["refused"], Value::Null);
    let directory = tempfile::Builder::new().prefix("rollcall-").tempdir().expect("a temporary directory");
    let validate = python_tool("lints", "kubernetes-validate").expect("it is in this environment");
    let mut validate = python_command(&validate);
    validate.args(["--strict", "--kubernetes-version", "1.37"]);
    for (name, text) in rendered_all["manifests"].as_object().expect("manifests") {
        let file = directory.path().join(name);
        fs::write(&file, text.as_str().expect("a text")).expect("a file");
        validate.arg(file);
    }
    // It has no schemas for the objects of cert-manager and the Prometheus Operator.
    let validated = validate.output().expect("the program starts");
    assert!(validated.status.success(), "{}", String::from_utf8_lossy(&validated.stdout));
    let objects = &rendered_all["objects"];
    assert_eq!(objects["Service rollcall-dns-4"]["spec"]["publishNotReadyAddresses"], true);
    let names = objects["Certificate rollcall-tls"]["spec"]["dnsNames"].as_array().expect("names");
    assert!(["localhost", "rollcall.default.svc.cluster.local"].iter().all(|name| names.contains(&json!(name))));
    let node = &objects["StatefulSet rollcall"]["spec"]["template"]["spec"]["containers"][0];
    let variables = node["env"].as_array().expect("variables");
    for (name, value) in [("TTL_MS_MAX", "90000000"), ("TENANTS", "a,b"), ("TLS_CLIENT_CA", "/tls/clients/ca.crt")] {
        let variable = json!({"name": format!("ROLLCALL_{name}"), "value": value});
        assert!(variables.contains(&variable), "{variable} in {variables:?}");
    }
}

#[test]
fn chart_exposes_only_nodes_that_know_their_clients() {
    let ingress = json!({"enabled": true, "hosts": [{"host": "a.example"}]});
    let route = json!({"enabled": true, "parentRefs": [{"name": "gateway"}], "hostnames": ["*.b.example"]});
    let balancer = json!({"type": "LoadBalancer"});
    let Some(rendered) = render(&json!([
        {"ingress": ingress},
        {"httpRoute": route},
        {"service": balancer},
        {"service": {"type": "NodePort"}, "tls": {"clientCertificates": true}},
        {"podSpec": {"hostNetwork": true}},
        {"service": balancer, "auth": true},
        {"service": balancer, "tls": {"enabled": true, "clientCertificates": true}},
        {"ingress": ingress, "httpRoute": route, "insecure": true, "settings": {"allowed_hosts": ["c.example"]}},
    ])) else {
        return;
    };
    let (refused, exposed) = rendered.split_at(5);
    for case in refused {
        assert!(
            case["refused"].as_str().is_some_and(|text| text.contains("set auth=true, or insecure=true")),
            "{case}"
        );
    }
    assert!(exposed.iter().all(|case| case["refused"].is_null()), "{exposed:?}");
    let node = &exposed[2]["objects"]["StatefulSet rollcall"]["spec"]["template"]["spec"]["containers"][0];
    let services = "rollcall.$(POD_NAMESPACE),*.rollcall.$(POD_NAMESPACE),rollcall-api.$(POD_NAMESPACE)";
    let hosts =
        json!({"name": "ROLLCALL_ALLOWED_HOSTS", "value": format!("{services},a.example,*.b.example,c.example")});
    assert!(node["env"].as_array().expect("variables").contains(&hosts), "{node}");
}

#[test]
fn nodes_take_their_zone_from_the_pod_unless_it_is_set() {
    let own = json!({"name": "ROLLCALL_ZONE", "value": "a"});
    let Some(rendered) = render(&json!([{}, {"settings": {"zone": "a"}}, {"env": [own]}])) else { return };
    let label = json!({"fieldRef": {"fieldPath": "metadata.labels['topology.kubernetes.io/zone']"}});
    let label = json!({"name": "ROLLCALL_ZONE", "valueFrom": label});
    for (case, expected) in rendered.iter().zip([&label, &own, &own]) {
        let node = &case["objects"]["StatefulSet rollcall"]["spec"]["template"]["spec"]["containers"][0];
        let variables = node["env"].as_array().expect("variables").iter();
        let zones: Vec<_> = variables.filter(|variable| variable["name"] == "ROLLCALL_ZONE").collect();
        assert_eq!(zones, [expected]);
    }
}

/// The secrets have the layout of cert-manager.
#[test]
fn nodes_accept_the_variables_of_the_chart() {
    let cases = json!([{}, {"tls": {"enabled": true, "clientCertificates": true}, "auth": true}]);
    let Some(rendered) = render(&cases) else { return };
    let directory = tempfile::Builder::new().prefix("rollcall-").tempdir().expect("a temporary directory");
    let created = directory.path().join("created");
    let mut init = rollcall();
    init.args(["tls", "init", "--node", "*.rollcall.default.svc,rollcall.default.svc"]).arg(&created);
    assert_succeeds(&init.output().expect("the program starts"));
    let node = created.join("_wildcard.rollcall.default.svc");
    for (secret, name, authority) in [("clients", "tls", "client-ca.pem"), ("peers", "peer", "peer-ca.pem")] {
        let secret = directory.path().join("tls").join(secret);
        fs::create_dir_all(&secret).expect("a directory");
        let files = [
            ("tls.crt", node.join(format!("{name}.pem"))),
            ("tls.key", node.join(format!("{name}.key"))),
            ("ca.crt", created.join(authority)),
        ];
        for (key, file) in files {
            fs::copy(file, secret.join(key)).expect("a certificate file");
        }
    }
    for case in rendered {
        let node = &case["objects"]["StatefulSet rollcall"]["spec"]["template"]["spec"]["containers"][0];
        let mut settings = String::new();
        for variable in node["env"].as_array().expect("variables") {
            let name = variable["name"].as_str().expect("a name");
            let (Some(key), Some(value)) = (name.strip_prefix("ROLLCALL_"), variable["value"].as_str()) else {
                continue;
            };
            let value = value.replace("$(POD_NAME)", "rollcall-1").replace("$(POD_NAMESPACE)", "default");
            let value = value.replace("/tls/", &format!("{}/tls/", directory.path().display()));
            if !COMMAND_VARIABLES.contains(&name) {
                settings += &format!("{} = {value:?}\n", key.to_lowercase());
            }
        }
        let file = directory.path().join("node.toml");
        fs::write(&file, &settings).expect("a file");
        assert_succeeds(&rollcall().args(["config", "check"]).arg(&file).output().expect("the program starts"));
    }
}

fn assert_succeeds(output: &Output) {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn usual_values_are_merged_with_the_safety_settings() {
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    let machines =
        json!({REQUIRED: {"nodeSelectorTerms": [{"matchExpressions": [{"key": "a", "operator": "Exists"}]}]}});
    let affinity = json!({"nodeAffinity": machines, "podAntiAffinity": {REQUIRED: [{"topologyKey": "rack"}]}});
    let user = json!({"runAsUser": 2000});
    let mut cases = [
        json!({"affinity": affinity, "podSecurityContext": user}),
        json!({"podSpec": {"affinity": affinity, "securityContext": user}}),
    ];
    let common = json!({
        "separateMachines": "required",
        "fullnameOverride": "registry",
        "replicaCount": 5,
        "image": {"repository": "example/rollcall", "tag": "1"},
        "podLabels": {"team": "a"},
        "securityContext": {"runAsGroup": 3000},
        "readinessProbe": {"periodSeconds": 7},
        "backups": {"enabled": true, "existingClaim": "shared"},
    });
    for case in &mut cases {
        case.as_object_mut().expect("values").extend(common.as_object().expect("values").clone());
    }
    let Some(rendered) = render(&json!(cases)) else { return };
    for case in rendered {
        let set = &case["objects"]["StatefulSet registry"]["spec"];
        assert_eq!(set["replicas"], 5, "{case}");
        assert_eq!(set["selector"], json!({"matchLabels": {"app": "registry"}}));
        assert_eq!(set["template"]["metadata"]["labels"]["team"], "a");
        let node = &set["template"]["spec"];
        let job = &case["objects"]["Job registry-rollback"]["spec"]["template"]["spec"];
        for (path, expected) in [
            ("/affinity/nodeAffinity", machines.clone()),
            ("/securityContext/runAsUser", json!(2000)),
            ("/securityContext/fsGroup", json!(10001)),
            ("/securityContext/runAsNonRoot", json!(true)),
            ("/containers/0/securityContext/runAsGroup", json!(3000)),
            ("/containers/0/securityContext/readOnlyRootFilesystem", json!(true)),
            ("/containers/0/image", json!("example/rollcall:1")),
            ("/containers/0/command/0", json!("rollcall")),
        ] {
            assert_eq!([node.pointer(path), job.pointer(path)], [Some(&expected); 2], "{path}");
        }
        let rules = &node["affinity"]["podAntiAffinity"][REQUIRED];
        assert_eq!([&rules[0]["topologyKey"], &rules[1]["topologyKey"]], ["rack", "kubernetes.io/hostname"]);
        assert!(job["affinity"]["podAntiAffinity"].is_null(), "the job needs a machine without a node");
        let probe = &node["containers"][0]["readinessProbe"];
        assert_eq!((&probe["periodSeconds"], &probe["httpGet"]["path"]), (&json!(7), &json!("/readyz")));
        assert_eq!(node["volumes"][0]["persistentVolumeClaim"]["claimName"], "shared");
    }
}

/// `platforms::kubernetes` runs the pod's command.
#[test]
fn sync_is_a_client_of_the_nodes_and_only_reads() {
    let alone = json!({"sync": {"enabled": true}});
    let narrow = json!({
        "sync": {"enabled": true, "namespaces": ["shop"], "tokenSecret": "own", "podLabels": {"app": "rollcall"}},
        "serviceAccount": {"name": "nodes"},
        "tls": {"enabled": true},
        "auth": true,
        "firstTokenSecret": "first",
    });
    let Some(rendered) = render(&json!([alone, narrow])) else { return };
    for (case, (kind, other)) in rendered.iter().zip([("ClusterRole", "Role"), ("Role", "ClusterRole")]) {
        let objects = &case["objects"];
        let pod = &objects["Deployment rollcall-sync"]["spec"]["template"];
        assert_eq!(pod["spec"]["serviceAccountName"], "rollcall-sync", "{case}");
        assert_eq!(pod["spec"]["automountServiceAccountToken"], true);
        for (object, path, is_selected) in [
            ("Service rollcall", "/selector", false),
            ("Service rollcall-api", "/selector", false),
            ("PodDisruptionBudget rollcall", "/selector/matchLabels", false),
            ("StatefulSet rollcall", "/selector/matchLabels", false),
            ("NetworkPolicy rollcall", "/ingress/0/from/0/podSelector/matchLabels", false),
            ("NetworkPolicy rollcall", "/ingress/1/from/0/podSelector/matchLabels", true),
        ] {
            let selector = objects[object]["spec"].pointer(path).and_then(Value::as_object).expect("a selector");
            let selects = selector.iter().all(|(key, value)| pod["metadata"]["labels"][key] == *value);
            assert_eq!(selects, is_selected, "{object} {path}");
        }
        assert!(objects[format!("{other} default:rollcall-sync")].is_null());
        for rule in objects[format!("{kind} default:rollcall-sync")]["rules"].as_array().expect("rules") {
            assert!([json!(["get"]), json!(["list", "watch"])].contains(&rule["verbs"]), "{rule}");
        }
    }
    let volumes = &rendered[1]["objects"]["Deployment rollcall-sync"]["spec"]["template"]["spec"]["volumes"];
    assert_eq!(volumes[0]["secret"]["items"], json!([{"key": "ca.crt", "path": "ca.crt"}]));
    assert_eq!(volumes[1]["secret"]["secretName"], "own");
}
