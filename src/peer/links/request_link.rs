//! Requests multiplexed over one link: many are in flight, and the answers arrive in any order.

use std::collections::HashMap;
use std::fmt::Debug;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_runtime::clock;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::framed::{self, Encoded, Frame, FrameReader};
use switchboard_runtime::net::{ReadHalf, WriteHalf};
use switchboard_runtime::random::Hashing;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use super::{OutgoingLink, Routes};
use switchboard_wire::delivery::{BatchResults, DeliveryBatch};
use switchboard_wire::frames::{Reply, STOP_NOTICE};
use switchboard_wire::peer::{ClusterMark, GatewayRequest, GatewayResponse, Hello};
use switchboard_wire::request::RequestFrame;
use switchboard_wire::store_link::{StoreRequest, StoreResponse};

/// Requests that wait to be written: enough to fill a write, few enough to notice a stalled link.
const QUEUE: usize = 256;

/// Parts of the table of open requests, so that callers on different threads seldom share a lock.
const SHARDS: usize = 16;

/// Longest time of one write. A longer one means that the other side does not read.
const WRITE_STALL: Duration = Duration::from_secs(5);

/// Answer that carries the id of its request.
pub trait TaggedAnswer: Frame + Send + 'static {
    /// Frames in the other direction of the link.
    type Request: Frame + Debug + 'static;

    /// Id of the request.
    fn id(&self) -> u64;

    /// Sign of life in the direction of the requests.
    fn heartbeat() -> Encoded<Self::Request> {
        Encoded::HEARTBEAT
    }

    /// Whether a further answer to the same request follows.
    fn is_interim(&self) -> bool {
        false
    }

    /// Whether the other side ends the link with this frame, and carries out no request that it
    /// has not answered.
    fn is_farewell(&self) -> bool {
        false
    }
}

impl TaggedAnswer for Reply {
    type Request = RequestFrame;

    fn id(&self) -> u64 {
        self.response.id
    }
}

impl TaggedAnswer for BatchResults {
    type Request = DeliveryBatch;

    fn id(&self) -> u64 {
        self.id
    }

    fn heartbeat() -> Encoded<DeliveryBatch> {
        framed::encode(&DeliveryBatch::heartbeat(clock::boottime_ms()))
    }

    fn is_interim(&self) -> bool {
        self.early.is_some()
    }

    fn is_farewell(&self) -> bool {
        self.id == STOP_NOTICE
    }
}

impl TaggedAnswer for GatewayResponse {
    type Request = GatewayRequest;

    fn id(&self) -> u64 {
        self.id
    }

    fn is_farewell(&self) -> bool {
        self.id == STOP_NOTICE
    }
}

impl TaggedAnswer for StoreResponse {
    type Request = StoreRequest;

    fn id(&self) -> u64 {
        self.id
    }

    fn is_farewell(&self) -> bool {
        self.id == STOP_NOTICE
    }
}

/// The link broke, or no answer came in time. The other side may have carried out requests that
/// were sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BrokenLink;

/// Link for requests that are answered by `A`. Dropping it closes the link.
#[derive(Debug)]
pub struct RequestLink<A: TaggedAnswer> {
    shared: Arc<LinkState<A>>,
    queue: mpsc::Sender<Encoded<A::Request>>,
    address: String,
    name: String,
    cluster: Option<ClusterMark>,
    relayed: bool,
    _tasks: JoinSet<()>,
}

type Waiting<A> = HashMap<u64, oneshot::Sender<Arrival<A>>, Hashing>;

/// Answer on its way to the caller.
#[derive(Debug)]
struct Arrival<A> {
    answer: A,
    /// Receiver of the next answer, after an interim one.
    next: Option<oneshot::Receiver<Self>>,
}

#[derive(Debug)]
struct LinkState<A> {
    /// Callers that wait for an answer, in shards by the id of their request.
    waiting: [Lock<Waiting<A>>; SHARDS],
    next: AtomicU64,
    received: AtomicU64,
    broken: AtomicBool,
    farewell: OnceLock<Instant>,
}

/// Request that was sent. Dropping it gives up the answer.
#[derive(Debug)]
pub struct PendingRequest<A> {
    answer: oneshot::Receiver<Arrival<A>>,
    received_before: u64,
    id: u64,
}

