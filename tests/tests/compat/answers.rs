//! Compares the answers of a node with those of the release. An answer may contain more than before, but never less.

use reqwest::Method;
use reqwest::header::CONTENT_TYPE;
use rollcall_tests::{Answer, Api};
use serde_json::{Value, json};

use crate::breaks::with_jwt_claims;

/// The largest allowed difference between two values in milliseconds that depend on the time. A rule in
/// `expected.json` has the same number.
const DIFFERENCE_MS_MAX: i64 = 600_000;

/// The name of the card that describes the node itself, with the version of its program.
const OWN_CARD: &str = "localhost.rollcall/registry";

/// JSON fields for which the comparison has an exception, from `expected.json`. All other fields must be equal.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    /// Not compared.
    ignored: Vec<String>,
    may_grow: Vec<String>,
    /// Only the fields at the top level of the answer.
    may_grow_at_top: Vec<String>,
    /// May be null or have any value.
    any_value: Vec<String>,
    /// May differ by [`DIFFERENCE_MS_MAX`].
    times: Vec<String>,
    /// Must not get further fields.
    closed: Vec<String>,
}

impl Rules {
    pub(crate) fn new(expected: &Value) -> Self {
        let rules = expected["rules"].as_object().expect("rules");
        assert_eq!(rules.len(), 6, "an unknown rule");
        let names = |rule: &str| {
            let names = rules.get(rule).and_then(Value::as_array).unwrap_or_else(|| panic!("no rule `{rule}`"));
            names.iter().map(|name| name.as_str().expect("a name").to_owned()).collect()
        };
        Self {
            ignored: names("never compared"),
            may_grow: names("may only grow"),
            may_grow_at_top: names("may only grow in the answer itself"),
            any_value: names("null or not"),
            times: names(&format!("within {DIFFERENCE_MS_MAX} of it")),
            closed: names("nothing may be added"),
        }
    }

    /// For two new clusters that get the same requests. Their revisions must be equal. Their times and cursors
    /// differ, and so may the wording of errors.
    pub(crate) fn for_new_data(expected: &Value) -> Self {
        let mut rules = Self { may_grow_at_top: Vec::new(), ..Self::new(expected) };
        let free =
            ["registered_at", "status_since", "next_heartbeat_due", "next_cursor", "epoch", "detail", "message"];
        rules.any_value.extend(free.map(str::to_owned));
        rules
    }

    /// Lists the differences between the expected and the found value, each with its path.
    pub(crate) fn differences(&self, expected: &Value, found: &Value) -> Vec<String> {
        let mut differences = Vec::new();
        self.compare(expected, found, "", false, &mut differences);
        differences
    }

    fn compare(&self, expected: &Value, found: &Value, at: &str, is_closed: bool, differences: &mut Vec<String>) {
        match (expected, found) {
            (Value::Object(expected), Value::Object(found)) => {
                if let Some(more) = found.keys().find(|name| is_closed && !expected.contains_key(*name)) {
                    differences.push(format!("{at}.{more} is new"));
                }
                let is_own_card = expected.get("name").is_some_and(|name| name == OWN_CARD);
                for (name, expected) in expected.iter().filter(|(name, _)| !self.ignored.contains(name)) {
                    let at = if at.is_empty() { name.clone() } else { format!("{at}.{name}") };
                    match found.get(name) {
                        // Nodes of 0.6 and before gave every reader the token of an instance.
                        None if at == "auth.token" || at.ends_with(".auth.token") => {}
                        // Checks that are off no longer take an instance out, so there is nothing to count.
                        None if name == "taken_out" => {}
                        None => differences.push(format!("{at} is missing")),
                        Some(found) if is_own_card && name == "version" && found == env!("CARGO_PKG_VERSION") => {}
                        Some(found) if self.may_differ(&at, name, expected, found) => {}
                        Some(found) => {
                            let is_closed = is_closed || self.closed.contains(name);
                            self.compare(expected, found, &at, is_closed, differences);
                        }
                    }
                }
            }
            (Value::Array(expected), Value::Array(found)) if expected.len() == found.len() => {
                for (n, (expected, found)) in expected.iter().zip(found).enumerate() {
                    self.compare(expected, found, &format!("{at}.{n}"), is_closed, differences);
                }
            }
            // The file contains some numbers as text, because other languages would write them differently.
            (Value::String(expected), Value::Number(found)) if *expected == format!("number {found}") => {}
            _ if expected == found => {}
            _ => differences.push(format!("{at} is {found}, and was {expected}")),
        }
    }

    /// Whether a rule allows the difference between two values.
    fn may_differ(&self, at: &str, name: &str, expected: &Value, found: &Value) -> bool {
        let is_in = |names: &[String]| names.iter().any(|known| known == name);
        if is_in(&self.any_value) {
            return true;
        }
        let (Some(expected), Some(found)) = (expected.as_i64(), found.as_i64()) else { return false };
        let is_end_of_path =
            |rule: &String| at == rule || at.strip_suffix(rule.as_str()).is_some_and(|at| at.ends_with('.'));
        let may_grow = self.may_grow.iter().any(is_end_of_path) || self.may_grow_at_top.iter().any(|rule| rule == at);
        (may_grow && found >= expected) || (is_in(&self.times) && (found - expected).abs() <= DIFFERENCE_MS_MAX)
    }
}

