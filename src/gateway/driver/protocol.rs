//! Interface between the life cycle of a connection and the protocol of its client.

use std::future::ready;
use std::sync::Arc;
use std::task::{Context, Poll};

use super::{Connection, DisconnectCause, Newcomer};
use crate::connection::handle::Handle;
use crate::connection::outbox::{Burst, GrantNotice, OutgoingPush};
use crate::settings::ClientLimits;
use crate::transport::frames::Frames;
use crate::transport::{ClientMessage, Transport};

/// Result of a step: the error ends the connection.
pub(crate) type Step<V = ()> = Result<V, DisconnectCause>;

/// Protocol of one client on the transport `T`, with the state that it needs for that client. The
/// methods stand in the order of the life cycle.
///
/// An idle connection keeps the largest future of [`Self::receive`] in memory, so a protocol boxes
/// its rare or large ones.
pub(crate) trait Protocol<T: Transport>: Send + Sized {
    /// Facts from the request that has opened the socket.
    type Request: Send;

    /// Result of work that runs beside the socket.
    type Work: Send;

    /// Whether every input is a sign of life. Otherwise the protocol calls [`Handle::heard`].
    const INPUT_PROVES_LIVENESS: bool = true;

    /// Frames that a client may send at once.
    fn frame_burst(limits: &ClientLimits) -> u32 {
        limits.messages_burst
    }

    /// Identifies the client. Returns its handle and its first topics.
    fn admit(
        &mut self,
        newcomer: &mut Newcomer<'_, T>,
        request: Self::Request,
    ) -> impl Future<Output = Step<(Handle, Vec<Arc<str>>)>> + Send;

    /// Adds the aliases that the client needs before it is welcomed. The directory has its first
    /// name, so a client that is refused takes nothing from others.
    fn register_aliases(&mut self, _: &mut Connection<'_, T>) -> impl Future<Output = Step> + Send {
        ready(Ok(()))
    }

    /// Adds the frames that tell the client of its first grant, or of one in a later session.
    fn announce(
        &mut self,
        handle: &Arc<Handle>,
        notice: GrantNotice,
        frames: &mut Frames,
    ) -> impl Future<Output = Step> + Send;

    /// Adds a push for one of the client's registrations. Returns `false` if the client does not
    /// want it.
    fn add_push(
        &mut self,
        registration: &Handle,
        push: OutgoingPush<'_>,
        frames: &mut Frames,
    ) -> bool;

    /// Adds the replies, encoded pushes and pings of a burst.
    fn compose(&mut self, burst: &mut Burst, frames: &mut Frames) -> Step;

    /// Handles a message of the client, and writes the answer.
    fn receive(
        &mut self,
        connection: &mut Connection<'_, T>,
        message: ClientMessage,
    ) -> impl Future<Output = Step> + Send;

    /// Advances the work beside the socket. Ready with a result for [`Self::complete`].
    fn poll_work(&mut self, _: &Arc<Handle>, _: &mut Context<'_>) -> Poll<Self::Work> {
        Poll::Pending
    }

    /// Tells the client a result of that work.
    fn complete(
        &mut self,
        _: &mut Connection<'_, T>,
        _: Self::Work,
    ) -> impl Future<Output = Step> + Send {
        ready(Ok(()))
    }

    /// Gives up what the client holds, before it is unregistered.
    fn leave(&mut self, _: &Handle, _: &DisconnectCause) -> impl Future<Output = ()> + Send {
        ready(())
    }

    /// Last frames of the server; `None` if the client has left or reads nothing.
    fn closing_frames(&self, end: &DisconnectCause) -> Option<Frames>;
}
