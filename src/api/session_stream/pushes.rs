//! Pushes of the process behind a session stream, in the order of their frames.
//!
//! They enter a [`Sequence`], which keeps that order without a wait for any result.

use std::convert::Infallible;
use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use slab::Slab;
use switchboard_directory::Role;
use switchboard_push::carrier::CarriedStream;
use switchboard_push::shares::QueueShare;
use switchboard_push::{FinishedPush, PushRequest, RunResults, Sequence, Target};
use switchboard_runtime::clock::boottime_ms;
use switchboard_runtime::lock::Lock;
use switchboard_wire::cutoff::{self, RemoteClock};
use switchboard_wire::http::{Applied, ErrorCode};
use switchboard_wire::peer::Ack;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::Peer;
use super::frames::{self, Head, Incoming};
use crate::Error;
use crate::extract::request;
use crate::middleware::access;
use crate::pusher::cache;
use crate::routes::push::answers::{CompletedPush, outcome_label};
use crate::routes::push::batch::check_target;
use crate::routes::push::body::{PushAddress, PushBody, PushId, StreamPush};
use crate::routes::push::targets::ProcessIdentity;
use crate::routes::push::{answers, no_such_connection, targets};

/// Most open pushes of one stream. A receiver that takes nothing keeps its pushes open until their
/// timeout, so this leaves room for others beside 5,000 such pushes a second.
pub(super) const PUSHES_MAX: usize = 16_384;

/// Most memory that they take, in bytes.
const BYTES_MAX: usize = 64 << 20;

/// Open push, as its response needs it.
#[derive(Debug, Clone, Copy)]
struct OpenPush {
    /// Id of its frame.
    id: u64,
    /// Memory that it takes.
    bytes: usize,
    arrived: Instant,
}

/// Open pushes of one stream.
pub(super) struct Pushes<'a> {
    peer: &'a Peer,
    stream: &'a CarriedStream,
    process: &'a ProcessIdentity,
    state: Lock<State>,
    /// Clock of the process.
    clock: Lock<RemoteClock>,
    sequence: Sequence,
    /// Wakes [`Self::admit`].
    added: Notify,
    /// Wakes [`Self::run`].
    admitted: Notify,
}

#[derive(Debug)]
struct State {
    /// Pushes whose targets are not checked yet, each with its key in `open`.
    unchecked: Vec<(usize, PushRequest)>,
    /// Pushes without a response, and the memory that they take.
    open: Slab<OpenPush>,
    bytes: usize,
    share: QueueShare,
}

