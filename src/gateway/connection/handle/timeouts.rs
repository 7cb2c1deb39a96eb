//! Timeouts of one client: pings, silence, registration, draining and the expiry of its token.

use switchboard_deadline::Deadline;
use switchboard_runtime::clock::millis;
use switchboard_wire::close::CloseCode;
use tokio::sync::oneshot;

use super::{Handle, Outbox};
use crate::connection::close_reason::CloseReason;
use crate::connection::heartbeat::{Liveness, Pings};

/// Interval of checks of a client that is not registered yet, is not served, or finishes its calls
/// in a drain, in milliseconds.
const RECHECK_MS: u64 = 1000;

/// Time in which load balancers notice that a gateway is ready again, in milliseconds. It is the
/// longest usual interval of their health checks.
const BALANCER_LAG_MS: u64 = 30_000;

impl Handle {
    /// Sends pings that are due, and closes the connection if one of its timeouts has passed.
    /// Returns the time of the next check; `None` if the connection is closing.
    pub(crate) fn check_timeouts(&self, now_ms: u64) -> Option<u64> {
        if let Liveness::OneWay { lifetime_ms } = self.heartbeat.liveness {
            self.age(now_ms, lifetime_ms.into());
        }

        let mut outbox = self.outbox();
        if outbox.is_ending() {
            return None;
        }

        let expires_ms = self.permissions.expires_ms(now_ms);
        if now_ms >= expires_ms {
            drop(outbox);
            self.close(CloseCode::TokenExpired);
            return None;
        }

        let is_served = self.serves(&outbox);
        let is_unread = !is_served
            || outbox.is_resuming()
            || (!self.kind.can().speak_before_grant && outbox.grant().is_none());
        if is_unread
            || (self.heartbeat.liveness == Liveness::Posting && self.may_be_shut_out(now_ms))
        {
            // No sign of life can arrive, so the silence of the client does not count.
            self.heard(now_ms);
        }
        if !is_served {
            return Some(expires_ms.min(now_ms + RECHECK_MS));
        }

        let timing = self.heartbeat.timing(self.context.heartbeat);
        let silent_ms = self.heartbeat.silence_deadline_ms(timing);
        let register_ms = match (outbox.grant(), outbox.pending_ms()) {
            (Some(_), _) => u64::MAX,
            (None, Some(since_ms)) => since_ms + self.context.pending_wait_ms,
            (None, None) => self.opened_ms.get() + self.context.register_wait_ms,
        };
        let has_calls_to_finish = outbox.postpone_drain_for_calls(now_ms + RECHECK_MS);
        let drain_ms = outbox.drain_close_ms().unwrap_or(u64::MAX);

        let over = [
            (silent_ms, CloseCode::NoPong),
            (register_ms, CloseCode::Overloaded),
            (drain_ms, CloseCode::Drain),
        ];
        if let Some((_, code)) = over.into_iter().find(|(due_ms, _)| now_ms >= *due_ms) {
            drop(outbox);
            self.close(match code {
                CloseCode::NoPong => CloseReason::silent(self.heartbeat.silence_ms(timing)),
                code => code.into(),
            });
            return None;
        }

        let (pings, ping_ms) = self.heartbeat.beat(now_ms, timing);
        if pings.is_any() {
            outbox.ping(pings);
            self.wake();
        }

        let recheck_ms = if outbox.grant().is_some() && !has_calls_to_finish {
            u64::MAX
        } else {
            now_ms + RECHECK_MS
        };
        // A ping can start the time for an answer.
        let silent_ms = self.heartbeat.silence_deadline_ms(timing);
        Some(
            ping_ms
                .min(silent_ms)
                .min(register_ms)
                .min(drain_ms)
                .min(recheck_ms)
                .min(expires_ms),
        )
    }

    /// Whether new requests of the client may reach no gateway, because the lease has lapsed during
    /// this connection, and lately. Without a majority of the nodes no gateway is ready.
    fn may_be_shut_out(&self, now_ms: u64) -> bool {
        let open_ms = now_ms.saturating_sub(self.opened_ms.get());
        self.context
            .lease
            .held_for()
            .is_none_or(|held| millis(held) < open_ms.min(BALANCER_LAG_MS))
    }

    /// Whether the client only receives.
    pub(crate) fn is_one_way(&self) -> bool {
        matches!(self.heartbeat.liveness, Liveness::OneWay { .. })
    }

    /// Lets time replace the answers of a client that only receives. A message is freed when a
    /// client that lacks it could no longer resume.
    fn age(&self, now_ms: u64, lifetime_ms: u64) {
        let age_ms = self.context.heartbeat.silence_ms + self.context.resume_window_ms;
        self.change(|outbox| outbox.free_aged(now_ms, age_ms));

        if now_ms >= self.opened_ms.get() + lifetime_ms && !self.may_be_shut_out(now_ms) {
            let why = "a stream that only receives has a limited lifetime; reconnect to resume";
            self.close(CloseReason::because(CloseCode::Drain, why.to_owned()));
        }
    }

    /// Records a sign of life.
    pub(crate) fn heard(&self, now_ms: u64) {
        self.heartbeat.heard(now_ms);
    }

    /// Records the answer to a `ping` frame.
    pub(crate) fn ponged(&self) {
        self.heartbeat.ponged();
        self.change(Outbox::ponged);
    }

    /// Pings the client now. The receiver ends with a sign of life, or with an error when the
    /// socket is closed.
    fn probe(&self) -> oneshot::Receiver<()> {
        let (answer, answered) = oneshot::channel();
        let mut outbox = self.outbox();
        if !outbox.is_ending() {
            outbox.probe(answer);
            outbox.ping(Pings::CONTROL);
            self.wake();
        }
        answered
    }

    /// Whether the client responds to a ping in time. A client that gets no probes counts as there:
    /// only its own time-out can tell. A client that only receives never responds.
    pub(crate) async fn responds(&self, deadline: Deadline) -> bool {
        if !self.kind.can().answer_probes {
            return !self.is_ending();
        }
        if self.is_one_way() {
            return false;
        }

        matches!(deadline.limit(self.probe()).await, Ok(Ok(())))
    }

    /// Records that the client is there now: it has answered a control ping, or has taken more of a
    /// burst.
    pub(crate) fn responded(&self, now_ms: u64) {
        self.heard(now_ms);
        self.outbox().answer_probes();
    }

    /// Records that the client does not take the current burst. New messages wake the socket's task
    /// only after `unstalled`.
    pub(crate) fn stalled(&self) {
        self.outbox().set_stalled(true);
    }

    /// Records that the client has taken the burst, and wakes the socket's task for newer messages.
    pub(crate) fn unstalled(&self) {
        self.outbox().set_stalled(false);
        self.wake();
    }
}
