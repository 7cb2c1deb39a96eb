//! Current leader, as reported by watches.
//!
//! A deposed node may not know that it is deposed: it is frozen, cut off, or waits for its disk. It
//! does not answer, or refuses requests that its successor would accept. A client with a watch at
//! any other node learns of the successor right after the election, and continues there.

use std::time::Duration;

use tokio::sync::watch;

use switchboard_wire::peer::{Failure, Leader, Term};

/// Time for answers that the former leader sent before it transferred leadership.
const LAST_ANSWERS: Duration = Duration::from_millis(100);

/// Latest reported leader.
#[derive(Debug)]
pub(super) struct LeaderTracker(watch::Sender<Option<Leader>>);

impl Default for LeaderTracker {
    fn default() -> Self {
        Self(watch::Sender::new(None))
    }
}

impl LeaderTracker {
    /// Updates the leader. Returns whether the report was news.
    pub(super) fn learn(&self, leader: Leader) -> bool {
        self.0.send_if_modified(|known| {
            let is_news = known.as_ref().is_none_or(|known| known.term < leader.term);
            if is_news {
                *known = Some(leader);
            }
            is_news
        })
    }

    /// Forgets the leader, so that any term is news.
    pub(super) fn forget(&self) {
        self.0.send_replace(None);
    }

    /// Newest term with a known leader; 0 if there is none.
    pub(super) fn term(&self) -> u64 {
        self.0.borrow().as_ref().map_or(0, |leader| leader.term)
    }

    /// Whether a node other than the one at `address` was elected after `term`.
    pub(super) fn is_another(&self, address: &str, term: u64) -> bool {
        self.0
            .borrow()
            .as_ref()
            .is_some_and(|leader| leader.term > term && leader.peer != address)
    }

    /// Resolves when another node was elected after `term`, and the node at `address` had time for
    /// its last answers.
    pub(super) async fn until_replaced(&self, address: &str, term: u64) {
        let mut reports = self.0.subscribe();
        let another = |leader: &Option<Leader>| {
            leader
                .as_ref()
                .is_some_and(|leader| leader.term > term && leader.peer != address)
        };
        if reports.wait_for(another).await.is_err() {
            std::future::pending::<()>().await;
        }

        tokio::time::sleep(LAST_ANSWERS).await;
    }

    /// Translates a refusal for the caller. Refusals that only a leader can give do not count if
    /// another node leads in a later term.
    pub(super) fn translate_refusal(&self, failure: Failure, Term(term): Term) -> Failure {
        let needs_leader = matches!(
            failure,
            Failure::NoSpace { .. } | Failure::Overloaded | Failure::Ignored { .. }
        );
        if needs_leader && term < self.term() {
            Failure::NotLeader { leader: None }
        } else {
            failure
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(term: u64, peer: &str) -> Leader {
        Leader {
            term,
            peer: peer.to_owned(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_waits_for_a_deposed_leader_learns_of_its_successor() {
        let elected = LeaderTracker::default();
        assert!(elected.learn(leader(3, "a")));
        assert!(
            !elected.learn(leader(2, "b")),
            "a node that is behind has nothing new to tell"
        );
        assert!(
            !elected.is_another("a", 0)
                && !elected.is_another("b", 3)
                && elected.is_another("b", 2)
        );
        let waiting = elected.until_replaced("a", 3);
        tokio::pin!(waiting);
        assert!(futures_util::poll!(&mut waiting).is_pending());
        assert!(elected.learn(leader(4, "a")), "it was elected again");
        assert!(futures_util::poll!(&mut waiting).is_pending());
        assert!(elected.learn(leader(5, "b")));
        let told = tokio::time::Instant::now();
        waiting.await;
        assert_eq!(told.elapsed(), LAST_ANSWERS);
    }

    #[test]
    fn a_refusal_by_a_deposed_leader_moves_the_caller_on() {
        let elected = LeaderTracker::default();
        let no_space = Failure::NoSpace {
            node: 1,
            dir: String::new(),
            free_bytes: 0,
            reserve_bytes: 1,
        };
        assert_eq!(
            elected.translate_refusal(no_space.clone(), Term(1)),
            no_space
        );
        elected.learn(leader(3, "b"));
        for refusal in [
            no_space.clone(),
            Failure::Overloaded,
            Failure::Ignored { since: 4 },
        ] {
            assert_eq!(
                elected.translate_refusal(refusal.clone(), Term(2)),
                Failure::NotLeader { leader: None }
            );
            assert_eq!(elected.translate_refusal(refusal.clone(), Term(3)), refusal);
        }
        let limit = Failure::Refused {
            why: "too long".to_owned(),
        };
        assert_eq!(
            elected.translate_refusal(limit.clone(), Term(2)),
            limit,
            "that holds whoever leads"
        );
    }
}
