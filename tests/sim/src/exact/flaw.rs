//! Deliberate flaws, to prove that the simulation finds errors. Each removes one rule on which a promise depends. The
//! rule is removed in the simulated world, or in the data that goes into the product's logic. The product has no such
//! switch.

/// A rule that is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flaw {
    /// A copy counts, and an append is answered, before it is flushed.
    UnflushedCounts,
    /// A restarted node forgets its vote.
    VoteForgotten,
    /// A new leader's clock starts at zero.
    ClockFromNothing,
    /// A leader's clock advances by the whole time that it was away.
    NoStepCap,
    /// Leases expire immediately after a change of leader.
    NoGrace,
    /// An expiry removes the instances that the leader saw as due, without checking them again.
    ExpiryUnchecked,
    /// An old lease can renew an instance that was registered again.
    IncarnationForgotten,
    /// A repeated batch gets a new origin.
    NewOriginOnRetry,
    /// A node does not count the starts of its process.
    StartsForgotten,
    /// A lost answer counts as proof that the batch was not sent.
    LostIsNotProposed,
    /// An entry that was removed from this log counts as one that is in no log.
    DiscardedIsNotProposed,
    /// An entry with a timestamp from one term may enter the log in the next.
    Unpinned,
    /// A node that was never current since its start answers reads.
    ServesUnready,
    /// A leader returns its read index without asking a quorum.
    ReadWithoutQuorum,
    /// A confirmed read does not wait until its index is applied.
    ReadWithoutApply,
    /// A leader's report counts from its arrival, not from the time at which it was written.
    FreshFromArrival,
    /// A restarted node applies the last entry of its checkpoint again.
    ReplaysTwice,
    /// A client gets its answer when the leader has applied the entry, before its own node has.
    AnsweredBeforeApplied,
}

impl Flaw {
    pub const ALL: &[Self] = &[
        Self::UnflushedCounts,
        Self::VoteForgotten,
        Self::ClockFromNothing,
        Self::NoStepCap,
        Self::NoGrace,
        Self::ExpiryUnchecked,
        Self::IncarnationForgotten,
        Self::NewOriginOnRetry,
        Self::StartsForgotten,
        Self::LostIsNotProposed,
        Self::DiscardedIsNotProposed,
        Self::Unpinned,
        Self::ServesUnready,
        Self::ReadWithoutQuorum,
        Self::ReadWithoutApply,
        Self::FreshFromArrival,
        Self::ReplaysTwice,
        Self::AnsweredBeforeApplied,
    ];
}