impl<A> PendingRequest<A> {
    /// Number of the request on its link.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Waits for the answer as long as the link works.
    ///
    /// # Errors
    /// If the link breaks.
    pub async fn answer(self) -> Result<A, BrokenLink> {
        self.last_answer(drop).await
    }

    async fn last_answer(mut self, mut on_interim: impl FnMut(A)) -> Result<A, BrokenLink> {
        loop {
            let arrival = self.answer.await.map_err(|_| BrokenLink)?;
            let Some(next) = arrival.next else {
                return Ok(arrival.answer);
            };
            on_interim(arrival.answer);
            self.answer = next;
        }
    }
}

impl<A: TaggedAnswer> RequestLink<A> {
    /// Connects to `address`.
    ///
    /// # Errors
    /// If no route reaches the other side, or the other side refuses.
    pub async fn connect(
        routes: &Routes,
        address: &str,
        hello: &Hello,
        deadline: Deadline,
    ) -> io::Result<Self> {
        let dialed = routes.dial(address, hello, deadline).await?;
        Ok(Self::over(dialed, address))
    }

    /// Sends requests over a link to `address` that the other side has accepted.
    pub fn over(dialed: OutgoingLink, address: &str) -> Self {
        let (queue, writes) = mpsc::channel(QUEUE);
        // The other side may need a heartbeat to read the first request. The new queue has room.
        let _ = queue.try_send(A::heartbeat());

        let shared = Arc::new(LinkState {
            waiting: Default::default(),
            next: AtomicU64::new(1),
            received: AtomicU64::new(0),
            broken: AtomicBool::new(false),
            farewell: OnceLock::new(),
        });

        let mut tasks = JoinSet::new();
        let writing = tasks.spawn(write(dialed.writer, writes, Arc::clone(&shared)));
        tasks.spawn(read(dialed.reader, Arc::clone(&shared), writing));

        Self {
            shared,
            queue,
            address: address.to_owned(),
            name: dialed.name,
            cluster: dialed.cluster,
            relayed: dialed.relayed,
            _tasks: tasks,
        }
    }

    /// Cluster id and revision of a directory node at the start of the link. `None` for other
    /// processes.
    pub fn cluster(&self) -> Option<ClusterMark> {
        self.cluster
    }

    /// Whether the link still works, as far as this process knows.
    pub fn is_open(&self) -> bool {
        !self.shared.broken.load(Ordering::Acquire)
    }

    /// Time at which the link has ended with a [farewell](TaggedAnswer::is_farewell). Callers
    /// that waited then have got all answers, and their other requests had no effect.
    pub fn farewell(&self) -> Option<Instant> {
        self.shared.farewell.get().copied()
    }

    /// Whether a directory node relays the link.
    pub fn is_relayed(&self) -> bool {
        self.relayed
    }

    /// Whether no request is in flight.
    pub fn is_idle(&self) -> bool {
        self.shared
            .waiting
            .iter()
            .all(|shard| shard.lock().is_empty())
    }

    /// Address of the other side.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Role and name of the other side. On an encrypted link, its certificate has that name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Sends the request that `body` makes from its id. Requests leave in the order of these calls.
    pub async fn send(&self, body: impl FnOnce(u64) -> A::Request) -> PendingRequest<A> {
        // A caller that gives up this wait leaves nothing behind.
        let slot = self.queue.reserve().await;

        let id = self.shared.next.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        self.shared.shard(id).lock().insert(id, sender);
        let received_before = self.shared.received.load(Ordering::Acquire);

        let is_queued = slot.is_ok();
        if let Ok(slot) = slot {
            slot.send(framed::encode(&body(id)));
        }
        if !is_queued || !self.is_open() {
            // The reader may have cleared the table before this request entered it.
            self.shared.mark_broken();
        }

        PendingRequest {
            answer,
            received_before,
            id,
        }
    }

    /// Waits for an answer. The reading task detects a silent link by itself, whatever the
    /// callers do. A caller with less time gives up the whole link earlier, if no answer to any
    /// request arrived in `within`, and no other caller waits.
    ///
    /// # Errors
    /// If there is no answer in time.
    pub async fn answer(&self, sent: PendingRequest<A>, within: Duration) -> Result<A, BrokenLink> {
        self.last_answer(sent, within, drop).await
    }

