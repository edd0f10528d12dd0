//! The tenant setting that says what callers may register where their scopes say nothing.

use rollcall_api::{self as api, TenantAccess};
use rollcall_node::Node;
use rollcall_registry::{AccessMode, SettingChange};
use serde_json::Value;

use super::setting::Setting;
use crate::http::{Faults, RequestCaller, object};

pub(crate) static ACCESS: Setting<TenantAccess, TenantAccess> = Setting {
    path: "/api/access",
    get: ("getAccessMode", "Show whether the tenant denies by default"),
    put: (
        "setAccessMode",
        "Set whether the tenant denies by default\n\n\
         `strict` (default): an agent registers only the services and capabilities that its scopes name. `open`: what \
         its scopes do not limit is allowed. Registered instances stay. Without `auth`, the mode has no effect.",
    ),
    delete: ("resetAccessMode", "Make the tenant strict again"),
    shows: "The setting",
    conflicts: None,
    parse,
    change: |wanted| Ok(SettingChange::Access(wanted.map_or(AccessMode::Strict, |wanted| mode_in(wanted.mode)))),
    answer,
};

fn parse(body: Value) -> Result<TenantAccess, Faults> {
    object(body, |fields| {
        let mode = fields.required("mode", |text| text.parse::<AccessMode>().map(drop));
        mode?.parse().ok().map(mode_out).map(TenantAccess::new)
    })
}

fn answer(node: &Node, by: &RequestCaller) -> TenantAccess {
    TenantAccess::new(mode_out(node.access_mode(by)))
}

fn mode_in(mode: api::AccessMode) -> AccessMode {
    if mode == api::AccessMode::Open { AccessMode::Open } else { AccessMode::Strict }
}

pub(super) fn mode_out(mode: AccessMode) -> api::AccessMode {
    match mode {
        AccessMode::Open => api::AccessMode::Open,
        AccessMode::Strict => api::AccessMode::Strict,
    }
}
