//! Answers that many clients share. Thousands of them fetch the same list every 30 s, so the node encodes it once for
//! all, and again only after a change.

use axum::http::StatusCode;
use axum::response::Response;
use rollcall_node::{AnswerKey, Caller, Node, ReadPoint};
use rollcall_registry::{Filter, Instance, InstanceView};

use super::applications::Applications;
use super::tree::Format;
use super::writer::ANSWER_BYTES_MAX;
use crate::http::{Failure, with_read_headers};
use crate::registration::naming::Naming;

/// How many instances one response may have. A client would take missing ones for dead, so the node never sends a
/// part.
const INSTANCES_MAX: usize = 250_000;

/// The outermost member of a response.
#[derive(Hash)]
pub(super) enum Root {
    Applications,
    /// Not found without instances.
    Application(Naming),
}

/// The list of all matches that fit. Equal filters must come with the same `fits`.
pub(super) async fn shared_list(
    node: &Node,
    by: &Caller,
    filter: Filter,
    fits: impl Fn(&Instance) -> bool,
    root: &Root,
    format: Format,
) -> Result<Response, Failure> {
    let freshness = node.wait_for_latest_or_local(by).await?;
    let encode = |found: Vec<InstanceView>, revision| async move {
        match root {
            Root::Applications => {
                let applications = Applications::registered(&found, &Naming::Listed).await;
                applications.write(format, revision, applications.hash().await).await
            }
            Root::Application(naming) => Applications::registered(&found, naming).await.write_first(format).await,
        }
    };
    let key = AnswerKey::new(&("eureka/list", root, format));
    let answer = node.answer(by, by.search(filter), key, INSTANCES_MAX, fits, encode).await?;
    let answer = answer.ok_or_else(answer_too_large)?;
    let shown = ReadPoint { revision: answer.revision, freshness };
    if answer.body.is_empty() {
        return Err(Failure::not_found().with_read_headers(shown));
    }
    Ok(with_read_headers(shown, format.response(answer.body)))
}

pub(super) fn answer_too_large() -> Failure {
    let detail = format!(
        "more than {INSTANCES_MAX} instances or {ANSWER_BYTES_MAX} bytes match: accept gzip, or fetch only what you \
         need, from /eureka/vips/ADDRESS or /eureka/apps/APP"
    );
    Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "answer_too_large", detail)
}
