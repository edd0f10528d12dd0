//! Counts each long response against the node's memory until its client has read it.

use axum::body::{HttpBody, to_bytes};
use axum::response::{IntoResponse, Response};
use rollcall_node::{Caller, NO_MEMORY, Node, claim_room};

use super::active_request::ActiveRequest;
use super::reply::Failure;
use crate::limits::ANSWER_SMALL_BYTES_MAX;

/// For a read that writes its whole response in one step. If the budget has no room for that response, this drops it,
/// waits for the memory, and calls `respond` again. So a request that waits holds neither the text nor its sources.
pub(crate) async fn within_budget<F: Future<Output = Result<Response, Failure>>>(
    node: &Node,
    by: &Caller,
    respond: impl Fn() -> F,
) -> Result<Response, Failure> {
    let attempt = || async {
        let response = respond().await?;
        let bytes = usize::try_from(response.body().size_hint().lower()).unwrap_or(usize::MAX);
        claim_room(bytes).await;
        Ok(response)
    };
    node.build(by, attempt).await?
}

/// Hands the memory that the handler took to the response's body. What the handler did not take must be free now, so no
/// route can leave more with slow clients than the budget allows.
pub(super) async fn hold(node: &Node, response: Response, write: bool, active: &ActiveRequest) -> Response {
    // A body without a length is a stream, which has its own limits.
    if response.body().size_hint().exact().is_none_or(|bytes| bytes <= ANSWER_SMALL_BYTES_MAX) {
        return response;
    }
    let (head, body) = response.into_parts();
    let text = to_bytes(body, usize::MAX).await.expect("a body with a length is in memory");
    match node.hold_response(&active.request(), active.tenant().as_ref(), text) {
        Ok(text) => Response::from_parts(head, text.into()),
        // The write was applied, and its response is hardly larger than its request.
        Err(text) if write => Response::from_parts(head, text.into()),
        Err(_) => Failure::overloaded(NO_MEMORY).into_response(),
    }
}
