//! Reasons for which a user may be offline, from the answer with the user's history.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use switchboard_wire::close::CloseCode;
use switchboard_wire::http::{BannedBody, HistoryBody, LastEnd, LogoutAnswer};

/// Code of a socket that ended without a close frame.
const BROKEN: u16 = 1006;

/// Codes of a violation of the WebSocket protocol.
const VIOLATIONS: [u16; 2] = [1002, 1007];

/// Codes with which a gateway closes a client that breaks a rule, or that has to connect again.
const OF_GATEWAY: [CloseCode; 8] = [
    CloseCode::BadProtocol,
    CloseCode::Unauthorized,
    CloseCode::FrameTooLarge,
    CloseCode::Overloaded,
    CloseCode::LeaseLost,
    CloseCode::ConnectionLimit,
    CloseCode::RateLimited,
    CloseCode::Rebalance,
];

/// Reasons for which a user may be offline.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct UserRecord {
    /// Latest end of a connection of the user, if it is still retained.
    pub last_end: Option<LastEnd>,
    /// For the cause `left`: `normal_close`, `broken_socket`, `token_expired` or
    /// `closed_by_gateway`. `null` if the gateway no longer knows, and for a server.
    pub last_close: Option<String>,
    /// Current ban of the user.
    pub ban: Option<BannedBody>,
    /// Current revocation of the user's tokens.
    pub logout: Option<LogoutAnswer>,
}

impl UserRecord {
    /// Reads the body of `GET /v1/users/{user}/history`.
    ///
    /// # Errors
    /// If the body is another one.
    pub fn of_history(body: &[u8]) -> Result<Self, serde_json::Error> {
        let HistoryBody { causes, .. } = serde_json::from_slice(body)?;
        Ok(Self {
            last_end: causes.last_end,
            last_close: None,
            ban: causes.ban,
            logout: causes.logout,
        })
    }

    /// Explains the last end by the code with which its socket was closed.
    pub(super) fn note_close_code(&mut self, code: u16) {
        let (close, advice) = explain(code);
        self.last_close = Some(close.to_owned());
        if let Some(end) = &mut self.last_end {
            end.advice = advice;
        }
    }
}

fn explain(code: u16) -> (&'static str, String) {
    if code == CloseCode::TokenExpired.code() {
        let advice = "The token of the client expired, so its gateway closed the socket. Check that \
                      the client fetches a new token in time.";
        return ("token_expired", advice.to_owned());
    }
    if code == BROKEN {
        let advice = "The socket broke without a close frame: the client was ended, its network \
                      changed, or a proxy cut the connection. Check the idle timeouts of proxies, \
                      and that the client connects again.";
        return ("broken_socket", advice.to_owned());
    }

    let known = OF_GATEWAY.iter().find(|known| known.code() == code);
    let reason = known.map(|known| known.reason());
    match reason.or(VIOLATIONS.contains(&code).then_some("bad_protocol")) {
        Some(reason) => (
            "closed_by_gateway",
            format!(
                "The gateway closed the socket with code {code} ({reason}). Read the log of the client."
            ),
        ),
        None => (
            "normal_close",
            format!(
                "The client closed its socket itself, with code {code}. It has to connect again."
            ),
        ),
    }
}
