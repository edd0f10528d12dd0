//! The query parameters of a registration: what a card has no member for.

use axum::http::Uri;
use rollcall_registry::ids::check_name;
use rollcall_registry::{InstanceId, Visibility};

use crate::http::{Failure, Params};
use crate::registration::{REAP_AFTER_MS_MAX, RegistrationLimits, WEIGHT_MAX, name_rule};

/// The terms of a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Terms {
    /// None if the node makes one.
    pub(super) id: Option<InstanceId>,
    pub(super) ttl_ms: u32,
    pub(super) reap_after_ms: u32,
    pub(super) visibility: Visibility,
    pub(super) weight: u32,
    pub(super) region: Option<Box<str>>,
    pub(super) zone: Option<Box<str>>,
}

impl Terms {
    pub(super) fn default_for(limits: RegistrationLimits) -> Self {
        Self {
            id: None,
            ttl_ms: limits.ttl_ms_default,
            reap_after_ms: 0,
            visibility: Visibility::Public,
            weight: 1,
            region: None,
            zone: None,
        }
    }

    pub(super) fn parse(uri: &Uri, limits: RegistrationLimits) -> Result<Self, Failure> {
        let (mut params, default) = (Params::parse(uri), Self::default_for(limits));
        let id = checked(&mut params, "id", |text| {
            check_name(text, limits.name_bytes_max).and_then(|()| InstanceId::parse(text))
        });
        let mut number = |name, min, max: u32, default: u32| {
            let number = params.number(name, min, max.into());
            number.and_then(|number| u32::try_from(number).ok()).unwrap_or(default)
        };
        let ttl_ms = number("ttl_ms", limits.ttl_ms_min.into(), limits.ttl_ms_max, default.ttl_ms);
        let reap_after_ms = number("reap_after_ms", 0, REAP_AFTER_MS_MAX, default.reap_after_ms);
        let weight = number("weight", 0, WEIGHT_MAX, default.weight);
        let visibilities: Vec<_> = Visibility::ALL.iter().map(|one| (one.as_str(), *one)).collect();
        let visibility = params.one_of("visibility", &visibilities).unwrap_or(default.visibility);
        let mut place = |name| checked(&mut params, name, |text| name_rule(text).map(|()| text.into()));
        let (region, zone) = (place("region"), place("zone"));
        params.finish()?;
        Ok(Self { id, ttl_ms, reap_after_ms, visibility, weight, region, zone })
    }
}

fn checked<T, E: std::fmt::Display>(
    params: &mut Params<'_>,
    name: &str,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Option<T> {
    let parsed = parse(&params.single(name)?);
    parsed.map_err(|error| params.faults.push(name, error.to_string())).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_have_the_rules_of_registrations() {
        let limits = RegistrationLimits::DEFAULT;
        let parse = |query: &str| Terms::parse(&format!("/a2a/agents?{query}").parse().unwrap(), limits);
        assert_eq!(parse("").unwrap(), Terms::default_for(limits));
        let all = "id=a&ttl_ms=15000&reap_after_ms=1&visibility=private&weight=0&region=eu&zone=eu-1";
        let expected = Terms {
            id: Some(InstanceId::parse("a").unwrap()),
            ttl_ms: 15_000,
            reap_after_ms: 1,
            visibility: Visibility::Private,
            weight: 0,
            region: Some("eu".into()),
            zone: Some("eu-1".into()),
        };
        assert_eq!(parse(all).unwrap(), expected);
        let faulty = parse("id=watch&ttl_ms=1&weight=-1&visibility=secret&zone=&name=x").unwrap_err();
        let detail = faulty.detail();
        for name in ["id ", "ttl_ms ", "weight ", "visibility ", "zone ", "name "] {
            assert!(detail.contains(name), "{name}: {detail}");
        }
    }
}
