//! What the tools do.
//!
//! A model can correct only an error that it reads. So a wrong argument is a result with a sentence, and no error of
//! the protocol, which many clients raise as an exception.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use axum::http::StatusCode;
use axum::http::request::Parts;
use rmcp::model::{
    CacheScope, CallToolRequestParams, CallToolResponse, CallToolResult, ContentBlock, Implementation,
    ListToolsResult, PaginatedRequestParams, ServerCapabilities, ServerConfig, Tool,
};
use rmcp::service::RequestContext;
use rmcp::{ErrorData, RoleServer, ServerHandler};
use rollcall_node::relevance::{INSTANCES_MAX, TASK_BYTES_MAX, agent_key, has_words, take_turn};
use rollcall_node::{Caller, Error, Node, Search, Task, Urgency, WorkKind, pause};
use rollcall_registry::query::LIMIT_MAX as PAGE_MAX;
use rollcall_registry::selector::{Requirement, Selector};
use rollcall_registry::{Filter, Instance, InstanceId, InstanceView, PickStrategy};
use serde::Serialize;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::agent::{Agent, AgentDetails, clean, is_shown, skill_names, speaks};
use super::definitions::{self, FIND, GET, INSTRUCTIONS, LIMIT_DEFAULT, LIMIT_MAX, PICK, SPEAKS};
use crate::http::{Failure, Fields, object};
use crate::protocols::AVAILABLE;
use crate::registration::agent::{A2A_BINDINGS, MCP_TRANSPORTS, key, speaking_a2a};
use crate::registration::name_rule;
use crate::render::search::method;

/// How many matches a search counts. A larger number tells a model nothing more.
const COUNT_MAX: usize = 1_000;

/// More than the largest agents have.
const SKILLS_MAX: usize = 256;

/// As in the native API.
const EXCLUDED_MAX: usize = 256;

/// How long clients may keep the list of tools. It changes only with the program.
const TOOLS_TTL_MS: u64 = 300_000;

static CALLS: WorkKind = WorkKind::new();

/// The caller of a tool. The request carries it through `rmcp`.
#[derive(Clone)]
pub(super) struct ToolCaller {
    pub(super) by: Caller,
    /// The node's URL for the caller's tenant.
    pub(super) node_url: String,
    pub(super) has_left: CancellationToken,
}

#[derive(Clone)]
pub(super) struct Tools {
    node: Node,
    definitions: Arc<[Tool]>,
}

/// The arguments of `find_agents`.
struct Find {
    task: Option<String>,
    speaks: Option<&'static str>,
    limit: usize,
}

/// The arguments of `get_agent`.
struct Get {
    id: String,
    skill: Option<String>,
}

/// The arguments of `pick_agent`.
struct Pick {
    task: Option<String>,
    skills: Vec<String>,
    exclude: Vec<InstanceId>,
    speaks: Option<&'static str>,
}

impl Tools {
    pub(super) fn new(node: Node) -> Self {
        Self { node, definitions: definitions::tools().into() }
    }

    async fn call(&self, tool: &Tool, given: Value, caller: &ToolCaller) -> Result<Value, Failure> {
        self.node.wait_for_latest_or_local(&caller.by).await?;
        match &*tool.name {
            FIND => self.find(arguments(tool, given, find_arguments)?, caller).await,
            GET => self.get(&arguments(tool, given, get_arguments)?, caller).await,
            _ => self.pick(arguments(tool, given, pick_arguments)?, caller).await,
        }
    }