    /// Like [`Self::answer`], and passes each [interim answer](TaggedAnswer::is_interim) on.
    ///
    /// # Errors
    /// If the last answer does not come in time.
    pub async fn last_answer(
        &self,
        sent: PendingRequest<A>,
        within: Duration,
        on_interim: impl FnMut(A),
    ) -> Result<A, BrokenLink> {
        let spares_link = || self.shared.has_callers();
        self.wait(sent, within, on_interim, spares_link).await
    }

    /// Like [`Self::answer`], and gives up a silent link for all its callers. That suits callers
    /// with the same patience, who then turn to another process together.
    ///
    /// # Errors
    /// If there is no answer in time.
    pub(crate) async fn answer_or_break(
        &self,
        sent: PendingRequest<A>,
        within: Duration,
    ) -> Result<A, BrokenLink> {
        self.wait(sent, within, drop, || false).await
    }

    async fn wait(
        &self,
        sent: PendingRequest<A>,
        within: Duration,
        on_interim: impl FnMut(A),
        spares_link: impl FnOnce() -> bool,
    ) -> Result<A, BrokenLink> {
        let PendingRequest {
            id,
            received_before,
            ..
        } = sent;
        let deadline = Deadline::after(within);
        if let Ok(answer) = deadline.limit(sent.last_answer(on_interim)).await {
            return answer;
        }

        self.shared.shard(id).lock().remove(&id);
        if self.shared.received.load(Ordering::Acquire) == received_before && !spares_link() {
            self.shared.mark_broken();
        }
        Err(BrokenLink)
    }
}

impl<A: TaggedAnswer> LinkState<A> {
    /// Passes an answer to the caller that waits for it.
    fn pass_on(&self, answer: A) {
        self.received.fetch_add(1, Ordering::Release);

        let id = answer.id();
        let mut waiting = self.shard(id).lock();
        let Some(caller) = waiting.remove(&id) else {
            return;
        };
        let mut next = None;
        if answer.is_interim() {
            let (sender, receiver) = oneshot::channel();
            waiting.insert(id, sender);
            next = Some(receiver);
        }
        drop(waiting);

        // The caller may have stopped waiting.
        let _ = caller.send(Arrival { answer, next });
    }

    /// Whether more than one request waits for its answer.
    fn has_several_open(&self) -> bool {
        let mut open = 0;
        self.waiting.iter().any(|shard| {
            open += shard.lock().len();
            open > 1
        })
    }

    /// Whether a caller still waits for an answer.
    fn has_callers(&self) -> bool {
        let waits = |shard: &Lock<Waiting<A>>| shard.lock().values().any(|to| !to.is_closed());
        self.waiting.iter().any(waits)
    }

    /// Marks the link as broken. Dropping the senders ends the wait of all callers.
    fn mark_broken(&self) {
        self.broken.store(true, Ordering::Release);
        for shard in &self.waiting {
            shard.lock().clear();
        }
    }

    fn shard(&self, id: u64) -> &Lock<Waiting<A>> {
        &self.waiting[id as usize % SHARDS]
    }
}

async fn write<A: TaggedAnswer>(
    to: WriteHalf,
    mut queue: mpsc::Receiver<Encoded<A::Request>>,
    shared: Arc<LinkState<A>>,
) {
    let is_busy = || shared.has_several_open();
    let written = framed::write_gathered(to, &mut queue, WRITE_STALL, is_busy, A::heartbeat);
    if let Err(error) = written.await {
        tracing::debug!(%error, "a stream of requests broke while writing");
    }
    shared.mark_broken();
}

async fn read<A: TaggedAnswer>(
    mut from: FrameReader<ReadHalf>,
    shared: Arc<LinkState<A>>,
    writing: AbortHandle,
) {
    loop {
        match from.next::<A>().await {
            Ok(Some(answer)) if answer.is_farewell() => {
                // A broken link may have dropped answers.
                if !shared.broken.load(Ordering::Acquire) {
                    shared.farewell.get_or_init(Instant::now);
                }
                // The other side waits until the socket closes.
                writing.abort();
                break;
            }
            Ok(Some(answer)) => shared.pass_on(answer),
            Ok(None) => break,
            Err(error) => {
                tracing::debug!(%error, "a stream of requests broke while reading");
                break;
            }
        }
    }

    shared.mark_broken();
}
