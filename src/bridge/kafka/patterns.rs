//! Topics that are patterns: regular expressions that begin with `^`, which librdkafka matches.

use rdkafka::ClientConfig;

use super::{KafkaSettings, dead_letters};

/// Interval in ms at which a consumer with a pattern looks for new topics.
const LOOK_EVERY_MS: &str = "10000";

/// Property with that interval.
const LOOK_EVERY: &str = "topic.metadata.refresh.interval.ms";

/// Start of the names of the brokers' own topics, such as `__consumer_offsets`.
const INTERNAL_PREFIX: &str = "__";

/// Property with the topics that a client ignores.
pub(super) const BLACKLIST: &str = "topic.blacklist";

pub(super) fn is_pattern(topic: &str) -> bool {
    topic.starts_with('^')
}

/// Sets the properties that a consumer needs if it subscribes to a pattern.
pub(super) fn configure(config: &mut ClientConfig, settings: &KafkaSettings) {
    if !settings.topics.iter().any(|topic| is_pattern(topic)) {
        return;
    }

    config.set(
        LOOK_EVERY,
        settings.property(LOOK_EVERY).unwrap_or(LOOK_EVERY_MS),
    );
    config.set(BLACKLIST, ignored_topics(settings).join(","));
}

/// Expressions for the topics that a pattern must not match by accident.
fn ignored_topics(settings: &KafkaSettings) -> Vec<String> {
    let unless_named = |prefix: &str| {
        let is_named = |topic: &String| topic.trim_start_matches('^').starts_with(prefix);
        (!settings.topics.iter().any(is_named)).then(|| format!("^{prefix}"))
    };

    // A pattern that matched dead letters would store each of them again, without end. The dot is
    // the only character of a topic's name with a meaning in an expression.
    let own = settings.dead_letter_topic().replace('.', "[.]");
    let mut ignored = vec![format!("^{own}$")];
    ignored.extend(unless_named(dead_letters::DEFAULT_PREFIX));

    match settings.property(BLACKLIST) {
        Some("") => {}
        Some(list) => ignored.push(list.to_owned()),
        None => ignored.extend(unless_named(INTERNAL_PREFIX)),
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
