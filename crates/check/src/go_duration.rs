//! Durations as Go programs write them: `10s`, `1m30s`, `150ms`, `10.0s`.
//!
//! Consul's API and Consul's files both use this module, so that a check that one of them accepts fits the other too.

use std::time::Duration;

use serde_json::Value;

const UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    // The Greek letter, which looks like the sign above.
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// A value that Go would not take as a duration, or a negative one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be a duration such as `10s`, `1m30s` or `150ms`")]
pub struct InvalidDuration;

/// Reads a duration in JSON: a text such as `10s`, or a whole number of nanoseconds. An empty text is zero, because
/// Go's clients also send the members that they do not use.
///
/// # Errors
/// If the value has another form.
pub fn from_json(value: &Value) -> Result<Duration, InvalidDuration> {
    match value {
        Value::String(text) if text.is_empty() => Ok(Duration::ZERO),
        Value::String(text) => parse(text),
        Value::Number(ns) => ns.as_u64().map(Duration::from_nanos).ok_or(InvalidDuration),
        _ => Err(InvalidDuration),
    }
}

/// Parses the text of a duration.
///
/// # Errors
/// If the text has another form, or its nanoseconds do not fit into 64 bits.
pub fn parse(text: &str) -> Result<Duration, InvalidDuration> {
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    let mut sum_ns: u64 = 0;
    loop {
        let is_digit = |c: char| c.is_ascii_digit() || c == '.';
        let (number, after) = rest.split_at(rest.find(|c: char| !is_digit(c)).ok_or(InvalidDuration)?);
        let (unit, after) = after.split_at(after.find(is_digit).unwrap_or(after.len()));
        let part_ns = part_ns(number, unit).ok_or(InvalidDuration)?;
        sum_ns = sum_ns.checked_add(part_ns).ok_or(InvalidDuration)?;
        if after.is_empty() {
            return Ok(Duration::from_nanos(sum_ns));
        }
        rest = after;
    }
}

fn part_ns(number: &str, unit: &str) -> Option<u64> {
    let (_, unit_ns) = UNITS.iter().find(|(name, _)| *name == unit)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    let mut place_ns = u128::from(*unit_ns);
    let mut ns = u128::from(whole) * place_ns;
    for digit in fraction.chars() {
        place_ns /= 10;
        ns += u128::from(digit.to_digit(10)?) * place_ns;
    }
    u64::try_from(ns).ok()
}

/// Whole milliseconds, at most what a setting of the registry can hold.
pub fn whole_ms(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn duration_has_the_format_of_go() {
        for (text, ms) in [
            ("10s", 10_000),
            ("10.0s", 10_000),
            ("1m30s", 90_000),
            ("150ms", 150),
            ("1h0.5m", 3_630_000),
            (".5s", 500),
            ("1.s", 1_000),
            ("+2s", 2_000),
            ("1500000ns", 1),
            ("1500µs2500μs1000us", 5),
            ("0", 0),
            ("0s", 0),
        ] {
            assert_eq!(parse(text).map(whole_ms), Ok(ms), "{text}");
        }
        for text in ["", "10", "s", ".s", "1.2.3s", "10 s", "-1s", "1d", "10S", "+", "9999999999999h", "1s5"] {
            assert_eq!(parse(text), Err(InvalidDuration), "{text}");
        }
        assert_eq!(parse("2000h").map(whole_ms), Ok(u32::MAX));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn parser_never_panics(text in "([0-9.]{0,24}(ns|µs|ms|s|m|h| |\\PC)){0,4}") {
            let _ = parse(&text);
        }

        #[test]
        fn parts_add_up(hours in 0..100u64, minutes in 0..100u64, ms in 0..100_000u64) {
            let text = format!("{hours}h{minutes}m{}.{:03}s", ms / 1_000, ms % 1_000);
            let sum = Duration::from_millis((hours * 60 + minutes) * 60_000 + ms);
            prop_assert_eq!(parse(&text), Ok(sum), "{}", text);
        }
    }
}
