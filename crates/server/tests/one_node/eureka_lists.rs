//! Clients of Netflix Eureka that fetch instances, in JSON and in XML.

use std::collections::BTreeMap;

use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::eureka::{instance, orders};
use crate::node::{Node, answer};

impl Node {
    /// Asks as most clients do: without `Accept`.
    async fn eureka_xml(&self, path: &str) -> String {
        let found = answer(self.request(Method::GET, &format!("/eureka{path}"))).await;
        assert_eq!((found.status, found.header("content-type")), (200, "application/xml"), "{found:?}");
        found.body.as_str().expect("XML is no JSON").to_owned()
    }

    pub(crate) async fn eureka_applications(&self, path: &str) -> Value {
        let mut found = self.eureka(Method::GET, path).await;
        assert_eq!((found.status, found.header("content-type")), (200, "application/json"), "{found:?}");
        found.body["applications"].take()
    }
}

/// `APP/ID ACTION STATUS` of each instance.
pub(crate) fn summaries(applications: &Value) -> Vec<String> {
    let mut summaries = Vec::new();
    for application in applications["application"].as_array().expect("a list of applications") {
        for instance in application["instance"].as_array().expect("a list of instances") {
            let word = |member: &str| instance[member].as_str().expect("a text");
            assert_eq!(application["name"], instance["app"]);
            let (app, id) = (word("app"), word("instanceId"));
            summaries.push(format!("{app}/{id} {} {}", word("actionType"), word("status")));
        }
    }
    summaries
}

#[tokio::test]
async fn native_instance_has_the_form_of_the_original() {
    let node = Node::start().await;
    node.register(json!({"id": "ocr-1", "name": "ocr", "type": "agent", "url": "https://10.0.0.7:9000/v1",
        "version": "1.4.2", "capabilities": ["read-text"], "locality": {"zone": "b"}, "ttl_ms": 15_000,
        "metadata": {"env": "prod", "list": [1], "object": {}, "none": null, "@class": "java.util.HashMap"}}))
        .await;
    let found = node.eureka(Method::GET, "/apps/OCR").await.body;
    let registered_at = found["application"]["instance"][0]["lastDirtyTimestamp"].as_str().expect("a time");
    assert!(registered_at.parse::<u64>().is_ok_and(|ms| ms > 1_700_000_000_000), "{registered_at}");
    let wanted = json!({"application": {"name": "OCR", "instance": [{"instanceId": "ocr-1", "hostName": "10.0.0.7",
        "app": "OCR", "ipAddr": "10.0.0.7", "status": "UP", "overriddenstatus": "UNKNOWN", "overriddenStatus": "UNKNOWN",
        "port": {"$": 80, "@enabled": "false"}, "securePort": {"$": 9000, "@enabled": "true"}, "countryId": 1,
        "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
        "leaseInfo": {"renewalIntervalInSecs": 5, "durationInSecs": 15},
        "metadata": {"env": "prod", "version": "1.4.2", "zone": "b", "capabilities": "read-text"},
        "homePageUrl": "https://10.0.0.7:9000/v1", "statusPageUrl": "https://10.0.0.7:9000/v1",
        "healthCheckUrl": "https://10.0.0.7:9000/v1",
        "vipAddress": "ocr", "secureVipAddress": "ocr", "isCoordinatingDiscoveryServer": "false",
        "lastUpdatedTimestamp": registered_at, "lastDirtyTimestamp": registered_at, "actionType": "ADDED"}]}});
    assert_eq!(found, wanted);

    let instance = format!(
        "<instance><instanceId>ocr-1</instanceId><hostName>10.0.0.7</hostName><app>OCR</app><ipAddr>10.0.0.7</ipAddr>\
         <status>UP</status><overriddenstatus>UNKNOWN</overriddenstatus><port enabled=\"false\">80</port>\
         <securePort enabled=\"true\">9000</securePort><countryId>1</countryId>\
         <dataCenterInfo class=\"com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo\"><name>MyOwn</name></dataCenterInfo>\
         <leaseInfo><renewalIntervalInSecs>5</renewalIntervalInSecs><durationInSecs>15</durationInSecs></leaseInfo>\
         <metadata><env>prod</env><version>1.4.2</version><zone>b</zone><capabilities>read-text</capabilities></metadata>\
         <homePageUrl>https://10.0.0.7:9000/v1</homePageUrl><statusPageUrl>https://10.0.0.7:9000/v1</statusPageUrl>\
         <healthCheckUrl>https://10.0.0.7:9000/v1</healthCheckUrl>\
         <vipAddress>ocr</vipAddress><secureVipAddress>ocr</secureVipAddress>\
         <isCoordinatingDiscoveryServer>false</isCoordinatingDiscoveryServer>\
         <lastUpdatedTimestamp>{registered_at}</lastUpdatedTimestamp>\
         <lastDirtyTimestamp>{registered_at}</lastDirtyTimestamp><actionType>ADDED</actionType></instance>"
    );
    let application = format!("<application><name>OCR</name>{instance}</application>");
    assert_eq!(node.eureka_xml("/apps/ocr").await, application);
    assert_eq!(node.eureka_xml("/apps/ocr/ocr-1").await, instance);
    assert_eq!(node.eureka_xml("/instances/ocr-1").await, instance);
    let all = format!(
        "<applications><versions__delta>1</versions__delta><apps__hashcode>UP_1_</apps__hashcode>{application}</applications>"
    );
    for path in ["/apps", "/apps/delta", "/vips/OCR", "/svips/ocr"] {
        assert_eq!(node.eureka_xml(path).await, all, "{path}");
    }
}

