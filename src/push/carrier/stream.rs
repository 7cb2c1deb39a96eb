//! Frames on their way to one process: their numbers, its credit, and the results that are awaited.
//!
//! The task of the socket calls [`CarriedStream::tick`] while frames are open, so no frame has a
//! timer of its own.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use switchboard_deadline::Deadline;
use switchboard_directory::AttachmentId;
use switchboard_runtime::lock::Lock;
use switchboard_wire::trace::Trace;
use tokio::sync::{Notify, oneshot};

use crate::shares::QueueShare;

/// Interval between two ticks.
pub const TICK: Duration = Duration::from_millis(100);

/// A process that acknowledges nothing for this part of its lease is stalled, but no sooner than
/// after [`STALL_TICKS_MIN`]. The lease says how long the process expects its own pauses to be.
const STALLS_IN_LEASE: u32 = 20;

/// A pause of the carrier counts as one tick, so it is not taken for one of the process.
const STALL_TICKS_MIN: u32 = 5;

/// Credit: most frames that the process has not acknowledged. The largest batch of pushes fits
/// twice.
const CREDIT_FRAMES: usize = 16_384;

/// Most bytes of these frames.
const CREDIT_BYTES: usize = 32 << 20;

/// Most bytes of the frames whose results are awaited, because their senders hold the messages.
const OPEN_BYTES_MAX: usize = 64 << 20;

/// Most bytes that wait for the socket. Beyond the credit these are responses that the process has
/// asked for, and does not read.
const UNWRITTEN_BYTES_MAX: usize = 2 * CREDIT_BYTES;

/// Bytes of unread responses that a stream may have also when its app has no room.
const RESPONSES_FREE_BYTES: usize = 4 << 20;

/// Bytes that are counted for an open frame beside its length.
const OPEN_OVERHEAD: usize = 1024;

/// Number of waiting frames from which those that can wait are written.
const DEFERRED_MAX: usize = 128;

/// Room in a frame for its type and number, which are added under the lock.
const HEAD_BYTES: usize = 48;

/// WebSocket message to the process.
#[derive(Debug, PartialEq, Eq)]
pub enum Frame {
    /// JSON object.
    Text(Vec<u8>),
    /// Length of a JSON object, the object, and a payload.
    Binary(Vec<u8>),
}

/// Reason why a frame has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoResult {
    /// The stream is closed. The frame was not sent.
    Closed,
    /// The process has no credit, or too many open frames. The frame was not sent.
    Full,
    /// The process is stalled. The frame was not sent.
    Stalled,
    /// The time of the frame is over. The process may have it.
    Late,
    /// The stream has closed after the process has acknowledged the frame.
    Interrupted,
    /// The stream has closed. The process may have the frame.
    Lost,
}

/// Treatment of a frame when its process stalls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnStall {
    /// The frame is sent, and its sender waits no longer. A short stall then loses no push.
    Send,
    /// A new frame is refused, and the sender of an open one waits no longer.
    Refuse,
    /// A new frame is refused, and an open one keeps its time: a call must not be repeated.
    Persist,
}

/// Frame that needs a result, before it has a number.
#[derive(Debug)]
pub(super) struct Request {
    kind: &'static str,
    /// Further fields, and the closing brace.
    fields: Vec<u8>,
    pub(super) payload: Option<Bytes>,
    /// Whether the sender asks the next stream again, so that this one need not stay for it.
    pub(super) is_repeatable: bool,
    within: Duration,
    on_stall: OnStall,
}

