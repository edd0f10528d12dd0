//! A fault of one namespace or Service stays there, and the operator sees it within a minute.

use std::time::Duration;

use rollcall_tests::wait_until;
use serde_json::{Value, json};

use super::{Site, WEB_1, WEB_2, external_name, pod, service, succeed};
use crate::syncing::{DEADLINE, Registry};

const LOCK: &str = "rollcall-sync:kubernetes:cluster:rollcall";

/// Waits until `sync status` has all texts, and the lock has the status.
pub(super) async fn shows(registry: &Registry, status: &str, texts: &[&str]) {
    wait_until(&format!("the source is {status}, with {texts:?}"), Duration::from_secs(60), || async {
        let lock = registry.api().get(&format!("/api/services/{LOCK}")).await.body;
        let printed = (lock["status"] == status).then(|| succeed(&mut registry.command(&["status"])).0)?;
        texts.iter().all(|text| printed.contains(text)).then_some(())
    })
    .await;
}

/// Waits until exactly these instances are problems.
async fn alerts(registry: &Registry, ids: &[&str]) {
    wait_until(&format!("the problems are {ids:?}"), Duration::from_secs(10), || async {
        let answer = registry.api().get("/api/alerts").await.ok();
        answer["problems"].as_array()?.iter().map(|problem| &problem["service_id"]).eq(ids).then_some(())
    })
    .await;
}

#[tokio::test]
async fn added_port_keeps_the_last_good_definition_also_for_new_pods() {
    let Some(site) = Site::start("sync.enabled=true") else { return };
    let registry = Registry::start(1).await;
    let syncing = registry.spawn(site.pod_command(&registry).await);
    let web = |ports| service("web", &json!({}), &json!({"selector": {"app": "web"}, "ports": ports}));
    site.apply(&[web(json!([{"port": 80, "targetPort": 8080}])), pod(1, 8080), pod(2, 8080), pod(3, 8080)]);
    site.report(1, "False");
    let metadata = registry.has_status(WEB_1, "error").await["metadata"].take();
    assert_eq!(
        [&metadata["rollcall-pod"], &metadata["rollcall-machine"], &metadata["rollcall-reason"]],
        ["shop/web-1", "machine-1", "the pod is not ready"]
    );
    site.compared(&registry, "a pod starts").await;
    alerts(&registry, &[]).await;
    for (ready, status, problems) in [("True", "active", &[][..]), ("False", "error", &[WEB_1])] {
        site.report(1, ready);
        registry.has_status(WEB_1, status).await;
        alerts(&registry, problems).await;
    }

    site.apply(&[web(json!([{"name": "metrics", "port": 90}, {"name": "http", "port": 80, "targetPort": 8080}]))]);
    site.kubectl("delete pod web-1 --force");
    site.report(2, "True");
    shows(&registry, "degraded", &["shop/web: it has several ports"]).await;
    registry.has_status(WEB_2, "active").await;
    registry.lacks(WEB_1).await;
    alerts(&registry, &[LOCK]).await;
    site.compared(&registry, "a port is added").await;

    site.kubectl("delete clusterrolebinding registry:rollcall-sync");
    shows(&registry, "error", &["is forbidden"]).await;
    alerts(&registry, &[LOCK]).await;
    site.kubectl("annotate service web rollcall/port=http rollcall/weight=1000001");
    site.report(3, "True");
    site.helm("sync.enabled=true");
    let third = "kubernetes:cluster:shop:web:web-3:8080";
    registry.has_status(third, "active").await;
    shows(&registry, "degraded", &["rollcall/weight is `1000001`"]).await;

    site.kubectl("label service web --overwrite rollcall/register=ture");
    site.kubectl("annotate service web rollcall/weight-");
    site.compared(&registry, "a label is mistyped").await;
    registry.has_status(third, "active").await;

    syncing.stop().await;
    site.kubectl("delete pod web-2 web-3 --force");
    let _restarted = registry.spawn(site.pod_command(&registry).await);
    registry.lacks(third).await;
    site.apply(&[pod(1, 8080)]);
    site.report(1, "True");
    let derived = registry.has_status(WEB_1, "active").await;
    assert_eq!([&derived["name"], &derived["url"]], ["web.shop", "http://10.244.1.1:8080"]);
    registry.lacks("kubernetes:cluster:shop:web:web-1:90").await;
    site.kubectl("label service web --overwrite rollcall/register=true");
    shows(&registry, "active", &[]).await;
}

