//! Issuers and binding rules: callers that log in with an identity from outside the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use reqwest::{Identity, Method};
use rollcall_server::Settings;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::auth::{ask, assert_refused, get, make_token, post, start_with_auth, start_with_auth_and};
use crate::node::{Answer, Node, answer};
use crate::tls::{certificates, trusting};

const ISS: &str = "https://issuer.invalid";
const REGISTER: &str = "/api/services/register";

struct Signer(EncodingKey, Algorithm);

impl Signer {
    fn new() -> Self {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        Self(EncodingKey::from_ec_der(&pair.serialize_der()), Algorithm::ES256)
    }

    fn rsa(algorithm: Algorithm) -> Self {
        let pem = include_bytes!("../../../node/src/access/testdata/private.pem");
        Self(EncodingKey::from_rsa_pem(pem).expect("a key"), algorithm)
    }

    fn set(&self) -> Value {
        json!({"keys": [Jwk::from_encoding_key(&self.0, self.1).expect("a public key")]})
    }

    fn issuer(&self) -> Value {
        json!({"url": ISS, "jwks": self.set().to_string()})
    }

    /// As Kubernetes makes it for the account `cart` in `shop`.
    fn token(&self, more: Value) -> String {
        let exp = jsonwebtoken::get_current_timestamp() + 3_600;
        let claims = json!({"iss": ISS, "aud": ["rollcall"], "exp": exp, "sub": "system:serviceaccount:shop:cart"});
        let claims = merged(merged(claims, account("shop", json!("cart"))), more);
        jsonwebtoken::encode(&Header::new(self.1), &claims, &self.0).expect("a token")
    }
}

fn merged(mut base: Value, more: Value) -> Value {
    let Value::Object(more) = more else { panic!("not an object") };
    base.as_object_mut().expect("an object").extend(more);
    base
}

fn account(namespace: &str, name: Value) -> Value {
    let mut claims = json!({"kubernetes.io": {"namespace": namespace}});
    claims["kubernetes.io"]["serviceaccount"]["name"] = name;
    claims
}

fn rule(more: Value) -> Value {
    let rule = json!({"issuer": "k8s", "audience": "rollcall", "tenant": "${/kubernetes.io/namespace}",
        "role": "agent", "services": ["${/kubernetes.io/serviceaccount/name}"]});
    merged(rule, more)
}

fn issuer_and_audience() -> Settings {
    Settings { jwt_issuer: Some(ISS.into()), jwt_audience: Some("rollcall".into()), ..Settings::default() }
}

fn service(name: &str) -> Value {
    json!({"id": name, "name": name, "url": "http://127.0.0.1:1", "ttl_ms": 600_000})
}

async fn put(node: &Node, token: &str, path: &str, body: Value) -> Answer {
    answer(node.request(Method::PUT, &format!("/api/{path}")).bearer_auth(token).json(&body)).await
}

async fn set(node: &Node, admin: &str, path: &str, body: Value) {
    assert_eq!(put(node, admin, path, body).await.body, json!({"changed": true}), "{path}");
}

#[track_caller]
fn assert_unknown(answer: &Answer, reason: &str) {
    assert!(answer.status == 401 && answer.body["detail"].to_string().contains(reason), "{reason}: {answer:?}");
}

