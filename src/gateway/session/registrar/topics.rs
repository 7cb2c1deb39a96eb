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
//!
//! *Memberships* of rules are topics too, see [`super::members`]. They have their own queue,
//! because no registration has to wait for them.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use switchboard_directory::limits::OP_TOPICS_MAX;
use switchboard_directory::scope::Membership;
use switchboard_directory::{Op, OpOutcome, Revision};
use switchboard_runtime::random::Hashing;
use switchboard_wire::close::CloseCode;
use tokio::time::Instant;

use super::{DirectoryClient, Registrar};
use crate::connection::handle::Handle;
use crate::connection::reply::SubscriptionError;
use crate::session::subscription::UnconfirmedSubscription;
use crate::table::subscriptions::is_rule_membership;

/// Topics of this gateway, and the requests that wait for them.
#[derive(Debug, Default)]
pub(super) struct TopicJoins {
    /// Topics to join or to leave, each once.
    due: VecDeque<Arc<str>>,
    due_memberships: VecDeque<Arc<str>>,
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
    memberships: Vec<Arc<str>>,
    /// Whether the limit of memberships has ended one of the subscriptions.
    is_over_limit: bool,
    since: Instant,
    /// Number of topics and memberships that are not joined yet.
    open: usize,
    revision: Revision,
}

/// Joins and leaves of one batch.
#[derive(Default)]
pub(super) struct TopicOps {
    pub(super) ops: Vec<Op>,
    /// Number of their topics.
    pub(super) topics: usize,
    /// Length of the names of these topics.
    pub(super) bytes: usize,
}

/// Direction of a topic operation.
enum Change {
    Join,
    Leave,
}

impl TopicJoins {
    /// Number of topics that wait to be joined or left.
    pub(super) fn queued(&self) -> usize {
        self.due.len()
    }

    /// Number of memberships of rules that wait to be joined or left.
    pub(super) fn queued_memberships(&self) -> usize {
        self.due_memberships.len()
    }

    /// Queues the join of a topic, unless it was sent. Returns its revision if it is committed.
    pub(super) fn join(&mut self, topic: &Arc<str>) -> Option<Revision> {
        match self.sent.get(topic) {
            Some(JoinState::At(revision)) => return Some(*revision),
            Some(JoinState::UnderWay(_)) => {}
            None => self.mark_due(Arc::clone(topic)),
        }
        None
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
        self.due_memberships.clear();
        self.is_due.clear();
    }

    /// Removes a request.
    fn remove(&mut self, id: u64) -> Option<UnconfirmedSubscription> {
        let PendingSubscription {
            subscribe,
            memberships,
            ..
        } = self.requests.remove(&id)?;
        for topic in subscribe.topics.iter().chain(&memberships) {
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
        if !self.is_due.insert(Arc::clone(&topic)) {
            return;
        }

        if is_rule_membership(&topic) {
            self.due_memberships.push_back(topic);
        } else {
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
                    is_over_limit,
                    ..
                }) = self.requests.remove(&id)
            {
                subscribe.answer(if is_over_limit {
                    Err(SubscriptionError::too_many_memberships())
                } else {
                    Ok(revision)
                });
            }
        }
    }
}

