//! The documents and loops of `rollcall bench`.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rollcall_bench::args::{Rate, Window};
use rollcall_bench::documents::{Documents, Shape};
use rollcall_bench::{Load, Span};

/// How many services the instances belong to, as in `rollcall bench`.
pub const SERVICES: u64 = 1_000;

/// Longer than any run.
pub const LASTING_TTL: Duration = Duration::from_secs(7_200);

#[derive(clap::Args, Clone, Debug)]
pub struct Content {
    /// The size of each instance's metadata
    #[arg(long, value_name = "BYTES", default_value_t = 300, value_parser = clap::value_parser!(u32).range(..=60_000))]
    pub metadata_bytes: u32,
}

impl Content {
    /// Documents whose ids no other run has.
    pub fn documents(&self, kind: &str, ttl: Duration) -> Arc<Documents> {
        documents(&format!("{kind}-{}", run_name()), self.metadata_bytes as usize, ms(ttl))
    }
}

/// A part of all keys of this run. Other runs have other names.
pub fn run_name() -> String {
    let unix_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    format!("{unix_ms:x}")
}

/// Documents with a TTL that is longer than any run.
pub fn lasting_documents(kind: &str) -> Arc<Documents> {
    documents(kind, 300, ms(LASTING_TTL))
}

pub fn documents(kind: &str, metadata_bytes: usize, ttl_ms: u64) -> Arc<Documents> {
    let shape = |number| Shape::usual(format!("bench-{kind}-{number}"), number, metadata_bytes, ttl_ms);
    Arc::new(Documents::new(format!("bench-{kind}-"), (0..SERVICES).map(shape)))
}

pub fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub fn load(title: &'static str, window: &Window, rate: &Rate) -> Load {
    let span = Span::Window { warm_up: window.warm_up, duration: window.duration };
    let kinds: &'static [&'static str] = match title {
        "register" => &["register"],
        "heartbeat" => &["heartbeat"],
        "watch" => &["change"],
        _ => &["lookup"],
    };
    Load { title, kinds, span, rate_per_s: rate.rate }
}
