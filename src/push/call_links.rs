//! Calls to gateways of the cluster. They have links of their own, so that no push and no query
//! shares a limit or a queue with them.

use std::sync::Arc;

use switchboard_deadline::Deadline;
use switchboard_peer::links::RequestLink;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::call::{Call, CallOutcome, Interruption, Obstacle};
use switchboard_wire::frames::{QueryAnswer, QueryRequest};
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};
use switchboard_wire::versions::CALLS;

use crate::links::{ANSWER_GRACE, GatewayPeer, QueryLinks};

type Link = Arc<RequestLink<QueryAnswer>>;

/// Links for calls.
#[derive(Debug)]
pub(super) struct CallLinks {
    links: QueryLinks,
    cancellations: TaskSet,
}

/// Call that has left. Dropping it without an outcome cancels it at its gateway.
struct SentCall<'a> {
    /// Link and number of the request, until the outcome is known.
    request: Option<(Link, u64)>,
    cancellations: &'a TaskSet,
}

impl CallLinks {
    pub(super) fn new(links: QueryLinks) -> Self {
        Self { links, cancellations: TaskSet::new("cancellations of calls") }
    }

    /// Returns the link to a gateway that knows calls.
    pub(super) async fn open(&self, to: &GatewayPeer, call: &Call) -> Result<Link, Obstacle> {
        let link = self.links.open(to, call.trace.as_deref()).await.ok_or(Obstacle::Unreachable)?;
        if link.version() < CALLS { Err(Obstacle::UnsupportedGateway) } else { Ok(link) }
    }

    /// Sends a call, and waits for its outcome. The gateway keeps the timeout. A late gateway does
    /// not end the link, on which other calls may have minutes left.
    pub(super) async fn call(&self, link: Link, call: Call) -> CallOutcome {
        let deadline = Deadline::after(call.answer_within() + ANSWER_GRACE);
        let sending = link.send(|id| QueryRequest::new(link.version(), id, GatewayAsk::Call(call)));
        let Ok(pending) = deadline.limit(sending).await else { return Obstacle::Stalled.into() };
        let mut sent = SentCall { request: Some((link, pending.id())), cancellations: &self.cancellations };
        match deadline.limit(pending.answer()).await.map(|answer| answer.map(GatewayAnswer::from)) {
            Ok(Ok(GatewayAnswer::Called(outcome))) => {
                sent.request = None;
                outcome
            }
            Ok(_) => Interruption::GatewayLost.into(),
            Err(_) => Interruption::Timeout.into(),
        }
    }
}

impl Drop for SentCall<'_> {
    /// A link that only seems broken may still carry the call to a gateway that thaws.
    fn drop(&mut self) {
        let Some((link, request)) = self.request.take() else { return };
        self.cancellations.run(async move {
            link.send(|id| QueryRequest::new(link.version(), id, GatewayAsk::CancelCall(request))).await;
        });
    }
}