impl<'a> Pushes<'a> {
    pub(super) fn new(
        peer: &'a Peer,
        stream: &'a CarriedStream,
        process: &'a ProcessIdentity,
    ) -> Self {
        let share = QueueShare::new(&peer.api.open_pushes, peer.caller.tenant.app());
        let state = State {
            unchecked: Vec::new(),
            open: Slab::new(),
            bytes: 0,
            share,
        };
        Self {
            peer,
            stream,
            process,
            state: Lock::new(state),
            clock: Lock::default(),
            sequence: Sequence::default(),
            added: Notify::new(),
            admitted: Notify::new(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.state.lock().open.is_empty()
    }

    /// Takes a reading of the clock of the process, which has just arrived.
    pub(super) fn observe_clock(&self, clock_ms: u64) {
        self.clock.lock().observe(clock_ms, boottime_ms());
    }

    /// Queues the push of a frame, or answers it with its error.
    pub(super) fn add(&self, id: u64, head: &Head<'_>, frame: &Incoming) {
        if let Err(refused) = self.try_add(id, head, frame) {
            self.stream
                .tell(frames::response(&self.peer.api, id, Err(refused)));
        }
    }

    fn try_add(&self, id: u64, head: &Head<'_>, frame: &Incoming) -> Result<(), Error> {
        let Peer { api, caller, .. } = self.peer;
        caller.check_role(Role::Push)?;
        access::check_rate(api, caller).map_err(Error::repeatable)?;

        // A part of the frame would keep the whole read buffer of the socket.
        let source = Bytes::copy_from_slice(head.body_text().unwrap_or("{}").as_bytes());
        let push: StreamPush<'_> =
            frames::parse_body(str::from_utf8(&source).expect("it is a copy of a text"))?;
        let beside_payload = source.len() - push.data.map_or(0, |data| data.get().len());

        let address = self.address_of(&push, push.elements(&source)?)?;
        let body = PushBody {
            rate_per_s: push.rate_per_s,
            binary: frame.payload.as_deref(),
            ..push.into_body()
        };
        body.check_size(&api.limits)?;
        let mut request =
            caller.with_sender(body.request(&source, address, &caller.tenant, &api.limits)?);

        // The push may have waited in the process, or on its way here.
        if let Some(cutoff_ms) = &mut request.cutoff_ms
            && let Some(began_ms) = head.began.and_then(|ms| self.clock.lock().local(ms))
        {
            *cutoff_ms = cutoff::after(began_ms).min(*cutoff_ms);
        }

        let open_push = OpenPush {
            id,
            bytes: request.bytes() + beside_payload,
            arrived: frame.arrived,
        };
        self.queue(open_push, request)
    }

    /// Target of a push, and the id that the route of this target would give it.
    fn address_of(
        &self,
        push: &StreamPush<'_>,
        elements: Vec<Bytes>,
    ) -> Result<PushAddress, Error> {
        let tenant = &self.peer.caller.tenant;
        let key = push.idempotency_key.as_deref().map(str::as_bytes);
        let fallback = targets::fallback_of(push.fallback.as_deref(), push.sessions_of.as_deref())?;
        let one_receiver = || {
            Error::bad_request(
                "user, connection, topic, topics, session, sessions_of, all: a push names exactly one",
            )
        };

        match (
            &push.user,
            &push.connection,
            &push.topic,
            &push.topics,
            &push.session,
            push.all,
        ) {
            (None, None, None, None, None, false) if let Some(names) = &push.sessions_of => {
                targets::processes(
                    tenant,
                    names,
                    fallback,
                    elements,
                    Some(self.process.clone()),
                    key,
                )
            }
            _ if push.sessions_of.is_some() => Err(one_receiver()),
            (Some(user), None, None, None, None, false) => {
                let user = tenant.user(user)?;
                Ok(PushAddress {
                    id: PushId::new(key, &["user", &user])?,
                    target: Target::User(user),
                })
            }
            (None, Some(text), None, None, None, false) => {
                let id = request::connection(text)?
                    .ok_or_else(|| no_such_connection(text, self.peer.api.backend.view()))?;
                Ok(PushAddress {
                    target: Target::Connection(id),
                    id: PushId::new(key, &["connection", text])?,
                })
            }
            (None, None, Some(topic), None, None, false) => {
                let topic = tenant.topic(topic)?;
                Ok(PushAddress {
                    id: PushId::new(key, &["topic", &topic])?,
                    target: Target::Topic(topic),
                })
            }
            (None, None, None, Some(names), None, false) => {
                let topics = targets::topics(tenant, "topics", names)?;
                Ok(PushAddress {
                    id: targets::id_of_list(key, &topics)?,
                    target: Target::Topics(topics),
                })
            }
            (None, None, None, None, Some(text), false) => Ok(PushAddress {
                target: Target::Session(request::session("session", text)?),
                id: PushId::new(key, &[&tenant.stored("session"), text])?,
            }),
            (None, None, None, None, None, true) => Ok(PushAddress {
                target: tenant.everybody(),
                id: PushId::new(key, &[&tenant.stored("all")])?,
            }),
            _ => Err(one_receiver()),
        }
    }

    fn queue(&self, open_push: OpenPush, request: PushRequest) -> Result<(), Error> {
        let state = &mut *self.state.lock();
        let no_room = |why| {
            Error::new(ErrorCode::RateLimited, why)
                .applied(Applied::No)
                .with_limit("open_pushes")
        };

        if state.open.len() >= PUSHES_MAX || state.bytes > BYTES_MAX {
            let why = format!(
                "this stream has {PUSHES_MAX} open pushes, or {BYTES_MAX} bytes of them; wait for responses"
            );
            return Err(no_room(why));
        }
        if !state.share.try_cover(state.bytes + open_push.bytes) {
            return Err(no_room(String::from(
                "the open pushes of this app fill its share; wait for responses",
            )));
        }

        state.bytes += open_push.bytes;
        let key = state.open.insert(open_push);
        state.unchecked.push((key, request));
        if state.unchecked.len() == 1 {
            self.added.notify_one();
        }
        Ok(())
    }

    /// Checks the targets of the pushes that are added, and passes them on to the sequence. With a
    /// `hold`, that begins only after this time.
    pub(super) async fn admit(&self, hold: Option<Duration>) -> Infallible {
        let Peer { api, caller, .. } = self.peer;
        if let Some(hold) = hold {
            sleep(hold).await;
        }

        loop {
            self.added.notified().await;
            let unchecked = std::mem::take(&mut self.state.lock().unchecked);

            let mut keys = Vec::with_capacity(unchecked.len());
            let mut requests = Vec::with_capacity(unchecked.len());
            for (key, request) in unchecked {
                match check_target(api, caller, &request.target).await {
                    Ok(()) => {
                        keys.push(key);
                        requests.push(request);
                    }
                    Err(refused) => self.respond(key, &request, Err(refused)),
                }
            }

            cache::remember(&*api.backend, &requests).await;
            if self.sequence.add_all(keys.into_iter().zip(requests)) {
                self.admitted.notify_one();
            }
        }
    }

    /// Carries out the pushes of the sequence.
    pub(super) async fn run(&self) -> Infallible {
        let backend = &self.peer.api.backend;
        let conclude = |run: RunResults<'_>| self.conclude(run);
        loop {
            self.admitted.notified().await;
            backend.push_sequence(&self.sequence, &conclude).await;
        }
    }

    fn conclude(&self, run: RunResults<'_>) {
        let took = self.state.lock().open[run[0].tag].arrived.elapsed();
        let outcomes = run.iter().map(|push| outcome_label(&push.result));
        self.peer.api.metrics.pushes("stream", took, outcomes);

        for FinishedPush {
            tag,
            request,
            result,
        } in run
        {
            let response = result.map(|report| {
                answers::single_body(CompletedPush {
                    request,
                    report: &report,
                })
            });
            self.respond(tag, request, response.map_err(Error::from));
        }
    }

    fn respond(
        &self,
        key: usize,
        request: &PushRequest,
        response: Result<(StatusCode, Vec<u8>), Error>,
    ) {
        let OpenPush { id, .. } = self.state.lock().close(key);
        let frame = match response {
            Ok((status, body)) => frames::response_of(id, status, &body),
            Err(error) => frames::response(&self.peer.api, id, Err(error)),
        };

        if request.target.is_for_processes() && request.message.ack == Ack::None {
            self.stream.tell_deferred(frame);
        } else {
            self.stream.tell(frame);
        }
    }
}

impl State {
    /// Removes an open push, and frees its memory.
    fn close(&mut self, key: usize) -> OpenPush {
        let open_push = self.open.remove(key);
        self.bytes -= open_push.bytes;
        self.share.try_cover(self.bytes);
        open_push
    }
}
