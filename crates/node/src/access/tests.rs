//! Which JSON Web Tokens a node accepts. The tests create tokens as an issuer does.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode, get_current_timestamp};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use rollcall_registry::{AccessRole, PrincipalId, Reach, Scopes, TenantId};

use super::*;
use crate::secret::Secret;

const SECRET: &str = "dev-identity-signing-key";
const PRIVATE_PEM: &str = include_str!("testdata/private.pem");
const PUBLIC_PEM: &str = include_str!("testdata/public.pem");
const MODULUS: &str = include_str!("testdata/modulus.txt");

fn by_secret() -> JwtConfig {
    JwtConfig { secret: Some(Secret::from(SECRET.to_owned())), ..JwtConfig::default() }
}

fn key_set() -> Value {
    json!({ "keys": [
        { "kty": "EC", "crv": "P-256", "x": "AA", "y": "AA", "kid": "other" },
        { "kty": "RSA", "use": "sig", "alg": "RS256", "kid": "k1", "n": MODULUS.trim(), "e": "AQAB" },
        { "kty": "RSA", "use": "enc", "kid": "enc", "n": MODULUS.trim(), "e": "AQAB" },
    ] })
}

fn claims(more: Value) -> Value {
    let mut claims = json!({ "exp": get_current_timestamp() + 60, "platform_tenant_id": "acme", "sub": "agent-1" });
    for (name, value) in more.as_object().into_iter().flatten() {
        claims[name] = value.clone();
    }
    claims
}

fn hs256(claims: &Value) -> String {
    encode(&Header::new(Algorithm::HS256), claims, &EncodingKey::from_secret(SECRET.as_bytes()).unwrap()).unwrap()
}

fn rs256(claims: &Value, kid: Option<&str>) -> String {
    let header = Header { kid: kid.map(str::to_owned), ..Header::new(Algorithm::RS256) };
    encode(&header, claims, &EncodingKey::from_rsa_pem(PRIVATE_PEM.as_bytes()).unwrap()).unwrap()
}

fn headers(token: &str, more: &[(&'static str, &'static str)]) -> HeaderMap {
    let mut headers: HeaderMap =
        more.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value))).collect();
    headers.insert(header::AUTHORIZATION, HeaderValue::try_from(format!("Bearer {token}")).unwrap());
    headers
}

/// Checks the bearer token as the gate does if no binding rule is for it.
async fn verify(verifier: &Verifier, headers: &HeaderMap) -> Result<Principal, Error> {
    let token = bearer(headers).expect("the request has a token");
    verifier.verify(&jwt::Jwt::parse(&token).map_err(refusal)?, headers).await.map_err(refusal)
}

async fn principal(config: &JwtConfig, headers: &HeaderMap) -> Result<Principal, String> {
    verify(&Verifier::new(config).unwrap(), headers).await.map_err(|error| {
        assert!(matches!(error, Error::Unauthenticated { .. }), "{error:?}");
        // The reason follows the colon.
        error.to_string().split(':').next().unwrap().to_owned()
    })
}

async fn tenant(config: &JwtConfig, token: &str) -> Result<String, String> {
    principal(config, &headers(token, &[])).await.map(|principal| principal.reach.to_string())
}

fn invalid() -> Result<String, String> {
    Err("Invalid JWT".to_owned())
}

#[tokio::test]
async fn jwt_proves_its_principal() {
    let more = json!({ "principal_type": "planner", "roles": ["a", "b"], "tenant_id": "acme-eu" });
    let claims = claims(more);
    let found = principal(&by_secret(), &headers(&hs256(&claims), &[])).await.unwrap();
    assert_eq!(
        found,
        Principal {
            id: PrincipalId::parse("jwt:agent-1").unwrap(),
            reach: Reach::Tenant(TenantId::parse("acme-eu").unwrap()),
            role: AccessRole::Agent,
            scopes: Scopes::default(),
            subject: Some("agent-1".to_owned()),
            kind: Some(PrincipalKind::Planner),
            roles: vec!["a".to_owned(), "b".to_owned()],
            rule: None,
            credential: Credential::Jwt { expires_at_s: claims["exp"].as_u64().unwrap() },
        }
    );
}

