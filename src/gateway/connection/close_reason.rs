//! Reason for which the server closes a connection, and the goodbye that tells the client.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{ConnectionId, Release};
use switchboard_wire::close::{ASKED_CODES, CloseCode};

use super::buffer_limits::BufferLimits;
use crate::settings::ClientLimits;

/// Maximum length of the text in a close frame, in bytes.
const CLOSE_TEXT_MAX: usize = 123;

/// Reason for which the server closes a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CloseReason {
    /// Kind of the reason, for metrics and for the decisions of this gateway.
    pub(crate) code: CloseCode,
    /// Time after which the client should reconnect.
    pub(crate) after: Duration,
    /// Details for the client that replace or complete the code and its word.
    details: Option<Arc<CloseDetails>>,
    /// Whether the client has received the goodbye, so that only the close frame is left.
    is_goodbye_sent: bool,
}

/// Details of a close for the client.
#[derive(Debug, Default, PartialEq, Eq)]
struct CloseDetails {
    code: u16,
    reason: Option<Arc<str>>,
    message: Option<Cow<'static, str>>,
    redirect: Option<Arc<str>>,
    obstacle: Option<Obstacle>,
}

/// Cause of a refused registration that dead connections may be behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// Limit of the user or of the app, with its value.
    Limit(u32),
    /// Connection that holds the place.
    Owner(ConnectionId),
}

impl From<CloseCode> for CloseReason {
    fn from(code: CloseCode) -> Self {
        Self {
            code,
            after: Duration::ZERO,
            details: None,
            is_goodbye_sent: false,
        }
    }
}

impl CloseReason {
    fn with_details(self, details: CloseDetails) -> Self {
        Self {
            details: Some(Arc::new(details)),
            ..self
        }
    }

    /// Reason for a connection that the directory asks to close: another one takes its place, or a
    /// service disconnects the client.
    pub(crate) fn released(release: &Release) -> Self {
        let number = if ASKED_CODES.contains(&release.code) {
            release.code
        } else {
            CloseCode::Kicked.code()
        };
        let code = if number == CloseCode::Superseded.code() {
            CloseCode::Superseded
        } else {
            CloseCode::Kicked
        };

        let details = CloseDetails {
            code: number,
            reason: release.reason.clone(),
            ..CloseDetails::default()
        };
        Self::from(code).with_details(details)
    }

    /// Reason for a newcomer, if the policy keeps the connection that owns the place. The newcomer
    /// does not learn whose it is. `owner` is set if that connection may be a dead one.
    pub(crate) fn refused(owner: Option<ConnectionId>) -> Self {
        let code = CloseCode::Superseded;
        let message = Some(
            "another connection holds the place, and the policy keeps the older connection".into(),
        );
        let obstacle = owner.map(Obstacle::Owner);

        let details = CloseDetails {
            code: code.code(),
            message,
            obstacle,
            ..CloseDetails::default()
        };
        Self::from(code).with_details(details)
    }

    /// Reason for a client that was told to leave, and whose own new connection has taken the place
    /// elsewhere. The client sees `drain`, because after `superseded` it would stay away.
    pub(super) fn superseded_in_drain() -> Self {
        let drain = CloseCode::Drain;
        let details = CloseDetails {
            code: drain.code(),
            reason: Some(drain.reason().into()),
            ..CloseDetails::default()
        };
        Self::from(CloseCode::Superseded).with_details(details)
    }

    /// Reason for a connection whose client has resumed with another one.
    pub(crate) fn resumed() -> Self {
        let code = CloseCode::Superseded;
        let message = Some("the client has resumed on another connection".into());
        let details = CloseDetails {
            code: code.code(),
            message,
            ..CloseDetails::default()
        };
        Self::from(code).with_details(details)
    }

    /// Reason for a client above a connection limit: that of its `user`, `device` or `app`.
    pub(crate) fn connection_limit(of: &str, max: u32) -> Self {
        let code = CloseCode::ConnectionLimit;
        let why = format!(
            "the {of} has reached the limit of {max} connections; reconnect when one of them is closed"
        );
        let message = Some(why.into());
        let obstacle = Some(Obstacle::Limit(max));

        let details = CloseDetails {
            code: code.code(),
            message,
            obstacle,
            ..CloseDetails::default()
        };
        Self::from(code).with_details(details)
    }

