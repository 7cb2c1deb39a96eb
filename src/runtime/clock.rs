//! Readings of the clocks. Waits go through tokio, so that a test or a simulator can pause them.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use crate::platform;

/// Time since the machine started, including sleep. Gateways measure their lease with this clock,
/// so that the lease is over after the machine was suspended.
pub fn boottime() -> Duration {
    #[cfg(feature = "simulation")]
    if let Some(world) = crate::simulation::world() {
        return world.boottime();
    }

    platform::lease_clock()
}

/// [`boottime`] in whole milliseconds.
pub fn boottime_ms() -> u64 {
    millis(boottime())
}

/// Waits for the next multiple of `period` on a clock that all tasks share. Periodic checks then
/// wake a thread together, and waking costs more than they do.
pub async fn tick(period: Duration) {
    let into = boottime()
        .as_nanos()
        .checked_rem(period.as_nanos())
        .unwrap_or_default();
    tokio::time::sleep(period - Duration::from_nanos(into as u64)).await;
}

/// Period of [`rest_tick`].
pub const REST_PERIOD: Duration = Duration::from_secs(1);

/// Waits for the one tick that all tasks without work share with the gauges. It repeats what has
/// failed, and finds the changes that have no signal.
pub async fn rest_tick() {
    tick(REST_PERIOD).await;
}

/// Wall clock, in milliseconds since 1970. Only for display and for times that people set, such as
/// the end of a ban or a token.
pub fn wall_ms() -> u64 {
    #[cfg(feature = "simulation")]
    if let Some(world) = crate::simulation::world() {
        return world.wall_ms();
    }

    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    millis(since_1970.unwrap_or_default())
}

/// Creation time of a file in ns since 1970, if its file system records one.
pub fn created_ns(file: &std::fs::Metadata) -> Option<u64> {
    let since_1970 = file.created().ok()?.duration_since(UNIX_EPOCH).ok()?;
    u64::try_from(since_1970.as_nanos()).ok()
}

/// Whole milliseconds of a duration.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// RFC 3339 text of a wall clock reading, in UTC with milliseconds.
pub fn rfc3339(wall_ms: u64) -> String {
    Rfc3339(wall_ms).to_string()
}

/// Wall clock reading that is displayed as by [`rfc3339`].
#[derive(Debug, Clone, Copy)]
pub struct Rfc3339(pub u64);

impl fmt::Display for Rfc3339 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = i64::try_from(self.0).unwrap_or(i64::MAX);
        match Timestamp::from_millisecond(ms) {
            Ok(time) => write!(f, "{time:.3}"),
            Err(_) => f.write_str("9999-12-31T23:59:59.999Z"),
        }
    }
}

/// Parses a time into a wall clock reading, rounded up to milliseconds; `None` if the text is no
/// time since 1970.
///
/// Besides RFC 3339, it accepts common short forms and the output of `date`. A date alone is the
/// start of that day. A time without an offset is in UTC.
pub fn wall_ms_of(text: &str) -> Option<u64> {
    // `date` puts a space before the offset.
    let compact = text
        .trim()
        .replace(" +", "+")
        .replace(" -", "-")
        .replace(" Z", "Z");

    let time = match compact.parse::<Timestamp>() {
        Ok(time) => time,
        Err(_) => {
            let without_offset = compact.parse::<DateTime>().ok()?;
            without_offset.to_zoned(TimeZone::UTC).ok()?.timestamp()
        }
    };

    let nanos = u128::try_from(time.as_nanosecond()).ok()?;
    u64::try_from(nanos.div_ceil(1_000_000)).ok()
}

/// Parses the date of an HTTP header, such as `Sun, 06 Nov 1994 08:49:37 GMT`.
pub fn wall_ms_of_http_date(text: &str) -> Option<u64> {
    let time = jiff::fmt::rfc2822::DateTimeParser::new()
        .parse_timestamp(text)
        .ok()?;
    u64::try_from(time.as_millisecond()).ok()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_wall_clock_reading_has_an_rfc_3339_text() {
        assert_eq!(super::rfc3339(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(
            super::rfc3339(1_700_000_000_123),
            "2023-11-14T22:13:20.123Z"
        );
        assert!(super::rfc3339(u64::MAX).starts_with("9999"));
    }

    #[test]
    fn a_date_of_http_tells_a_wall_clock_reading() {
        assert_eq!(
            super::wall_ms_of_http_date("Sun, 06 Nov 1994 08:49:37 GMT"),
            Some(784_111_777_000)
        );
        assert_eq!(super::wall_ms_of_http_date("1994-11-06"), None);
    }

    #[test]
    fn a_text_tells_a_wall_clock_reading_in_any_zone() {
        for text in [
            "2023-11-14T22:13:20.123Z",
            "2023-11-14T23:13:20.123+01:00",
            "2023-11-14T22:13:20.122000001Z",
        ] {
            assert_eq!(super::wall_ms_of(text), Some(1_700_000_000_123), "{text}");
        }
    }

    #[test]
    fn a_wall_clock_reading_has_many_forms() {
        for (text, expected) in [
            ("2030-01-31", "2030-01-31T00:00:00.000Z"),
            ("2030-01-31T12:30", "2030-01-31T12:30:00.000Z"),
            ("2030-01-31 12:30:15", "2030-01-31T12:30:15.000Z"),
            ("2030-01-31t12:30:15z", "2030-01-31T12:30:15.000Z"),
            ("2030-01-31 12:30:15Z", "2030-01-31T12:30:15.000Z"),
            (" 2030-01-31T12:30:15.5+01:00 ", "2030-01-31T11:30:15.500Z"),
            ("2030-01-31 12:30:15 +0100", "2030-01-31T11:30:15.000Z"),
            ("2030-01-31 12:30-05:00", "2030-01-31T17:30:00.000Z"),
        ] {
            assert_eq!(
                super::wall_ms_of(text).map(super::rfc3339).as_deref(),
                Some(expected),
                "{text}"
            );
        }
        for text in [
            "",
            "tomorrow",
            "2030-13-01",
            "31.01.2030",
            "12:30",
            "1969-12-31T23:59:59Z",
        ] {
            assert_eq!(super::wall_ms_of(text), None, "{text}");
        }
    }
}
