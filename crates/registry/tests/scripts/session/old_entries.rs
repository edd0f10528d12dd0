//! Commands that only the logs of earlier releases have. `src/state/rules.rs` lists their rules.
//!
//! - `adopt` switches to today's rules for checks.
//! - `old-maintain ID [reason= | end=yes]` and `old-order ID [reason=]` are the maintenance of a client and of an
//!   operator, both without an author.
//! - `old-dismiss SERVICE failure=rN` dismisses one failure.
//! - `old_by=PRINCIPAL power=PREFIX,…` sets an actor whose scope has only prefixes of services.

use rollcall_registry::{Actor, Command, OrderKind, PrincipalId, SettingChange, WriteScope};

use super::arguments::Arguments;
use super::{access, tenant_settings};

/// `current_command` reads the verbs that all scripts have.
pub(super) fn command(
    verb: &str,
    arguments: &mut Arguments,
    current_command: impl FnOnce(&mut Arguments) -> Result<Command, String>,
) -> Result<Command, String> {
    let old_actor = old_actor(arguments)?;
    let command = match verb {
        "adopt" => Command::AdoptCheckRules,
        "old-maintain" => {
            let reason = arguments.take("reason").map(String::into_boxed_str);
            let maintenance = (!arguments.flag("end")).then_some(reason);
            let by = access::actor(arguments)?;
            Command::SetMaintenance { tenant: arguments.tenant()?, id: arguments.id()?, maintenance, by }
        }
        "old-order" => {
            let reason = arguments.take("reason").map(String::into_boxed_str);
            let change = SettingChange::GiveOrder { id: arguments.id()?, kind: OrderKind::Maintenance, reason };
            Command::ChangeSetting { tenant: arguments.tenant()?, change, by: None }
        }
        "old-dismiss" => {
            let failure = arguments.revision("failure")?.ok_or("a failure is missing")?;
            let change = SettingChange::Dismiss { service: tenant_settings::service(arguments)?, failure };
            Command::ChangeSetting { tenant: arguments.tenant()?, change, by: None }
        }
        _ => current_command(arguments)?,
    };
    Ok(match old_actor {
        Some(actor) => command.by(actor),
        None => command,
    })
}

fn old_actor(arguments: &mut Arguments) -> Result<Option<Actor>, String> {
    let Some(by) = arguments.take("old_by") else { return Ok(None) };
    let principal = PrincipalId::parse(&by).map_err(|error| error.to_string())?;
    Ok(Some(Actor { principal, scope: WriteScope::Services(arguments.texts("power").into()) }))
}
