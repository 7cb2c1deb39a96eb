//! Carrier: the session streams of a gateway, as senders reach them.
//!
//! - `stream` numbers the frames to one process, and keeps its credit and its open frames
//! - `deliveries` and `queries` turn the requests of senders into frames, and results into answers
//! - `records` and `refusals` keep the facts that operators need
//! - `spread` evens out the numbers of streams after a rolling restart
//!
//! The API serves the sockets, and the requests that come from the processes.

mod deliveries;
mod queries;
mod records;
mod refusals;
mod spread;
mod stream;

use std::collections::BTreeMap;
use std::sync::Arc;

use switchboard_directory::{AttachmentId, Event};
use switchboard_runtime::lock::{Lock, ReadMostly};
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::call::{Call, CallOutcome, Obstacle};
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};
use switchboard_wire::stream_report::{CarrierReport, StreamEnd, StreamOrigin};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::shares::{QueueShare, Shares};
use crate::view::View;
pub use deliveries::EnteredDeliveries;
use records::Records;
pub use refusals::{REFUSAL_PAUSE_MAX, REFUSAL_RETENTION, StreamRefusals};
use spread::Spread;
pub use stream::{CarriedStream, CarriedStreamSettings, Frame, TICK};

/// Most bytes that wait for the processes of one app. Eight stalled streams can use their credit.
const QUEUED_BYTES_MAX: usize = 256 << 20;

/// Session streams of one gateway.
#[derive(Debug)]
pub struct Carrier {
    /// Name of the gateway.
    pub name: Arc<str>,
    /// Peer address of the gateway.
    pub peer: Arc<str>,
    /// Address of the gateway's API, if it is not that of the listener.
    pub api: Option<Arc<str>>,
    /// Whether the gateway is draining.
    pub is_draining: watch::Receiver<bool>,
    /// Tasks of the sockets.
    pub tasks: Arc<TaskSet>,
    /// Streams that the gateway has refused.
    pub refusals: Arc<StreamRefusals>,
    records: Lock<Records>,
    streams: ReadMostly<BTreeMap<AttachmentId, Arc<CarriedStream>>>,
    queued: Arc<Shares>,
    spread: Lock<Spread>,
}

/// Entry of a stream in its carrier. Dropping it closes the stream, and fails its open frames.
#[derive(Debug)]
pub struct StreamRegistration {
    carrier: Arc<Carrier>,
    /// The stream.
    pub stream: Arc<CarriedStream>,
}

impl Carrier {
    /// Creates the carrier of a gateway with this name and these addresses.
    pub fn new(
        name: Arc<str>,
        peer: Arc<str>,
        api: Option<Arc<str>>,
        is_draining: watch::Receiver<bool>,
    ) -> Self {
        let tasks = Arc::new(TaskSet::new("session streams"));
        Self {
            name,
            peer,
            api,
            is_draining,
            tasks,
            refusals: Arc::default(),
            records: Lock::default(),
            streams: ReadMostly::default(),
            queued: Shares::new(QUEUED_BYTES_MAX),
            spread: Lock::default(),
        }
    }

    /// Adds a stream of the session `name`. `None` if another one has the same id.
    pub fn add(
        self: &Arc<Self>,
        id: AttachmentId,
        name: Arc<str>,
        origin: Arc<StreamOrigin>,
        settings: CarriedStreamSettings,
    ) -> Option<StreamRegistration> {
        let streams = &mut *self.streams.write();
        if streams.contains_key(&id) {
            return None;
        }

        let share = QueueShare::new(&self.queued, settings.app.as_deref());
        let stream = Arc::new(CarriedStream::new(id, settings, share));
        streams.insert(id, Arc::clone(&stream));
        self.records.lock().open(id, name, origin);
        Some(StreamRegistration {
            carrier: Arc::clone(self),
            stream,
        })
    }

    /// Stream with this id. An old attachment still leads to the right process while it is open.
    pub fn stream(&self, id: AttachmentId) -> Option<Arc<CarriedStream>> {
        self.streams.read().get(&id).cloned()
    }

