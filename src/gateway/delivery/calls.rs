//! Calls to the sockets of this gateway, for this process and for others.

use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_push::hops;
use switchboard_push::view::View;
use switchboard_wire::call::{Call, CallOutcome, Interruption, Obstacle};
use switchboard_wire::client::PushTail;

use crate::connection::handle::Handle;
use crate::replica::Replica;
use crate::table::ConnectionTable;

/// Call in the outbox of a client. Dropping it before its outcome cancels it.
struct AwaitedCall<'a> {
    /// `None` once the outcome is known.
    handle: Option<Arc<Handle>>,
    id: &'a str,
}

/// Writes a call to its client, and waits for the answer. A connection without a grant here may
/// take up to `reach` to appear.
pub(crate) async fn carry_out(
    table: &ConnectionTable,
    replica: &Replica,
    reach: Duration,
    call: Call,
) -> CallOutcome {
    let deadline = Deadline::after(call.answer_within());
    let Call {
        to,
        resolved,
        message,
        trace,
        ..
    } = call;

    let is_granted =
        |handle: Arc<Handle>| handle.grant().is_some_and(|grant| grant.epoch == to.epoch);
    if replica.followed() < resolved && !table.get(to.serial).is_some_and(is_granted) {
        // If the replica stays behind, the table may know the connection nevertheless.
        let _ = replica.reach(resolved, reach.min(deadline.left())).await;
    }

    let id = message.id.clone();
    let tail = PushTail::of_call(&message);
    // The payload is not kept for the minutes that the answer may take.
    drop(message);

    let outcome = match table
        .get(to.serial)
        .ok_or(Obstacle::Gone)
        .and_then(|handle| Ok((handle.call(to.epoch, tail)?, handle)))
    {
        Ok((mut outcome, handle)) => {
            let mut awaited = AwaitedCall {
                handle: Some(handle),
                id: &id,
            };
            let outcome = match deadline.limit(&mut outcome).await {
                Ok(outcome) => outcome.ok(),
                Err(_) => {
                    // The cancellation sends the outcome, unless an answer has just come first.
                    awaited.cancel("timeout");
                    outcome.try_recv().ok()
                }
            };
            awaited.handle = None;
            outcome.unwrap_or(Interruption::Disconnected.into())
        }
        Err(obstacle) => obstacle.into(),
    };

    hops::handled_call(trace.as_deref(), &id, &outcome);
    outcome
}

impl AwaitedCall<'_> {
    fn cancel(&mut self, reason: &str) {
        if let Some(handle) = self.handle.take() {
            handle.cancel_call(self.id, reason);
        }
    }
}

impl Drop for AwaitedCall<'_> {
    fn drop(&mut self) {
        self.cancel("cancelled");
    }
}
