//! Spread of streams over the gateways. A rolling restart leaves most streams on few carriers, so a
//! carrier asks its surplus to move for a while after another gateway has started.
//!
//! Only a process knows its addresses, and it may not have that of an empty gateway. So a carrier
//! asks each session at most once for each start.

use std::collections::BTreeSet;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{AttachmentId, Epoch, Session};

use crate::view::{Drains, SessionLoad, View};

/// Pause before each round, in which the moves of the former one finish.
const ROUND_EVERY: Duration = Duration::from_secs(3);

/// Rounds after a start. They outlast the health checks of a load balancer, and the way of a stream
/// along a list of addresses.
const ROUNDS: u32 = 20;

/// Rounds of one carrier.
#[derive(Debug, Default)]
pub(super) struct Spread {
    next_round: Option<Deadline>,
    /// Epoch of the gateway that has started last.
    newest_gateway: Epoch,
    rounds_left: u32,
    asked: BTreeSet<Epoch>,
}

/// Whether the session is that of a gateway of ours that is not drained.
pub(super) fn takes_streams(session: &Session, drains: &Drains) -> bool {
    session.addresses.peer.is_some() && !drains.contains_key(&session.gateway)
}

impl Spread {
    /// Returns the streams that the gateway `carrier` should ask to move now.
    pub(super) fn surplus(&mut self, carrier: &str, view: &dyn View) -> Vec<AttachmentId> {
        if self.next_round.is_some_and(|next| !next.has_passed()) {
            return Vec::new();
        }

        self.next_round = Some(Deadline::after(ROUND_EVERY));
        self.round(carrier, &view.sessions().value, &view.drains())
    }

    fn round(
        &mut self,
        carrier: &str,
        sessions: &[SessionLoad],
        drains: &Drains,
    ) -> Vec<AttachmentId> {
        let gateways: Vec<Epoch> = sessions
            .iter()
            .filter(|live| takes_streams(&live.session, drains))
            .map(|live| live.epoch)
            .collect();
        let Some(&newest) = gateways.iter().max() else {
            return Vec::new();
        };

        // The first round waits, because the next gateway of a rolling restart may stop at once.
        if newest > self.newest_gateway {
            self.newest_gateway = newest;
            self.rounds_left = ROUNDS;
            self.asked.clear();
            return Vec::new();
        }
        if self.rounds_left == 0 {
            return Vec::new();
        }
        self.rounds_left -= 1;

        let attached = || {
            sessions
                .iter()
                .filter_map(|live| Some((live.epoch, live.session.attachment.as_ref()?)))
        };
        let own = || attached().filter(|(_, attachment)| *attachment.carrier == *carrier);
        let fair_share = attached().count().div_ceil(gateways.len());
        let surplus = own().count().saturating_sub(fair_share);

        // A later session has chosen its carrier among all gateways.
        let moving: Vec<_> = own()
            .filter(|(epoch, _)| *epoch < newest && !self.asked.contains(epoch))
            .take(surplus)
            .map(|(epoch, attachment)| AttachmentId {
                epoch,
                number: attachment.number,
            })
            .collect();
        self.asked.extend(moving.iter().map(|id| id.epoch));
        moving
    }
}
