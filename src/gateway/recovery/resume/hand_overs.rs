//! Answers to `Resume` that the new gateway may ask for again, because a broken link loses them.

use switchboard_directory::{ConnectionId, Serial};
use switchboard_runtime::expiring_map::ExpiringMap;
use switchboard_runtime::limit::Limit;
use switchboard_runtime::lock::Lock;
use switchboard_wire::peer::Proof;
use switchboard_wire::recovery::{ClientState, Missed};

/// Remembered answers, unless `--connections-max` is less.
const ANSWERS_MAX: Limit = Limit::new("repeatable_hand_overs", usize::MAX);

/// Missed messages and state of a client.
pub(super) type HandOver = (Missed, ClientState);

/// Resume token, and the new connection of its client. No other connection gets the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct HandOverKey {
    pub(super) serial: Serial,
    pub(super) proof: Proof,
    pub(super) to: ConnectionId,
}

/// Recent hand-overs to other gateways. Their messages count as those of replay buffers until they
/// expire. Times are in milliseconds since the gateway started.
#[derive(Debug, Default)]
pub(crate) struct HandOvers(Lock<ExpiringMap<HandOverKey, HandOver, u64>>);

impl HandOvers {
    /// Returns the earlier answer with this key, or else that of `hand_over`, which is remembered
    /// until `until_ms`. Beyond `max` answers the oldest is removed; its repeated query finds no
    /// connection, and the client starts without replay.
    pub(super) fn once(
        &self,
        key: HandOverKey,
        until_ms: u64,
        max: usize,
        hand_over: impl FnOnce() -> Option<HandOver>,
    ) -> Option<HandOver> {
        let mut answers = self.0.lock();
        if let Some(earlier) = answers.get(&key) {
            return Some(earlier.clone());
        }

        let answer = hand_over()?;
        while answers.pop_if_full(max.min(ANSWERS_MAX.get())).is_some() {}
        answers.insert(key, answer.clone(), until_ms);
        Some(answer)
    }

    /// Removes the answers that no gateway waits for any more.
    pub(crate) fn expire(&self, now_ms: u64) {
        let mut answers = self.0.lock();
        while answers.pop_expired(now_ms).is_some() {}
    }
}