#[tokio::test]
async fn deleted_namespace_and_withdrawn_role_affect_no_other_namespace() {
    let Some(site) = Site::start("sync.enabled=true") else { return };
    site.kubectl("create namespace preview");
    let values = "sync.enabled=true,sync.namespaces={default,preview,shop},separateMachines=required";
    roll_out(&site, "").await;
    site.helm(values);
    roll_out(&site, "--namespace=shop").await;

    let registry = Registry::start(1).await;
    let flags = "--namespace default --namespace preview --namespace shop --keep 10s";
    let _syncing = registry.spawn(site.outside_command(&registry, flags));
    site.write("db.json", service("db", &json!({"rollcall/address": "service"}), &external_name()).to_string());
    let [withdrawn, deleted, other] = ["default", "preview", "shop"].map(|namespace| {
        site.kubectl(&format!("-n {namespace} create -f db.json"));
        format!("kubernetes:cluster:{namespace}:db:db.example.com:80")
    });
    for id in [&withdrawn, &deleted, &other] {
        registry.has_status(id, "active").await;
    }
    let before = registry.revisions(&[&other]).await;

    site.kubectl("delete namespace preview --wait=false");
    site.kubectl("-n default delete role registry:rollcall-sync");
    shows(&registry, "degraded", &["cannot read the namespace default", "cannot read the namespace preview"]).await;
    site.compared(&registry, "two namespaces are refused").await;
    registry.lacks(&deleted).await;
    registry.lacks(&withdrawn).await;

    site.kubectl("wait --for delete namespace/preview --timeout 1m");
    site.kubectl("create namespace preview");
    site.helm(values);
    registry.has_status(&withdrawn, "active").await;
    shows(&registry, "active", &[]).await;
    assert_eq!(registry.revisions(&[&other]).await, before);
}

/// Acts as the kubelet until the chart's only two pods have this flag. They must be on two machines, with no third to spare.
async fn roll_out(site: &Site, flag: &str) {
    site.kubectl("cordon -l kubernetes.io/hostname!=machine-1,kubernetes.io/hostname!=machine-2");
    let ready = json!([{"type": "Ready", "status": "True", "lastTransitionTime": "2020-01-01T00:00:00Z"}]);
    let patch = json!({"status": {"phase": "Running", "conditions": ready}});
    let machines = wait_until("the Deployment has two new pods", DEADLINE, || async {
        let list: Value =
            serde_json::from_str(&site.kubectl("-n registry get pods -l app=rollcall-sync -o json")).ok()?;
        let pods = list["items"].as_array()?;
        for pod in pods.iter().filter(|pod| pod["spec"]["nodeName"].is_string()) {
            let name = pod["metadata"]["name"].as_str()?;
            if pod["metadata"]["deletionTimestamp"].is_string() {
                site.kubectl(&format!("-n registry delete pod {name} --force"));
            } else if pod["status"]["phase"] != "Running" {
                site.kubectl(&format!("-n registry patch pod {name} --subresource status --type merge -p {patch}"));
            }
        }
        let machine =
            |spec: &Value| spec["nodeName"].as_str().filter(|_| spec.to_string().contains(flag)).map(str::to_owned);
        pods.iter().map(|pod| machine(&pod["spec"])).collect::<Option<Vec<_>>>().filter(|all| all.len() == 2)
    })
    .await;
    assert_ne!(machines[0], machines[1]);
}
