//! Makes a [`Target`] have a copy of each instance of a [`Source`], until one of them fails for a while.
//!
//! A round compares both, and changes the copies that differ. The next one follows after a change, or when leases
//! must be renewed.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::stream::{self, StreamExt};
use rollcall_client::with_sources;
use serde::Serialize;
use tokio::time::{Instant, sleep, sleep_until};

use crate::error::Error;
use crate::lock::Lock;
use crate::plan::{Caution, Entries, Item, Listing, Plan, Position, RETURN_TIME_MAX, Step, apply, is_copy, plan};
use crate::state::Gap;

/// A registry that answers again within this time had no outage.
pub(crate) const OUTAGE_MIN: Duration = Duration::from_secs(15);

pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Between two rounds, so that many changes in a row need few.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// Until a refused change is tried again.
const REFUSAL_PAUSE: Duration = Duration::from_secs(60);

/// Until the copies are read after a refusal. A full quota causes refusals in many rounds in a row.
const READ_DELAY: Duration = Duration::from_secs(5);

/// How many copies are changed at once.
pub(crate) const REQUESTS_MAX: usize = 16;

/// A round with more would delay renewals, and the news that an instance stops.
const ROUND_STEPS_MAX: usize = 256;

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
    /// This and the next are for static entries.
    Add,
    Change,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Copy => "copy",
            Self::Status => "status",
            Self::Remove => "remove",
            Self::Add => "add",
            Self::Change => "change",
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
    pub status: String,
}

impl Change {
    /// None for a step without an effect.
    pub(crate) fn new(step: &Step<impl Item>, registry: Registry) -> Option<Self> {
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
            service: instance.service().to_owned(),
            address: instance.address(),
            status: instance.status(),
        })
    }
}

/// What to do with the copies.
pub enum Task<'t> {
    /// Keeps them up to date until the shutdown. They then stay until their leases end, or until another process renews
    /// them. Fails only with an error that a retry cannot fix.
    Copy { shutdown: LocalBoxFuture<'t, ()> },
    /// Reports what would change first, and changes nothing. Fails if one side does not answer.
    Compare,
    /// Removes all. Fails if another process would make them again.
    Remove,
}

/// The program around the engine.
pub trait Host {
    /// Tells the operator what the engine waits for, or what does not work.
    fn tell(&self, line: &str);

    /// Reports a change that was made, or that would be made.
    fn report(&self, change: &Change);
}

/// Says which instances should exist.
pub(crate) trait Source<I> {
    /// Waits until the instances are known.
    async fn load(&mut self) -> Result<(), Error>;

    /// Waits for a change. After an error, the source cannot continue.
    async fn changed(&mut self) -> Result<(), Error>;

    /// `there` has the copies, for a source that does not know everything about an instance yet.
    fn listing(&mut self, there: &Entries<I>) -> &Listing<I>;

    /// None if the source cannot forget instances that still run.
    fn position(&self) -> Option<Position>;

    /// What the listing lacks, and why.
    fn gaps(&self) -> Vec<(Gap, String)> {
        Vec::new()
    }
}

/// The registry that gets the copies.
pub(crate) trait Target {
    type Item: Item;

    const REGISTRY: Registry;
    /// How often the copies are read again. Others can change or remove them too.
    const READ_INTERVAL: Duration;

    /// Returns all copies, and perhaps other instances.
    async fn entries(&self) -> Result<Entries<Self::Item>, Error>;

    async fn perform(&self, step: &Step<Self::Item>) -> Result<(), Error>;

    /// Renews the leases of copies with these ids. Returns whether that has shown that one is lost.
    async fn renew(&self, copies: &[(&str, &Self::Item)]) -> Result<bool, Error>;
}

/// What a registry refused. It is tried again after a pause.
struct Refusal<I> {
    after: Option<I>,
    reason: String,
    until: Instant,
}

