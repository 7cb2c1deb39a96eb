//! Task of a socket, from its opening until it is closed.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use switchboard_api::token_bucket::TokenBucket;
use switchboard_wire::close::CloseCode;
use tokio::time::Instant;

use super::aliases::Aliases;
use super::newcomer::message_in;
use super::{Arrival, DisconnectCause, Driver, Newcomer, Protocol, Step, closing, user_limit};
use crate::admission::connection_limit::ConnectionPermit;
use crate::connection::handle::Handle;
use crate::transport::{self, SocketEvent, Transport};

/// Longest wait for the close frame of a client that has disconnected. The frame is in the receive
/// buffer or on its way.
const CLOSE_FRAME_WAIT: Duration = Duration::from_millis(100);

/// Client that is registered, or whose registration is under way. Every idle connection keeps the
/// state of its loop in memory, so rarely used futures are boxed.
#[derive(Debug)]
pub(crate) struct Connection<'a, T> {
    pub(super) driver: &'a Driver,
    pub(super) socket: &'a mut T,
    /// Registration that decides whether the client is served.
    pub(crate) handle: Arc<Handle>,
    pub(super) aliases: Option<Box<Aliases>>,
    /// Whether the client and the upstream service know of the connection.
    pub(super) is_announced: bool,
    /// Whether the registration was repeated after a policy or limit had refused it.
    has_retried: bool,
    pub(super) began: Instant,
    rate: TokenBucket,
}

/// Reason to handle a client.
enum Wakeup<W> {
    Received(SocketEvent),
    /// There may be something to write.
    Woken,
    Completed(W),
}

/// Serves one client until its socket is closed.
#[expect(
    clippy::manual_async_fn,
    reason = "the arguments of an `async fn` take up memory twice"
)]
pub(crate) fn serve<'a, T: Transport, P: Protocol<T>>(
    driver: &'a Driver,
    socket: &'a mut T,
    protocol: &'a mut P,
    arrival: Box<Arrival<P::Request>>,
) -> impl Future<Output = ()> + Send {
    async move {
        // The task is as large as its largest future, so the steps that are rare are boxed.
        let Some((_permit, mut connection)) =
            Box::pin(enter(driver, socket, protocol, arrival)).await
        else {
            return;
        };

        driver.metrics().transport_connections(T::NAME, 1);
        let end = loop {
            let wakeup = connection.next(protocol).await;
            let step = match wakeup {
                Wakeup::Received(event) => connection.receive(protocol, event).await,
                Wakeup::Woken => connection.write_queued(protocol).await,
                Wakeup::Completed(work) => Box::pin(protocol.complete(&mut connection, work)).await,
            };
            if let Err(end) = step
                && let Err(end) = Box::pin(connection.enter_again(end)).await
            {
                break end;
            }
        };

        driver.metrics().transport_connections(T::NAME, -1);
        Box::pin(connection.end(protocol, end)).await;
    }
}

/// Identifies a client and requests its registration, or closes its socket.
async fn enter<'a, T: Transport, P: Protocol<T>>(
    driver: &'a Driver,
    socket: &'a mut T,
    protocol: &mut P,
    arrival: Box<Arrival<P::Request>>,
) -> Option<(ConnectionPermit, Connection<'a, T>)> {
    let Arrival {
        permit,
        remote,
        deadline,
        trace,
        request,
    } = *arrival;
    let began = Instant::now();

    let rate = TokenBucket::new(P::frame_burst(driver.limits()), driver.now_ms());
    let mut newcomer = Newcomer {
        driver,
        socket,
        rate,
        deadline,
        remote,
    };
    let admitted = if permit.is_over_limit() {
        let close_reason = driver.admission.close_reason(CloseCode::GatewayFull);
        Err(DisconnectCause::Closed(close_reason))
    } else {
        protocol.admit(&mut newcomer, request).await
    };

    let Newcomer { socket, rate, .. } = newcomer;
    let register = |(mut handle, topics): (Handle, _)| {
        handle.trace = trace;
        let handle = Arc::new(handle);
        driver.register(&handle, topics)?;
        Ok(handle)
    };
    match admitted.and_then(register) {
        Ok(handle) => {
            let connection = Connection {
                driver,
                socket,
                handle,
                aliases: None,
                is_announced: false,
                has_retried: false,
                began,
                rate,
            };
            Some((permit, connection))
        }
        Err(end) => {
            driver.metrics().turned_away(closing::turned_away(&end));
            closing::close(driver, socket, protocol, &end).await;
            None
        }
    }
}

impl<T> Connection<'_, T> {
    /// Takes the last frame off the client's rate, because the gateway has asked for it.
    pub(crate) fn refund_frame(&mut self) {
        self.rate.refund();
    }
}

impl<T: Transport> Connection<'_, T> {
    /// Waits for something to do.
    async fn next<P: Protocol<T>>(&mut self, protocol: &mut P) -> Wakeup<P::Work> {
        let listens = self.handle.kind.can().speak_before_grant || self.is_announced;
        let receiving = pin!(self.socket.receive());
        tokio::select! {
            event = super::writing::served(&self.handle, receiving), if listens => {
                Wakeup::Received(event)
            }
            () = self.handle.woken() => Wakeup::Woken,
            work = poll_fn(|context| protocol.poll_work(&self.handle, context)) => {
                Wakeup::Completed(work)
            }
        }
    }

    async fn receive<P: Protocol<T>>(&mut self, protocol: &mut P, event: SocketEvent) -> Step {
        // The block ends before the wait, which keeps its locals out of this future.
        let answered = {
            let message = message_in(
                event,
                &mut self.rate,
                P::frame_burst(self.driver.limits()),
                self.driver,
            )?;
            if P::INPUT_PROVES_LIVENESS {
                match message {
                    Some(_) => self.handle.heard(self.driver.now_ms()),
                    None => self.handle.responded(self.driver.now_ms()),
                }
            }

            let Some(message) = message else {
                return Ok(());
            };
            protocol.receive(self, message)
        };
        answered.await
    }

    /// Repeats a refused registration once, if a dead connection made room. Returns any other end,
    /// with the code of a close frame that the client has sent while the gateway was writing.
    async fn enter_again(&mut self, end: DisconnectCause) -> Step {
        // Other protocols keep state that belongs to the first registration.
        let may_repeat =
            self.handle.kind.can().register_again || !self.is_announced && self.aliases.is_none();
        if may_repeat && let Some(refusal) = user_limit::refusal(&end) {
            if self.has_retried {
                return Err(user_limit::turn_away(self.driver, &self.handle, refusal));
            }

            self.has_retried = true;
            self.handle = user_limit::enter_again(self.driver, &self.handle, refusal).await?;
            return Ok(());
        }

        let within = match end {
            DisconnectCause::Gone(None) => CLOSE_FRAME_WAIT,
            DisconnectCause::Cut(_) => Duration::ZERO,
            _ => return Err(end),
        };
        match transport::unread_close(self.socket, within).await {
            Some(code) => Err(DisconnectCause::Gone(Some(code))),
            None => Err(end),
        }
    }
}