async fn role(config: &JwtConfig, more: Value) -> AccessRole {
    principal(config, &headers(&hs256(&claims(more)), &[])).await.unwrap().role
}

#[tokio::test]
async fn jwt_role_comes_from_role_claim_or_principal_type() {
    let config = by_secret();
    assert_eq!(role(&config, json!({})).await, AccessRole::Reader);
    for (kind, expected) in [
        ("user", AccessRole::Reader),
        ("tool", AccessRole::Agent),
        ("service", AccessRole::Agent),
        ("admin", AccessRole::Operator),
    ] {
        assert_eq!(role(&config, json!({ "principal_type": kind })).await, expected, "{kind}");
    }
    // Only an explicit role of Rollcall makes an administrator.
    assert_eq!(role(&config, json!({ "roles": ["admin"] })).await, AccessRole::Reader);
    assert_eq!(role(&config, json!({ "principal_type": "user", "role": "admin" })).await, AccessRole::Admin);
    assert_eq!(role(&config, json!({ "role": ["x", "operator", "agent"] })).await, AccessRole::Operator);
    let configured =
        JwtConfig { role_claim: Some("groups".to_owned()), role_default: Some(AccessRole::Agent), ..by_secret() };
    assert_eq!(role(&configured, json!({ "role": "admin" })).await, AccessRole::Agent);
    for other_role in [json!("root"), json!(["x"]), json!(7)] {
        assert_eq!(role(&config, json!({ "role": other_role })).await, AccessRole::Reader);
        assert_eq!(
            role(&configured, json!({ "groups": other_role })).await,
            AccessRole::Reader,
            "the lowest role, not the default"
        );
    }
    assert_eq!(role(&configured, json!({ "groups": ["admin"] })).await, AccessRole::Admin);
}

#[tokio::test]
async fn jwt_tenant_comes_from_configured_claim() {
    let token = |more| hs256(&claims(more));
    assert_eq!(tenant(&by_secret(), &token(json!({}))).await, Ok("acme".to_owned()));
    assert_eq!(tenant(&by_secret(), &token(json!({ "tenant_id": "*" }))).await, Ok("*".to_owned()));
    let configured = JwtConfig { tenant_claim: Some("org".to_owned()), ..by_secret() };
    assert_eq!(tenant(&configured, &token(json!({ "org": "umbrella" }))).await, Ok("umbrella".to_owned()));
    for more in [json!({}), json!({ "org": 7 }), json!({ "org": "" }), json!({ "org": "not a tenant" })] {
        assert_eq!(tenant(&configured, &token(more)).await, invalid());
    }
}

#[tokio::test]
async fn jwt_with_wrong_signature_is_refused() {
    let config = by_secret();
    let good = hs256(&claims(json!({})));
    let (head, signature) = good.rsplit_once('.').unwrap();
    let flipped: String = signature.chars().rev().collect();
    let other = encode(&Header::default(), &claims(json!({})), &EncodingKey::from_secret(b"another secret").unwrap())
        .unwrap();
    for token in [format!("{head}.{flipped}"), format!("{head}."), head.to_owned(), "x".to_owned(), other] {
        assert_eq!(tenant(&config, &token).await, invalid(), "{token}");
    }
    let none = "eyJhbGciOiJub25lIiwidHlwIjoiSldUIn0.eyJleHAiOjk5OTk5OTk5OTksInBsYXRmb3JtX3RlbmFudF9pZCI6ImFjbWUifQ.";
    assert_eq!(tenant(&config, none).await, invalid());
    let hs512 = encode(
        &Header::new(Algorithm::HS512),
        &claims(json!({})),
        &EncodingKey::from_secret(SECRET.as_bytes()).unwrap(),
    );
    assert_eq!(tenant(&config, &hs512.unwrap()).await, invalid());
}

