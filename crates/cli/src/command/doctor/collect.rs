//! Asks the nodes of a cluster. Only reads.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use jiff::Timestamp;
use rollcall_client::api::{Cluster, ConnectionsResponse};
use rollcall_client::{Client, Error};

use super::facts::{Facts, Node};
use super::founders::Start;
use super::gaps::Gaps;
use super::metrics::Metrics;
use super::{bindings, sources, waiting};
use crate::args::Global;
use crate::command::{attempt, client, contacts};
use crate::failure::Failure;

/// How long one node may take for an answer.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// What one endpoint said about its cluster.
struct View {
    endpoint: String,
    client: Client,
    cluster: Cluster,
}

/// Also returns what could not be read, and why.
pub(super) async fn collect(global: &Global) -> Result<(Facts, Gaps), Failure> {
    let client = client(global)?;
    // The given endpoints come first: an address of the membership may not be reachable from this machine.
    let given = given_endpoints(global);
    let mut timeout = NODE_TIMEOUT;
    let mut failures = BTreeMap::new();
    let mut views = ask_all(global, &given, timeout, &mut failures).await;
    // A node that founded a cluster by mistake is alone in it.
    let cluster = match views.iter().rev().max_by_key(|view| view.cluster.members.len()) {
        Some(view) => view.cluster.clone(),
        None => {
            let asked_at = Instant::now();
            let cluster = attempt("ask for the cluster status", client.current_cluster_view().await)?;
            // The connections may only be slow.
            timeout += asked_at.elapsed();
            views = ask_all(global, &given, timeout, &mut failures).await;
            cluster
        }
    };
    let members = cluster.members.iter().map(|member| contacts::endpoint_of(global, &member.api_address));
    let given_urls: Vec<_> =
        given.iter().map(|endpoint| contacts::default_scheme(global).complete(endpoint)).collect();
    let members: Vec<_> = members.filter(|endpoint| !given_urls.contains(endpoint)).collect();
    views.extend(ask_all(global, &members, timeout, &mut failures).await);

    // Other rules explain a silent member.
    let is_known = |endpoint: &String| {
        views.iter().any(|view| view.endpoint == *endpoint) || contacts::is_member(&cluster, endpoint)
    };
    let unknown = given.iter().filter(|endpoint| !is_known(endpoint));
    let unknown =
        join_all(unknown.map(|endpoint| async move { (endpoint, waiting::examine(global, endpoint).await) }));
    let mut waiting = Vec::new();
    let mut gaps = Gaps::default();
    for (endpoint, finding) in unknown.await {
        match finding.filter(|finding| finding.name == waiting::NO_MEMBER) {
            Some(finding) => waiting.push(finding),
            None => gaps.parts.push(format!("{endpoint}, which gives no status, and is the address of no member")),
        }
    }

    let (mut own, mut strangers) = (BTreeMap::new(), BTreeMap::new());
    for view in views {
        let status = &view.cluster;
        if status.cluster_id == cluster.cluster_id {
            own.entry(status.node_id).or_insert(view);
        } else {
            let described = format!("{} (epoch {}, revision {})", view.endpoint, status.epoch, status.revision);
            strangers.entry((status.cluster_id.clone(), status.node_id)).or_insert(described);
        }
    }
    // A node that is cut off would blame all others, so the leader's view counts.
    let best = own.values().max_by_key(|view| {
        let status = &view.cluster;
        let reached = status.members.iter().filter(|member| member.reachable).count();
        (status.leader_id.is_some(), status.term, status.leader_id == Some(status.node_id), reached)
    });
    let (client, cluster) = best.map_or((&client, cluster), |view| (&view.client, view.cluster.clone()));

    // Before the health, because it makes the nodes read changed certificates.
    let connections = match contacts::check(client).await {
        Ok(connections) => {
            gaps.parts.extend(contacts::not_checked(&cluster, &connections));
            connections
        }
        Err(error) => {
            gaps.add_failure("new connections", &error);
            ConnectionsResponse::default()
        }
    };
    let mut nodes = BTreeMap::new();
    for (id, (node, unread)) in own.keys().zip(join_all(own.values().map(|view| examine(view, timeout))).await) {
        nodes.insert(*id, node);
        gaps.parts.extend(unread.parts);
        gaps.lacks_rights |= unread.lacks_rights;
    }
    let unasked = cluster.members.iter().filter(|member| member.reachable && !nodes.contains_key(&member.node_id));
    for member in unasked {
        let endpoint = contacts::endpoint_of(global, &member.api_address);
        let part = format!("node {}, which this machine cannot reach at {}", member.node_id, member.api_address);
        match failures.get(&endpoint).filter(|error| error.tls_trouble().is_some()) {
            Some(error) => gaps.add_failure(&part, error),
            None => gaps.parts.push(part),
        }
    }
    // This read waits for a leader, and the one in the status may be gone by now. Meanwhile all other facts grow old.
    let tokens = match client.with_timeout(timeout.min(client.timeout())).access_tokens().await {
        Ok(answer) => answer.tokens,
        Err(error) => {
            gaps.add_failure("the tokens", &error);
            Vec::new()
        }
    };
    let trouble = match impatient(client).tenants_trouble().await {
        Ok(answer) => answer.tenants,
        Err(error) => {
            gaps.add_failure("the services of all tenants", &error);
            Vec::new()
        }
    };
    let sources = sources::examine(global, client, &mut gaps).await?;
    let bindings = bindings::examine(client, &mut gaps).await;
    let strangers = strangers.into_values().collect();
    let other_views =
        own.into_values().map(|view| view.cluster).filter(|view| view.node_id != cluster.node_id).collect();
    let facts = Facts {
        cluster,
        other_views,
        connections,
        nodes,
        strangers,
        waiting,
        sources,
        bindings,
        tokens,
        trouble,
        config: None,
        now: Timestamp::now(),
    };
    Ok((facts, gaps))
}

