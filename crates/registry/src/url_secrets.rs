//! Finds and removes the secrets in URLs: a password before the host, and keys in the query.
//!
//! This is no parser of URLs. Clients register texts of any scheme, also malformed ones, and all that is no secret must
//! stay as it was written.

use crate::registration::Kind;

/// How the names of query parameters with a credential end, in lower case and without `-` and `_`.
const KEY_ENDINGS: [&str; 14] = [
    "apikey",
    "accesskey",
    "appkey",
    "authkey",
    "privatekey",
    "secretkey",
    "subscriptionkey",
    "token",
    "secret",
    "password",
    "passwd",
    "pwd",
    "authorization",
    "signature",
];

/// Values that switch something on or off.
const SWITCHES: [&str; 3] = ["true", "false", "none"];

/// Values of the parameter `auth` that say how to log in.
const AUTH_METHODS: [&str; 10] =
    ["oauth", "oauth2", "oidc", "sso", "basic", "bearer", "jwt", "token", "apikey", "required"];

/// What stands between the name of a container image and its digest.
const DIGEST_STARTS: [&str; 2] = ["@sha256:", "@sha512:"];

/// What stands before a parameter. JDBC uses the semicolon, and OAuth the fragment.
const PARAMETER_STARTS: [char; 4] = ['?', '&', ';', '#'];

const SCHEME_END: &str = "://";

/// Returns the URL without its secrets, or None if it has none. A password takes its user name with it, which some
/// servers treat as the token. The URL may be only a path. `kind` is that of the instance which has the URL.
pub fn url_without_secrets(url: &str, kind: Kind) -> Option<String> {
    if !may_have_secret(url) {
        return None;
    }
    let without_logins = without_logins(url);
    let start = if url.starts_with('/') { 0 } else { without_logins.find(SCHEME_END)? };
    let (scheme, address) = without_logins.split_at(start);
    let shown = [scheme, &without_keys(address, kind)].concat();
    (shown != url).then_some(shown)
}

/// Like [`url_without_secrets`], for a text that can have words between its URLs.
pub(crate) fn text_without_secrets(text: &str, kind: Kind) -> Option<String> {
    with_changed_words(text, |word| url_without_secrets(word, kind))
}

/// Like [`text_without_secrets`], but the queries stay.
pub(crate) fn text_without_passwords(text: &str) -> Option<String> {
    with_changed_words(text, |word| Some(without_logins(word)))
}

fn with_changed_words(text: &str, change: impl Fn(&str) -> Option<String>) -> Option<String> {
    if !may_have_secret(text) {
        return None;
    }
    let mut shown = String::with_capacity(text.len());
    for word_and_space in text.split_inclusive(char::is_whitespace) {
        let word = word_and_space.trim_end();
        shown.push_str(change(word).as_deref().unwrap_or(word));
        shown.push_str(&word_and_space[word.len()..]);
    }
    (shown != text).then_some(shown)
}

/// A quick test that most texts fail.
fn may_have_secret(text: &str) -> bool {
    (text.contains('@') || text.contains('=')) && (text.starts_with('/') || text.contains(SCHEME_END))
}

/// A URL can contain further ones, in a list or in its query.
fn without_logins(url: &str) -> String {
    let mut parts = url.split(SCHEME_END);
    let scheme = parts.next();
    scheme.into_iter().chain(parts.map(without_login)).collect::<Vec<_>>().join(SCHEME_END)
}

/// Cuts `user:password@` from the beginning of what follows a scheme.
fn without_login(address: &str) -> &str {
    let name = DIGEST_STARTS.iter().find_map(|start| address.find(start)).map_or(address, |end| &address[..end]);
    let authority = name.split(['/', '\\', '?', '#', '"']).next().unwrap_or_default();
    let login_end = authority.rfind('@').or_else(|| {
        // A password with an unescaped slash looks like a port that is no number.
        let (host, port) = authority.split_once(':')?;
        let is_port = host.starts_with('[') || port.contains([',', ';', '{']) || port.parse::<u32>().is_ok();
        if is_port { None } else { name.rfind('@') }
    });
    let has_password = |end: &usize| address[..*end].split_once(':').is_some_and(|(_, password)| is_value(password));
    login_end.filter(has_password).map_or(address, |end| &address[end + 1..])
}

fn without_keys(address: &str, kind: Kind) -> String {
    let (before, mut rest) = address.split_at(address.find(['?', ';', '#']).unwrap_or(address.len()));
    let mut shown = before.to_owned();
    let mut lost_question_mark = false;
    while !rest.is_empty() {
        let (separator, after) = rest.split_at(1);
        let (parameter, next) = after.split_at(after.find(PARAMETER_STARTS).unwrap_or(after.len()));
        if is_key(parameter, kind) {
            lost_question_mark |= separator == "?";
        } else {
            shown.push_str(if lost_question_mark && separator == "&" { "?" } else { separator });
            shown.push_str(parameter);
            lost_question_mark = false;
        }
        rest = next;
    }
    shown
}