#[tokio::test]
async fn expired_or_incomplete_jwt_is_refused() {
    let now = get_current_timestamp();
    for more in [
        json!({ "exp": now - 70 }),
        json!({ "exp": "tomorrow" }),
        json!({ "exp": null }),
        json!({ "nbf": now + 100 }),
        json!({ "nbf": "tomorrow" }),
        json!({ "platform_tenant_id": null }),
        json!({ "platform_tenant_id": " " }),
        json!({ "platform_tenant_id": 7 }),
        json!({ "tenant_id": "not a tenant" }),
        json!({ "principal_type": "wizard" }),
    ] {
        assert_eq!(tenant(&by_secret(), &hs256(&claims(more.clone()))).await, invalid(), "{more}");
    }
    // Critical extensions must not be ignored.
    let parts = [json!({"alg": "HS256", "typ": "JWT", "crit": ["b64"], "b64": false}), claims(json!({}))];
    let parts = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()));
    let signed = parts.join(".");
    let key = EncodingKey::from_secret(SECRET.as_bytes()).unwrap();
    let signature = jsonwebtoken::crypto::sign(signed.as_bytes(), &key, Algorithm::HS256).unwrap();
    assert_eq!(tenant(&by_secret(), &format!("{signed}.{signature}")).await, invalid());
    let mut without = claims(json!({}));
    without.as_object_mut().unwrap().remove("exp");
    assert_eq!(tenant(&by_secret(), &hs256(&without)).await, invalid());
}

#[tokio::test]
async fn jwt_lifetime_has_leeway_for_clock_differences() {
    let now = get_current_timestamp();
    for more in [
        json!({ "nbf": now as f64 + 0.5 }),
        json!({ "nbf": now + 30, "iat": now + 30 }),
        json!({ "exp": now - 30 }),
        json!({ "exp": now as f64 - 30.5 }),
    ] {
        assert_eq!(tenant(&by_secret(), &hs256(&claims(more.clone()))).await, Ok("acme".to_owned()), "{more}");
        let set = JwtConfig { jwks: Some(key_set().to_string()), ..JwtConfig::default() };
        assert_eq!(tenant(&set, &rs256(&claims(more.clone()), Some("k1"))).await, Ok("acme".to_owned()), "{more}");
    }
}

#[tokio::test]
async fn claims_of_unexpected_type_are_ignored() {
    let unexpected = [json!(42), json!(4.2), json!(true), json!([1]), json!({ "a": 1 })];
    let known = ["tenant_id", "service_tenant_id", "service_user_id", "user_id", "principal_id", "principal_type"];
    for claim in known.into_iter().chain(["roles", "role", "sub", "iss", "aud", "jti"]) {
        for value in &unexpected {
            let token = hs256(&claims(json!({ claim: value })));
            assert_eq!(tenant(&by_secret(), &token).await, Ok("acme".to_owned()), "{claim}: {value}");
        }
    }
    let found = async |more: Value| principal(&by_secret(), &headers(&hs256(&claims(more)), &[])).await.unwrap();
    assert_eq!(found(json!({ "user_id": 42 })).await.subject.as_deref(), Some("agent-1"));
    // Two users with numbers as names must not share an id.
    assert_eq!(found(json!({ "user_id": 42, "sub": null })).await.id, PrincipalId::parse("jwt:42").unwrap());
    assert_eq!(found(json!({ "roles": ["a", 7] })).await.roles, ["a"]);
}

#[tokio::test]
async fn public_key_does_not_verify_hs256() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key.pem");
    std::fs::write(&path, PUBLIC_PEM).unwrap();
    let config = JwtConfig { public_key_file: Some(path), ..JwtConfig::default() };
    assert_eq!(tenant(&config, &rs256(&claims(json!({})), None)).await, Ok("acme".to_owned()));
    // Signed with the public key as the secret.
    let forged = encode(
        &Header::new(Algorithm::HS256),
        &claims(json!({})),
        &EncodingKey::from_secret(PUBLIC_PEM.as_bytes()).unwrap(),
    );
    let unverifiable = Err("JWT validation not configured".to_owned());
    assert_eq!(tenant(&config, &forged.unwrap()).await, unverifiable);
    assert_eq!(tenant(&by_secret(), &rs256(&claims(json!({})), None)).await, unverifiable);
}