#[tokio::test]
async fn one_rule_confines_each_account_and_no_claim_widens_it() {
    let (dir, signer) = (tempfile::tempdir().unwrap(), Signer::new());
    let settings = || Settings { auth: Some(true), ..Node::founder() };
    let mut node = Node::serve(dir.path(), settings()).await;
    let admin = node.admin_token().await;
    set(&node, &admin, "issuers/k8s", signer.issuer()).await;
    set(&node, &admin, "binding-rules/workloads", rule(json!({}))).await;
    for (name, status) in [("cart", 201), ("cart-2", 403), ("payments", 403)] {
        assert_eq!(post(&node, &signer.token(json!({})), REGISTER, &service(name)).await.status, status, "{name}");
    }
    node.stop().await.unwrap();
    let node = Node::serve(dir.path(), settings()).await;
    let rotated = signer.token(json!({"jti": "2"}));
    assert_eq!(post(&node, &rotated, "/api/services/cart/heartbeat", &json!({})).await.status, 200);
    assert_eq!(get(&node, &rotated, "/api/whoami").await.body["tenant"], "shop");

    let many = (0..17).map(|n| n.to_string()).collect::<Value>();
    let names = [json!("*"), json!("c*"), json!(""), json!([]), json!({}), json!(null), json!("x".repeat(129)), many];
    let mut cases = names.map(|name| (account("shop", name), "/kubernetes.io/serviceaccount/name")).to_vec();
    cases.extend(["*", " * ", "", "a b"].map(|tenant| (account(tenant, json!("cart")), "/kubernetes.io/namespace")));
    cases.extend(["iss", "aud", "sub", "exp"].map(|claim| (json!({claim: null}), claim)));
    cases.extend([(json!({"aud": "other"}), "aud"), (json!({"exp": 1}), "exp")]);
    for (claims, claim) in cases {
        assert_unknown(&get(&node, &signer.token(claims), "/api/whoami").await, &format!("claim `{claim}`"));
    }
    let by_public_key =
        Signer(EncodingKey::from_secret(signer.set().to_string().as_bytes()).unwrap(), Algorithm::HS256);
    for (other, reason) in
        [(Signer::new(), "signature"), (Signer::rsa(Algorithm::RS512), "RS512"), (by_public_key, "HS256")]
    {
        assert_unknown(&get(&node, &other.token(json!({})), "/api/whoami").await, reason);
    }

    let teams = rule(json!({"match": {"/realm/roles": "team-${team}"}, "services": ["${team}-*"]}));
    set(&node, &admin, "binding-rules/teams", teams).await;
    let member = signer.token(json!({"realm": {"roles": ["team-a", "c", "team-b"]}}));
    for (name, status) in [("a-1", 201), ("b-1", 201), ("c-1", 403), ("cart", 403)] {
        assert_eq!(post(&node, &member, REGISTER, &service(name)).await.status, status, "{name}");
    }
    assert_eq!(post(&node, &rotated, REGISTER, &service("cart")).await.status, 200);
}

#[tokio::test]
async fn issuers_share_no_identity_and_a_removal_ends_logins_and_streams() {
    let (node, admin) = start_with_auth().await;
    let signers = [("a", Signer::new()), ("b", Signer::rsa(Algorithm::PS256))];
    for (name, signer) in &signers {
        set(&node, &admin, &format!("issuers/{name}"), signer.issuer()).await;
        set(&node, &admin, &format!("binding-rules/{name}"), rule(json!({"issuer": name, "services": ["*"]}))).await;
    }
    let [a, b] = signers.map(|(_, signer)| signer.token(json!({})));
    let private =
        merged(service("cart"), json!({"visibility": "private", "owner": "system:serviceaccount:shop:cart"}));
    assert_eq!(post(&node, &a, REGISTER, &private).await.status, 201);
    assert_eq!(post(&node, &b, REGISTER, &private).await.status, 403);
    assert_eq!(get(&node, &b, "/api/services/cart").await.status, 404);
    for (token, path, reason) in [(&a, "/api/binding-rules/a", "`aud`"), (&b, "/api/issuers/b", "PS256")] {
        let events = node.request(Method::GET, "/api/services/watch").bearer_auth(token).send().await.unwrap();
        assert_eq!(events.status(), 200);
        assert_eq!(ask(&node, &admin, Method::DELETE, path).await.body["changed"], true);
        events.text().await.expect("the stream ends");
        assert_unknown(&get(&node, token, "/api/services").await, reason);
    }
    assert_eq!(get(&node, &admin, "/api/binding-rules").await.body, json!({"rules": {}}));
}

type Documents = Arc<Mutex<BTreeMap<&'static str, Value>>>;

/// Serves documents by path, to requests that have exactly this token.
async fn key_server(token: Option<&'static str>) -> (String, Documents) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let (url, documents) = (format!("http://{}", listener.local_addr().expect("an address")), Documents::default());
    let served = documents.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut head).await.is_ok_and(|bytes| bytes > 2) {}
            let sent = head.lines().find_map(|line| line.strip_prefix("authorization: Bearer "));
            let found = head.split(' ').nth(1).and_then(|path| served.lock().get(path).map(Value::to_string));
            let (status, body) = found.filter(|_| sent == token).map_or((403, String::new()), |body| (200, body));
            drop(
                stream.write_all(format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}").as_bytes()).await,
            );
        }
    });
    (url, documents)
}

