//! Copies from one registry to the other, until one of them fails for a while.
//!
//! A round compares both, and changes the copies that differ. The next one follows after a change, or when leases
//! must be renewed.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use rollcall_client::with_sources;
use serde::Serialize;
use tokio::time::{Instant, sleep, sleep_until};

use crate::error::Error;
use crate::instance::{Instance, Status};
use crate::lock::Lock;
use crate::plan::{Caution, Entries, Listing, Plan, Position, RETURN_TIME_MAX, Step, apply, is_copy, plan};

/// A registry that answers again within this time had no outage.
pub(crate) const OUTAGE_MIN: Duration = Duration::from_secs(15);

const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Between two rounds, so that many changes in a row need few.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// Until a refused change is tried again.
const REFUSAL_PAUSE: Duration = Duration::from_secs(60);

/// How many copies are changed at once.
pub(crate) const REQUESTS_MAX: usize = 16;

/// A wrong setting can affect every copy. The others are only counted.
const REFUSALS_TOLD_MAX: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Registry {
    Rollcall,
    Consul,
}

impl fmt::Display for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Rollcall => "rollcall",
            Self::Consul => "consul",
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// Registers a copy, or replaces it.
    Copy,
    /// Changes only the status of a copy.
    Status,
    Remove,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Copy => "copy",
            Self::Status => "status",
            Self::Remove => "remove",
        })
    }
}

/// A change of a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Change {
    pub action: Action,
    /// The registry that has the copy.
    pub registry: Registry,
    pub id: String,
    pub service: String,
    /// Host and port.
    pub address: String,
    pub status: Status,
}

impl Change {
    /// None for a step without an effect.
    pub(crate) fn new(step: &Step, registry: Registry) -> Option<Self> {
        let action = match (&step.before, &step.after) {
            (_, None) => Action::Remove,
            (Some(before), Some(after)) if before.differs_only_in_status(after) => Action::Status,
            (_, Some(_)) => Action::Copy,
        };
        let instance = step.after.as_ref().or(step.before.as_ref())?;
        Some(Self {
            action,
            registry,
            id: step.id.clone(),
            service: instance.service.clone(),
            address: instance.address(),
            status: instance.status,
        })
    }
}

/// The program around the engine.
pub trait Host {
    /// Tells the operator what the engine waits for, or what does not work.
    fn tell(&self, line: &str);

    /// Reports a change that was made, or that would be made.
    fn report(&self, change: &Change);
}

/// The registry of the originals.
pub(crate) trait Source {
    /// Waits until the instances are known.
    async fn load(&mut self) -> Result<(), Error>;

    /// Waits for a change. After an error, the source cannot continue.
    async fn changed(&mut self) -> Result<(), Error>;

    fn listing(&self) -> &Listing;

    fn position(&self) -> Position;
}

/// The registry that gets the copies.
pub(crate) trait Target {
    const REGISTRY: Registry;
    /// How often the copies are read again. Others can change or remove them too.
    const READ_INTERVAL: Duration;

    /// Returns all copies, and perhaps other instances.
    async fn entries(&self) -> Result<Entries, Error>;

    async fn perform(&self, step: &Step) -> Result<(), Error>;

    /// Renews the leases of copies with these ids.
    async fn renew(&self, copies: &[(&str, Status)]) -> Result<(), Error>;
}

/// What a registry refused. It is tried again after a pause.
struct Refusal {
    after: Option<Instance>,
    reason: String,
    until: Instant,
}

pub(crate) struct Copying<'r, T> {
    target: T,
    /// The name of the originals' registry.
    origin: &'r str,
    keep: Duration,
    lock: &'r Lock,
    caution: &'r mut Caution,
    host: &'r dyn Host,
    /// The instances at the target, as they were last read or changed.
    there: Entries,
    refusals: BTreeMap<String, Refusal>,
    read_at: Instant,
    renew_at: Instant,
    has_begun: bool,
    are_removals_delayed: bool,
}

impl<'r, T: Target> Copying<'r, T> {
    pub(crate) fn new(
        target: T,
        origin: &'r str,
        keep: Duration,
        lock: &'r Lock,
        caution: &'r mut Caution,
        host: &'r dyn Host,
    ) -> Self {
        let now = Instant::now();
        Self {
            target,
            origin,
            keep,
            lock,
            caution,
            host,
            there: Entries::new(),
            refusals: BTreeMap::new(),
            read_at: now,
            renew_at: now,
            has_begun: false,
            are_removals_delayed: false,
        }
    }