#[tokio::test]
async fn accept_decides_between_json_and_xml() {
    let node = Node::start().await;
    for (accept, content_type) in [
        ("application/json", "application/json"),
        ("text/html, application/vnd.x+JSON;q=0.1", "application/json"),
        ("application/xml", "application/xml"),
        ("*/*", "application/xml"),
    ] {
        for path in ["/eureka/apps", "/eureka/apps/delta?regions=x", "/eureka/vips/x"] {
            let request = node.request(Method::GET, path).header("accept", accept);
            assert_eq!(answer(request).await.header("content-type"), content_type, "{path}: {accept}");
        }
    }
    let empty = json!({"versions__delta": "0", "apps__hashcode": "", "application": []});
    assert_eq!(node.eureka_applications("/apps").await, empty);
    assert_eq!(node.eureka(Method::GET, "/apps/NONE").await.status, 404);
    assert_eq!(node.eureka(Method::GET, "/apps/NONE/none").await.status, 404);
}

#[tokio::test]
async fn foreign_java_classes_are_never_returned() {
    let node = Node::start().await;
    let class = "org.example.Loaded";
    let foreign = json!({"dataCenterInfo": {"@class": class, "name": "Amazon", "metadata": {"@class": class}},
        "metadata": {"@class": class, "a": "b"}, "@class": class});
    node.eureka_register(&instance("PAY", "pay-1", foreign)).await;
    node.register(json!({"id": "native", "name": "pay", "url": "http://a", "metadata": {"@class": class}})).await;
    node.eureka(Method::PUT, &format!("/apps/PAY/pay-1/metadata?@class={class}")).await;
    for path in ["/apps", "/apps/PAY", "/apps/PAY/pay-1", "/apps/delta", "/instances/pay-1", "/instances/native"] {
        let (json, xml) = (node.eureka(Method::GET, path).await.body.to_string(), node.eureka_xml(path).await);
        assert!(!json.contains(class) && !xml.contains(class), "{path}: {json}\n{xml}");
        assert!(json.contains("MyOwn") && xml.contains("$DefaultDataCenterInfo\"><name>MyOwn<"), "{path}");
    }
}

#[tokio::test]
async fn any_text_is_valid_xml() {
    let node = Node::start().await;
    let metadata =
        json!({"a b/c": "1 < 2 && 3 > 2", "management.port": "8081", "1st": "\u{1}\t\u{ffff}", "x:y": "é"});
    let more = json!({"metadata": metadata, "homePageUrl": "http://a/?x=1&y=<2>"});
    node.eureka_register(&instance("R&D", "r&d-1", more)).await;
    let xml = node.eureka_xml("/apps/R&D").await;
    for part in [
        "<name>R&amp;D</name>",
        "<instanceId>r&amp;d-1</instanceId>",
        "<a_b_c>1 &lt; 2 &amp;&amp; 3 &gt; 2</a_b_c>",
        "<management.port>8081</management.port>",
        "<_st>\u{fffd}\t\u{fffd}</_st>",
        "<x_y>é</x_y>",
        "<homePageUrl>http://a/?x=1&amp;y=&lt;2&gt;</homePageUrl>",
    ] {
        assert!(xml.contains(part), "{part}: {xml}");
    }
    let shown = node.eureka(Method::GET, "/instances/r&d-1").await.body;
    assert_eq!(shown["instance"]["metadata"], metadata, "JSON needs no changes");
}

