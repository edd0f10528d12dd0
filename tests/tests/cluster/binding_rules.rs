//! The manual's binding rules, run as the page has them, with tokens of mock issuers.

use std::path::Path;

use reqwest::Method;
use rollcall_tests::{Api, Cluster, KeyServer, SigningKey, clean_command, rollcall};
use serde_json::{Value, json};

const PAGE: &str = include_str!("../../../docs/operate/binding-rules.md");
const ISS: &str = "https://issuer.invalid";

/// A node with one issuer, and the strict tenant `shop`.
struct Site {
    cluster: Cluster,
    key: SigningKey,
    _server: KeyServer,
}

impl Site {
    async fn start(issuer: &str) -> Self {
        let key = SigningKey::new("key");
        let server = KeyServer::start(&[&key]).await;
        let cluster = Cluster::start_with_auth_in(&std::env::temp_dir(), 1, &[], false).await;
        let issuer = format!("issuer set {issuer} --url {ISS} --jwks-url {}", server.url);
        let site = Self { cluster, key, _server: server };
        site.run(&issuer).await;
        site.run("tenant create shop").await;
        site
    }

    /// Returns all output. A shell reads the quotes.
    async fn run(&self, arguments: &str) -> String {
        let mut command = tokio::process::Command::from(clean_command(Path::new("sh")));
        command.args(["-c", &format!("\"$0\" {arguments}")]).arg(rollcall().get_program());
        command.env("ROLLCALL_ENDPOINTS", self.cluster.nodes[0].client_address());
        let output = command.env("ROLLCALL_TOKEN", self.cluster.token()).output().await.expect("a shell");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{arguments}: {text}");
        text
    }

    async fn set_rule_of_page(&self, name: &str) {
        let page = PAGE.replace("\\\n", "");
        let mut commands = page.lines().filter_map(|line| line.strip_prefix("rollcall "));
        let rule = commands.find(|line| line.starts_with(&format!("binding-rule set {name} ")));
        assert_eq!(self.run(rule.expect("the page has the rule")).await, format!("rule {name} was set\n"));
    }

    fn caller(&self, mut claims: Value) -> Api {
        claims["iss"] = ISS.into();
        self.cluster.nodes[0].api.clone().with_token(&self.key.sign(claims))
    }
}

async fn register(caller: &Api, name: &str) -> u16 {
    caller.post("/api/services/register", &json!({"name": name, "url": "http://127.0.0.1:1"})).await.status
}

#[tokio::test]
async fn rule_for_github_actions_admits_only_pushes_to_one_branch_of_one_repository() {
    let site = Site::start("github").await;
    site.set_rule_of_page("deploy-cart").await;
    let job = json!({"aud": "https://rollcall.example.org", "sub": "repo:acme/cart:ref:refs/heads/main",
        "repository": "acme/cart", "repository_id": "123456789", "ref": "refs/heads/main", "event_name": "push"});
    assert_eq!(register(&site.caller(job.clone()), "cart").await, 201);
    assert_eq!(register(&site.caller(job.clone()), "payments").await, 403);
    for (claim, value) in [
        ("repository_id", "1234567890"),
        ("ref", "refs/heads/main-2"),
        ("ref", "refs/pull/7/merge"),
        ("event_name", "pull_request_target"),
        ("aud", "https://github.com/acme"),
    ] {
        let mut other = job.clone();
        other[claim] = value.into();
        assert_eq!(register(&site.caller(other), "cart").await, 401, "{claim} {value}");
    }
}

#[tokio::test]
async fn rule_for_an_agent_in_kubernetes_gives_its_card_and_skills_to_no_other_account() {
    let site = Site::start("k8s").await;
    site.set_rule_of_page("workloads").await;
    site.set_rule_of_page("agent-weather").await;
    for (namespace, account, name, skill, status) in [
        ("shop", "cart", "Weather Agent", "forecast", 403),
        ("shop", "cart", "cart", "forecast", 403),
        ("lab", "weather-agent", "Weather Agent", "forecast", 403),
        ("shop", "weather-agent", "Payments", "forecast", 403),
        ("shop", "weather-agent", "Weather Agent", "refund", 403),
        ("shop", "weather-agent", "Weather Agent", "forecast", 201),
        ("shop", "weather-agent", "weather-agent", "weather.warn", 201),
        ("shop", "cart", "cart", "cart", 201),
    ] {
        let pod = site
            .caller(json!({"aud": ["rollcall"], "sub": format!("system:serviceaccount:{namespace}:{account}"),
            "kubernetes.io": {"namespace": namespace, "serviceaccount": {"name": account}}}));
        let card = json!({"name": name, "url": format!("http://127.0.0.1:1/{skill}"), "skills": [{"id": skill}]});
        let answer = pod.post("/a2a/agents", &card).await;
        assert_eq!(answer.status, status, "{account} in {namespace}, {card}: {}", answer.body);
    }
}

