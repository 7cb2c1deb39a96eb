//! Gathering of concurrent pushes into one request, for the SDK and the bridges.
//!
//! Similar pushes share a lane, which has two places for requests. A push that finds a free place
//! goes at once through its own route. Other pushes form a batch, which takes the next free place.
//! A batch replaces only the first attempt of each push: every caller gets the answer of its own
//! route, and makes further attempts alone.
//!
//! No task belongs to a batch. All its callers poll one shared future, so the request lasts as long
//! as any of them waits.

mod batch;
mod results;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, Shared, WeakShared, select};
use hyper::header::HeaderValue;
use switchboard_deadline::Deadline;
use switchboard_wire::http::Ack;
use tokio::runtime::{self, Handle};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::http_api::{NoAnswer, Response};
use batch::Verdict;
pub(crate) use results::ResultReader;

/// Route of a batch.
pub(crate) const BATCH_PATH: &str = "/v1/push:batch";

/// Header `Accept` of a batch, which asks for each result as soon as it is known.
pub(crate) const BATCH_ACCEPT: HeaderValue =
    HeaderValue::from_static("application/x-ndjson, application/json");

/// Requests of a lane that hold further pushes back. Two callers never wait for each other, and 64
/// callers need about three requests for a round.
const PLACES: usize = 2;

/// Maximum time for which a request holds its place, and for which a batch waits for one.
const HOLD: Duration = Duration::from_millis(2);

/// Maximum pushes in a batch. More would save little, and the API takes 1,000 by default.
const ITEMS_MAX: usize = 128;

/// Maximum size of a gathered push, in bytes. A larger one costs more than its own request.
const ITEM_BYTES_MAX: usize = 16 << 10;

/// Maximum size of all items of a batch, in bytes: a quarter of the default limit of nginx.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// Time after which a batch without any result counts as stalled: half the timeout of a push.
const STALL: Duration = Duration::from_secs(1);

/// Time without batches after one has stalled. Behind a proxy that buffers, a batch is as slow as
/// its slowest push.
const PAUSE_AFTER_STALL: Duration = Duration::from_secs(10);

/// Time without batches after one was refused, as by a proxy.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(60);

/// Receiver of a push in a batch.
#[derive(Debug, Clone, Copy)]
pub enum Target<'a> {
    /// All connections of a user.
    User(&'a str),
    /// One connection.
    Connection(&'a str),
    /// All subscribers of a topic.
    Topic(&'a str),
}

/// Fields of a push that determine how long its answer may take.
#[derive(Debug, Clone, Copy, Default)]
pub struct Waits {
    /// Field `ack`.
    pub ack: Ack,
    /// Field `store`.
    pub store: Option<bool>,
}

/// Push with the default timeout, and without headers other than its key.
#[derive(Debug, Clone, Copy)]
pub struct Item<'a> {
    /// Receiver.
    pub target: Target<'a>,
    /// Body for the route of the receiver: a JSON object with at least one field.
    pub body: &'a [u8],
    /// Value of the header `Idempotency-Key`.
    pub idempotency_key: Option<&'a str>,
    /// Copies of fields of the body.
    pub waits: Waits,
}

/// Result of one request to one API.
#[derive(Debug, Clone)]
pub struct Reply {
    /// Number by which the sender knows the API.
    pub api: usize,
    /// Answer with any status.
    pub answer: Result<Response, NoAnswer>,
}

/// Way that a push takes.
#[derive(Debug)]
pub(crate) enum Route {
    /// Nothing was pushed. The caller sends its own request, within [`LanePermit::hold`].
    Alone(LanePermit),
    /// The push went in a batch. The reply is the one that its own route would have given.
    Gathered(Reply),
}

/// Place of a request in its lane. The default is no place.
#[derive(Debug, Default)]
pub(crate) struct LanePermit(Option<OwnedSemaphorePermit>);

impl LanePermit {
    /// Runs a request, and frees the place at its end or after `HOLD`.
    pub(crate) async fn hold<T>(self, request: impl Future<Output = T>) -> T {
        match self.0 {
            Some(permit) => if_slower(HOLD, request, || drop(permit)).await,
            None => request.await,
        }
    }
}

/// Runs `work` to its end, and calls `late` if that takes longer than `limit`.
async fn if_slower<T>(limit: Duration, work: impl Future<Output = T>, late: impl FnOnce()) -> T {
    let mut work = pin!(work);
    if let Ok(done) = Deadline::after(limit).limit(&mut work).await {
        return done;
    }

    late();
    work.await
}

/// Properties in which the pushes of a lane agree, so that none waits for a slower kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct LaneKey {
    is_topic: bool,
    awaits_write: bool,
    may_be_stored: bool,
    /// Whether a push leaves a restarting store for the next API, which needs a key.
    may_leave_store: bool,
}