pub(super) fn given_endpoints(global: &Global) -> Vec<String> {
    global.endpoints().filter(|endpoint| !endpoint.starts_with("mdns:")).cloned().collect()
}

pub(super) fn impatient(client: &Client) -> Client {
    client.with_timeout(NODE_TIMEOUT.min(client.timeout()))
}

/// Leaves out endpoints that do not answer, and adds their errors to `failures`.
async fn ask_all(
    global: &Global,
    endpoints: &[String],
    timeout: Duration,
    failures: &mut BTreeMap<String, Error>,
) -> Vec<View> {
    let asked = endpoints.iter().map(|endpoint| async move {
        let client = contacts::client_of(global, endpoint)?;
        let cluster = client.with_timeout(timeout.min(client.timeout())).cluster_view().await;
        Some((endpoint.clone(), client, cluster))
    });
    let mut views = Vec::new();
    for (endpoint, client, answer) in join_all(asked).await.into_iter().flatten() {
        match answer {
            Ok(cluster) => views.push(View { endpoint, client, cluster }),
            Err(error) => drop(failures.insert(endpoint, error)),
        }
    }
    views
}

/// Also returns what the node did not say, and why.
async fn examine(view: &View, timeout: Duration) -> (Node, Gaps) {
    let (client, status) = (view.client.with_timeout(timeout.min(view.client.timeout())), &view.cluster);
    let (health, metrics) = tokio::join!(client.health(), client.metrics());
    let mut gaps = Gaps::default();
    let mut note =
        |what: &str, error: &Error| gaps.add_failure(&format!("the {what} of node {}", status.node_id), error);
    let health = health.inspect_err(|error| note("health", error)).unwrap_or_default();
    let text = metrics.inspect_err(|error| note("metrics", error)).unwrap_or_default();
    let metrics = Metrics::parse(&text);
    let mut refused_registrations = Vec::new();
    if metrics.value("rollcall_refused_registrations_total").is_some_and(|count| count > 0.0) {
        match client.refused_registrations().await {
            Ok(list) => refused_registrations = list.refusals,
            Err(error) => note("refused registrations", &error),
        }
    }
    let start = Start::read(&metrics, status.node_id, &status.members).await;
    (Node { health, metrics, start, refused_registrations }, gaps)
}
