//! The servers at one revision, and those that changed or left before.

use std::sync::Arc;

use axum::http::StatusCode;
use rollcall_node::{Caller, CatalogEntry, CatalogKey, CatalogSource, Node, pause};
use rollcall_registry::selector::{Requirement, Selector};
use rollcall_registry::{ClusterTime, Filter, Instance, InstanceView, WallTime};
use rollcall_replica::Consistency;
use semver::Version;
use serde_json::Value;

use super::entry::{self, Official, Status};
use super::query::{LATEST, ListQuery, Point};
use super::{AVAILABLE, McpRegistry};
use crate::http::Failure;
use crate::registration::Namespace;
use crate::registration::agent::{MCP_TRANSPORTS, key};

/// The version of servers that name none.
const VERSION_DEFAULT: &str = "1.0.0";

/// Clients refuse a page if a version on it is longer.
const VERSION_BYTES_MAX: usize = 255;

/// Name and version.
pub(super) type ServerKey = CatalogKey;

/// Which earlier servers to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum History {
    Nothing,
    /// All that the node still knows.
    Known,
    /// Servers that changed at this time or later.
    Since(WallTime),
}

pub(super) struct Server {
    pub(super) key: ServerKey,
    official: Official,
    instances: Instances,
}

enum Instances {
    /// The best ones.
    Present(Vec<InstanceView>),
    /// The one that left last.
    Left(Arc<Instance>),
}

pub(super) struct Catalog<'r> {
    node: &'r Node,
    by: &'r Caller,
    pub(super) point: Point,
    history: History,
    servers: rollcall_node::Catalog<'r>,
}

impl<'r> Catalog<'r> {
    /// With `point`, it shows the servers as they were then.
    pub(super) async fn open(
        registry: &'r McpRegistry,
        by: &'r Caller,
        point: Option<Point>,
        history: History,
    ) -> Result<Self, Failure> {
        let node = &registry.node;
        if let Some(point) = point {
            // Another node may have sent the first page.
            node.wait_for(by, Consistency { min_revision: Some(point.revision), ..Consistency::default() }).await?;
        }
        let (epoch, wall) = node.read(by, |view| (view.epoch(), view.wall()));
        if point.is_some_and(|point| point.epoch != epoch) {
            return Err(list_again("this cursor"));
        }
        let servers = node.catalog(by, &registry.source, point.map(|point| point.revision)).await;
        let servers = servers.map_err(|_| list_again("this cursor"))?;
        let point = point.unwrap_or(Point { epoch, revision: servers.revision(), wall });
        Ok(Self { node, by, point, history, servers })
    }

    /// The servers of a page, and the first of the next one.
    pub(super) async fn page(&self, query: &ListQuery) -> Result<Vec<Server>, Failure> {
        let last = query.cursor.as_ref().map(|cursor| &cursor.last);
        let (mut page, mut name, mut latest) = (Vec::new(), "", None);
        for key in self.servers.keys_from(last.cloned().unwrap_or_default()) {
            pause().await;
            let has_name = query.search.as_ref().is_none_or(|search| key.0.to_lowercase().contains(search));
            let has_version = query.version.as_ref().is_none_or(|wanted| wanted == LATEST || *wanted == key.1);
            if Some(key) == last || !has_name || !has_version {
                continue;
            }
            let Some(mut server) = self.server(key, None).await? else { continue };
            if name != key.0 {
                (name, latest) = (&key.0, self.latest(&key.0).await?);
            }
            server.official.is_latest = latest == Some(key);
            // Clients that follow only the latest versions must learn that a server is gone.
            let counts_as_latest = server.official.is_latest || server.official.status == Status::Deleted;
            if counts_as_latest || query.version.as_ref().is_none_or(|wanted| *wanted == key.1) {
                page.push(server);
            }
            if page.len() > query.limit {
                break;
            }
        }
        // Checked last, because the node may have dropped changes in the meantime.
        let known_since = self.node.read(self.by, |view| view.changes_known_since());
        match (self.history, known_since) {
            (History::Since(since), Some(known)) if since <= known => Err(list_again("updated_since")),
            _ => Ok(page),
        }
    }

    /// The versions that a server may have, the highest first.
    pub(super) fn versions(&self, name: &str) -> Vec<&ServerKey> {
        let following = self.servers.keys_from((name.to_owned(), String::new()));
        let mut keys: Vec<_> = following.take_while(|key| key.0 == name).collect();
        keys.sort_by_cached_key(|&key| precedence(&key.1));
        keys.reverse();
        keys
    }

