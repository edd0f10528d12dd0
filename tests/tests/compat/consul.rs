//! The data of 0.2 has services of Consul's clients whose checks have no names. They keep working, and keep the states of
//! their checks when they get named ones.

use std::time::Duration;

use reqwest::Method;
use rollcall_tests::{Agents, Api, Cluster, wait_until};
use serde_json::{Value, json};

use crate::release::ReleaseData;
use crate::releases::V0_2;

const DEADLINE: Duration = Duration::from_secs(60);

async fn put(api: &Api, path: &str, body: Value) {
    let request = api.request(Method::PUT, &format!("/v1/agent/{path}")).json(&body);
    api.send(request).await.expect("an answer").ok();
}

async fn wait_for_checks(api: &Api, name: &str, id: &str, expected: &[&str]) {
    wait_until(&format!("the checks of {id} are {expected:?}"), DEADLINE, || async {
        let entries = api.try_get(&format!("/v1/health/service/{name}")).await.ok()?.body;
        let entry = entries.as_array()?.iter().find(|entry| entry["Service"]["ID"] == id)?;
        let statuses = entry["Checks"].as_array()?.iter().filter_map(|check| check["Status"].as_str());
        statuses.eq(expected.iter().copied()).then_some(())
    })
    .await;
}

#[tokio::test]
async fn stored_services_keep_their_checks_when_these_get_names() {
    let (data, listener) = ReleaseData::unpack_without_agents(V0_2).await;
    let address = listener.local_addr().expect("a bound address");
    let agents = Agents::serve(listener);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let node = data.node("solo", directory.path());
    let cluster = Cluster::resume(directory, vec![node]).await;
    let api = &cluster.apis("a-consul")[0];

    // Each of these services has a TTL check, and a check that the nodes make.
    for id in ["a-http", "a-tcp"] {
        put(api, &format!("check/warn/service:{id}:1"), Value::Null).await;
        wait_for_checks(api, "probed", id, &["warning", "passing"]).await;
    }

    // One service registers again, and the other gets a further check.
    let checks = json!([{"TTL": "10m"}, {"HTTP": agents.url("well"), "Interval": "1s"}]);
    let (host, port) = (address.ip(), address.port());
    let service = json!({"ID": "a-http", "Name": "probed", "Address": host, "Port": port, "Checks": checks});
    put(api, "service/register", service).await;
    let further = json!({"Name": "further", "ServiceID": "a-tcp", "TTL": "10m", "Status": "passing"});
    put(api, "check/register", further).await;
    wait_for_checks(api, "probed", "a-http", &["warning", "passing"]).await;
    wait_for_checks(api, "probed", "a-tcp", &["warning", "passing", "passing"]).await;

    agents.set_status("well", 500);
    drop(agents);
    wait_for_checks(api, "probed", "a-http", &["warning", "critical"]).await;
    wait_for_checks(api, "probed", "a-tcp", &["warning", "critical", "passing"]).await;

    // The maintenance of a machine also reaches a service whose check still has no name.
    put(api, "maintenance?enable=true", Value::Null).await;
    wait_for_checks(api, "ledger", "a-pass", &["passing", "critical"]).await;
}
