//! Tenant settings, orders and check results in scripts.

use rollcall_registry::{
    AlertForm, AlertProgress, AlertSecret, AlertTarget, CheckState, Command, Coordinates, Down, LeaseId, Location,
    OrderKind, OrderTerms, OwnerName, Protection, ProtectionState, ProtectionStatus, Quota, QuotaKind, RankWeights,
    Ranking, Score, ServiceName, SettingChange, SettingContent, SettingOutcome, State, TargetName, TenantChecks,
    TenantId, TenantSetting, Trust, Usage, Verdict,
};

use super::arguments::Arguments;

/// The command, if the verb is one of these.
pub(super) fn command(verb: &str, arguments: &mut Arguments) -> Result<Option<Command>, String> {
    let change = match verb {
        "order" => {
            let id = arguments.id()?;
            let reason = reason(arguments);
            match arguments.word("kind")?.ok_or("a kind is missing")? {
                OrderKind::Maintenance => SettingChange::OperatorMaintenance { id, reason },
                OrderKind::Drain => SettingChange::GiveOrder { id, kind: OrderKind::Drain, reason },
            }
        }
        "dismiss" => SettingChange::DismissService(service(arguments)?),
        "lift" => {
            let (id, kind) = (arguments.id()?, arguments.word("kind")?.ok_or("a kind is missing")?);
            match reason(arguments) {
                Some(reason) => SettingChange::LiftOrderBecause { id, kind, reason },
                None => SettingChange::LiftOrder { id, kind },
            }
        }
        "trust" => SettingChange::Trust {
            owner: OwnerName::parse(&arguments.subject::<String>()?).map_err(|error| error.to_string())?,
            trust: trust(arguments)?,
        },
        "ranking" => SettingChange::Ranking(weights(arguments)?),
        "quota" => SettingChange::Quota(quota(arguments)?),
        "checks" => SettingChange::Checks(match arguments.word("scope")? {
            Some(scope) => Some(TenantChecks { scope, interval_ms: arguments.number("interval_ms")? }),
            None => None,
        }),
        "protect" => SettingChange::Protection(protection(arguments)?),
        "release" => SettingChange::EndProtection,
        "target" => SettingChange::Target { name: target_name(arguments)?, target: target(arguments)? },
        "told" => SettingChange::AlertProgress {
            name: target_name(arguments)?,
            told: AlertProgress {
                revision: arguments.revision("up_to")?.ok_or("a revision is missing")?,
                begun: arguments.number("begun")?.unwrap_or(0),
                in_force: arguments.take("in_force").is_some(),
            },
        },
        "observe" | "unchecked" => {
            let lease = LeaseId(arguments.number("lease")?.ok_or("a lease is missing")?);
            let state = arguments.word::<Verdict>("verdict")?.map_or(CheckState::NotRun, CheckState::from);
            return Ok(Some(Command::observe_unnamed(arguments.tenant()?, arguments.id()?, lease, state)));
        }
        _ => return Ok(None),
    };
    Ok(Some(Command::ChangeSetting { tenant: arguments.tenant()?, change, by: None }))
}

pub(super) fn service(arguments: &mut Arguments) -> Result<ServiceName, String> {
    ServiceName::parse(&arguments.subject::<String>()?).map_err(|error| error.to_string())
}

fn reason(arguments: &mut Arguments) -> Option<Box<str>> {
    arguments.take("reason").map(|text| match text.strip_prefix("filler:") {
        Some(bytes) => "x".repeat(bytes.parse().unwrap_or(0)).into(),
        None => text.into(),
    })
}

fn trust(arguments: &mut Arguments) -> Result<Option<Trust>, String> {
    let hundredths: Option<u16> = arguments.number("hundredths")?;
    hundredths.map(|hundredths| Trust::try_from(hundredths).map_err(|error| error.to_string())).transpose()
}