#[tokio::test]
async fn configured_issuer_and_audience_are_required() {
    let config = JwtConfig { issuer: Some("me".to_owned()), audience: Some("roll".to_owned()), ..by_secret() };
    let token = |more| hs256(&claims(more));
    assert_eq!(tenant(&config, &token(json!({ "iss": "me", "aud": ["x", "roll"] }))).await, Ok("acme".to_owned()));
    for more in [
        json!({ "iss": "me" }),
        json!({ "aud": "roll" }),
        json!({ "iss": "you", "aud": "roll" }),
        json!({ "iss": "me/", "aud": "roll" }),
        json!({ "iss": ["you", "me"], "aud": "roll" }),
    ] {
        assert_eq!(tenant(&config, &token(more.clone())).await, invalid(), "{more}");
    }
    assert_eq!(tenant(&by_secret(), &token(json!({ "iss": "you", "aud": "x" }))).await, Ok("acme".to_owned()));
}

#[tokio::test]
async fn headers_must_match_jwt() {
    let token = hs256(&claims(json!({ "service_tenant_id": "s" })));
    let with = |more: &[(&'static str, &'static str)]| headers(&token, more);
    assert!(principal(&by_secret(), &with(&[("x-service-tenant-id", "s"), ("x-user-id", "agent-1")])).await.is_ok());
    for (name, value) in [("x-service-tenant-id", "other"), ("x-user-id", "other")] {
        let error = principal(&by_secret(), &with(&[(name, value)])).await.unwrap_err();
        assert!(error.contains("contradicts the token"), "{error}");
    }
}

#[tokio::test]
async fn key_set_finds_keys_by_kid() {
    let config = JwtConfig { jwks: Some(key_set().to_string()), ..JwtConfig::default() };
    assert_eq!(tenant(&config, &rs256(&claims(json!({})), Some("k1"))).await, Ok("acme".to_owned()));
    // A token may omit the key's name, and a key without a name fits every token.
    assert_eq!(tenant(&config, &rs256(&claims(json!({})), None)).await, Ok("acme".to_owned()));
    let mut keys = key_set();
    let mut other = keys["keys"][1].clone();
    (other["kid"], other["n"]) = (json!("k0"), json!(MODULUS.trim().replacen('A', "B", 3)));
    keys["keys"].as_array_mut().unwrap().insert(0, other);
    let two = JwtConfig { jwks: Some(keys.to_string()), ..JwtConfig::default() };
    assert_eq!(tenant(&two, &rs256(&claims(json!({})), None)).await, Ok("acme".to_owned()));
    keys["keys"][2].as_object_mut().unwrap().remove("kid");
    let nameless = JwtConfig { jwks: Some(keys.to_string()), ..JwtConfig::default() };
    assert_eq!(tenant(&nameless, &rs256(&claims(json!({})), Some("k7"))).await, Ok("acme".to_owned()));
    for (operations, expected) in [(json!(["verify"]), Ok("acme".to_owned())), (json!(["wrapKey"]), invalid())] {
        let mut keys = key_set();
        let key = keys["keys"][1].clone();
        keys["keys"][1].as_object_mut().unwrap().remove("use");
        (keys["keys"][1]["key_ops"], keys["keys"][0]) = (operations, key);
        keys["keys"][0]["kid"] = json!("k0");
        let some = JwtConfig { jwks: Some(keys.to_string()), ..JwtConfig::default() };
        assert_eq!(tenant(&some, &rs256(&claims(json!({})), Some("k1"))).await, expected);
    }
    for kid in ["other", "enc", "unknown"] {
        assert_eq!(tenant(&config, &rs256(&claims(json!({})), Some(kid))).await, invalid(), "{kid}");
    }
}

