//! Clients of Netflix Eureka that register and renew instances.

use reqwest::{Method, RequestBuilder};
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::auth::{get, make_token, post, start_with_auth};
use crate::node::{Answer, Node, answer};

/// The registration of a Spring application.
pub(crate) fn orders() -> Value {
    json!({"instance": {"instanceId": "10.0.0.5:orders:8080", "app": "ORDERS",
        "hostName": "10.0.0.5", "ipAddr": "10.0.0.5", "vipAddress": "orders",
        "port": {"$": 8080, "@enabled": "true"},
        "securePort": {"$": 8443, "@enabled": "false"},
        "status": "UP", "leaseInfo": {"renewalIntervalInSecs": 30, "durationInSecs": 90},
        "metadata": {"zone": "a", "version": "2.0.1", "capabilities": "pay"},
        "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
        "homePageUrl": "http://10.0.0.5:8080/", "lastDirtyTimestamp": "1797741483140", "appGroupName": null}})
}

/// An instance with only what is required, and these members.
pub(crate) fn instance(app: &str, id: &str, more: Value) -> Value {
    let mut instance = json!({"instanceId": id, "app": app, "hostName": "10.0.0.9", "ipAddr": "10.0.0.9",
        "dataCenterInfo": {"name": "MyOwn"}, "leaseInfo": {"durationInSecs": 600}});
    let more = more.as_object().expect("members").clone();
    instance.as_object_mut().expect("members").extend(more);
    json!({ "instance": instance })
}

/// Adds the body, if the method has one.
fn with_orders(method: &Method, request: RequestBuilder) -> RequestBuilder {
    if *method == Method::POST { request.json(&orders()) } else { request }
}

impl Node {
    pub(crate) async fn eureka(&self, method: Method, path: &str) -> Answer {
        answer(self.request(method, &format!("/eureka{path}")).header("accept", "application/json")).await
    }

    pub(crate) async fn eureka_register(&self, body: &Value) {
        let app = body["instance"]["app"].as_str().expect("an app");
        let registered = self.post(&format!("/eureka/apps/{app}"), body).await;
        assert_eq!((registered.status, &registered.body), (204, &json!("")), "{registered:?}");
    }
}

#[tokio::test]
async fn eureka_registration_becomes_a_native_one() {
    let node = Node::start().await;
    node.eureka_register(&orders()).await;
    let native = node.get("/api/services/10.0.0.5:orders:8080").await.body;
    for (member, wanted) in [
        ("id", json!("10.0.0.5:orders:8080")),
        ("name", json!("orders")),
        ("type", json!("service")),
        ("url", json!("http://10.0.0.5:8080")),
        ("status", json!("active")),
        ("ttl_ms", json!(90_000)),
        ("reap_after_ms", json!(0)),
        ("metadata", json!({"zone": "a", "version": "2.0.1", "capabilities": "pay"})),
        ("locality", json!({"zone": "a"})),
        ("version", json!("2.0.1")),
        ("capabilities", json!(["pay"])),
        ("tags", json!([])),
    ] {
        assert_eq!(native[member], wanted, "{member}: {native}");
    }

    let shown = node.eureka(Method::GET, "/apps/orders/10.0.0.5:orders:8080").await.body;
    let sent = orders();
    for member in ["port", "securePort", "leaseInfo", "metadata", "homePageUrl", "lastDirtyTimestamp", "vipAddress"] {
        assert_eq!(shown["instance"][member], sent["instance"][member], "{member}: {shown}");
    }
    assert_eq!(shown["instance"].get("appGroupName"), None);
}

