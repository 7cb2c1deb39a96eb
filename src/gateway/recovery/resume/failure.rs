//! Reasons why a client with a resume token starts without replay.

/// Reason of a failed resume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResumeFailure {
    /// The token can't be read.
    BadToken,
    /// The old gateway has no session.
    GatewayGone,
    /// The old gateway has a session, and did not answer before the deadline.
    NoAnswer,
    /// The old gateway does not hold the connection for this client: the window is over, the token
    /// is spent, another client uses the connection, or the gateway has restarted.
    Refused,
    /// The directory did not show the topics of the client at this gateway before the deadline.
    NoDirectory,
    /// The replay buffer lacks messages.
    Incomplete,
}

impl ResumeFailure {
    /// Label in metrics.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::BadToken => "bad_token",
            Self::GatewayGone => "gateway_gone",
            Self::NoAnswer => "no_answer",
            Self::Refused => "refused",
            Self::NoDirectory => "no_directory",
            Self::Incomplete => "incomplete",
        }
    }
}
