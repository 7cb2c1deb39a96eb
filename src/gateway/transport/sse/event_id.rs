//! Event id: all that a stock `EventSource` needs to continue at any gateway. Pure state.
//!
//! ```text
//! [end.]TOKEN.SEQ[.KEY~POSITION]…[.~]
//! ```
//!
//! `end.` tells a gateway to stop the client. The last `.~` says that positions are missing.

use std::fmt;
use std::sync::Arc;

use switchboard_wire::client::ResumeFrom;
use switchboard_wire::stored::Position;

use crate::transport::labels::StreamKey;

/// Start of the id after a `goodbye` that forbids a reconnect.
pub(crate) const FINAL_PREFIX: &str = "end.";

/// Topics with a position in one id. Every push repeats the id, and each topic adds 36 bytes.
const TOPICS_MAX: usize = 16;

/// Longest resume token: that of a gateway with the longest name, and room to spare.
const TOKEN_BYTES_MAX: usize = 256;

/// Point from which a client continues.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct EventId {
    token: Arc<str>,
    seq: u64,
    /// The position that changed last comes last.
    positions: Vec<(StreamKey, Position)>,
    /// Whether a stream without a position may have had one.
    is_partial: bool,
}

impl EventId {
    /// Reads the id that a client shows. Any other text is an id that has lost everything.
    pub(crate) fn read(text: &str) -> Self {
        let known = Self::parse(text.strip_prefix(FINAL_PREFIX).unwrap_or(text));
        known.unwrap_or_else(|| Self {
            is_partial: true,
            ..Self::default()
        })
    }

    fn parse(text: &str) -> Option<Self> {
        let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        let mut parts = text.split('.');
        let token = parts
            .next()
            .filter(|token| token.len() <= TOKEN_BYTES_MAX && token.bytes().all(is_base64))?;
        let mut id = Self {
            token: token.into(),
            seq: parts.next()?.parse().ok()?,
            ..Self::default()
        };

        for part in parts {
            match part.split_once('~')? {
                ("", "") => id.is_partial = true,
                (key, position) => {
                    id.set_position(StreamKey::read(key)?, Some(position.parse().ok()?))
                }
            }
        }
        Some(id)
    }

    pub(crate) fn resume_from(&self) -> ResumeFrom {
        ResumeFrom {
            token: self.token.to_string(),
            seq: self.seq,
        }
    }

    /// Position of the client in a stream. The inner `None`: the position may be lost.
    pub(crate) fn position(&self, stream: StreamKey) -> Option<Option<Position>> {
        let found = self
            .positions
            .iter()
            .find(|(key, _)| *key == stream)
            .map(|(_, position)| *position);
        (found.is_some() || self.is_partial).then_some(found)
    }

    pub(crate) fn positions(&self) -> &[(StreamKey, Position)] {
        &self.positions
    }

    pub(super) fn set_token(&mut self, token: &str) {
        self.token = token.into();
    }

    pub(super) fn set_seq(&mut self, seq: u64) {
        self.seq = seq;
    }

    /// Sets or removes a position. The topic that was quiet for the longest time makes room.
    pub(crate) fn set_position(&mut self, stream: StreamKey, position: Option<Position>) {
        self.positions.retain(|(key, _)| *key != stream);
        if let Some(position) = position {
            // Every event stream keeps an id, so the list gets no spare capacity.
            self.positions.reserve_exact(1);
            self.positions.push((stream, position));
        }

        let mut topics = self
            .positions
            .iter()
            .enumerate()
            .filter(|(_, (key, _))| *key != StreamKey::INBOX);
        if let Some((oldest, _)) = topics.next()
            && topics.count() >= TOPICS_MAX
        {
            self.positions.remove(oldest);
            self.is_partial = true;
        }
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.token, self.seq)?;
        for (key, position) in &self.positions {
            write!(f, ".{:x}~{position}", key.0)?;
        }
        f.write_str(if self.is_partial { ".~" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;

    fn check_form(id: &EventId) {
        let text = format!("{FINAL_PREFIX}{id}");
        assert!(
            text.len() < 1024
                && text
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || b"._~-".contains(&b)),
            "{text}"
        );
        assert_eq!(&EventId::read(&text), id);
    }

    proptest! {
        #[test]
        fn any_text_gives_a_short_id_that_is_a_header(
            text in "\\PC*|[\\w-]{0,300}\\.[+0-9]{1,21}(\\.[0-9a-f]{0,13}~([0-9a-f]{1,15}-[0-9a-f]{8})?){0,30}",
        ) {
            check_form(&EventId::read(&text));
        }

        #[test]
        fn a_position_is_the_latest_or_known_to_be_lost(
            changes in prop::collection::vec((0..40_usize, prop::option::weighted(0.9, 0..1_u64 << 53)), 0..200),
        ) {
            let key = |number| StreamKey::of((number > 0).then(|| format!("räum\r\n.~{number}")).as_deref());
            let mut id = EventId::default();
            let mut latest = HashMap::new();
            id.set_token(&"A".repeat(TOKEN_BYTES_MAX));
            id.set_seq(u64::MAX);
            for (number, offset) in changes {
                let position = offset.map(|offset| Position { offset, tag: 7 });
                id.set_position(key(number), position);
                latest.insert(number, position);
            }
            check_form(&id);
            for (number, position) in latest {
                let found = id.position(key(number));
                prop_assert!(found.flatten() == position || (found == Some(None) && number > 0));
            }
        }
    }

    #[test]
    fn the_form_stays_the_same_between_releases() {
        let id = EventId::read("dG9r.41.0~a-00000001.dc4c860143ef~b-00000002");
        assert_eq!(
            id.resume_from(),
            ResumeFrom {
                token: "dG9r".into(),
                seq: 41
            }
        );
        assert_eq!(
            id.position(StreamKey::of(None)),
            Some(Some(Position { offset: 10, tag: 1 }))
        );
        assert_eq!(
            id.position(StreamKey::of(Some("a"))),
            Some(Some(Position { offset: 11, tag: 2 }))
        );
        assert_eq!(id.position(StreamKey::of(Some("b"))), None);
        assert_eq!(EventId::read("41").position(StreamKey::INBOX), Some(None));
    }
}
