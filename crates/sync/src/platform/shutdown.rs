//! Takes the instances of a machine out when it shuts down. The signal is the same as for a restart of the command.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use rollcall_client::api::Status;
use rollcall_client::with_sources;
use tokio::process::Command;
use tokio::time::timeout;

use super::workload::WorkloadForm;
use crate::copies::Copies;
use crate::error::Error;
use crate::plan::Step;
use crate::reconciler::{Change, Host, REQUESTS_MAX, Registry, Target};

/// A cluster that is down must not hold up the machine.
const TIME_MAX: Duration = Duration::from_secs(10);

pub(super) async fn leave(copies: &Copies<'_, WorkloadForm<'_>>, host: &dyn Host) {
    let leaving = async { if is_machine_stopping().await { take_out(copies, host).await } else { Ok(()) } };
    let reason = match timeout(TIME_MAX, leaving).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => with_sources(&error),
        Err(_) => "systemd or Rollcall does not answer".to_owned(),
    };
    host.tell(&format!("{reason}; copies may be offered until they expire"));
}

/// False without systemd.
async fn is_machine_stopping() -> bool {
    let output = Command::new("systemctl").arg("is-system-running").kill_on_drop(true).output().await;
    output.is_ok_and(|output| output.stdout.trim_ascii() == b"stopping")
}

async fn take_out(copies: &Copies<'_, WorkloadForm<'_>>, host: &dyn Host) -> Result<(), Error> {
    let steps = stream::iter(copies.entries().await?).map(async |(id, copy)| {
        let after = copy.instance.with_reason(Status::Maintenance, "its machine shuts down");
        let step = Step { id, before: Some(copy.instance), after: Some(after) };
        copies.perform(&step).await?;
        Change::new(&step, Registry::Rollcall).iter().for_each(|change| host.report(change));
        Ok(())
    });
    steps.buffer_unordered(REQUESTS_MAX).fold(Ok(()), async |all, one| all.and(one)).await
}
