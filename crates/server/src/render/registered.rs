//! The response to a registration, for all protocols that show service objects.

use axum::http::StatusCode;
use axum::response::Response;
use rollcall_node::{Caller, Node};
use rollcall_registry::{
    Instance, InstanceView, PackedRegistration, Presence, RareFields, Registered, Status, TenantId,
};

use super::Renderer;
use crate::http::{json_text, set_entity_tag, set_revision_header};

impl Renderer {
    /// Writes the instance as it was registered, with its lease. `status` is the one that the client sent.
    pub(crate) fn registered(
        &self,
        node: &Node,
        by: &Caller,
        registration: PackedRegistration,
        registered: Registered,
        status: Option<Status>,
    ) -> Vec<u8> {
        let (view, moment) = node.read(by, |view| (view.get_by_lease(registered.lease), view.moment()));
        let is_same = |view: &InstanceView| {
            // A first result can arrive at once. Without its checks, the instance would look healthy (P16).
            let is_checked =
                view.instance.revision > registered.revision && !view.instance.rare.named_checks().is_empty();
            view.instance.lease == registered.lease && (view.instance.revision == registered.revision || is_checked)
        };
        let view = view.filter(is_same);
        let view = view.unwrap_or_else(|| registered_view(by.tenant().clone(), registration, registered, status));
        self.at(moment).registration_response(&view, &registered)
    }
}

/// The instance right after its registration. The answer needs it if the instance has changed again since.
fn registered_view(
    tenant: TenantId,
    registration: PackedRegistration,
    registered: Registered,
    status: Option<Status>,
) -> InstanceView {
    let instance = Instance {
        tenant,
        registration,
        rare: RareFields::default(),
        reported_status: status.unwrap_or(Status::Active),
        presence: Presence::Present,
        lease: registered.lease,
        revision: registered.revision,
        created_revision: registered.created_revision,
        registered_at: registered.registered_at,
    };
    InstanceView::until(instance.into(), registered.deadline)
}

/// The response to a registration, with this JSON text.
pub(crate) fn registered_response(text: Vec<u8>, registered: Registered) -> Response {
    let status = if registered.created { StatusCode::CREATED } else { StatusCode::OK };
    let mut response = json_text(status, text);
    set_entity_tag(&mut response, registered.revision);
    set_revision_header(&mut response, registered.revision);
    response
}
