//! The names of MCP servers. Clients of the MCP registry accept only a few characters, and servers call themselves
//! `Back Office`.

use std::ops::RangeInclusive;

use url::Url;

use crate::McpServer;

const SERVER_NAME_CHARS: RangeInclusive<usize> = 3..=200;

/// Leaves room for a namespace within the 200 characters of a server's name.
const SERVICE_NAME_BYTES_MAX: usize = 100;

/// Whether the MCP registry allows this name. It needs a namespace, as in `com.example/weather`.
pub fn is_server_name(text: &str) -> bool {
    let has_only = |text: &str, others: &[u8]| {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || others.contains(&byte))
    };
    let parts = text.split_once('/');
    SERVER_NAME_CHARS.contains(&text.len())
        && parts.is_some_and(|(namespace, own_name)| has_only(namespace, b".-") && has_only(own_name, b"._-"))
}

/// The name of the server's service, unless the user gives one. It is never empty, and has only ASCII.
pub fn service_name(server: &McpServer, url: &Url) -> String {
    let texts = [server.name.as_str(), url.host_str().unwrap_or_default()];
    let name = texts.into_iter().map(listable).find(|name| !name.is_empty());
    name.unwrap_or_else(|| "mcp".to_owned())
}

fn listable(text: &str) -> String {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c));
    let mut name = match is_server_name(text) {
        true => text.to_owned(),
        false => words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-"),
    };
    name.truncate(SERVICE_NAME_BYTES_MAX);
    name
}
