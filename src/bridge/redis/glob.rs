//! Patterns of channels, as `PSUBSCRIBE` reads them.

/// Whether the name of a source is a pattern.
pub(super) fn is_pattern(name: &str) -> bool {
    name.contains(['*', '?', '['])
}

/// Whether a subscription to this channel or pattern gets the messages of a channel.
pub(super) fn covers(name: &str, channel: &[u8]) -> bool {
    if !is_pattern(name) {
        return name.as_bytes() == channel;
    }

    let mut pattern = name.as_bytes();
    let mut text = channel;
    // Pattern after the last `*`, and the text from which it was tried.
    let mut star: Option<(&[u8], &[u8])> = None;
    while let [byte, later @ ..] = text {
        if let [b'*', rest @ ..] = pattern {
            pattern = rest;
            star = Some((rest, text));
        } else if let Some(rest) = after(pattern, *byte) {
            pattern = rest;
            text = later;
        } else if let Some((rest, [_, tried @ ..])) = star {
            pattern = rest;
            text = tried;
            star = Some((rest, tried));
        } else {
            return false;
        }
    }

    pattern.iter().all(|byte| *byte == b'*')
}

/// Rest of a pattern whose first element matches a byte.
fn after(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some(rest),
        [b'[', b'^', rest @ ..] => after_class(rest, byte, false),
        [b'[', rest @ ..] => after_class(rest, byte, true),
        [b'\\', first, rest @ ..] | [first, rest @ ..] => (*first == byte).then_some(rest),
    }
}

fn after_class(mut class: &[u8], byte: u8, wanted: bool) -> Option<&[u8]> {
    let mut found = false;
    loop {
        let (is_member, rest) = match class {
            [] => return (found == wanted).then_some(class),
            [b']', rest @ ..] => return (found == wanted).then_some(rest),
            [b'\\', member, rest @ ..] => (*member == byte, rest),
            [from, b'-', to, rest @ ..] => ((*from.min(to)..=*from.max(to)).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
        found |= is_member;
        class = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for (name, matching, others) in [
            (
                "user:*",
                &["user:", "user:a/b"][..],
                &["user", "xuser:a"][..],
            ),
            ("*a*b", &["ab", "aabab"], &["aba", ""]),
            ("h?llo", &["hello"], &["hllo"]),
            ("h[ae]llo", &["hallo"], &["hillo"]),
            ("h[^e]llo", &["hallo"], &["hello"]),
            ("h[c-a]", &["hb"], &["hd"]),
            ("a\\*", &["a*"], &["ab"]),
            ("a\\b", &["a\\b"], &["ab"]),
        ] {
            assert!(
                matching
                    .iter()
                    .all(|channel| covers(name, channel.as_bytes())),
                "{name}"
            );
            assert!(
                !others
                    .iter()
                    .any(|channel| covers(name, channel.as_bytes())),
                "{name}"
            );
        }
    }
}