#[tokio::test]
async fn eureka_routes_exist_below_both_paths_with_and_without_a_slash() {
    let node = Node::start().await;
    for base in ["/eureka", "/eureka/v2", "/ns/default/eureka", "/ns/default/eureka/v2"] {
        for end in ["", "/"] {
            let send = async |method: Method, path: &str| {
                let request = node.request(method.clone(), &format!("{base}{path}{end}"));
                answer(with_orders(&method, request)).await.status
            };
            let instance = "/apps/Orders/10.0.0.5%3Aorders%3A8080";
            assert_eq!(send(Method::POST, "/apps/orders").await, 204, "{base}{end}");
            assert_eq!(send(Method::PUT, instance).await, 200, "{base}{end}");
            for path in ["/apps", "/apps/delta", "/apps/ORDERS", instance, "/vips/orders", "/svips/x"] {
                assert_eq!(send(Method::GET, path).await, 200, "{base}{path}{end}");
            }
            assert_eq!(send(Method::GET, "/instances/10.0.0.5:orders:8080").await, 200, "{base}{end}");
            assert_eq!(send(Method::PUT, &format!("{instance}/status?value=UP&x=")).await, 200, "{base}{end}");
            assert_eq!(send(Method::DELETE, &format!("{instance}/status")).await, 200, "{base}{end}");
            assert_eq!(send(Method::PUT, &format!("{instance}/metadata")).await, 200, "{base}{end}");
            assert_eq!(send(Method::DELETE, instance).await, 200, "{base}{end}");
            assert_eq!(send(Method::DELETE, instance).await, 404, "{base}{end}");
        }
    }
    let unknown = node.eureka(Method::GET, "/nowhere").await;
    assert_eq!((unknown.status, unknown.header("content-type")), (404, "text/plain; charset=utf-8"));
    let other_method = node.eureka(Method::DELETE, "/apps").await;
    assert_eq!((other_method.status, other_method.header("allow").contains("GET")), (405, true), "{other_method:?}");
}

#[tokio::test]
async fn renewal_of_an_unknown_instance_gets_404() {
    let node = Node::start().await;
    let renewal = "/apps/ORDERS/10.0.0.5:orders:8080?status=UP&lastDirtyTimestamp=1797741483140";
    let unknown = node.eureka(Method::PUT, renewal).await;
    let body = (&unknown.body, unknown.header("content-type"));
    assert_eq!((unknown.status, body), (404, (&json!(""), "")), "Java's clients would parse any body");
    node.eureka_register(&orders()).await;
    let registered = node.get("/api/services").await.revision();
    assert_eq!(node.eureka(Method::PUT, renewal).await.status, 200);
    for status in ["DOWN", "OUT_OF_SERVICE", "nonsense"] {
        let renewed = node.eureka(Method::PUT, &format!("/apps/orders/10.0.0.5:orders:8080?status={status}")).await;
        assert_eq!((renewed.status, renewed.revision()), (200, registered), "only a registration changes the status");
    }
    // The same ID in another application is another instance.
    assert_eq!(node.eureka(Method::PUT, "/apps/PAY/10.0.0.5:orders:8080").await.status, 404);
}

#[tokio::test]
async fn renewal_with_later_data_gets_404() {
    let node = Node::start().await;
    node.eureka_register(&orders()).await;
    let renew = async |timestamp: &str| {
        let path = format!("/apps/ORDERS/10.0.0.5:orders:8080?status=UP&lastDirtyTimestamp={timestamp}");
        node.eureka(Method::PUT, &path).await.status
    };
    // The third is in seconds.
    for (timestamp, status) in [
        ("1797741483140", 200),
        ("1797741483139", 200),
        ("1797741999", 200),
        ("", 200),
        ("1797741483141", 404),
        ("soon", 400),
    ] {
        assert_eq!(renew(timestamp).await, status, "{timestamp}");
    }
    let mut changed = orders();
    changed["instance"]["lastDirtyTimestamp"] = json!(1_797_741_483_141_u64);
    node.eureka_register(&changed).await;
    assert_eq!(renew("1797741483141").await, 200);
    // A client that registered no time sends the current one with each renewal.
    node.eureka_register(&instance("PY", "py-1", json!({}))).await;
    assert_eq!(node.eureka(Method::PUT, "/apps/PY/py-1?lastDirtyTimestamp=99999999999999").await.status, 200);
}