    /// The highest registered version of a server.
    pub(super) async fn latest(&self, name: &str) -> Result<Option<&ServerKey>, Failure> {
        for key in self.versions(name) {
            if self.instances(key, 1).await?.is_some() {
                return Ok(Some(key));
            }
            pause().await;
        }
        Ok(None)
    }

    /// The instances of a server, if it is registered.
    pub(super) async fn instances(&self, key: &ServerKey, count_max: usize) -> Result<Option<CatalogEntry>, Failure> {
        self.servers.entry(key, count_max).await.map_err(|_| list_again("this cursor"))
    }

    /// None if there is no such server, or if the catalog's [`History`] leaves it out.
    pub(super) async fn server(
        &self,
        key: &ServerKey,
        latest: Option<&ServerKey>,
    ) -> Result<Option<Server>, Failure> {
        let change = self.servers.last_change(key).await;
        let changed_at = change.as_ref().map(|(wall, _)| *wall);
        if matches!(self.history, History::Since(since) if changed_at < Some(since)) {
            return Ok(None);
        }
        let present = self.instances(key, entry::INSTANCES_MAX).await?;
        let (status, published, status_changed, instances) = match (present, change) {
            (Some(CatalogEntry { best, registered_at }), _) => {
                (Status::Active, registered_at, registered_at, Instances::Present(best))
            }
            (None, Some((wall, left))) if self.history != History::Nothing => {
                (Status::Deleted, left.registered_at, wall, Instances::Left(left))
            }
            (None, _) => return Ok(None),
        };
        // If the node has forgotten the change, mirrors get a time from which it knows all changes.
        let updated = changed_at.unwrap_or(self.point.wall);
        let official = Official { status, published, updated, status_changed, is_latest: latest == Some(key) };
        Ok(Some(Server { key: key.clone(), official, instances }))
    }

    /// Lets other clients open the catalog. Returns the present time.
    pub(super) fn close(self) -> ClusterTime {
        self.node.read(self.by, |view| view.moment()).cluster_time
    }
}

impl Server {
    /// The server as clients read it.
    pub(super) fn entry(&self, now: ClusterTime) -> Value {
        match &self.instances {
            Instances::Present(best) => entry::present(&self.key, best, self.official, now),
            Instances::Left(last) => entry::former(&self.key, last, self.official),
        }
    }
}

/// The available MCP servers.
pub(super) fn source(namespace: Arc<Namespace>) -> CatalogSource {
    let values = MCP_TRANSPORTS.map(Box::<str>::from).into();
    let transport = Requirement::In { key: key::MCP_TRANSPORT.into(), values };
    let filter = Filter { statuses: AVAILABLE.to_vec(), selector: Selector([transport].into()), ..Filter::default() };
    CatalogSource { name: "mcp/servers", filter, key_of: Arc::new(move |instance| key_of(&namespace, instance)) }
}

/// The server to which an instance belongs. None if clients could not read it.
pub(super) fn key_of(namespace: &Namespace, instance: &Instance) -> Option<ServerKey> {
    let registration = instance.registration();
    let (url, version) = (registration.url, registration.version.unwrap_or(VERSION_DEFAULT));
    let is_web = url.starts_with("http://") || url.starts_with("https://");
    let is_readable = is_web && !url.contains(char::is_whitespace) && version.len() <= VERSION_BYTES_MAX;
    Some((namespace.server_name(registration.name).filter(|_| is_readable)?, version.to_owned()))
}

/// Sorts versions. Versions that are not semver come first.
fn precedence(version: &str) -> (Option<Version>, &str) {
    let number = version.strip_prefix('v').unwrap_or(version);
    (Version::parse(number).ok(), version)
}

/// The node no longer knows all that a request asks for. A shorter list would hide that servers are gone.
fn list_again(what: &str) -> Failure {
    let detail = format!("{what} is older than the history of this node: list all servers again");
    Failure::new(StatusCode::GONE, "revision_compacted", detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_sorted_by_precedence() {
        let sorted = ["nightly", "v0.9.0", "1.9.0", "1.10.0-rc.1", "1.10.0", "1.10.0+1"];
        assert!(sorted.is_sorted_by_key(|version| precedence(version)));
    }
}