    async fn find(&self, wanted: Find, ToolCaller { by, node_url, .. }: &ToolCaller) -> Result<Value, Failure> {
        let search = by.search(filter(wanted.speaks));
        let fits = |instance: &Instance| {
            is_shown(instance) && wanted.speaks.is_none_or(|protocol| speaks(instance) == protocol)
        };
        if let Some(text) = &wanted.task {
            let task = Task {
                count_max: COUNT_MAX,
                groups_replicas: true,
                fits: Some(&fits),
                ..Task::new(text, wanted.limit)
            };
            let result = self.node.find_relevant(by, &search, task).await?;
            // A task like "which agents are there?" has no words to search for, unless it is an agent's name.
            if !result.found.is_empty() || has_words(text) {
                let mut list = list(result.found.iter().map(|found| Agent::found(found, node_url)), result.total);
                list["search"] = to_value(&method(&result));
                return Ok(list);
            }
        }
        let turn = self.node.next_turn(&search);
        let ranks = self.find_all(by, search, fits).await?;
        let groups = replicas(&ranks).await;
        let total = groups.len();
        let shown = groups
            .into_iter()
            .take(wanted.limit)
            .filter_map(|(best, count)| Some(Agent::listed(take_turn(best, turn, |one| one)?, node_url, count, &[])));
        Ok(list(shown, total))
    }

    /// The matches of each rank, the best first.
    async fn find_all(
        &self,
        by: &Caller,
        search: Search,
        fits: impl Fn(&Instance) -> bool,
    ) -> Result<Vec<Vec<InstanceView>>, Failure> {
        let found = self.node.find_all(by, search.clone(), INSTANCES_MAX, fits).await;
        let (found, _) = found.ok_or(Error::SearchTooBroad { instances_max: INSTANCES_MAX })?;
        // Equal ones stay in the order of their ids.
        let mut ranked = BTreeMap::<_, Vec<InstanceView>>::new();
        for part in found.chunks(PAGE_MAX) {
            let scores = self.node.read(by, |view| view.scores(&search, part.iter().map(|view| &*view.instance)));
            for (view, score) in part.iter().zip(scores) {
                ranked.entry((score.suspect, Reverse(score.total))).or_default().push(view.clone());
            }
            pause().await;
        }
        Ok(ranked.into_values().collect())
    }

    async fn get(
        &self,
        Get { id, skill }: &Get,
        ToolCaller { by, node_url, .. }: &ToolCaller,
    ) -> Result<Value, Failure> {
        let known = InstanceId::parse(id).ok();
        let (found, moment) = self.node.read(by, |view| (known.and_then(|id| view.get(&id)), view.moment()));
        let is_available = |instance: &Instance| AVAILABLE.contains(&instance.status()) && is_shown(instance);
        let found = found.filter(|view| is_available(&view.instance)).ok_or_else(|| {
            sentence(format!("{} is not here (any more). Ask {FIND} which agents are.", clean(id, 80)))
        })?;
        // A result has its content twice: as JSON, and as JSON within a string.
        self.node.reserve(by, 3 * found.instance.bytes()).await?;
        let Some(skill) = skill else {
            return Ok(to_value(&AgentDetails::new(&found, node_url, moment.cluster_time)));
        };
        let details = AgentDetails::of_skill(&found, node_url, moment.cluster_time, skill).ok_or_else(|| {
            let names = skill_names(&found.instance).collect::<Vec<_>>().join(", ");
            let names = if names.is_empty() { "none" } else { &names };
            sentence(format!("{id} has no skill {}. It has {names}.", clean(skill, 80)))
        })?;
        Ok(to_value(&details))
    }

    async fn pick(&self, wanted: Pick, ToolCaller { by, node_url, .. }: &ToolCaller) -> Result<Value, Failure> {
        let skills: Vec<Box<str>> = wanted.skills.into_iter().map(Into::into).collect();
        let search =
            by.search(Filter { capabilities: skills.clone(), statuses: Vec::new(), ..filter(wanted.speaks) });
        let search = search.excluding(&wanted.exclude);
        let nobody = |why: String| match wanted.exclude[..] {
            [] => sentence(why),
            _ => {
                sentence(format!("No instance is known to do the same as the excluded ones. Ask {FIND} for others."))
            }
        };
        let Some(text) = &wanted.task else {
            let picked = self.least_loaded(by, search).ok_or_else(|| {
                nobody(format!("No running agent has all these skills. Ask {FIND} which skills there are."))
            })?;
            return Ok(to_value(&Agent::listed(&picked.instance, node_url, 1, &skills)));
        };
        let task = Task { fits: Some(&is_shown), excluded: &wanted.exclude, ..Task::new(text, 1) };
        let (search, best) = self.node.narrow_to_task(by, search, task).await?;
        let picked = self.least_loaded(by, search);
        let found = picked
            .and_then(|picked| best.found.iter().find(|found| found.view.instance.id() == picked.instance.id()));
        let found = found
            .ok_or_else(|| nobody(format!("No running agent fits this task. Ask {FIND} which agents there are.")))?;
        let mut agent = to_value(&Agent::found(found, node_url));
        agent["search"] = to_value(&method(&best));
        Ok(agent)
    }

