//! The terms of a registration: what neither a card nor an MCP server says about itself.

use axum::http::Uri;
use rollcall_registry::ids::check_name;
use rollcall_registry::registration::Extras;
use rollcall_registry::{Coordinates, InstanceId, Registration, ServiceName, Visibility};

use super::agent::id_from;
use super::{REAP_AFTER_MS_MAX, RegistrationLimits, WEIGHT_MAX, name_rule, protocol_of_url};
use crate::http::{Failure, Params};

/// The terms of a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Terms {
    /// None if the node makes one.
    pub(crate) id: Option<InstanceId>,
    pub(crate) ttl_ms: u32,
    /// The default depends on whether the agent sends heartbeats.
    pub(crate) reap_after_ms: Option<u32>,
    pub(crate) visibility: Visibility,
    pub(crate) weight: u32,
    pub(crate) region: Option<Box<str>>,
    pub(crate) zone: Option<Box<str>>,
    pub(crate) coordinates: Option<Coordinates>,
    pub(crate) owner: Option<Box<str>>,
}

impl Terms {
    pub(crate) fn default_for(limits: RegistrationLimits) -> Self {
        Self {
            id: None,
            ttl_ms: limits.ttl_ms_default,
            reap_after_ms: None,
            visibility: Visibility::DEFAULT,
            weight: 1,
            region: None,
            zone: None,
            coordinates: None,
            owner: None,
        }
    }

    pub(crate) fn of(registration: &Registration) -> Self {
        Self {
            id: Some(registration.id.clone()),
            ttl_ms: registration.ttl_ms,
            reap_after_ms: Some(registration.reap_after_ms),
            visibility: registration.visibility,
            weight: registration.weight,
            region: registration.extras.region.clone(),
            zone: registration.extras.zone.clone(),
            coordinates: registration.extras.coordinates,
            owner: registration.owner.clone(),
        }
    }

    /// A registration with nothing but these terms.
    pub(super) fn registration(&self, name: ServiceName, url: &str) -> Registration {
        let Self { id, ttl_ms, reap_after_ms, visibility, weight, region, zone, coordinates, owner } = self.clone();
        let id = id.unwrap_or_else(|| id_from(name.as_str(), url));
        Registration {
            protocol: protocol_of_url(url),
            visibility,
            weight,
            reap_after_ms: reap_after_ms.unwrap_or(0),
            owner,
            extras: Extras { region, zone, coordinates, ..Extras::default() },
            ..Registration::new(id, name, url, ttl_ms)
        }
    }

    /// Reads them from a query.
    pub(crate) fn parse(uri: &Uri, limits: RegistrationLimits) -> Result<Self, Failure> {
        let (mut params, default) = (Params::parse(uri), Self::default_for(limits));
        let id = checked(&mut params, "id", |text| {
            check_name(text, limits.name_bytes_max).and_then(|()| InstanceId::parse(text))
        });
        let mut number = |name, min, max: u32| {
            let number = params.number(name, min, max.into());
            number.and_then(|number| u32::try_from(number).ok())
        };
        let ttl_ms = number("ttl_ms", limits.ttl_ms_min.into(), limits.ttl_ms_max).unwrap_or(default.ttl_ms);
        let reap_after_ms = number("reap_after_ms", 0, REAP_AFTER_MS_MAX);
        let weight = number("weight", 0, WEIGHT_MAX).unwrap_or(default.weight);
        let visibilities: Vec<_> = Visibility::ALL.iter().map(|one| (one.as_str(), *one)).collect();
        let visibility = params.one_of("visibility", &visibilities).unwrap_or(default.visibility);
        let mut place = |name| checked(&mut params, name, |text| name_rule(text).map(|()| text.into()));
        let (region, zone) = (place("region"), place("zone"));
        params.finish()?;
        Ok(Self { id, ttl_ms, reap_after_ms, visibility, weight, region, zone, ..default })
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
            reap_after_ms: Some(1),
            visibility: Visibility::Private,
            weight: 0,
            region: Some("eu".into()),
            zone: Some("eu-1".into()),
            ..Terms::default_for(limits)
        };
        assert_eq!(parse(all).unwrap(), expected);
        let faulty = parse("id=watch&ttl_ms=1&weight=-1&visibility=secret&zone=&name=x").unwrap_err();
        let detail = faulty.detail();
        for name in ["id ", "ttl_ms ", "weight ", "visibility ", "zone ", "name "] {
            assert!(detail.contains(name), "{name}: {detail}");
        }
    }
}