impl<A: DirectoryClient> Registrar<A> {
    /// Confirms a subscription in the directory. The client is subscribed on this gateway already,
    /// and gets its answer when the joins of its topics and of these memberships are committed.
    pub(super) fn subscribed(
        &mut self,
        subscribe: UnconfirmedSubscription,
        memberships: Vec<Arc<str>>,
    ) {
        if self.joins.requests.len() >= self.limits.queue_max {
            self.refuse(subscribe, SubscriptionError::overloaded());
            return;
        }

        let joins = &mut self.joins;
        let id = joins.last_request + 1;
        let mut open = 0;
        let mut revision = 0;
        for topic in subscribe.topics.iter().chain(&memberships) {
            if let Some(at) = joins.join(topic) {
                revision = revision.max(at);
                continue;
            }

            open += 1;
            joins.waiters.entry(Arc::clone(topic)).or_default().push(id);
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
                memberships,
                is_over_limit: false,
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
            self.subscribed(subscribe, Vec::new());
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
        let mut due = TopicOps::default();
        if let Some(report) = self.members.take_report() {
            due.ops.push(report);
            due.topics += 1;
        }

        for of_rules in [false, true] {
            let mut join = Vec::new();
            let mut leave = Vec::new();
            while due.topics < topics_max && due.bytes < bytes_max {
                let queue = if of_rules {
                    &mut self.joins.due_memberships
                } else {
                    &mut self.joins.due
                };
                let Some(topic) = queue.pop_front() else {
                    break;
                };
                let Some(change) = self.decide(&topic, seq) else {
                    continue;
                };

                due.topics += 1;
                due.bytes += topic.len();
                match change {
                    Change::Join => join.push(topic),
                    Change::Leave => leave.push(topic),
                }
            }

            // The directory refuses a whole operation, so each membership has its own.
            let joins_per_op = if of_rules { 1 } else { OP_TOPICS_MAX };
            let joins = join.chunks(joins_per_op).map(|topics| Op::Join {
                topics: topics.to_vec(),
            });
            let leaves = leave.chunks(OP_TOPICS_MAX).map(|topics| Op::Leave {
                topics: topics.to_vec(),
            });
            due.ops.reserve_exact(joins.len() + leaves.len());
            due.ops.extend(joins.chain(leaves));
        }
        due
    }

    /// Decides whether the batch `seq` joins or leaves a topic that was due.
    fn decide(&mut self, topic: &Arc<str>, seq: u64) -> Option<Change> {
        self.joins.is_due.remove(topic);

        let is_sent = self.joins.sent.contains_key(topic);
        match (self.table.subscriptions().is_wanted(topic), is_sent) {
            (true, false) => {
                let state = JoinState::UnderWay(seq);
                self.joins.sent.insert(Arc::clone(topic), state);
                Some(Change::Join)
            }
            (false, true) => {
                self.joins.sent.remove(topic);
                Some(Change::Leave)
            }
            (true, true) => None,
            (false, false) => {
                // All clients that asked for the topic have left it since.
                let revision = self.joins.revision;
                self.joins.settle(topic, revision);
                self.settle_membership(topic);
                None
            }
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
            if let Some(membership) = membership_in(topics) {
                let why = SubscriptionError::too_many_memberships();
                self.give_up_membership(seq, membership, &why);
                return;
            }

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
                // The membership was left since, and its next join may be refused.
                None if is_rule_membership(topic) && self.joins.is_due.contains(topic) => continue,
                None => {}
            }
            self.joins.settle(topic, revision);
            self.settle_membership(topic);
        }
    }

    /// Gives up topics that this batch does not join. Requests that wait for them are refused.
    /// Clients that had them in a former session are closed, because they have to find another
    /// gateway.
    pub(super) fn give_up_topics(&mut self, seq: u64, op: &Op, why: &SubscriptionError) {
        if matches!(op, Op::MembersReported { .. }) {
            self.members.note_lost_report();
        }

        let Op::Join { topics } = op else { return };
        if let Some(membership) = membership_in(topics) {
            self.give_up_membership(seq, membership, why);
            return;
        }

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

    /// Gives up a membership that this batch does not join. Requests that wait for it are refused.
    /// Subscriptions that were confirmed before stay.
    fn give_up_membership(&mut self, seq: u64, membership: &Arc<str>, why: &SubscriptionError) {
        // The membership was left and joined again since, so a later batch decides.
        if matches!(self.joins.sent.get(membership), Some(JoinState::UnderWay(by)) if *by != seq) {
            return;
        }
        self.joins.sent.remove(membership);

        let is_limit = *why == SubscriptionError::too_many_memberships();
        let member = Membership::of(membership).expect("the caller has checked the name");
        let topic = member.stored_topic();
        let subscriptions = self.table.subscriptions();

        for id in self
            .joins
            .waiters
            .get(membership)
            .cloned()
            .unwrap_or_default()
        {
            let Some(waiting) = self.joins.requests.get_mut(&id) else {
                continue;
            };
            let serial = waiting.subscribe.handle.serial();
            if is_limit {
                waiting.subscribe.handle.note_membership_limit();
            }

            if is_limit && waiting.subscribe.is_admission {
                waiting.is_over_limit |= subscriptions.has(serial, &topic);
                subscriptions.unsubscribe(serial, std::slice::from_ref(&topic));
            } else if let Some(subscribe) = self.joins.remove(id) {
                self.refuse(subscribe, why.clone());
            }
        }

        let revision = self.joins.revision;
        self.joins.settle(membership, revision);
        if subscriptions.is_wanted(membership) {
            self.members.note_missing(membership, why);
        } else {
            self.settle_membership(membership);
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
    pub(super) fn refuse(&self, subscribe: UnconfirmedSubscription, why: SubscriptionError) {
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

/// Membership of a rule that an operation with these topics joins.
fn membership_in(topics: &[Arc<str>]) -> Option<&Arc<str>> {
    topics.first().filter(|topic| is_rule_membership(topic))
}
