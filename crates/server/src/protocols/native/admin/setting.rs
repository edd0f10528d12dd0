//! Tenant settings: what an operator sets for a whole tenant, and resets, by GET, PUT and DELETE of one path.

use axum::extract::{FromRef, Request, State};
use axum::handler::Handler;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_node::Node;
use rollcall_registry::SettingChange;
use serde::Serialize;
use serde_json::Value;
use utoipa::openapi::path::{HttpMethod, OperationBuilder};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::{ContentBuilder, PathItem, Ref, Required, ResponsesBuilder};
use utoipa::{IntoResponses, ToSchema};

use crate::http::{
    Failure, Faults, LatestRefusals, RequestCaller, Routes, Schemas, WriteRefusals, documented_answer, json,
    set_revision_header, with, with_read_headers,
};
use crate::protocols::native::{change_setting, params, read_json};

/// One tenant setting, as data. PUT takes a `Wanted`; all three methods return an `Answer`.
pub(crate) struct Setting<Wanted, Answer> {
    pub(super) path: &'static str,
    /// The operation's id and description in the API's document. An empty line ends the summary.
    pub(super) get: (&'static str, &'static str),
    pub(super) put: (&'static str, &'static str),
    pub(super) delete: (&'static str, &'static str),
    /// The document's description of what GET returns.
    pub(super) shows: &'static str,
    /// The same for a PUT that is refused with 409, if it can be.
    pub(super) conflicts: Option<&'static str>,
    pub(super) parse: fn(Value) -> Result<Wanted, Faults>,
    /// The command that sets a value, or without one resets the setting.
    pub(super) change: fn(Option<Wanted>) -> Result<SettingChange, Failure>,
    /// Reads the setting at this node. Where an operator set nothing, the answer holds the default.
    pub(super) answer: fn(&Node, &RequestCaller) -> Answer,
}

/// A setting without its types, so that all settings share their handlers.
trait AnySetting: Sync {
    /// The command for the body of a PUT, or for a DELETE.
    fn command(&self, body: Option<Value>) -> Result<SettingChange, Failure>;

    fn response(&self, node: &Node, by: &RequestCaller) -> Response;
}

impl<Wanted, Answer: Serialize> AnySetting for Setting<Wanted, Answer> {
    fn command(&self, body: Option<Value>) -> Result<SettingChange, Failure> {
        let wanted = body.map(self.parse).transpose().map_err(Failure::from_faults)?;
        (self.change)(wanted)
    }

    fn response(&self, node: &Node, by: &RequestCaller) -> Response {
        json(StatusCode::OK, &(self.answer)(node, by))
    }
}

/// The state of the handlers.
#[derive(Clone)]
struct NodeSetting {
    node: Node,
    setting: &'static dyn AnySetting,
}

impl FromRef<NodeSetting> for Node {
    fn from_ref(state: &NodeSetting) -> Self {
        state.node.clone()
    }
}

impl NodeSetting {
    async fn change(&self, by: &RequestCaller, command: SettingChange) -> Result<Response, Failure> {
        let outcome = change_setting(&self.node, by, command).await?;
        let mut response = self.setting.response(&self.node, by);
        set_revision_header(&mut response, outcome.revision);
        Ok(response)
    }
}

async fn get(State(state): State<NodeSetting>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    let shown = state.node.wait_for_latest(&by).await?;
    Ok(with_read_headers(shown, state.setting.response(&state.node, &by)))
}

async fn put(State(state): State<NodeSetting>, by: RequestCaller, request: Request) -> Result<Response, Failure> {
    let command = {
        let body = read_json(request, &by).await?;
        state.setting.command(Some(body.value))?
    };
    state.change(&by, command).await
}

async fn delete(State(state): State<NodeSetting>, by: RequestCaller, uri: Uri) -> Result<Response, Failure> {
    params::none(&uri)?;
    state.change(&by, state.setting.command(None)?).await
}

impl<Wanted, Answer> Setting<Wanted, Answer>
where
    Wanted: ToSchema + 'static,
    Answer: ToSchema + Serialize + 'static,
{
    /// GET.
    pub(crate) fn reads(&'static self, node: &Node) -> Routes {
        let describe = || {
            let get = self.operation::<LatestRefusals>(self.get, self.shows);
            (PathItem::new(HttpMethod::Get, get), Self::schemas())
        };
        let routes = Routes::new(self.path, describe)
            .on(&HttpMethod::Get, |request, state| Handler::call(get, request, state));
        with(&NodeSetting { node: node.clone(), setting: self }, routes)
    }

    /// PUT and DELETE.
    pub(crate) fn writes(&'static self, node: &Node) -> Routes {
        let describe = || {
            let wanted = ContentBuilder::new().schema(Some(Ref::from_schema_name(Wanted::name()))).build();
            let wanted = RequestBodyBuilder::new().content("application/json", wanted).required(Some(Required::True));
            let operation = |operation| self.operation::<WriteRefusals>(operation, "The setting after the change");
            let mut put = operation(self.put).request_body(Some(wanted.build()));
            if let Some(conflicts) = self.conflicts {
                put = put.response("409", documented_answer("Problem", conflicts));
            }
            let mut item = PathItem::new(HttpMethod::Put, put);
            let delete = operation(self.delete);
            item.merge_operations(PathItem::new(HttpMethod::Delete, delete));
            (item, Self::schemas())
        };
        let routes = Routes::new(self.path, describe)
            .on(&HttpMethod::Put, |request, state| Handler::call(put, request, state))
            .on(&HttpMethod::Delete, |request, state| Handler::call(delete, request, state));
        with(&NodeSetting { node: node.clone(), setting: self }, routes)
    }

    fn schemas() -> Schemas {
        let mut schemas =
            vec![(Wanted::name().into_owned(), Wanted::schema()), (Answer::name().into_owned(), Answer::schema())];
        Wanted::schemas(&mut schemas);
        Answer::schemas(&mut schemas);
        schemas
    }

    fn operation<Refusals: IntoResponses>(&self, (id, does): (&str, &str), answers: &str) -> OperationBuilder {
        let (summary, more) = does.split_once("\n\n").map_or((does, None), |(summary, more)| (summary, Some(more)));
        let refusals = ResponsesBuilder::new().responses_from_into_responses::<Refusals>();
        let responses = refusals.response("200", documented_answer(&Answer::name(), answers));
        let operation = OperationBuilder::new().tag("operators").operation_id(Some(id));
        operation.summary(Some(summary)).description(more).responses(responses)
    }
}
