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
         `open` (default): an agent without scopes may register anything. `strict`: only the services and \
         capabilities that its scopes name. Registered instances stay. Without `auth`, the mode has no effect.",
    ),
    delete: ("resetAccessMode", "Make the tenant open again"),
    shows: "The setting",
    conflicts: None,
    parse,
    change: |wanted| {
        let is_strict = wanted.is_some_and(|wanted| wanted.mode == api::AccessMode::Strict);
        Ok(SettingChange::Access(if is_strict { AccessMode::Strict } else { AccessMode::Open }))
    },
    answer,
};

fn parse(body: Value) -> Result<TenantAccess, Faults> {
    object(body, |fields| {
        let mode = fields.required("mode", |text| text.parse::<AccessMode>().map(drop));
        mode?.parse().ok().map(access_out)
    })
}

fn answer(node: &Node, by: &RequestCaller) -> TenantAccess {
    access_out(node.access_mode(by))
}

fn access_out(mode: AccessMode) -> TenantAccess {
    TenantAccess::new(match mode {
        AccessMode::Open => api::AccessMode::Open,
        AccessMode::Strict => api::AccessMode::Strict,
    })
}
