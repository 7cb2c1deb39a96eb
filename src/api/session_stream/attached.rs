//! Session stream with an attached session: the requests and results of its process, and its
//! heartbeats.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, SplitSink, SplitStream};
use futures_util::{FutureExt, StreamExt};
use switchboard_deadline::Deadline;
use switchboard_directory::{AttachmentId, Revision};
use switchboard_push::carrier::{CarriedStream, StreamRegistration, TICK};
use switchboard_runtime::clock::millis;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::own_wakes;
use switchboard_wire::http::{Applied, EndSessionBody, ErrorCode};
use switchboard_wire::session_stream::SyncRequest;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tokio_tungstenite::tungstenite::Message;

use super::Peer;
use super::ending::{AttachmentState, EndRequest, EndedStream, attachment_state};
use super::frames::{self, CLOSE_WITHIN, CloseReason, HEARTBEAT, Head, Incoming, Socket};
use super::open_requests::OpenRequests;
use super::pushes::Pushes;
use super::rooms::Rooms;
use crate::Error;
use crate::extract::body_budget;
use crate::extract::validity::Validity;
use crate::routes::op_body::OpBody;
use crate::routes::push::targets::ProcessIdentity;
use crate::routes::rule_selection::RuleSelection;
use crate::routes::{sessions, sync};

/// Most open requests beside pushes. A process sends one after the other, but may give one up.
const REQUESTS_MAX: usize = 16;

/// Size up to which a `sync` needs no budget, so that other requests cost no session its lease.
const SYNC_FREE_BYTES: usize = 256 << 10;

type SyncBody = SyncRequest<Vec<OpBody>>;

/// Options of one session stream.
#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    /// Whether the process takes arrays of frames.
    pub(super) arrays: bool,
    /// Time from the loss of the stream to the end of its session, unless the process attaches
    /// again. `None` leaves the end to the lease.
    pub(super) reattach_within: Option<Duration>,
    /// Time for which the pushes of the process wait at first.
    pub(super) hold: Option<Duration>,
}

/// Stream whose session is attached.
pub(super) struct AttachedStream<'a> {
    peer: &'a Peer,
    place: StreamRegistration,
    process: ProcessIdentity,
    /// Revision of the attachment.
    revision: Revision,
    options: Options,
    requests: Semaphore,
    /// Whether the process has used the stream. A process that gives an `attach` up closes its
    /// stream, which then says nothing about its life.
    is_confirmed: AtomicBool,
    end_request: Lock<EndRequest>,
}

impl<'a> AttachedStream<'a> {
    pub(super) fn new(
        peer: &'a Peer,
        place: StreamRegistration,
        process: ProcessIdentity,
        revision: Revision,
        options: Options,
    ) -> Self {
        let requests = Semaphore::new(REQUESTS_MAX);
        Self {
            peer,
            place,
            process,
            revision,
            options,
            requests,
            is_confirmed: false.into(),
            end_request: Lock::default(),
        }
    }

    pub(super) fn stream(&self) -> &CarriedStream {
        &self.place.stream
    }

    /// Serves the stream, and ends the session if its process is gone. The process may need
    /// `permit` to attach again, so it is released with the socket.
    pub(super) async fn serve(self, socket: Socket, permit: impl Send) {
        let peer = self.peer;
        let id @ AttachmentId { epoch, number } = self.stream().id;
        let reattach_ms = self.options.reattach_within.map(millis);
        tracing::info!(
            gateway = %self.process.gateway,
            application = peer.origin.application.as_deref(),
            host = peer.origin.host.as_deref(),
            key = peer.origin.key.as_deref(),
            epoch,
            attachment = number,
            reattach_ms,
            "a session is attached to this gateway"
        );

        let (mut sink, mut source) = socket.split();
        peer.api.metrics.session_streams.increment(1);
        let end = own_wakes::absorbing(pin!(self.run(&mut sink, &mut source))).await;
        peer.api.metrics.session_streams.decrement(1);

        let last = self.stream().take_unwritten();
        let is_confirmed = self.is_confirmed.load(Ordering::Relaxed);
        let ended = EndedStream {
            peer,
            id,
            name: Arc::clone(&self.process.gateway),
            revision: self.revision,
            reason: &end,
            request: *self.end_request.lock(),
            reattach_within: self.options.reattach_within.filter(|_| is_confirmed),
        };
        self.place.set_end(ended.kind());
        drop(self);

        let mut socket = sink.reunite(source).expect("both halves are of one socket");
        let closing = async {
            if !matches!(end, CloseReason::Lost | CloseReason::Unauthorized) {
                // The socket closes whether or not the process takes the last frames.
                let _ = Deadline::after(CLOSE_WITHIN)
                    .limit(frames::write(&mut socket, last))
                    .await;
            }
            frames::close(&mut socket, &end).await;
            drop(socket);
            drop(permit);
        };
        tokio::join!(ended.log(), closing, ended.end_session());
    }