#[tokio::test]
async fn audience_is_read_only_from_the_claim_that_the_rule_names() {
    let site = Site::start("cognito").await;
    site.run(
        "binding-rule set a --issuer cognito --audience CLIENT_ID --match sub=s --bind-tenant shop --role reader",
    )
    .await;
    let token =
        |claim: &str, value: &str| site.caller(json!({"sub": "s", claim: value, "scope": "a rollcall/write"}));
    assert_eq!(register(&token("client_id", "CLIENT_ID"), "billing").await, 401);
    site.run("binding-rule remove a").await;
    site.set_rule_of_page("30-billing").await;
    assert_eq!(register(&token("client_id", "CLIENT_ID"), "billing").await, 201);
    for (claim, value) in [("aud", "CLIENT_ID"), ("client_id", "other"), ("client_id", "other CLIENT_ID")] {
        let answer = token(claim, value).get("/api/whoami").await;
        assert!(answer.status == 401 && answer.body.to_string().contains("claim `client_id`"), "{}", answer.body);
    }
    assert!(site.run("binding-rule list").await.contains("client_id=CLIENT_ID"));

    // A node notices a change of only the claim.
    let admin = &site.cluster.nodes[0].api;
    let mut rule = admin.get("/api/binding-rules").await.ok()["rules"]["30-billing"].take();
    rule["audience_claim"] = "azp".into();
    admin.send(admin.request(Method::PUT, "/api/binding-rules/30-billing").json(&rule)).await.unwrap().ok();
    assert_eq!(register(&token("client_id", "CLIENT_ID"), "billing").await, 401);
}

#[tokio::test]
async fn only_scope_and_scp_match_by_their_words() {
    let site = Site::start("sso").await;
    let rule = "binding-rule set r --issuer sso --audience a --bind-tenant shop --role agent";
    for (condition, mut claims, status) in [
        ("scope=write:services", json!({"scope": "read:services write:services"}), 200),
        ("/scp=write", json!({"scp": " write  read"}), 200),
        ("scp=write", json!({"scp": ["read", "write"]}), 200),
        ("scope=read write", json!({"scope": "read write"}), 200),
        ("scope=write", json!({"scope": "rewrite writer"}), 401),
        ("scope=write", json!({"scope": "no\twrite no\u{a0}write no,write"}), 401),
        ("scp=write", json!({"scp": ["no write"]}), 401),
        ("groups=admins", json!({"groups": "not admins"}), 401),
        ("/app/scope=write", json!({"app": {"scope": "no write"}}), 401),
    ] {
        site.run(&format!("{rule} --match '{condition}'")).await;
        (claims["aud"], claims["sub"]) = ("a".into(), "s".into());
        assert_eq!(site.caller(claims.clone()).get("/api/whoami").await.status, status, "{condition} {claims}");
    }
    site.run(&[rule, "--match 'scope=own:${name}' --service '${name}'"].join(" ")).await;
    let caller = site.caller(json!({"aud": "a", "sub": "s", "scope": "own:cart openid own:pay"}));
    assert_eq!(caller.get("/api/whoami").await.ok()["exact_services"], json!(["cart", "pay"]));

    site.run(&format!("{rule} --match 'scope=read write'")).await;
    site.run("binding-rule set a --issuer sso --audience a --bind-tenant shop --role reader --match scope=read")
        .await;
    for (scope, role) in [("read write", "agent"), ("read other", "reader")] {
        let caller = site.caller(json!({"aud": "a", "sub": "s", "scope": scope}));
        assert_eq!(caller.get("/api/whoami").await.ok()["role"], role, "{scope}");
    }
}