/// A server whose key set changes.
struct Issuer {
    set: Arc<Mutex<Option<Value>>>,
    requests: Arc<AtomicUsize>,
    verifier: Verifier,
}

impl Issuer {
    /// With `None`, it accepts requests and never answers.
    async fn start(set: Option<Value>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/jwks.json", listener.local_addr().unwrap());
        let (set, requests) = (Arc::new(Mutex::new(set)), Arc::<AtomicUsize>::default());
        let (shown, counter) = (set.clone(), requests.clone());
        tokio::spawn(async move {
            let mut open_streams = Vec::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                counter.fetch_add(1, Ordering::Relaxed);
                drop(stream.read(&mut [0; 1024]).await);
                let Some(body) = shown.lock().as_ref().map(Value::to_string) else {
                    open_streams.push(stream);
                    continue;
                };
                let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n", body.len());
                drop(stream.write_all((head + &body).as_bytes()).await);
            }
        });
        let verifier = Verifier::new(&JwtConfig { jwks_url: Some(url), ..JwtConfig::default() }).unwrap();
        let remote = verifier.keys.remote().unwrap().clone();
        tokio::spawn(async move { remote.keep_fetching().await });
        Self { set, requests, verifier }
    }

    fn set_keys(&self, set: Value) {
        *self.set.lock() = Some(set);
    }

    /// The HTTP status for a token that was signed by the key of [`key_set`].
    async fn status(&self, kid: Option<&str>) -> u16 {
        let answer = verify(&self.verifier, &headers(&rs256(&claims(json!({})), kid), &[])).await;
        match answer {
            Ok(_) => 200,
            Err(Error::NotReady(_)) => 503,
            Err(_) => 401,
        }
    }
}

