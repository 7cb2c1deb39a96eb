//! Client between the opening of its socket and its identification.

use std::sync::Arc;

use switchboard_api::token_bucket::TokenBucket;
use switchboard_deadline::Deadline;
use switchboard_wire::close::CloseCode;
use switchboard_wire::trace::Trace;

use super::{DisconnectCause, Driver, Step};
use crate::admission::connection_limit::ConnectionPermit;
use crate::connection::close_reason::CloseReason;
use crate::transport::{self, ClientMessage, SocketEvent, Transport};

/// Client whose socket is being opened.
#[derive(Debug)]
pub(crate) struct Arrival<R> {
    pub(crate) permit: ConnectionPermit,
    /// Address of the client, for lookups.
    pub(crate) remote: Option<Arc<str>>,
    /// End of the time for the identification.
    pub(crate) deadline: Deadline,
    /// Trace context of the handshake.
    pub(crate) trace: Option<Arc<Trace>>,
    pub(crate) request: R,
}

/// Client with an open socket that is not identified yet.
#[derive(Debug)]
pub(crate) struct Newcomer<'a, T> {
    pub(super) driver: &'a Driver,
    pub(crate) socket: &'a mut T,
    pub(super) rate: TokenBucket,
    pub(super) deadline: Deadline,
    pub(crate) remote: Option<Arc<str>>,
}

impl<T: Transport> Newcomer<'_, T> {
    /// Waits for the next message, until the deadline or a drain.
    pub(crate) async fn receive(&mut self) -> Step<ClientMessage> {
        let driver = self.driver;
        let limits = self.driver.limits();

        loop {
            let event = tokio::select! {
                () = driver.table().draining.begun() => {
                    Err(driver.admission.close_reason(CloseCode::Drain))
                }
                event = self.deadline.limit(self.socket.receive()) => {
                    event.map_err(|_| CloseReason::connect_timeout(limits))
                }
            };
            let event = event.map_err(DisconnectCause::Closed)?;

            if let Some(message) = message_in(event, &mut self.rate, limits.messages_burst, driver)?
            {
                return Ok(message);
            }
        }
    }

    /// Writes a text frame.
    pub(crate) async fn send(&mut self, text: &str) -> Step {
        let mut frames = T::frames();
        frames.text(text);
        let written =
            transport::write_within(self.socket, frames, self.driver.limits().write_stall).await;
        written.map_err(|_| DisconnectCause::Gone(None))
    }
}

/// Counts an input against the rate of its client, and returns its message.
pub(super) fn message_in(
    event: SocketEvent,
    rate: &mut TokenBucket,
    burst: u32,
    driver: &Driver,
) -> Step<Option<ClientMessage>> {
    let message = match event {
        SocketEvent::Closed(code) => return Err(DisconnectCause::Gone(code)),
        SocketEvent::Control => None,
        SocketEvent::Message(message) => Some(message),
    };

    let limits = driver.limits();
    if !rate.take(limits.messages_per_second, burst, driver.now_ms()) {
        return Err(DisconnectCause::Closed(CloseReason::too_fast(limits)));
    }
    Ok(message)
}