pub(crate) struct Reconciler<'r, T: Target> {
    target: T,
    /// The name of the originals' registry.
    origin: &'r str,
    keep: Duration,
    lock: &'r Lock,
    caution: &'r mut Caution,
    host: &'r dyn Host,
    /// The instances at the target, as they were last read or changed.
    there: Entries<T::Item>,
    refusals: BTreeMap<String, Refusal<T::Item>>,
    /// As in the last listing.
    doubtful: BTreeSet<String>,
    /// Without the lock: the copies that another selection seems to have made. None before the first round.
    foreign: Option<BTreeSet<String>>,
    read_at: Instant,
    renew_at: Instant,
    has_begun: bool,
    are_removals_delayed: bool,
}

impl<'r, T: Target> Reconciler<'r, T> {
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
            doubtful: BTreeSet::new(),
            foreign: None,
            read_at: now,
            renew_at: now,
            has_begun: false,
            are_removals_delayed: false,
        }
    }

    /// Copies until an outage begins or the lock is lost, and leaves the lock idle. Fails if that cannot end by itself.
    pub(crate) async fn run(self, source: &mut impl Source<T::Item>) -> Result<(), Error> {
        let (lock, host) = (self.lock, self.host);
        host.tell(&format!("copying from {} to {}", self.origin, T::REGISTRY));
        if lock.is_waived() {
            host.tell("the quota has no room for the lock: copying without it, and without alerts for this source");
        }
        let error = tokio::select! {
            Err(error) = self.rounds(source) => error,
            error = lock.keep() => error,
        };
        if error.is_transient() {
            // The source may have noted a more exact reason.
            if !matches!(error, Error::Rollcall { .. } | Error::Locked { .. })
                && lock.state().report.failure.is_none()
            {
                lock.note_failure(&error);
            }
            // A process that reaches both sides can continue.
            lock.pause().await;
            host.tell(&format!("{}; all copies in {} stay as they are", with_sources(&error), T::REGISTRY));
            return Ok(());
        }
        Err(error)
    }

    /// Ends with an error that a retry cannot fix, or that lasts.
    async fn rounds(mut self, source: &mut impl Source<T::Item>) -> Result<Infallible, Error> {
        source.load().await?;
        let mut failing_since = None;
        loop {
            let began_at = Instant::now();
            let wake_at = match self.round(source).await {
                Ok(is_complete) => {
                    failing_since = None;
                    let retries =
                        self.refusals.values().map(|refusal| refusal.until).filter(|until| began_at < *until);
                    if is_complete {
                        retries.fold(self.read_at.min(self.renew_at), Instant::min)
                    } else {
                        Instant::now()
                    }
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
                biased;
                changed = source.changed() => changed?,
                () = sleep_until(wake_at) => {}
            }
        }
    }

    /// Returns false if steps are left for the next one.
    async fn round(&mut self, source: &mut impl Source<T::Item>) -> Result<bool, Error> {
        let now = Instant::now();
        if self.read_at <= now {
            self.there = self.target.entries().await?;
            self.read_at = now + T::READ_INTERVAL;
        }
        let listing = source.listing(&self.there);
        let Plan { mut steps, present } = plan(listing, &self.there, self.origin);
        // Copies that are known again may be about to expire.
        if !std::mem::replace(&mut self.doubtful, listing.doubtful.clone()).is_subset(&listing.doubtful) {
            self.renew_at = now;
        }
        self.refusals = steps.iter().filter_map(|step| self.refusals.remove_entry(&step.id)).collect();
        if self.lock.is_waived() {
            let foreign = self.foreign.get_or_insert_with(|| {
                let missing: BTreeSet<_> =
                    steps.iter().filter(|it| it.is_removal()).map(|it| it.id.clone()).collect();
                if missing.len() * 2 <= self.there.len() {
                    return BTreeSet::new();
                }
                self.host.tell(
                    "most copies have no original here, and may be those of a command with other flags: they stay until \
                     they expire, or until the quota has room for the lock",
                );
                missing
            });
            steps.retain(|step| !(step.is_removal() && foreign.contains(&step.id)));
        }
        if source.position().is_some_and(|position| self.must_delay_removals(&steps, position, now)) {
            steps.retain(|step| !step.is_removal());
        }
        steps.retain(|step| {
            let refusal = self.refusals.get(&step.id).filter(|refusal| refusal.after == step.after);
            refusal.is_none_or(|refusal| refusal.until <= now)
        });
        let is_complete = steps.len() <= ROUND_STEPS_MAX;
        steps.sort_by_key(|step| !step.stops_traffic());
        steps.truncate(ROUND_STEPS_MAX);
        if steps.iter().any(Step::is_removal) {
            // If Rollcall has lost or restored its data, it refuses this.
            self.lock.renew().await?;
        }
        self.lock.check()?;
        self.perform(steps, now).await?;
        if self.renew_at <= now {
            let copies = present.iter().filter_map(|id| Some((id.as_str(), &self.there.get(id)?.instance)));
            if self.target.renew(&copies.collect::<Vec<_>>()).await? {
                self.read_at = now;
            }
            self.renew_at = now + self.keep / 10;
        }
        let refused = self.refusals.iter().map(|(id, it)| (Gap::Faulty, format!("{id} was refused: {}", it.reason)));
        self.lock.state().note_read(source.gaps().into_iter().chain(refused), now);
        Ok(is_complete)
    }

    /// Whether the originals may be missing only because their registry has lost its data.
    fn must_delay_removals(&mut self, steps: &[Step<T::Item>], position: Position, now: Instant) -> bool {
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
    async fn perform(&mut self, steps: Vec<Step<T::Item>>, now: Instant) -> Result<(), Error> {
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
                Err(error) if !error.concerns_one_copy() => return Err(error),
                Err(error) => {
                    // A part of the step may have been done.
                    self.read_at = self.read_at.min(now + READ_DELAY);
                    let until = Instant::now() + if error.is_rate_limit() { RETRY_PAUSE } else { REFUSAL_PAUSE };
                    let Step { id, after, .. } = step;
                    let reason = with_sources(&error);
                    if self.refusals.get(&id).is_none_or(|before| before.reason != reason) {
                        refused += 1;
                        if refused <= REFUSALS_TOLD_MAX {
                            self.host.tell(&format!("the copy {id} cannot be changed in {}: {reason}", T::REGISTRY));
                        }
                    }
                    self.refusals.insert(id, Refusal { after, reason, until });
                }
            }
        }
        if refused > REFUSALS_TOLD_MAX {
            self.host.tell(&format!("{} more copies cannot be changed", refused - REFUSALS_TOLD_MAX));
        }
        Ok(())
    }
}

