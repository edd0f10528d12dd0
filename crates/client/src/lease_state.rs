//! Tells a program whether its instance is registered. The Python SDK uses the same words.

use std::fmt;

use crate::error::{Error, with_sources};

/// Whether an instance that a [`KeepAlive`](crate::KeepAlive) keeps is registered now. The last three states are final.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LeaseState {
    /// A node accepted the last heartbeat, or has just registered the instance.
    Held,
    /// No node accepts heartbeats, but the lease has not expired.
    AtRisk,
    /// The lease is gone, or no node has renewed it within its TTL. The client keeps trying, and registers the instance
    /// again if needed; then the state is `Held`.
    Lapsed,
    /// A newer registration has the id, and keeps it.
    Superseded,
    /// A node refuses to register the instance again.
    Refused,
    /// The program ended the registration.
    Closed,
}

impl LeaseState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Held => "held",
            Self::AtRisk => "at_risk",
            Self::Lapsed => "lapsed",
            Self::Superseded => "superseded",
            Self::Refused => "refused",
            Self::Closed => "closed",
        }
    }

    /// Whether the state can no longer change.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Superseded | Self::Refused | Self::Closed)
    }
}

impl fmt::Display for LeaseState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

const UNRENEWED: &str = "no node has renewed the lease within its TTL; it has expired unless the cluster is down";

type OnState = Box<dyn Fn(LeaseState, Option<&Error>) + Send + Sync>;

/// The present state, and the function of the program that wants to know each change.
pub(crate) struct StateReport {
    state: LeaseState,
    on_state: OnState,
}

impl StateReport {
    /// Begins with a registration that a node has just accepted.
    pub(crate) fn new() -> Self {
        Self { state: LeaseState::Held, on_state: Box::new(|_, _| ()) }
    }

    pub(crate) fn is_held(&self) -> bool {
        self.state == LeaseState::Held
    }

    /// Calls the function with the present state, and from now on with each other one.
    pub(crate) fn tell(&mut self, on_state: OnState) {
        on_state(self.state, None);
        self.on_state = on_state;
    }

    /// Changes the state, and tells the program and the log if it is another one. `error` is the reason.
    pub(crate) fn enter(&mut self, id: &str, state: LeaseState, error: Option<&Error>) {
        if state == self.state {
            return;
        }
        self.state = state;
        let reason = error.map(|error| with_sources(error));
        match state {
            // This is a warning, so that a log that shows the failure also shows the recovery.
            LeaseState::Held => tracing::warn!(id, "the instance is registered, and its lease is renewed again"),
            LeaseState::AtRisk => tracing::warn!(id, error = reason, "no node accepts heartbeats"),
            LeaseState::Lapsed if error.is_some() => tracing::warn!(id, error = reason, "{UNRENEWED}"),
            LeaseState::Lapsed => tracing::warn!(id, "the lease is gone; registering again"),
            // `KeepAlive::run` returns these.
            LeaseState::Superseded | LeaseState::Refused | LeaseState::Closed => {}
        }
        (self.on_state)(state, error);
    }
}

impl fmt::Debug for StateReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StateReport").field(&self.state).finish()
    }
}
