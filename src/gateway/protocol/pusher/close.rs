//! Close codes. The code decides what the libraries do: 40xx stay away, 41xx reconnect after a
//! second, 42xx reconnect at once.

use switchboard_wire::close::CloseCode;

use crate::driver::DisconnectCause;
use crate::transport::frames::Frames;

/// Reason for which the gateway closes a socket, with its code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u16)]
pub(super) enum Close {
    Protocol = 1002,
    TooLarge = 1009,
    UnknownApp = 4001,
    DisabledApp = 4003,
    Quota = 4004,
    InvalidVersion = 4006,
    UnsupportedVersion = 4007,
    Unauthorized = 4009,
    Capacity = 4100,
    Reconnect = 4200,
    NoPong = 4201,
}

impl Close {
    /// Close for the end of a connection; `None` if the client has left or reads nothing.
    pub(super) fn of(end: &DisconnectCause, app_exists: bool) -> Option<Self> {
        let reason = match end {
            DisconnectCause::Closed(reason) => reason,
            DisconnectCause::Broken(_) => return Some(Self::Protocol),
            DisconnectCause::Gone(_) | DisconnectCause::Cut(_) => return None,
        };

        Some(match (reason.code, reason.number()) {
            _ if !app_exists => Self::UnknownApp,
            (CloseCode::Unauthorized, _) => Self::DisabledApp,
            (CloseCode::BadProtocol, _) => Self::Protocol,
            (CloseCode::FrameTooLarge, _) => Self::TooLarge,
            (CloseCode::ConnectionLimit, _) => Self::Quota,
            (CloseCode::NoPong, _) => Self::NoPong,
            (_, ..4100) => Self::Unauthorized,
            (_, 4100..4200) => Self::Capacity,
            (_, 4200..) => Self::Reconnect,
        })
    }

    /// Whether the client is alive, and is asked to reconnect.
    pub(super) fn expects_return(self) -> bool {
        matches!(self, Self::Capacity | Self::Reconnect)
    }

    /// Adds the last frames. Some libraries act only on the code of an error, and never see that of
    /// the close frame.
    pub(super) fn add_to(self, mut frames: Frames) -> Frames {
        frames.text(&super::frames::error(
            Some(self as u16).filter(|code| *code >= 4000),
            self.text(),
        ));
        frames.close(self as u16, self.text());
        frames
    }

    fn text(self) -> &'static str {
        match self {
            Self::Protocol => "Protocol error",
            Self::TooLarge => "The frame is too large",
            Self::UnknownApp => "No app has this key",
            Self::DisabledApp => "The app is disabled",
            Self::Quota => "The app is over its connection quota",
            Self::InvalidVersion => "Invalid protocol version",
            Self::UnsupportedVersion => "Unsupported protocol version",
            Self::Unauthorized => "The connection is not authorized",
            Self::Capacity => "Over capacity; reconnect in a moment",
            Self::Reconnect => "Reconnect immediately",
            Self::NoPong => "Pong reply not received",
        }
    }
}