#[tokio::test]
async fn applications_group_instances_and_count_them_by_status() {
    let node = Node::start().await;
    node.eureka_register(&orders()).await;
    for (id, name, url) in [
        ("a", "Orders", "http://[::1]:81"),
        ("b", "orders", "grpc://h"),
        ("c", "orders", "soorma:c"),
        ("d", "web", "http://h"),
    ] {
        node.register(json!({"id": id, "name": name, "url": url})).await;
    }
    node.post("/api/services/d/heartbeat", &json!({"status": "error"})).await;
    let all = node.eureka_applications("/apps").await;
    let wanted =
        ["ORDERS/10.0.0.5:orders:8080 ADDED UP", "ORDERS/a ADDED UP", "ORDERS/b ADDED UP", "WEB/d ADDED DOWN"];
    assert_eq!(summaries(&all), wanted);
    assert_eq!(all["apps__hashcode"], "DOWN_1_UP_3_");
    assert_eq!(node.eureka(Method::GET, "/apps/ORDERS/c").await.status, 404, "it has no address");

    let instances = &all["application"][0]["instance"];
    assert_eq!(instances[1]["hostName"], "::1");
    let ports = |n: usize| [&instances[n]["port"], &instances[n]["securePort"]].map(Value::to_string);
    assert_eq!(ports(1), [r#"{"$":81,"@enabled":"true"}"#, r#"{"$":443,"@enabled":"false"}"#]);
    assert_eq!(ports(2), [r#"{"$":80,"@enabled":"false"}"#, r#"{"$":443,"@enabled":"false"}"#], "the URL has none");
}

#[tokio::test]
async fn vip_address_finds_instances_of_several_applications() {
    let node = Node::start().await;
    node.eureka_register(&orders()).await;
    for (app, vip, secure_vip) in [
        ("CANARY", "Orders, canary", "orders-tls"),
        ("OTHER", "other.example", "other"),
        // The service is `orders2`, but clients do not find it by this name.
        ("ORDERS2", "hidden", "orders"),
    ] {
        let addresses = json!({"vipAddress": vip, "secureVipAddress": secure_vip});
        node.eureka_register(&instance(app, &format!("{app}-1"), addresses)).await;
    }
    node.register(json!({"id": "n", "name": "native", "url": "http://a"})).await;
    for (path, wanted) in [
        ("/vips/orders", "CANARY ORDERS"),
        ("/vips/ORDERS", "CANARY ORDERS"),
        ("/vips/canary", "CANARY"),
        ("/vips/other.example", "OTHER"),
        ("/vips/other", ""),
        ("/vips/orders2", ""),
        ("/svips/orders", "ORDERS2"),
        ("/svips/other", "OTHER"),
        ("/svips/Orders-TLS", "CANARY"),
        ("/vips/native", "NATIVE"),
        ("/svips/native", "NATIVE"),
    ] {
        let found = node.eureka_applications(path).await;
        let applications = found["application"].as_array().expect("a list");
        let names: Vec<_> = applications.iter().map(|each| each["name"].as_str().expect("a name")).collect();
        assert_eq!(names.join(" "), wanted, "{path}");
        let hash = if names.is_empty() { String::new() } else { format!("UP_{}_", names.len()) };
        assert_eq!(found["apps__hashcode"], hash, "{path}");
    }
}

/// A client as the original describes it: it applies each delta to what it has, and counts.
#[derive(Default)]
pub(crate) struct Table {
    statuses: BTreeMap<String, String>,
    pub(crate) fetches: usize,
}

impl Table {
    fn apply(&mut self, applications: &Value) {
        for summary in summaries(applications) {
            let words: Vec<_> = summary.split(' ').collect();
            let [name, action, status] = words[..] else { panic!("three words: {summary}") };
            match action {
                "DELETED" => drop(self.statuses.remove(name)),
                _ => drop(self.statuses.insert(name.to_owned(), status.to_owned())),
            }
        }
    }

    fn hash(&self) -> String {
        let mut counts = BTreeMap::new();
        for status in self.statuses.values() {
            *counts.entry(status).or_insert(0) += 1;
        }
        counts.iter().map(|(status, count)| format!("{status}_{count}_")).collect::<Vec<_>>().concat()
    }

    pub(crate) async fn update(&mut self, node: &Node) -> String {
        let delta = node.eureka_applications("/apps/delta").await;
        self.apply(&delta);
        if delta["apps__hashcode"] != self.hash() {
            self.fetches += 1;
            self.statuses.clear();
            self.apply(&node.eureka_applications("/apps").await);
        }
        self.statuses.iter().map(|(name, status)| format!("{name} {status}")).collect::<Vec<_>>().join(", ")
    }
}

#[tokio::test]
async fn delta_has_each_changed_instance_once() {
    let node = Node::start().await;
    let delta = async || {
        let delta = node.eureka_applications("/apps/delta").await;
        assert_eq!(delta["versions__delta"], node.get("/api/services").await.revision().to_string());
        (summaries(&delta).join(", "), delta["apps__hashcode"].as_str().expect("a hash").to_owned())
    };
    let wanted = |list: &str, hash: &str| (list.to_owned(), hash.to_owned());
    let mut table = Table::default();
    assert_eq!(delta().await, wanted("", ""));
    assert_eq!(table.update(&node).await, "");

    node.eureka_register(&instance("WEB", "web-1", json!({}))).await;
    node.register(json!({"id": "soorma", "name": "web", "url": "soorma:x"})).await;
    assert_eq!(delta().await, wanted("WEB/web-1 ADDED UP", "UP_1_"));
    assert_eq!(table.update(&node).await, "WEB/web-1 UP");

    node.eureka(Method::PUT, "/apps/WEB/web-1/status?value=OUT_OF_SERVICE").await;
    assert_eq!(delta().await, wanted("WEB/web-1 MODIFIED OUT_OF_SERVICE", "OUT_OF_SERVICE_1_"));
    assert_eq!(table.update(&node).await, "WEB/web-1 OUT_OF_SERVICE");
    node.eureka(Method::DELETE, "/apps/WEB/web-1/status").await;

    // As many are up as before, so only the list shows the change.
    assert_eq!(table.update(&node).await, "WEB/web-1 UP");
    node.eureka(Method::DELETE, "/apps/WEB/web-1").await;
    node.eureka_register(&instance("PAY", "pay-1", json!({}))).await;
    assert_eq!(delta().await, wanted("PAY/pay-1 ADDED UP, WEB/web-1 DELETED UP", "UP_1_"));
    assert_eq!(table.update(&node).await, "PAY/pay-1 UP");
    assert_eq!(table.fetches, 0, "the client never needed everything");
    let xml = node.eureka_xml("/apps/delta").await;
    assert!(xml.contains("<actionType>DELETED</actionType>"), "{xml}");

    let lapses = json!({"id": "short", "name": "web", "url": "http://a", "ttl_ms": 1_000, "reap_after_ms": 600_000});
    node.register(lapses).await;
    let is_offline = async || node.get("/api/services/short").await.body["status"] == "offline";
    node.until("the lease expires", is_offline).await;
    assert_eq!(delta().await.0, "PAY/pay-1 ADDED UP, WEB/web-1 DELETED UP, WEB/short DELETED UP");
}

#[tokio::test]
async fn client_fetches_everything_if_the_node_has_forgotten_changes() {
    let node = Node::start_with(Settings { history_changes_max: Some(1), ..Node::founder() }).await;
    for number in 1..=3 {
        node.eureka_register(&instance("WEB", &format!("web-{number}"), json!({}))).await;
    }
    let delta = node.eureka_applications("/apps/delta").await;
    assert_eq!(delta, json!({"versions__delta": "3", "apps__hashcode": "RESYNC_1_", "application": []}));
    let mut table = Table::default();
    assert_eq!(table.update(&node).await, "WEB/web-1 UP, WEB/web-2 UP, WEB/web-3 UP");
    assert_eq!(table.fetches, 1);
}

#[tokio::test]
async fn instances_with_one_id_for_clients_count_once() {
    let node = Node::start().await;
    let assert_hash = async |hash: &str| {
        for path in ["/apps", "/apps/delta"] {
            assert_eq!(node.eureka_applications(path).await["apps__hashcode"], hash, "{path}");
        }
    };
    node.register(json!({"id": "host", "name": "web", "url": "http://a", "ttl_ms": 600_000})).await;
    assert_hash("UP_1_").await;
    node.eureka_register(&instance("WEB", "host", json!({"status": "DOWN"}))).await;
    assert_hash("DOWN_1_").await;
    node.delete("/api/services/host:web").await;
    assert_hash("UP_1_").await;
}

#[tokio::test]
async fn eureka_delta_deletes_a_renamed_instance_from_its_old_application() {
    let node = Node::start().await;
    for name in ["old", "new"] {
        node.register(json!({"id": "a", "name": name, "url": "http://10.0.0.7", "ttl_ms": 600_000})).await;
    }
    let delta = node.eureka_applications("/apps/delta").await;
    assert_eq!(summaries(&delta), ["NEW/a ADDED UP", "OLD/a DELETED UP"]);
    assert_eq!(delta["apps__hashcode"], "UP_1_");
}

#[tokio::test]
async fn eureka_lists_lack_unusable_addresses() {
    let node = Node::start().await;
    for (id, url) in [("a", "http://10.0.0.7"), ("b", "http://0.0.0.0:80"), ("c", "http://a..invalid:80")] {
        node.register(json!({"id": id, "name": "web", "url": url, "ttl_ms": 600_000})).await;
    }
    node.eureka_register(&instance("WEB", "web-0", json!({"port": 0}))).await;
    assert_eq!(node.eureka(Method::PUT, "/apps/WEB/web-0").await.status, 200, "its client still renews it");
    for path in ["/apps", "/apps/delta", "/vips/web"] {
        let listed = node.eureka_applications(path).await;
        assert_eq!(summaries(&listed), ["WEB/a ADDED UP"], "{path}");
        assert_eq!(listed["apps__hashcode"], "UP_1_", "{path}");
    }
}
