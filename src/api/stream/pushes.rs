//! Pushes of the process behind a session stream, in the order of their frames.
//!
//! Pushes that wait form a batch, whose order the router keeps. The next batch starts when this one
//! has its results, or [`HOLD_MAX`] after it has left for its gateways. Links and outboxes keep the
//! order from there, so a slow receiver holds up nobody, and is not overtaken either. Pushes to the
//! processes behind topics hold the next batch only until they have entered their links.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_deadline::Deadline;
use switchboard_directory::Role;
use switchboard_push::carrier::CarriedStream;
use switchboard_push::{Departure, PushRequest, Target};
use switchboard_runtime::lock::Lock;
use switchboard_wire::http::{Applied, ErrorCode};
use switchboard_wire::peer::Ack;
use tokio::sync::Notify;

use super::Peer;
use super::frames::{self, Head, Incoming};
use crate::Error;
use crate::extract::request;
use crate::middleware::access;
use crate::routes::push::batch::check_target;
use crate::routes::push::body::{PushBody, PushId, StreamPush, Text};
use crate::routes::push::{answers, no_such_connection, send, targets};

/// Most open pushes of one stream.
pub(super) const PUSHES_MAX: usize = 1024;

/// Most bytes of their payloads.
const BYTES_MAX: usize = 64 << 20;

/// Longest time for which a batch that has left holds the next one back. It covers a retry.
const HOLD_MAX: Duration = Duration::from_millis(50);

/// Push with the id of its frame.
type Numbered = (u64, PushRequest);

/// Open pushes of one stream.
pub(super) struct Pushes<'a> {
    peer: &'a Peer,
    stream: &'a CarriedStream,
    /// Name and nonce of the process.
    process: &'a (Arc<str>, Arc<str>),
    state: Lock<State>,
    added: Notify,
}

#[derive(Debug, Default)]
struct State {
    waiting: VecDeque<Numbered>,
    /// Pushes without a response, and the bytes of their payloads.
    open: usize,
    bytes: usize,
}

/// Hold of the newest batch on the pushes after it.
#[derive(Debug)]
enum Hold {
    None,
    UntilDeparture(Arc<Departure>),
    Until(Deadline, Arc<Departure>),
}

impl Hold {
    /// Waits for the next state. The time passes only while it `matters`.
    async fn next(&self, matters: bool) -> Self {
        match self {
            Self::UntilDeparture(departure) => {
                departure.left().map(|()| Self::Until(Deadline::after(HOLD_MAX), Arc::clone(departure))).await
            }
            Self::Until(deadline, departure) if matters => {
                deadline.limit(departure.entered()).map(|_| Self::None).await
            }
            Self::Until(..) | Self::None => pending().await,
        }
    }
}