    async fn run(
        &self,
        sink: &mut SplitSink<Socket, Message>,
        source: &mut SplitStream<Socket>,
    ) -> CloseReason {
        let Peer {
            api, caller, stop, ..
        } = self.peer;
        let open = OpenRequests::new(api, &caller.tenant);
        let pushes = Pushes::new(api, caller, &open, self.stream(), Some(&self.process));
        let rooms = Rooms::new(api, &caller.tenant, &self.place.stream);

        // A `select!` would poll all parts for each frame.
        let mut parts = FuturesUnordered::from_iter([
            self.read(source, &pushes, &rooms).boxed(),
            self.write(sink).map(|never| match never {}).boxed(),
            self.send_heartbeats(&open).boxed(),
            self.tick().map(|never| match never {}).boxed(),
            pushes
                .admit(self.options.hold)
                .map(|never| match never {})
                .boxed(),
            pushes.run().map(|never| match never {}).boxed(),
            rooms.read_lists().map(|never| match never {}).boxed(),
            stop.cancelled().map(|()| CloseReason::Stopping).boxed(),
        ]);

        let ended = Validity::of(caller)
            .limit(&*api.backend, parts.next())
            .await;
        ended.map_or(CloseReason::Unauthorized, |end| {
            end.expect("the list has parts")
        })
    }

    async fn read(
        &self,
        source: &mut SplitStream<Socket>,
        pushes: &Pushes<'_>,
        rooms: &Rooms<'_>,
    ) -> CloseReason {
        let mut requests = FuturesUnordered::new();
        loop {
            let message = tokio::select! {
                Some(()) = requests.next() => continue,
                message = frames::next(source) => message,
            };

            let taken = message.and_then(|message| {
                self.is_confirmed.store(true, Ordering::Relaxed);
                for head in message.heads()? {
                    if let Some(request) = self.handle_frame(&head, &message, pushes, rooms)? {
                        requests.push(request);
                    }
                }
                Ok(())
            });
            if let Err(end) = taken {
                return end;
            }
        }
    }

    /// Handles a frame, and returns the rest of the work for a request.
    fn handle_frame(
        &self,
        head: &Head<'_>,
        frame: &Incoming,
        pushes: &Pushes<'_>,
        rooms: &Rooms<'_>,
    ) -> Result<Option<BoxFuture<'_, ()>>, CloseReason> {
        if let Some(clock_ms) = head.clock {
            pushes.observe_clock(clock_ms);
        }

