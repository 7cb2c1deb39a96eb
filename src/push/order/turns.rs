//! Lock that is granted by number, and whose queue is joined without a wait.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Poll, Waker};

use switchboard_runtime::lock::Lock;

/// Claim to a turn. Claims with the same number have the order of their joins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Claim {
    pub(super) number: u64,
    join: u64,
}

/// Claims that wait, and the one that has its turn.
#[derive(Debug, Default)]
pub(super) struct Turns(Lock<State>);

#[derive(Debug, Default)]
struct State {
    holder: Option<Claim>,
    waiting: BTreeMap<Claim, Option<Waker>>,
    joins: u64,
}

impl Turns {
    /// Adds a claim. Its owner must [`Self::leave`].
    pub(super) fn join(&self, number: u64) -> Claim {
        let state = &mut *self.0.lock();
        state.joins += 1;

        let claim = Claim {
            number,
            join: state.joins,
        };
        state.waiting.insert(claim, None);
        claim
    }

    /// Returns a claim to its former place among the waiting ones.
    pub(super) fn rejoin(&self, claim: Claim) {
        self.0.lock().waiting.insert(claim, None);
        self.release(claim);
    }

    /// Waits until no other claim has its turn, and no earlier one waits.
    pub(super) async fn wait(&self, claim: Claim) {
        poll_fn(|context| {
            let state = &mut *self.0.lock();
            if state.holder.is_none() && !state.has_before(claim) {
                state.waiting.remove(&claim);
                state.holder = Some(claim);
            }
            if state.holder == Some(claim) {
                return Poll::Ready(());
            }

            state.waiting.insert(claim, Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    /// Whether an earlier claim waits.
    pub(super) fn has_before(&self, claim: Claim) -> bool {
        self.0.lock().has_before(claim)
    }

    /// Ends the turn or the wait of a claim. A claim that has left may do so again.
    pub(super) fn leave(&self, claim: Claim) {
        self.0.lock().waiting.remove(&claim);
        self.release(claim);
    }

    fn release(&self, claim: Claim) {
        let mut state = self.0.lock();
        if state.holder == Some(claim) {
            state.holder = None;
        }
        if state.holder.is_some() {
            return;
        }

        let next = state.waiting.values_mut().next().and_then(Option::take);
        drop(state);
        if let Some(next) = next {
            next.wake();
        }
    }
}

impl State {
    fn has_before(&self, claim: Claim) -> bool {
        let first = self.waiting.keys().next();
        first.is_some_and(|first| *first < claim)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn has_turn(turns: &Turns, claim: Claim) -> bool {
        turns.wait(claim).now_or_never().is_some()
    }

    #[test]
    fn turns_go_by_number_and_never_interrupt_the_holder() {
        let turns = Turns::default();
        let [third, second] = [3, 2].map(|number| turns.join(number));
        assert!(!has_turn(&turns, third));
        assert!(has_turn(&turns, second));

        let first = turns.join(1);
        assert!(!has_turn(&turns, first));
        turns.rejoin(second);
        assert!(!has_turn(&turns, second));
        assert!(has_turn(&turns, first));

        turns.leave(second);
        assert!(!has_turn(&turns, third));
        turns.leave(first);
        assert!(has_turn(&turns, third));
    }
}
