//! Patterns with `*` in settings, tokens and rules: `https://*.example.com`, `room:*`.

use std::cmp::Reverse;
use std::fmt;

/// Wildcard inside a [`Pattern`]: a control character, which no name and no origin contains.
const WILDCARD: char = '\0';

/// Text in which `*` matches any characters, or none. `\*` is a literal star, and `\\` a backslash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern(Box<str>);

impl Pattern {
    /// Parses a pattern.
    pub fn new(text: &str) -> Self {
        let mut pattern = String::with_capacity(text.len());
        push_pattern(&mut pattern, text);
        Self(pattern.into())
    }

    /// Parses a pattern in which `value` replaces every `placeholder`. Stars and backslashes in the
    /// value are literal.
    pub fn with_value(text: &str, placeholder: &str, value: &str) -> Self {
        let mut pattern = String::with_capacity(text.len() + value.len());
        for (position, part) in text.split(placeholder).enumerate() {
            if position > 0 {
                for c in value.chars() {
                    push_literal(&mut pattern, c);
                }
            }
            push_pattern(&mut pattern, part);
        }
        Self(pattern.into())
    }

    /// Whether the pattern matches all of `text`. Matching is case-sensitive.
    pub fn fits(&self, text: &str) -> bool {
        // The text before the first star and after the last one is anchored.
        let mut parts = self.0.split(WILDCARD);
        let first = parts.next().unwrap_or_default();
        let Some(mut rest) = text.strip_prefix(first) else {
            return false;
        };
        let Some(last) = parts.next_back() else {
            // A pattern without a star matches only itself.
            return rest.is_empty();
        };

        // Between two stars, the leftmost match is as good as any other.
        for part in parts {
            let Some((_, after)) = rest.split_once(part) else {
                return false;
            };
            rest = after;
        }
        rest.ends_with(last)
    }

    /// Text with which every match begins.
    pub fn prefix(&self) -> &str {
        self.0.split(WILDCARD).next().unwrap_or_default()
    }

    /// Whether the pattern has no star, and so matches only its [prefix](Self::prefix).
    pub fn is_literal(&self) -> bool {
        !self.0.contains(WILDCARD)
    }

    /// Whether the pattern matches every text that begins with `prefix`.
    pub fn fits_all_after(&self, prefix: &str) -> bool {
        // The final star also matches whatever is appended to the prefix.
        self.0.ends_with(WILDCARD) && self.fits(prefix)
    }

    /// Whether the pattern matches every text that `other` matches.
    pub fn includes(&self, other: &Self) -> bool {
        // No literal equals a wildcard, so only a star here can match a star of the other pattern.
        self.fits(&other.0)
    }

    /// Whether some text matches both patterns.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        if self.is_literal() || other.is_literal() {
            return self.includes(other) || other.includes(self);
        }

        // With a star in each, a text can hold the middle parts of both. Only the ends must agree.
        let starts_agree =
            self.prefix().starts_with(other.prefix()) || other.prefix().starts_with(self.prefix());
        let ends_agree =
            self.suffix().ends_with(other.suffix()) || other.suffix().ends_with(self.suffix());
        starts_agree && ends_agree
    }

    /// Text with which every match ends.
    fn suffix(&self) -> &str {
        self.0.rsplit(WILDCARD).next().unwrap_or_default()
    }

    /// Sort key that puts specific patterns first: more literal characters, then fewer wildcards.
    pub(super) fn generality(&self) -> (Reverse<usize>, usize) {
        let wildcards = self.0.matches(WILDCARD).count();
        (Reverse(self.0.chars().count() - wildcards), wildcards)
    }
}

impl fmt::Display for Pattern {
    /// Writes a text that [`Pattern::new`] parses into the same pattern.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = self.0.chars().peekable();
        while let Some(c) = rest.next() {
            match c {
                WILDCARD => f.write_str("*")?,
                '*' => f.write_str(r"\*")?,
                // A single backslash would escape a following star or backslash. At the end, it
                // would do so with text that is appended.
                '\\' if matches!(rest.peek(), None | Some(&('\\' | '*' | WILDCARD))) => {
                    f.write_str(r"\\")?
                }
                c => fmt::Write::write_char(f, c)?,
            }
        }
        Ok(())
    }
}

/// Escapes stars and backslashes, so that a pattern takes them literally.
pub fn escape(text: &str) -> String {
    // Backslashes come first, or those that escape the stars would be doubled.
    text.replace('\\', r"\\").replace('*', r"\*")
}

/// Appends `text` in the stored form: stars become [`WILDCARD`], and escapes are resolved.
fn push_pattern(pattern: &mut String, text: &str) {
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            '*' => pattern.push(WILDCARD),
            '\\' => {
                // Only a star or a backslash can be escaped. Any other backslash is a literal.
                let escaped = rest.next_if(|next| matches!(next, '*' | '\\'));
                push_literal(pattern, escaped.unwrap_or('\\'));
            }
            c => push_literal(pattern, c),
        }
    }
}

