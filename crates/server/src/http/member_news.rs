//! Tells a client the members' addresses, if it asks and has another list.

use axum::http::{HeaderMap, HeaderValue};
use rollcall_api::MemberList;
use rollcall_node::Node;
use tokio::sync::watch;

use super::header_names as names;

/// The lists that one client has not got yet.
pub(crate) struct MemberNews {
    node: Node,
    lists: watch::Receiver<Option<MemberList>>,
    /// The version of the client's list.
    known: String,
    tenant: Option<String>,
}

impl MemberNews {
    /// None unless the request asks for the members.
    pub(crate) fn asked_by(node: &Node, request: &HeaderMap) -> Option<Self> {
        let text = |name| Some(request.get(name)?.to_str().ok()?.to_owned());
        let (known, tenant) = (text(&names::MEMBERS)?, text(&names::TENANT_ID));
        Some(Self { node: node.clone(), lists: node.member_lists(), known, tenant })
    }

    /// The current list as JSON. None if the client has it.
    pub(crate) fn take(&mut self) -> Option<String> {
        let mut list = self.lists.borrow_and_update().as_ref().filter(|list| list.version() != self.known)?.clone();
        // A node knows its epoch only once it has caught up.
        list.epoch = self.node.staleness().and(self.node.epoch())?.0;
        self.known = list.version();
        list.tenant.clone_from(&self.tenant);
        Some(serde_json::to_string(&list).expect("texts and a number are JSON"))
    }

    pub(super) fn add_to(mut self, response: &mut HeaderMap) {
        if let Some(list) = self.take() {
            response.insert(&names::MEMBERS, HeaderValue::try_from(list).expect("JSON of visible ASCII"));
        }
    }

    /// Waits for the next change of the members. Safe to cancel.
    pub(crate) async fn changed(&mut self) {
        if self.lists.changed().await.is_err() {
            std::future::pending().await
        }
    }
}
