//! Topics that have subscribers on this gateway, as registered in the directory.
//!
//! *Order.* The gateway joins a topic when the topic has subscribers here, and leaves the topic
//! when it has none. The registrar decides that when it gathers a batch, by the subscribers at that
//! moment and by the last operation that it sent. Batches take effect in order, so the directory
//! ends up with the state of the table, however often subscribers come and go. A storm of them
//! costs at most one operation for each topic and batch.
//!
//! *Answers.* A client learns that it is subscribed when the join is committed: every push that is
//! resolved at that revision or later comes here. A lost session takes its joins with it. The
//! registrar repeats them before it registers the connections, and waiting requests go on waiting.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use switchboard_directory::limits::OP_TOPICS_MAX;
use switchboard_directory::{Op, OpOutcome, Revision};
use switchboard_runtime::random::Hashing;
use switchboard_wire::close::CloseCode;
use tokio::time::Instant;

use super::{DirectoryClient, Registrar};
use crate::connection::handle::Handle;
use crate::connection::reply::SubscriptionError;
use crate::session::subscription::UnconfirmedSubscription;

/// Topics of this gateway, and the requests that wait for them.
#[derive(Debug, Default)]
pub(super) struct TopicJoins {
    /// Topics to join or to leave, each once.
    due: VecDeque<Arc<str>>,
    is_due: HashSet<Arc<str>, Hashing>,
    /// Topics that are joined, or will be by a batch in flight.
    sent: HashMap<Arc<str>, JoinState, Hashing>,
    /// Waiting requests, by topic.
    waiters: HashMap<Arc<str>, Vec<u64>, Hashing>,
    /// Waiting requests, the oldest first.
    requests: BTreeMap<u64, PendingSubscription>,
    last_request: u64,
    /// Newest revision of all answers.
    revision: Revision,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum JoinState {
    /// Joined by the batch with this number, which is in flight.
    UnderWay(u64),
    At(Revision),
}

#[derive(Debug)]
struct PendingSubscription {
    subscribe: UnconfirmedSubscription,
    since: Instant,
    /// Number of topics that are not joined yet.
    open: usize,
    revision: Revision,
}

/// Joins and leaves of one batch.
pub(super) struct TopicOps {
    pub(super) ops: Vec<Op>,
    /// Number of their topics.
    pub(super) topics: usize,
    /// Length of the names of these topics.
    pub(super) bytes: usize,
}

impl TopicJoins {
    /// Number of topics that wait to be joined or left.
    pub(super) fn queued(&self) -> usize {
        self.due.len()
    }

    /// Time since which the oldest request waits.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.requests
            .first_key_value()
            .map(|(_, waiting)| waiting.since)
    }

    /// Takes note that all batches after `seq` have moved up by one number.
    pub(super) fn move_up(&mut self, seq: u64) {
        for joined in self.sent.values_mut() {
            if let JoinState::UnderWay(by) = joined
                && *by > seq
            {
                *by -= 1;
            }
        }
    }

    /// Forgets the joins of a session that has ended. Waiting requests go on waiting.
    pub(super) fn forget(&mut self) {
        self.sent.clear();
        self.due.clear();
        self.is_due.clear();
    }

    /// Removes a request.
    fn remove(&mut self, id: u64) -> Option<UnconfirmedSubscription> {
        let PendingSubscription { subscribe, .. } = self.requests.remove(&id)?;
        for topic in &subscribe.topics {
            if let Some(waiters) = self.waiters.get_mut(topic) {
                waiters.retain(|waiter| *waiter != id);
                if waiters.is_empty() {
                    self.waiters.remove(topic);
                }
            }
        }
        Some(subscribe)
    }

    fn mark_due(&mut self, topic: Arc<str>) {
        if self.is_due.insert(Arc::clone(&topic)) {
            self.due.push_back(topic);
        }
    }

    /// Informs the requests that wait for this topic: it is joined, or nobody needs it any more.
    fn settle(&mut self, topic: &str, revision: Revision) {
        for id in self.waiters.remove(topic).unwrap_or_default() {
            let Some(waiting) = self.requests.get_mut(&id) else {
                continue;
            };

            waiting.open -= 1;
            waiting.revision = waiting.revision.max(revision);
            if waiting.open == 0
                && let Some(PendingSubscription {
                    subscribe,
                    revision,
                    ..
                }) = self.requests.remove(&id)
            {
                subscribe.answer(Ok(revision));
            }
        }
    }
}

impl<A: DirectoryClient> Registrar<A> {
    /// Confirms a subscription in the directory. The client is subscribed on this gateway already,
    /// and gets its answer when the join is committed.
    pub(super) fn subscribed(&mut self, subscribe: UnconfirmedSubscription) {
        if self.joins.requests.len() >= self.limits.queue_max {
            self.refuse(subscribe, SubscriptionError::overloaded());
            return;
        }

        let joins = &mut self.joins;
        let id = joins.last_request + 1;
        let mut open = 0;
        let mut revision = 0;
        for topic in &subscribe.topics {
            if let Some(JoinState::At(at)) = joins.sent.get(topic) {
                revision = revision.max(*at);
                continue;
            }

            open += 1;
            joins.waiters.entry(Arc::clone(topic)).or_default().push(id);
            if !joins.sent.contains_key(topic) {
                joins.mark_due(Arc::clone(topic));
            }
        }

        if open == 0 {
            subscribe.answer(Ok(revision.max(joins.revision)));
            return;
        }

        joins.last_request = id;
        joins.requests.insert(
            id,
            PendingSubscription {
                subscribe,
                since: Instant::now(),
                open,
                revision,
            },
        );
    }