/// Appends a character that is no wildcard.
fn push_literal(pattern: &mut String, c: char) {
    // A NUL in the input must not become a wildcard. It is stored as another control character,
    // which no name contains either.
    pattern.push(if c == WILDCARD { '\u{1}' } else { c });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_anything_and_everything_else_for_itself() {
        for (pattern, fitting, others) in [
            (
                "room:7",
                &["room:7"][..],
                &["room:77", "room:", "Room:7", ""][..],
            ),
            (
                "room:*",
                &["room:7", "room:", "room:a*b"],
                &["room", "xroom:7"],
            ),
            ("*", &["", "anything"], &[]),
            ("", &[""], &["x"]),
            (
                "https://*.example.com",
                &["https://a.example.com", "https://a.b.example.com"],
                &["https://example.com", "https://a.example.com.evil.org"],
            ),
            (
                "a*b*c",
                &["abc", "axbxc", "abbcc", "abcbc"],
                &["ab", "acb", "abcx"],
            ),
            ("a*a", &["aa", "aba"], &["a"]),
            ("**a**", &["a", "bab"], &["b"]),
            ("*é*", &["é", "xéy"], &["e"]),
            (r"\*", &["*"], &["", "x", r"\*"]),
            (
                r"room:\*:*",
                &["room:*:", "room:*:7"],
                &["room:7:7", r"room:\*:7"],
            ),
            (r"a\b", &[r"a\b"], &["ab"]),
            (r"a\\*", &[r"a\", r"a\b"], &["a", "a*"]),
            ("a\0", &[], &["a", "ab", "a\0"]),
        ] {
            let read = Pattern::new(pattern);
            for text in fitting {
                assert!(read.fits(text), "{pattern} {text}");
            }
            for text in others {
                assert!(!read.fits(text), "{pattern} {text}");
            }
            assert_eq!(
                Pattern::new(&read.to_string()),
                read,
                "{pattern} is written as {read}"
            );
        }
        assert_eq!(Pattern::new("room:*").to_string(), "room:*");
    }

    #[test]
    fn two_patterns_overlap_if_a_text_matches_both() {
        for (one, other, overlap) in [
            ("room:*", "room:7", true),
            ("room:*", "*:7", true),
            ("a*b*c", "a*x*c", true),
            ("room:7", "room:7", true),
            ("room:7", "room:8", false),
            ("room:*", "chat:*", false),
            ("room:*", "room", false),
            ("*:7", "*:8", false),
        ] {
            let [one, other] = [one, other].map(Pattern::new);
            assert_eq!(one.overlaps(&other), overlap, "{one} {other}");
            assert_eq!(other.overlaps(&one), overlap, "{other} {one}");
        }
    }

    #[test]
    fn a_pattern_covers_a_prefix_only_with_a_star_at_its_end() {
        for (pattern, prefix, is_covered) in [
            ("acme:*", "acme:", true),
            ("acme:*", "acme:1", true),
            ("acme:*", "acme", false),
            ("acme:*", "", false),
            ("acme", "acme", false),
            ("*:1", "a:1", false),
            ("a*b*", "ab", true),
            ("a*b*", "a", false),
            (r"a\*", "a*", false),
            ("*", "", true),
        ] {
            assert_eq!(
                Pattern::new(pattern).fits_all_after(prefix),
                is_covered,
                "{pattern} {prefix}"
            );
        }
    }

    #[test]
    fn a_pattern_includes_only_narrower_ones() {
        for (wide, narrow) in [
            ("room:*", "room:7"),
            ("room:*", "room:7*"),
            ("room:*", r"room:\*"),
            ("*:log", "a*b:log"),
            ("*a*", "a*"),
        ] {
            let wide = Pattern::new(wide);
            let narrow = Pattern::new(narrow);
            assert!(wide.includes(&wide) && wide.includes(&narrow), "{narrow}");
            assert!(!narrow.includes(&wide), "{narrow}");
        }
    }

    #[test]
    fn a_value_is_plain_text_whatever_it_is() {
        for value in [
            "alice",
            "*",
            "*@example.com",
            r"\",
            r"\*",
            "a*b",
            "{user}",
            "\0",
        ] {
            let pattern = Pattern::with_value("inbox:{user}/*", "{user}", value);
            assert!(
                value == "\0" || pattern.fits(&format!("inbox:{value}/new")),
                "{value}"
            );
            assert!(!pattern.fits("inbox:bob@example.com/new"), "{value}");
            assert_eq!(Pattern::new(&pattern.to_string()), pattern, "{value}");
            assert_eq!(
                Pattern::new(&escape(value)),
                Pattern::with_value("{}", "{}", value),
                "{value}"
            );
        }
        assert!(Pattern::with_value("{user}-{user}", "{user}", "a").fits("a-a"));
    }
}
