//! Chooses seeds. A short run always tries the same ones, so the same code gets the same verdict. A longer run tries
//! new ones.

use std::hash::{BuildHasher, RandomState};
use std::io::Write;

const FIXED: u64 = 1;

/// A new seed. It is printed as the value of the variable that repeats the run.
pub fn fresh(variable: &str) -> u64 {
    // Leaves room to count up from it.
    let seed = RandomState::new().hash_one(variable) >> 4;
    // The test harness would hide the output of `eprintln!` in a run that passes or hangs.
    let _ = writeln!(std::io::stderr(), "repeat this run with {variable}={seed}");
    seed
}

/// The first seed: `$ROLLCALL_SIM_BASE`, or a new one if `$ROLLCALL_SIM_SEEDS` asks for a longer run, or a fixed one.
///
/// # Panics
/// If the variable is not a number.
pub fn base() -> u64 {
    if let Ok(base) = std::env::var("ROLLCALL_SIM_BASE") {
        return base.parse().unwrap_or_else(|_| panic!("ROLLCALL_SIM_BASE is no number: {base}"));
    }
    if std::env::var_os("ROLLCALL_SIM_SEEDS").is_some() { fresh("ROLLCALL_SIM_BASE") } else { FIXED }
}

/// The number of seeds to try: `$ROLLCALL_SIM_SEEDS`, or `short`.
///
/// # Panics
/// If the variable is not a number.
pub fn count(short: u64) -> u64 {
    match std::env::var("ROLLCALL_SIM_SEEDS") {
        Ok(count) => count.parse().unwrap_or_else(|_| panic!("ROLLCALL_SIM_SEEDS is no number: {count}")),
        Err(_) => short,
    }
}

/// The only seed to run: `$ROLLCALL_SIM_SEED`.
///
/// # Panics
/// If the variable is not a number.
pub fn replayed() -> Option<u64> {
    let seed = std::env::var("ROLLCALL_SIM_SEED").ok()?;
    Some(seed.parse().unwrap_or_else(|_| panic!("ROLLCALL_SIM_SEED is no number: {seed}")))
}