    fn least_loaded(&self, by: &Caller, search: Search) -> Option<InstanceView> {
        let draw = PickStrategy::LeastLoaded(self.node.next_turn(&search));
        let choice = self.node.read(by, |view| view.choose(search, &[], rand::random(), draw));
        choice.map(|choice| choice.picked.view).filter(|view| is_shown(&view.instance))
    }
}

impl ServerHandler for Tools {
    fn get_info(&self) -> ServerConfig {
        let capabilities = ServerCapabilities::builder().enable_tools().build();
        let program = Implementation::new("rollcall", env!("CARGO_PKG_VERSION")).with_title("Rollcall");
        ServerConfig::new(capabilities).with_server_info(program).with_instructions(INSTRUCTIONS)
    }

    async fn list_tools(
        &self,
        _: Option<PaginatedRequestParams>,
        _: RequestContext<RoleServer>,
    ) -> Result<ListToolsResult, ErrorData> {
        let all = ListToolsResult::with_all_items(self.definitions.to_vec());
        Ok(all.with_ttl_ms(TOOLS_TTL_MS).with_cache_scope(CacheScope::Public))
    }

    fn get_tool(&self, name: &str) -> Option<Tool> {
        self.definitions.iter().find(|tool| tool.name == name).cloned()
    }

    async fn call_tool(
        &self,
        request: CallToolRequestParams,
        context: RequestContext<RoleServer>,
    ) -> Result<CallToolResponse, ErrorData> {
        let Some(tool) = self.get_tool(&request.name) else {
            let known = [FIND, GET, PICK].join(", ");
            let detail = format!("unknown tool `{}`: there are {known}", clean(&request.name, 80));
            return Err(ErrorData::invalid_params(detail, None));
        };
        let caller = context.extensions.get::<Parts>().and_then(|parts| parts.extensions.get::<ToolCaller>());
        let caller = caller.cloned().expect("each request carries its caller");
        let arguments = Value::Object(request.arguments.unwrap_or_default());
        // `rmcp` calls this on a task of its own, which outlives the request.
        let (tools, share, has_left) = (self.clone(), self.node.share_of(&caller.by), caller.has_left.clone());
        let urgency = Urgency::read_within(caller.by.deadline().duration_since(tokio::time::Instant::now()));
        let call = Box::pin(async move { tools.call(&tool, arguments, &caller).await });
        let called = has_left.run_until_cancelled(self.node.run(&CALLS, urgency, || share.clone(), call)).await;
        let called = called.ok_or_else(|| ErrorData::internal_error("the client has left", None))?;
        let result = match called.map_err(Failure::from).flatten() {
            Ok(found) => CallToolResult::structured(found),
            Err(failure) => CallToolResult::error(vec![ContentBlock::text(failure.detail())]),
        };
        Ok(result.into())
    }
}

