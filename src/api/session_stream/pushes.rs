//! Pushes of the process behind a stream.
//!
//! They enter a [`Sequence`], which keeps the order of their frames without a wait for any result.
//! Independent pushes have sequences of their own.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use switchboard_directory::Role;
use switchboard_push::carrier::CarriedStream;
use switchboard_push::view::View;
use switchboard_push::{FinishedPush, PushRequest, RunResults, Sequence, Target};
use switchboard_runtime::clock::boottime_ms;
use switchboard_runtime::lock::Lock;
use switchboard_wire::cutoff::{self, RemoteClock};
use switchboard_wire::peer::Ack;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::frames::{self, Head, Incoming};
use super::open_requests::{OpenRequest, OpenRequests};
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request;
use crate::middleware::access;
use crate::pusher::cache;
use crate::routes::push::answers::{CompletedPush, outcome_label};
use crate::routes::push::batch::check_target;
use crate::routes::push::body::{PushAddress, PushBody, PushId, StreamPush};
use crate::routes::push::targets::ProcessIdentity;
use crate::routes::push::{answers, no_such_connection, send, targets};
use crate::{Api, Error};

/// Value of the label `route` in the metrics of these pushes.
const ROUTE: &str = "stream";

/// Queue for the responses of a stream.
pub(super) trait Responses: Sync {
    fn tell(&self, frame: Vec<u8>);

    /// Like [`Self::tell`], for a frame that may wait for later ones.
    fn tell_deferred(&self, frame: Vec<u8>);
}

impl Responses for CarriedStream {
    fn tell(&self, frame: Vec<u8>) {
        Self::tell(self, frame);
    }

    fn tell_deferred(&self, frame: Vec<u8>) {
        Self::tell_deferred(self, frame);
    }
}

/// Pushes, each with its key among the open requests.
type OpenPushes = Vec<(usize, PushRequest)>;

/// Kind of the independent pushes that share a sequence. A stored push or a longer wait would delay
/// the others, and a broadcast would rule out their second attempts.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Lane {
    is_stored: bool,
    is_broadcast: bool,
    awaits_write: bool,
    timeout_ms: u32,
}

impl Lane {
    /// `None` for a push that goes alone. Neighbours with the same target have their results
    /// together, and share one trace.
    fn of(request: &PushRequest, view: &dyn View) -> Option<Self> {
        let message = &request.message;
        let may_share = message.ack != Ack::Client && request.trace.is_none();
        may_share.then(|| Self {
            is_stored: request.needs_store(view),
            is_broadcast: request.target.is_broadcast(),
            awaits_write: message.ack == Ack::Written,
            timeout_ms: message.timeout_ms,
        })
    }
}

/// Open pushes of one stream.
pub(super) struct Pushes<'a> {
    api: &'a Api,
    caller: &'a Caller,
    open: &'a OpenRequests,
    responses: &'a dyn Responses,
    /// Process with the session of the stream, if it has one.
    process: Option<&'a ProcessIdentity>,
    /// Ordered pushes whose targets are not checked yet.
    unchecked: Lock<OpenPushes>,
    /// Clock of the process.
    clock: Lock<RemoteClock>,
    sequence: Sequence,
    /// Wakes [`Self::admit`].
    added: Notify,
    /// Wakes [`Self::run`].
    admitted: Notify,
}

impl<'a> Pushes<'a> {
    pub(super) fn new(
        api: &'a Api,
        caller: &'a Caller,
        open: &'a OpenRequests,
        responses: &'a dyn Responses,
        process: Option<&'a ProcessIdentity>,
    ) -> Self {
        Self {
            api,
            caller,
            open,
            responses,
            process,
            unchecked: Lock::default(),
            clock: Lock::default(),
            sequence: Sequence::default(),
            added: Notify::new(),
            admitted: Notify::new(),
        }
    }

    /// Takes a reading of the clock of the process, which has just arrived.
    pub(super) fn observe_clock(&self, clock_ms: u64) {
        self.clock.lock().observe(clock_ms, boottime_ms());
    }

    /// Queues the push of a frame, or answers it with its error.
    pub(super) fn add(&self, id: u64, head: &Head<'_>, frame: &Incoming) {
        match self.accept(id, head, frame) {
            Ok(push) => {
                let unchecked = &mut *self.unchecked.lock();
                unchecked.push(push);
                if unchecked.len() == 1 {
                    self.added.notify_one();
                }
            }
            Err(refused) => {
                let response = frames::response(self.api, id, Err(refused));
                self.responses.tell(response);
            }
        }
    }

