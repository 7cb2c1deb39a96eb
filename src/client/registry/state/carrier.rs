//! Exchange with the carriers: attachments, renewals, and the dispatch of their frames.

use std::net::SocketAddr;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use serde_json::value::RawValue;
use switchboard_wire::http::EndSessionBody;
use switchboard_wire::session_stream::{
    Attach, CarrierFrame, CarrierFrameType, Delivery, Failure, Hello, ProcessFrame, Renewal,
};
use tokio::sync::oneshot;
use tokio_tungstenite::tungstenite::Message;

#[cfg(feature = "simulation")]
use super::probe::Step;
use super::session::RETRY_AFTER;
use super::stream::Stream;
use super::{FrameId, Moment, State, StreamId, clock_ms};
use crate::registry::Closed;
use crate::registry::failure::AttemptFailure;
use crate::registry::message::FrameExtras;

/// Close codes of a carrier with which the session is over.
const SESSION_OVER: [u16; 2] = [KEY_ENDED, 4410];

/// Close code of a stream whose key was revoked or has expired.
const KEY_ENDED: u16 = 4401;

/// Close codes that another carrier does not mend.
const LOGGED_CLOSE_CODES: [u16; 3] = [1008, 1009, 4401];

/// Codes with which a gateway refuses the key or the app of a process.
const KEY_REFUSALS: [&str; 3] = ["unauthorized", "forbidden", "not_found"];

/// Description of the process in each `attach`.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) name: String,
    pub(crate) nonce: String,
    pub(crate) url: Option<String>,
    pub(crate) lease: Duration,
    pub(crate) reattach: Option<Duration>,
}

/// State of the one `sync` on the current stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SyncState {
    /// There has been no stream yet.
    #[default]
    Idle,
    /// Since this time the request waits for the writer, and gathers further changes.
    Due(Moment),
    Waiting(Moment),
    /// Like waiting, but a change does not end the pause.
    Retrying(Moment),
    Sent {
        id: u64,
        at: Moment,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    Attach,
    End,
}

/// Open `attach` or `end`.
#[derive(Debug)]
pub(super) struct Request {
    stream: StreamId,
    id: u64,
    sent_at: Moment,
    kind: RequestKind,
    caller: oneshot::Sender<Result<(), AttemptFailure>>,
}

/// Outcome of a request, which is dropped if its stream closes first.
pub(crate) type Response = oneshot::Receiver<Result<(), AttemptFailure>>;

/// Progress of the attachments of a process.
#[derive(Debug, Default)]
pub(crate) struct Attachments {
    /// Rounds over the addresses since the last successful `sync`.
    pub(crate) rounds: u32,
    pub(super) reconnects: u64,
    pub(super) sync: SyncState,
    /// Whether the latest `sync` on the current stream has failed or is late.
    is_sync_failing: bool,
    is_stopped: bool,
    number: u64,
    request: Option<Request>,
}

impl State {
    pub(crate) fn needs_carrier(&self) -> bool {
        let is_sound = |stream: &Stream| !stream.is_leaving && !stream.is_silent;
        let has_carrier = self.link.current().is_some_and(is_sound);
        !self.attachments.is_stopped && (!has_carrier || self.attachments.is_sync_failing)
    }

    /// Whether a pause endangers the session. A drained carrier serves it for any time.
    pub(crate) fn is_urgent(&self) -> bool {
        let is_leaving = |stream: &Stream| stream.is_leaving && !stream.is_silent;
        let is_only_moving =
            self.link.current().is_some_and(is_leaving) && !self.attachments.is_sync_failing;
        self.session.may_live(self.now) && !is_only_moving
    }

