//! `rollcall trust | ranking | checks | protection | alerts | tenant | pick`.

use rollcall_api::{
    AccessMode, AlertTargetInfo, AlertTargetRequest, AlertTargetsResponse, CheckScope, ChecksRequest, ChecksSetting,
    PickedInstance, ProtectionRequest, ProtectionResponse, QuotaLimits, QuotaResponse, RankInfo, RankingResponse,
    RemoveAlertTargetResponse, SetAlertTargetResponse, TestAlertResponse, TrustsResponse,
};
use rollcall_client::PickQuery;
use rollcall_text_file as text_file;

use super::{attempt, client, get, read_text, search, tenants};
use crate::args::{Access, Alerts, Checks, Global, Pick, Protection, Quota, Ranking, Tenant, Trust};
use crate::failure::Failure;
use crate::output::{self, Table};

pub(super) async fn trust(global: &Global, args: Trust) -> Result<(), Failure> {
    let client = client(global)?;
    let (owner, trust) = match args {
        Trust::Set { owner, trust } => (owner, Some(trust)),
        Trust::Unset { owner } => (owner, None),
        Trust::List => {
            let trusted = attempt("list the trust in owners", client.trust().await)?;
            return output::show(global.output, &trusted, trust_table);
        }
    };
    let info = attempt(format!("set the trust in `{owner}`"), client.set_trust(&owner, trust).await)?;
    output::show(global.output, &info, |info| {
        let owner = output::printable(&info.owner);
        match info.trust {
            Some(trust) => format!("{owner} is trusted with {trust} of 10\n"),
            None => format!("{owner} has no trust value, and counts as 5 of 10\n"),
        }
    })
}

fn trust_table(answer: &TrustsResponse) -> String {
    if answer.owners.is_empty() {
        return "no owner has a trust value\n".to_owned();
    }
    let mut table = Table::new(&["OWNER", "TRUST"]);
    for info in &answer.owners {
        table.row(vec![info.owner.clone(), info.trust.map_or_else(String::new, |trust| trust.to_string())]);
    }
    table.render()
}

pub(super) async fn ranking(global: &Global, args: Ranking) -> Result<(), Failure> {
    let client = client(global)?;
    let ranking = match args {
        Ranking::Show => attempt("show the ranking", client.ranking().await)?,
        Ranking::Set { weights } => attempt("set the ranking", client.set_ranking(Some(weights)).await)?,
        Ranking::Reset => attempt("reset the ranking", client.set_ranking(None).await)?,
    };
    output::show(global.output, &ranking, |RankingResponse { weights, default }| {
        let pairs = [
            ("capability", weights.capability.to_string()),
            ("health", weights.health.to_string()),
            ("proximity", weights.proximity.to_string()),
            ("trust", weights.trust.to_string()),
            ("chosen by", if *default { "nobody: the default" } else { "an operator" }.to_owned()),
        ];
        output::fields(&pairs)
    })
}

pub(super) async fn tenant(global: &Global, args: Tenant) -> Result<(), Failure> {
    match args {
        Tenant::Create { name, open } => tenants::create(global, name, open).await,
        Tenant::Remove { name } => tenants::remove(global, &name).await,
        Tenant::Quota(args) => quota(global, args).await,
        Tenant::Access(args) => access(global, args).await,
    }
}

async fn access(global: &Global, args: Access) -> Result<(), Failure> {
    let client = client(global)?;
    let access = match args {
        Access::Show => attempt("show the access mode", client.access_mode().await)?,
        Access::Set { mode } => attempt("set the access mode", client.set_access_mode(mode).await)?,
    };
    let is_strict = access.mode == AccessMode::Strict;
    if is_strict && client.caller_rights().await.is_ok_and(|caller| !caller.auth) {
        output::note("note: the mode has no effect until the nodes run with `auth`");
    }
    output::show(global.output, &access, |_| match is_strict {
        true => "strict: agents register only the services and capabilities that their scopes name\n".to_owned(),
        false => "open: an agent without scopes may register any service\n".to_owned(),
    })
}

