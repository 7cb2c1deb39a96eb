//! Frames for a client other than pushes: answers, notices and presence.
//!
//! Answers and notices have the limits of a queue, beyond which the client is closed. Presence
//! closes no client: a viewer that is behind gets the newest state of a topic in place of its
//! changes. All viewers share that state, so it costs a queue nothing.

use std::collections::VecDeque;
use std::sync::Arc;

use super::{BufferLimits, Outbox};
use crate::connection::close_reason::CloseReason;
use crate::connection::reply::{Notice, PresenceFrame, Reply};

/// Part of the bytes of a queue that changes of presence may take.
const PRESENCE_DIVISOR: usize = 4;

/// Waiting frames of one client.
#[derive(Debug, Default)]
pub(super) struct Replies {
    answers: Vec<Reply>,
    answer_bytes: usize,
    /// Each topic once. A topic keeps its place when it gets news, so that all have their turn.
    presence: VecDeque<(Arc<str>, PresenceBacklog)>,
    change_bytes: usize,
}

/// Presence of one topic that its viewer lacks.
#[derive(Debug)]
enum PresenceBacklog {
    Changes(Vec<Reply>),
    State(Arc<PresenceFrame>),
}

impl PresenceBacklog {
    fn change_bytes(&self) -> usize {
        match self {
            Self::Changes(changes) => changes.iter().map(Reply::memory_bytes).sum(),
            Self::State(_) => 0,
        }
    }
}

impl Replies {
    fn add_presence(
        &mut self,
        topic: &Arc<str>,
        change: Option<Reply>,
        state: &Arc<PresenceFrame>,
        bytes_max: usize,
    ) {
        let place = self
            .presence
            .iter()
            .position(|(queued, _)| queued == topic)
            .unwrap_or_else(|| {
                self.presence
                    .push_back((Arc::clone(topic), PresenceBacklog::Changes(Vec::new())));
                self.presence.len() - 1
            });
        let (_, backlog) = &mut self.presence[place];

        // A single change fits whatever its size.
        let fits = |change: &Reply| {
            self.change_bytes == 0 || self.change_bytes + change.memory_bytes() <= bytes_max
        };
        if let Some(change) = change.filter(fits)
            && let PresenceBacklog::Changes(changes) = backlog
        {
            self.change_bytes += change.memory_bytes();
            changes.push(change);
        } else {
            self.change_bytes -= backlog.change_bytes();
            *backlog = PresenceBacklog::State(Arc::clone(state));
        }
    }

    /// Takes all answers, because later pushes rely on them, and about `bytes_max` of presence.
    fn take(&mut self, bytes_max: usize) -> Vec<Reply> {
        let mut due = std::mem::take(&mut self.answers);
        self.answer_bytes = 0;

        let mut bytes = 0;
        while bytes < bytes_max
            && let Some((_, backlog)) = self.presence.pop_front()
        {
            let first = due.len();
            self.change_bytes -= backlog.change_bytes();
            match backlog {
                PresenceBacklog::Changes(changes) => due.extend(changes),
                PresenceBacklog::State(state) => due.push(Reply::Notice(Notice::Presence(state))),
            }
            bytes += due[first..].iter().map(Reply::bytes).sum::<usize>();
        }
        due
    }
}

impl Outbox {
    /// Queues an answer or a notice. Returns whether the client is closed because it does not read.
    pub(crate) fn reply(&mut self, reply: Reply, limits: BufferLimits) -> bool {
        let is_full = self
            .replies
            .as_ref()
            .filter(|replies| !replies.answers.is_empty())
            .is_some_and(|replies| {
                // The rate limit of the client bounds the number of its answers.
                let has_too_many =
                    matches!(reply, Reply::Notice(_)) && replies.answers.len() >= limits.messages;
                // Large answers can come at once, and a socket that takes data gets them at once.
                has_too_many
                    || (self.is_stalled()
                        && replies.answer_bytes + reply.memory_bytes() > limits.bytes)
            });

        if is_full {
            self.close(CloseReason::slow(limits));
        }

        self.add_reply(reply);
        is_full
    }

    /// Queues a reply whose kind has a limit of its own.
    pub(super) fn add_reply(&mut self, reply: Reply) {
        if self.is_ending() {
            return;
        }

        // The client may have more topics from this revision on.
        self.since = self.since.max(reply.revision().unwrap_or_default());

        let replies = self.replies.get_or_insert_default();
        replies.answer_bytes += reply.memory_bytes();
        replies.answers.push(reply);
    }

    /// Queues the change that has led to a `state` of presence. A client that is behind gets the
    /// state itself, as every client does without a change.
    pub(crate) fn show_presence(
        &mut self,
        topic: &Arc<str>,
        change: Option<&Arc<str>>,
        state: &Arc<PresenceFrame>,
        limits: BufferLimits,
    ) {
        if !self.is_ending() {
            let change = change.map(|text| Reply::Notice(Notice::Frame(Arc::clone(text))));
            self.replies.get_or_insert_default().add_presence(
                topic,
                change,
                state,
                limits.bytes / PRESENCE_DIVISOR,
            );
        }
    }