        match &*head.kind {
            "result" => {
                let body = head
                    .body_text()
                    .map(|text| frame.json.slice_ref(text.as_bytes()));
                self.stream()
                    .settle(head.re()?, Some(body.unwrap_or_default()));
            }
            "ack" => self.stream().acknowledge(head.seq()?),
            "unwatch" => rooms.unwatch(head.watch()?),
            // The frames above get no response, so only the others could grow the queue.
            _ if self.stream().is_overrun() => {
                return Err(CloseReason::Violation(
                    "the process reads no responses".into(),
                ));
            }
            "push" => pushes.add(head.id()?, head, frame),
            "sync" => {
                let id = head.id()?;
                let response = self.sync(head.body(), frame.json.len());
                return Ok(Some(self.respond(id, response)));
            }
            "watch" => {
                let id = head.id()?;
                let begun = head.body().and_then(|request| rooms.watch(&request));
                self.send_response(id, begun.map(|()| StatusCode::NO_CONTENT.into_response()));
            }
            "end" => return Ok(Some(self.respond(head.id()?, self.end(head.body())))),
            kind => {
                if let Ok(id) = head.id() {
                    let why = format!("type: an attached stream takes no request {kind:?}");
                    self.send_response(id, Err(Error::bad_request(why)));
                }
            }
        }
        Ok(None)
    }

    fn respond<'s>(
        &'s self,
        id: u64,
        response: impl Future<Output = Result<Response, Error>> + Send + 's,
    ) -> BoxFuture<'s, ()> {
        let Ok(permit) = self.requests.try_acquire() else {
            let why = "too many requests are open on this stream; send one `sync` after the other";
            let refused = Error::new(ErrorCode::RateLimited, why).applied(Applied::No);
            self.send_response(id, Err(refused));
            return Box::pin(std::future::ready(()));
        };

        Box::pin(response.map(move |response| {
            self.send_response(id, response);
            drop(permit);
        }))
    }

    fn send_response(&self, id: u64, response: Result<Response, Error>) {
        self.stream()
            .tell(frames::response(&self.peer.api, id, response));
    }

    async fn sync(&self, body: Result<SyncBody, Error>, bytes: usize) -> Result<Response, Error> {
        let SyncBody {
            ops,
            seq,
            pending,
            member_rules,
        } = body?;
        let Peer { api, caller, .. } = self.peer;

        // The operations exist twice: as values, and encoded for the leader.
        let _room = if bytes > SYNC_FREE_BYTES {
            Some(body_budget::take_for_lists(api, &caller.tenant, 2 * bytes)?)
        } else {
            None
        };

        let ops = sync::parse(api, ops, &pending)?.in_app(&caller.tenant);
        if attachment_state(self.peer, self.stream().id, self.revision) == AttachmentState::Replaced
        {
            let why = "the session has a later attachment";
            return Err(Error::new(ErrorCode::Fenced, why).applied(Applied::No));
        }

        let over = || {
            Error::new(
                ErrorCode::Gone,
                "the session is over: stop serving, and attach on a new stream",
            )
        };
        let rules = RuleSelection {
            app: caller.tenant.app(),
            with_patterns: member_rules,
        };
        sync::renew_and_apply(api, self.stream().id.epoch, ops, seq, &pending, rules)
            .await?
            .ok_or_else(over)
    }

    /// Notes the request at once, because the close of the socket may be the next thing read.
    fn end(&self, body: Result<EndSessionBody, Error>) -> BoxFuture<'_, Result<Response, Error>> {
        let fenced = body.map(|body| body.fenced);
        if let Ok(fenced) = fenced {
            *self.end_request.lock() = EndRequest::Open { fenced };
        }

        Box::pin(async move {
            let epoch = self.stream().id.epoch;
            let response = sessions::end_session(&self.peer.api, epoch, fenced?).await?;
            *self.end_request.lock() = EndRequest::Done;
            Ok(response)
        })
    }

    /// Leaves the end of a broken socket to the reader, because an `end` may still be unread.
    async fn write(&self, sink: &mut SplitSink<Socket, Message>) -> Infallible {
        loop {
            self.stream().queued().await;
            let unwritten = self.stream().take_unwritten();
            let written = if self.options.arrays {
                frames::write(sink, frames::in_arrays(unwritten)).await
            } else {
                frames::write(sink, unwritten).await
            };
            if written.is_err() {
                return std::future::pending().await;
            }
        }
    }

    async fn tick(&self) -> Infallible {
        loop {
            self.stream().busy().await;
            sleep(TICK).await;
            if self.stream().tick() {
                let gateway = &self.process.gateway;
                let epoch = self.stream().id.epoch;
                tracing::warn!(
                    %gateway,
                    application = self.peer.origin.application.as_deref(),
                    epoch,
                    "the process of a session stream is stalled; pushes to it fail"
                );
            }
        }
    }

    /// Sends heartbeats and `move`, until the stream is neither current nor in use.
    async fn send_heartbeats(&self, open: &OpenRequests) -> CloseReason {
        let mut draining = self.peer.carrier.is_draining.clone();
        let mut was_draining = false;
        loop {
            let is_draining = *draining.borrow_and_update();
            if is_draining != was_draining {
                self.place.set_draining(is_draining);
            }
            was_draining = is_draining;
            self.peer.carrier.spread(self.peer.api.backend.view());

            if attachment_state(self.peer, self.stream().id, self.revision)
                != AttachmentState::Current
                && open.is_empty()
                && self.requests.available_permits() == REQUESTS_MAX
                && self.stream().close_if_idle()
            {
                return CloseReason::Detached;
            }

            tokio::select! {
                // A gateway that stops waits for its streams.
                () = sleep(if is_draining { TICK } else { HEARTBEAT }) => {
                    self.stream().tell(frames::heartbeat());
                }
                Ok(()) = draining.changed() => {}
            }
        }
    }
}
