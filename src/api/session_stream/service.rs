//! Stream without a session, which carries the lookups and pushes of a service.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, SplitSink, SplitStream};
use futures_util::{FutureExt, StreamExt, poll};
use hyper::upgrade::OnUpgrade;
use switchboard_push::PushRequest;
use switchboard_push::carrier::Frame;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::own_wakes;
use switchboard_wire::http::{Applied, ErrorCode};
use tokio::time::{Instant, sleep};
use tokio_tungstenite::tungstenite::Message;
use tokio_util::sync::CancellationToken;

use super::frames::{self, CloseReason, HEARTBEAT, Head, Incoming, Socket};
use super::lookups::{Lookups, Subject, Users};
use super::open_requests::OpenRequests;
use super::outbox::Outbox;
use super::pushes::{Pushes, Responses};
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::Query;
use crate::extract::validity::Validity;
use crate::middleware::access;
use crate::route::parameter::{self, Parameter};
use crate::{Api, Error, spelling};

/// Bytes of frames from which a read ends, so that the first responses wait for no further ones.
const READ_BYTES_MAX: usize = 64 << 10;

/// Age from which a stream has to move although its process was never ready. A service without
/// another address would otherwise open a stream for each heartbeat.
const MOVE_AGAIN_AFTER: Duration = Duration::from_secs(5);

const MOVE: &[u8] = br#"{"type":"move"}"#;

/// Requests that are being carried out.
type Work<'a> = FuturesUnordered<BoxFuture<'a, ()>>;

/// Requests of one read that have the same query, each with its key among the open ones.
type Group<T> = (Freshness, Vec<(usize, T)>);

/// Groups by their query.
type Groups<T> = BTreeMap<String, Group<T>>;

#[derive(Default)]
struct Gathered {
    lookups: Groups<Users>,
    pushes: Groups<PushRequest>,
}

struct ServiceStream<'a> {
    api: &'a Api,
    open: &'a OpenRequests,
    outbox: &'a Outbox,
    lookups: Lookups<'a>,
    pushes: Pushes<'a>,
    last_request: Lock<Instant>,
    /// Whether the stream refuses requests, and ends when the open ones have their responses.
    is_closing: AtomicBool,
}

/// Serves a stream until its end, or until its key or its app ends.
pub(super) async fn serve(upgraded: OnUpgrade, api: Api, caller: Caller, stop: CancellationToken) {
    // The service may disconnect before the upgrade is complete.
    let Ok(upgraded) = upgraded.await else { return };
    let (mut sink, mut source) = frames::socket(upgraded).await.split();

    let open = OpenRequests::new(&api, &caller.tenant);
    let outbox = Outbox::new(&api, &caller.tenant);
    let stream = ServiceStream {
        api: &api,
        open: &open,
        outbox: &outbox,
        lookups: Lookups {
            api: &api,
            caller: &caller,
            open: &open,
            outbox: &outbox,
        },
        pushes: Pushes::new(&api, &caller, &open, &outbox, None),
        last_request: Lock::new(Instant::now()),
        is_closing: AtomicBool::new(false),
    };

    api.metrics.service_streams.increment(1);
    let validity = Validity::of(&caller);
    let served = validity.limit(&*api.backend, stream.run(&mut sink, &mut source, &stop));
    let end = own_wakes::absorbing(pin!(served)).await;
    api.metrics.service_streams.decrement(1);

    let mut socket = sink.reunite(source).expect("both halves are of one socket");
    frames::close(&mut socket, &end.unwrap_or(CloseReason::Unauthorized)).await;
}

