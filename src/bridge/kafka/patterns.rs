//! Topics that are patterns: regular expressions that begin with `^`, which librdkafka matches.

use super::KafkaSettings;

/// Interval in ms at which a consumer with a pattern looks for new topics.
const LOOK_EVERY_MS: &str = "10000";

/// Topics of the brokers themselves, such as `__consumer_offsets`.
const INTERNAL: &str = "^__";

/// Property with the topics that a client ignores.
pub(super) const LEFT_OUT: &str = "topic.blacklist";

pub(super) fn is_pattern(topic: &str) -> bool {
    topic.starts_with('^')
}

/// Properties of the consumer. A pattern that matched the dead letters would store each of them
/// again, without end.
pub(super) fn properties(settings: &KafkaSettings) -> Vec<(&'static str, String)> {
    if !settings.topics.iter().any(|topic| is_pattern(topic)) {
        return Vec::new();
    }

    let dead_letters = settings
        .dead_letters
        .iter()
        .filter(|topic| !settings.topics.contains(topic));
    // The dot is the only character of a topic's name with a meaning in an expression.
    let mut left_out: Vec<String> = dead_letters
        .map(|topic| format!("^{}$", topic.replace('.', "[.]")))
        .collect();
    if !settings
        .topics
        .iter()
        .any(|topic| topic.trim_start_matches('^').starts_with("__"))
    {
        left_out.push(INTERNAL.to_owned());
    }

    let mut properties = vec![(
        "topic.metadata.refresh.interval.ms",
        LOOK_EVERY_MS.to_owned(),
    )];
    if !left_out.is_empty() {
        properties.push((LEFT_OUT, left_out.join(",")));
    }
    properties
}

/// Text with which every name begins that matches a topic or a pattern.
pub(super) fn prefix(topic: &str) -> &str {
    let Some(expression) = topic.strip_prefix('^') else {
        return topic;
    };
    if expression.contains('|') {
        return "";
    }

    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let (plain, rest) = expression.split_at(
        expression
            .find(|c| !is_plain(c))
            .unwrap_or(expression.len()),
    );

    // These make the character before them optional.
    if rest.starts_with(['*', '?', '{']) {
        &plain[..plain.len().saturating_sub(1)]
    } else {
        plain
    }
}
