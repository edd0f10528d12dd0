//! One instance as templates see it.

use minijinja::value::{Serde, Value};
use rollcall_client::api::{Address, Instance, Locality};

/// Makes the value of an instance. None if it has no usable address with a port.
///
/// Members that an instance can lack are `none` and not undefined. Otherwise, one client that registers without a
/// version would stop the updates of every template that shows versions.
pub(crate) fn to_value(service: &Instance) -> Option<Value> {
    let Address { host, port, .. } = Address::usable(&service.url)?;
    let (in_url, port) = (host.to_string(), port?);
    let host = in_url.trim_start_matches('[').trim_end_matches(']');

    macro_rules! members {
        ($($member:ident),* $(,)?) => {{
            let Instance { kind, locality, $($member,)* .. } = service;
            let Locality { region, zone, latitude, longitude } = locality.clone().unwrap_or_default();
            let locality: [(&str, Value); 4] = [
                ("region", region.into()),
                ("zone", zone.into()),
                ("latitude", latitude.into()),
                ("longitude", longitude.into()),
            ];
            let own: [(&str, Value); 5] = [
                ("type", kind.as_str().into()),
                ("locality", Value::from_pairs(locality)),
                ("host", host.into()),
                ("port", port.into()),
                ("address", format!("{in_url}:{port}").into()),
            ];
            Value::from_pairs(own.into_iter().chain([$((stringify!($member), Value::from(Serde($member)))),*]))
        }};
    }
    // `lease`, `heartbeat` and `revision` differ after each heartbeat, and would change the files each time. The times of
    // a status can differ between nodes. So can the output of `checks`. Only reads of a single instance have `rank` and
    // `check`.
    Some(members!(
        id,
        tenant,
        name,
        version,
        tags,
        url,
        protocol,
        endpoints,
        auth,
        owner,
        visibility,
        capabilities,
        consumed_events,
        produced_events,
        metadata,
        weight,
        ttl_ms,
        reap_after_ms,
        health_check,
        signature,
        public_key,
        status,
        suspect,
        reported_status,
        operator,
        health,
        created_revision,
        registered_at,
        origin,
        stale,
    ))
}