impl ServiceStream<'_> {
    async fn run(
        &self,
        sink: &mut SplitSink<Socket, Message>,
        source: &mut SplitStream<Socket>,
        stop: &CancellationToken,
    ) -> CloseReason {
        let hello = frames::hello(self.api, &self.api.audit.name, Some(false));
        if let Err(end) = frames::write(sink, [Frame::Text(hello)]).await {
            return end;
        }

        let serve = async {
            let mut work = Work::new();
            // The writer comes first, so that a flood of requests can't use up its turns.
            let end = tokio::select! {
                biased;
                end = self.write(sink) => end,
                () = self.send_heartbeats(stop) => unreachable!("only the writer ends a stream"),
                end = self.read(source, &mut work) => end,
            };

            // The sender may have exited, and counts on its last pushes.
            while work.next().await.is_some() {}
            while !self.open.is_empty() {
                self.outbox.take().await;
                self.outbox.mark_written();
            }
            end
        };

        tokio::select! {
            biased;
            never = self.pushes.admit(None) => match never {},
            never = self.pushes.run() => match never {},
            end = serve => end,
        }
    }

    /// Writes the frames of each turn together. Ends a closing stream after its last response.
    async fn write(&self, sink: &mut SplitSink<Socket, Message>) -> CloseReason {
        loop {
            let unwritten = self.outbox.take().await;
            if let Err(end) = frames::write(sink, frames::in_arrays(unwritten)).await {
                return end;
            }
            self.outbox.mark_written();

            let is_closing = self.is_closing.load(Ordering::Relaxed);
            if is_closing && self.open.is_empty() && self.outbox.is_empty() {
                return CloseReason::Retired;
            }
        }
    }

    /// Sends heartbeats and `move`, and begins the close. Never returns.
    async fn send_heartbeats(&self, stop: &CancellationToken) {
        let began = Instant::now();
        let is_ready = || self.api.backend.ready().is_ok();
        let was_ready = is_ready();

        while stop.run_until_cancelled(sleep(HEARTBEAT)).await.is_some() {
            let is_unused = self.last_request.lock().elapsed() >= self.idle_timeout();
            if is_unused && self.open.is_empty() {
                break;
            }

            self.outbox.tell(frames::heartbeat());
            // A balancer sends requests only to ready processes, and can't move those of a stream.
            if (was_ready || began.elapsed() >= MOVE_AGAIN_AFTER) && !is_ready() {
                self.outbox.tell(MOVE.into());
            }
        }

        self.is_closing.store(true, Ordering::Relaxed);
        self.outbox.tell(MOVE.into());
        loop {
            sleep(HEARTBEAT).await;
            self.outbox.tell(frames::heartbeat());
        }
    }

    fn idle_timeout(&self) -> Duration {
        self.api.limits.listener.idle_timeout
    }

    async fn read<'s>(
        &'s self,
        source: &mut SplitStream<Socket>,
        work: &mut Work<'s>,
    ) -> CloseReason {
        loop {
            let next = async {
                self.outbox.room().await;
                frames::next(source).await
            };
            let mut message = tokio::select! {
                biased;
                Some(()) = work.next() => continue,
                message = next => message,
            };
            *self.last_request.lock() = Instant::now();

            // All messages that have arrived together are one read.
            let refusal = self.refusal();
            let mut gathered = Gathered::default();
            let mut bytes = 0;
            let end = loop {
                let taken = message.and_then(|message| {
                    bytes += message.json.len();
                    self.take_message(&message, refusal.as_ref(), &mut gathered, work)
                });
                if taken.is_err() || bytes >= READ_BYTES_MAX {
                    break taken.err();
                }
                match poll!(pin!(frames::next(source))) {
                    Poll::Ready(next) => message = next,
                    Poll::Pending => break None,
                }
            };

            self.start(gathered, work);
            if let Some(end) = end {
                return end;
            }
        }
    }

    /// Response to all requests, while this process carries none out.
    fn refusal(&self) -> Option<Error> {
        if self.is_closing.load(Ordering::Relaxed) {
            let why = "this stream closes; open another one";
            return Some(Error::new(ErrorCode::Unavailable, why).applied(Applied::No));
        }
        access::check_serving(self.api).err()
    }

    fn take_message<'s>(
        &'s self,
        message: &Incoming,
        refusal: Option<&Error>,
        gathered: &mut Gathered,
        work: &mut Work<'s>,
    ) -> Result<(), CloseReason> {
        for head in message.heads()? {
            if let Some(clock_ms) = head.clock {
                self.pushes.observe_clock(clock_ms);
            }

            let id = head.id()?;
            let taken = match (&*head.kind, refusal) {
                (_, Some(refusal)) => Err(refusal.clone()),
                ("lookup", None) => self.take_lookup(id, &head, message, gathered, work),
                ("push", None) => self.take_push(id, &head, message, gathered),
                (kind, None) => Err(Error::bad_request(format!(
                    "type: a stream without a session takes no request {:?}",
                    spelling::start_of(kind)
                ))),
            };
            if let Err(refused) = taken {
                self.outbox
                    .tell(frames::response(self.api, id, Err(refused)));
            }
        }
        Ok(())
    }

    fn take_lookup<'s>(
        &'s self,
        id: u64,
        head: &Head<'_>,
        message: &Incoming,
        gathered: &mut Gathered,
        work: &mut Work<'s>,
    ) -> Result<(), Error> {
        let (fresh, together) = group(&mut gathered.lookups, head, parameter::OF_READS, |query| {
            Freshness::from_query(query, &self.api.limits)
        })?;

        let lookups = &self.lookups;
        match lookups.accept(id, head, message)? {
            (key, Subject::Users(users)) => together.push((key, users)),
            (key, Subject::Connection(id)) => {
                let fresh = fresh.clone();
                work.push(async move { lookups.of_connection(&fresh, key, id).await }.boxed());
            }
            (key, Subject::Topic(topic)) => {
                let fresh = fresh.clone();
                work.push(async move { lookups.of_topic(&fresh, key, topic).await }.boxed());
            }
        }
        Ok(())
    }

    fn take_push(
        &self,
        id: u64,
        head: &Head<'_>,
        message: &Incoming,
        gathered: &mut Gathered,
    ) -> Result<(), Error> {
        if head.independent {
            let (_, together) = group(&mut gathered.pushes, head, parameter::OF_PUSH, |query| {
                Freshness::of_push(query, &self.api.limits)
            })?;
            let (key, mut request) = self.pushes.accept(id, head, message)?;
            request.trace = head.trace().map(Arc::new);
            together.push((key, request));
        } else if head.query.is_some() {
            return Err(Error::bad_request(
                "query: only an independent push has one",
            ));
        } else {
            self.pushes.add(id, head, message);
        }
        Ok(())
    }

    fn start<'s>(&'s self, gathered: Gathered, work: &mut Work<'s>) {
        for (fresh, lookups) in gathered.lookups.into_values() {
            if !lookups.is_empty() {
                work.push(async move { self.lookups.of_users(&fresh, lookups).await }.boxed());
            }
        }
        for (fresh, pushes) in gathered.pushes.into_values() {
            work.push(async move { self.pushes.send_independent(&fresh, pushes).await }.boxed());
        }
    }
}

/// Group for the query of a frame, which may have these parameters.
fn group<'g, T>(
    groups: &'g mut Groups<T>,
    head: &Head<'_>,
    parameters: &[Parameter],
    freshness_of: impl FnOnce(&Query) -> Result<Freshness, Error>,
) -> Result<&'g mut Group<T>, Error> {
    let text = head.query.as_deref().unwrap_or_default();
    if !groups.contains_key(text) {
        let query = Query::parse(text);
        let is_known = |name: &str| parameters.iter().any(|known| known.name == name);
        if let Some((name, _)) = query.pairs().find(|(name, _)| !is_known(name)) {
            let known = Vec::from_iter(parameters.iter().map(|known| known.name));
            let why = spelling::unknown("parameter", name, &known);
            return Err(Error::bad_request(format!("query: {why}")));
        }
        groups.insert(text.to_owned(), (freshness_of(&query)?, Vec::new()));
    }
    Ok(groups.get_mut(text).expect("the group exists by now"))
}
