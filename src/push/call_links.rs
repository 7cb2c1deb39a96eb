//! Queries that stay open for minutes: calls, and waits for a change of a topic's subscribers. They
//! have links of their own, so that no push and no other query shares a limit or a queue with them.

use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{AttachmentId, Epoch, Session};
use switchboard_peer::links::{RequestLink, TaggedAnswer};
use switchboard_runtime::clock::millis;
use switchboard_runtime::random;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::call::{Call, CallOutcome, Interruption, Obstacle};
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk, GatewayRequest, GatewayResponse};

use crate::links::{ANSWER_GRACE, GatewayLinks, GatewayPeer, QueryLinks};

type Link = Arc<RequestLink<GatewayResponse>>;

/// Time after which one of our gateways answers although the subscribers are the same. The link
/// itself notices a silent gateway.
const WAIT_AT_GATEWAY: Duration = Duration::from_secs(1800);

/// The same for a process behind a session stream, which keeps a cancelled wait until its end.
const WAIT_AT_PROCESS: Duration = Duration::from_secs(120);

/// Time beside such a wait for the answer.
const CHANGE_GRACE: Duration = Duration::from_secs(10);

/// Links for calls and for waits.
#[derive(Debug)]
pub struct CallLinks {
    links: QueryLinks,
    cancellations: TaskSet,
}

/// Query that has left. Dropping it without an outcome cancels it at its gateway.
struct SentCall<'a> {
    /// Link and number of the request, until the outcome is known.
    request: Option<(Link, u64)>,
    cancellations: &'a TaskSet,
}

impl CallLinks {
    /// Creates links of their own for the process of `beside`.
    pub fn new<A: TaggedAnswer>(beside: &GatewayLinks<A>) -> Self {
        Self {
            links: beside.separate_query_links(),
            cancellations: TaskSet::new("cancellations of calls"),
        }
    }

    /// Asks a session for the subscribers of a topic, as soon as their version is not `known`.
    /// `None` if the session can't be reached.
    pub async fn subscribers(
        &self,
        (epoch, session): (Epoch, &Session),
        topic: Arc<str>,
        known: Option<u64>,
    ) -> Option<GatewayAnswer> {
        let peer = GatewayPeer::carrier_of(session).or_else(|| GatewayPeer::of(session))?;
        let link = self.links.open(&peer, None).await?;

        let wait = if session.attachment.is_some() {
            WAIT_AT_PROCESS
        } else {
            WAIT_AT_GATEWAY
        };
        let wait = random::jittered(wait, 0.2);
        let ask = GatewayAsk::Presence {
            topic,
            known,
            timeout_ms: u32::try_from(millis(wait)).unwrap_or(u32::MAX),
        };

        let ask = match &session.attachment {
            Some(attachment) => {
                let number = attachment.number;
                GatewayAsk::Carried(AttachmentId { epoch, number }, Box::new(ask))
            }
            None => ask,
        };

        let answered = async {
            let pending = link.send(|id| GatewayRequest { id, ask }).await;
            let mut sent = SentCall {
                request: Some((Arc::clone(&link), pending.id())),
                cancellations: &self.cancellations,
            };
            let answer = pending.answer().await;
            sent.request = None;
            answer.ok().map(|response| response.answer)
        };
        Deadline::after(wait + CHANGE_GRACE)
            .limit(answered)
            .await
            .ok()?
    }

    /// Returns the link to a gateway.
    pub(super) async fn open(&self, to: &GatewayPeer, call: &Call) -> Result<Link, Obstacle> {
        let link = self.links.open(to, call.trace.as_deref()).await;
        link.ok_or(Obstacle::Unreachable)
    }

    /// Sends a call, and waits for its outcome. The gateway keeps the timeout. A late gateway does
    /// not end the link, on which other calls may have minutes left.
    pub(super) async fn call(&self, link: Link, call: Call) -> CallOutcome {
        let deadline = Deadline::after(call.answer_within() + ANSWER_GRACE);
        let ask = GatewayAsk::Call(call);
        let sending = link.send(|id| GatewayRequest { id, ask });
        let Ok(pending) = deadline.limit(sending).await else {
            return Obstacle::Stalled.into();
        };
        let mut sent = SentCall {
            request: Some((Arc::clone(&link), pending.id())),
            cancellations: &self.cancellations,
        };

        let Ok(answer) = deadline.limit(pending.answer()).await else {
            return Interruption::Timeout.into();
        };
        let outcome = match answer.map(|response| response.answer) {
            Ok(GatewayAnswer::Called(outcome)) => outcome,
            Err(_) if link.farewell().is_some() => Obstacle::Unreachable.into(),
            _ => return Interruption::GatewayLost.into(),
        };

        sent.request = None;
        outcome
    }
}

impl Drop for SentCall<'_> {
    /// A link that only seems broken may still carry the call to a gateway that thaws.
    fn drop(&mut self) {
        let Some((link, request)) = self.request.take() else {
            return;
        };
        self.cancellations.run(async move {
            let ask = GatewayAsk::CancelCall(request);
            link.send(|id| GatewayRequest { id, ask }).await;
        });
    }
}
