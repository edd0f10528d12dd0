//! VIP addresses: names that instances of several applications can share.
//!
//! An instance whose address is not its service's name gets a tag for it. So the registry's index finds all instances
//! of an address.

use axum::extract::State;
use axum::response::Response;
use rollcall_node::Node;
use rollcall_registry::{Filter, Instance, Lookup};

use super::PathNames;
use super::answers::{Root, shared_list};
use super::document::{Document, SECURE_VIP_ADDRESS, VIP_ADDRESS};
use super::lookup::is_same_name;
use super::tree::Format;
use crate::http::{Failure, RequestCaller};
use crate::registration::naming::name_behind;

/// Which of an instance's two addresses counts.
#[derive(Clone, Copy)]
struct VipKind {
    member: &'static str,
    tag_prefix: &'static str,
}

const VIP: VipKind = VipKind { member: VIP_ADDRESS, tag_prefix: "vip:" };
const SECURE_VIP: VipKind = VipKind { member: SECURE_VIP_ADDRESS, tag_prefix: "svip:" };

impl VipKind {
    /// An instance can have several addresses, separated by commas.
    fn addresses(self, document: &Document) -> impl Iterator<Item = &str> {
        let list = document.texts.get(self.member).map(String::as_str).unwrap_or_default();
        list.split(',').map(str::trim).filter(|address| !address.is_empty())
    }

    fn tag(self, address: &str) -> String {
        format!("{}{}", self.tag_prefix, address.to_lowercase())
    }

    fn has(self, instance: &Instance, address: &str) -> bool {
        Document::from_registration(&instance.registration())
            .is_some_and(|document| self.addresses(&document).any(|known| is_same_name(known, address)))
    }
}

/// The tags for the addresses of an instance of this service.
pub(super) fn vip_tags(document: &Document, service: &str) -> Vec<String> {
    let tags = |kind: VipKind| {
        let other = kind.addresses(document).filter(|address| !is_same_name(address, service));
        other.map(move |address| kind.tag(address)).collect::<Vec<_>>()
    };
    [VIP, SECURE_VIP].into_iter().flat_map(tags).collect()
}

pub(crate) fn vip_of_tag(tag: &str) -> Option<&str> {
    [VIP, SECURE_VIP].into_iter().find_map(|kind| tag.strip_prefix(kind.tag_prefix))
}

/// Fetch the instances with a VIP address
#[utoipa::path(
    get, path = "/eureka/vips/{vip}", tag = "eureka", operation_id = "eurekaVip",
    params(("vip" = String, Path, description = "The address, in any case")),
    responses(
        (status = 200, description = "`applications`, which may be empty", content((serde_json::Value = "application/json"), (String = "application/xml"))),
        (status = 413, description = "More than 250000 instances or 64 MiB"),
        (status = 503, description = "This node has not caught up yet"),
    ),
)]
pub(super) async fn vip(
    State(node): State<Node>,
    by: RequestCaller,
    PathNames(address): PathNames<String>,
    format: Format,
) -> Result<Response, Failure> {
    find(&node, &by, VIP, &address, format).await
}

/// Fetch the instances with a secure VIP address
#[utoipa::path(
    get, path = "/eureka/svips/{vip}", tag = "eureka", operation_id = "eurekaSecureVip",
    params(("vip" = String, Path, description = "The address, in any case")),
    responses(
        (status = 200, description = "`applications`, which may be empty", content((serde_json::Value = "application/json"), (String = "application/xml"))),
        (status = 413, description = "More than 250000 instances or 64 MiB"),
        (status = 503, description = "This node has not caught up yet"),
    ),
)]
pub(super) async fn secure_vip(
    State(node): State<Node>,
    by: RequestCaller,
    PathNames(address): PathNames<String>,
    format: Format,
) -> Result<Response, Failure> {
    find(&node, &by, SECURE_VIP, &address, format).await
}

async fn find(
    node: &Node,
    by: &RequestCaller,
    kind: VipKind,
    address: &str,
    format: Format,
) -> Result<Response, Failure> {
    let services = [address.to_owned()].into_iter().chain(name_behind(address));
    let by_name = services.map(|service| Lookup::NameInAnyCase(service.to_lowercase().into()));
    let lookups = by_name.chain([Lookup::Tag(kind.tag(address).into())]).collect();
    let filter = Filter { lookup: Some(Lookup::Any(lookups)), ..Filter::default() };
    shared_list(node, by, filter, |instance| kind.has(instance, address), &Root::Applications, format).await
}