    /// Checks the push of a frame, and opens it. Returns its key and its request.
    pub(super) fn accept(
        &self,
        id: u64,
        head: &Head<'_>,
        frame: &Incoming,
    ) -> Result<(usize, PushRequest), Error> {
        let Self { api, caller, .. } = *self;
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

        let key = self.open.open(OpenRequest {
            id,
            bytes: request.bytes() + beside_payload,
            arrived: frame.arrived,
        })?;
        Ok((key, request))
    }

    /// Target of a push, and the id that the route of this target would give it.
    fn address_of(
        &self,
        push: &StreamPush<'_>,
        elements: Vec<Bytes>,
    ) -> Result<PushAddress, Error> {
        let tenant = &self.caller.tenant;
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
                    self.process.cloned(),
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
                    .ok_or_else(|| no_such_connection(text, self.api.backend.view()))?;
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

    /// Checks the targets of the pushes that are added, and passes them on to the sequence. With a
    /// `hold`, that begins only after this time.
    pub(super) async fn admit(&self, hold: Option<Duration>) -> Infallible {
        let Self { api, caller, .. } = *self;
        if let Some(hold) = hold {
            sleep(hold).await;
        }

        loop {
            self.added.notified().await;
            let unchecked = std::mem::take(&mut *self.unchecked.lock());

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
        let backend = &self.api.backend;
        let conclude = |run: RunResults<'_>| self.conclude(run);
        loop {
            self.admitted.notified().await;
            backend.push_sequence(&self.sequence, &conclude).await;
        }
    }

    /// Carries out pushes that have no order, so that none waits for another one.
    pub(super) async fn send_independent(&self, fresh: &Freshness, pushes: OpenPushes) {
        let view = self.api.backend.view();
        let (keys, mut requests): (Vec<_>, Vec<_>) = pushes.into_iter().unzip();
        let prepared = fresh.prepare(view, &mut requests).await;

        let mut lanes: BTreeMap<Lane, OpenPushes> = BTreeMap::new();
        let mut alone = Vec::new();
        for (key, request) in keys.into_iter().zip(requests) {
            // Only the check of a connection or a session may have to ask another process.
            let check = check_target(self.api, self.caller, &request.target).now_or_never();
            match (check, &prepared, Lane::of(&request, view)) {
                (Some(Err(refused)), ..) => self.respond(key, &request, Err(refused)),
                (_, Err(stale), _) => self.respond(key, &request, Err(stale.clone())),
                (Some(Ok(())), Ok(()), Some(lane)) => {
                    lanes.entry(lane).or_default().push((key, request));
                }
                (_, Ok(()), _) => alone.push(Box::pin(self.check_and_send(key, request))),
            }
        }

        let together = lanes.into_values().map(|lane| self.send_together(lane));
        tokio::join!(join_all(together), join_all(alone));
    }

    async fn check_and_send(&self, key: usize, request: PushRequest) {
        match check_target(self.api, self.caller, &request.target).await {
            Ok(()) => self.send_together(vec![(key, request)]).await,
            Err(refused) => self.respond(key, &request, Err(refused)),
        }
    }

    async fn send_together(&self, pushes: OpenPushes) {
        let (keys, requests): (Vec<_>, Vec<_>) = pushes.into_iter().unzip();
        if let ([key], [request]) = (&*keys, &*requests) {
            let results = send(self.api, ROUTE, &requests).await;
            let pushed = CompletedPush::of(request, &results[0]);
            return self.respond(*key, request, pushed.map(answers::single_body));
        }

        let backend = &self.api.backend;
        cache::remember(&**backend, &requests).await;
        let sequence = Sequence::default();
        sequence.add_all(keys.into_iter().zip(requests));

        let conclude = |run: RunResults<'_>| self.conclude(run);
        backend.push_sequence(&sequence, &conclude).await;
    }

    fn conclude(&self, run: RunResults<'_>) {
        let took = self.open.get(run[0].tag).arrived.elapsed();
        let outcomes = run.iter().map(|push| outcome_label(&push.result));
        self.api.metrics.pushes(ROUTE, took, outcomes);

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
        let OpenRequest { id, .. } = self.open.close(key);
        let frame = match response {
            Ok((status, body)) => frames::response_of(id, status, &body),
            Err(error) => frames::response(self.api, id, Err(error)),
        };

        if request.target.is_for_processes() && request.message.ack == Ack::None {
            self.responses.tell_deferred(frame);
        } else {
            self.responses.tell(frame);
        }
    }
}
