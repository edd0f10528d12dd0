//! Named checks, machines and clients' orders in scripts.
//!
//! The subject is the id of an instance, or `@MACHINE`. A check is `ID:SOURCE`, with a TTL in milliseconds, `nodes`, a URL,
//! a path or `fixed` as its source.
//!
//! - `register ID … lifetime= [checks=CHECK,… machine= replace=yes]` and `put-check SUBJECT checks=CHECK`, both with
//!   `[first= remove_after_ms= secret= notes_bytes=]`
//! - `remove-check SUBJECT id=`, `report SUBJECT id= state= [output=]`, `find SUBJECT id= version= state=`
//! - `own-order SUBJECT [reason= label= reported=]` ends the maintenance without a reason.
//! - `silent SUBJECT id= [version=]` and `silent ID lease= verdict=`, both with `[wait_ms= obstacle=yes]`
//! - `health SUBJECT` shows the checks.

use rollcall_registry::{
    Basis, Check, CheckDefinition, CheckSecret, CheckSource, CheckState, ClientOrder, Command, HealthChange,
    InstanceId, NewCheck, RegisteredChecks, State, Subject, TenantId, Unanswered, Verdict,
};

use super::arguments::Arguments;

fn text(arguments: &mut Arguments, key: &str) -> Option<Box<str>> {
    arguments.take(key).map(Into::into)
}

fn subject(arguments: &mut Arguments) -> Result<Subject, String> {
    let name: String = arguments.subject()?;
    match name.strip_prefix('@') {
        Some(machine) => Ok(Subject::Machine(machine.into())),
        None => InstanceId::parse(&name).map(Subject::Instance).map_err(|error| error.to_string()),
    }
}

fn new_checks(arguments: &mut Arguments) -> Result<Vec<NewCheck>, String> {
    let first = arguments.word("first")?.unwrap_or(CheckState::Unchecked);
    let remove_after_ms = arguments.number("remove_after_ms")?;
    let secret = arguments.take("secret").as_deref().map(CheckSecret::new);
    let notes: Box<str> = "x".repeat(arguments.number("notes_bytes")?.unwrap_or(0)).into();
    let parse = |check: &String| {
        let (id, source) = check.split_once(':').ok_or("a check is ID:SOURCE")?;
        let source = match source {
            "nodes" => CheckSource::Nodes { spec: "{}".to_owned().into() },
            "fixed" => CheckSource::Fixed,
            url if url.contains('/') => CheckSource::Nodes { spec: format!(r#"{{"url":"{url}"}}"#).into() },
            ms => CheckSource::Reports { ttl_ms: ms.parse().map_err(|error| format!("{check}: {error}"))? },
        };
        let definition =
            CheckDefinition { id: id.into(), name: "".into(), notes: notes.clone(), source, remove_after_ms };
        Ok(NewCheck { definition, secret: secret.clone(), first, output: "".into() })
    };
    arguments.list("checks").iter().map(parse).collect()
}

pub(super) fn registered(arguments: &mut Arguments) -> Result<Option<Box<RegisteredChecks>>, String> {
    let Some(lifetime) = arguments.word("lifetime")? else { return Ok(None) };
    let (replace, machine) = (arguments.flag("replace"), text(arguments, "machine"));
    Ok(Some(Box::new(RegisteredChecks { checks: new_checks(arguments)?, replace, machine, lifetime })))
}

pub(super) fn command(verb: &str, tenant: TenantId, arguments: &mut Arguments) -> Result<Command, String> {
    let [id, output] = ["id", "output"].map(|key| text(arguments, key).unwrap_or_default());
    let state = arguments.word("state")?.ok_or("a state is missing");
    let change = match verb {
        "put-check" => HealthChange::PutCheck(new_checks(arguments)?.pop().ok_or("a check is missing")?.into()),
        "remove-check" => HealthChange::RemoveCheck { id },
        "report" => HealthChange::Report { id, state: state?, output },
        "find" => {
            let version = arguments.number("version")?.ok_or("a version is missing")?;
            HealthChange::Observe { id, version, state: state?, output }
        }
        "silent" => {
            let (version, state, output) = match arguments.number("lease")?.zip(arguments.word::<Verdict>("verdict")?)
            {
                Some((lease, verdict)) => (lease, verdict.into(), "".into()),
                None => (arguments.number("version")?.unwrap_or(0), CheckState::Critical, "unanswered".into()),
            };
            let wait_ms = arguments.number("wait_ms")?.unwrap_or(0);
            let basis = if arguments.flag("obstacle") { Basis::Obstacle } else { Basis::Silence };
            let finding = Box::new(Unanswered { id, version, state, output, basis, wait_ms });
            return Ok(Command::Unanswered { tenant, subject: subject(arguments)?, finding });
        }
        "set-machine" => HealthChange::SetMachine(id),
        "own-order" => HealthChange::Order(ClientOrder {
            maintenance: text(arguments, "reason").map(Some),
            label: text(arguments, "label"),
            reported: arguments.word("reported")?,
        }),
        _ => return Err("no such command".to_owned()),
    };
    Ok(Command::Health { tenant, subject: subject(arguments)?, change, by: None })
}

pub(super) fn show(state: &State, arguments: &mut Arguments) -> Result<String, String> {
    let (tenant, subject) = (arguments.tenant()?, subject(arguments)?);
    let found = match &subject {
        Subject::Instance(id) => {
            state.named(&tenant, id, None).map(|it| (it.rare.named_checks(), it.rare.order_label()))
        }
        Subject::Machine(name) => state.machine(&tenant, name).map(|machine| (machine.checks(), None)),
    };
    let Some((checks, label)) = found else { return Ok(format!("{}: unknown", subject.name())) };
    let shown = |check: &Check| {
        let secret = state.check_secret(&tenant, &subject, check.id()).map(CheckSecret::expose);
        assert!(secret.is_none_or(|secret| !format!("{state:?}").contains(secret)), "`Debug` shows a secret");
        let words = [check.id(), check.state.as_str(), &check.output, secret.unwrap_or_default()];
        words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
    };
    let parts: Vec<_> = checks.iter().map(shown).chain(label.map(str::to_owned)).collect();
    Ok(format!("{}: [{}]", subject.name(), parts.join(", ")))
}
