//! The tenant setting that limits how much a tenant can use.

use rollcall_api::{QuotaLimits, QuotaResponse};
use rollcall_node::Node;
use rollcall_registry::SettingChange;
use serde_json::Value;

use super::setting::Setting;
use crate::http::{Faults, RequestCaller, object};
use crate::protocols::native::translate;

/// More than a node can answer.
const REQUESTS_PER_SECOND_MAX: u32 = 1_000_000;

pub(crate) static QUOTA: Setting<QuotaLimits, QuotaResponse> = Setting {
    path: "/api/quota",
    get: ("getQuota", "Show the tenant's quotas and its use"),
    put: (
        "setQuota",
        "Set the tenant's quotas\n\n\
         They replace the previous ones at once. Registered instances stay even beyond a quota, and can renew their leases.",
    ),
    delete: ("clearQuota", "Remove the tenant's quotas"),
    shows: "The limits and the use. A limit that is not set is absent",
    conflicts: Some("`too_many_quotas`: 10000 tenants have quotas"),
    parse,
    change: |limits| Ok(SettingChange::Quota(limits.map(translate::quota_in))),
    answer,
};

fn parse(body: Value) -> Result<QuotaLimits, Faults> {
    object(body, |fields| {
        let mut number = |member, min, max| fields.number(member, min, max).map(u64::from);
        let registrations = number("registrations", 0, u32::MAX);
        let watchers = number("watchers", 0, u32::MAX);
        let requests_per_second = number("requests_per_second", 1, REQUESTS_PER_SECOND_MAX);
        let limits = QuotaLimits { registrations, bytes: fields.whole("bytes"), watchers, requests_per_second };
        if limits == QuotaLimits::default() && fields.faults.is_empty() {
            fields.fault("", "must have at least one limit; DELETE removes all");
        }
        Some(limits)
    })
}

fn answer(node: &Node, by: &RequestCaller) -> QuotaResponse {
    let (quota, usage) = node.read(by, |view| (view.quota(), view.usage()));
    QuotaResponse {
        tenant: by.tenant().as_str().to_owned(),
        limits: translate::quota_out(quota.unwrap_or_default()),
        used: translate::usage_out(usage, node.watchers(by)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::http::faulty_fields;

    #[test]
    fn quota_needs_at_least_one_limit() {
        let limits = parse(json!({"registrations": 0, "bytes": u64::MAX, "requests_per_second": 1})).unwrap();
        let expected = QuotaLimits {
            registrations: Some(0),
            bytes: Some(u64::MAX),
            watchers: None,
            requests_per_second: Some(1),
        };
        assert_eq!(limits, expected);
        assert_eq!(faulty_fields(parse(json!({}))), [""]);
        assert_eq!(faulty_fields(parse(json!({"watchers": null}))), [""]);
        let bad = json!({"registrations": -1, "bytes": 1.5, "watchers": "1", "requests_per_second": 0, "x": 1});
        assert_eq!(faulty_fields(parse(bad)), ["registrations", "watchers", "requests_per_second", "bytes", "x"]);
    }
}