/// Parses the arguments of a call. The error names every fault, and the arguments that the tool has.
fn arguments<T>(tool: &Tool, given: Value, take: fn(&mut Fields<'_>) -> Option<T>) -> Result<T, Failure> {
    object(given, take).map_err(|faults| {
        let valid = tool.input_schema["properties"].as_object().into_iter().flatten();
        let valid = valid.map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
        sentence(format!("{}. The arguments of {} are {valid}.", Failure::from_faults(faults).detail(), tool.name))
    })
}

/// Models send an empty text for an argument that they do not need.
fn task_argument(fields: &mut Fields<'_>) -> Option<String> {
    let task = fields.checked("task", |task| match task.len() {
        0..=TASK_BYTES_MAX => Ok(()),
        bytes => Err(format!("has {bytes} bytes, at most {TASK_BYTES_MAX} are allowed: use a few words")),
    });
    task.filter(|task| !task.trim().is_empty())
}

fn find_arguments(fields: &mut Fields<'_>) -> Option<Find> {
    let (task, speaks) = (task_argument(fields), speaks_argument(fields));
    let limit = fields.number("limit", 1, LIMIT_MAX).unwrap_or(LIMIT_DEFAULT);
    Some(Find { task, speaks, limit: usize::try_from(limit).expect("at most 20") })
}

fn get_arguments(fields: &mut Fields<'_>) -> Option<Get> {
    let id = fields.required("id", |_| Ok::<(), String>(()));
    let skill = fields.text("skill").filter(|skill| !skill.is_empty());
    Some(Get { id: id?, skill })
}

fn pick_arguments(fields: &mut Fields<'_>) -> Option<Pick> {
    let skills = fields.texts("skills", SKILLS_MAX, name_rule).unwrap_or_default();
    let task = task_argument(fields);
    if skills.is_empty() && task.is_none() && fields.faults.is_empty() {
        fields.fault("skills", "must be a list with at least one name of a skill, unless there is a task");
    }
    let exclude = fields.texts("exclude", EXCLUDED_MAX, |id| InstanceId::parse(id).map(drop)).unwrap_or_default();
    let exclude = exclude.iter().filter_map(|id| InstanceId::parse(id).ok()).collect();
    Some(Pick { task, skills, exclude, speaks: speaks_argument(fields) })
}

fn speaks_argument(fields: &mut Fields<'_>) -> Option<&'static str> {
    let wanted = fields.text("speaks")?;
    let known = SPEAKS.into_iter().find(|protocol| *protocol == wanted);
    if known.is_none() {
        fields.fault("speaks", format!("must be one of {}", SPEAKS.join(", ")));
    }
    known
}

/// The available instances that use a protocol. Agents that speak both count as `a2a`, as in [`speaks`].
fn filter(protocol: Option<&str>) -> Filter {
    let available = Filter { statuses: AVAILABLE.to_vec(), ..Filter::default() };
    match protocol {
        Some("a2a") => Filter { lookup: Some(speaking_a2a()), ..available },
        Some("mcp") => {
            let values = |words: &[&str]| words.iter().copied().map(Into::into).collect();
            let requirements = vec![
                Requirement::In { key: key::MCP_TRANSPORT.into(), values: values(&MCP_TRANSPORTS) },
                Requirement::NotIn { key: key::A2A_BINDING.into(), values: values(&A2A_BINDINGS) },
            ];
            Filter { selector: Selector(requirements.into()), ..available }
        }
        _ => available,
    }
}

/// Groups replicas. Returns those of each group that have its best rank, and how many it has in all.
async fn replicas(ranks: &[Vec<InstanceView>]) -> Vec<(Vec<&Instance>, usize)> {
    let (mut groups, mut positions) = (Vec::new(), HashMap::new());
    for equals in ranks {
        let better = groups.len();
        for InstanceView { instance, .. } in equals {
            let position = *positions.entry(agent_key(instance, None)).or_insert_with(|| {
                groups.push((Vec::new(), 0));
                groups.len() - 1
            });
            let (best, count) = &mut groups[position];
            best.extend((position >= better).then_some(&**instance));
            *count += 1;
            pause().await;
        }
    }
    groups
}

/// The result of `find_agents`: the first of `total` agents.
fn list<'a>(agents: impl Iterator<Item = Agent<'a, &'a str>>, total: usize) -> Value {
    let agents: Vec<_> = agents.collect();
    let mut result = json!({ "agents": agents });
    if total > agents.len() {
        result["more"] = json!(total - agents.len());
    }
    result
}

/// An error that the model reads as it is.
fn sentence(text: String) -> Failure {
    Failure::new(StatusCode::NOT_FOUND, "not_found", text)
}

fn to_value(result: &impl Serialize) -> Value {
    serde_json::to_value(result).expect("results have no failing serializer")
}
