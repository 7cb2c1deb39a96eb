//! Questions for the last close of offline users. They travel with the stamp that their lookup
//! waits for anyway.

use std::sync::Arc;

use switchboard_api::{OfflineUser, OfflineUsers};
use switchboard_runtime::lock::Lock;
use switchboard_wire::watch::LastSeenAnswer;
use tokio::sync::oneshot;

use super::Replica;
use super::store::Store;

/// Maximum users of one stamp, whose names then take a third of a frame at most.
const USERS_MAX: usize = 4096;

/// Questions that wait for the next stamp.
#[derive(Debug, Default)]
pub(super) struct LastSeenQueue(Lock<Questions>);

/// Questions of one stamp.
#[derive(Debug, Default)]
pub(super) struct Questions {
    /// Users of all askers, in order.
    pub(super) users: Vec<Arc<str>>,
    askers: Vec<Asker>,
}

#[derive(Debug)]
struct Asker {
    /// Positions of its offline users in its lookup.
    positions: Vec<usize>,
    answer: oneshot::Sender<OfflineUsers>,
}

impl Replica {
    /// See [`switchboard_api::GatewayRole::offline_at_next_read`].
    pub(crate) fn offline_at_next_read(
        &self,
        users: &[Arc<str>],
    ) -> Option<oneshot::Receiver<OfflineUsers>> {
        // The own node answers without a request.
        if self.watched_node().is_some() {
            return None;
        }

        let is_offline = self.store.load().are_offline(users);
        let positions = Vec::from_iter((0..users.len()).filter(|at| is_offline[*at]));
        if positions.is_empty() {
            return None;
        }

        let mut waiting = self.last_seen.0.lock();
        if waiting.users.len() + positions.len() > USERS_MAX {
            return None;
        }

        let (answer, answered) = oneshot::channel();
        let offline = positions.iter().map(|at| Arc::clone(&users[*at]));
        waiting.users.extend(offline);
        waiting.askers.push(Asker { positions, answer });
        Some(answered)
    }
}

impl LastSeenQueue {
    /// Takes the waiting questions, if there are any.
    pub(super) fn take(&self) -> Option<Questions> {
        let questions = std::mem::take(&mut *self.0.lock());
        (!questions.askers.is_empty()).then_some(questions)
    }
}

impl Questions {
    /// Tells the askers of those users who are still offline in `store`, which is at the revision
    /// of the answer.
    pub(super) fn answer(self, answer: LastSeenAnswer, store: &Store) {
        let mut times = store.are_offline(&self.users).into_iter().zip(answer.times);
        for asker in self.askers {
            let value = (asker.positions.into_iter().zip(&mut times))
                .filter(|(_, (is_offline, _))| *is_offline)
                .map(|(position, (_, last_seen))| OfflineUser {
                    position,
                    last_seen,
                })
                .collect();

            // The asker may have given up.
            let _ = asker.answer.send(OfflineUsers {
                value,
                revision: store.revision(),
            });
        }
    }
}
