//! The tenant setting that says which instances the nodes check.

use rollcall_api::{CheckScope, ChecksRequest, ChecksSetting, build};
use rollcall_node::Node;
use rollcall_node::checks::{INTERVAL_MS_MAX, INTERVAL_MS_MIN};
use rollcall_registry::{SettingChange, TenantChecks};
use serde_json::Value;

use super::setting::Setting;
use crate::http::{Faults, RequestCaller, object};
use crate::protocols::native::translate;

pub(crate) static CHECKS: Setting<ChecksRequest, ChecksSetting> = Setting {
    path: "/api/checks",
    get: ("getChecks", "Show which of the tenant's instances are checked"),
    put: (
        "setChecks",
        "Set which of the tenant's instances are checked\n\n\
         `asked` (default): instances that ask for checks. `all`: all instances with a URL that can be checked. `none`: \
         no instances. The cluster forgets the results of checks that do not run, so they do not count.",
    ),
    delete: ("resetChecks", "Check only the tenant's instances that ask for it"),
    shows: "The setting",
    conflicts: None,
    parse,
    change: |wanted| {
        let checks = wanted.map(|ChecksRequest { scope, interval_ms }| TenantChecks {
            scope: translate::check_scope_in(scope),
            interval_ms,
        });
        Ok(SettingChange::Checks(checks))
    },
    answer,
};

fn parse(body: Value) -> Result<ChecksRequest, Faults> {
    object(body, |fields| {
        let scope = fields.required("scope", |text| text.parse::<CheckScope>().map(drop));
        let interval_ms = fields.number("interval_ms", INTERVAL_MS_MIN, INTERVAL_MS_MAX);
        Some(ChecksRequest { scope: scope?.parse().ok()?, interval_ms })
    })
}

fn answer(node: &Node, by: &RequestCaller) -> ChecksSetting {
    let own = node.read(by, |view| view.checks());
    let scope = own.map_or(CheckScope::Asked, |own| translate::check_scope_out(own.scope));
    build!(ChecksSetting {
        scope,
        interval_ms: own.and_then(|own| own.interval_ms),
        default: own.is_none(),
        enabled: node.checks_enabled(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::http::faulty_fields;

    #[test]
    fn checks_need_a_scope_and_a_valid_interval() {
        let faults = |body: Value| faulty_fields(parse(body));
        assert!(parse(json!({"scope": "all", "interval_ms": 1_000})).is_ok());
        assert_eq!(faults(json!({})), ["scope"]);
        assert_eq!(faults(json!({"scope": "some", "interval_ms": 1, "x": 1})), ["scope", "interval_ms", "x"]);
        assert_eq!(faults(json!({"scope": 1})), ["scope"]);
    }
}
