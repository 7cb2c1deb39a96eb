//! Calls: a request for exactly one connection, and the wait for its answer.
//!
//! *At most once.* A call is sent again, to the same connection or to another one, only after an
//! [`Obstacle`]: the gateway has said that it wrote nothing, or was never reached. Every other end
//! of an attempt is the end of the call.
//!
//! A call waits through the changes of its user. Only an obstacle that the directory does not show
//! is tried again after a pause.

mod deliver_url;
mod request;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use switchboard_deadline::{Backoff, Deadline};
use switchboard_directory::{ConnectionId, Revision};
use switchboard_runtime::random;
use switchboard_wire::call::{Call, CallOutcome, Interruption, Obstacle};
use switchboard_wire::peer::Who;
use tokio::time::{Instant, sleep};

use crate::links::GatewayPeer;
use crate::router::{Local, Router};
use crate::trace::{PUSH_LOG, log_hop};
use crate::view::{AtRevision, Endpoint, LINEARIZE_MAX, NameChanges, View};
pub use request::{CallFailure, CallReport, CallRequest, CallResult};

/// First and longest pause after an obstacle. It doubles.
const PAUSE_FIRST: Duration = Duration::from_millis(10);
const PAUSE_LONGEST: Duration = Duration::from_secs(1);

/// Shortest wait for the directory to show the end of a connection that its gateway has closed.
const UNREGISTERED_WITHIN: Duration = Duration::from_secs(1);

/// Time after the end of a wait in which a call that was not sent gets its last try.
const LAST_TRY_WITHIN: Duration = Duration::from_secs(1);

/// Time for an answer that is on its way when the directory shows the end of its connection.
const LAST_ANSWER_WITHIN: Duration = Duration::from_millis(100);

impl<V: View, L: Local> Router<V, L> {
    /// Carries out a call. Dropping the future gives the call up, and its client is told.
    pub async fn call(&self, request: &CallRequest) -> CallResult {
        let result = self.call_when_connected(request).await;

        if let Some(trace) = &request.trace {
            let word = result
                .as_ref()
                .map_or_else(CallFailure::reason, |report| report.answer.word());
            log_hop!(
                PUSH_LOG,
                trace,
                message_id = &*request.message.id,
                result = word,
                "finished a call"
            );
        }

        result
    }

