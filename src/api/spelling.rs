//! Misspelt names, and quotations of callers' texts in messages.

/// Maximum length of a quotation, in bytes.
const QUOTED_BYTES_MAX: usize = 64;

/// Units at the end of names, without underscores.
const UNITS: [&str; 3] = ["ms", "pers", "persecond"];

/// Start of a caller's text, for a message.
pub(super) fn start_of(text: &str) -> &str {
    &text[..text.floor_char_boundary(QUOTED_BYTES_MAX)]
}

/// Sentence about an unknown name, with the nearest or all `known` names. `kind` is the kind of
/// name.
pub(super) fn unknown(kind: &str, name: &str, known: &[&str]) -> String {
    let start = format!("unknown {kind} `{}`", start_of(name));
    match nearest(name, known) {
        Some(near) => format!("{start}; did you mean `{near}`?"),
        None if known.is_empty() => format!("{start}; this route takes none"),
        None => format!("{start}; there are `{}`", known.join("`, `")),
    }
}

/// Known name of which `name` is a near miss: in another case, without its unit, or with a typing
/// error. A longer name such as `event_id` is none, because callers add such fields on purpose.
pub fn nearest<'k>(name: &str, known: &[&'k str]) -> Option<&'k str> {
    let letters = |name: &str| start_of(name).replace(['_', '-'], "").to_ascii_lowercase();
    let name = letters(name);

    let miss = |known: &&'k str| {
        let meant = letters(known);
        let suffix = meant.strip_prefix(&name);
        let errors = if suffix.is_some_and(|unit| UNITS.contains(&unit)) {
            0
        } else {
            distance(&name, &meant)
        };

        let errors_max = match meant.len() {
            _ if meant.get(..1) != name.get(..1) => 0,
            0..4 => 0,
            4..10 => 1,
            _ => 2,
        };
        (errors <= errors_max).then_some((errors, *known))
    };

    known.iter().filter_map(miss).min().map(|(_, known)| known)
}

/// Edit distance: inserted, deleted, replaced or swapped letters.
fn distance(from: &str, to: &str) -> usize {
    // A name that is much longer than a known one can't be a misspelling of it.
    if from.len() > 2 * to.len() {
        return from.len() - to.len();
    }
    strsim::osa_distance(from, to)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_name_is_taken_for_the_nearest_one() {
        let known = [
            "until",
            "reason",
            "timeout_ms",
            "ttl_ms",
            "data",
            "data_b64",
        ];
        for (name, near) in [
            ("untill", Some("until")),
            ("utnil", Some("until")),
            ("timeoutMs", Some("timeout_ms")),
            ("timeout", Some("timeout_ms")),
            ("ttl", Some("ttl_ms")),
            ("resaon", Some("reason")),
            ("date", Some("data")),
            ("data-b64", Some("data_b64")),
            ("_", None),
            ("colour", None),
            ("reason_code", None),
            ("data_center", None),
            ("season", None),
            ("", None),
        ] {
            assert_eq!(nearest(name, &known), near, "{name}");
        }
        assert_eq!(nearest(&"x".repeat(100_000), &known), None);
    }
}