    /// Number of streams.
    pub fn count(&self) -> usize {
        self.streams.read().len()
    }

    /// Number of streams whose processes are stalled.
    pub fn stalled(&self) -> usize {
        let streams = self.streams.read();
        streams
            .values()
            .filter(|stream| stream.is_stalled())
            .count()
    }

    /// Open, recently closed and recently refused streams.
    pub fn report(&self) -> CarrierReport {
        let mut streams = self.records.lock().list();
        for open in streams.iter_mut().filter(|stream| stream.close.is_none()) {
            open.is_stalled = self
                .stream(open.id)
                .is_some_and(|stream| stream.is_stalled());
        }

        let refused = self.refusals.list(&format!("gateway {}", self.name));
        CarrierReport { streams, refused }
    }

    /// Whether another gateway takes streams. Servers and custom gateways carry none.
    pub fn has_others(&self, view: &dyn View) -> bool {
        let drains = view.drains();
        view.sessions().value.iter().any(|live| {
            live.session.gateway != self.name && spread::takes_streams(&live.session, &drains)
        })
    }

    /// Asks all streams to move.
    pub fn ask_all_to_move(&self) {
        for stream in self.streams.read().values() {
            stream.ask_to_move();
        }
    }

    /// Asks the streams beyond the fair share of this gateway to move, if that is due.
    pub fn spread(&self, view: &dyn View) {
        let surplus = self.spread.lock().surplus(&self.name, view);
        if !surplus.is_empty() {
            let streams = surplus.len();
            tracing::info!(
                streams,
                "session streams are asked to move to emptier gateways"
            );
        }

        for stream in surplus.into_iter().filter_map(|id| self.stream(id)) {
            stream.ask_to_move();
        }
    }

    /// Passes a call to the process of its attachment, and waits for the outcome.
    pub async fn call(&self, call: Call) -> CallOutcome {
        let epoch = call.to.epoch;
        let stream = call
            .attachment
            .and_then(|number| self.stream(AttachmentId { epoch, number }));

        match stream {
            Some(stream) => stream.call(&call).await,
            None => Obstacle::Unreachable.into(),
        }
    }

    /// Passes a query to a process, and waits for the answer.
    pub async fn ask(&self, id: AttachmentId, ask: GatewayAsk) -> GatewayAnswer {
        let Some(stream) = self.stream(id) else {
            return GatewayAnswer::Unanswered;
        };
        stream.ask(ask).await.unwrap_or(GatewayAnswer::Unanswered)
    }

    /// Passes the release requests among these changes on. Each `sync` repeats them.
    pub fn handle_events(&self, events: &[Event]) {
        for event in events {
            let Event::ReleaseAsked { id, release, .. } = event else {
                continue;
            };

            // A session can have several streams here while it changes its attachment.
            let of_session = |number| AttachmentId {
                epoch: id.epoch,
                number,
            };
            let streams = self.streams.read();
            for (_, stream) in streams.range(of_session(0)..=of_session(u64::MAX)) {
                stream.release(*id, release);
            }
        }
    }
}

impl StreamRegistration {
    /// Sets the end that the record of the stream gets. A stream without one leaves no record.
    pub fn set_end(&self, end: StreamEnd) {
        self.carrier.records.lock().of_open(self.stream.id).end = Some(end);
    }

    /// Notes the start or the end of a drain of the carrier. The start asks the stream to move.
    pub fn set_draining(&self, is_draining: bool) {
        if is_draining {
            self.stream.ask_to_move();
        }

        let mut records = self.carrier.records.lock();
        records.of_open(self.stream.id).draining_since = is_draining.then(Instant::now);
    }
}

impl Drop for StreamRegistration {
    fn drop(&mut self) {
        // The record goes first, because a later stream can have the same id.
        self.carrier.records.lock().close(self.stream.id);
        self.carrier.streams.write().remove(&self.stream.id);
        self.stream.close();
    }
}