    /// Registers a client that wants to be subscribed to topics from the beginning.
    pub(super) fn register_with(&mut self, handle: &Arc<Handle>, topics: Vec<Arc<str>>) {
        self.register(Arc::clone(handle));
        if handle.is_ending() {
            return;
        }

        if let Some(subscribe) = UnconfirmedSubscription::first(&self.table, handle, topics) {
            self.subscribed(subscribe);
        }
    }

    /// Looks at the topics that have lost their last subscribers.
    pub(super) fn take_emptied(&mut self) {
        for topic in self.table.subscriptions().emptied() {
            self.joins.mark_due(topic);
        }
    }

    /// Takes the topic operations for the batch `seq`: at most `topics_max` topics, and about
    /// `bytes_max` bytes.
    pub(super) fn due_joins(&mut self, seq: u64, topics_max: usize, bytes_max: usize) -> TopicOps {
        let mut join = Vec::new();
        let mut leave = Vec::new();
        let mut count = 0;
        let mut bytes = 0;

        while count < topics_max && bytes < bytes_max {
            let Some(topic) = self.joins.due.pop_front() else {
                break;
            };
            self.joins.is_due.remove(&topic);

            let is_sent = self.joins.sent.contains_key(&topic);
            match (self.table.subscriptions().is_wanted(&topic), is_sent) {
                (true, false) => {
                    self.joins
                        .sent
                        .insert(Arc::clone(&topic), JoinState::UnderWay(seq));
                    join.push(Arc::clone(&topic));
                }
                (false, true) => {
                    self.joins.sent.remove(&topic);
                    leave.push(Arc::clone(&topic));
                }
                (true, true) => continue,
                (false, false) => {
                    // All clients that asked for the topic have left it since.
                    let revision = self.joins.revision;
                    self.joins.settle(&topic, revision);
                    continue;
                }
            }

            count += 1;
            bytes += topic.len();
        }

        let joins = join.chunks(OP_TOPICS_MAX).map(|topics| Op::Join {
            topics: topics.to_vec(),
        });
        let leaves = leave.chunks(OP_TOPICS_MAX).map(|topics| Op::Leave {
            topics: topics.to_vec(),
        });
        TopicOps {
            ops: joins.chain(leaves).collect(),
            topics: count,
            bytes,
        }
    }

    /// Handles the outcome of a topic operation.
    pub(super) fn conclude_topics(
        &mut self,
        seq: u64,
        op: &Op,
        outcome: &OpOutcome,
        revision: Revision,
    ) {
        self.joins.revision = self.joins.revision.max(revision);

        let Op::Join { topics } = op else { return };
        if let OpOutcome::Refused(refused) = outcome {
            tracing::warn!(
                %refused,
                topics = topics.len(),
                "the directory takes no more topics of this gateway"
            );
            self.give_up_topics(seq, op, &SubscriptionError::too_many_topics());
            return;
        }

        for topic in topics {
            match self.joins.sent.get_mut(topic) {
                // The topic was left and joined again since, so a later batch decides.
                Some(JoinState::UnderWay(by)) if *by != seq => continue,
                Some(joined) => *joined = JoinState::At(revision),
                None => {}
            }
            self.joins.settle(topic, revision);
        }
    }

    /// Gives up topics that this batch does not join. Requests that wait for them are refused.
    /// Clients that had them in a former session are closed, because they have to find another
    /// gateway.
    pub(super) fn give_up_topics(&mut self, seq: u64, op: &Op, why: &SubscriptionError) {
        let Op::Join { topics } = op else { return };
        for topic in topics {
            if self.joins.sent.get(topic) != Some(&JoinState::UnderWay(seq)) {
                continue;
            }

            self.joins.sent.remove(topic);
            for id in self.joins.waiters.get(topic).cloned().unwrap_or_default() {
                if let Some(subscribe) = self.joins.remove(id) {
                    self.refuse(subscribe, why.clone());
                }
            }

            for serial in self.table.subscriptions().of(topic).iter() {
                if let Some(handle) = self.table.get(serial) {
                    handle.close(CloseCode::Overloaded);
                }
            }
        }
    }

    /// Refuses the requests that have waited for too long.
    pub(super) fn give_up_late(&mut self) {
        while let Some((&id, waiting)) = self.joins.requests.first_key_value()
            && waiting.since.elapsed() >= self.limits.register_wait
            && let Some(subscribe) = self.joins.remove(id)
        {
            self.refuse(subscribe, SubscriptionError::no_leader());
        }
    }

    /// Refuses a request, and removes the subscriptions that it has added.
    fn refuse(&self, subscribe: UnconfirmedSubscription, why: SubscriptionError) {
        self.table
            .subscriptions()
            .unsubscribe(subscribe.handle.serial(), &subscribe.added);
        subscribe.answer(Err(why));
    }

    /// Joins all topics with subscribers anew, in a new session.
    pub(super) fn join_all(&mut self) {
        let wanted = self.table.subscriptions().topics();
        let waited_for: Vec<_> = self.joins.waiters.keys().cloned().collect();
        for topic in wanted.into_iter().chain(waited_for) {
            self.joins.mark_due(topic);
        }
    }
}
