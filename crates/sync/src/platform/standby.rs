//! Decides when a process may take the lock of a platform.
//!
//! One with another selection would remove what the holder has registered. In a rolling change of flags that is wanted,
//! and only time tells the two cases apart: the former command ends soon, and does not come back.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::source::Originals;
use super::workload::WorkloadForm;
use crate::error::Error;
use crate::lock::Lock;
use crate::reconciler::RETRY_PAUSE;
use crate::state::{Gap, Report};

/// How long the lock stays free for a command that restarts.
const RESTART_TIME_MAX: Duration = Duration::from_secs(20);

/// Two selections side by side are a fault after the first time. After the second, they are no change of flags.
const USUAL_CHANGE_TIME: Duration = Duration::from_secs(30);
const CHANGE_TIME_MAX: Duration = Duration::from_secs(300);

/// A holder with another selection.
struct Rival {
    difference: String,
    first_seen: Instant,
    last_seen: Instant,
}

impl Rival {
    /// None once this process may take its place.
    fn obstacle(&self, keep: Duration, now: Instant) -> Option<(Gap, String)> {
        let time = self.last_seen - self.first_seen;
        let next = match time < CHANGE_TIME_MAX {
            true if now > self.last_seen + RESTART_TIME_MAX.min(keep / 4) => return None,
            true => "it takes over only if that one ends soon, and stays away",
            false => "it will not take over unless it is restarted",
        };
        let text = format!(
            "this command is no standby, and {next}. Each selection needs its own --source: {}",
            self.difference
        );
        Some((if time < USUAL_CHANGE_TIME { Gap::Unfit } else { Gap::Faulty }, text))
    }
}

/// What one side does not name counts as equal.
fn difference(own: &Report, other: &Report) -> Option<String> {
    let pairs = [("flags", &own.selection, &other.selection), ("address", &own.address, &other.address)];
    pairs.into_iter().find_map(|(what, own, other)| {
        let (own, other) = own.as_ref().zip(other.as_ref()).filter(|(own, other)| own != other)?;
        Some(format!("it has the {what} `{own}`, and the other one `{other}`"))
    })
}

pub(super) struct Standby<'s> {
    origin: &'s str,
    keep: Duration,
    lock: &'s Lock,
    /// Shows operators that this process waits beside a rival.
    notice: &'s Lock,
    rival: Option<Rival>,
}

impl<'s> Standby<'s> {
    pub(super) fn new(origin: &'s str, keep: Duration, lock: &'s Lock, notice: &'s Lock) -> Self {
        Self { origin, keep, lock, notice, rival: None }
    }

    /// Waits until the platform answers. Returns the identity that the lock names then.
    pub(super) async fn acquire(&mut self, originals: &mut Originals<'_>) -> Result<Option<String>, Error> {
        loop {
            let seen = timeout(RETRY_PAUSE, originals.begin()).await.ok();
            self.give_way(seen.clone().flatten()).await?;
            match seen {
                Some(identity) => {
                    return self.lock.acquire(identity.as_deref().unwrap_or_default()).await.map(|()| identity);
                }
                None => self.lock.show_failure().await,
            }
        }
    }

    async fn give_way(&mut self, identity: Option<String>) -> Result<(), Error> {
        let (holder, now) = (self.lock.holder().await?, Instant::now());
        if let Some(holder) = holder {
            WorkloadForm { origin: self.origin, identity }.check_platform(&holder.place)?;
            // A command that has just failed names none, and may come back.
            if holder.state.selection.is_some() {
                let first_seen = self.rival.as_ref().map_or(now, |rival| rival.first_seen);
                let difference = difference(&self.lock.state().report, &holder.state);
                self.rival = difference.map(|difference| Rival { difference, first_seen, last_seen: now });
            }
        }
        let Some((gap, reason)) = self.rival.as_ref().and_then(|rival| rival.obstacle(self.keep, now)) else {
            self.rival = None;
            self.notice.release().await;
            return Ok(());
        };
        self.notice.state().note_read([(gap, reason.clone())], now);
        // Another process may show it already.
        let _ = self.notice.acquire("").await;
        Err(Error::Platform { action: format!("copy from {}", self.origin), reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_short_overlap_is_a_change_of_flags() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for (last_seen, now, gap) in
            [(5, 20, Some(Gap::Unfit)), (5, 26, None), (60, 60, Some(Gap::Faulty)), (300, 9_000, Some(Gap::Faulty))]
        {
            let rival = Rival { difference: String::new(), first_seen: start, last_seen: at(last_seen) };
            assert_eq!(rival.obstacle(Duration::from_secs(3_600), at(now)).map(|it| it.0), gap, "{now}");
        }
    }
}
