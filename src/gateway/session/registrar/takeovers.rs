//! First registrations with `newest_wins`, which the directory takes for the newest socket.
//!
//! A client that gets no answer connects elsewhere, and may leave its first socket open. So a
//! registration that is late asks only for a free place. A batch can't be recalled from a network
//! that holds it up, so a takeover leaves only after the directory has answered since its arrival.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{Batch, Op, Policy, Register, Serial};
use tokio::time::Instant;

use crate::connection::handle::Handle;

/// Age of a socket up to which its registration may take the place of another connection.
const TAKEOVER_WAIT: Duration = Duration::from_secs(2);

/// Ages of the takeovers of a gateway, and the registrations that wait for an answer.
#[derive(Debug, Default)]
pub(super) struct Takeovers {
    /// Arrivals of the takeovers that are not late yet, the oldest first.
    recent: VecDeque<(Instant, Serial)>,
    /// Serial of the newest takeover that is late.
    late_through: Serial,
    /// First takeover since the latest answer, and all registrations after it: serials ascend.
    pub(super) held: BTreeMap<Serial, Arc<Handle>>,
    /// Whether a request is in flight whose only purpose is that answer.
    pub(super) is_probing: bool,
}

impl Takeovers {
    /// Notes the arrival of a client with `newest_wins`.
    pub(super) fn note_arrival(&mut self, serial: Serial) {
        self.age();
        self.recent.push_back((Instant::now(), serial));
    }

    /// Changes the late takeovers of a batch so that they displace nobody. A copy of the batch that
    /// has taken effect before keeps its outcome.
    pub(super) fn disarm_late(&mut self, batch: &mut Batch) {
        self.age();
        for op in &mut batch.ops {
            if let Op::Register(Register {
                serial,
                policy,
                since: None,
                ..
            }) = op
                && let Policy::NewestWins { per, .. } = *policy
                && *serial <= self.late_through
            {
                *policy = Policy::OldestWins { per };
            }
        }
    }

    fn age(&mut self) {
        while let Some((_, serial)) = self
            .recent
            .pop_front_if(|(arrival, _)| arrival.elapsed() > TAKEOVER_WAIT)
        {
            self.late_through = serial;
        }
    }
}
