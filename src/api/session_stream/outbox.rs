//! Frames of a stream without a session that wait for its socket.

use switchboard_push::carrier::Frame;
use switchboard_push::shares::QueueShare;
use switchboard_runtime::lock::Lock;
use tokio::sync::Notify;

use super::pushes::Responses;
use crate::Api;
use crate::extract::tenant::Tenant;

/// Queue of frames. Its bytes count against the budget of its app for answers until they are
/// written.
#[derive(Debug)]
pub(super) struct Outbox {
    state: Lock<State>,
    /// Budget of an app, in bytes.
    bytes_max: usize,
    queued: Notify,
    written: Notify,
}

#[derive(Debug)]
struct State {
    frames: Vec<Frame>,
    /// Bytes of `frames`, and those of the frames that are being written.
    queued_bytes: usize,
    taken_bytes: usize,
    share: QueueShare,
    /// Whether the share has not covered the latest frame.
    is_overfull: bool,
}

impl Outbox {
    pub(super) fn new(api: &Api, tenant: &Tenant) -> Self {
        let state = State {
            frames: Vec::new(),
            queued_bytes: 0,
            taken_bytes: 0,
            share: QueueShare::new(&api.answers, tenant.app()),
            is_overfull: false,
        };
        Self {
            state: Lock::new(state),
            bytes_max: api.limits.answers_bytes_max(),
            queued: Notify::new(),
            written: Notify::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().frames.is_empty()
    }

    /// Takes room for a further frame. One above the budget has room when it is the only one.
    pub(super) fn reserve(&self, bytes: usize) -> bool {
        let state = &mut *self.state.lock();
        let before = state.queued_bytes + state.taken_bytes;
        state.share.try_cover(before + bytes.min(self.bytes_max))
    }

    /// Waits for frames, and takes them all.
    pub(super) async fn take(&self) -> Vec<Frame> {
        self.queued.notified().await;
        let state = &mut *self.state.lock();
        state.taken_bytes = std::mem::take(&mut state.queued_bytes);
        std::mem::take(&mut state.frames)
    }

    /// Returns the room of the frames that were taken.
    pub(super) fn mark_written(&self) {
        let state = &mut *self.state.lock();
        state.taken_bytes = 0;
        state.is_overfull = !state.share.try_cover(state.queued_bytes);
        self.written.notify_waiters();
    }

    /// Waits until all frames are within the budget, so that a service which reads no responses
    /// can't cause further ones.
    pub(super) async fn room(&self) {
        while self.state.lock().is_overfull {
            self.written.notified().await;
        }
    }
}

impl Responses for Outbox {
    fn tell(&self, frame: Vec<u8>) {
        let state = &mut *self.state.lock();
        state.queued_bytes += frame.len();
        let bytes = state.queued_bytes + state.taken_bytes;
        state.is_overfull = !state.share.try_cover(bytes);

        state.frames.push(Frame::Text(frame));
        if state.frames.len() == 1 {
            self.queued.notify_one();
        }
    }

    fn tell_deferred(&self, frame: Vec<u8>) {
        self.tell(frame);
    }
}
