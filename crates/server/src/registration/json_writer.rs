//! Writes JSON without a serializer, for large or frequent responses in which only the values change.

use jiff::Timestamp;
use jiff::tz::Offset;
use rollcall_node::rfc3339;
use rollcall_registry::WallTime;

/// Appends JSON to a buffer.
pub(crate) struct JsonWriter<'a>(pub(crate) &'a mut Vec<u8>);

impl JsonWriter<'_> {
    /// Appends text that is JSON already, or a part of it.
    pub(crate) fn raw(&mut self, json: &str) -> &mut Self {
        self.0.extend_from_slice(json.as_bytes());
        self
    }

    /// Appends a string.
    pub(crate) fn text(&mut self, text: &str) -> &mut Self {
        // The loop has no early exit, so the compiler can check many bytes at once.
        let needs_escape = |found, byte| found | (byte < b' ') | (byte == b'"') | (byte == b'\\');
        if text.bytes().fold(false, needs_escape) {
            serde_json::to_writer(&mut *self.0, text).expect("writing into memory does not fail");
        } else {
            self.0.reserve(text.len() + 2);
            self.0.push(b'"');
            self.0.extend_from_slice(text.as_bytes());
            self.0.push(b'"');
        }
        self
    }

    pub(crate) fn number(&mut self, number: u64) -> &mut Self {
        self.raw(itoa::Buffer::new().format(number))
    }

    pub(crate) fn float(&mut self, number: f64) -> &mut Self {
        serde_json::to_writer(&mut *self.0, &number).expect("writing into memory does not fail");
        self
    }

    /// Appends `name` and the string, if there is one.
    pub(crate) fn option(&mut self, name: &str, text: Option<&str>) -> &mut Self {
        match text {
            Some(text) => self.raw(name).text(text),
            None => self,
        }
    }

    /// Calls `write` for each item, and appends commas between them.
    pub(crate) fn items<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        write: impl for<'s> Fn(&'s mut Self, T) -> &'s mut Self,
    ) -> &mut Self {
        for (n, item) in items.into_iter().enumerate() {
            if n > 0 {
                self.0.push(b',');
            }
            write(self, item);
        }
        self
    }

    pub(crate) fn texts<'t>(&mut self, texts: impl IntoIterator<Item = &'t str>) -> &mut Self {
        self.raw("[").items(texts, |json, text| json.text(text)).raw("]")
    }
}

const DAY_MS: u64 = 86_400_000;

/// Writes times as RFC 3339 in UTC with milliseconds. It caches the date, because the times in one response are often
/// of the same day.
#[derive(Debug, Default)]
pub(crate) struct TimestampWriter {
    /// The number of days since 1970, and the date up to the `T`.
    day: Option<(u64, [u8; 11])>,
}

impl TimestampWriter {
    pub(crate) fn write(&mut self, wall: WallTime, out: &mut Vec<u8>) {
        let (day, time_ms) = (wall.0 / DAY_MS, wall.0 % DAY_MS);
        let known = self.day.filter(|(known, _)| *known == day).map(|(_, date)| date);
        let Some(date) = known.or_else(|| date_of(day)) else {
            return out.extend_from_slice(rfc3339(wall).as_bytes());
        };
        self.day = Some((day, date));
        out.extend_from_slice(&date);
        let (seconds, ms) = (time_ms / 1_000, time_ms % 1_000);
        let (hour, minute, second) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
        out.extend_from_slice(&[
            digit(hour, 10),
            digit(hour, 1),
            b':',
            digit(minute, 10),
            digit(minute, 1),
            b':',
            digit(second, 10),
            digit(second, 1),
            b'.',
            digit(ms, 100),
            digit(ms, 10),
            digit(ms, 1),
            b'Z',
        ]);
    }
}

/// The date up to the `T`. None if the day ends after the latest time that [`rfc3339`] can write.
fn date_of(day: u64) -> Option<[u8; 11]> {
    let last_ms = i64::try_from((day + 1).checked_mul(DAY_MS)? - 1).ok()?;
    let date = Offset::UTC.to_datetime(Timestamp::from_millisecond(last_ms).ok()?).date();
    let [year, month, day] = [date.year(), date.month().into(), date.day().into()].map(|n| n.unsigned_abs().into());
    Some([
        digit(year, 1_000),
        digit(year, 100),
        digit(year, 10),
        digit(year, 1),
        b'-',
        digit(month, 10),
        digit(month, 1),
        b'-',
        digit(day, 10),
        digit(day, 1),
        b'T',
    ])
}

fn digit(number: u64, place: u64) -> u8 {
    b'0' + (number / place % 10) as u8
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn timestamps_end_where_rfc_3339_does() {
        let latest = u64::try_from(Timestamp::MAX.as_millisecond()).unwrap();
        let midnight = latest / DAY_MS * DAY_MS;
        for wall in [0, midnight - 1, midnight, latest, latest + 1, u64::MAX].map(WallTime) {
            let mut out = Vec::new();
            TimestampWriter::default().write(wall, &mut out);
            assert_eq!(String::from_utf8(out).unwrap(), rfc3339(wall));
        }
    }

    proptest! {
        #[test]
        fn cached_date_gives_the_same_timestamp(first in any::<u64>(), near in 0..300_000_000_000_000u64, step in 0..200_000_000u64) {
            let mut timestamps = TimestampWriter::default();
            for wall in [near, near + step, near, first, near + 2 * step] {
                let mut out = Vec::new();
                timestamps.write(WallTime(wall), &mut out);
                prop_assert_eq!(String::from_utf8(out).unwrap(), rfc3339(WallTime(wall)));
            }
        }

        #[test]
        fn text_is_escaped_as_by_serde_json(text in "(\\PC|[\\x00-\\x22\\x5c\\x7f]){0,40}") {
            let mut out = Vec::new();
            JsonWriter(&mut out).text(&text);
            prop_assert_eq!(String::from_utf8(out).unwrap(), serde_json::to_string(&text).unwrap());
        }
    }
}