    /// Cause of a refused registration, if dead connections may be behind it.
    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        self.details.as_ref()?.obstacle
    }

    /// Reason for a client above its rate limit.
    pub(crate) fn too_fast(limits: &ClientLimits) -> Self {
        let rate = limits.messages_per_second;
        let burst = limits.messages_burst;
        Self::because(
            CloseCode::RateLimited,
            format!("a client may send {rate} frames per second, and {burst} at once"),
        )
    }

    /// Reason for a client that has not sent its `connect` frame in time.
    pub(crate) fn connect_timeout(limits: &ClientLimits) -> Self {
        let why = format!(
            "no connect frame arrived within {} s",
            limits.connect_timeout.as_secs_f32()
        );
        Self::because(CloseCode::ConnectTimeout, why)
    }

    /// Reason for a client that gave no sign of life.
    pub(crate) fn silent(silence_ms: u64) -> Self {
        let seconds = silence_ms as f64 / 1000.0;
        Self::because(
            CloseCode::NoPong,
            format!("the client gave no sign of life for {seconds} s"),
        )
    }

    /// Reason for a client that reads too slowly.
    pub(super) fn slow(room: BufferLimits) -> Self {
        let BufferLimits { messages, bytes } = room;
        Self::because(
            CloseCode::SlowConsumer,
            format!("more than {messages} messages or {bytes} bytes wait for the client"),
        )
    }

    /// Reason for a client that was told that it had resumed, and then missed a broadcast.
    pub(super) fn broadcast_lost() -> Self {
        let why = "a broadcast was lost while the client changed gateways; reconnect and reload the state you show";
        Self::because(CloseCode::Rebalance, why.to_owned())
    }

    /// Adds the URL at which the client should reconnect, if there is one.
    pub(crate) fn with_redirect(self, redirect: Option<Arc<str>>) -> Self {
        if redirect.is_none() {
            return self;
        }

        let details = CloseDetails {
            code: self.code.code(),
            redirect,
            ..CloseDetails::default()
        };
        self.with_details(details)
    }

    /// Marks the goodbye as sent.
    pub(crate) fn with_goodbye_sent(self) -> Self {
        Self {
            is_goodbye_sent: true,
            ..self
        }
    }

    /// Whether the goodbye was sent, so that only the close frame is left.
    pub(crate) fn is_goodbye_sent(&self) -> bool {
        self.is_goodbye_sent
    }

    /// URL at which the client should reconnect.
    pub(crate) fn redirect(&self) -> Option<&Arc<str>> {
        self.details
            .as_ref()
            .and_then(|details| details.redirect.as_ref())
    }

    /// Reason with a sentence for people.
    pub(crate) fn because(code: CloseCode, why: String) -> Self {
        let details = CloseDetails {
            code: code.code(),
            message: Some(why.into()),
            ..CloseDetails::default()
        };
        Self::from(code).with_details(details)
    }

    /// Adds the time after which the client should reconnect.
    pub(crate) fn after(self, after: Duration) -> Self {
        Self { after, ..self }
    }

    /// Code in `goodbye` and in the close frame.
    pub(crate) fn number(&self) -> u16 {
        self.details
            .as_ref()
            .map_or(self.code.code(), |details| details.code)
    }

    /// Reason in `goodbye`: the word of the code, or the text of a service.
    pub(crate) fn reason(&self) -> &str {
        self.details
            .as_ref()
            .and_then(|details| details.reason.as_deref())
            .unwrap_or(self.code.reason())
    }

    /// Part of the reason that fits into a close frame.
    pub(crate) fn close_text(&self) -> &str {
        let reason = self.reason();
        &reason[..reason.floor_char_boundary(CLOSE_TEXT_MAX)]
    }

    /// Sentence for people, if the reason needs one.
    pub(crate) fn message(&self) -> Option<&str> {
        self.details
            .as_ref()
            .and_then(|details| details.message.as_deref())
    }

    /// Whether nothing but the goodbye may be written or passed on any more, because the place
    /// belongs to another connection now or soon.
    pub(crate) fn stops_at_once(&self) -> bool {
        matches!(self.code, CloseCode::Superseded | CloseCode::Kicked)
    }

    /// Whether the goodbye waits until the directory has unregistered the connection.
    pub(crate) fn waits_for_commit(&self) -> bool {
        self.stops_at_once() || self.code == CloseCode::Drain
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_has_the_requested_code_if_services_may_use_it() {
        let release = |code, reason: Option<&str>| {
            CloseReason::released(&Release {
                code,
                reason: reason.map(Arc::from),
            })
        };
        let superseded = release(4004, None);
        assert_eq!(
            (superseded.code, superseded.number(), superseded.reason()),
            (CloseCode::Superseded, 4004, "superseded")
        );
        let moved = release(4500, Some("moved"));
        assert_eq!(
            (moved.code, moved.number(), moved.reason()),
            (CloseCode::Kicked, 4500, "moved")
        );
        assert_eq!(release(1000, None).number(), 4003);
        let long = release(4003, Some(&"é".repeat(100)));
        assert_eq!((long.reason().len(), long.close_text().len()), (200, 122));
    }
}
