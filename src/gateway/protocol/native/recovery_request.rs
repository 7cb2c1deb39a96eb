//! Wishes of a client about stored messages. A value of another type counts as absent.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use switchboard_directory::scope;
use switchboard_wire::client::ClientFrame;
use switchboard_wire::inbox::is_confirmed;
use switchboard_wire::stored::Position;

use crate::recovery::cursors::Start;

/// Starts of the streams of a new connection, or of the topics of a `subscribe` frame.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RecoveryRequest {
    /// Value of `recover`.
    pub(crate) recover: Option<bool>,
    /// Position in the inbox; the inner `None` stands for text that is no position.
    pub(crate) inbox_since: Option<Option<Position>>,
    /// Whether the inbox begins at its confirmed position, unless the client has one of its own.
    pub(crate) is_inbox_from_confirmed: bool,
    pub(crate) inbox_last: Option<u32>,
    /// Positions in topics, by their names as the client has them. The empty name stands for all.
    pub(crate) since: BTreeMap<String, Option<Position>>,
    pub(crate) last: Option<u32>,
    /// Whether `since` or `last` is there, even without a value: a client has no position at first.
    pub(crate) names_a_start: bool,
    /// Value of `returning`: whether the client has had these streams before.
    pub(crate) returning: Option<bool>,
}

impl RecoveryRequest {
    /// Takes a parameter of a URL.
    pub(crate) fn take(&mut self, name: &str, value: &str) {
        let value = value.trim();
        self.names_a_start |= matches!(name, "since" | "last");
        if value.is_empty() {
            return;
        }

        match name {
            "recover" => self.recover = Some(is_true(value)),
            "returning" => self.returning = Some(is_true(value)),
            "inbox_since" if is_confirmed(value) => self.is_inbox_from_confirmed = true,
            "inbox_since" => self.inbox_since = Some(value.parse().ok()),
            "inbox_last" => self.inbox_last = count(value),
            "last" => self.last = count(value),
            "since" => {
                let (position, topic) = value.split_once(':').unwrap_or((value, ""));
                self.since.insert(topic.to_owned(), position.parse().ok());
            }
            _ => {}
        }
    }

    /// Reads the fields of a `connect` or `subscribe` frame.
    pub(crate) fn of_frame(frame: &ClientFrame<'_>) -> Self {
        let mut request = Self::default();
        for (name, field) in [
            ("recover", frame.recover),
            ("returning", frame.returning),
            ("inbox_since", frame.inbox_since),
            ("inbox_last", frame.inbox_last),
            ("since", frame.since),
            ("last", frame.last),
        ] {
            let value = field.and_then(|json| serde_json::from_str(json.get()).ok());
            match value {
                Some(Value::Object(positions)) if name == "since" => {
                    request.names_a_start = true;
                    let named = positions
                        .iter()
                        .filter(|(_, position)| !text_of(position).is_empty());
                    request
                        .since
                        .extend(named.map(|(topic, at)| (topic.clone(), text_of(at).parse().ok())));
                }
                Some(value) => request.take(name, &text_of(&value)),
                None => {}
            }
        }
        request
    }

    /// Adds the wishes of a URL to those of a frame, which take precedence.
    pub(crate) fn with(self, mut query: Self) -> Self {
        query.since.extend(self.since);
        if self.is_inbox_from_confirmed {
            query.inbox_since = None;
        }
        Self {
            recover: self.recover.or(query.recover),
            inbox_since: self.inbox_since.or(query.inbox_since),
            is_inbox_from_confirmed: self.is_inbox_from_confirmed || query.is_inbox_from_confirmed,
            inbox_last: self.inbox_last.or(query.inbox_last),
            since: query.since,
            last: self.last.or(query.last),
            names_a_start: self.names_a_start || query.names_a_start,
            returning: self.returning.or(query.returning),
        }
    }

    /// Whether the connection follows all of its streams.
    pub(crate) fn is_on(&self) -> bool {
        let has_position = self
            .since
            .values()
            .chain(&self.inbox_since)
            .any(Option::is_some);
        let has_count = self.last.or(self.inbox_last).is_some();
        self.recover
            .unwrap_or(has_position || has_count || self.is_inbox_from_confirmed)
    }

    /// Drops the positions of topics that the client has asked for and does not get. `granted` has
    /// stored names.
    pub(crate) fn drop_refused(&mut self, asked: &[String], granted: &[Arc<str>]) {
        for name in asked {
            if self.since.contains_key(name)
                && !granted.iter().any(|topic| scope::bare(topic) == name)
            {
                self.since.remove(name);
            }
        }
    }

    /// Start of a stream that the client may have had. A client that asks for `last` may be a new
    /// page, so only its own word makes that a return.
    pub(crate) fn on_return(&self, start: Start) -> Start {
        if start == Start::Now || self.returning == Some(true) {
            start.on_return()
        } else {
            start
        }
    }

    pub(crate) fn start_of_inbox(&self) -> Start {
        if self.is_inbox_from_confirmed && self.inbox_since.flatten().is_none() {
            return Start::Confirmed;
        }
        start(self.inbox_since, self.inbox_last)
    }

    pub(crate) fn start_of_topic(&self, topic: &str) -> Start {
        let since = self.since.get(topic).or_else(|| self.since.get(""));
        start(since.copied(), self.last)
    }
}

fn start(since: Option<Option<Position>>, last: Option<u32>) -> Start {
    match (since, last) {
        (Some(Some(position)), _) => Start::Since(position),
        (Some(None), _) => Start::Invalid,
        (None, Some(count)) => Start::Last(count),
        (None, None) => Start::Now,
    }
}

fn is_true(text: &str) -> bool {
    text == "1" || text.eq_ignore_ascii_case("true")
}

fn count(text: &str) -> Option<u32> {
    text.parse::<u64>()
        .ok()
        .map(|count| u32::try_from(count).unwrap_or(u32::MAX))
}

fn text_of(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: Position = Position { offset: 10, tag: 1 };

    fn of_fields(fields: &str) -> RecoveryRequest {
        let frame = format!(r#"{{"type":"connect",{fields}}}"#);
        RecoveryRequest::of_frame(&serde_json::from_str(&frame).unwrap())
    }

    #[test]
    fn a_url_and_a_frame_say_the_same() {
        let mut query = RecoveryRequest::default();
        for (name, value) in [
            ("since", "a-00000001:room:7"),
            ("last", " 5"),
            ("inbox_since", "A-00000001"),
        ] {
            query.take(name, value);
        }
        let frame = r#""since":{"room:7":"a-00000001","b":null,"c":""},"last":"5","inbox_since":"a-00000001""#;
        assert_eq!(of_fields(frame), query);
        assert_eq!(
            (query.start_of_topic("room:7"), query.start_of_topic("b")),
            (Start::Since(AT), Start::Last(5))
        );
        assert_eq!(
            (query.start_of_inbox(), query.is_on()),
            (Start::Since(AT), true)
        );
    }

    #[test]
    fn values_with_another_meaning_ask_for_nothing() {
        let request = of_fields(r#""since":1700000000,"last":"name","recover":null"#);
        assert_eq!(
            (request.is_on(), request.start_of_topic("a")),
            (false, Start::Invalid)
        );
        assert!(!of_fields(r#""last":3,"recover":false"#).is_on());
    }
}
