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
use switchboard_push::shares::QueueShare;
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

/// Most memory that they take, in bytes.
const BYTES_MAX: usize = 64 << 20;

/// Longest time for which a batch that has left holds the next one back. It covers a retry.
const HOLD_MAX: Duration = Duration::from_millis(50);

/// Open push, as its response needs it.
#[derive(Debug, Clone, Copy)]
struct Ticket {
    /// Id of its frame.
    id: u64,
    /// Memory that it takes.
    bytes: usize,
}

type Numbered = (Ticket, PushRequest);

/// Open pushes of one stream.
pub(super) struct Pushes<'a> {
    peer: &'a Peer,
    stream: &'a CarriedStream,
    /// Name and nonce of the process.
    process: &'a (Arc<str>, Arc<str>),
    state: Lock<State>,
    added: Notify,
}

#[derive(Debug)]
struct State {
    waiting: VecDeque<Numbered>,
    /// Pushes without a response, and the memory that they take.
    open: usize,
    bytes: usize,
    share: QueueShare,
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
                departure
                    .left()
                    .map(|()| Self::Until(Deadline::after(HOLD_MAX), Arc::clone(departure)))
                    .await
            }
            Self::Until(deadline, departure) if matters => {
                deadline
                    .limit(departure.entered())
                    .map(|_| Self::None)
                    .await
            }
            Self::Until(..) | Self::None => pending().await,
        }
    }
}

impl<'a> Pushes<'a> {
    pub(super) fn new(
        peer: &'a Peer,
        stream: &'a CarriedStream,
        process: &'a (Arc<str>, Arc<str>),
    ) -> Self {
        let share = QueueShare::new(&peer.api.open_pushes, peer.caller.tenant.app());
        let state = State {
            waiting: VecDeque::new(),
            open: 0,
            bytes: 0,
            share,
        };
        Self {
            peer,
            stream,
            process,
            state: Lock::new(state),
            added: Notify::new(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.state.lock().open == 0
    }

    /// Queues the push of a frame, or answers it with its error.
    pub(super) fn add(&self, id: u64, head: &Head<'_>, frame: &Incoming) {
        if let Err(refused) = self
            .push_of(id, head, frame)
            .and_then(|push| self.queue(push))
        {
            self.stream
                .tell(frames::response(&self.peer.api, id, Err(refused)));
        }
    }

    fn push_of(&self, id: u64, head: &Head<'_>, frame: &Incoming) -> Result<Numbered, Error> {
        let Peer { api, caller, .. } = self.peer;
        caller.check_role(Role::Push)?;
        access::check_rate(api, caller).map_err(Error::repeatable)?;

        // A part of the frame would keep the whole read buffer of the socket.
        let source = Bytes::copy_from_slice(head.body_text().unwrap_or("{}").as_bytes());
        let mut push: StreamPush<'_> =
            frames::parse_body(str::from_utf8(&source).expect("it is a copy of a text"))?;
        let beside_payload = source.len() - push.data.map_or(0, |data| data.get().len());
        if let Some(payload) = &frame.payload {
            push.data_b64 = Some(Text(STANDARD.encode(payload).into()));
        }

        let address = self.address_of(&push, push.elements(&source)?)?;
        let body = PushBody {
            rate_per_s: push.rate_per_s,
            ..push.into_body()
        };
        body.check_size(&api.limits)?;
        let request = caller.sends(body.request(&source, address, &caller.tenant, &api.limits)?);
        Ok((
            Ticket {
                id,
                bytes: request.bytes() + beside_payload,
            },
            request,
        ))
    }

    /// Target of a push, and the id that the route of this target would give it.
    fn address_of(
        &self,
        push: &StreamPush<'_>,
        elements: Vec<Bytes>,
    ) -> Result<(Target, PushId), Error> {
        let (tenant, key) = (
            &self.peer.caller.tenant,
            push.idempotency_key.as_deref().map(str::as_bytes),
        );
        let one_receiver = || {
            Error::bad_request(
                "user, connection, topic, topics, session, sessions_of, all: a push names exactly one",
            )
        };
        let named = |kind: &str, name: Arc<str>, target: fn(Arc<str>) -> Target| {
            PushId::new(key, &[kind, &name]).map(|id| (target(name), id))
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
                    (names, push.fallback.as_deref()),
                    elements,
                    Some(self.process.clone()),
                    key,
                )
            }
            _ if push.sessions_of.is_some() => Err(one_receiver()),
            (Some(user), None, None, None, None, false) => {
                named("user", tenant.user(user)?, Target::User)
            }
            (None, Some(text), None, None, None, false) => {
                let id = request::connection(text)?
                    .ok_or_else(|| no_such_connection(text, self.peer.api.backend.view()))?;
                Ok((
                    Target::Connection(id),
                    PushId::new(key, &["connection", text])?,
                ))
            }
            (None, None, Some(topic), None, None, false) => {
                named("topic", tenant.topic(topic)?, Target::Topic)
            }
            (None, None, None, Some(names), None, false) => {
                let topics = targets::topics(tenant, ("topics", names))?;
                targets::id_of_list(key, &topics).map(|id| (Target::Topics(topics), id))
            }
            (None, None, None, None, Some(text), false) => {
                let target = Target::Session(request::session("session", text)?);
                Ok((
                    target,
                    PushId::new(key, &[&tenant.stored("session"), text])?,
                ))
            }
            (None, None, None, None, None, true) => Ok((
                tenant.everybody(),
                PushId::new(key, &[&tenant.stored("all")])?,
            )),
            _ => Err(one_receiver()),
        }
    }

