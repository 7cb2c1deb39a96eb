//! Protocols of clients, as the code that they share sees them.

/// Protocol of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientKind {
    Native,
    Goim,
    Pusher,
}

/// Abilities of a protocol that the shared code depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Capabilities {
    /// A client may come back for its missed messages, so it has a replay buffer.
    pub(crate) resume: bool,
    /// A client follows a `goodbye` while its connection is still open.
    pub(crate) move_before_close: bool,
    /// The gateway reads the frames of a client before its registration.
    pub(crate) speak_before_grant: bool,
    /// A registration can be repeated under a new serial at any time.
    pub(crate) register_again: bool,
    /// A client answers a ping that the gateway sends out of turn.
    pub(crate) answer_probes: bool,
    /// A client learns of subscriptions that a service has changed.
    pub(crate) hear_of_topics: bool,
    /// The protocol encodes each message by itself, and does not send the shared tail.
    pub(crate) encode_messages: bool,
}

impl ClientKind {
    pub(super) const COUNT: usize = 3;

    pub(crate) const fn can(self) -> Capabilities {
        let own = matches!(self, Self::Native);
        Capabilities {
            resume: own,
            move_before_close: own,
            speak_before_grant: own,
            register_again: own,
            answer_probes: own,
            hear_of_topics: own,
            encode_messages: !own,
        }
    }
}