#[tokio::test]
async fn discovery_follows_rotating_keys_and_the_token_stays_with_its_server() {
    let (node, admin) = start_with_auth().await;
    let ((url, own), (other_url, other)) = (key_server(Some("s3cret")).await, key_server(None).await);
    let announce = |path: &str| {
        let document = json!({"issuer": ISS, "jwks_uri": format!("{other_url}{path}")});
        own.lock().insert("/.well-known/openid-configuration", document);
    };
    let (old, new) = (Signer::rsa(Algorithm::RS256), Signer::new());
    announce("/openid/v1/jwks");
    own.lock().insert("/openid/v1/jwks", old.set());
    let issuer = json!({"url": ISS, "discovery_url": url, "token": "s3cret"});
    for (fault, warning) in [(json!({"token": null}), "403"), (json!({"url": "other"}), ISS)] {
        let stored = put(&node, &admin, "issuers/k8s", merged(issuer.clone(), fault)).await;
        assert!(stored.body["warning"].to_string().contains(warning), "{stored:?}");
    }
    set(&node, &admin, "issuers/k8s", issuer).await;
    set(&node, &admin, "binding-rules/workloads", rule(json!({}))).await;
    let listed = get(&node, &admin, "/api/issuers").await;
    assert_eq!(listed.body, json!({"issuers": {"k8s": {"url": ISS, "discovery_url": url}}}));
    let [before, after] = [&old, &new].map(|signer| signer.token(json!({})));
    node.until("the key works", async || get(&node, &before, "/api/whoami").await.status == 200).await;
    other.lock().insert("/keys", new.set());
    announce("/keys");
    node.until("the new key works", async || get(&node, &after, "/api/whoami").await.status == 200).await;
    assert_unknown(&get(&node, &before, "/api/whoami").await, "RS256");
}

#[tokio::test]
async fn discovery_keeps_the_query_of_its_url() {
    let ((node, admin), (url, documents)) = (start_with_auth().await, key_server(None).await);
    let document = json!({"issuer": ISS, "jwks_uri": format!("{url}/keys?appid=x/")});
    documents.lock().insert("/t/.well-known/openid-configuration?appid=x/", document);
    documents.lock().insert("/keys?appid=x/", Signer::new().set());
    for path in ["/t/.well-known/openid-configuration", "/t/", "/t"] {
        set(&node, &admin, "issuers/i", json!({"url": ISS, "discovery_url": format!("{url}{path}?appid=x/")})).await;
    }
}

#[tokio::test]
async fn key_verifies_the_algorithms_of_its_type_unless_use_or_alg_forbid_it() {
    use Algorithm::{ES384, PS384, PS512, RS384, RS512};
    let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
    let p384 = Signer(EncodingKey::from_ec_der(&pair.serialize_der()), ES384);
    let pem = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&pem, pair.public_key_pem()).unwrap();
    let settings = Settings { jwt_public_key_file: Some(pem.path().into()), ..issuer_and_audience() };
    let (node, admin) = start_with_auth_and(settings).await;
    assert_eq!(get(&node, &p384.token(json!({"tenant_id": "shop"})), "/api/whoami").await.status, 200);

    set(&node, &admin, "issuers/k8s", Signer::new().issuer()).await;
    set(&node, &admin, "binding-rules/workloads", rule(json!({}))).await;
    for signer in [RS384, RS512, PS384, PS512].map(Signer::rsa).into_iter().chain([p384]) {
        for (members, status) in [
            (json!({}), 200),
            (json!({"use": "jwt-svid", "alg": null}), 200),
            (json!({"use": "x509-svid"}), 401),
            (json!({"use": "enc"}), 401),
            (json!({"alg": "RS256"}), 401),
            (json!({"alg": "ES256"}), 401),
        ] {
            let keys =
                [merged(signer.set()["keys"][0].take(), members.clone()), Signer::new().set()["keys"][0].take()];
            set(&node, &admin, "issuers/k8s", json!({"url": ISS, "jwks": json!({"keys": keys}).to_string()})).await;
            let answer = get(&node, &signer.token(json!({})), "/api/whoami").await;
            assert_eq!(answer.status, status, "{:?} {members}", signer.1);
        }
    }
}