/// Without any limit, the quota is removed.
fn quota(arguments: &mut Arguments) -> Result<Option<Quota>, String> {
    let quota = Quota {
        registrations: arguments.number("registrations")?,
        bytes: arguments.number("bytes")?,
        watchers: arguments.number("watchers")?,
        requests_per_second: arguments.number("requests")?,
    };
    Ok((quota != Quota::default()).then_some(quota))
}

/// Reads `weights=400,300,200,100`.
fn weights(arguments: &mut Arguments) -> Result<Option<RankWeights>, String> {
    let given = arguments.list("weights");
    if given.is_empty() {
        return Ok(None);
    }
    let numbers: Result<Vec<u16>, _> = given.iter().map(|number| number.parse()).collect();
    let numbers: [u16; 4] =
        numbers.map_err(|error| format!("weights: {error}"))?.try_into().map_err(|_| "four weights are wanted")?;
    RankWeights::try_from(numbers).map(Some).map_err(|error| error.to_string())
}

/// Reads `share=` in thousandths, `window_ms=`, `rate=` per minute and `min=` leases. Without any of them, protection
/// is off.
fn protection(arguments: &mut Arguments) -> Result<Option<Protection>, String> {
    let given: [Option<u32>; 4] = [
        arguments.number("share")?,
        arguments.number("window_ms")?,
        arguments.number("rate")?,
        arguments.number("min")?,
    ];
    if given.iter().all(Option::is_none) {
        return Ok(None);
    }
    let parts = given.map(|part| part.unwrap_or(1));
    Protection::try_from(parts).map(Some).map_err(|error| error.to_string())
}

fn target_name(arguments: &mut Arguments) -> Result<TargetName, String> {
    TargetName::parse(&arguments.subject::<String>()?).map_err(|error| error.to_string())
}

/// Reads `url=`, `form=`, `secret=` and `interval_ms=`. Without a URL, the target is removed.
fn target(arguments: &mut Arguments) -> Result<Option<AlertTarget>, String> {
    let Some(url) = arguments.take("url") else { return Ok(None) };
    let url = match url.strip_prefix("filler:") {
        Some(bytes) => "x".repeat(bytes.parse().unwrap_or(0)),
        None => url,
    };
    let secret = arguments.take("secret").unwrap_or_else(|| "a secret of some length".to_owned());
    Ok(Some(AlertTarget {
        url: url.into(),
        form: arguments.word("form")?.unwrap_or(AlertForm::Json),
        secret: AlertSecret::parse(&secret).ok_or("a secret has 16 to 128 bytes")?,
        interval_ms: arguments.number("interval_ms")?.unwrap_or(60_000),
    }))
}

pub(super) fn protecting(state: &State, tenant: &TenantId) -> String {
    let ProtectionStatus { protection: _, since, begun, suspects } = state.protection_status(tenant);
    let since = since.map_or("not in force".to_owned(), |since| format!("in force since {since}"));
    format!("{since}, begun {begun} times, {suspects} suspects")
}

/// The last failure of each service, and what has ended it.
pub(super) fn down_services(state: &State, tenant: &TenantId) -> Vec<String> {
    let line = |down: &Down| {
        let end = down.end.map_or(String::new(), |end| format!(", ended by {:?}", end.by));
        format!("{} down since r{}{end}", down.service(), down.revision)
    };
    state.downs_of(tenant, state.wall()).iter().map(line).collect()
}

/// Reads the ranking of a query: `weights=`, `prefer=`, `near_region=`, `near_zone=`, `near=LATITUDE,LONGITUDE`.
pub(super) fn ranking(arguments: &mut Arguments) -> Result<Ranking, String> {
    let requester = Location {
        region: arguments.take("near_region").map(Into::into),
        zone: arguments.take("near_zone").map(Into::into),
        coordinates: coordinates(arguments, "near")?,
    };
    Ok(Ranking { weights: weights(arguments)?, preferred: arguments.texts("prefer"), requester })
}

