//! Tests of real processes with broken disks, networks and clients. `scripts/long/soak` runs them for hours.

mod checks;
mod connections;
mod corrupted;
mod disks;
mod drill;
mod edge;
mod half_failures;
mod name_servers;
mod schemas;
mod storms;
mod unread_logs;

/// How many minutes a test with a longer variant may take, if `ROLLCALL_SOAK_MINUTES` is set.
fn soak_minutes() -> Option<u32> {
    std::env::var("ROLLCALL_SOAK_MINUTES").ok().map(|text| text.parse().expect("ROLLCALL_SOAK_MINUTES is a number"))
}

/// The seed of a test with a longer variant: `ROLLCALL_SEED`, or a new one for that variant, or `fixed`.
fn seed(fixed: u64) -> u64 {
    match std::env::var("ROLLCALL_SEED") {
        Ok(seed) => seed.parse().expect("ROLLCALL_SEED is a number"),
        Err(_) if soak_minutes().is_some() => rollcall_sim::seeds::fresh("ROLLCALL_SEED"),
        Err(_) => fixed,
    }
}
