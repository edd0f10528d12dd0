//! DNS on its own port, as resolvers and proxies use it.

use domain::base::iana::{Class, OptRcode, Rtype};
use rollcall_registry::TenantId;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::dns_client::{
    Response, by_tcp, by_udp, parse, query, query_with_edns, question, send_udp, settings, start,
};
use crate::node::Node;

async fn register_all(node: &Node, instances: impl IntoIterator<Item = Value>) {
    for instance in instances {
        let answer = node.register(instance).await;
        assert_eq!(answer.status, 201, "{answer:?}");
    }
}

/// An instance with this URL.
fn instance(id: &str, name: &str, url: &str) -> Value {
    json!({ "id": id, "name": name, "url": url })
}

#[tokio::test]
async fn dns_finds_a_service_by_name() {
    let (node, dns) = start().await;
    let with_weight = |id, url, weight: u32| json!({ "id": id, "name": "web", "url": url, "weight": weight });
    let instances = [
        with_weight("a", "http://10.0.1.7:8080", 3),
        with_weight("b", "http://10.0.1.8:8080", 1),
        with_weight("c", "https://[fd00::7]", 1),
        // This instance has no network address.
        with_weight("d", "soorma:d", 1),
    ];
    register_all(&node, instances).await;

    let addresses = by_udp(dns, "web.service.rollcall.internal", Rtype::A).await;
    assert!(addresses.code == OptRcode::NOERROR && addresses.is_authoritative, "{addresses:?}");
    assert_eq!(addresses.answers, ["A 10.0.1.7", "A 10.0.1.8"]);
    assert_eq!(addresses.ttls_s, [5, 5]);
    assert_eq!(by_udp(dns, "web.service.rollcall.internal", Rtype::AAAA).await.answers, ["AAAA fd00::7"]);

    for services in [
        by_tcp(dns, "_web._tcp.service.rollcall.internal", Rtype::SRV).await,
        by_udp(dns, "web.service.rollcall.internal", Rtype::SRV).await,
    ] {
        let expected = [
            "SRV 1 256 443 fd000000000000000000000000000007-443.addr.rollcall.internal",
            "SRV 1 256 8080 0a000108-8080.addr.rollcall.internal",
            "SRV 1 768 8080 0a000107-8080.addr.rollcall.internal",
        ];
        assert_eq!(services.answers, expected);
        let targets = [
            "0a000107-8080.addr.rollcall.internal A 10.0.1.7",
            "0a000108-8080.addr.rollcall.internal A 10.0.1.8",
            "fd000000000000000000000000000007-443.addr.rollcall.internal AAAA fd00::7",
        ];
        assert_eq!(services.additional, targets);
    }
    assert_eq!(by_udp(dns, "0a000107-8080.addr.rollcall.internal", Rtype::A).await.answers, ["A 10.0.1.7"]);
    node.stop().await.expect("the node stops cleanly");
}

#[tokio::test]
async fn dns_folds_names_tags_and_capabilities() {
    let (node, dns) = start().await;
    let weather = |id: &str, name: &str, tag: &str| {
        let url = format!("http://10.0.0.{id}");
        json!({ "id": id, "name": name, "url": url, "tags": [tag], "capabilities": ["Get_Weather"] })
    };
    let instances =
        [weather("1", "Weather Agent", "Blue"), weather("2", "weather_agent", "blue"), weather("3", "other", "red")];
    register_all(&node, instances).await;

    for (name, expected) in [
        ("weather-agent.service", &["A 10.0.0.1", "A 10.0.0.2"][..]),
        ("Weather_Agent.service", &["A 10.0.0.1", "A 10.0.0.2"]),
        ("_weather-agent._tcp.service", &["A 10.0.0.1", "A 10.0.0.2"]),
        ("blue.weather-agent.service", &["A 10.0.0.1", "A 10.0.0.2"]),
        ("_weather-agent._BLUE.service", &["A 10.0.0.1", "A 10.0.0.2"]),
        ("red.weather-agent.service", &[]),
        ("get-weather.capability", &["A 10.0.0.1", "A 10.0.0.2", "A 10.0.0.3"]),
        ("_get-weather._tcp.capability", &["A 10.0.0.1", "A 10.0.0.2", "A 10.0.0.3"]),
    ] {
        let found = by_udp(dns, &format!("{name}.rollcall.internal"), Rtype::A).await;
        assert_eq!(found.answers, expected, "{name}");
    }
}