async fn quota(global: &Global, args: Quota) -> Result<(), Failure> {
    let client = client(global)?;
    let quota = match args {
        Quota::Show => attempt("show the quota", client.quota().await)?,
        Quota::Set(limits) => {
            // A node replaces the whole quota, and refuses one without any limit.
            let present = attempt("read the quota", client.quota().await)?.limits;
            let wanted = Some(limits.applied_to(present)).filter(|wanted| *wanted != QuotaLimits::default());
            attempt("set the quota", client.set_quota(wanted).await)?
        }
        Quota::Clear => attempt("clear the quota", client.set_quota(None).await)?,
    };
    output::show(global.output, &quota, |QuotaResponse { tenant, limits, used }| {
        let mut table = Table::new(&["QUOTA", "LIMIT", "IN USE"]);
        for (name, limit, used) in [
            ("registrations", limits.registrations, Some(used.registrations)),
            ("bytes", limits.bytes, Some(used.bytes)),
            ("watchers at a node", limits.watchers, Some(used.watchers)),
            ("requests/s at a node", limits.requests_per_second, None),
        ] {
            let shown = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |number| number.to_string());
            table.row(vec![name.to_owned(), shown(limit), shown(used)]);
        }
        format!("tenant {}\n{}", output::printable(tenant), table.render())
    })
}

pub(super) async fn checks(global: &Global, args: Checks) -> Result<(), Failure> {
    let client = client(global)?;
    let checks = match args {
        Checks::Show => attempt("show which instances are checked", client.checks_setting().await)?,
        Checks::Set { scope, interval_ms } => {
            let present = attempt("read which instances are checked", client.checks_setting().await)?;
            let wanted = ChecksRequest { scope, interval_ms: interval_ms.or(present.interval_ms) };
            attempt("set which instances are checked", client.set_checks_setting(Some(wanted)).await)?
        }
        Checks::Reset => attempt("reset which instances are checked", client.set_checks_setting(None).await)?,
    };
    output::show(global.output, &checks, |report| {
        let ChecksSetting { scope, interval_ms, default, enabled, .. } = report;
        let checked = match scope {
            CheckScope::Nobody => "no instance",
            CheckScope::Asked => "instances whose registration asks for it",
            CheckScope::All => "all instances whose URL can be checked",
        };
        let pairs = [
            ("checked", checked.to_owned()),
            (
                "every",
                interval_ms.map_or("as each registration says".to_owned(), |ms| {
                    format!("{ms} ms, or as the registration says")
                }),
            ),
            ("chosen by", if *default { "nobody: the default" } else { "an operator" }.to_owned()),
            ("this node", if *enabled { "checks its share" } else { "checks nothing: checks = off" }.to_owned()),
        ];
        output::fields(&pairs)
    })
}

pub(super) async fn protection(global: &Global, args: Protection) -> Result<(), Failure> {
    let client = client(global)?;
    let protection = match args {
        Protection::Show => attempt("show the protection", client.protection().await)?,
        Protection::Set { share, window_ms, release_per_minute, leases_min } => {
            let present = attempt("read the protection", client.protection().await)?.protection;
            let rule = ProtectionRequest {
                share,
                window_ms: window_ms.or(present.map(|rule| rule.window_ms)),
                release_per_minute: release_per_minute.or(present.map(|rule| rule.release_per_minute)),
                leases_min: leases_min.or(present.map(|rule| rule.leases_min)),
            };
            attempt("set the protection", client.set_protection(Some(rule)).await)?
        }
        Protection::Off => attempt("switch the protection off", client.set_protection(None).await)?,
        Protection::Release => attempt("end the protection", client.release_suspects().await)?,
    };
    output::show(global.output, &protection, |answer: &ProtectionResponse| {
        let rule = match answer.protection {
            None => "never: protection is off".to_owned(),
            Some(rule) => format!(
                "if more than {} of at least {} leases would expire within {} ms",
                rule.share, rule.leases_min, rule.window_ms
            ),
        };
        let rate = answer
            .protection
            .map_or_else(String::new, |rule| format!("{} suspects in a minute", rule.release_per_minute));
        let in_force = match &answer.since {
            Some(since) => format!("since {since}"),
            None => "no".to_owned(),
        };
        let pairs = [
            ("begins", rule),
            ("removes", rate),
            ("in force", in_force),
            ("begun", format!("{} times", answer.begun)),
            ("suspects", format!("{} of {} instances", answer.suspects, answer.instances)),
        ];
        output::fields(&pairs)
    })
}

