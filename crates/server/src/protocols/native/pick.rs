//! Picks one instance for a client.

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_api::{PickStrategy, PickedInstance, Problem};
use rollcall_node::{Caller, Choice, Node, ReadPoint, Search, Task, WordsOnly, mark_refreshed, pause};
use rollcall_registry::{Filter, PickStrategy as Draw, Picked, Status};

use super::params::{self, PickQuery};
use super::{Native, refresh_peers};
use crate::http::{Failure, Filters, ReadRefusals, RequestCaller, json_text, with_read_headers};
use crate::render;

/// A refusal gives the statuses of this many instances that fit a task. So it costs no more than a page of a search.
const COUNTED_MAX: usize = 100;

/// Pick one instance
///
/// Takes the filters of discovery. Without `status`, the node picks an `active` instance or, if there is none, a
/// `degraded` one. With `split`, it first draws one of the version ranges by weight, among those that have instances.
/// So a canary release gets its share. With `task` and without `strategy`, replicas of equal rank take turns.
/// With a location, each strategy but `rank` chooses among the nearest instances.
#[utoipa::path(
    get, path = "/api/services/pick", tag = "services", operation_id = "pick",
    params(
        ("task" = Option<String>, Query, description = "Pick among the instances that fit this task best, such as `refund an invoice`; at most 1024 bytes"),
        Filters,
        params::RankParameters,
        ("strategy" = Option<PickStrategy>, Query, description = "`rank` (default): the best instance; `weighted`: at random, by the instances' `weight`; `round_robin`: each in turn, as this node counts; `least_loaded`: the instance with the lowest `load` in its metadata"),
        ("exclude" = Option<Vec<String>>, Query, description = "The id of an instance that must not be picked; repeat it for up to 256. With `task`, only a replica takes its place"),
        ("split" = Option<Vec<String>>, Query, description = "RANGE:WEIGHT, such as `^1.4:95`; repeat it for up to 16 ranges"),
        params::Freshness,
        ("include_federated" = Option<bool>, Query, description = "Also instances of other clusters, from the copies at this cluster"),
        ("federated" = Option<String>, Query, description = "`copy`: the same as `include_federated=true`; `live`: first ask the other clusters for their latest changes"),
        ("federated_timeout_ms" = Option<u64>, Query, minimum = 1, maximum = 10000, description = "With `federated=live`: how long each of them can take, default 1000"),
    ),
    responses(
        ReadRefusals,
        (status = 200, description = "The instance", body = PickedInstance),
        (status = 404, description = "`nobody_fits`: no instance can be picked", body = Problem),
        (status = 410, description = "`revision_compacted`: the registry was restored since `epoch`", body = Problem),
    ),
)]
pub(super) async fn pick(State(native): State<Native>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    let PickQuery { task, filter, rank, strategy, exclude, split, explain, consistency, federated } =
        params::pick(&uri)?;
    let node = &native.node;
    let sources = refresh_peers(node, &by, federated).await;
    let freshness = node.wait_for(&by, consistency).await?;
    let mut search = by.search(filter).federated(federated.is_included()).excluding(&exclude);
    search.rank_by(node.read(&by, |view| rank.ranking(view)));
    let mut best = None;
    if let Some(task) = &task {
        let task = Task { excluded: &exclude, ..Task::new(task, 1) };
        let (narrowed, result) = Box::pin(node.narrow_to_task(&by, search, task)).await?;
        (search, best) = (narrowed, Some(result));
    }
    let turn = (task.is_some() && strategy.is_none()).then(|| node.next_turn(&search));
    let strategy = strategy.unwrap_or(PickStrategy::Rank);
    let draw = match strategy {
        PickStrategy::Rank => Draw::Best,
        PickStrategy::Weighted => Draw::Weighted(rand::random()),
        PickStrategy::RoundRobin => Draw::RoundRobin(node.next_turn(&search)),
        PickStrategy::LeastLoaded => Draw::LeastLoaded(node.next_turn(&search)),
    };
    let (chosen, revision, moment) =
        node.read(&by, |view| (view.choose(search, &split, rand::random(), draw), view.revision(), view.moment()));
    let shown = ReadPoint { revision, freshness };
    let chosen = chosen.and_then(|choice| {
        let Some(best) = &best else { return Some((choice, None)) };
        let found = best.found.iter().find(|found| found.view.instance.id() == choice.picked.view.instance.id())?;
        Some((choice, Some((best, found))))
    });
    let Some((Choice { picked, mut origin, range }, fit)) = chosen else {
        // The query is parsed again, so that a pick that succeeds need not copy its filter.
        let failure = no_match(node, &by, params::pick(&uri)?, best.as_ref().and_then(|best| best.words_only));
        return Err(Box::pin(failure).await.with_read_headers(shown));
    };
    let Picked { mut view, mut score, candidates } = picked;
    let mut relevant = None;
    if let Some((best, mut found)) = fit {
        if let Some(turn) = turn {
            found = best.replica_in_turn(found, turn).await;
            (view, score) = (found.view.clone(), found.score);
        }
        relevant = Some(found);
    }
    if let Some(origin) = &mut origin {
        mark_refreshed(origin, sources.as_deref().unwrap_or_default());
    }

    let bytes = render::object_bytes(&view);
    node.reserve(&by, bytes).await?;
    let mut text = Vec::with_capacity(bytes);
    text.extend_from_slice(br#"{"service":"#);
    native.renderer.at(moment).write_instance(&view, origin.as_ref(), explain.then_some(&score), &mut text);
    if let Some(found) = relevant {
        render::search::add_relevance(found, &mut text);
    }
    let mut rest = format!(r#","strategy":"{strategy}","candidates":{candidates}"#);
    if let Some(range) = range {
        let range = serde_json::to_string(&String::from(range)).expect("text has no failing serializer");
        rest.push_str(&format!(r#","version_range":{range}"#));
    }
    rest.push_str(&format!(r#","revision":{revision}"#));
    text.extend_from_slice(rest.as_bytes());
    render::write_sources(&mut text, sources.as_deref());
    text.push(b'}');
    if let Some(best) = &best {
        render::search::add_method(best, &mut text);
    }
    Ok(with_read_headers(shown, json_text(StatusCode::OK, text)))
}

/// Says how many instances of any status match, of those that the caller may see.
async fn no_match(node: &Node, by: &Caller, query: PickQuery, words_only: Option<WordsOnly>) -> Failure {
    let PickQuery { task, filter, exclude, split, federated, .. } = &query;
    let search = |statuses: &[Status]| {
        by.search(Filter { statuses: statuses.to_vec(), ..filter.clone() }).federated(federated.is_included())
    };
    let counts = match task {
        None => count(node, by, search).await,
        Some(task) => count_for_task(node, by, &search(Status::ALL), task).await,
    };
    let mut detail = match task {
        None => "no instance can be picked",
        Some(_) if exclude.is_empty() => "no instance that can be picked fits the task",
        Some(_) => "no known replica of the excluded instances is left for the task; search to choose another agent",
    }
    .to_owned();
    if let Some(counts) = counts {
        let limits = [("`status`", filter.statuses.len()), ("`exclude`", exclude.len()), ("`split`", split.len())];
        let limits: Vec<_> = limits.into_iter().filter(|(_, values)| *values > 0).map(|(name, _)| name).collect();
        let without = if limits.is_empty() { String::new() } else { format!("without {}, ", limits.join(" and ")) };
        detail += &format!("; {without}{counts}");
    }
    detail.extend(words_only.map(|why| format!("; searched by words: {why}")));
    Failure::new(StatusCode::NOT_FOUND, "nobody_fits", detail)
}

async fn count(node: &Node, by: &Caller, search: impl Fn(&[Status]) -> Search) -> Option<String> {
    let mut counts = Vec::new();
    for status in Status::ALL {
        let found = node.read(by, |view| view.page(&search(&[*status]), None)).ok()?;
        counts.push(found.page.total + found.foreign);
        pause().await;
    }
    Some(describe(counts.iter().sum(), &counts))
}

async fn count_for_task(node: &Node, by: &Caller, search: &Search, task: &str) -> Option<String> {
    let result = node.find_relevant(by, search, Task::new(task, COUNTED_MAX)).await.ok()?;
    let count =
        |status: &Status| result.found.iter().filter(|one| one.view.instance.status() == *status).count() as u64;
    Some(describe(result.total as u64, &Status::ALL.iter().map(count).collect::<Vec<_>>()))
}

/// `counts` has a number for each of [`Status::ALL`].
fn describe(total: u64, counts: &[u64]) -> String {
    let present = counts.iter().zip(Status::ALL).filter(|(count, _)| **count > 0);
    let statuses = present.map(|(count, status)| format!("{count} {status}")).collect::<Vec<_>>().join(", ");
    match (total, counts.iter().sum::<u64>()) {
        (0, _) => "none matches".to_owned(),
        (1, _) => format!("1 matches: {statuses}"),
        (_, counted) if counted < total => format!("{total} match, and the best {counted} are: {statuses}"),
        _ => format!("{total} match: {statuses}"),
    }
}