/// Resolvers mix upper and lower case, and refuse an answer to another question.
#[tokio::test]
async fn dns_repeats_the_question_letter_by_letter() {
    let (node, dns) = start().await;
    register_all(&node, [instance("a", "web", "http://10.0.1.7")]).await;
    let found = by_udp(dns, "wEb.SErviCe.Rollcall.iNternal", Rtype::A).await;
    assert_eq!((&*found.question, found.answers), ("wEb.SErviCe.Rollcall.iNternal", vec!["A 10.0.1.7".to_owned()]));
}

#[tokio::test]
async fn dns_returns_what_pick_chooses_from() {
    let (node, dns) = start().await;
    register_all(&node, ["1", "2"].map(|id| instance(id, "web", &format!("http://10.0.0.{id}")))).await;
    let found = async || by_udp(dns, "web.service.rollcall.internal", Rtype::A).await;
    let report = async |id: &str, status: &str| {
        let answer = node.post(&format!("/api/services/{id}/heartbeat"), &json!({ "status": status })).await;
        assert_eq!(answer.status, 200, "{answer:?}");
    };
    report("1", "degraded").await;
    assert_eq!(found().await.answers, ["A 10.0.0.2"], "a degraded instance is only a fallback");
    report("2", "maintenance").await;
    assert_eq!(found().await.answers, ["A 10.0.0.1"]);
    report("1", "maintenance").await;
    assert!(found().await.is_no_name());
}

#[tokio::test]
async fn dns_names_contain_the_tenant() {
    let mut settings = settings();
    settings.protocols.dns.dns_tenants = Some(vec![TenantId::parse("Red").expect("a tenant")]);
    let node = Node::start_with(settings).await;
    let dns = node.dns.expect("the node has a DNS port");
    for (tenant, ip) in [("default", "10.0.0.1"), ("blue", "10.0.0.2"), ("Red", "10.0.0.3")] {
        let body = instance("a", "web", &format!("http://{ip}"));
        let request = node.request(reqwest::Method::POST, "/api/services/register").header("X-Tenant-ID", tenant);
        assert_eq!(crate::node::answer(request.json(&body)).await.status, 201);
    }
    for (name, expected) in [
        ("web.service", Some("A 10.0.0.1")),
        ("web.service.default.ns", Some("A 10.0.0.1")),
        ("web.service.Blue.ns", Some("A 10.0.0.2")),
        ("_web._tcp.service.blue.ns", Some("A 10.0.0.2")),
        ("web.service.red.ns", Some("A 10.0.0.3")),
        ("web.service.none.ns", None),
    ] {
        let found = by_udp(dns, &format!("{name}.rollcall.internal"), Rtype::A).await;
        assert_eq!(found.answers.first().map(String::as_str), expected, "{name}: {found:?}");
        assert!(expected.is_some() || found.is_no_name(), "{found:?}");
    }
}

#[tokio::test]
async fn dns_answers_alike_in_each_domain() {
    let mut settings = settings();
    let domains = ["rollcall.internal", "dc1.example"].map(|name| name.parse().expect("a name"));
    settings.protocols.dns.dns_domains = Some(domains.to_vec());
    let node = Node::start_with(settings).await;
    let dns = node.dns.expect("the node has a DNS port");
    register_all(&node, [instance("a", "web", "http://10.0.1.7:80")]).await;
    let found = by_udp(dns, "_web._tcp.service.dc1.example", Rtype::SRV).await;
    assert_eq!(found.answers, ["SRV 1 256 80 0a000107-80.addr.dc1.example"]);
    assert_eq!(found.additional, ["0a000107-80.addr.dc1.example A 10.0.1.7"]);
    assert_eq!(by_udp(dns, "web.service.rollcall.internal", Rtype::A).await.answers, ["A 10.0.1.7"]);
}

#[tokio::test]
async fn dns_any_returns_ipv6_if_there_is_no_ipv4() {
    let (node, dns) = start().await;
    register_all(&node, [instance("a", "six", "http://[fd00::7]"), instance("b", "both", "http://[fd00::8]")]).await;
    register_all(&node, [instance("c", "both", "http://10.0.0.1")]).await;
    let any = async |name: &str| by_udp(dns, &format!("{name}.service.rollcall.internal"), Rtype::ANY).await.answers;
    assert_eq!(any("six").await, ["AAAA fd00::7"]);
    assert_eq!(any("both").await, ["A 10.0.0.1"]);
    assert!(by_udp(dns, "six.service.rollcall.internal", Rtype::A).await.is_no_data());
}

