//! `rollcall history`.

use std::path::Path;

use clap::Args;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use rollcall_bench::args::parse_duration;

use super::{FilterFlags, Freshness};

#[derive(Args, Debug)]
pub(crate) struct History {
    /// Earliest time: 2026-11-26T22:00:00Z, a local time such as "2026-11-26 22:00", or an age such as `12h`
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(crate) since: Option<Timestamp>,
    /// Latest time, in the same forms
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(crate) until: Option<Timestamp>,
    /// Only the changes of this instance
    #[arg(long)]
    pub(crate) id: Option<String>,
    #[command(flatten)]
    pub(crate) filters: FilterFlags,
    /// Maximum number of changes, 1 to 1,000 [default: 50]
    #[arg(long, help_heading = "Paging")]
    pub(crate) limit: Option<u32>,
    /// Revision that the previous page printed at its end
    #[arg(long, value_name = "REVISION", help_heading = "Paging")]
    pub(crate) before_revision: Option<u64>,
    #[command(flatten)]
    pub(crate) freshness: Freshness,
}

fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    const EXPECTED: &str =
        "expected a time such as 2026-11-26T22:00:00Z or \"2026-11-26 22:00\", or an age such as `12h`";
    if let Ok(time) = text.parse::<Timestamp>() {
        return Ok(time);
    }
    if let Ok(local) = text.parse::<DateTime>() {
        let zone = local_zone().ok_or("the local time zone is unknown; add `Z` or an offset")?;
        return zone.to_timestamp(local).map_err(|_| EXPECTED);
    }
    // An age needs a unit, because `03:00:00` and `2026` would pass for durations too.
    let age = parse_duration(text).ok().filter(|_| text.ends_with(char::is_alphabetic)).ok_or(EXPECTED)?;
    Timestamp::now().checked_sub(age).map_err(|_| EXPECTED)
}

/// Reads `TZ` as the C library does. Jiff is built without its database of time zones, which nothing else needs.
fn local_zone() -> Option<TimeZone> {
    let name = std::env::var("TZ").unwrap_or_else(|_| "/etc/localtime".to_owned());
    match std::fs::read(Path::new("/usr/share/zoneinfo").join(name.trim_start_matches(':'))) {
        Ok(data) => TimeZone::tzif(&name, &data).ok(),
        Err(_) => TimeZone::posix(&name).ok(),
    }
}