    async fn call_when_connected(&self, request: &CallRequest) -> CallResult {
        let began = Instant::now();
        self.freshen_view(false).await;
        let user = match &request.to {
            Who::User(user) => Arc::clone(user),
            Who::Holder(id) => Box::pin(self.owner_of(*id)).await?,
        };

        // The subscription precedes the first lookup, so that no change falls between the two.
        let mut changes = self.view.waiters().follow(user);
        let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_LONGEST);
        let mut is_confirmed = false;
        loop {
            let failure = match self.try_call(request, &mut changes).await {
                Ok(report) => return Ok(report),
                Err(failure) => failure,
            };
            let Some(retry_period) = retry_period(request, &failure) else {
                return Err(failure);
            };

            let deadline = Deadline::since(began, retry_period);
            if deadline.has_passed() {
                if is_confirmed || is_too_late(&failure, deadline) {
                    return Err(failure);
                }

                // Only a linearizable read shows that a user has no connection, or several.
                if let Err(stale) = self.view.refresh(LINEARIZE_MAX).await {
                    return Err(if matches!(failure, CallFailure::NotSent(..)) {
                        failure
                    } else {
                        stale.into()
                    });
                }
                is_confirmed = true;
                continue;
            }

            // The directory shows the end of these two failures. Any other one needs another try.
            let next_try;
            if matches!(
                failure,
                CallFailure::Offline { .. } | CallFailure::Several(_)
            ) {
                next_try = Deadline::after(retry_period);
                backoff.reset();
            } else {
                next_try = Deadline::after(random::jittered(backoff.next_pause(), 0.2));
            }

            // A change and the end of the pause both lead to the next try.
            let waited = request
                .stop
                .run_until_cancelled(next_try.min(deadline).limit(changes.next()));
            let _ = Box::pin(waited).await.ok_or(CallFailure::Stopping)?;
            is_confirmed = false;
        }
    }

    async fn owner_of(&self, id: ConnectionId) -> Result<Arc<str>, CallFailure> {
        let mut found = self.view.connection(id).await?;
        if found.value.is_none() {
            // The connection may be newer than the view.
            self.view.refresh(LINEARIZE_MAX).await?;
            found = self.view.connection(id).await?;
        }

        let user = found.value.map(|found| Arc::clone(&found.connection.user));
        user.ok_or(CallFailure::Offline {
            as_of: found.revision,
        })
    }

    /// Sends the call to its receiver, if the view shows exactly one.
    async fn try_call(&self, request: &CallRequest, changes: &mut NameChanges) -> CallResult {
        let (receiver, resolved) = self.receiver(request, &changes.name).await?;
        let call = Call {
            to: receiver.id,
            resolved,
            message: Arc::clone(&request.message),
            trace: request.trace.clone(),
            attachment: receiver
                .session
                .attachment
                .as_ref()
                .map(|attachment| attachment.number),
            granted: receiver.granted_for_gateway(),
        };

        // The caller may drop this future during the wait, and then reads the flag.
        request.is_sent.store(true, Ordering::Relaxed);
        let outcome = self.send_call(call, &receiver, changes).await;
        let is_sent = !matches!(outcome, CallOutcome::NotSent(_));
        request.is_sent.store(is_sent, Ordering::Relaxed);

        match outcome {
            CallOutcome::Answered(answer) => Ok(CallReport { receiver, answer }),
            CallOutcome::NotSent(obstacle) => Err(CallFailure::NotSent(obstacle, receiver)),
            CallOutcome::Unknown(interruption) => Err(CallFailure::Unknown(interruption, receiver)),
        }
    }

    async fn receiver(
        &self,
        request: &CallRequest,
        user: &str,
    ) -> Result<(Endpoint, Revision), CallFailure> {
        let AtRevision {
            value: mut found,
            revision,
        } = self.view.user(user).await?.endpoints();
        found.retain(|found| request.is_for(found));

        if found.len() > 1 {
            // A client that leaves a drained gateway has both sockets for a moment.
            let drains = self.view.drains();
            let is_staying = |found: &Endpoint| !drains.contains_key(&found.session.gateway);
            let staying: Vec<_> = found
                .iter()
                .filter(|of| is_staying(of))
                .map(|of| Arc::clone(&of.device))
                .collect();
            found.retain(|found| is_staying(found) || !staying.contains(&found.device));
        }

        match found.len() {
            0 => Err(CallFailure::Offline { as_of: revision }),
            1 => Ok((found.swap_remove(0), revision)),
            _ => Err(CallFailure::Several(found.into_vec())),
        }
    }

    /// Sends a call by whichever way its gateway has.
    async fn send_call(
        &self,
        call: Call,
        receiver: &Endpoint,
        changes: &mut NameChanges,
    ) -> CallOutcome {
        let session = &receiver.session;
        if let Some(trace) = &call.trace {
            log_hop!(
                PUSH_LOG,
                trace,
                message_id = &*call.message.id,
                gateway = &*session.gateway,
                "sending a call"
            );
        }

        if self.local.epoch() == Some(call.to.epoch) {
            self.while_connected(call.to, changes, self.local.call(call))
                .await
        } else if let Some(to) =
            GatewayPeer::of(session).or_else(|| GatewayPeer::carrier_of(session))
        {
            match self.call_links.open(&to, &call).await {
                Ok(link) => {
                    self.while_connected(call.to, changes, self.call_links.call(link, call))
                        .await
                }
                Err(obstacle) => obstacle.into(),
            }
        } else if let Some(url) = &session.addresses.deliver_url {
            let posted = Box::pin(deliver_url::call(&self.call_http, url, &call));
            self.while_connected(call.to, changes, posted).await
        } else {
            Obstacle::UnsupportedGateway.into()
        }
    }

    /// Waits for the outcome of a call, until the directory shows the end of its connection.
    async fn while_connected(
        &self,
        id: ConnectionId,
        changes: &mut NameChanges,
        outcome: impl Future<Output = CallOutcome>,
    ) -> CallOutcome {
        // The connection needs no lookup before the first change of its user.
        let mut outcome = pin!(outcome);
        tokio::select! {
            biased;
            outcome = &mut outcome => return outcome,
            () = changes.next() => {}
        }

        let ended = async {
            loop {
                let is_connected = self
                    .view
                    .user(&changes.name)
                    .await
                    .map(|at| at.value.iter().any(|of| of.id == id));
                match is_connected {
                    Ok(true) => changes.next().await,
                    Ok(false) => break,
                    // The change that a partial replica could not look up may have been the end.
                    Err(_) => sleep(random::jittered(PAUSE_LONGEST, 0.2)).await,
                }
            }

            sleep(LAST_ANSWER_WITHIN).await;
            let has_session = self
                .view
                .sessions()
                .value
                .iter()
                .any(|live| live.epoch == id.epoch);
            if has_session {
                Interruption::Disconnected
            } else {
                Interruption::GatewayLost
            }
        };
        tokio::select! {
            biased;
            outcome = outcome => outcome,
            interruption = Box::pin(ended) => interruption.into(),
        }
    }
}

/// Whether a call has spent a part of its timeout in the queue of a socket that then closed.
/// Another try would have the whole timeout again, and its caller does not wait that long.
fn is_too_late(failure: &CallFailure, end_of_wait: Deadline) -> bool {
    matches!(failure, CallFailure::NotSent(..))
        && end_of_wait.extended(LAST_TRY_WITHIN).has_passed()
}

/// Time from the start of a call in which it goes on after this failure; `None` if it ends at once.
/// After that time it gets one more try, in a linearizable view.
fn retry_period(request: &CallRequest, failure: &CallFailure) -> Option<Duration> {
    match failure {
        // Connections of one device may be those of a client that has reconnected.
        CallFailure::Several(all) if all.iter().any(|of| of.device != all[0].device) => {
            Some(Duration::ZERO)
        }
        CallFailure::NotSent(Obstacle::Gone, _) => Some(request.wait.max(UNREGISTERED_WITHIN)),
        CallFailure::Offline { .. }
        | CallFailure::Several(_)
        | CallFailure::Unavailable(_)
        | CallFailure::NotSent(Obstacle::Fenced | Obstacle::Unreachable, _) => Some(request.wait),
        CallFailure::NotSent(..) | CallFailure::Unknown(..) | CallFailure::Stopping => None,
    }
}
