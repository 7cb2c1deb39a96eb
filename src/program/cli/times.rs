//! Parsing of dates and durations on the command line.

use std::time::Duration;

use switchboard_runtime::clock;

use crate::config::units::time_in_any_case;

/// Parses a duration with its unit.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    if !text.is_empty() && text.chars().all(|c| c.is_ascii_digit()) {
        return Err(format!(
            "the unit is missing: {text}s is seconds, {text}ms milliseconds; others are such as 90s, 10m or 7d"
        ));
    }

    time_in_any_case(text).map_err(|error| {
        format!("{error}; give numbers with units, such as 90s, 10m, 1h 30m or 7d")
    })
}

/// Parses a duration that is longer than zero.
pub(super) fn time_limit(text: &str) -> Result<Duration, String> {
    let time = duration(text)?;
    if time.is_zero() {
        Err(String::from("it must be longer than 0, such as 5s"))
    } else {
        Ok(time)
    }
}

/// Parses a time and returns it as RFC 3339 text.
pub(super) fn moment(text: &str) -> Result<String, String> {
    clock::wall_ms_of(text).map(clock::rfc3339).ok_or_else(|| {
        String::from(
            "it is no time; give a date such as 2030-01-31, or a time such as 2030-01-31T12:00:00Z",
        )
    })
}

/// Time after this duration from now, as RFC 3339 text.
pub(super) fn from_now(time: Duration) -> String {
    clock::rfc3339(clock::wall_ms().saturating_add(clock::millis(time)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_may_be_a_date() {
        assert_eq!(
            moment("2030-01-31").as_deref(),
            Ok("2030-01-31T00:00:00.000Z")
        );
        assert!(
            moment("31.01.2030")
                .unwrap_err()
                .contains("2030-01-31T12:00:00Z")
        );
    }

    #[test]
    fn a_length_of_time_has_a_unit() {
        for (text, seconds) in [
            ("90s", 90),
            ("10m", 600),
            ("1h 30m", 5400),
            ("1h30m", 5400),
            (" 7d ", 604_800),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["", "90", "soon"] {
            assert!(
                duration(text).unwrap_err().contains("such as 90s"),
                "{text}"
            );
        }
        assert!(duration("90").unwrap_err().contains("90s is seconds"));
        assert!(time_limit("0s").is_err() && time_limit("1ms").is_ok());
        assert!(from_now(Duration::from_secs(3600)) > from_now(Duration::ZERO));
        assert!(from_now(Duration::MAX).starts_with("9999"));
    }
}