/// Repeats an attempt until it succeeds, or fails with an error that a retry cannot fix.
pub(crate) async fn patiently<T>(
    host: &dyn Host,
    mut attempt: impl AsyncFnMut() -> Result<T, Error>,
) -> Result<T, Error> {
    let mut told = String::new();
    loop {
        let began_at = Instant::now();
        let error = match attempt().await {
            Err(error) if error.is_transient() => with_sources(&error),
            result => return result,
        };
        // After a long attempt, the same error is a new outage.
        if error != told || began_at.elapsed() > REFUSAL_PAUSE {
            host.tell(&format!("{error}; trying again"));
            told = error;
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Reports what a [`Reconciler`] would change first.
pub(crate) async fn report_steps<T: Target>(
    source: &mut impl Source<T::Item>,
    target: &T,
    origin: &str,
    host: &dyn Host,
) -> Result<(), Error> {
    source.load().await?;
    let there = target.entries().await?;
    let steps = plan(source.listing(&there), &there, origin).steps;
    steps.iter().filter_map(|step| Change::new(step, T::REGISTRY)).for_each(|change| host.report(&change));
    Ok(())
}

/// Removes all copies of an origin, and then releases the lock.
pub(crate) async fn remove_all<T: Target>(
    target: &T,
    origin: &str,
    lock: &Lock,
    host: &dyn Host,
) -> Result<(), Error> {
    let removal = async {
        let no_originals = Listing { knows_others: true, ..Listing::default() };
        for step in plan(&no_originals, &target.entries().await?, origin).steps {
            target.perform(&step).await?;
            Change::new(&step, T::REGISTRY).iter().for_each(|change| host.report(change));
        }
        Ok(())
    };
    let removed = tokio::select! {
        removed = removal => removed,
        error = lock.keep() => Err(error),
    };
    lock.release().await;
    removed
}
