//! Topics with a subscriber that takes no data.
//!
//! A topic has one push in flight, so each wait for that subscriber would delay all the others.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::receiver::Receiver;

/// Duration from which a push that misses a subscriber has waited for it.
const SLOW: Duration = Duration::from_secs(1);

/// Time until the next push to such a topic waits for the writes again.
const REMEMBERED: Duration = Duration::from_secs(60);

/// Topics whose pushes wait for no write, each with the end of that time.
#[derive(Debug, Default)]
pub(crate) struct SlowTopics(HashMap<Receiver, Instant>);

impl SlowTopics {
    /// Records a push that has reached only some of its connections.
    pub(crate) fn note_partial(&mut self, receiver: &Receiver, took: Duration) {
        if took < SLOW || matches!(receiver, Receiver::User(_)) {
            return;
        }

        let now = Instant::now();
        self.0.retain(|_, until| *until > now);
        self.0.insert(receiver.clone(), now + REMEMBERED);
    }

    pub(crate) fn contains(&self, receiver: &Receiver) -> bool {
        let until = self.0.get(receiver);
        until.is_some_and(|until| *until > Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_topic_that_was_waited_for_is_slow_and_only_for_a_time() {
        let room = Receiver::Topic("room".into());
        let user = Receiver::User("ann".into());
        let mut slow = SlowTopics::default();

        slow.note_partial(&room, SLOW / 2);
        slow.note_partial(&user, SLOW);
        assert!(!slow.contains(&room) && !slow.contains(&user));

        slow.note_partial(&room, SLOW);
        assert!(slow.contains(&room));

        tokio::time::advance(REMEMBERED).await;
        assert!(!slow.contains(&room));
    }
}
