//! Request for a call, and its result.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use switchboard_directory::Revision;
use switchboard_wire::call::{CallAnswer, Interruption, Obstacle};
use switchboard_wire::delivery::Message;
use switchboard_wire::peer::Who;
use switchboard_wire::trace::Trace;
use tokio_util::sync::CancellationToken;

use crate::request::list_bytes;
use crate::view::{Endpoint, FreshnessError};

/// Request for a call.
#[derive(Debug)]
pub struct CallRequest {
    /// User or connection.
    pub to: Who,
    /// Devices that may get the call. Empty: all.
    pub devices: Vec<Arc<str>>,
    /// Id, event, payload and timeout.
    pub message: Arc<Message>,
    /// Longest wait for a receiver.
    pub wait: Duration,
    /// End of that wait, because this process stops.
    pub stop: CancellationToken,
    /// Trace context, if the caller has sent one.
    pub trace: Option<Arc<Trace>>,
    /// Whether a client may have the call, for a caller that gives it up.
    pub is_sent: AtomicBool,
}

impl CallRequest {
    /// Memory of the payload and the devices, in bytes.
    pub fn bytes(&self) -> usize {
        self.message.data.bytes() + list_bytes(&self.devices)
    }

    /// Whether the call may go to this connection of its user.
    pub(super) fn is_for(&self, found: &Endpoint) -> bool {
        !matches!(self.to, Who::Holder(id) if id != found.id)
            && (self.devices.is_empty() || self.devices.contains(&found.device))
    }
}

/// Result of a call.
pub type CallResult = Result<CallReport, CallFailure>;

/// Call that a client has answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallReport {
    /// Connection of the client.
    pub receiver: Endpoint,
    /// Its answer.
    pub answer: CallAnswer,
}

/// Reason why a call has no answer. Only after `Unknown` may a client have got it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallFailure {
    /// A linearizable read showed no connection.
    Offline {
        /// Revision of that read.
        as_of: Revision,
    },
    /// A linearizable read showed these connections, and the call is for one.
    Several(Vec<Endpoint>),
    /// The necessary linearizable read has failed.
    Unavailable(FreshnessError),
    /// This process stops.
    Stopping,
    /// The last try has not reached this connection.
    NotSent(Obstacle, Endpoint),
    /// The call has left for this connection.
    Unknown(Interruption, Endpoint),
}

impl From<FreshnessError> for CallFailure {
    fn from(stale: FreshnessError) -> Self {
        Self::Unavailable(stale)
    }
}

impl CallFailure {
    /// Name in answers and logs.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Offline { .. } => "offline",
            Self::Several(_) => "several_connections",
            Self::Unavailable(_) => "no_majority",
            Self::Stopping => "stopping",
            Self::NotSent(obstacle, _) => obstacle.word(),
            Self::Unknown(interruption, _) => interruption.word(),
        }
    }
}
