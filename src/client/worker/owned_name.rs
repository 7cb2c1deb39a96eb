//! Name that this process owns, with its messages.

use std::sync::Arc;

use serde::Serialize;
use tokio::sync::{mpsc, oneshot, watch};

use super::claim::object;
use super::message::{Delivery, Message};
use super::names::Names;
use super::operation::Operation;
use crate::http_api::Error;
use switchboard_wire::http::ErrorBody;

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
    /// The lease of the worker is over.
    LeaseOver,
    /// An operator drains the worker.
    Drained,
    /// The worker was stopped or dropped.
    Stopped,
}

/// Name that this process owns. No other process owns the name until this value is dropped, or the
/// lease of the worker is over.
///
/// After a [`Loss`], finish what you are doing and drop the name, within half a lease. After that
/// time the worker gives the name up by itself.
#[derive(Debug)]
pub struct OwnedName {
    name: Arc<str>,
    connection: Arc<str>,
    serial: u64,
    granted: u64,
    inbox: mpsc::Receiver<Delivery>,
    loss: watch::Receiver<Option<Loss>>,
    names: Arc<Names>,
}

impl OwnedName {
    pub(super) fn new(
        name: Arc<str>,
        connection: Arc<str>,
        serial: u64,
        inbox: mpsc::Receiver<Delivery>,
        loss: watch::Receiver<Option<Loss>>,
        names: Arc<Names>,
    ) -> Self {
        Self {
            name,
            connection,
            serial,
            granted: 0,
            inbox,
            loss,
            names,
        }
    }

    pub(super) fn serial(&self) -> u64 {
        self.serial
    }

    pub(super) fn granted_at(mut self, revision: u64) -> Self {
        self.granted = revision;
        self
    }

    /// Drops the mailbox of a name that was never registered.
    pub(super) fn forget(self) {
        self.names.forget(&self.connection);
    }

    /// The name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// ID of the connection under which the directory shows this owner.
    pub fn connection(&self) -> &str {
        &self.connection
    }

    /// Fencing token: every later owner of the name has a higher one. Send it with writes to other
    /// systems, which then refuse writes with a lower token than the highest they have seen.
    pub fn granted(&self) -> u64 {
        self.granted
    }

    /// Whether this process may act for the name now. Ask right before each effect that has no
    /// fencing token. While the cluster can't be reached the answer turns to `false` before another
    /// process can own the name, and back to `true` if the lease is renewed in time.
    pub fn may_serve(&self) -> bool {
        self.loss.borrow().is_none() && self.names.serves(&self.connection)
    }

    /// Waits for the next message; `None` after a [`Loss`]. No message comes while the name may not
    /// be served. Cancel-safe.
    pub async fn next(&mut self) -> Option<Message> {
        loop {
            let delivery = tokio::select! {
                biased;
                _ = self.loss.wait_for(Option::is_some) => return None,
                delivery = self.inbox.recv() => delivery?,
            };

            // Without a result, the sender looks for the present owner.
            if self.names.serves(&self.connection) {
                return Some(Message::new(
                    delivery,
                    Arc::clone(&self.connection),
                    Arc::clone(&self.names),
                ));
            }
        }
    }

    /// Waits until the name is lost.
    pub async fn lost(&self) -> Loss {
        let mut loss = self.loss.clone();
        loss.wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|loss| loss.clone())
            .unwrap_or(Loss::Stopped)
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
        let (answer, version) = oneshot::channel();
        let change = Operation::Meta {
            serial: self.serial,
            meta: object(meta)?,
            if_version,
            answer,
        };
        self.names.enqueue(&self.connection, change)?;

        match version.await {
            Ok(Ok(version)) => Ok(version),
            Ok(Err(error)) => Err(Error::Refused {
                status: 200,
                body: Box::new(ErrorBody {
                    error,
                    more: serde_json::Map::new(),
                }),
            }),
            Err(_) => Err(Error::Unknown {
                why: "the lease ended before the answer".to_owned(),
            }),
        }
    }
}

impl Drop for OwnedName {
    fn drop(&mut self) {
        self.names.give_up(&self.connection);
    }
}