async fn advance_time(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn key_set_is_fetched_once_for_many_requests() {
    let issuer = Issuer::start(Some(key_set())).await;
    for _ in 0..20 {
        assert_eq!(issuer.status(Some("k1")).await, 200);
        assert_eq!(issuer.status(Some("made-up")).await, 401);
    }
    assert_eq!(issuer.requests.load(Ordering::Relaxed), 1, "invented names caused requests");
}

#[tokio::test]
async fn jwt_is_not_refused_while_key_set_is_unavailable() {
    let issuer = Issuer::start(Some(json!("no set"))).await;
    for _ in 0..2 {
        assert_eq!(issuer.status(Some("k1")).await, 503);
    }
}

#[tokio::test]
async fn cancelled_request_does_not_refuse_other_requests() {
    let issuer = Issuer::start(None).await;
    let is_requested = async {
        while issuer.requests.load(Ordering::Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        status = issuer.status(Some("k1")) => panic!("the issuer does not answer, but the node returned {status}"),
        () = is_requested => {}
    }
    assert_eq!(issuer.status(Some("k1")).await, 503);
    assert_eq!(issuer.requests.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn key_replaced_under_same_kid_is_fetched() {
    let nameless = |modulus: &str| json!({ "keys": [{ "kty": "RSA", "n": modulus, "e": "AQAB" }] });
    let issuer = Issuer::start(Some(nameless(&MODULUS.trim().replacen('A', "B", 3)))).await;
    for kid in [None, Some("k1")] {
        assert_eq!(issuer.status(kid).await, 401);
    }
    issuer.set_keys(nameless(MODULUS.trim()));
    assert_eq!(issuer.status(None).await, 401, "the node fetched the set a moment ago");
    advance_time(5).await;
    for kid in [None, Some("k1")] {
        assert_eq!(issuer.status(kid).await, 200);
    }
    assert_eq!(issuer.requests.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn keys_removed_by_issuer_become_invalid() {
    let issuer = Issuer::start(Some(key_set())).await;
    assert_eq!(issuer.status(Some("k1")).await, 200);
    for withdrawn in [json!({ "keys": [] }), json!({ "keys": [key_set()["keys"][0]] })] {
        issuer.set_keys(withdrawn);
        advance_time(301).await;
        let since = std::time::Instant::now();
        while issuer.verifier.keys.remote().unwrap().failure().is_none() {
            assert!(since.elapsed().as_secs() < 60, "the node fetches the keys again");
            tokio::task::yield_now().await;
        }
        assert_eq!(issuer.status(Some("k1")).await, 503);
        issuer.set_keys(key_set());
        advance_time(5).await;
        assert_eq!(issuer.status(Some("k1")).await, 200);
    }
}

#[test]
fn secrets_of_a_key_server_are_neither_stored_nor_logged() {
    let mut set = key_set();
    (set["keys"][0], set["keys"][1]["d"]) = (json!({ "kty": "oct", "k": "s3cret" }), json!("s3cret"));
    let stored = keys::public_part(&set.to_string());
    assert!(!stored.contains("s3cret") && keys::parse(&stored).unwrap().len() == 1, "{stored}");
    let server = key_server::KeyServer::at("https://me:s3cret@issuer.invalid/keys".to_owned()).unwrap();
    assert_eq!(server.shown_url(), "https://issuer.invalid/keys");
}

#[test]
fn jwt_config_faults_name_their_settings() {
    let keys = |config: JwtConfig| config.faults().into_iter().map(|(key, _)| key).collect::<Vec<_>>();
    assert_eq!(keys(JwtConfig::default()), [""; 0]);
    assert_eq!(keys(by_secret()), [""; 0]);
    assert_eq!(
        keys(JwtConfig { secret: Some(Secret::from("short".to_owned())), ..JwtConfig::default() }),
        ["jwt_secret"]
    );
    assert_eq!(keys(JwtConfig { issuer: Some("me".to_owned()), ..JwtConfig::default() }), ["jwt_issuer"]);
    assert_eq!(
        keys(JwtConfig { role_default: Some(AccessRole::Agent), ..JwtConfig::default() }),
        ["jwt_role_default"]
    );
    let named =
        || JwtConfig { issuer: Some("me".to_owned()), audience: Some("roll".to_owned()), ..JwtConfig::default() };
    let at = |url: &str| keys(JwtConfig { jwks_url: Some(url.to_owned()), ..named() });
    for url in ["ftp://x", "http://issuer.example/keys", "HTTP://10.0.0.1/keys", "http://localhost.example/keys"] {
        assert_eq!(at(url), ["jwt_jwks_url"], "{url}");
    }
    for url in
        ["https://issuer.example/keys", "http://127.0.0.1:1/keys", "http://localhost/keys", "http://[::1]/keys"]
    {
        assert_eq!(at(url), [""; 0], "{url}");
    }
    assert_eq!(keys(JwtConfig { jwks: Some("/no/such/file".to_owned()), ..named() }), ["jwt_jwks"]);
    assert_eq!(keys(JwtConfig { jwks: Some("{}".to_owned()), ..named() }), ["jwt_jwks"]);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("jwks.json");
    let messages = |text: &str| {
        std::fs::write(&file, text).unwrap();
        let faults = JwtConfig { jwks: Some(file.display().to_string()), ..named() }.faults();
        faults.into_iter().map(|(_, fault)| fault.replace(&*file.to_string_lossy(), "FILE")).collect::<Vec<_>>()
    };
    let mut set = key_set();
    set["keys"].as_array_mut().unwrap().truncate(2);
    assert_eq!(messages(&format!("\u{feff}{set}")), [""; 0]);
    set["keys"][1]["alg"] = "rs256".into();
    let expected = "parse the key set FILE: it has no RSA, P-256 or P-384 key for signatures: \
                    kty \"EC\", use null, alg null; kty \"RSA\", use \"sig\", alg \"rs256\"";
    assert_eq!(messages(&set.to_string()), [expected]);
    assert!(messages("{,}")[0].starts_with("parse the key set FILE: it is not JSON: "));
    let missing = JwtConfig { public_key_file: Some("/no/such/file".into()), ..JwtConfig::default() };
    assert_eq!(keys(missing), ["jwt_public_key_file"]);
}