#[tokio::test]
async fn expired_instance_is_gone_for_eureka_clients() {
    let node = Node::start().await;
    node.register(
        json!({"id": "web-1", "name": "web", "url": "http://a", "ttl_ms": 1_000, "reap_after_ms": 600_000}),
    )
    .await;
    let is_offline = async || node.get("/api/services/web-1").await.body["status"] == "offline";
    node.until("the lease expires", is_offline).await;
    assert_eq!(node.eureka(Method::GET, "/apps/WEB").await.status, 404);
    assert_eq!(node.eureka(Method::PUT, "/apps/WEB/web-1").await.status, 404);
    assert!(is_offline().await, "the renewal did not revive it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn node_that_cannot_know_an_instance_answers_503() {
    let node = Node::start().await;
    node.eureka_register(&orders()).await;
    let dir = tempfile::tempdir().expect("a directory");
    let joins = Settings { join: Some(vec![node.peer_address.clone()]), ..Settings::default() };
    Node::serve(dir.path(), joins).await.stop().await.expect("the node stops cleanly");
    node.stop().await.expect("the node stops cleanly");

    // The other member is gone, so this node cannot catch up.
    let alone = Node::serve_unready(dir.path()).await;
    let ask = async |method: Method, path: &str| {
        let request = alone.request(method.clone(), &format!("/eureka{path}"));
        answer(with_orders(&method, request).header("x-request-timeout-ms", "500")).await
    };
    for (method, path) in [
        (Method::GET, "/apps"),
        (Method::GET, "/apps/delta"),
        (Method::GET, "/apps/ORDERS"),
        (Method::GET, "/vips/orders"),
        (Method::GET, "/instances/unknown"),
        (Method::PUT, "/apps/ORDERS/unknown"),
        (Method::PUT, "/apps/ORDERS/10.0.0.5:orders:8080"),
        (Method::DELETE, "/apps/ORDERS/unknown"),
        (Method::POST, "/apps/ORDERS"),
    ] {
        let refused = ask(method.clone(), path).await;
        assert_eq!((refused.status, refused.header("retry-after")), (503, "1"), "{method} {path}: {refused:?}");
    }
    alone.stop().await.expect("the node stops cleanly");
}

#[tokio::test]
async fn faulty_eureka_registration_is_refused_in_words() {
    let node = Node::start().await;
    let with = |member: &str, value: Value| {
        let mut body = orders();
        body["instance"][member] = value;
        body
    };
    let with_hosts = |host_name: &str, ip_addr: &str| {
        let mut body = with("hostName", json!(host_name));
        body["instance"]["ipAddr"] = json!(ip_addr);
        body
    };
    for (body, wanted) in [
        (with("hostName", Value::Null), "instance.hostName is required"),
        (with("ipAddr", json!("")), "instance.ipAddr must not be empty"),
        (with_hosts("a/b", "c d"), "instance.hostName cannot be the host of a URL"),
        (with("app", Value::Null), "instance.app is required"),
        (with("app", json!("PAY")), "instance.app is `PAY`, but the path names `orders`"),
        (with("dataCenterInfo", Value::Null), "instance.dataCenterInfo is required"),
        (with("status", json!("READY")), "instance.status must be one of DOWN, OUT_OF_SERVICE"),
        (with("port", json!({"$": 70_000})), "instance.port.$ must be a whole number from 0 to 65535"),
        (with("port", json!({"@enabled": "perhaps"})), "instance.port.@enabled must be true or false"),
        (with("leaseInfo", json!({"durationInSecs": 1.5})), "durationInSecs must be a whole number from 1 to 86400"),
        (with("leaseInfo", json!({"durationInSecs": "86401"})), "durationInSecs must be a whole number"),
        (with("metadata", json!({"": "x"})), "instance.metadata. key must not be empty"),
        (json!({}), "instance is required"),
        (json!([]), "must be an object, is a list"),
    ] {
        let refused = node.post("/eureka/apps/orders", &body).await;
        assert_eq!((refused.status, refused.header("content-type")), (400, "text/plain; charset=utf-8"), "{body}");
        assert!(refused.body.as_str().is_some_and(|text| text.contains(wanted)), "{wanted}: {refused:?}");
    }
    let send = async |content_type: &str, body: String| {
        let request = node.request(Method::POST, "/eureka/apps/ORDERS").header("content-type", content_type);
        answer(request.body(body)).await.status
    };
    assert_eq!(send("application/xml", orders().to_string()).await, 204, "only the text counts");
    assert_eq!(send("text/plain", orders().to_string()).await, 204);
    assert_eq!(send("application/json", "{".to_owned()).await, 400);
    assert_eq!(send("application/json", String::new()).await, 400);
    assert_eq!(send("application/json", " ".repeat(65_537)).await, 413);
}

#[tokio::test]
async fn eureka_members_may_be_strings_or_missing() {
    let node = Node::start().await;
    let minimal = json!({"instance": {"app": "Pay", "hostName": "pay.example", "ipAddr": "10.0.0.6",
        "dataCenterInfo": {"name": "MyOwn"}}});
    node.eureka_register(&minimal).await;
    // The host name contains the name of the application.
    let native = node.get("/api/services/pay.example").await.body;
    assert_eq!((&native["name"], &native["url"]), (&json!("pay"), &json!("http://pay.example:7001")));
    assert_eq!((&native["ttl_ms"], &native["status"]), (&json!(90_000), &json!("active")));

    let texts = json!({"port": {"$": "80", "@enabled": false}, "securePort": {"$": "9443", "@enabled": "True"},
        "metadata": {"@class": "java.util.Collections$EmptyMap", "size": 8, "none": null}, "nonsense": [1],
        "leaseInfo": {"renewalIntervalInSecs": "5", "durationInSecs": "15"}, "countryId": "1", "status": ""});
    node.eureka_register(&instance("PAY", "10.0.0.9", texts)).await;
    let native = node.get("/api/services/10.0.0.9:pay").await.body;
    assert_eq!((&native["url"], &native["ttl_ms"]), (&json!("https://10.0.0.9:9443"), &json!(15_000)), "{native}");
    assert_eq!(native["metadata"], json!({"size": 8}));
    let shown = node.eureka(Method::GET, "/apps/PAY/10.0.0.9").await.body;
    assert_eq!(shown["instance"]["port"], json!({"$": 80, "@enabled": "false"}));
    assert_eq!(shown["instance"]["securePort"], json!({"$": 9_443, "@enabled": "true"}));
    assert_eq!(shown["instance"]["metadata"], json!({"size": "8"}));

    // A URL cannot have the numeric names of some containers.
    node.eureka_register(&instance("PAY", "pay-2", json!({"hostName": "123456789012", "port": 8_080}))).await;
    assert_eq!(node.get("/api/services/pay-2").await.body["url"], "http://10.0.0.9:8080");
    let shown = node.eureka(Method::GET, "/apps/PAY/pay-2").await.body;
    assert_eq!(shown["instance"]["hostName"], "123456789012");
}

#[tokio::test]
async fn eureka_id_is_unique_only_within_its_application() {
    let node = Node::start().await;
    for (app, id, registry_id) in [
        ("WEB", "host-7", "host-7:web"),
        ("PAY", "host-7", "host-7:pay"),
        // Both names are part of this ID, so the second application gets a longer one.
        ("HOST", "host-web", "host-web"),
        ("WEB", "host-web", "host-web:web"),
    ] {
        for _ in 0..2 {
            node.eureka_register(&instance(app, id, json!({}))).await;
            let native = node.get(&format!("/api/services/{registry_id}")).await;
            assert_eq!(native.body["name"], app.to_lowercase(), "{registry_id}: {native:?}");
            let shown = node.eureka(Method::GET, &format!("/apps/{app}/{id}")).await.body;
            assert_eq!((&shown["instance"]["instanceId"], &shown["instance"]["app"]), (&json!(id), &json!(app)));
        }
    }
    assert_eq!(node.get("/api/services").await.body["total_count"], 4);
    let either = node.eureka(Method::GET, "/instances/host-7").await.body;
    assert_eq!(either["instance"]["instanceId"], "host-7");
    assert_eq!(node.eureka(Method::GET, "/instances/host-8").await.status, 404);
    assert_eq!(node.eureka(Method::DELETE, "/apps/PAY/host-7").await.status, 200);
    assert_eq!(node.eureka(Method::GET, "/apps/WEB/host-7").await.status, 200);

    // The client's registration stays where it is, although the shorter ID has become free.
    assert_eq!(node.eureka(Method::DELETE, "/apps/HOST/host-web").await.status, 200);
    node.eureka_register(&instance("WEB", "host-web", json!({"status": "DOWN"}))).await;
    assert_eq!(node.get("/api/services/host-web").await.status, 404);
    assert_eq!(node.get("/api/services/host-web:web").await.body["status"], "error");
}

#[tokio::test]
async fn eureka_status_comes_with_the_registration() {
    let node = Node::start().await;
    for (status, native) in [
        ("STARTING", "maintenance"),
        ("UP", "active"),
        ("DOWN", "error"),
        ("OUT_OF_SERVICE", "maintenance"),
        ("UNKNOWN", "maintenance"),
        ("UP", "active"),
    ] {
        let mut body = orders();
        body["instance"]["status"] = status.into();
        node.eureka_register(&body).await;
        assert_eq!(node.get("/api/services/10.0.0.5:orders:8080").await.body["status"], native, "{status}");
        let shown = node.eureka(Method::GET, "/apps/ORDERS").await.body;
        assert_eq!(shown["application"]["instance"][0]["status"], status);
    }
    node.post("/api/services/10.0.0.5:orders:8080/heartbeat", &json!({"status": "degraded"})).await;
    let shown = node.eureka(Method::GET, "/instances/10.0.0.5:orders:8080").await.body;
    assert_eq!(shown["instance"]["status"], "UP");
}

#[tokio::test]
async fn eureka_lease_is_read_as_by_the_original() {
    let node = Node::start().await;
    for (seconds, ttl_ms) in [(json!(0), 90_000), (json!(30.0), 30_000), (json!(-1), 90_000), (json!("45.0"), 45_000)]
    {
        let lease = json!({"durationInSecs": seconds, "renewalIntervalInSecs": seconds});
        node.eureka_register(&instance("PAY", "pay-1", json!({"leaseInfo": lease, "port": {"$": 80.0}}))).await;
        assert_eq!(node.get("/api/services/pay-1").await.body["ttl_ms"], ttl_ms, "{seconds}");
    }
}

#[tokio::test]
async fn eureka_url_has_the_secure_port_and_a_usable_host() {
    let node = Node::start().await;
    for (host, is_plain, is_secure, url) in [
        ("pay.example", true, true, "https://pay.example:8443"),
        ("pay.example", false, false, "http://pay.example:8080"),
        ("0.0.0.0", false, true, "https://10.0.0.9:8443"),
        ("pay..example", true, false, "http://10.0.0.9:8080"),
    ] {
        let members = json!({"hostName": host, "port": {"$": 8080, "@enabled": is_plain},
            "securePort": {"$": 8443, "@enabled": is_secure}});
        node.eureka_register(&instance("PAY", "pay-1", members)).await;
        assert_eq!(node.get("/api/services/pay-1").await.body["url"], url);
    }
}

#[tokio::test]
async fn eureka_registration_may_be_xml() {
    let node = Node::start().await;
    let send = async |body: &str| answer(node.request(Method::POST, "/eureka/apps/PAY").body(body.to_owned())).await;
    let written = r#"<?xml version="1.0" encoding="UTF-8"?>
        <instance xmlns="urn:example"> <!-- by a script -->
          <instanceId>pay-1</instanceId> <app> PAY </app> <hostName>pay.example</hostName> <ipAddr>10.0.0.6</ipAddr>
          <status>STARTING</status> <port>80</port> <securePort enabled="true">8443</securePort> <leaseInfo/>
          <dataCenterInfo class="a.B"><name>MyOwn</name></dataCenterInfo> <homePageUrl/>
          <metadata class="java.util.HashMap">
            <rule> a &amp; &#xe4;<![CDATA[<b>]]></rule> <size>007</size> <metadata/>
          </metadata>
        </instance>"#;
    let mut body = format!("\u{feff}{written}");
    // The second body is the node's own XML.
    for _ in 0..2 {
        let registered = send(&body).await;
        assert_eq!(registered.status, 204, "{registered:?}");
        let native = node.get("/api/services/pay-1").await.body;
        assert_eq!((&native["url"], &native["status"]), (&json!("https://pay.example:8443"), &json!("maintenance")));
        assert_eq!(
            native["metadata"],
            json!({"rule": " a & ä<b>", "size": "007", "metadata": "", "rollcall-starting": "true"})
        );
        body = node.get("/eureka/apps/PAY/pay-1").await.body.as_str().expect("XML").to_owned();
        assert_eq!(node.eureka(Method::DELETE, "/apps/PAY/pay-1").await.status, 200);
    }
    for (body, wanted) in [
        ("<instance/>", "instance.hostName is required"),
        ("<application/>", "instance is required"),
        ("<instance><app></instance>", "not valid XML at byte"),
        ("<instance>", "one complete element"),
        ("<instance/><instance/>", "one complete element"),
        ("<instance>&nbsp;</instance>", "nbsp"),
        ("<!DOCTYPE instance><instance/>", "DOCTYPE"),
        (&"<a>".repeat(20_000), "more than 100 levels"),
    ] {
        let refused = send(body).await;
        assert_eq!(refused.status, 400, "{wanted}");
        assert!(refused.body.as_str().is_some_and(|text| text.contains(wanted)), "{wanted}: {refused:?}");
    }
}

#[tokio::test]
async fn eureka_metadata_is_merged() {
    let node = Node::start().await;
    let path = "/apps/ORDERS/10.0.0.5:orders:8080";
    assert_eq!(node.eureka(Method::PUT, &format!("{path}/metadata?k=v")).await.status, 404);
    node.eureka_register(&orders()).await;
    for query in ["k=v&k2=v%202&types=x", "k2=3&k2=4&@class=java.lang.String", ""] {
        assert_eq!(node.eureka(Method::PUT, &format!("{path}/metadata?{query}")).await.status, 200, "{query}");
    }
    let shown = node.eureka(Method::GET, path).await.body;
    let merged = json!({"zone": "a", "version": "2.0.1", "capabilities": "pay", "k": "v", "k2": "3", "types": "x"});
    assert_eq!(shown["instance"]["metadata"], merged);
    for query in ["=v", "allowed_requesters=eve", "k=other&allowed%5Frequesters="] {
        assert_eq!(node.eureka(Method::PUT, &format!("{path}/metadata?{query}")).await.status, 400, "{query}");
    }
    assert_eq!(node.eureka(Method::GET, path).await.body["instance"]["metadata"], merged);
    // The data of a new registration replaces all of it.
    let mut changed = orders();
    changed["instance"]["lastDirtyTimestamp"] = json!("1797741483141");
    node.eureka_register(&changed).await;
    let shown = node.eureka(Method::GET, path).await.body;
    assert_eq!(shown["instance"]["metadata"], orders()["instance"]["metadata"]);
}

#[tokio::test]
async fn eureka_client_needs_only_the_role_agent() {
    let (node, admin) = start_with_auth().await;
    let agent = make_token(&node, &admin, json!({"role": "agent", "tenant": "acme"})).await;
    let other = make_token(&node, &admin, json!({"role": "agent", "tenant": "acme"})).await;
    let reader = make_token(&node, &admin, json!({"role": "reader", "tenant": "acme"})).await;
    let send = async |method: Method, path: &str, token: &str| {
        let request = node.request(method.clone(), &format!("/eureka{path}")).header("accept", "application/json");
        answer(with_orders(&method, request).basic_auth("any", Some(token))).await
    };
    let path = "/apps/ORDERS/10.0.0.5:orders:8080";
    let missing = node.post("/eureka/apps/ORDERS", &orders()).await;
    assert_eq!((missing.status, missing.header("content-type")), (401, "text/plain; charset=utf-8"));
    assert_eq!(send(Method::POST, "/apps/ORDERS", "wrong").await.status, 401);
    assert_eq!(send(Method::POST, "/apps/ORDERS", &reader).await.status, 403);
    assert_eq!(send(Method::POST, "/apps/ORDERS", &agent).await.status, 204);
    assert_eq!(send(Method::PUT, path, &agent).await.status, 200);
    for token in [&agent, &other, &reader] {
        let seen = send(Method::GET, "/apps", token).await.body;
        assert_eq!(seen["applications"]["apps__hashcode"], "UP_1_", "clients see each other's instances");
    }
    assert_eq!(send(Method::PUT, &format!("{path}/status?value=OUT_OF_SERVICE"), &other).await.status, 403);
    assert_eq!(send(Method::PUT, &format!("{path}/status?value=OUT_OF_SERVICE"), &agent).await.status, 200);
    assert_eq!(send(Method::DELETE, &format!("{path}/status"), &agent).await.status, 200);
    assert_eq!(send(Method::DELETE, path, &agent).await.status, 200);
    let bearer = node.request(Method::GET, "/ns/acme/eureka/apps").bearer_auth(&agent);
    assert_eq!(answer(bearer).await.status, 200);
}

#[tokio::test]
async fn instance_at_amazon_without_an_id_has_that_of_its_machine() {
    let node = Node::start().await;
    let metadata = json!({"instance-id": "i-0abc"});
    for (given_id, data_center, id) in [
        ("", json!({"name": "Amazon", "metadata": metadata}), "i-0abc"),
        ("", json!({"@class": "com.netflix.appinfo.AmazonInfo", "metadata": metadata}), "i-0abc"),
        ("own", json!({"name": "Amazon", "metadata": metadata}), "own"),
        ("", json!({"name": "Amazon", "metadata": {"instance-id": ""}}), "10.0.0.9"),
        ("", json!({"name": "MyOwn", "metadata": metadata}), "10.0.0.9"),
    ] {
        node.eureka_register(&instance("WEB", given_id, json!({"dataCenterInfo": data_center}))).await;
        for method in [Method::PUT, Method::DELETE] {
            assert_eq!(node.eureka(method, &format!("/apps/WEB/{id}")).await.status, 200, "{data_center}");
        }
    }
}

#[tokio::test]
async fn application_in_capitals_is_neither_the_host_nor_the_spelling_of_the_service() {
    let (node, admin) = start_with_auth().await;
    let as_kratos = |name: &str| instance("ORDERS", "orders-1", json!({"hostName": name, "vipAddress": name}));
    let scoped = json!({"role": "agent", "tenant": "default", "exact_services": ["ORDERS"]});
    let scoped = make_token(&node, &admin, scoped).await;
    for (token, sent, name, url) in [
        (&scoped, "ORDERS", "ORDERS", "http://10.0.0.9:7001"),
        (&admin, "ORDERS", "orders", "http://10.0.0.9:7001"),
        (&admin, "Orders", "Orders", "http://Orders:7001"),
    ] {
        assert_eq!(post(&node, token, "/eureka/apps/ORDERS", &as_kratos(sent)).await.status, 204);
        let native = get(&node, token, "/api/services/orders-1").await.body;
        assert_eq!((&native["name"], &native["url"]), (&json!(name), &json!(url)));
        let shown = get(&node, token, "/eureka/vips/ORDERS").await.body.to_string();
        assert!(shown.contains(&format!("<hostName>{sent}<")) && shown.contains(&format!("<vipAddress>{sent}<")));
    }
}
