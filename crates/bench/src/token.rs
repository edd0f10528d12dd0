//! The token of all requests, which may change during a run.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use hyper::header::HeaderValue;

use crate::error::Error;

/// Reading a file for each request would distort the measurement.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// A bearer token. Clones share it.
#[derive(Clone)]
pub struct Bearer {
    read: Arc<dyn Fn() -> Arc<str> + Send + Sync>,
    /// The value of `Authorization`, and when it was read.
    last: Arc<RwLock<(HeaderValue, Instant)>>,
}

impl Bearer {
    /// `read` returns the current token.
    ///
    /// # Errors
    /// If the first token does not fit into a header.
    pub fn new(read: impl Fn() -> Arc<str> + Send + Sync + 'static) -> Result<Self, Error> {
        let unfit = || Error::Usage { what: "the token does not fit into a header".to_owned() };
        let first = header(&read()).ok_or_else(unfit)?;
        Ok(Self { read: Arc::new(read), last: Arc::new(RwLock::new((first, Instant::now()))) })
    }

    pub(crate) fn current(&self) -> HeaderValue {
        let (value, read_at) = self.last.read().unwrap_or_else(PoisonError::into_inner).clone();
        if read_at.elapsed() < READ_INTERVAL { value } else { self.read_again() }
    }

    pub(crate) fn read_again(&self) -> HeaderValue {
        let mut last = self.last.write().unwrap_or_else(PoisonError::into_inner);
        let value = header(&(self.read)()).unwrap_or_else(|| last.0.clone());
        *last = (value.clone(), Instant::now());
        value
    }
}

impl fmt::Debug for Bearer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bearer").finish_non_exhaustive()
    }
}

fn header(token: &str) -> Option<HeaderValue> {
    HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()).ok()
}
