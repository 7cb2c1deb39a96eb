//! Streams of a server: the attached one, the attempt that is to replace it, and former ones.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::Instant;

/// Maximum waits for the `hello` of an address, and for the response to an `attach`.
const HELLO_WITHIN: Duration = Duration::from_secs(1);
const ATTACH_WITHIN: Duration = Duration::from_secs(2);

/// Shortest and longest pause after a round of failures.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// Id of the `attach` on each stream.
pub(super) const ATTACH: u64 = 1;

/// Number of a stream within its server.
pub(super) type StreamId = u64;

/// Order to open a stream.
pub(super) struct Dial {
    pub(super) stream: StreamId,
    pub(super) address: String,
    /// Frames to write. The stream is closed at their end.
    pub(super) frames: UnboundedReceiver<Value>,
}

struct Stream {
    address: String,
    outbox: UnboundedSender<Value>,
    /// Time of the latest frame, and the pause after which the carrier counts as silent.
    heard: Instant,
    patience: Duration,
    /// Number of the `attach` on this stream, and the time of its sending.
    attach: Option<(u64, Instant)>,
    /// Whether the carrier has asked for a move, or has refused the session.
    is_leaving: bool,
}

impl Stream {
    fn is_silent(&self) -> bool {
        self.heard.elapsed() > self.patience
    }
}

/// All streams of a server.
pub(super) struct Carriers {
    addresses: Vec<String>,
    dialer: UnboundedSender<Dial>,
    streams: BTreeMap<StreamId, Stream>,
    /// Id of the latest stream. It also selects the address, so the addresses take turns.
    dialed: StreamId,
    /// Number of the latest `attach`.
    attachments: u64,
    current: Option<StreamId>,
    /// Stream that is not attached yet, with its deadline.
    attempt: Option<(StreamId, Instant)>,
    failures: usize,
    retry_at: Instant,
    rng: Rng,
}

impl Carriers {
    pub(super) fn new(addresses: Vec<String>, dialer: UnboundedSender<Dial>, mut rng: Rng) -> Self {
        Self {
            dialed: rng.u64(..addresses.len() as u64),
            addresses,
            dialer,
            streams: BTreeMap::new(),
            attachments: 0,
            current: None,
            attempt: None,
            failures: 0,
            retry_at: Instant::now(),
            rng,
        }
    }

    /// Stream that carries the session.
    pub(super) fn current(&self) -> Option<StreamId> {
        self.current
    }

    pub(super) fn is_open(&self, stream: StreamId) -> bool {
        self.streams.contains_key(&stream)
    }

    /// Closes the streams that were opened before this one.
    pub(super) fn close_before(&mut self, stream: StreamId) {
        self.streams.retain(|id, _| *id >= stream);
    }

    /// Closes all streams, and opens none for some time.
    pub(super) fn cut(&mut self, time: Duration) {
        self.streams.clear();
        self.current = None;
        self.attempt = None;
        self.retry_at = Instant::now() + time;
    }

    pub(super) fn is_attempt(&self, stream: StreamId) -> bool {
        self.attempt.is_some_and(|(attempt, _)| attempt == stream)
    }

    /// Address of the current stream, if no later `attach` was sent.
    pub(super) fn latest_address(&self) -> Option<&str> {
        let stream = self.streams.get(&self.current?)?;
        stream
            .attach
            .is_some_and(|(number, _)| number == self.attachments)
            .then_some(stream.address.as_str())
    }

    /// Whether the session has no stream, or one that is silent or leaving.
    pub(super) fn is_lacking(&self) -> bool {
        self.current
            .and_then(|id| self.streams.get(&id))
            .is_none_or(|stream| stream.is_leaving || stream.is_silent())
    }

    /// Queues a frame. The frames of a stream that has ended are lost.
    pub(super) fn send(&self, stream: StreamId, frame: Value) {
        if let Some(stream) = self.streams.get(&stream) {
            let _ = stream.outbox.send(frame);
        }
    }

    /// Notes a frame of a stream, and returns whether the server still holds that stream.
    pub(super) fn hear(&mut self, stream: StreamId) -> bool {
        self.streams
            .get_mut(&stream)
            .map(|stream| stream.heard = Instant::now())
            .is_some()
    }

    pub(super) fn leave(&mut self, stream: StreamId) {
        self.streams
            .entry(stream)
            .and_modify(|stream| stream.is_leaving = true);
    }

    /// Gives up a late attempt and silent former streams, and starts an attempt if one `is_wanted`.
    pub(super) fn advance(&mut self, is_wanted: bool) {
        let now = Instant::now();
        if let Some((stream, _)) = self.attempt.filter(|(_, deadline)| *deadline <= now) {
            self.close(stream);
        }
        let (current, attempt) = (self.current, self.attempt.map(|(stream, _)| stream));
        self.streams
            .retain(|id, stream| [current, attempt].contains(&Some(*id)) || !stream.is_silent());
        if is_wanted && attempt.is_none() && self.retry_at <= now {
            self.dial(now);
        }
    }

    fn dial(&mut self, now: Instant) {
        self.dialed += 1;
        let address = self.addresses[self.dialed as usize % self.addresses.len()].clone();
        let (outbox, frames) = unbounded_channel();
        let dial = Dial {
            stream: self.dialed,
            address: address.clone(),
            frames,
        };
        // Without a receiver, the server is ending.
        let _ = self.dialer.send(dial);
        let stream = Stream {
            address,
            outbox,
            heard: now,
            patience: HELLO_WITHIN,
            attach: None,
            is_leaving: false,
        };
        self.streams.insert(self.dialed, stream);
        self.attempt = Some((self.dialed, now + HELLO_WITHIN));
    }

    /// Sends the `attach` of the attempt, with the next number.
    pub(super) fn attach(&mut self, id: StreamId, heartbeat: Duration, mut body: Value) {
        let (now, stream) = (
            Instant::now(),
            self.streams.get_mut(&id).expect("the attempt has a stream"),
        );
        self.attachments += 1;
        (stream.attach, stream.patience) = (Some((self.attachments, now)), heartbeat * 5 / 2);
        self.attempt = Some((id, now + ATTACH_WITHIN));
        body["attachment"] = json!(self.attachments);
        self.send(id, json!({ "type": "attach", "id": ATTACH, "body": body }));
    }

    /// Makes the attempt the current stream, and returns the time at which its `attach` was sent.
    ///
    /// Every second former stream is closed at once, as by a failure. Its carrier may not know of
    /// the new attachment yet, and only the fence keeps that carrier from ending the session.
    pub(super) fn attached(&mut self, id: StreamId) -> Instant {
        if let Some(former) = self.current.replace(id).filter(|_| self.rng.bool()) {
            self.close(former);
        }
        (self.attempt, self.failures) = (None, 0);
        self.streams[&id]
            .attach
            .expect("a response follows its request")
            .1
    }

    /// Closes a stream, or forgets one that the carrier has closed.
    pub(super) fn close(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
        self.current.take_if(|current| *current == stream);
        if self
            .attempt
            .take_if(|(attempt, _)| *attempt == stream)
            .is_none()
        {
            return;
        }
        self.failures += 1;
        if self.failures.is_multiple_of(self.addresses.len()) {
            let doublings = (self.failures / self.addresses.len() - 1).min(5);
            let pause = (PAUSE.0 * (1 << doublings)).min(PAUSE.1);
            self.retry_at = Instant::now() + pause.mul_f64(0.5 + self.rng.f64() / 2.0);
        }
    }
}