impl Item<'_> {
    /// Lane of the push; `None` if the push needs its own request.
    fn kind(&self) -> Option<LaneKey> {
        let (Target::User(name) | Target::Connection(name) | Target::Topic(name)) = self.target;
        let key = self.idempotency_key;

        // A path has no empty segment and a header no outer spaces, but an item could have both.
        let is_expressible = !name.is_empty() && key.is_none_or(|key| key.trim_ascii() == key);
        let is_small = name.len() + key.map_or(0, str::len) + self.body.len() <= ITEM_BYTES_MAX;
        if !is_expressible || !is_small || self.waits.ack == Ack::Client {
            return None;
        }

        let is_topic = matches!(self.target, Target::Topic(_));
        let may_be_stored = self.waits.store.unwrap_or(is_topic);
        Some(LaneKey {
            is_topic,
            awaits_write: self.waits.ack != Ack::None,
            may_be_stored,
            may_leave_store: may_be_stored && key.is_some(),
        })
    }
}

/// Lanes of the pushes that have the same APIs, headers and query.
#[derive(Default)]
pub(crate) struct Gatherer {
    lanes: Mutex<HashMap<LaneKey, Arc<Lane>>>,
}

impl fmt::Debug for Gatherer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gatherer").finish_non_exhaustive()
    }
}

impl Gatherer {
    /// Sends a push in a batch, or leaves it to the caller. If the push begins a batch, `send` gets
    /// the body for [`BATCH_PATH`], and makes one attempt at one API. The body of a success goes to
    /// the reader, and not into the reply.
    ///
    /// Dropping the future affects no other push. Before the batch leaves, it withdraws the push.
    pub(crate) async fn route<S, F>(&self, item: Item<'_>, send: S) -> Route
    where
        S: FnOnce(Bytes, ResultReader) -> F + Send + 'static,
        F: Future<Output = Reply> + Send + 'static,
    {
        let Some(kind) = item.kind() else {
            return Route::Alone(LanePermit::default());
        };

        let lane = Arc::clone(locked(&self.lanes).entry(kind).or_default());
        match lane.enter(&item, send) {
            Entry::Alone(place) => Route::Alone(place),
            Entry::InBatch(request, route) => {
                // Each caller drives the shared request until its own result has come.
                let route = match select(request, route).await {
                    Either::Left(((), route)) => route.await,
                    Either::Right((route, _)) => route,
                };
                route.expect("a batch answers each of its members")
            }
        }
    }
}

/// Locks a state that no panic can leave half changed.
fn locked<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Lane {
    places: Arc<Semaphore>,
    state: Mutex<LaneState>,
}

impl Default for Lane {
    fn default() -> Self {
        Self {
            places: Arc::new(Semaphore::new(PLACES)),
            state: Mutex::default(),
        }
    }
}

#[derive(Default)]
struct LaneState {
    latest: Option<WaitingBatch>,
    /// End of the time in which all pushes go alone.
    pause: Option<Deadline>,
}

/// Batch that takes further pushes. The channel is closed when the batch has left.
struct WaitingBatch {
    members: mpsc::Sender<Member>,
    bytes: usize,
    request: WeakShared<BoxFuture<'static, ()>>,
    /// Runtime with the timers of the request, which may end before the callers of another one.
    runtime: runtime::Id,
}

/// Push in a batch.
struct Member {
    json: Vec<u8>,
    caller: oneshot::Sender<Route>,
}

enum Entry {
    Alone(LanePermit),
    InBatch(Shared<BoxFuture<'static, ()>>, oneshot::Receiver<Route>),
}

impl WaitingBatch {
    /// Adds a member and returns the request, or else gives the member back.
    fn admit(&mut self, member: Member) -> Result<Shared<BoxFuture<'static, ()>>, Member> {
        let bytes = self.bytes + member.json.len();
        if bytes > BATCH_BYTES_MAX {
            return Err(member);
        }
        // The request is gone once all its callers are.
        let Some(request) = self.request.upgrade() else {
            return Err(member);
        };