    /// Ends with an error that a retry cannot fix, or that lasts.
    pub(crate) async fn run(mut self, source: &mut impl Source) -> Result<Infallible, Error> {
        source.load().await?;
        let mut failing_since = None;
        loop {
            let wake_at = match self.round(source).await {
                Ok(()) => {
                    failing_since = None;
                    self.read_at.min(self.renew_at)
                }
                Err(error) => {
                    let now = Instant::now();
                    // It is not known which changes were made.
                    self.read_at = now;
                    let is_lasting = now - *failing_since.get_or_insert(now) >= OUTAGE_MIN;
                    if is_lasting || !error.is_transient() || self.lock.check().is_err() {
                        return Err(error);
                    }
                    now + RETRY_PAUSE
                }
            };
            sleep(ROUND_PAUSE).await;
            tokio::select! {
                changed = source.changed() => changed?,
                () = sleep_until(wake_at) => {}
            }
        }
    }

    async fn round(&mut self, source: &impl Source) -> Result<(), Error> {
        let now = Instant::now();
        if self.read_at <= now {
            self.there = self.target.entries().await?;
            self.read_at = now + T::READ_INTERVAL;
            self.refusals.retain(|_, refusal| now < refusal.until + REFUSAL_PAUSE);
        }
        let Plan { mut steps, present } = plan(source.listing(), &self.there, self.origin);
        if self.must_delay_removals(&steps, source.position(), now) {
            steps.retain(|step| !step.is_removal());
        }
        steps.retain(|step| {
            let refusal = self.refusals.get(&step.id).filter(|refusal| refusal.after == step.after);
            refusal.is_none_or(|refusal| refusal.until <= now)
        });
        if steps.iter().any(Step::is_removal) {
            // If Rollcall has lost or restored its data, it refuses this.
            self.lock.renew().await?;
        }
        self.lock.check()?;
        self.perform(steps, now).await?;
        if self.renew_at <= now {
            let status = |id: &String| self.there.get(id).map(|entry| entry.instance.status);
            let copies: Vec<_> = present.iter().filter_map(|id| Some((id.as_str(), status(id)?))).collect();
            self.target.renew(&copies).await?;
            self.renew_at = now + self.keep / 10;
        }
        Ok(())
    }

    /// Whether the originals may be missing only because their registry has lost its data.
    fn must_delay_removals(&mut self, steps: &[Step], position: Position, now: Instant) -> bool {
        let missing = steps.iter().filter(|step| step.is_removal()).count();
        self.caution.note_position(position, now);
        if !std::mem::replace(&mut self.has_begun, true) {
            let copies = self.there.values().filter(|entry| is_copy(entry, self.origin)).count();
            self.caution.note_start(missing, copies, now);
        }
        let must_delay = missing > 0 && self.caution.is_needed(now);
        if must_delay && !self.are_removals_delayed {
            let (origin, minutes) = (self.origin, RETURN_TIME_MAX.as_secs() / 60);
            self.host.tell(&format!(
                "{missing} originals are missing at {origin}, which may have lost its data: their copies stay for up \
                 to {minutes} minutes"
            ));
        }
        self.are_removals_delayed = must_delay;
        must_delay
    }

    /// Ends at the first error that concerns more than one copy.
    async fn perform(&mut self, steps: Vec<Step>, now: Instant) -> Result<(), Error> {
        let (target, mut refused) = (&self.target, 0);
        let results = stream::iter(steps).map(|step| async move {
            let result = target.perform(&step).await;
            (step, result)
        });
        let mut results = results.buffer_unordered(REQUESTS_MAX);
        while let Some((step, result)) = results.next().await {
            match result {
                Ok(()) => {
                    if let Some(change) = Change::new(&step, T::REGISTRY) {
                        self.host.report(&change);
                    }
                    self.refusals.remove(&step.id);
                    apply(&mut self.there, step, self.origin);
                }
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => {
                    let Step { id, after, .. } = step;
                    let reason = with_sources(&error);
                    if self.refusals.get(&id).is_none_or(|before| before.reason != reason) {
                        refused += 1;
                        if refused <= REFUSALS_TOLD_MAX {
                            self.host.tell(&format!("the copy {id} cannot be changed in {}: {reason}", T::REGISTRY));
                        }
                    }
                    self.refusals.insert(id, Refusal { after, reason, until: now + REFUSAL_PAUSE });
                }
            }
        }
        if refused > REFUSALS_TOLD_MAX {
            self.host.tell(&format!("{} more copies cannot be changed", refused - REFUSALS_TOLD_MAX));
        }
        Ok(())
    }
}