    /// Adds a stream, and sends its `attach`. The state drops `open` to close the stream.
    pub(crate) fn attach(
        &mut self,
        hello: Hello,
        socket: SocketAddr,
        open: oneshot::Sender<()>,
    ) -> (StreamId, Response) {
        self.attachments.number += 1;
        let body = Attach {
            gateway: self.identity.name.clone(),
            nonce: self.identity.nonce.clone(),
            attachment: self.attachments.number,
            session: self.session.id.clone(),
            url: self.identity.url.clone(),
            lease_ms: millis(self.identity.lease),
            arrays: true,
            kinds: true,
            socket: Some(socket.to_string()),
            reattach_ms: self.identity.reattach.map(millis),
        };

        let id = self.link.next_id();
        let mut stream = Stream::new(hello, open);
        stream.observe_clock(stream.hello.clock, self.now);
        stream.send(&ProcessFrame::Attach { id, body }, None);
        self.link.streams.insert(id, stream);

        #[cfg(feature = "simulation")]
        self.observe(id, || Step::Attach);
        (id, self.expect_response(id, id, RequestKind::Attach))
    }

    /// Closes the stream of an `attach` that has failed. A response may have come just in time.
    pub(crate) fn abandon(&mut self, stream: StreamId) {
        if self.link.current != Some(stream) {
            self.close_stream(stream, &Closed::new(1000, ""));
        }
    }

    /// Notes a round in which no address has attached the session.
    pub(crate) fn fail_round(&mut self, kind: &str, why: String) {
        self.log.fault(kind, &why);
        self.health.cause = Some(why.clone());
        if self.link.current.is_some() {
            return;
        }

        self.health.lose();
        // Sockets wait for a better key, but the caller of a claim can act on the error.
        if KEY_REFUSALS.contains(&kind) {
            self.session.refuse_key();
            self.session.refuse_claims(&Failure {
                code: kind.to_owned(),
                message: why,
                ..Failure::default()
            });
        }
    }

    /// Gives the open pushes up, and sends the end of the session if there is a stream.
    pub(crate) fn stop(&mut self) -> Option<Response> {
        self.expire_pushes(Moment::MAX, "the registry is closed");
        self.requeue_pushes();
        self.losses.log(self.now);
        self.attachments.is_stopped = true;

        let id = self.link.next_id();
        let body = EndSessionBody {
            nonce: None,
            fenced: true,
        };
        let stream = self.link.current_mut()?;
        stream.send(&ProcessFrame::End { id, body }, None);

        let stream = self.link.current.take()?;
        Some(self.expect_response(stream, id, RequestKind::End))
    }

    /// Session whose lease may still run, with the nonce of its process.
    pub(crate) fn live_session(&self) -> Option<(String, String)> {
        let may_live = self.session.may_live(self.now);
        let id = self.session.id.clone().filter(|_| may_live)?;
        Some((id, self.identity.nonce.clone()))
    }

    /// Takes the messages for the socket of a stream.
    pub(crate) fn poll_messages(&mut self, id: StreamId, writer: &Waker) -> Poll<Vec<Message>> {
        if self.link.current == Some(id) && matches!(self.attachments.sync, SyncState::Due(_)) {
            self.send_sync();
        }

        let stream = self.link.streams.get_mut(&id);
        match stream.map(|stream| stream.take_messages(writer)) {
            Some(messages) if !messages.is_empty() => Poll::Ready(messages),
            _ => Poll::Pending,
        }
    }

    /// Notes whether a carrier has been silent for too long.
    pub(crate) fn set_silent(&mut self, id: StreamId, is_silent: bool) {
        if let Some(stream) = self.link.streams.get_mut(&id) {
            stream.is_silent = is_silent;
        }
        if is_silent {
            self.abandon(id);
        }
    }

    /// Forgets a stream, whichever side has closed it.
    pub(crate) fn close_stream(&mut self, id: StreamId, closed: &Closed) {
        #[cfg(feature = "simulation")]
        self.observe(id, || Step::Closed(closed.code));
        let Some(stream) = self.link.streams.remove(&id) else {
            return;
        };
        self.attachments.request.take_if(|open| open.stream == id);
        self.lose_pushes(id);
        for frame in self.open.of_stream(id) {
            self.cancel(frame);
        }
        if self
            .link
            .current
            .take_if(|current| *current == id)
            .is_none()
        {
            return;
        }

        let Closed { code, reason, .. } = closed;
        let carrier = stream.hello.gateway;
        let why = format!("{carrier} has closed the session stream with {code}: {reason}");
        if LOGGED_CLOSE_CODES.contains(code) {
            self.log.fault(&format!("close {code}"), &why);
        }
        self.health.cause = Some(why);
        if SESSION_OVER.contains(code) {
            self.lapse();
        }
        if *code == KEY_ENDED {
            self.session.refuse_key();
        }
        self.session.expect_results(self.now);
    }

