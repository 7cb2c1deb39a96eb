//! Topics that are patterns: regular expressions that begin with `^`, which librdkafka matches.

use super::KafkaSettings;

/// Interval in ms at which a consumer with a pattern looks for new topics.
const LOOK_EVERY_MS: &str = "10000";

/// Topics of the brokers themselves, such as `__consumer_offsets`.
const INTERNAL: &str = "^__";

/// Property with the topics that a client ignores.
pub(super) const BLACKLIST: &str = "topic.blacklist";

pub(super) fn is_pattern(topic: &str) -> bool {
    topic.starts_with('^')
}

/// Further properties of a consumer that subscribes to a pattern.
pub(super) fn consumer_properties(settings: &KafkaSettings) -> Vec<(&'static str, String)> {
    if !settings.topics.iter().any(|topic| is_pattern(topic)) {
        return Vec::new();
    }

    let mut properties = vec![(
        "topic.metadata.refresh.interval.ms",
        LOOK_EVERY_MS.to_owned(),
    )];
    let ignored = ignored_topics(settings);
    if !ignored.is_empty() {
        properties.push((BLACKLIST, ignored.join(",")));
    }
    properties
}

/// Expressions for the topics that a pattern must not match by accident.
fn ignored_topics(settings: &KafkaSettings) -> Vec<String> {
    let mut ignored = Vec::new();

    // A pattern that matched the dead letters would store each of them again, without end.
    if let Some(topic) = &settings.dead_letters
        && !settings.topics.contains(topic)
    {
        // The dot is the only character of a topic's name with a meaning in an expression.
        let escaped = topic.replace('.', "[.]");
        ignored.push(format!("^{escaped}$"));
    }

    let is_internal = |topic: &String| topic.trim_start_matches('^').starts_with("__");
    if !settings.topics.iter().any(is_internal) {
        ignored.push(INTERNAL.to_owned());
    }
    ignored
}

/// Text with which all matching names begin: `orders-` for the pattern `^orders-.*`, and the whole
/// name for a plain topic. It may be shorter than the longest such text.
pub(super) fn literal_prefix(topic: &str) -> &str {
    let Some(expression) = topic.strip_prefix('^') else {
        return topic;
    };
    // Alternatives may begin differently.
    if expression.contains('|') {
        return "";
    }

    let is_literal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let rest = expression.trim_start_matches(is_literal);
    let mut length = expression.len() - rest.len();

    // These quantifiers can make the last character optional: `^orders?` matches `order`.
    if rest.starts_with(['*', '?', '{']) {
        length = length.saturating_sub(1);
    }
    &expression[..length]
}