/// Sends a node all requests that `expected.json` has for one cluster of the release, and compares the answers.
pub(crate) async fn assert_unchanged(api: &Api, expected: &Value, cluster: &str) {
    let (rules, cluster) = (Rules::new(expected), &expected["clusters"][cluster]);
    // Extracts, and tenants whose data changes all the time, cannot be compared.
    let is_comparable = |request: &&Value| {
        let changes = request["tenant"].as_str().is_some_and(|tenant| tenant.ends_with("-moving"));
        (request["only"].is_null() || request["only"] == "text") && !changes
    };
    let complete: Vec<&Value> = list(&cluster["answers"]).iter().filter(is_comparable).collect();
    let partial = list(&cluster["notes"]["asked"]);
    assert!(complete.len() > 100 && partial.len() > 30, "most requests were left out");
    let mut differences = Vec::new();
    for (request, status, body) in complete
        .into_iter()
        .map(|request| (request, &request["status"], &request["body"]))
        .chain(partial.iter().map(|request| (request, &request["want"], &request["answer"])))
    {
        let answer = send(api, request).await;
        let mut found = match body {
            Value::Null => Vec::new(),
            // No field is required, so the answer need not be JSON.
            Value::Object(fields) if fields.is_empty() && request["want"].is_u64() => Vec::new(),
            body => rules.differences(body, &answer.body),
        };
        if *status != answer.status || (!request["code"].is_null() && request["code"] != answer.body["code"]) {
            found.insert(0, format!("{status} {} became {} {}", request["code"], answer.status, answer.body));
        }
        let name = format!("{} of {}", request["path"], request["tenant"]);
        if !found.is_empty() && has_new_verdict(api, cluster, &request["tenant"]).await {
            continue;
        }
        differences.extend(found.into_iter().map(|difference| format!("{name}: {difference}")));
    }
    assert!(differences.is_empty(), "{} differences:\n{}", differences.len(), differences.join("\n"));
}

/// Whether an unnamed check of the tenant has a verdict that the recording lacks. These checks run once an hour, at a time
/// that the clock decides. The release needed two passes and called a failure `degraded`, so one run changed nothing there.
async fn has_new_verdict(api: &Api, cluster: &Value, tenant: &Value) -> bool {
    let request = json!({"path": "/api/services?limit=1000", "tenant": tenant, "token": cluster["token"]});
    let (answer, recorded) = (send(api, &request).await, cluster.to_string());
    answer.body["services"].as_array().into_iter().flatten().any(|instance| {
        let since = &instance["health"]["since"];
        let is_of_named = instance["checks"].as_array().into_iter().flatten().any(|check| check["since"] == *since);
        !is_of_named && since.as_str().is_some_and(|since| !recorded.contains(since))
    })
}

fn list(value: &Value) -> &Vec<Value> {
    value.as_array().expect("a list")
}

/// JSON with a space after each comma and colon, as the release received it. A node keeps an A2A card byte for byte, so
/// other spaces would make it a new registration.
fn as_recorded(value: &Value) -> String {
    let member = |(name, value): (&String, &Value)| format!("{}: {}", Value::from(name.as_str()), as_recorded(value));
    match value {
        Value::Array(items) => format!("[{}]", items.iter().map(as_recorded).collect::<Vec<_>>().join(", ")),
        Value::Object(members) => format!("{{{}}}", members.iter().map(member).collect::<Vec<_>>().join(", ")),
        plain => plain.to_string(),
    }
}

/// Sends a request that is described as in `expected.json`.
async fn send(api: &Api, described: &Value) -> Answer {
    let (text, mut api) = (|name: &str| described[name].as_str(), api.clone());
    if let Some(token) = text("token") {
        api = api.with_token(&with_jwt_claims(token));
    }
    if let Some(tenant) = text("tenant") {
        api = api.with_tenant(tenant);
    }
    let method = text("method").map_or(Method::GET, |method| method.parse().expect("a method"));
    let mut path = text("path").expect("a path").to_owned();
    // This is the upgrade step for a card, which was `public` by default until 0.6.
    if method == Method::POST && path.starts_with("/a2a/agents?") {
        path.push_str("&visibility=public");
    }
    let mut request = api.request(method.clone(), &path);
    if method != Method::GET {
        request = request.header(CONTENT_TYPE, "application/json").body(as_recorded(&described["body"]));
    }
    for (name, value) in described["headers"].as_object().into_iter().flatten() {
        request = request.header(name, value.as_str().expect("a text"));
    }
    if text("only") == Some("text") {
        let response = request.send().await.expect("an answer");
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        return Answer { status, headers, body: response.text().await.expect("a whole answer").into() };
    }
    api.send(request).await.unwrap_or_else(|error| panic!("{method} {}: {error:?}", described["path"]))
}
