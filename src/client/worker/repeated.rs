//! Results of messages that senders may repeat, so that each takes effect once.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use tokio::sync::watch;

use super::message::Outcome;

/// Prefix of the IDs of messages with an idempotency key. Only these are repeated with their ID.
const KEYED_PREFIX: &str = "m-k-";

/// Time for which a result is known. Gateways remember keys as long by default.
const KNOWN_FOR: Duration = Duration::from_secs(300);

/// Maximum number of results. Each has the reply of the program.
const RESULTS_MAX: usize = 10_000;

/// ID of a message, and connection that it was for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    id: String,
    connection: String,
}

impl Key {
    fn new(id: &str, connection: &str) -> Self {
        Self {
            id: id.to_owned(),
            connection: connection.to_owned(),
        }
    }
}

/// Results of the latest messages, complete or not.
#[derive(Debug, Default)]
pub(super) struct RepeatedMessages {
    outcomes: HashMap<Key, watch::Receiver<Option<Outcome>>>,
    /// Keys with the times at which they came, the oldest first.
    order: VecDeque<(Duration, Key)>,
}

impl RepeatedMessages {
    /// Result of an earlier message with this ID. A message that was dropped in the inbox has none,
    /// and may come again.
    pub(super) fn find(
        &self,
        id: &str,
        connection: &str,
    ) -> Option<watch::Receiver<Option<Outcome>>> {
        let outcome = self.outcomes.get(&Key::new(id, connection))?;
        let is_lost = outcome.has_changed().is_err() && outcome.borrow().is_none();
        (!is_lost).then(|| outcome.clone())
    }

    /// Remembers a message that has just arrived, if it can be repeated.
    pub(super) fn add(
        &mut self,
        id: &str,
        connection: &str,
        outcome: &watch::Receiver<Option<Outcome>>,
        now: Duration,
    ) {
        if !id.starts_with(KEYED_PREFIX) {
            return;
        }

        let is_over = |at: Duration| now.saturating_sub(at) > KNOWN_FOR;
        while self.order.len() >= RESULTS_MAX
            || self.order.front().is_some_and(|(at, _)| is_over(*at))
        {
            if let Some((_, key)) = self.order.pop_front() {
                self.outcomes.remove(&key);
            }
        }

        let key = Key::new(id, connection);
        if self.outcomes.insert(key.clone(), outcome.clone()).is_none() {
            self.order.push_back((now, key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use switchboard_wire::http::TargetStatus;

    #[test]
    fn a_keyed_message_is_known_for_a_while_and_no_other() {
        let mut repeated = RepeatedMessages::default();
        let (sender, outcome) = watch::channel(None);
        repeated.add("m-1", "c-1-1", &outcome, Duration::ZERO);
        repeated.add("m-k-1", "c-1-1", &outcome, Duration::ZERO);
        assert!(
            repeated.find("m-1", "c-1-1").is_none() && repeated.find("m-k-1", "c-1-2").is_none()
        );
        sender.send_replace(Some(TargetStatus::Acked.into()));
        let known = repeated.find("m-k-1", "c-1-1").expect("it is known");
        assert_eq!(
            known.borrow().as_ref().map(|outcome| outcome.status),
            Some(TargetStatus::Acked)
        );
        repeated.add("m-k-2", "c-1-1", &outcome, KNOWN_FOR * 2);
        assert!(repeated.find("m-k-1", "c-1-1").is_none());
        for n in 0..RESULTS_MAX {
            repeated.add(&format!("m-k-x{n}"), "c-1-1", &outcome, KNOWN_FOR * 2);
        }
        assert_eq!(
            (repeated.outcomes.len(), repeated.order.len()),
            (RESULTS_MAX, RESULTS_MAX)
        );
    }

    #[test]
    fn a_message_that_was_lost_in_an_inbox_may_come_again() {
        let mut repeated = RepeatedMessages::default();
        let (sender, outcome) = watch::channel(None);
        repeated.add("m-k-1", "c-1-1", &outcome, Duration::ZERO);
        assert!(
            repeated.find("m-k-1", "c-1-1").is_some(),
            "it is being handled"
        );
        drop(sender);
        assert!(repeated.find("m-k-1", "c-1-1").is_none());
    }
}
