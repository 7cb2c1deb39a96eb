//! Close codes of client WebSockets. The range tells the client how to reconnect: 40xx not at all,
//! 41xx with backoff, 42xx at once. Services may use any code from 4000 to 4999.

use std::ops::RangeInclusive;

/// Close codes that services and operators may choose.
pub const ASKED_CODES: RangeInclusive<u16> = 4000..=4999;

/// Whether a client should reconnect after this code.
#[must_use]
pub fn reconnect(code: u16) -> bool {
    code >= 4100
}

/// Reason for which the server closes a client's socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u16)]
pub enum CloseCode {
    /// The client violated the protocol.
    BadProtocol = 4000,
    /// The credentials are missing or invalid.
    Unauthorized = 4001,
    /// A service or operator disconnected the client.
    Kicked = 4003,
    /// A newer connection took over.
    Superseded = 4004,
    /// The `connect` frame did not arrive in time.
    ConnectTimeout = 4008,
    /// A frame exceeded the limit from `hello`.
    FrameTooLarge = 4009,
    /// The cluster can't accept the registration now.
    Overloaded = 4100,
    /// The gateway has reached its connection limit.
    GatewayFull = 4101,
    /// The gateway lost its lease for longer than the grace period.
    LeaseLost = 4102,
    /// The user has reached the connection limit of the policy. Some of the connections may be
    /// dead, so the client reconnects when they are gone.
    ConnectionLimit = 4105,
    /// The client did not answer a ping.
    NoPong = 4108,
    /// The client exceeded the message rate.
    RateLimited = 4129,
    /// The client read too slowly.
    SlowConsumer = 4130,
    /// The gateway is draining.
    Drain = 4200,
    /// The client has to reconnect, here or elsewhere, although the gateway stays.
    Rebalance = 4201,
    /// The token expired.
    TokenExpired = 4202,
    /// The gateway stops at once, or another process replaced it.
    Restart = 4203,
}

impl CloseCode {
    /// The number in the close frame.
    pub fn code(self) -> u16 {
        self as u16
    }

    /// Reason in the close frame and in `goodbye`.
    pub fn reason(self) -> &'static str {
        match self {
            Self::BadProtocol => "bad_protocol",
            Self::Unauthorized => "unauthorized",
            Self::Kicked => "kicked",
            Self::Superseded => "superseded",
            Self::ConnectionLimit => "connection_limit",
            Self::ConnectTimeout => "connect_timeout",
            Self::FrameTooLarge => "frame_too_large",
            Self::Overloaded => "overloaded",
            Self::GatewayFull => "gateway_full",
            Self::LeaseLost => "lease_lost",
            Self::NoPong => "no_pong",
            Self::RateLimited => "rate_limited",
            Self::SlowConsumer => "slow_consumer",
            Self::Drain => "drain",
            Self::Rebalance => "rebalance",
            Self::TokenExpired => "token_expired",
            Self::Restart => "restart",
        }
    }
}
