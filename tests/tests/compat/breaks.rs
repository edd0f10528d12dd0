//! What the previous release accepted, and the current program refuses on purpose. Each error must name the successor.
//! The other tests take the upgrade steps from here, and so show that nothing else breaks.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::net::TcpListener;
use std::process::Command;

use jsonwebtoken::{DecodingKey, EncodingKey, Validation};
use rollcall_tests::{Api, rollcall};
use serde_json::{Value, json};

use crate::command_line::configuration_directory;
use crate::releases::LAST_RELEASE;

/// Each removed flag, and its successor.
const FLAGS: [(&str, &str); 6] = [
    ("--ttl-ms", "--ttl"),
    ("--reap-after-ms", "--reap-after"),
    ("--max-staleness-ms", "--max-staleness"),
    ("--interval-ms", "--interval"),
    ("--window-ms", "--window"),
    ("--soorma-origins", "--allowed-origins"),
];

/// The removed key of the configuration file, and its successor.
const KEY: (&str, &str) = ("soorma_origins", "allowed_origins");

/// The removed variable, and its successor.
const VARIABLE: (&str, &str) = ("ROLLCALL_SOORMA_ORIGINS", "ROLLCALL_ALLOWED_ORIGINS");

/// The removed way to run a program, and its successor.
const WRAPPER: (&str, &str) = ("register --name web --url urn:web --keep-alive -- true", "`rollcall run`");

/// The recorded configuration with public keys alone.
const PUBLIC_KEYS_FILE: &str = "fetched-keys.toml";

/// The claims that public keys now need, each with its setting, and with its value in the recorded tokens of those keys.
const JWT_CLAIMS: [(&str, &str, &str); 2] = [("iss", "jwt_issuer", "any"), ("aud", "jwt_audience", "rollcall")];

/// `jwt_secret` of the recorded clusters.
const JWT_SECRET: &[u8] = b"a secret that signs identities";

/// The lines that a recorded configuration file needs for its public keys.
pub(crate) fn jwt_lines(file_name: &OsStr) -> String {
    let needed = JWT_CLAIMS.iter().filter(|_| file_name == PUBLIC_KEYS_FILE);
    needed.map(|(_, key, value)| format!("{key} = \"{value}\"\n")).collect()
}

/// Adds the flags that the public keys of a recorded node need.
pub(crate) fn with_jwt_flags(mut flags: Vec<String>) -> Vec<String> {
    if flags.iter().any(|flag| flag == "--jwt-jwks-url") {
        flags.extend(JWT_CLAIMS.map(|(_, key, value)| format!("--{}={value}", key.replace('_', "-"))));
    }
    flags
}

/// Those settings apply to the tokens of `jwt_secret` too, so their issuer adds the claims. Other tokens stay.
pub(crate) fn with_jwt_claims(token: &str) -> String {
    let key = DecodingKey::from_secret(JWT_SECRET).expect("a secret");
    let Ok(mut signed) = jsonwebtoken::decode::<Value>(token, &key, &Validation::default()) else {
        return token.to_owned();
    };
    for (claim, _, value) in JWT_CLAIMS {
        signed.claims[claim] = value.into();
    }
    let key = EncodingKey::from_secret(JWT_SECRET).expect("a secret");
    jsonwebtoken::encode(&signed.header, &signed.claims, &key).expect("a token")
}

/// Once the upgrade is finished, an administrator must create the recorded tenants of which nothing is stored.
pub(crate) async fn create_empty_tenants(api: &Api, recorded: &Value) {
    let answers = recorded["answers"].as_array().expect("a list");
    let tenants: BTreeSet<&str> = answers.iter().filter_map(|answer| answer["tenant"].as_str()).collect();
    for tenant in tenants {
        if api.clone().with_tenant(tenant).get("/api/access").await.body["code"] == "unknown_tenant" {
            let emptied = ["-teams-open", "-signatures-default", "-ruled-no-more"];
            assert!(emptied.iter().any(|ending| tenant.ends_with(ending)), "the upgrade has lost {tenant}");
            api.post("/api/tenants", &json!({ "name": tenant, "mode": "open" })).await.ok();
        }
    }
}

/// Replaces each removed flag, key and variable in a text of the previous release by its successor.
pub(crate) fn with_successors(text: &str) -> String {
    let text = text.replace(KEY.0, KEY.1).replace(VARIABLE.0, VARIABLE.1);
    FLAGS
        .iter()
        .fold(text, |text, (removed, successor)| text.replace(&format!("{removed}="), &format!("{successor}=")))
}

