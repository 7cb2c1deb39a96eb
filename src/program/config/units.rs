//! Parsing of values with units or inner structure: `3s`, `300ms-600ms`, `1=127.0.0.1:7201,2=…`.

use std::time::Duration;

use super::addresses::peer;
use super::blanks;

/// Parses a time with its unit, with or without a blank between them: `30 s`.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    time_in_any_case(text)
        .map_err(|error| format!("{error}; a time needs a unit, such as 3s or 250ms"))
}

/// Parses a time whose units may be in capitals. The exact spelling comes first: `1M` is a month.
pub(crate) fn time_in_any_case(text: &str) -> Result<Duration, humantime::DurationError> {
    let text = blanks::plain(text);
    humantime::parse_duration(&text).or_else(|_| humantime::parse_duration(&text.to_lowercase()))
}

/// Parses a size with its unit: `64MiB`, `1 GB`, or `64Mi` as in Kubernetes. The result is in
/// bytes.
pub(crate) fn size(text: &str) -> Result<u64, String> {
    let hint = "a size needs a unit, such as 64MiB or 0B";
    let text = blanks::plain(text);
    let text = text.trim();
    if !text.ends_with(|last: char| last.is_ascii_alphabetic()) {
        return Err(hint.to_owned());
    }

    text.parse::<bytesize::ByteSize>()
        .map(|size| size.0)
        .map_err(|error| format!("{error}; {hint}"))
}

/// Parses a size of data in memory.
pub(super) fn bytes(text: &str) -> Result<usize, String> {
    usize::try_from(size(text)?)
        .map_err(|_| String::from("that is more than this machine can address"))
}

/// Text of a size that [`size`] can parse.
pub(crate) fn size_text(bytes: u64) -> String {
    let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
    let whole = units
        .iter()
        .find(|(shift, _)| bytes > 0 && bytes.trailing_zeros() >= *shift);
    whole.map_or_else(
        || format!("{bytes}B"),
        |(shift, unit)| format!("{}{unit}", bytes >> shift),
    )
}

/// Like [`size_text`], for data in memory.
pub(super) fn bytes_text(bytes: usize) -> String {
    size_text(bytes as u64)
}

/// Text of a time that [`duration`] can parse.
pub(super) fn time_text(time: Duration) -> String {
    humantime::format_duration(time).to_string()
}

/// Text of a range that [`range`] can parse.
pub(super) fn range_text((short, long): (Duration, Duration)) -> String {
    format!("{}-{}", time_text(short), time_text(long))
}

/// Parses a range of two times with a dash between them, the shorter one first.
pub(super) fn range(text: &str) -> Result<(Duration, Duration), String> {
    let (short, long) = text
        .split_once('-')
        .ok_or("a range has the form 300ms-600ms")?;
    let short = duration(short)?;
    let long = duration(long)?;

    if short < long {
        Ok((short, long))
    } else {
        Err(String::from("the first time of a range is the shorter one"))
    }
}

/// Parses a member and its peer address.
pub(super) fn member(text: &str) -> Result<(u64, String), String> {
    let form = || String::from("members have the form 1=HOST:PORT,2=HOST:PORT,3=HOST:PORT");
    let (id, address) = text.split_once('=').ok_or_else(form)?;
    let id = id.trim().parse().map_err(|_| form())?;
    let address = peer(address).map_err(|why| format!("{why}; {}", form()))?;
    Ok((id, address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_needed_and_structure_is_checked() {
        assert_eq!(duration("3s"), Ok(Duration::from_secs(3)));
        assert_eq!(
            (duration("30 s"), duration(" 250 ms ")),
            (Ok(Duration::from_secs(30)), Ok(Duration::from_millis(250)))
        );
        assert!(duration("3").unwrap_err().contains("unit"));
        assert_eq!(
            (size("64MiB"), size("10kB"), size("0B")),
            (Ok(64 << 20), Ok(10_000), Ok(0))
        );
        assert_eq!(
            (size("1GB"), size("1 GiB"), size("64Mi")),
            (Ok(1_000_000_000), Ok(1 << 30), Ok(64 << 20))
        );
        assert!(size("64").unwrap_err().contains("unit") && size("xB").is_err());
        for (bytes, text) in [
            (0, "0B"),
            (100, "100B"),
            (3 << 10, "3KiB"),
            (1 << 20, "1MiB"),
            ((1 << 20) + 1, "1048577B"),
        ] {
            assert_eq!(
                (bytes_text(bytes).as_str(), self::bytes(text)),
                (text, Ok(bytes))
            );
        }
        for text in ["300ms-600ms", "300 ms - 600 ms"] {
            assert_eq!(
                range(text),
                Ok((Duration::from_millis(300), Duration::from_millis(600))),
                "{text}"
            );
        }
        assert_eq!(
            range_text((Duration::from_millis(300), Duration::from_secs(1))),
            "300ms-1s"
        );
        assert!(range("600ms-300ms").is_err() && range("300ms").is_err());
        assert_eq!(
            member("2=localhost:7202"),
            Ok((2, String::from("localhost:7202")))
        );
        assert_eq!(
            member("2 = localhost:7202/"),
            Ok((2, String::from("localhost:7202")))
        );
        assert!(
            member("2=http://localhost:7202")
                .unwrap_err()
                .contains("--listen-peer")
        );
        for bad in [
            "localhost:7202",
            "x=localhost:7202",
            "2=localhost",
            "2=:7202",
            "2=localhost:x",
            "2=0.0.0.0:1",
            "2=a:0",
        ] {
            assert!(member(bad).is_err(), "{bad}");
        }
    }
}
