//! Name that this process owns, with its messages.

use serde::Serialize;
use switchboard_deadline::Deadline;

use super::claim::error_code;
use super::message::Message;
use crate::Error;
use crate::registry::options::meta_object;
use crate::registry::registration::CloseCause;
use crate::registry::state::Grant;
use crate::registry::{Closed, Event, Registration};

/// Reason why a name is lost.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// Another owner takes the name, or a service has disconnected this one.
    Released {
        /// Close code: 4004 if another owner takes the name, 4003 by default for a disconnect.
        code: u16,
        /// Reason that the service gave.
        reason: Option<String>,
    },
    /// The session of the registry has ended.
    LeaseOver,
    /// An operator drains this process.
    Drained,
    /// The registry is closed.
    Stopped,
}

impl Loss {
    fn of(closed: Closed) -> Self {
        match closed.cause {
            CloseCause::Release | CloseCause::Refusal { .. } => Self::Released {
                code: closed.code,
                reason: Some(closed.reason).filter(|reason| !reason.is_empty()),
            },
            CloseCause::SessionEnd => Self::LeaseOver,
            CloseCause::Drain => Self::Drained,
            CloseCause::Stop => Self::Stopped,
        }
    }
}

/// Name that this process owns. No other process owns the name until this value is dropped, or the
/// lease of the registry is over.
///
/// After a [`Loss`], finish what you are doing and drop the name, within half a lease. After that
/// time the registry gives the name up by itself.
#[derive(Debug)]
#[must_use = "dropping a name gives it up"]
pub struct OwnedName {
    name: String,
    grant: Grant,
    registration: Registration,
}

impl OwnedName {
    pub(super) fn new(name: &str, registration: Registration, grant: Grant) -> Self {
        Self {
            name: name.to_owned(),
            grant,
            registration,
        }
    }

    /// The name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// ID of the connection under which the directory shows this owner.
    pub fn connection(&self) -> &str {
        &self.grant.connection
    }

    /// Fencing token: every later owner of the name has a higher one. Send it with writes to other
    /// systems, which then refuse writes with a lower token than the highest they have seen.
    pub fn granted(&self) -> u64 {
        self.grant.revision
    }

    /// Whether this process may act for the name now. Ask right before each effect that has no
    /// fencing token. While the cluster can't be reached the answer turns to `false` before another
    /// process can own the name, and back to `true` if the lease is renewed in time.
    pub fn may_serve(&self) -> bool {
        let serial = self.registration.serial();
        self.registration.update(|state| !state.is_fenced(serial))
    }

    /// Waits for the next message; `None` after a [`Loss`]. No message comes while the name may not
    /// be served. Safe to cancel.
    ///
    /// Up to 16,384 messages or 32 MiB wait for a name. Further ones are refused.
    pub async fn next(&mut self) -> Option<Message> {
        loop {
            match self.registration.next().await.ok()? {
                Event::Push(push) => return Some(Message::of_push(push, &self.registration)),
                Event::Call(call) => return Some(Message::of_call(call, &self.registration)),
                // These events are for a client. The sender of a missed message gets the failure.
                Event::Published(_)
                | Event::Missed
                | Event::CallEnded(_)
                | Event::Subscribed(_)
                | Event::Unsubscribed(_)
                | Event::MemberJoined(_)
                | Event::MemberLeft(_) => {}
            }
        }
    }

    /// Waits until the name is lost. Safe to cancel.
    pub async fn lost(&self) -> Loss {
        Loss::of(self.registration.closed().await)
    }

    /// Replaces the metadata of the name with a JSON object. Returns its new version.
    ///
    /// # Errors
    /// [`Error::Refused`] with the code `fenced` if `if_version` is given and the metadata has
    /// another version. See [`Error`] for the others.
    pub async fn set_meta(
        &self,
        meta: &impl Serialize,
        if_version: Option<u32>,
    ) -> Result<u32, Error> {
        let meta = meta_object(meta).map_err(|error| Error::argument(error.to_string()))?;
        let serial = self.registration.serial();
        let result = self
            .registration
            .update(|state| state.set_meta(serial, meta, if_version))?;

        let within = self.registration.registry().client().within();
        let why = match Deadline::after(within).limit(result).await {
            Ok(Ok(Ok(version))) => return Ok(version),
            Ok(Ok(Err(failure))) => {
                return Err(Error::of_operation(
                    error_code(&failure.code),
                    failure.message,
                    failure.temporary,
                ));
            }
            Ok(Err(_)) => "the name was lost before the answer",
            Err(_) => "the directory does not answer",
        };
        Err(Error::without_answer(why.to_owned(), true))
    }
}