    fn queue(&self, push: Numbered) -> Result<(), Error> {
        let state = &mut *self.state.lock();
        let no_room = |why| {
            Error::new(ErrorCode::RateLimited, why)
                .applied(Applied::No)
                .beyond("open_pushes")
        };
        if state.open >= PUSHES_MAX || state.bytes > BYTES_MAX {
            let why = format!(
                "this stream has {PUSHES_MAX} open pushes, or {BYTES_MAX} bytes of them; wait for responses"
            );
            return Err(no_room(why));
        }
        if !state.share.try_cover(state.bytes + push.0.bytes) {
            return Err(no_room(String::from(
                "the open pushes of this app fill its share; wait for responses",
            )));
        }

        state.open += 1;
        state.bytes += push.0.bytes;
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
            (
                push.target.is_many(),
                push.target.is_for_processes(),
                push.message.ack == Ack::Client,
            )
        };
        let first = kind(waiting.front()?);
        let count = waiting
            .iter()
            .take_while(|push| kind(push) == first)
            .count();
        Some(waiting.drain(..count).collect())
    }

    async fn carry_out(&self, batch: Vec<Numbered>, departure: Arc<Departure>) {
        let Peer { api, caller, .. } = self.peer;
        let mut tickets = Vec::with_capacity(batch.len());
        let mut requests = Vec::with_capacity(batch.len());
        for (ticket, request) in batch {
            match check_target(api, caller, &request.target).await {
                Ok(()) => {
                    tickets.push(ticket);
                    requests.push(request);
                }
                Err(refused) => self.conclude(ticket, &request, Err(refused)),
            }
        }
        if let Some(first) = requests.first_mut() {
            first.departure = Some(departure);
        }

        let results = send(api, "stream", &requests).await;
        for ((ticket, request), result) in tickets.into_iter().zip(&requests).zip(results) {
            let response = result.map(|report| answers::single_body((request, &report)));
            self.conclude(ticket, request, response.map_err(Error::from));
        }
    }

    fn conclude(
        &self,
        Ticket { id, bytes }: Ticket,
        request: &PushRequest,
        response: Result<(StatusCode, Vec<u8>), Error>,
    ) {
        let mut state = self.state.lock();
        let left = state.bytes - bytes;
        state.open -= 1;
        state.bytes = left;
        state.share.try_cover(left);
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