    /// Drops the waiting presence of these topics.
    pub(crate) fn end_presence(&mut self, topics: &[Arc<str>]) {
        if let Some(replies) = &mut self.replies {
            replies
                .presence
                .retain(|(topic, _)| !topics.contains(topic));
            replies.change_bytes = replies
                .presence
                .iter()
                .map(|(_, backlog)| backlog.change_bytes())
                .sum();
        }
    }

    pub(super) fn reply_bytes(&self) -> usize {
        self.replies
            .as_ref()
            .map_or(0, |replies| replies.answer_bytes + replies.change_bytes)
    }

    /// Takes the replies of the next burst.
    pub(super) fn take_replies(&mut self, bytes_max: usize) -> Vec<Reply> {
        let Some(replies) = &mut self.replies else {
            return Vec::new();
        };

        let due = replies.take(bytes_max);
        if replies.presence.is_empty() {
            self.replies = None;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::reply::{ChannelFrames, TopicChanges, UserChanges};

    const LIMITS: BufferLimits = BufferLimits {
        messages: 100,
        bytes: 4000,
    };

    /// Queues a change of 400 bytes, which leads to a state of 5,000.
    fn change(outbox: &mut Outbox, topic: &str, number: u32) {
        let text = format!("state {topic}{number}");
        let state = PresenceFrame::new(5000, move || text);
        let change = format!("{:400}", format!("change {topic}{number}")).into();
        outbox.show_presence(&topic.into(), Some(&change), &state, LIMITS);
    }

    fn burst(outbox: &mut Outbox) -> Vec<String> {
        let text = |reply| match reply {
            Reply::Notice(Notice::Frame(text)) => text.trim_end().to_owned(),
            Reply::Notice(Notice::Presence(state)) => state.text().to_owned(),
            other => panic!("{other:?}"),
        };
        outbox.take_replies(1000).into_iter().map(text).collect()
    }

    #[test]
    fn a_viewer_that_is_behind_gets_the_newest_state_of_one_topic_after_the_other() {
        let mut outbox = Outbox::default();
        change(&mut outbox, "a", 1);
        change(&mut outbox, "a", 2);
        assert_eq!(burst(&mut outbox), ["change a1", "change a2"]);

        outbox.set_stalled(true);
        for number in 3..=500 {
            for topic in ["a", "b", "c"] {
                change(&mut outbox, topic, number);
            }
            assert!(outbox.reply_bytes() <= LIMITS.bytes / PRESENCE_DIVISOR);
        }
        assert_eq!(burst(&mut outbox), ["state a500"]);

        change(&mut outbox, "a", 501);
        outbox.end_presence(&["b".into()]);
        outbox.reply(Reply::Notice(Notice::Frame("answer".into())), LIMITS);
        assert_eq!(burst(&mut outbox), ["answer", "state c500"]);
        assert_eq!(burst(&mut outbox), ["change a501"]);
        assert!(outbox.replies.is_none() && !outbox.is_ending());
    }

    #[test]
    fn every_kind_of_reply_counts_its_bytes_for_a_client_that_does_not_read() {
        let text = "1".repeat(1500);
        let id = || Some(serde_json::value::RawValue::from_string(text.clone()).unwrap());
        let shared = || vec![Arc::from(&*text)];
        let users = || UserChanges {
            online: vec![text.clone()],
            offline: Vec::new(),
            revision: 1,
        };
        let kinds: [&dyn Fn() -> Reply; 6] = [
            &|| Reply::Subscribed(id(), 1, Box::default()),
            &|| {
                Reply::Refusal(
                    id(),
                    crate::connection::reply::SubscriptionError::too_early(),
                )
            },
            &|| Reply::Notice(Notice::Frame(text.as_str().into())),
            &|| Reply::Notice(Notice::Users(Arc::new(users()))),
            &|| {
                Reply::Notice(Notice::Topics(Arc::new(TopicChanges {
                    begins: true,
                    topics: shared(),
                })))
            },
            &|| {
                Reply::Notice(Notice::Channel(Arc::new(ChannelFrames {
                    channel: "c".into(),
                    frames: shared(),
                })))
            },
        ];
        for kind in kinds {
            for is_stalled in [false, true] {
                let mut outbox = Outbox::default();
                outbox.set_stalled(is_stalled);
                assert_eq!(
                    [(); 4].map(|()| outbox.reply(kind(), LIMITS)),
                    [false, false, is_stalled, false]
                );
                assert_eq!(
                    (outbox.is_ending(), outbox.reply_bytes() == 0),
                    (is_stalled, is_stalled)
                );
            }
        }
    }
}