/// Reads `KEY=LATITUDE,LONGITUDE`.
pub(super) fn coordinates(arguments: &mut Arguments, key: &str) -> Result<Option<Coordinates>, String> {
    let given = arguments.list(key);
    if given.is_empty() {
        return Ok(None);
    }
    let degrees: Result<Vec<f64>, _> = given.iter().map(|number| number.parse()).collect();
    let degrees: [f64; 2] =
        degrees.map_err(|error| format!("{key}: {error}"))?.try_into().map_err(|_| "two numbers are wanted")?;
    Coordinates::from_degrees(degrees).map(Some).map_err(|error| error.to_string())
}

pub(super) fn answer(ruled: SettingOutcome) -> Vec<String> {
    if ruled.changed { Vec::new() } else { vec![format!("no change at r{}", ruled.revision)] }
}

/// The orders of registered instances, then the tenant's settings.
pub(super) fn list(state: &State, tenant: &TenantId) -> Vec<String> {
    let orders = state.orders(tenant, &rollcall_registry::Viewer::All).flat_map(|(id, orders)| {
        let each = [OrderTerms::MAINTENANCE, OrderTerms::DRAIN];
        each.into_iter().filter_map(move |terms| {
            let (kind, order) = (terms.kind(), orders.get(&terms)?);
            Some(format!("{id} {kind} since {} {:?}", order.since, order.reason.as_deref().unwrap_or_default()))
        })
    });
    let own =
        state.all_tenant_settings().filter(|ruling| ruling.tenant == *tenant).map(|ruling| line(&ruling.content));
    orders.chain(own).collect()
}

pub(super) fn row_line(ruling: &TenantSetting) -> String {
    format!("{} {}", ruling.tenant, line(&ruling.content))
}

fn line(content: &SettingContent) -> String {
    match content {
        SettingContent::Order { id, order } | SettingContent::OperatorOrder { id, order, .. } => {
            format!("absent {id} since {} {:?}", order.since, order.reason.as_deref().unwrap_or_default())
        }
        SettingContent::Trust { owner, trust } => format!("trust {owner} {}", trust.hundredths()),
        SettingContent::Access(mode) => format!("access {mode}"),
        SettingContent::Ranking(weights) => format!("ranking {:?}", <[u16; 4]>::from(*weights)),
        SettingContent::Quota(quota) => {
            let limits = QuotaKind::ALL.iter().filter_map(|kind| Some(format!(" {kind}={}", quota.limit(*kind)?)));
            format!("quota{}", limits.collect::<String>())
        }
        SettingContent::Checks(TenantChecks { scope, interval_ms: None }) => format!("checks {scope}"),
        SettingContent::Checks(TenantChecks { scope, interval_ms: Some(ms) }) => format!("checks {scope} every {ms}"),
        SettingContent::Protection(protection) => format!("protection {:?}", <[u32; 4]>::from(*protection)),
        SettingContent::Target { name, target, told } => {
            let AlertProgress { revision, begun, in_force } = told;
            format!("target {name} {} {target:?} up_to=r{revision} begun={begun} in_force={in_force}", target.url)
        }
        SettingContent::ProtectionState(vigil) => {
            let ProtectionState { begun, since, next_review, next_release, freed, quiet_until, lapses } = vigil;
            let since = since.map_or("-".to_owned(), |since| since.to_string());
            let freed = if *freed { " freed" } else { "" };
            format!(
                "vigil begun={begun} since={since} look={next_review} release={next_release} quiet={quiet_until} {lapses:?}{freed}"
            )
        }
    }
}

pub(super) fn usage(state: &State, tenant: &TenantId) -> Vec<String> {
    let Usage { registrations, bytes } = state.usage(tenant);
    vec![format!("{registrations} registrations of {bytes} bytes")]
}

pub(super) fn score(score: &Score) -> String {
    let Score { total, suspect: _, capability, health, proximity, trust } = score;
    format!(" {total} = capability {capability} health {health} proximity {proximity} trust {trust}")
}
