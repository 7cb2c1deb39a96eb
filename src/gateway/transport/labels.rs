//! Labels on frames: what a client has reached when it has received a frame.
//!
//! Pushes are encoded before the frames that precede them, and may be taken back. So a protocol
//! only labels its frames, and the transport evaluates the labels in the order in which it writes.

use std::time::Duration;

use switchboard_wire::stored::Position;

/// Bits of a [`StreamKey`].
const KEY_BITS: u32 = 48;

/// Effect of a frame on the next connection of its client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FrameLabel {
    /// The client resumes with this token, which is empty if resumption is disabled.
    Token(Box<str>),
    /// The client has the pushes up to this `seq`.
    Seq(u64),
    /// The client is at this position of a stream, or has none any more.
    Position(StreamKey, Option<Position>),
    /// The connection ends with this code, and the client should wait this long.
    Goodbye(u16, Duration),
}

/// Short name of a stream of stored messages. If two topics of one client share a key, one of them
/// gets a position that its stream does not have, which is a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StreamKey(pub(super) u64);

impl StreamKey {
    pub(crate) const INBOX: Self = Self(0);

    /// Key of a topic by its name as the client has it, or of the inbox. The hash is FNV-1a,
    /// because all gateways and releases have to agree on it.
    pub(crate) fn of(topic: Option<&str>) -> Self {
        let Some(topic) = topic else {
            return Self::INBOX;
        };

        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        let hash = topic.bytes().fold(0xcbf2_9ce4_8422_2325, step);
        // Folds the high bits into the key, and leaves 0 to the inbox.
        Self(((hash ^ (hash >> KEY_BITS)) % (1 << KEY_BITS)).max(1))
    }

    /// Reads the hexadecimal form.
    pub(super) fn read(text: &str) -> Option<Self> {
        u64::from_str_radix(text, 16)
            .ok()
            .filter(|key| *key < 1 << KEY_BITS)
            .map(Self)
    }
}