#[tokio::test]
async fn only_an_unlimited_administrator_manages_rules_and_faults_are_named() {
    let (node, admin) = start_with_auth().await;
    let issuer = Signer::new().issuer();
    set(&node, &admin, "issuers/k8s", issuer.clone()).await;
    for limit in [
        json!({"tenant": "shop"}),
        json!({"role": "operator"}),
        json!({"services": ["a"]}),
        json!({"verbs": ["administer"]}),
    ] {
        let token = make_token(&node, &admin, merged(json!({"role": "admin", "tenant": "*"}), limit)).await;
        for (path, body) in [("issuers", issuer.clone()), ("binding-rules", rule(json!({})))] {
            assert_refused(&put(&node, &token, &format!("{path}/k8s"), body).await, 403, "forbidden");
            assert_refused(&ask(&node, &token, Method::DELETE, &format!("/api/{path}/k8s")).await, 403, "forbidden");
            assert_refused(&get(&node, &token, &format!("/api/{path}")).await, 403, "forbidden");
        }
    }
    for (field, value) in [
        ("issuer", json!(null)),
        ("issuer", json!("unknown")),
        ("audience", json!(null)),
        ("audience", json!("")),
        ("audience_claim", json!("")),
        ("audience_claim", json!("/a~b")),
        ("tenant", json!("${open")),
        ("tenant", json!("a*")),
        ("role", json!("${role}")),
        ("services", json!(["${sub}*"])),
        ("services", json!(["a*b"])),
        ("match", json!({"/a~b": "x"})),
    ] {
        assert_eq!(put(&node, &admin, "binding-rules/r", rule(json!({field: value}))).await.faults(), [field]);
    }
    for (field, value) in [("url", "http://issuer.invalid"), ("jwks", "{}"), ("ca_pem", "text"), ("token", "a\nb")] {
        let faulty = merged(json!({"url": ISS}), json!({field: value}));
        assert_eq!(put(&node, &admin, "issuers/i", faulty).await.faults(), [field]);
    }
    assert_eq!(put(&node, &admin, "issuers/a:b", issuer).await.faults(), ["name"]);
}

#[tokio::test]
async fn rule_is_refused_unless_it_has_a_condition_or_admits_all_on_purpose() {
    let ((node, admin), signer) = (start_with_auth().await, Signer::new());
    set(&node, &admin, "issuers/k8s", signer.issuer()).await;
    let for_tokens = |conditions: Value| rule(json!({"tenant": "*", "role": "admin", "match": conditions}));
    let for_certificates =
        |conditions: Value| json!({"certificate": true, "tenant": "shop", "role": "agent", "match": conditions});
    for (refused, step) in [
        (for_tokens(json!({})), "--match 'sub=*'"),
        (for_tokens(json!({"iss": ISS, "/aud": "rollcall", "ref": "${ref}", "email": "*"})), "--match 'sub=*'"),
        (for_tokens(json!({"repository": "*/*"})), "--match 'sub=*'"),
        (for_tokens(json!({"repository": "${owner}/${name}"})), "--match 'sub=*'"),
        (rule(json!({"tenant": "${environment}"})), "--match 'sub=*'"),
        (for_certificates(json!({})), "--match 'name=*'"),
    ] {
        let answer = put(&node, &admin, "binding-rules/r", refused.clone()).await;
        assert!(answer.status == 400 && answer.body.to_string().contains(step), "{refused}: {answer:?}");
    }
    assert_eq!(get(&node, &admin, "/api/binding-rules").await.body, json!({"rules": {}}));
    for accepted in [
        for_certificates(json!({"name": "*"})),
        for_tokens(json!({"repository": "${owner}/cart"})),
        for_tokens(json!({"sub": "*"})),
    ] {
        set(&node, &admin, "binding-rules/r", accepted).await;
    }
    assert_eq!(get(&node, &signer.token(json!({"sub": "repo:any/x"})), "/api/whoami").await.body["role"], "admin");
}