#[tokio::test]
async fn dns_shows_host_names_only_without_addresses() {
    let (node, dns) = start().await;
    let instances = [
        instance("a", "named", "http://web-1.example:81"),
        instance("b", "mixed", "http://web-2.example:82"),
        instance("c", "mixed", "http://10.0.0.1:83"),
        instance("d", "mixed", "grpc://10.0.0.2"),
    ];
    register_all(&node, instances).await;
    for record_type in [Rtype::A, Rtype::AAAA, Rtype::ANY] {
        let found = by_udp(dns, "named.service.rollcall.internal", record_type).await;
        assert_eq!(found.answers, ["CNAME web-1.example"], "{record_type}");
    }
    let found = by_udp(dns, "mixed.service.rollcall.internal", Rtype::A).await;
    assert_eq!(found.answers, ["A 10.0.0.1", "A 10.0.0.2"]);
    let services = by_udp(dns, "mixed.service.rollcall.internal", Rtype::SRV).await;
    let expected = ["SRV 1 256 82 web-2.example", "SRV 1 256 83 0a000001-83.addr.rollcall.internal"];
    assert_eq!(services.answers, expected, "without a port there is no SRV record");
    assert_eq!(services.additional, ["0a000001-83.addr.rollcall.internal A 10.0.0.1"]);
}

#[tokio::test]
async fn dns_keeps_names_without_records_apart() {
    let (node, dns) = start().await;
    register_all(&node, [instance("a", "web", "http://10.0.1.7"), instance("b", "events", "soorma:b")]).await;
    let ask = async |name: &str, record_type| by_udp(dns, &format!("{name}rollcall.internal"), record_type).await;
    for name in ["none.service.", "events.service.", "nowhere.", "_web._none.service.", "none.capability."] {
        let found = ask(name, Rtype::A).await;
        assert!(found.is_no_name() && found.is_authoritative, "{name}: {found:?}");
    }
    for (name, record_type) in [
        ("web.service.", Rtype::AAAA),
        ("web.service.", Rtype::TXT),
        ("service.", Rtype::A),
        ("_tcp.service.", Rtype::A),
        ("capability.", Rtype::A),
        ("blue.ns.", Rtype::A),
        ("0a000107-80.addr.", Rtype::AAAA),
    ] {
        let found = ask(name, record_type).await;
        assert!(found.is_no_data() && found.is_authoritative, "{name} {record_type}: {found:?}");
    }
    let authority = ask("", Rtype::SOA).await;
    let expected = "SOA ns.rollcall.internal hostmaster.rollcall.internal 1 3600 600 86400 1";
    assert_eq!((&authority.answers[..], &authority.ttls_s[..]), (&[expected.to_owned()][..], &[1][..]));
    let server = ask("", Rtype::NS).await;
    assert_eq!(server.answers, ["NS ns.rollcall.internal"]);
    assert_eq!(server.additional, ["ns.rollcall.internal A 127.0.0.1"]);
    assert_eq!(ask("ns.", Rtype::A).await.answers, ["A 127.0.0.1"]);
}

#[tokio::test]
async fn dns_errors_name_their_reason() {
    let (_node, dns) = start().await;
    let ask = async |message: Vec<u8>| {
        let Response { code, reason, answers, .. } = parse(&send_udp(dns, &message).await);
        assert!(answers.is_empty());
        (code, reason)
    };
    let known = "web.service.rollcall.internal";
    let outside = query_with_edns("example.org", Rtype::A, 1_232);
    assert_eq!(ask(outside).await, (OptRcode::REFUSED, Some(20)));
    assert_eq!(ask(query("example.org", Rtype::A)).await, (OptRcode::REFUSED, None), "only EDNS has reasons");
    assert_eq!(ask(query_with_edns(known, Rtype::AXFR, 1_232)).await, (OptRcode::REFUSED, Some(21)));
    assert_eq!(ask(question(known, Rtype::A, Class::CH).finish()).await.0, OptRcode::REFUSED);

    let mut two = question(known, Rtype::A, Class::IN);
    two.push((domain::base::Name::<Vec<u8>>::vec_from_str(known).expect("a name"), Rtype::A)).expect("there is room");
    assert_eq!(ask(two.finish()).await.0, OptRcode::FORMERR);
    let mut update = question(known, Rtype::SOA, Class::IN);
    update.header_mut().set_opcode(domain::base::iana::Opcode::UPDATE);
    assert_eq!(ask(update.finish()).await.0, OptRcode::NOTIMP);
    let mut later = query_with_edns(known, Rtype::A, 1_232);
    // The version is before the flags and the length at the end.
    let version = later.len() - 5;
    later[version] = 1;
    assert_eq!(ask(later).await.0, OptRcode::BADVERS);
}