fn assert_error_names(command: &mut Command, successor: &str) {
    let output = command.output().expect("the program starts");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(!output.status.success(), "{command:?} is accepted: {said}");
    assert!(said.contains(successor), "{command:?} does not name {successor}: {said}");
}

/// The recorded answers as they are once the upgrade is finished. Instances then get the lifetimes of today, which is a
/// change with a new revision, and checks that are off no longer count. Their ids, leases and checks stay.
pub(crate) fn with_todays_health(expected: &Value) -> Value {
    fn edit(value: &mut Value, has_checks_off: bool) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| edit(item, has_checks_off)),
            Value::Object(members) => {
                let is = |name: &str, wanted: Value| members.get(name) == Some(&wanted);
                let renews = members.get("health_check").is_some_and(|check| check["renews"] == true);
                let stays_longer = renews && is("reap_after_ms", json!(0)) && !is("status", json!("offline"));
                let is_hidden = has_checks_off && members.contains_key("checks") && is("status", json!("error"));
                let is_unchecked = has_checks_off && is("state", json!("unchecked"));
                if stays_longer || is_hidden || is("ttl_ms", json!(2_592_000_000_u32)) {
                    members.remove("revision");
                }
                members.extend(stays_longer.then(|| ("reap_after_ms".to_owned(), json!(259_200_000))));
                if is_hidden {
                    members.retain(|name, _| !["status_since", "health"].contains(&name.as_str()));
                    members["status"] = json!("active");
                }
                // Consul's answers do not show which lease a service has.
                members.retain(|name, _| name != "ModifyIndex" && !(is_unchecked && name == "since"));
                members.values_mut().for_each(|member| edit(member, has_checks_off));
            }
            _ => {}
        }
    }
    let mut expected = expected.clone();
    for (list, body) in [("/clusters/trio/answers", "body"), ("/clusters/trio/notes/asked", "answer")] {
        for request in expected.pointer_mut(list).and_then(Value::as_array_mut).expect("a list") {
            let tenant = request["tenant"].as_str().unwrap_or_default().to_owned();
            if request["path"] == "/api/quota" && ["a-checked", "b-checked"].contains(&tenant.as_str()) {
                // The longer time takes four more bytes.
                let used = &mut request[body]["used"]["bytes"];
                *used = json!(used.as_u64().expect("a number") + 4);
            }
            edit(&mut request[body], tenant.ends_with("-named-off"));
        }
    }
    expected
}

/// With `--help` at the end, a command that wrongly accepts the flag does nothing.
#[test]
fn removed_flags_name_their_successors() {
    let calls = LAST_RELEASE.text("said/calls.txt");
    for (removed, successor) in FLAGS {
        let removed = format!("{removed}=");
        let calls: Vec<&str> = calls.lines().filter(|call| call.contains(&removed)).collect();
        assert!(!calls.is_empty(), "the previous release has no {removed}");
        for call in calls {
            let upgrade =
                |word: &str| if word.starts_with(&removed) { word.to_owned() } else { with_successors(word) };
            let arguments = call.split(' ').skip(1).map(upgrade);
            // The space tells the successor from a removed flag that begins with its name.
            assert_error_names(rollcall().args(arguments).arg("--help"), &format!("{successor} "));
        }
    }
}

#[test]
fn removed_setting_names_its_successor() {
    let directory = configuration_directory();
    let released_file = directory.path().join("released.toml");
    std::fs::copy(LAST_RELEASE.path("config/node.toml"), &released_file).expect("a copy");
    assert_error_names(rollcall().current_dir(&directory).args(["config", "check"]).arg(released_file), KEY.1);

    // The port is in use, so a node that wrongly accepts the variable ends too.
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("a bound address").to_string();
    let mut serve = rollcall();
    serve.current_dir(&directory).args(["serve", "--data-dir", "data", "--listen", &address]);
    assert_error_names(serve.env(VARIABLE.0, "http://localhost:3001"), VARIABLE.1);
}

#[test]
fn public_keys_alone_name_the_settings_that_they_need() {
    let released_file = LAST_RELEASE.path(&format!("config/{PUBLIC_KEYS_FILE}"));
    for (_, setting, _) in JWT_CLAIMS {
        assert_error_names(rollcall().args(["config", "check"]).arg(&released_file), setting);
    }
}

#[test]
fn register_with_a_program_names_its_successor() {
    let silent_node = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let endpoint = silent_node.local_addr().expect("a bound address").to_string();
    assert_error_names(rollcall().args(["--endpoint", &endpoint]).args(WRAPPER.0.split(' ')), WRAPPER.1);
}