        self.members
            .try_send(member)
            .map_err(mpsc::error::TrySendError::into_inner)?;
        self.bytes = bytes;
        Ok(request)
    }
}

impl Lane {
    /// Takes a free place, or joins the latest batch, or begins another one.
    fn enter<S, F>(self: &Arc<Self>, item: &Item<'_>, send: S) -> Entry
    where
        S: FnOnce(Bytes, ResultReader) -> F + Send + 'static,
        F: Future<Output = Reply> + Send + 'static,
    {
        // The semaphore is fair, so no place is free while a batch waits for one.
        if let Ok(permit) = Arc::clone(&self.places).try_acquire_owned() {
            return Entry::Alone(LanePermit(Some(permit)));
        }

        let runtime = Handle::current().id();
        let mut state = locked(&self.state);
        let is_foreign =
            |batch: &WaitingBatch| batch.runtime != runtime && !batch.members.is_closed();
        if state.pause.is_some_and(|end| !end.has_passed())
            || state.latest.as_ref().is_some_and(is_foreign)
        {
            return Entry::Alone(LanePermit::default());
        }

        let (caller, route) = oneshot::channel();
        let mut member = Member {
            json: batch::item(item),
            caller,
        };
        if let Some(batch) = &mut state.latest {
            match batch.admit(member) {
                Ok(request) => return Entry::InBatch(request, route),
                Err(refused) => member = refused,
            }
        }

        let (members, waiting) = mpsc::channel(ITEMS_MAX);
        let bytes = member.json.len();
        members.try_send(member).expect("a new channel has room");
        let request = Arc::clone(self).send_batch(waiting, send).boxed().shared();
        let weak = request.downgrade().expect("the request has not begun");
        state.latest = Some(WaitingBatch {
            members,
            bytes,
            request: weak,
            runtime,
        });
        Entry::InBatch(request, route)
    }

    /// Waits for a place, sends the members that have joined until then, and answers each.
    async fn send_batch<F>(
        self: Arc<Self>,
        mut waiting: mpsc::Receiver<Member>,
        send: impl FnOnce(Bytes, ResultReader) -> F,
    ) where
        F: Future<Output = Reply>,
    {
        // The holders of all places may be futures that nobody polls.
        let permit = Deadline::after(HOLD)
            .limit(Arc::clone(&self.places).acquire_owned())
            .await;
        let place = LanePermit(permit.ok().and_then(Result::ok));

        let mut members = Vec::new();
        // From here on, pushes begin the next batch.
        waiting.close();
        while waiting.recv_many(&mut members, ITEMS_MAX).await > 0 {}
        members.retain(|member| !member.caller.is_closed());
        if members.len() < 2 {
            if let Some(lone) = members.pop() {
                // The caller may be gone.
                drop(lone.caller.send(Route::Alone(place)));
            }
            return;
        }

        let body = batch::body(members.iter().map(|member| &*member.json));
        let reader = ResultReader::new(members.into_iter().map(|member| member.caller));
        let note_stall = || {
            if !reader.has_results() {
                self.pause(PAUSE_AFTER_STALL);
            }
        };
        let request = place.hold(send(body, reader.clone()));
        let reply = if_slower(STALL, request, note_stall).await;

        let unanswered = reader.finish(reply.api);
        if !unanswered.is_empty() {
            self.fail(unanswered, reply);
        }
    }

    /// Answers the callers for which the reply to their batch has no result.
    fn fail(&self, callers: Vec<oneshot::Sender<Route>>, Reply { api, answer }: Reply) {
        let verdict = batch::verdict(answer);
        if matches!(verdict, Verdict::Refused | Verdict::Unreadable(_)) {
            self.pause(PAUSE_AFTER_REFUSAL);
        }

        let gathered = |answer| Route::Gathered(Reply { api, answer });
        for caller in callers {
            let route = match &verdict {
                Verdict::Refused | Verdict::RateLimited => Route::Alone(LanePermit::default()),
                Verdict::Failed(answer) => gathered(answer.clone()),
                Verdict::Unreadable(lost) => gathered(Err(lost.clone())),
            };
            drop(caller.send(route));
        }
    }

    fn pause(&self, time: Duration) {
        let mut state = locked(&self.state);
        state.pause = state.pause.max(Some(Deadline::after(time)));
    }
}