    /// Handles a frame of a carrier, with its binary payload.
    ///
    /// # Errors
    /// If the body is malformed.
    pub(crate) fn receive(
        &mut self,
        id: StreamId,
        frame: CarrierFrame<'_>,
        binary: Option<Bytes>,
    ) -> serde_json::Result<()> {
        let Some(stream) = self.link.streams.get_mut(&id) else {
            return Ok(());
        };
        let body = frame.body.map_or("{}", RawValue::get);
        stream.observe_clock(frame.clock, self.now);

        if let Some(seq) = frame.seq {
            stream.note_received(seq, self.now);
            let id = FrameId { stream: id, seq };
            match frame.kind {
                CarrierFrameType::Deliver => {
                    let extras = FrameExtras {
                        binary,
                        traceparent: frame.traceparent,
                        tracestate: frame.tracestate,
                    };
                    let mut delivery: Delivery<'_> = serde_json::from_str(body)?;
                    delivery.cutoff = stream.passed_cutoff(delivery.cutoff, self.now);
                    self.deliver(id, delivery, extras);
                }
                CarrierFrameType::Query => self.query(id, serde_json::from_str(body)?),
                _ => self.link.answer(id, &serde_json::Map::new()),
            }
            return Ok(());
        }

        match (frame.kind, frame.re, frame.status) {
            (CarrierFrameType::Response, Some(re), Some(status)) => {
                return self.respond(id, re, status, body);
            }
            (CarrierFrameType::Cancel, Some(seq), _) => self.cancel(FrameId { stream: id, seq }),
            (CarrierFrameType::Member, ..) => self.take_members(&serde_json::from_str(body)?),
            (CarrierFrameType::Move, ..) => stream.is_leaving = true,
            (CarrierFrameType::Cutover, ..) => self.close_streams_before(id),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn close_streams_before(&mut self, id: StreamId) {
        let earlier: Vec<_> = self.link.streams.range(..id).map(|(id, _)| *id).collect();
        for earlier in earlier {
            self.close_stream(earlier, &Closed::new(1000, ""));
        }
    }

    /// Time at which the next `sync` is due, or the open one is late.
    pub(super) fn sync_deadline(&self) -> Option<Moment> {
        self.link.current?;
        match self.attachments.sync {
            SyncState::Waiting(until) | SyncState::Retrying(until) => Some(until),
            SyncState::Due(at) | SyncState::Sent { at, .. }
                if !self.attachments.is_sync_failing =>
            {
                Some(at + self.identity.lease / 4)
            }
            SyncState::Idle | SyncState::Due(_) | SyncState::Sent { .. } => None,
        }
    }

    pub(super) fn tick_sync(&mut self) {
        if self.sync_deadline().is_none_or(|at| at > self.now) {
            return;
        }

        if matches!(
            self.attachments.sync,
            SyncState::Due(_) | SyncState::Sent { .. }
        ) {
            self.attachments.is_sync_failing = true;
        } else {
            self.request_sync();
        }
    }

    pub(super) fn request_sync(&mut self) {
        self.attachments.sync = SyncState::Due(self.now);
        if let Some(stream) = self.link.current_mut() {
            stream.wake_writer();
        }
    }

    fn expect_response(&mut self, stream: StreamId, id: u64, kind: RequestKind) -> Response {
        let (caller, response) = oneshot::channel();
        self.attachments.request = Some(Request {
            stream,
            id,
            sent_at: self.now,
            kind,
            caller,
        });
        response
    }

    fn send_sync(&mut self) {
        let id = self.link.next_id();
        if let Some(stream) = self.link.current_mut() {
            let body = self.session.next_request(self.now);
            let clock = clock_ms(self.now);
            stream.send(&ProcessFrame::Sync { id, clock, body }, None);
            self.attachments.sync = SyncState::Sent { id, at: self.now };
        }
    }

    fn respond(
        &mut self,
        stream: StreamId,
        re: u64,
        status: u16,
        body: &str,
    ) -> serde_json::Result<()> {
        // The stream of a later attachment repeats the batch of an earlier one.
        if let SyncState::Sent { id, at } = self.attachments.sync
            && (id, self.link.current) == (re, Some(stream))
        {
            #[cfg(feature = "simulation")]
            self.observe(stream, || Step::Synced(status, body.to_owned()));
            return self.settle_sync(at, status, body);
        }
        let Some(request) = self.attachments.request.take_if(|open| open.id == re) else {
            if !self.settle_watch(re, status, body) {
                self.settle_push(re, status, body);
            }
            return Ok(());
        };

        #[cfg(feature = "simulation")]
        if request.kind == RequestKind::Attach {
            self.observe(stream, || Step::Attached(status, body.to_owned()));
        }

        let mut outcome = Ok(());
        if status >= 300 {
            outcome = Err(AttemptFailure::of_response(status, body));
        } else if request.kind == RequestKind::Attach {
            self.adopt(stream, serde_json::from_str(body)?, request.sent_at);
        }
        // The caller may have given up.
        let _ = request.caller.send(outcome);
        Ok(())
    }

    fn adopt(&mut self, stream: StreamId, answer: Renewal, sent_at: Moment) {
        if self.attachments.is_stopped {
            return;
        }

        let silent = self
            .link
            .current
            .filter(|_| self.link.current().is_some_and(|s| s.is_silent));
        self.link.current = Some(stream);
        self.session.accept_key(self.now);
        self.attachments.is_sync_failing = false;
        self.attachments.reconnects += u64::from(self.session.id.is_some());

        self.renew(answer, sent_at, false);
        self.send_sync();
        self.renew_watches();
        if let Some(former) = silent {
            self.abandon(former);
        }
    }

    fn settle_sync(&mut self, sent_at: Moment, status: u16, body: &str) -> serde_json::Result<()> {
        if status != 200 {
            self.retry_sync(status, &AttemptFailure::of_response(status, body));
            return Ok(());
        }

        let answer: Renewal = serde_json::from_str(body)?;
        let failure = answer.error.clone();
        self.renew(answer, sent_at, true);
        if let Some(failure) = failure {
            self.retry_sync(status, &AttemptFailure::of(status, failure));
            return Ok(());
        }

        self.attachments.is_sync_failing = false;
        self.attachments.sync = SyncState::Waiting(self.session.next_renewal(self.now));
        if !self.needs_carrier() {
            self.attachments.rounds = 0;
            self.log
                .recovery(self.session.id.as_deref().unwrap_or_default());
        }
        Ok(())
    }

    fn retry_sync(&mut self, status: u16, failure: &AttemptFailure) {
        let why = format!("the cluster takes no changes of the session: {failure}");
        let is_outdated = matches!(status, 410 | 412);
        if !is_outdated && (!failure.is_transient() || self.session.is_outage()) {
            self.log.fault(failure.kind(), &why);
        }
        self.health.cause = Some(why);
        if status == 410 {
            self.lapse();
        }

        self.attachments.is_sync_failing |= !matches!(status, 400 | 413);
        self.attachments.sync = SyncState::Retrying(self.now + RETRY_AFTER);
    }

    fn renew(&mut self, answer: Renewal, sent_at: Moment, is_sync: bool) {
        self.session.renew(answer, sent_at, is_sync, self.now);
        if self.session.has_lease(self.now) {
            self.health.renew();
        }
        if self.session.is_draining && self.closes_at_drain {
            self.session.evict_all(&Closed::drained());
        }
    }

    fn lapse(&mut self) {
        self.session.lapse();
        self.health.lose();
    }
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}
