//! How new the state is that watches have delivered.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::staleness::{Age, STALE_AFTER, Shown};

/// The newest state that some watches have delivered. They accept no snapshot that is behind it. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Floor(Arc<Mutex<Option<Shown>>>);

impl Floor {
    pub(super) fn get(&self) -> Option<Shown> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn raise(&self, delivered: Shown) {
        let mut floor = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !floor.as_ref().is_some_and(|floor| delivered.is_behind(floor)) {
            *floor = Some(delivered);
        }
    }
}

/// The age of what one watch has delivered. Empty while a current node streams to it. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct DataAge(Arc<Mutex<Option<Age>>>);

impl DataAge {
    pub(crate) fn staleness(&self) -> Option<Duration> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).map(Age::get).filter(|age| *age > STALE_AFTER)
    }

    pub(super) fn set(&self, age: Option<Age>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = age;
    }

    /// The watch has had no node for this long.
    pub(super) fn lose_node(&self, silence: Duration) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(Age::new(silence));
    }
}
