//! Reads and writes that wait until the client may be served and takes its data.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;

use switchboard_deadline::Deadline;

use super::DisconnectCause;
use crate::connection::handle::Handle;
use crate::protocol::native::context::SocketContext;
use crate::transport::frames::Frames;
use crate::transport::sink::{FrameSink, write_steadily};

/// Polls a future only while the client may be served. The check runs at each poll, right before
/// any read or write, so a process that was stalled does nothing that it may no longer do. The
/// handle is woken when the client may be served again; callers wait for that at the same time.
/// Without a serial the gateway could not enter the subscriptions that the client asks for.
pub(crate) fn served<F: Future>(handle: &Handle, mut work: Pin<&mut F>) -> impl Future<Output = F::Output> {
    poll_fn(move |context| match handle.serial() > 0 && handle.may_serve() {
        true => work.as_mut().poll(context),
        false => Poll::Pending,
    })
}

/// Writes frames that the socket does not accept at once. A client that accepts some bytes
/// within each `write_stall` is alive, however slow its network is. Once the connection is to
/// be closed, the write may take `close_wait` at most. It ends immediately if the close reason
/// forbids further writes; the client never receives the remaining bytes.
pub(crate) async fn write_rest<S: FrameSink>(
    context: &SocketContext,
    handle: &Handle,
    socket: &mut S,
    frames: Frames,
) -> Result<(), DisconnectCause> {
    let limits = &context.settings.clients;
    handle.stalled();
    let ended = {
        let progress = || handle.responded(context.now_ms());
        let writing = pin!(write_steadily(socket, frames, limits.write_stall, progress));
        let mut writing = served(handle, writing);
        loop {
            tokio::select! {
                biased;
                written = &mut writing => {
                    handle.unstalled();
                    return written.map_err(|_| DisconnectCause::Gone(None));
                }
                () = handle.woken() => {}
            }
            let Some(close_reason) = handle.close_reason() else { continue };
            if close_reason.stops_at_once() {
                break close_reason;
            }
            let written = Deadline::after(limits.close_wait).limit(writing).await;
            handle.wake();
            return written
                .map_err(|_| DisconnectCause::Cut(close_reason.code))?
                .map_err(|_| DisconnectCause::Gone(None));
        }
    };
    Err(if socket.is_torn() { DisconnectCause::Cut(ended.code) } else { DisconnectCause::Closed(ended) })
}
