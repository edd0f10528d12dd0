//! The sources of `rollcall sync` that need an operator.

use rollcall_client::{Client, Error, with_sources};
use rollcall_sync::Error as SyncError;
use rollcall_sync::status::{self, Condition, SourceStatus};

use super::collect::impatient;
use super::facts::{Finding, Severity};
use super::gaps::Gaps;
use crate::args::Global;
use crate::command::{client_for_tenant, tenants};
use crate::failure::Failure;

/// Of all tenants, if the caller may list them. Adds to `gaps` what cannot be read.
pub(super) async fn examine(global: &Global, client: &Client, gaps: &mut Gaps) -> Result<Vec<Finding>, Failure> {
    let mut findings = Vec::new();
    let tenants = tenants(&impatient(client)).await.unwrap_or_else(|error| {
        gaps.add_failure("the sources of `rollcall sync` in other tenants", &error);
        vec![global.tenant.clone()]
    });
    for tenant in tenants {
        match status::read(&impatient(&client_for_tenant(global, tenant.as_deref())?)).await {
            Ok(sources) => findings.extend(sources.iter().filter_map(|source| judge(source, tenant.as_deref()))),
            Err(error) => {
                // If the cluster cannot answer, each further tenant would only add its timeout.
                let is_refusal =
                    matches!(&error, SyncError::Rollcall { source, .. } if matches!(source.status(), Some(400..500)));
                let whose =
                    tenant.filter(|_| is_refusal).map(|it| format!(" in the tenant {it}")).unwrap_or_default();
                gaps.parts.push(format!("the sources of `rollcall sync`{whose}: {}", with_sources(&error)));
                if !is_refusal {
                    break;
                }
            }
        }
    }
    Ok(findings)
}

async fn tenants(client: &Client) -> Result<Vec<Option<String>>, Error> {
    let all = tenants::list(client).await?;
    Ok(all.into_iter().filter(|it| it.instances > 0).map(|it| Some(it.tenant)).collect())
}

fn judge(source: &SourceStatus, tenant: Option<&str>) -> Option<Finding> {
    let (name, what) = match source.state {
        Condition::Ok => return None,
        Condition::Partial => ("source_partial", "is not copied whole"),
        Condition::Blind => ("source_blind", "is blind, so its copies will expire"),
        Condition::Waiting => ("source_waiting", "has two commands with different selections"),
        Condition::Stopped => ("source_stopped", "has stopped, so its copies will expire"),
    };
    let reason = source.failure.iter().chain(source.skipped.iter().map(|it| &it.what)).next();
    let what = format!("the source {} {what}: {}", source.source, reason.map_or("its log says why", String::as_str));
    let flag = tenant.map(|tenant| format!(" --tenant {tenant}")).unwrap_or_default();
    let help = format!("see `rollcall{flag} sync status`, and the log of that command");
    Some(Finding::new(Severity::Warning, name, what, help).in_tenant(tenant))
}
