//! Times as people type them.

use std::path::Path;

use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};
use rollcall_bench::args::parse_duration;

const EXPECTED: &str = "expected a time such as 2026-11-26T22:00:00Z, \"2026-11-26 22:00\", 22:00 or \"yesterday 22:00\", \
                        or an age such as `12h`";

/// Parses a duration for a request that counts in milliseconds.
pub(super) fn parse_ms<T: TryFrom<u128>>(text: &str) -> Result<T, String> {
    let duration = parse_duration(text)?;
    if !duration.subsec_nanos().is_multiple_of(1_000_000) {
        return Err("expected whole milliseconds".to_owned());
    }
    T::try_from(duration.as_millis()).map_err(|_| "is too long".to_owned())
}

pub(super) fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    parse_at(text, Timestamp::now(), local_zone)
}

fn parse_at(text: &str, now: Timestamp, zone: impl Fn() -> Option<TimeZone>) -> Result<Timestamp, &'static str> {
    if let Ok(time) = text.parse::<Timestamp>() {
        return Ok(time);
    }
    // An age needs a unit, because `03:00:00` and `2026` would pass for durations too.
    let age = text.strip_suffix(" ago").unwrap_or(text);
    if let Some(age) = parse_duration(age).ok().filter(|_| age.ends_with(char::is_alphabetic)) {
        return now.checked_sub(age).map_err(|_| EXPECTED);
    }
    let zone = zone().ok_or("the local time zone is unknown; give a date and a time with `Z` or an offset")?;
    let local = text.parse().ok().or_else(|| recent(text, zone.to_datetime(now))).ok_or(EXPECTED)?;
    zone.to_timestamp(local).map_err(|_| EXPECTED)
}

/// `today` or `yesterday`, with a time or from midnight on. A time alone is the last one that has passed.
fn recent(text: &str, now: DateTime) -> Option<DateTime> {
    let time = |text: &str| {
        let (hour, _) = text.split_once(':')?;
        format!("{}{text}", if hour.len() == 1 { "0" } else { "" }).parse::<Time>().ok()
    };
    let (day, clock) = text.split_once(' ').unwrap_or((text, "00:00"));
    let (days_ago, time) = match day {
        "today" => (0, time(clock)?),
        "yesterday" => (1, time(clock)?),
        _ => time(text).map(|time| (i32::from(time > now.time()), time))?,
    };
    Some(now.date().checked_sub(days_ago.days()).ok()?.to_datetime(time))
}

/// Reads `TZ` as the C library does. Jiff is built without its database of time zones, which nothing else needs.
fn local_zone() -> Option<TimeZone> {
    let name = std::env::var("TZ").unwrap_or_else(|_| "/etc/localtime".to_owned());
    let path = Path::new("/usr/share/zoneinfo").join(name.trim_start_matches(':'));
    match rollcall_text_file::read_bytes(&path, rollcall_text_file::TEXT_BYTES_MAX) {
        Ok(data) => TimeZone::tzif(&name, &data).ok(),
        Err(_) => TimeZone::posix(&name).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_counted_in_whole_milliseconds() {
        for (text, ms) in [("10s", 10_000), ("10", 10_000), ("1.5s", 1_500), ("250ms", 250), ("0", 0)] {
            assert_eq!(parse_ms::<u32>(text), Ok(ms), "{text}");
        }
        for text in ["soon", "1500us", "50d"] {
            assert!(parse_ms::<u32>(text).is_err(), "{text}");
        }
    }

    #[test]
    fn times_are_local_and_in_the_past() {
        let now = "2026-11-26T10:00:00Z".parse().unwrap();
        let parse =
            |text| parse_at(text, now, || Some(TimeZone::fixed(jiff::tz::offset(1)))).map(|it| it.to_string());
        for (text, expected) in [
            ("1h", "2026-11-26T09:00:00Z"),
            ("1h ago", "2026-11-26T09:00:00Z"),
            ("9:30", "2026-11-26T08:30:00Z"),
            ("22:00", "2026-11-25T21:00:00Z"),
            ("today", "2026-11-25T23:00:00Z"),
            ("yesterday", "2026-11-24T23:00:00Z"),
            ("yesterday 09:30:15", "2026-11-25T08:30:15Z"),
            ("2026-11-01 12:00", "2026-11-01T11:00:00Z"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(expected), "{text}");
        }
        for text in ["2026", "25:00", "tomorrow", "yesterday noon", "ago", ""] {
            assert_eq!(parse(text), Err(EXPECTED), "{text}");
        }
    }
}
