//! Numbers, lists and times in sentences and tables.

use std::time::Duration;

use super::print::visible;

/// Names that a list spells out. A fleet can have thousands.
const LISTED_MAX: usize = 5;

/// Number with a noun whose plural ends in `s`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    let ending = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

/// First few names, and the number of the others. `None` without any name.
pub(super) fn listed(names: &[String]) -> Option<String> {
    listed_up_to(names, LISTED_MAX)
}

/// Like [`listed`], with another limit.
pub(super) fn listed_up_to(names: &[String], limit: usize) -> Option<String> {
    match names.split_at(names.len().min(limit)) {
        ([], _) => None,
        (all, []) => Some(all.join(", ")),
        (first, rest) => Some(format!("{} and {} more", first.join(", "), rest.len())),
    }
}

/// Duration in whole seconds, such as `2m 5s`.
pub(super) fn span(ms: u64) -> String {
    humantime::format_duration(Duration::from_secs(ms / 1000)).to_string()
}

/// Name of a key or an application behind its app. `None` is the default app.
pub(super) fn in_app(app: Option<&str>, name: &str) -> String {
    app.map_or_else(|| name.to_owned(), |app| format!("{app}/{name}"))
}

/// Line of a list of facts, with visible control characters.
pub(super) fn labelled(label: &str, text: &str) -> String {
    let label = format!("{label}:");
    format!(" {label:<11} {}", visible(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_ends_with_a_number() {
        let names: Vec<_> = (1..=600).map(|number| number.to_string()).collect();
        assert_eq!(listed(&[]), None);
        assert_eq!(listed(&names[..5]).unwrap(), "1, 2, 3, 4, 5");
        assert_eq!(listed(&names).unwrap(), "1, 2, 3, 4, 5 and 595 more");
    }
}