/// After NXDOMAIN, a proxy would drop all its backends.
#[tokio::test]
async fn dns_refuses_before_the_node_has_state() {
    let dir = tempfile::tempdir().expect("a directory");
    let member = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let mut settings = settings();
    (settings.bootstrap, settings.join) = (None, Some(vec![member.local_addr().expect("its address").to_string()]));
    let node = Node::spawn(dir.path(), settings).await;
    let dns = node.dns.expect("the node has a DNS port");
    for name in ["web.service.", "nowhere.", "service.", ""] {
        let found = by_udp(dns, &format!("{name}rollcall.internal"), Rtype::A).await;
        assert_eq!((found.code, found.reason), (OptRcode::REFUSED, Some(14)), "{name}");
    }
}

#[tokio::test]
async fn dns_with_auth_finds_only_configured_tenants() {
    let mut settings = settings();
    settings.auth = Some(true);
    settings.protocols.dns.dns_tenants = Some(vec![TenantId::parse("Open").expect("a tenant")]);
    let mut node = Node::start_with(settings).await;
    let (dns, admin) = (node.dns.expect("the node has a DNS port"), node.admin_token().await);
    for tenant in ["Open", "default"] {
        crate::auth::create_tenant(&node, &admin, json!({ "name": tenant })).await;
        for (n, visibility) in ["public", "internal", "restricted", "private"].iter().enumerate() {
            let url = format!("http://10.0.1.{n}");
            let body = json!({ "id": visibility, "name": "web", "url": url, "visibility": visibility });
            let request = node.request(reqwest::Method::POST, "/api/services/register").bearer_auth(&admin);
            let answer = crate::node::answer(request.header("X-Tenant-ID", tenant).json(&body)).await;
            assert_eq!(answer.status, 201, "{answer:?}");
        }
    }
    let found = by_udp(dns, "web.service.open.ns.rollcall.internal", Rtype::A).await;
    assert_eq!(found.answers, ["A 10.0.1.0", "A 10.0.1.1"], "public and internal instances");
    for name in ["web.service.", "web.service.default.ns.", "web.service.none.ns.", "none.ns.", "_http._tcp."] {
        let found = by_udp(dns, &format!("{name}rollcall.internal"), Rtype::A).await;
        assert_eq!((found.code, found.reason), (OptRcode::REFUSED, Some(18)), "{name}");
    }
}

/// Otherwise a cache could return an expired instance.
#[tokio::test]
async fn dns_ttl_ends_before_the_first_lease() {
    let (node, dns) = start().await;
    let with_ttl = |id, ttl_ms: u32| json!({ "id": id, "name": "web", "url": "http://10.0.1.7", "ttl_ms": ttl_ms });
    register_all(&node, [with_ttl("a", 3_000), with_ttl("b", 60_000)]).await;
    let response = by_udp(dns, "web.service.rollcall.internal", Rtype::A).await;
    assert!(response.ttls_s.len() == 1 && response.ttls_s[0] < 3, "{response:?}");
    node.until("the instance is gone", async || {
        by_udp(dns, "web.service.rollcall.internal", Rtype::A).await.ttls_s == [5]
    })
    .await;
}

#[tokio::test]
async fn weight_0_has_no_address_beside_others() {
    let ((node, dns), name) = (start().await, "web.service.rollcall.internal");
    let web = |id, url, weight: u32| json!({ "id": id, "name": "web", "url": url, "weight": weight });
    register_all(&node, [web("a", "http://10.0.1.7", 0), web("b", "http://[fd00::7]", 0), web("c", "soorma:c", 1)])
        .await;
    assert_eq!(by_udp(dns, name, Rtype::A).await.answers, ["A 10.0.1.7"]);
    register_all(&node, [web("d", "http://10.0.1.8", 1)]).await;
    assert_eq!(by_udp(dns, name, Rtype::A).await.answers, ["A 10.0.1.8"]);
    let other_family = by_udp(dns, name, Rtype::AAAA).await;
    assert!(other_family.code == OptRcode::NOERROR && other_family.answers.is_empty(), "{other_family:?}");
    assert_eq!(by_tcp(dns, name, Rtype::SRV).await.answers.len(), 3);
}
