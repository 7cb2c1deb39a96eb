//! Messages for a name, and their results.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::{RawValue, to_raw_value};
use tokio::sync::watch;

use super::names::Names;
use crate::http_api::Error;
use switchboard_wire::http::{DeliverBody, TargetStatus};

/// Result of a message, for its sender.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Outcome {
    pub(super) status: TargetStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) reply: Option<Arc<RawValue>>,
}

impl From<TargetStatus> for Outcome {
    fn from(status: TargetStatus) -> Self {
        Self {
            status,
            reply: None,
        }
    }
}

/// Message in the inbox of a name. If it is dropped there, its sender learns that the name is gone.
#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) message: Arc<DeliverBody>,
    pub(super) outcome: watch::Sender<Option<Outcome>>,
}

/// Message for a name. The sender gets a [`reply`](Self::reply) if it waits for one. A message that
/// is dropped counts as received, and not as acknowledged.
#[derive(Debug)]
pub struct Message {
    delivery: Delivery,
    connection: Arc<str>,
    names: Arc<Names>,
}

impl Message {
    pub(super) fn new(delivery: Delivery, connection: Arc<str>, names: Arc<Names>) -> Self {
        Self {
            delivery,
            connection,
            names,
        }
    }

    /// ID of the message.
    pub fn id(&self) -> &str {
        &self.delivery.message.id
    }

    /// Name that the sender gave the message.
    pub fn event(&self) -> Option<&str> {
        self.delivery.message.event.as_deref()
    }

    /// Reads the JSON of the message.
    ///
    /// # Errors
    /// If the message has another form, or is binary.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        serde_json::from_str(
            self.delivery
                .message
                .data
                .as_deref()
                .map_or("", RawValue::get),
        )
    }

    /// Binary data of the message, or its JSON text.
    pub fn bytes(&self) -> Vec<u8> {
        match (&self.delivery.message.data, &self.delivery.message.data_b64) {
            (Some(json), _) => json.get().as_bytes().to_vec(),
            (None, text) => {
                let text = text.as_deref().unwrap_or_default();
                STANDARD
                    .decode(text)
                    .expect("the API accepts only base64 of the standard alphabet")
            }
        }
    }

    /// Acknowledges the message, with an answer for the sender.
    ///
    /// # Errors
    /// If the value has no JSON form. The message then counts as received.
    pub fn reply(self, value: &impl Serialize) -> Result<(), Error> {
        let reply = to_raw_value(value)
            .map_err(|error| Error::argument(format!("reply: no JSON form: {error}")))?;
        self.finish(Outcome {
            status: TargetStatus::Acked,
            reply: Some(reply.into()),
        });
        Ok(())
    }

    /// Acknowledges the message without an answer.
    pub fn ack(self) {
        self.finish(TargetStatus::Acked.into());
    }

    /// Sets the outcome, unless there is one. If the name may not be served any more, its next
    /// owner does not know the effect of the message, so the sender must not rely on it.
    fn finish(&self, outcome: Outcome) {
        let may_serve = self.names.serves(&self.connection);
        let outcome = if may_serve {
            outcome
        } else {
            TargetStatus::Timeout.into()
        };

        self.delivery.outcome.send_if_modified(|slot| {
            let is_first = slot.is_none();
            slot.get_or_insert(outcome);
            is_first
        });
    }
}

impl Drop for Message {
    fn drop(&mut self) {
        self.finish(TargetStatus::Written.into());
    }
}
