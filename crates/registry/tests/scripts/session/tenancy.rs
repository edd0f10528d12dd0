//! Tenants and `auth` in scripts.
//!
//! - `finish-upgrade` adopts the rules for tenants. `require-auth` and `end-auth` switch the cluster's `auth`.
//! - `create-tenant tenant=`, `remove-tenant tenant=` and `access MODE tenant=` change a tenant.
//! - `tenants` lists the tenants with their modes.

use rollcall_registry::{AccessMode, Command, SettingChange, State, TenancyCommand};

use super::arguments::Arguments;

/// The command, if the verb is one of these.
pub(super) fn command(verb: &str, arguments: &mut Arguments) -> Result<Option<Command>, String> {
    Ok(Some(Command::Tenancy(match verb {
        "finish-upgrade" => TenancyCommand::AdoptRules,
        "require-auth" => TenancyCommand::RequireAuth,
        "end-auth" => TenancyCommand::EndAuth,
        "create-tenant" => TenancyCommand::CreateTenant(arguments.tenant()?, AccessMode::Strict),
        "remove-tenant" => TenancyCommand::RemoveTenant(arguments.tenant()?),
        "access" => {
            let change = SettingChange::Access(arguments.subject::<AccessMode>()?);
            return Ok(Some(Command::ChangeSetting { tenant: arguments.tenant()?, change, by: None }));
        }
        _ => return Ok(None),
    })))
}

pub(super) fn list(state: &State) -> Vec<String> {
    let tenants = state.tenants_after(None).map(|tenant| format!("{tenant} {}", state.access_mode(tenant)));
    let auth = if state.requires_auth() { "with auth" } else { "without auth" };
    vec![format!("{auth}: {}", tenants.collect::<Vec<_>>().join(", "))]
}