impl<'a> Pushes<'a> {
    pub(super) fn new(peer: &'a Peer, stream: &'a CarriedStream, process: &'a (Arc<str>, Arc<str>)) -> Self {
        Self { peer, stream, process, state: Lock::default(), added: Notify::new() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.state.lock().open == 0
    }

    /// Queues the push of a frame, or answers it with its error.
    pub(super) fn add(&self, id: u64, head: &Head<'_>, frame: &Incoming) {
        if let Err(refused) = self.request_of(head, frame).and_then(|request| self.queue((id, request))) {
            self.stream.tell(frames::response(&self.peer.api, id, Err(refused)));
        }
    }

    fn request_of(&self, head: &Head<'_>, frame: &Incoming) -> Result<PushRequest, Error> {
        let Peer { api, caller, .. } = self.peer;
        caller.check_role(Role::Push)?;
        access::check_rate(api, caller).map_err(Error::repeatable)?;
        let mut push: StreamPush<'_> = head.body()?;
        if let Some(payload) = &frame.payload {
            push.data_b64 = Some(Text(STANDARD.encode(payload).into()));
        }
        let address = self.address_of(&push, push.elements(&frame.json)?)?;
        let body = PushBody { rate_per_s: push.rate_per_s, ..push.into_body() };
        body.check_size(&api.limits)?;
        Ok(caller.sends(body.request(&frame.json, address, &caller.tenant, &api.limits)?))
    }

    /// Target of a push, and the id that the route of this target would give it.
    fn address_of(&self, push: &StreamPush<'_>, elements: Vec<Bytes>) -> Result<(Target, PushId), Error> {
        let (tenant, key) = (&self.peer.caller.tenant, push.idempotency_key.as_deref().map(str::as_bytes));
        let one_receiver = || {
            Error::bad_request("user, connection, topic, topics, session, sessions_of, all: a push names exactly one")
        };
        let named = |kind: &str, name: Arc<str>, target: fn(Arc<str>) -> Target| {
            PushId::new(key, &[kind, &name]).map(|id| (target(name), id))
        };
        match (&push.user, &push.connection, &push.topic, &push.topics, &push.session, push.all) {
            (None, None, None, None, None, false) if let Some(names) = &push.sessions_of => {
                targets::processes(tenant, (names, push.fallback.as_deref()), elements, Some(self.process.clone()), key)
            }
            _ if push.sessions_of.is_some() => Err(one_receiver()),
            (Some(user), None, None, None, None, false) => named("user", tenant.user(user)?, Target::User),
            (None, Some(text), None, None, None, false) => {
                let id =
                    request::connection(text)?.ok_or_else(|| no_such_connection(text, self.peer.api.backend.view()))?;
                Ok((Target::Connection(id), PushId::new(key, &["connection", text])?))
            }
            (None, None, Some(topic), None, None, false) => named("topic", tenant.topic(topic)?, Target::Topic),
            (None, None, None, Some(names), None, false) => {
                let topics = targets::topics(tenant, ("topics", names))?;
                targets::id_of_list(key, &topics).map(|id| (Target::Topics(topics), id))
            }
            (None, None, None, None, Some(text), false) => {
                let target = Target::Session(request::session("session", text)?);
                Ok((target, PushId::new(key, &[&tenant.stored("session"), text])?))
            }
            (None, None, None, None, None, true) => {
                Ok((tenant.everybody(), PushId::new(key, &[&tenant.stored("all")])?))
            }
            _ => Err(one_receiver()),
        }
    }

    fn queue(&self, push: Numbered) -> Result<(), Error> {
        let state = &mut *self.state.lock();
        if state.open >= PUSHES_MAX || state.bytes > BYTES_MAX {
            let why =
                format!("this stream has {PUSHES_MAX} open pushes, or {BYTES_MAX} bytes of them; wait for responses");
            return Err(Error::new(ErrorCode::RateLimited, why).applied(Applied::No).beyond("open_pushes"));
        }
        (state.open, state.bytes) = (state.open + 1, state.bytes + push.1.message.data.bytes());
        state.waiting.push_back(push);
        self.added.notify_one();
        Ok(())
    }

    /// Carries out the pushes that are added.
    pub(super) async fn run(&self) -> Infallible {
        let (mut running, mut newest, mut hold) = (FuturesUnordered::new(), 0_u64, Hold::None);
        loop {
            if matches!(hold, Hold::None)
                && let Some(batch) = self.take_batch()
            {
                let departure = Arc::new(Departure::default());
                (newest, hold) = (newest + 1, Hold::UntilDeparture(Arc::clone(&departure)));
                running.push(self.carry_out(batch, departure).map(move |()| newest));
            }
            // A timer is needed only if a push waits behind the batch.
            let is_holding = !matches!(hold, Hold::None) && !self.state.lock().waiting.is_empty();
            tokio::select! {
                biased;
                Some(number) = running.next() => if number == newest {
                    hold = Hold::None;
                },
                next = hold.next(is_holding) => hold = next,
                () = self.added.notified(), if !is_holding => {}
            }
        }
    }

    /// Takes the next pushes that the router sends as one unit, without a wait between them.
    fn take_batch(&self) -> Option<Vec<Numbered>> {
        let waiting = &mut self.state.lock().waiting;
        let kind = |(_, push): &Numbered| {
            (push.target.is_many(), push.target.is_for_processes(), push.message.ack == Ack::Client)
        };
        let first = kind(waiting.front()?);
        let count = waiting.iter().take_while(|push| kind(push) == first).count();
        Some(waiting.drain(..count).collect())
    }

    async fn carry_out(&self, batch: Vec<Numbered>, departure: Arc<Departure>) {
        let Peer { api, caller, .. } = self.peer;
        let (mut ids, mut requests) = (Vec::with_capacity(batch.len()), Vec::with_capacity(batch.len()));
        for (id, request) in batch {
            match check_target(api, caller, &request.target).await {
                Ok(()) => {
                    ids.push(id);
                    requests.push(request);
                }
                Err(refused) => self.conclude(id, &request, Err(refused)),
            }
        }
        requests.first_mut().into_iter().for_each(|first| first.departure = Some(Arc::clone(&departure)));
        for ((id, request), result) in ids.into_iter().zip(&requests).zip(send(api, "stream", &requests).await) {
            self.conclude(
                id,
                request,
                result.map(|report| answers::single_body((request, &report))).map_err(Error::from),
            );
        }
    }

    fn conclude(&self, id: u64, request: &PushRequest, response: Result<(StatusCode, Vec<u8>), Error>) {
        let mut state = self.state.lock();
        (state.open, state.bytes) = (state.open - 1, state.bytes - request.message.data.bytes());
        drop(state);
        let frame = match response {
            Ok((status, body)) => frames::response_of(id, status, &body),
            Err(error) => frames::response(&self.peer.api, id, Err(error)),
        };
        match request.target.is_for_processes() && request.message.ack == Ack::None {
            true => self.stream.tell_unhurried(frame),
            false => self.stream.tell(frame),
        }
    }
}