fn is_key(parameter: &str, kind: Kind) -> bool {
    let Some((name, value)) = parameter.split_once('=') else { return false };
    let name = name.to_ascii_lowercase().replace("%5f", "").replace("%2d", "").replace(['-', '_'], "");
    let is_one_of = |words: &[&str]| words.iter().any(|word| value.eq_ignore_ascii_case(word));
    // Hosted agents and MCP servers take credentials by these names. For queues and stores, they mean other things.
    let is_agent = matches!(kind, Kind::Agent | Kind::Tool);
    let names_key = match name.as_str() {
        "key" | "code" => is_agent,
        "auth" => is_agent && !is_one_of(&AUTH_METHODS),
        "sig" => true,
        _ => KEY_ENDINGS.iter().any(|ending| name.ends_with(ending)),
    };
    names_key && is_value(value) && !is_one_of(&SWITCHES)
}

/// False for an empty text, and for a placeholder that callers fill in: `{api_key}`, `${KEY}`, `<YOUR_KEY>` or `$KEY`.
fn is_value(text: &str) -> bool {
    let is_in_braces = text.trim_start_matches('$').starts_with('{') && text.ends_with('}');
    let is_in_angles = text.starts_with('<') && text.ends_with('>');
    let is_variable = text.strip_prefix('$').is_some_and(|name| {
        name.starts_with(|first: char| first.is_ascii_uppercase())
            && name.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
    });
    !(text.is_empty() || is_in_braces || is_in_angles || is_variable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_removed_and_the_rest_stays() {
        for (url, shown) in [
            ("postgres://app:hunter2@db.example:5432/x", "postgres://db.example:5432/x"),
            ("redis://:hunter2@db", "redis://db"),
            ("HTTP://ann:p@ss word@[fd00::a]:80/a@b", "HTTP://[fd00::a]:80/a@b"),
            ("amqp://app:1hun/ter#2@mq/x", "amqp://mq/x"),
            ("http://a:b@one/eureka,http://a:b@two/eureka", "http://one/eureka,http://two/eureka"),
            ("jdbc:postgresql://db/x?user=app&password=hunter2", "jdbc:postgresql://db/x?user=app"),
            ("jdbc:sqlserver://db:1433;Password=hunter2;encrypt=true", "jdbc:sqlserver://db:1433;encrypt=true"),
            ("https://a/mcp?api_key=1", "https://a/mcp"),
            ("https://a/mcp?code=1&sig=2&X-Amz-Signature=3&auth=4&token=$ecret", "https://a/mcp"),
            ("/mcp?api_key=1&next=http://a:b@c", "/mcp?next=http://c"),
            ("/health?deep=1&token=2", "/health?deep=1"),
            ("docker://ann:hunter2@nginx:1.25@sha256:00", "docker://nginx:1.25@sha256:00"),
            ("https://a/mcp?exaApiKey=1&key=2&profile=ä&X-Auth%2DToken=3#top", "https://a/mcp?profile=ä#top"),
        ] {
            assert_eq!(url_without_secrets(url, Kind::Tool).as_deref(), Some(shown), "{url}");
            assert_eq!(url_without_secrets(shown, Kind::Tool), None, "{shown}");
        }
    }

    #[test]
    fn urls_without_secrets_are_left_alone() {
        for url in [
            "ssh://git@host:22/x",
            "mailto:ann@example.org",
            "http://host:8000/@ann?to=ann@example.org",
            "http://[::1]/a:b@c",
            r#"{"url":"http://host:80","mail":"ann@example.org"}"#,
            "oci://registry/image:1@sha256:00",
            "mongodb://a:1,b:2/x?user=a@b",
            "amqp://mq?routing_key=a&token=&max_tokens=5",
            "https://{user}:${PASSWORD}@host/?api_key={api_key}",
            "https://ann:$PASSWORD@host/?api_key=<YOUR_KEY>&token=$TOKEN_2",
            "https://a/mcp?auth=oauth&projectKey=ABC",
            "https://a/mcp?useToken=true&secret=False&auth=none",
            "docker://nginx:1.25@sha256:00",
            "/mcp?profile=a",
        ] {
            assert_eq!(url_without_secrets(url, Kind::Tool), None, "{url}");
        }
        assert_eq!(url_without_secrets("https://a/?key=a&code=de&auth=b", Kind::Service), None);
    }

    #[test]
    fn url_in_a_text_ends_at_a_space() {
        assert_eq!(text_without_secrets("see http://host:80 or ask ann@example.org, token=a", Kind::Service), None);
        let shown = text_without_secrets("a=ws://u:p@one\nb=ws://two?token=t c", Kind::Service);
        assert_eq!(shown.as_deref(), Some("a=ws://one\nb=ws://two c"));
    }
}