pub(super) async fn alerts(global: &Global, args: Alerts) -> Result<(), Failure> {
    let client = client(global)?;
    match args {
        Alerts::List => {
            let targets = attempt("list the targets of alerts", client.alert_targets().await)?;
            output::show(global.output, &targets, alert_table)
        }
        Alerts::Set { name, url, format, secret_file, interval_ms } => {
            let secret = secret_file.as_deref().map(read_text).transpose()?;
            let secret = secret.map(|secret| text_file::trim_secret(&secret).to_owned());
            let targets = attempt("list the targets of alerts", client.alert_targets().await)?.targets;
            let present = targets.iter().find(|target| target.name == name);
            let format = format.or(present.map(|target| target.format));
            let interval_ms = interval_ms.or(present.map(|target| target.interval_ms));
            let request = AlertTargetRequest { url, format, secret, interval_ms };
            let answer = client.set_alert_target(&name, &request).await;
            let answer = attempt(format!("send alerts to `{name}`"), answer)?;
            output::show(global.output, &answer, |SetAlertTargetResponse { target, secret }| {
                let name = output::printable(&target.name);
                match secret {
                    Some(secret) => {
                        format!("alerts go to {name}, signed with this secret, which is shown only once:\n{secret}\n")
                    }
                    None => format!("alerts go to {name}\n"),
                }
            })
        }
        Alerts::Remove { name } => {
            let answer = client.remove_alert_target(&name).await;
            let answer = attempt(format!("remove the target `{name}`"), answer)?;
            output::show(global.output, &answer, |RemoveAlertTargetResponse { name, removed }| {
                let name = output::printable(name);
                if *removed { format!("{name} was removed\n") } else { format!("{name} was not a target\n") }
            })
        }
        Alerts::Test { name } => {
            let answer = attempt(format!("test the target `{name}`"), client.test_alert_target(&name).await)?;
            output::show(global.output, &answer, |TestAlertResponse { name, delivered, .. }| match delivered {
                true => format!("{} accepted a test alert\n", output::printable(name)),
                false => String::new(),
            })?;
            let why = output::printable(&answer.error.unwrap_or_default());
            if answer.delivered { Ok(()) } else { Err(Failure::TestAlertFailed { name, why }) }
        }
    }
}

fn alert_table(answer: &AlertTargetsResponse) -> String {
    if answer.targets.is_empty() {
        return "there are no targets for alerts\n".to_owned();
    }
    let mut table = Table::new(&["NAME", "FORMAT", "INTERVAL", "SENT UP TO", "URL", "STATE"]);
    for target in &answer.targets {
        table.row(vec![
            target.name.clone(),
            target.format.to_string(),
            format!("{} ms", target.interval_ms),
            target.told_revision.to_string(),
            target.url.clone(),
            delivery(target),
        ]);
    }
    table.render()
}

fn delivery(AlertTargetInfo { waiting, last_success_at, last_error, .. }: &AlertTargetInfo) -> String {
    // These times have one format, in which their order is that of their texts.
    let failure = last_error.as_ref().filter(|error| last_success_at.as_ref().is_none_or(|at| *at < error.at));
    match (waiting, failure, last_success_at) {
        (None, ..) => "unknown, because no leader answers".to_owned(),
        (Some(waiting), Some(error), _) => format!("fails, with {waiting} waiting: {}", error.detail),
        (_, None, Some(_)) => "works".to_owned(),
        (_, None, None) => "no alert yet".to_owned(),
    }
}

pub(super) async fn pick(global: &Global, mut args: Pick) -> Result<(), Failure> {
    let (task, excluded) = (args.task.take(), std::mem::take(&mut args.exclude));
    let (client, query) = (client(global)?, PickQuery::from(args));
    let picker = client.picker(&query).exclude(excluded);
    if let Some(task) = task {
        return search::pick(global, &task, &picker).await;
    }
    let picked = attempt("pick an instance", picker.pick().await)?;
    output::show(global.output, &picked, choice)
}

/// Formats a picked instance, and how it was picked.
pub(super) fn choice(PickedInstance { service, strategy, candidates, version_range, .. }: &PickedInstance) -> String {
    let range = version_range.as_ref().map(|range| format!(" in {range}")).unwrap_or_default();
    format!("{}picked by {strategy} from {candidates} candidates{range}\n", get::describe(service))
}

pub(super) fn rank(rank: &RankInfo) -> String {
    let RankInfo { score, capability, health, proximity, trust } = rank;
    format!("{score:.3} (capability {capability}, health {health}, proximity {proximity}, trust {trust})")
}