#[tokio::test]
async fn jwt_settings_take_pointers_and_do_not_undo_a_rule() {
    let signer = Signer::new();
    let settings = || Settings { jwt_jwks: Some(signer.set().to_string()), ..issuer_and_audience() };
    let (jwt_tenant_claim, jwt_role_claim) = (Some("/kubernetes.io/namespace".into()), Some("/realm/roles".into()));
    let (node, admin) = start_with_auth_and(Settings { jwt_tenant_claim, jwt_role_claim, ..settings() }).await;
    set(&node, &admin, "issuers/k8s", signer.issuer()).await;
    let token = signer.token(json!({"realm": {"roles": ["x", "operator"]}, "tenant_id": "*"}));
    let rights = get(&node, &token, "/api/whoami").await.body;
    assert_eq!((&rights["tenant"], &rights["role"]), (&json!("shop"), &json!("operator")));
    let of_all = signer.token(account("*", json!("cart")));
    assert_unknown(&get(&node, &of_all, "/api/whoami").await, "/kubernetes.io/namespace");
    set(&node, &admin, "binding-rules/r", rule(json!({"match": {"sub": "other"}}))).await;
    assert_unknown(&get(&node, &token, "/api/whoami").await, "claim `sub` does not match");

    let (node, _) = start_with_auth_and(Settings { jwt_tenant: Some("lab".into()), ..settings() }).await;
    assert_eq!(get(&node, &token, "/api/whoami").await.body["tenant"], "lab");
}

#[tokio::test]
async fn certificate_logs_in_by_its_name_or_spiffe_id() {
    let dir = tempfile::tempdir().unwrap();
    let (made, ca_file) = (certificates(&dir.path().join("tls")), dir.path().join("workloads.pem"));
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    std::fs::write(&ca_file, authority.pem()).unwrap();
    let client = |name: &str, uris: &[&str]| {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        params.subject_alt_names = uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap())).collect();
        let pem = [params.signed_by(&key, &authority).unwrap().pem(), key.serialize_pem()].concat();
        trusting(&made.client_ca).identity(Identity::from_pem(pem.as_bytes()).unwrap()).build().unwrap()
    };
    let settings = Settings {
        auth: Some(true),
        tls_cert: Some(made.nodes[0].tls_cert.clone()),
        tls_key: Some(made.nodes[0].tls_key.clone()),
        tls_client_ca: Some(ca_file),
        ..Node::founder()
    };
    let cart = "spiffe://example.org/ns/shop/sa/cart";
    let mut node = Node::spawn_with_client(&dir.path().join("data"), settings, "https", client("x", &[cart])).await;
    let admin = node.admin_token().await;
    node.until("the node becomes ready", async || node.get("/readyz").await.status == 200).await;
    assert_refused(&node.get("/api/whoami").await, 401, "token_missing");
    for (claim, pattern) in
        [("spiffe_id", "spiffe://example.org/ns/${ns}/sa/${sa}"), ("common_name", "${sa}.${ns}.svc")]
    {
        let rule = json!({"certificate": true, "match": {claim: pattern}, "tenant": "${ns}", "role": "agent",
            "services": ["${sa}"]});
        set(&node, &admin, &format!("binding-rules/{claim}"), rule).await;
    }
    assert_eq!(node.get("/api/whoami").await.body["principal"], format!("cert:{cart}"));
    assert_eq!(node.register(service("cart")).await.status, 201);
    assert_eq!(node.register(service("cart-2")).await.status, 403);
    assert_refused(&get(&node, "wrong", "/api/whoami").await, 401, "token_invalid");
    let whoami = |client: reqwest::Client| answer(client.get(format!("{}/api/whoami", node.base)));
    assert_eq!(whoami(client("web.lab.svc", &[])).await.body["tenant"], "lab");
    assert_unknown(&whoami(client("*.lab.svc", &[])).await, "`common_name`");
    assert_unknown(&whoami(client(cart, &[])).await, "no name");
    for uris in [&["spiffe://example.com/ns/shop/sa/cart"][..], &[cart, "spiffe://example.org/other"]] {
        assert_unknown(&whoami(client("x", uris)).await, "`spiffe_id`");
    }
    let events = node.request(Method::GET, "/api/services/watch").send().await.unwrap();
    assert_eq!(events.status(), 200);
    assert_eq!(ask(&node, &admin, Method::DELETE, "/api/binding-rules/spiffe_id").await.status, 200);
    events.text().await.expect("the stream ends");
    assert_eq!(node.get("/api/whoami").await.status, 401);
}
