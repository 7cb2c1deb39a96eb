//! Explanation of the end of a user's last connection.

use std::sync::Arc;

use switchboard_directory::{ConnectionId, Reason};
use switchboard_runtime::clock;
use switchboard_wire::http::{LastEnd, ServerEndCause};

use super::Ends;
use super::disconnects::DisconnectCause;

/// End of a connection, as the retained changes have it.
#[derive(Debug)]
pub(crate) struct ConnectionEnd {
    pub(crate) id: ConnectionId,
    pub(crate) gateway: Arc<str>,
    pub(crate) at_ms: u64,
    pub(crate) reason: Reason,
    pub(crate) extent: EndExtent,
}

/// Extent of the end of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) enum EndExtent {
    /// The connection alone.
    Connection,
    /// The whole session of a gateway.
    Gateway,
    /// The whole session of a server.
    Server(ServerEndCause),
}

/// Name of a cause, and its advice.
type Explanation = (&'static str, &'static str);

impl Ends {
    /// Adds the cause and the advice to an end.
    pub(crate) fn explain(&self, end: &ConnectionEnd) -> LastEnd {
        let request = self.disconnects.lock().cause_of(end.id);
        let (cause, advice) = match (end.extent, request) {
            (EndExtent::Server(cause), _) => (cause.as_str(), cause.advice()),
            (EndExtent::Gateway, _) => of_gateway(end.reason),
            (EndExtent::Connection, Some(cause)) => of_request(cause),
            (EndExtent::Connection, None) => of_connection(end.reason),
        };

        let reason = serde_json::to_value(end.reason).and_then(serde_json::from_value);
        LastEnd {
            connection: end.id.to_string(),
            gateway: end.gateway.to_string(),
            epoch: end.id.epoch,
            at: clock::rfc3339(end.at_ms),
            reason: reason.expect("a reason is a text in JSON"),
            cause: cause.to_owned(),
            advice: advice.to_owned(),
        }
    }
}

fn of_gateway(reason: Reason) -> Explanation {
    match reason {
        Reason::Died => (
            ServerEndCause::Crashed.as_str(),
            "The process of the gateway died. Read its log, and check that the client can reach \
             another gateway.",
        ),
        Reason::Expired => (
            ServerEndCause::CutOff.as_str(),
            "The lease of the gateway ran out. Check that it runs and reaches the directory nodes.",
        ),
        Reason::Replaced => (
            ServerEndCause::CutOff.as_str(),
            "The gateway restarted or lost its lease, and opened another session. Read its log, \
             and check that the client connects again.",
        ),
        _ => (
            ServerEndCause::Closed.as_str(),
            "The gateway stopped in order. Check that the client can reach another gateway.",
        ),
    }
}

fn of_connection(reason: Reason) -> Explanation {
    match reason {
        Reason::Kicked => of_request(DisconnectCause::Kicked),
        Reason::Superseded => of_request(DisconnectCause::Replaced),
        Reason::Closed => (
            "left",
            "The client left, or its gateway or server closed the socket, as for an expired token. \
             Check the close code at the client, and that it connects again.",
        ),
        Reason::Drained => (
            "drained",
            "The gateway or server was drained, or asked the client to move. Check that the client \
             can reach one that is not drained.",
        ),
        Reason::NoPong => (
            "no_pong",
            "The client gave no sign of life. Check its network, and whether its device sleeps.",
        ),
        Reason::SlowConsumer => (
            "slow_consumer",
            "The client read too slowly. Check its network, or send it fewer or smaller messages.",
        ),
        // A custom gateway can name any reason.
        Reason::Died | Reason::Expired | Reason::Replaced => of_gateway(reason),
    }
}

fn of_request(cause: DisconnectCause) -> Explanation {
    let advice = match cause {
        DisconnectCause::Kicked => {
            "A service or an operator disconnected the client. It may connect again, but clients \
             do not do so by themselves after a close code below 4100."
        }
        DisconnectCause::Banned => {
            "A ban closed the connection. The client has to connect again once the ban is over or \
             lifted."
        }
        DisconnectCause::LoggedOut => "The user was logged out, and has to sign in again.",
        DisconnectCause::Replaced => {
            "A newer connection of the user took its place. If both should stay, change the policy \
             for connections."
        }
    };
    (cause.as_str(), advice)
}
