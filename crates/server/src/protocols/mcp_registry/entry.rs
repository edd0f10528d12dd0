//! Servers as clients read them.

use std::collections::HashSet;

use rollcall_node::rfc3339;
use rollcall_registry::{ClusterTime, Instance, InstanceView, WallTime};
use serde_json::{Map, Value, json};

use super::catalog::ServerKey;
use super::document::published;
use crate::registration::agent::key;

/// Clients refuse a page if a title or description on it is longer.
const TEXT_CHARS_MAX: usize = 100;

/// Clients take the first.
pub(super) const INSTANCES_MAX: usize = 16;

/// What a registry says about a server. Some clients accept no other members there.
const OFFICIAL: &str = "io.modelcontextprotocol.registry/official";

/// What only this registry knows.
pub(super) const LIVE: &str = "rollcall/live";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Active,
    Deleted,
}

#[derive(Clone, Copy)]
pub(super) struct Official {
    pub(super) status: Status,
    pub(super) published: WallTime,
    pub(super) updated: WallTime,
    pub(super) status_changed: WallTime,
    /// Whether it is the highest registered version.
    pub(super) is_latest: bool,
}

impl Official {
    fn to_json(self) -> Value {
        json!({
            "status": match self.status {
                Status::Active => "active",
                Status::Deleted => "deleted",
            },
            "publishedAt": rfc3339(self.published),
            "updatedAt": rfc3339(self.updated),
            "statusChangedAt": rfc3339(self.status_changed),
            "isLatest": self.is_latest,
        })
    }
}

/// A server with its instances, the best first.
pub(super) fn present(key: &ServerKey, shown: &[InstanceView], official: Official, now: ClusterTime) -> Value {
    let instances = shown.iter().map(|view| {
        let instance = &view.instance;
        json!({
            "id": instance.id(),
            "url": instance.registration().url,
            "status": instance.status().as_str(),
            "expires_in_ms": now.ms_until(view.expires_at),
        })
    });
    let live = json!({ "instances": instances.collect::<Vec<_>>() });
    let instances: Vec<&Instance> = shown.iter().map(|view| &*view.instance).collect();
    json!({ "server": server(key, &instances), "_meta": { OFFICIAL: official.to_json(), LIVE: live } })
}

/// A server that left, as its last instance was.
pub(super) fn former(key: &ServerKey, last: &Instance, official: Official) -> Value {
    json!({ "server": server(key, &[last]), "_meta": { OFFICIAL: official.to_json() } })
}

/// The document of a server. It begins with what the publisher of the best instance sent.
fn server((name, version): &ServerKey, ranked: &[&Instance]) -> Value {
    let best = ranked[0];
    let mut server = published(best).unwrap_or_else(|| {
        let title = ("title".to_owned(), json!(cut(best.metadata_text(key::TITLE).unwrap_or(name))));
        Map::from_iter([("name".to_owned(), json!(name)), title])
    });
    server.insert("name".to_owned(), json!(name));
    server.insert("description".to_owned(), json!(cut(best.metadata_text(key::DESCRIPTION).unwrap_or(name))));
    server.insert("version".to_owned(), json!(version));
    server.insert("remotes".to_owned(), remotes(ranked).into());
    server.into()
}

/// The endpoint of each instance, and then the further ones that their publishers named.
fn remotes(ranked: &[&Instance]) -> Vec<Value> {
    let (mut checked, mut further) = (Vec::new(), Vec::new());
    for instance in ranked {
        let mut named = match published(instance).and_then(|mut server| server.remove("remotes")) {
            Some(Value::Array(remotes)) => remotes.into_iter(),
            _ => Vec::new().into_iter(),
        };
        checked.push(remote(instance, named.next()));
        further.extend(named);
    }
    let mut seen: HashSet<_> = checked.iter().map(Value::to_string).collect();
    checked.extend(further.into_iter().filter(|remote| seen.insert(remote.to_string())));
    checked
}

/// The endpoint of an instance, with the headers and variables that its publisher named.
fn remote(instance: &Instance, published: Option<Value>) -> Value {
    let mut remote = match published {
        Some(Value::Object(remote)) => remote,
        _ => Map::new(),
    };
    remote.insert("type".to_owned(), json!(instance.metadata_text(key::MCP_TRANSPORT)));
    remote.insert("url".to_owned(), json!(instance.registration().url));
    remote.into()
}

fn cut(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}