impl Request {
    /// Creates a frame of this type, whose result is awaited for the time `within`.
    pub(super) fn new(
        kind: &'static str,
        body: &impl Serialize,
        trace: Option<&Trace>,
        within: Duration,
        on_stall: OnStall,
    ) -> Self {
        let mut fields = Vec::with_capacity(512);
        if let Some(parent) = trace.and_then(Trace::parent) {
            append_field(&mut fields, r#","traceparent":"#, &parent);
        }
        if let Some(state) = trace.and_then(Trace::state) {
            append_field(&mut fields, r#","tracestate":"#, &state);
        }
        append_field(&mut fields, r#","body":"#, body);
        fields.push(b'}');

        Self {
            kind,
            fields,
            payload: None,
            is_repeatable: false,
            within,
            on_stall,
        }
    }

    fn bytes(&self) -> usize {
        HEAD_BYTES + self.fields.len() + self.payload.as_ref().map_or(0, Bytes::len)
    }

    fn numbered(&self, seq: u64) -> Frame {
        let mut bytes = Vec::with_capacity(self.bytes());
        if self.payload.is_some() {
            // Room for the length of the JSON object.
            bytes.resize(size_of::<u32>(), 0);
        }

        bytes.extend_from_slice(br#"{"type":""#);
        bytes.extend_from_slice(self.kind.as_bytes());
        bytes.extend_from_slice(br#"","seq":"#);
        bytes.extend_from_slice(itoa::Buffer::new().format(seq).as_bytes());
        bytes.extend_from_slice(&self.fields);
        let Some(payload) = &self.payload else {
            return Frame::Text(bytes);
        };

        let length = u32::try_from(bytes.len() - size_of::<u32>())
            .expect("the credit has limited the frame");
        bytes[..size_of::<u32>()].copy_from_slice(&length.to_be_bytes());
        bytes.extend_from_slice(payload);
        Frame::Binary(bytes)
    }
}

fn append_field(fields: &mut Vec<u8>, prefix: &str, value: &impl Serialize) {
    fields.extend_from_slice(prefix.as_bytes());
    serde_json::to_writer(fields, value).expect("bodies of ours have a JSON form");
}

/// Frame that was sent.
#[derive(Debug)]
pub(super) struct SentFrame {
    pub(super) seq: u64,
    result: oneshot::Receiver<Result<Bytes, NoResult>>,
}

impl SentFrame {
    /// Waits for the body of the result.
    pub(super) async fn result(self) -> Result<Bytes, NoResult> {
        self.result.await.unwrap_or(Err(NoResult::Lost))
    }
}

#[derive(Debug)]
struct OpenFrame {
    result: oneshot::Sender<Result<Bytes, NoResult>>,
    deadline: Deadline,
    on_stall: OnStall,
    is_repeatable: bool,
    bytes: usize,
}

/// Facts about the process of a stream.
#[derive(Debug, Clone)]
pub struct CarriedStreamSettings {
    /// App of its session.
    pub app: Option<Arc<str>>,
    /// Lease of its session.
    pub lease: Duration,
}

/// Session stream at its carrier.
#[derive(Debug)]
pub struct CarriedStream {
    /// Session and attachment.
    pub id: AttachmentId,
    pub(super) app: Option<Arc<str>>,
    state: Lock<State>,
    /// Wakes the writer of the socket.
    unwritten: Notify,
    /// Wakes the task that ticks.
    busy: Notify,
}

#[derive(Debug, Default)]
struct State {
    unwritten: Vec<Frame>,
    unwritten_bytes: usize,
    /// Size of the largest of these frames.
    largest_unwritten_bytes: usize,
    /// Whether the writer has been woken for such frames.
    is_announced: bool,
    /// Whether such frames wait for the next tick.
    has_deferred: bool,
    /// Highest `seq` that the process has acknowledged.
    acknowledged: u64,
    /// Sizes of the frames after that one.
    unacknowledged: VecDeque<usize>,
    unacknowledged_bytes: usize,
    /// Ticks with such frames since the last acknowledgement.
    silent_ticks: u32,
    /// Most such ticks of a process that is not stalled.
    silent_ticks_max: u32,
    open: BTreeMap<u64, OpenFrame>,
    open_bytes: usize,
    /// Part of the app's share for the frames that wait. A closed stream has none.
    share: Option<QueueShare>,
    has_cut_over: bool,
    is_closed: bool,
}

impl State {
    fn is_stalled(&self) -> bool {
        self.silent_ticks > self.silent_ticks_max
    }

    fn needs_ticks(&self) -> bool {
        self.has_deferred
            || !self.open.is_empty()
            || (!self.unacknowledged.is_empty() && !self.is_stalled())
    }

    fn admit(&mut self, request: &Request) -> Result<(), NoResult> {
        if self.is_closed {
            return Err(NoResult::Closed);
        }
        if self.is_stalled() && request.on_stall != OnStall::Send {
            return Err(NoResult::Stalled);
        }

        let is_full = self.unacknowledged.len() >= CREDIT_FRAMES
            || self.unacknowledged_bytes + request.bytes() > CREDIT_BYTES
            || self.open_bytes > OPEN_BYTES_MAX;
        // The new frame does not count yet, so a process that keeps up gets one of any size.
        if is_full || !self.update_share() {
            return Err(NoResult::Full);
        }
        Ok(())
    }

    /// Counts the waiting frames against the share of the app. Returns whether it has room.
    fn update_share(&mut self) -> bool {
        // A numbered frame that waits for the socket is in both sums.
        let bytes = self.unacknowledged_bytes.max(self.unwritten_bytes);
        self.share
            .as_mut()
            .is_none_or(|share| share.try_cover(bytes))
    }

    fn queue(&mut self, frame: Frame) {
        let (Frame::Text(bytes) | Frame::Binary(bytes)) = &frame;
        let size = bytes.capacity() + size_of::<Frame>();
        self.unwritten_bytes += size;
        self.largest_unwritten_bytes = self.largest_unwritten_bytes.max(size);
        self.unwritten.push(frame);
    }

    fn acknowledge(&mut self, seq: u64) {
        while self.acknowledged < seq
            && let Some(bytes) = self.unacknowledged.pop_front()
        {
            self.acknowledged += 1;
            self.unacknowledged_bytes -= bytes;
            self.silent_ticks = 0;
        }
        self.update_share();
    }

    fn take_open(&mut self, seq: u64) -> Option<OpenFrame> {
        let open = self.open.remove(&seq)?;
        self.open_bytes -= open.bytes;
        Some(open)
    }
}

impl CarriedStream {
    pub(super) fn new(
        id: AttachmentId,
        settings: CarriedStreamSettings,
        share: QueueShare,
    ) -> Self {
        let CarriedStreamSettings { app, lease } = settings;
        let ticks = u32::try_from(lease.as_millis() / TICK.as_millis()).unwrap_or(u32::MAX);
        let state = State {
            silent_ticks_max: (ticks / STALLS_IN_LEASE).max(STALL_TICKS_MIN),
            share: Some(share),
            ..State::default()
        };

        Self {
            id,
            app,
            state: Lock::new(state),
            unwritten: Notify::new(),
            busy: Notify::new(),
        }
    }

    /// Numbers a frame, and queues it for the socket.
    pub(super) fn send(&self, request: &Request) -> Result<SentFrame, NoResult> {
        let state = &mut *self.state.lock();
        state.admit(request)?;
        // The task that ticks sleeps while the stream is idle.
        if !state.needs_ticks() {
            self.busy.notify_one();
        }

        state.unacknowledged.push_back(request.bytes());
        state.unacknowledged_bytes += request.bytes();
        let seq = state.acknowledged + state.unacknowledged.len() as u64;
        state.queue(request.numbered(seq));
        self.announce(state);

        // The frame stays queued for the end of the stall, but its sender does not wait.
        if state.is_stalled() {
            return Err(NoResult::Late);
        }

        let (sender, result) = oneshot::channel();
        let open = OpenFrame {
            result: sender,
            deadline: Deadline::after(request.within),
            on_stall: request.on_stall,
            is_repeatable: request.is_repeatable,
            bytes: request.bytes() + OPEN_OVERHEAD,
        };
        state.open_bytes += open.bytes;
        state.open.insert(seq, open);
        Ok(SentFrame { seq, result })
    }

    /// Gives an open frame up, and tells the process.
    pub(super) fn cancel(&self, seq: u64) {
        if self.state.lock().take_open(seq).is_some() {
            self.tell(format!("{{\"type\":\"cancel\",\"re\":{seq}}}").into_bytes());
        }
    }

    /// Asks the process to attach elsewhere.
    pub fn ask_to_move(&self) {
        self.tell(br#"{"type":"move"}"#.into());
    }

    /// Has the process close its former streams, unless it has been asked before.
    pub(super) fn cut_over(&self) {
        let state = &mut *self.state.lock();
        if !state.has_cut_over {
            state.has_cut_over = true;
            // The delivery that follows wakes the writer.
            state.queue(Frame::Text(br#"{"type":"cutover"}"#.into()));
        }
    }

    /// Queues a JSON object that has no `seq`.
    pub fn tell(&self, frame: Vec<u8>) {
        let state = &mut *self.state.lock();
        state.queue(Frame::Text(frame));
        self.announce(state);
    }

    /// Wakes the writer, once for all frames that it will take together.
    fn announce(&self, state: &mut State) {
        if !state.is_announced {
            state.is_announced = true;
            self.unwritten.notify_one();
        }
    }

    /// Like [`Self::tell`], but the frame waits for the next write, or for the next tick.
    pub fn tell_deferred(&self, frame: Vec<u8>) {
        let state = &mut *self.state.lock();
        if !state.needs_ticks() {
            self.busy.notify_one();
        }

        state.has_deferred = true;
        state.queue(Frame::Text(frame));
        if state.unwritten.len() >= DEFERRED_MAX {
            self.unwritten.notify_one();
        }
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.state.lock().is_stalled()
    }

    /// Whether the process has left more responses unread than a stream keeps. The largest one does
    /// not count, because the replies to one push can exceed any limit before the first write.
    pub fn is_overrun(&self) -> bool {
        let state = &mut *self.state.lock();
        let backlog = state.unwritten_bytes - state.largest_unwritten_bytes;
        let responses = backlog.saturating_sub(state.unacknowledged_bytes);
        backlog > UNWRITTEN_BYTES_MAX || (responses > RESPONSES_FREE_BYTES && !state.update_share())
    }

    /// Takes the frames that wait for the socket.
    pub fn take_unwritten(&self) -> Vec<Frame> {
        let state = &mut *self.state.lock();
        state.unwritten_bytes = 0;
        state.largest_unwritten_bytes = 0;
        state.has_deferred = false;
        state.is_announced = false;
        state.update_share();
        std::mem::take(&mut state.unwritten)
    }

    /// Waits until a frame may have been queued since the last call.
    pub async fn queued(&self) {
        self.unwritten.notified().await;
    }

    /// Notes that the process has read all frames up to `seq`.
    pub fn acknowledge(&self, seq: u64) {
        self.settle(seq, None);
    }

    /// Acknowledges a frame, and passes its result on. One that nobody awaits is dropped.
    pub fn settle(&self, seq: u64, body: Option<Bytes>) {
        let state = &mut *self.state.lock();
        // A stalled stream may have stopped its ticks, and needs them again for its later frames.
        if state.is_stalled() {
            self.busy.notify_one();
        }
        state.acknowledge(seq);

        if let Some(body) = body
            && let Some(open) = state.take_open(seq)
        {
            // The sender may have given up.
            let _ = open.result.send(Ok(body));
        }
    }

    /// Waits until the stream needs ticks.
    pub async fn busy(&self) {
        while !self.state.lock().needs_ticks() {
            self.busy.notified().await;
        }
    }

    /// Hurries waiting frames, and fails those whose time is over. Returns `true` if the process
    /// has just stalled.
    pub fn tick(&self) -> bool {
        let state = &mut *self.state.lock();
        if std::mem::take(&mut state.has_deferred) {
            self.unwritten.notify_one();
        }

        let was_stalled = state.is_stalled();
        if !state.unacknowledged.is_empty() {
            state.silent_ticks = state.silent_ticks.saturating_add(1);
        }
        let is_stalled = state.is_stalled();

        let is_late = |_: &u64, open: &mut OpenFrame| {
            open.deadline.has_passed() || (is_stalled && open.on_stall != OnStall::Persist)
        };
        for (_, open) in state.open.extract_if(.., is_late) {
            state.open_bytes -= open.bytes;
            // The sender may have given up.
            let _ = open.result.send(Err(NoResult::Late));
        }

        is_stalled && !was_stalled
    }

    /// Closes the stream unless a result is awaited that only this stream can give. Returns whether
    /// it is closed.
    pub fn close_if_idle(&self) -> bool {
        let state = &mut *self.state.lock();
        state.is_closed |= state.open.values().all(|open| open.is_repeatable);
        state.is_closed
    }

    pub(super) fn close(&self) {
        let closed = State {
            is_closed: true,
            ..State::default()
        };
        let last = std::mem::replace(&mut *self.state.lock(), closed);

        // The other frames drop their channels, which their senders read as `Lost`.
        for (seq, open) in last.open {
            if seq <= last.acknowledged {
                // The sender may have given up.
                let _ = open.result.send(Err(NoResult::Interrupted));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::shares::Shares;

    fn stream() -> CarriedStream {
        stream_with(&Shares::new(CREDIT_BYTES))
    }

    fn stream_with(shares: &Arc<Shares>) -> CarriedStream {
        let share = QueueShare::new(shares, None);
        CarriedStream::new(
            AttachmentId {
                epoch: 1,
                number: 1,
            },
            CarriedStreamSettings {
                app: None,
                lease: Duration::from_secs(3),
            },
            share,
        )
    }

    #[tokio::test]
    async fn streams_that_do_not_read_share_one_budget_and_leave_room_for_one_that_does() {
        let shares = Shares::new(4 << 20);
        let large = Request {
            payload: Some(vec![0; 1 << 20].into()),
            ..request(OnStall::Send)
        };
        let stalled = [(); 3].map(|()| stream_with(&shares));
        let taken = stalled
            .each_ref()
            .map(|stream| (0..9).take_while(|_| stream.send(&large).is_ok()).count());
        assert_eq!(taken, [5, 1, 1]);

        let healthy = stream_with(&shares);
        for _ in 0..9 {
            let seq = healthy.send(&large).unwrap().seq;
            healthy.take_unwritten();
            healthy.settle(seq, Some("1".into()));
        }

        stalled[0].close();
        assert!(stalled[1].send(&large).is_ok());
    }

    fn request(on_stall: OnStall) -> Request {
        Request::new("deliver", &7, None, Duration::from_secs(60), on_stall)
    }

    #[tokio::test]
    async fn a_stall_frees_senders_keeps_calls_and_ends_with_an_acknowledgement() {
        let stream = stream();
        let [push, query, call] = [OnStall::Send, OnStall::Refuse, OnStall::Persist];
        let [sent, asked, called] =
            [push, query, call].map(|on_stall| stream.send(&request(on_stall)).unwrap());
        assert!((0..STALL_TICKS_MIN).all(|_| !stream.tick()));
        assert!(stream.tick());
        assert_eq!(
            [sent.result().await, asked.result().await],
            [Err(NoResult::Late), Err(NoResult::Late)]
        );
        let refusals =
            [push, query, call].map(|on_stall| stream.send(&request(on_stall)).unwrap_err());
        assert_eq!(
            refusals,
            [NoResult::Late, NoResult::Stalled, NoResult::Stalled]
        );
        assert_eq!(
            stream.take_unwritten()[3],
            Frame::Text(br#"{"type":"deliver","seq":4,"body":7}"#.to_vec())
        );
        stream.settle(3, Some("1".into()));
        assert_eq!(called.result().await, Ok("1".into()));
        assert_eq!(stream.send(&request(call)).unwrap().seq, 5);
    }

    #[tokio::test]
    async fn credit_returns_with_acknowledgements_of_frames_that_were_sent() {
        let stream = stream();
        (0..CREDIT_FRAMES).for_each(|_| drop(stream.send(&request(OnStall::Send)).unwrap()));
        assert_eq!(
            stream.send(&request(OnStall::Send)).unwrap_err(),
            NoResult::Full
        );
        stream.acknowledge(u64::MAX);
        let next = stream.send(&request(OnStall::Send)).unwrap();
        assert_eq!(next.seq, CREDIT_FRAMES as u64 + 1);
        let large = Request {
            payload: Some(vec![0; CREDIT_BYTES].into()),
            ..request(OnStall::Send)
        };
        assert_eq!(stream.send(&large).unwrap_err(), NoResult::Full);
        assert!(!stream.close_if_idle());
        stream.close();
        assert_eq!(next.result().now_or_never(), Some(Err(NoResult::Lost)));
        assert_eq!(
            stream.send(&request(OnStall::Send)).unwrap_err(),
            NoResult::Closed
        );
    }
}
