//! Query parameters, read and refused as gin and its `validator` do in goim.

use std::fmt::Write;

use super::envelope::Refusal;
use crate::extract::request::Query;

/// Reads the first value of `name` as an integer of `bits` bits. A missing or empty one is 0.
pub(super) fn integer(query: &Query, name: &str, bits: u32) -> Result<i64, Refusal> {
    query
        .values(name)
        .next()
        .map_or(Ok(0), |text| parse(text, bits))
}

/// Reads all values of `name` as integers of 64 bits.
pub(super) fn integers(query: &Query, name: &str) -> Result<Vec<i64>, Refusal> {
    query.values(name).map(|text| parse(text, 64)).collect()
}

/// First value of `name`; empty if it is missing.
pub(super) fn text<'q>(query: &'q Query, name: &str) -> &'q str {
    query.values(name).next().unwrap_or_default()
}

/// Refuses a request if a required parameter is missing. Each is given by the name of its field in
/// goim, and whether it has a value.
pub(super) fn require(fields: &[(&str, bool)]) -> Result<(), Refusal> {
    let missing = fields.iter().filter(|(_, has_value)| !has_value);
    let why = |(field, _): &(&str, bool)| {
        format!("Key: '{field}' Error:Field validation for '{field}' failed on the 'required' tag")
    };
    let missing: Vec<String> = missing.map(why).collect();

    if missing.is_empty() {
        Ok(())
    } else {
        Err(Refusal::Arguments(missing.join("\n")))
    }
}

/// Parses an integer as Go's `strconv.ParseInt` does, with its error messages.
fn parse(text: &str, bits: u32) -> Result<i64, Refusal> {
    if text.is_empty() {
        return Ok(0);
    }

    let refused =
        |why| Refusal::Arguments(format!("strconv.ParseInt: parsing {}: {why}", quoted(text)));
    let syntax = "invalid syntax";
    let range = "value out of range";

    let (is_negative, digits) = match text.as_bytes()[0] {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    if digits.is_empty() {
        return Err(refused(syntax));
    }

    // Go reads the digits as an unsigned number of this size first. So of two errors, the one that
    // comes first in the text is reported.
    let most = u64::MAX >> (64 - bits);
    let mut number = 0_u64;
    for digit in digits.bytes() {
        if !digit.is_ascii_digit() {
            return Err(refused(syntax));
        }

        let next = number
            .checked_mul(10)
            .and_then(|tens| tens.checked_add(u64::from(digit - b'0')));
        number = next
            .filter(|next| *next <= most)
            .ok_or_else(|| refused(range))?;
    }

    let signed = if is_negative {
        0_i64.checked_sub_unsigned(number)
    } else {
        i64::try_from(number).ok()
    };
    let limit = i64::MAX >> (64 - bits);
    signed
        .filter(|signed| (-limit - 1..=limit).contains(signed))
        .ok_or_else(|| refused(range))
}

/// Quotes a text as Go's `strconv.Quote` does.
fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for c in text.chars() {
        let written = match c {
            '"' | '\\' => write!(quoted, "\\{c}"),
            '\u{7}' => write!(quoted, "\\a"),
            '\u{8}' => write!(quoted, "\\b"),
            '\t' => write!(quoted, "\\t"),
            '\n' => write!(quoted, "\\n"),
            '\u{b}' => write!(quoted, "\\v"),
            '\u{c}' => write!(quoted, "\\f"),
            '\r' => write!(quoted, "\\r"),
            c if c.is_ascii_control() => write!(quoted, "\\x{:02x}", u32::from(c)),
            c if is_printable(c) => write!(quoted, "{c}"),
            c if u32::from(c) <= 0xffff => write!(quoted, "\\u{:04x}", u32::from(c)),
            c => write!(quoted, "\\U{:08x}", u32::from(c)),
        };
        written.expect("writing to a string can't fail");
    }

    quoted + "\""
}

/// Whether Go writes a character unchanged, which is no control character. Outside of ASCII, Rust
/// escapes the same characters after another one.
fn is_printable(c: char) -> bool {
    c.is_ascii() || String::from_iter(['a', c]).escape_debug().nth(1) == Some(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str, bits: u32) -> Result<i64, String> {
        parse(text, bits).map_err(|refused| match refused {
            Refusal::Arguments(why) => why,
            Refusal::Api(error) => error.into_body().error.message,
        })
    }

    #[test]
    fn integers_are_read_as_go_reads_them() {
        let refused =
            |text: &str, why: &str| Err(format!("strconv.ParseInt: parsing {text}: {why}"));
        let syntax = "invalid syntax";
        let range = "value out of range";
        for (text, bits, expected) in [
            ("", 32, Ok(0)),
            ("1000", 32, Ok(1000)),
            ("+7", 32, Ok(7)),
            ("007", 32, Ok(7)),
            ("2147483647", 32, Ok(2_147_483_647)),
            ("-2147483648", 32, Ok(-2_147_483_648)),
            ("2147483648", 32, refused("\"2147483648\"", range)),
            ("-2147483649", 32, refused("\"-2147483649\"", range)),
            ("3000000000x", 32, refused("\"3000000000x\"", syntax)),
            ("99999999999x", 32, refused("\"99999999999x\"", range)),
            ("9223372036854775807", 64, Ok(i64::MAX)),
            ("-9223372036854775808", 64, Ok(i64::MIN)),
            (
                "9223372036854775808",
                64,
                refused("\"9223372036854775808\"", range),
            ),
            (
                "99999999999999999999",
                64,
                refused("\"99999999999999999999\"", range),
            ),
            ("1,2", 64, refused("\"1,2\"", syntax)),
            ("x", 64, refused("\"x\"", syntax)),
            ("-", 64, refused("\"-\"", syntax)),
            ("++1", 64, refused("\"++1\"", syntax)),
            (" 1", 64, refused("\" 1\"", syntax)),
            ("1.0", 64, refused("\"1.0\"", syntax)),
            ("1_0", 64, refused("\"1_0\"", syntax)),
        ] {
            assert_eq!(parsed(text, bits), expected, "{text}");
        }
    }

    #[test]
    fn texts_are_quoted_as_go_quotes_them() {
        for (text, expected) in [
            ("a\"b\\", r#""a\"b\\""#),
            (
                "\u{7}\u{8}\t\n\u{b}\u{c}\r\0\u{7f}",
                r#""\a\b\t\n\v\f\r\x00\x7f""#,
            ),
            ("grüße 世界 <b>'", "\"grüße 世界 <b>'\""),
            ("e\u{301}", "\"e\u{301}\""),
            (
                "\u{a0}\u{200b}\u{e0001}\u{fffd}",
                "\"\\u00a0\\u200b\\U000e0001\u{fffd}\"",
            ),
        ] {
            assert_eq!(quoted(text), expected);
        }
    }
}
