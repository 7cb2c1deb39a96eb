//! Fan-out of a broadcast: one message for all subscribers of a topic, or for all clients of this
//! gateway.
//!
//! The shared part of the frame is encoded once; a connection adds its own `seq` and `granted`. The
//! fan-out yields to other tasks all the time, so that a million outboxes delay nobody.
//!
//! *Completeness.* Connected and detached clients are listed at one moment. A client that leaves or
//! returns afterwards gets the message nevertheless, at this gateway. If a client has moved to
//! another gateway, that gateway is told, unless the sender knew of the move.
//!
//! *Lateness.* A client that has come after the [cutoff](switchboard_wire::cutoff) of a broadcast
//! does not get it, unless it resumes an earlier connection.

use std::collections::HashSet;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use switchboard_api::shares::{SharePermit, Shares};
use switchboard_deadline::Deadline;
use switchboard_directory::{ConnectionId, Revision, Serial, scope};
use switchboard_runtime::random::Hashing;
use switchboard_runtime::task_set::TaskSet;
use switchboard_runtime::{clock, own_wakes};
use switchboard_wire::client::PushTail;
use switchboard_wire::delivery::{
    BroadcastFilter, BroadcastTotals, DeliveryFailure, DeliveryResult, Message, RESULTS_MAX,
    Receipt,
};
use switchboard_wire::peer::{ReplyError, TargetStatus};
use tokio::time::{MissedTickBehavior, interval};

use super::{OutgoingMessage, Sockets};
use crate::connection::handle::Handle;
use crate::delivery_results::PendingResults;
use crate::recovery::detached::ClientLocation;
use crate::table::subscriptions::Subscribers;

/// Approximate interval between the slices of a broadcast with a limited rate.
const SLICE_INTERVAL: Duration = Duration::from_millis(20);

/// Connections that are handled before other tasks run. A push that arrives meanwhile waits for
/// this number of writes at a time. With 128 its p99 doubles, and with 16 a frame costs more.
const YIELD_EVERY: usize = 32;

/// Written messages, or served clients, whose counting takes as long as handling one connection.
const COUNTED_AS_ONE: u64 = 128;

/// Broadcast that has entered the outboxes of its targets.
#[derive(Debug)]
pub(crate) struct PendingBroadcast {
    answers: Arc<PendingResults>,
    /// Targets; `None` for a connection that can't be written to now.
    ids: Arc<[Option<ConnectionId>]>,
    /// Connections that the sender has excluded.
    excepted: u64,
    /// Detached clients for which the message waits.
    queued: u64,
}

/// Broadcasts with a limited rate, and the limit of their number for each app.
#[derive(Debug)]
pub(crate) struct RateLimitedBroadcasts {
    places: Arc<Shares>,
    tasks: TaskSet,
}

/// Targets of a broadcast at the moment of its creation.
#[derive(Debug, Clone)]
pub(crate) struct Audience {
    serials: Subscribers,
    /// Detached clients, which may resume.
    detached: Subscribers,
    /// Clients that have moved to other gateways, perhaps unknown to the sender.
    elsewhere: Arc<[Serial]>,
    filter: Arc<BroadcastFilter>,
    /// Revision that the sender knew.
    resolved: Revision,
    /// Clients that have got their copy under an earlier topic of a list.
    served: Option<Arc<Serials>>,
}

type Serials = HashSet<Serial, Hashing>;

/// Audiences of the latest topics in a batch. A later topic of a list leaves out exactly these
/// clients, whoever has subscribed in between.
#[derive(Debug, Default)]
pub(crate) struct ListedTopics {
    topics: Vec<Arc<str>>,
    served: Arc<Serials>,
    /// Clients of the latest topic. They join `served` only if the list goes on.
    latest: [Subscribers; 2],
}

impl ListedTopics {
    /// Takes the clients of earlier topics out of the audience of this one.
    pub(crate) async fn apply(
        &mut self,
        sockets: &Sockets,
        topic: Option<&Arc<str>>,
        audience: &mut Audience,
    ) {
        let earlier = &audience.filter.except_topics;
        let known = self.topics.len();
        let goes_on = known > 0 && earlier.get(known - 1) == self.topics.last();
        if goes_on {
            let latest = std::mem::take(&mut self.latest);
            self.add_served(latest).await;
        } else if known > 0 {
            self.topics.clear();
            Arc::make_mut(&mut self.served).clear();
        }

        // A long list may have come in several frames.
        for missing in &earlier[self.topics.len()..] {
            let clients = sockets.table.subscriptions().of_and_detached(missing);
            self.add_served(clients.into()).await;
            self.topics.push(Arc::clone(missing));
        }
        audience.served = (!self.served.is_empty()).then(|| Arc::clone(&self.served));

        if let Some(topic) = topic {
            self.topics.push(Arc::clone(topic));
            self.latest = [audience.serials.clone(), audience.detached.clone()];
        }
    }

    async fn add_served(&mut self, clients: [Subscribers; 2]) {
        let served = Arc::make_mut(&mut self.served);
        let mut yielder = YieldCounter::default();
        for some in &clients {
            for (count, serial) in (1_u64..).zip(some.iter()) {
                served.insert(serial);
                if count.is_multiple_of(COUNTED_AS_ONE) {
                    yielder.next().await;
                }
            }
        }
    }
}

/// Counter of handled connections, which yields to other tasks at intervals.
#[derive(Debug, Default)]
pub(crate) struct YieldCounter(usize);

impl YieldCounter {
    /// Counts one connection, and yields if it is time.
    pub(crate) async fn next(&mut self) {
        self.0 += 1;
        if self.0 < YIELD_EVERY {
            return;
        }
        self.0 = 0;

        // Goes to the end of the queue, behind the sockets that were woken. `yield_now` would wait
        // until all of them are done, and until every other thread has run out of work and gone to
        // sleep.
        let mut is_queued = false;
        poll_fn(|context| {
            if is_queued {
                return Poll::Ready(());
            }
            is_queued = true;
            own_wakes::must_yield();
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}

impl Audience {
    pub(crate) fn new(
        sockets: &Sockets,
        message: &Message,
        filter: Arc<BroadcastFilter>,
        resolved: Revision,
    ) -> Self {
        // The topic without a name stands for all clients of its app.
        let (app, name) = scope::split(message.topic.as_deref().unwrap_or_default());
        let (serials, detached) = match message.topic.as_ref().filter(|_| !name.is_empty()) {
            Some(topic) => sockets.table.subscriptions().of_and_detached(topic),
            // In this order, a client that leaves meanwhile is in one of the two lists.
            None => (
                sockets.table.serials(app).into(),
                sockets.table.detached().serials(app).into(),
            ),
        };

        // Also in this order: a client that moves meanwhile is in one of the lists.
        let mut elsewhere = sockets
            .table
            .late_broadcasts()
            .moved_unnoticed(message.topic.as_ref(), resolved);
        elsewhere.retain(|serial| !serials.contains(*serial) && !detached.contains(*serial));

        Self {
            serials,
            detached,
            elsewhere: elsewhere.into(),
            filter,
            resolved,
            served: None,
        }
    }

    /// Takes out the clients that have come after the cutoff of a broadcast to this topic.
    pub(crate) async fn drop_newcomers(&mut self, sockets: &Sockets, topic: Option<&str>) {
        let now_ms = clock::boottime_ms();
        let Some(cutoff_ms) = self.filter.cutoff_ms.filter(|cutoff| *cutoff < now_ms) else {
            return;
        };
        let subscriptions = sockets.table.subscriptions();
        let topic = topic.filter(|topic| !scope::bare(topic).is_empty());
        if topic.is_some_and(|topic| !subscriptions.has_any_after(topic, cutoff_ms)) {
            return;
        }

        let is_newcomer = |serial| {
            let Some(ClientLocation::Here(handle)) = find(sockets, serial) else {
                return false;
            };
            // The outcome of a resume decides about the messages that wait for it.
            !handle.is_resuming()
                && match topic {
                    Some(topic) => subscriptions.is_after(serial, topic, cutoff_ms),
                    None => handle.is_newer_than(clock::boottime_ms() - cutoff_ms),
                }
        };

        let mut yielder = YieldCounter::default();
        for clients in [&mut self.serials, &mut self.detached] {
            let mut earlier = Vec::new();
            for serial in clients.iter() {
                if !is_newcomer(serial) {
                    earlier.push(serial);
                }
                yielder.next().await;
            }
            *clients = earlier.into();
        }
    }

    /// Encodes a message for this number of targets.
    fn entry(&self, sockets: &Sockets, message: Arc<Message>, targets: usize) -> OutgoingMessage {
        let tail = match &self.filter.id_of_list {
            Some(id) => PushTail::of(&Message {
                id: id.clone(),
                ..Message::clone(&message)
            }),
            None => PushTail::of(&message),
        };

        let entry = OutgoingMessage::new(
            tail.shared(self.resolved),
            message,
            PendingResults::new(targets),
        );
        sockets.connection_context.charge(&entry.tail);
        entry
    }

    /// Counts the connections that the message is for, and those that the sender has excluded.
    async fn count(&self, sockets: &Sockets) -> (u64, u64) {
        if self.filter.devices.is_empty() && self.filter.except.is_empty() {
            return (self.serials.len() as u64, 0);
        }

        let mut targets = 0;
        let mut excepted = 0;
        let mut yielder = YieldCounter::default();
        for serial in self.serials.iter() {
            match find(sockets, serial) {
                Some(ClientLocation::Here(handle)) if !self.selects_device(&handle) => {}
                Some(ClientLocation::Here(_)) if self.excepts(sockets, serial) => excepted += 1,
                Some(_) => targets += 1,
                None => {}
            }
            yielder.next().await;
        }

        (targets, excepted)
    }

    /// Keeps messages for detached clients, and adds them to `queued`, which has one count per
    /// message.
    async fn keep(&self, sockets: &Sockets, entries: &[OutgoingMessage], queued: &mut [u64]) {
        for serial in self.elsewhere.iter() {
            self.note_late(sockets, *serial, entries);
        }

        let mut yielder = YieldCounter::default();
        for serial in self
            .detached
            .iter()
            .filter(|serial| !self.serials.contains(*serial))
        {
            match find(sockets, serial) {
                Some(ClientLocation::Here(handle))
                    if self.selects_device(&handle) && !self.excepts(sockets, serial) =>
                {
                    self.keep_missed(sockets, &handle, entries, queued);
                }
                Some(ClientLocation::Moved(to)) => {
                    self.follow(sockets, serial, to, entries, queued);
                }
                _ => {}
            }
            yielder.next().await;
        }
    }

    /// Keeps messages for a client that does not get them now, because it is detached or about to
    /// be. If the client is back already, it gets them there.
    fn keep_missed(
        &self,
        sockets: &Sockets,
        handle: &Handle,
        entries: &[OutgoingMessage],
        queued: &mut [u64],
    ) {
        for (at, OutgoingMessage { message, tail, .. }) in entries.iter().enumerate() {
            if message.is_volatile {
                sockets.connection_context.metrics.volatile_dropped();
                continue;
            }

            let may_wait = message.keep_ms > 0;
            // A message with a key may have reached the client before it left.
            let is_repeated = || message.is_keyed && !sockets.remember(&message.id, handle);
            let is_noted = if may_wait {
                is_repeated() || handle.store_broadcast(tail, message.keep_ms.into())
            } else {
                handle.record_miss_of(tail)
            };

            if is_noted {
                queued[at] += u64::from(may_wait);
            } else if let Some(ClientLocation::Moved(to)) =
                sockets.table.detached().find(handle.serial())
            {
                return self.follow(
                    sockets,
                    handle.serial(),
                    to,
                    &entries[at..],
                    &mut queued[at..],
                );
            }
        }
    }

    /// Records that a moved client may miss these messages, if the sender did not know of the move.
    /// Returns `false` if the client has not moved to another gateway.
    fn note_late(&self, sockets: &Sockets, serial: Serial, entries: &[OutgoingMessage]) -> bool {
        let ids = entries
            .iter()
            .filter(|entry| !entry.message.is_volatile)
            .map(|entry| &*entry.message.id);
        sockets
            .table
            .late_broadcasts()
            .missed(serial, self.resolved, &self.filter, ids)
    }

    /// Gives messages to a client that has resumed with another connection, perhaps several times
    /// in a row. If the audience contains that connection, the client gets them anyway.
    fn follow(
        &self,
        sockets: &Sockets,
        mut from: Serial,
        mut to: ConnectionId,
        entries: &[OutgoingMessage],
        queued: &mut [u64],
    ) {
        let handle = loop {
            if self.note_late(sockets, from, entries) {
                return;
            }

            let is_excepted = self.filter.except.contains(&ConnectionId {
                epoch: to.epoch,
                serial: from,
            });
            if is_excepted || self.serials.contains(to.serial) || self.detached.contains(to.serial)
            {
                return;
            }

            match find(sockets, to.serial) {
                Some(ClientLocation::Here(handle)) if self.selects_device(&handle) => break handle,
                Some(ClientLocation::Moved(next)) => {
                    from = to.serial;
                    to = next;
                }
                _ => return,
            }
        };

        // Nobody waits for these results.
        let again = |entry: &OutgoingMessage| OutgoingMessage {
            answers: PendingResults::new(1),
            ..entry.clone()
        };
        let copies: Vec<_> = entries.iter().map(again).collect();
        let (_, taken) = self.enter_one(sockets, &handle, 0, &copies, queued);
        for count in &mut queued[..taken] {
            *count += 1;
        }
    }

    /// Puts messages into the outbox of a connection. Returns the id of the connection, unless
    /// nothing can be written to it now, and the number of messages that it took. If the client is
    /// about to leave, the other messages wait for it.
    fn enter_one(
        &self,
        sockets: &Sockets,
        handle: &Handle,
        position: usize,
        entries: &[OutgoingMessage],
        queued: &mut [u64],
    ) -> (Option<ConnectionId>, usize) {
        let target = handle.current_epoch().map(|epoch| ConnectionId {
            epoch,
            serial: handle.serial(),
        });
        let taken = match target {
            Some(target) => sockets.enter(handle, target, position, entries),
            None => {
                for entry in entries {
                    entry.answers.settle(position, TargetStatus::Gone);
                }
                0
            }
        };

        if taken < entries.len() && handle.is_ending() {
            self.keep_missed(sockets, handle, &entries[taken..], &mut queued[taken..]);
        }
        (target, taken)
    }

    fn selects_device(&self, handle: &Handle) -> bool {
        self.filter.devices.is_empty() || self.filter.devices.contains(&handle.client.device)
    }

    fn excepts(&self, sockets: &Sockets, serial: Serial) -> bool {
        self.filter
            .except
            .iter()
            .any(|id| sockets.table.names(*id, serial))
            || self
                .served
                .as_ref()
                .is_some_and(|all| all.contains(&serial))
    }
}

/// Location of the client whose connection is here, or was here a moment ago.
fn find(sockets: &Sockets, serial: Serial) -> Option<ClientLocation> {
    sockets
        .table
        .get(serial)
        .map(ClientLocation::Here)
        .or_else(|| sockets.table.detached().find(serial))
}

/// Puts messages into the outboxes of all targets. A connection gets all messages at once, and
/// writes them in one piece.
pub(crate) async fn enter(
    sockets: &Sockets,
    messages: Vec<Arc<Message>>,
    audience: Audience,
) -> Vec<PendingBroadcast> {
    let mut targets = Vec::new();
    let mut moved = Vec::new();
    let mut excepted = 0;
    let mut yielder = YieldCounter::default();
    for serial in audience.serials.iter() {
        match find(sockets, serial) {
            Some(ClientLocation::Here(handle)) if audience.selects_device(&handle) => {
                if audience.excepts(sockets, serial) {
                    excepted += 1;
                } else {
                    targets.push(handle);
                }
            }
            Some(ClientLocation::Moved(to)) => moved.push((serial, to)),
            _ => {}
        }
        yielder.next().await;
    }

    let entries: Vec<_> = messages
        .into_iter()
        .map(|message| audience.entry(sockets, message, targets.len()))
        .collect();

    let mut queued = vec![0; entries.len()];
    audience.keep(sockets, &entries, &mut queued).await;
    for (from, to) in moved {
        audience.follow(sockets, from, to, &entries, &mut queued);
    }

    let mut ids = Vec::with_capacity(targets.len());
    for (position, handle) in targets.into_iter().enumerate() {
        let (id, _) = audience.enter_one(sockets, &handle, position, &entries, &mut queued);
        ids.push(id);
        yielder.next().await;
    }

    let ids: Arc<[_]> = ids.into();
    entries
        .into_iter()
        .zip(queued)
        .map(|(entry, queued)| PendingBroadcast {
            answers: entry.answers,
            ids: Arc::clone(&ids),
            excepted,
            queued,
        })
        .collect()
}

/// Waits until all results are known, or until the deadline.
pub(crate) async fn result(
    sockets: &Sockets,
    broadcast: PendingBroadcast,
    deadline: Deadline,
) -> DeliveryResult {
    let PendingBroadcast {
        answers,
        ids,
        excepted,
        queued,
    } = broadcast;

    if !answers.is_complete_by(deadline).await {
        answers.expire(0..ids.len());
    }

    let mut totals = BroadcastTotals {
        excepted,
        queued,
        ..BroadcastTotals::default()
    };
    let replies = answers.replies();
    let mut failed = Vec::new();
    let mut without_reply = Vec::new();
    let mut others = Vec::new();
    let mut written = 0;
    let mut yielder = YieldCounter::default();

    for (target, id) in ids.iter().enumerate() {
        let Some(id) = *id else { continue };
        let status = answers.status(target);

        match status {
            TargetStatus::Written => written += 1,
            _ => sockets.connection_context.metrics.targets(status, 1),
        }
        if status != TargetStatus::Written || written % COUNTED_AS_ONE == 0 {
            yielder.next().await;
        }

        // The answer to a broadcast has no place for replies.
        let error = || {
            replies
                .get(&target)
                .map(|reply| reply.clone().err().unwrap_or(ReplyError::Dropped))
        };
        let (count, list, error) = match status {
            // The connection has ended meanwhile, so it was no target.
            TargetStatus::Gone => continue,
            // The client is there, and gets the message through its old gateway.
            TargetStatus::Queued => {
                totals.excepted += 1;
                continue;
            }
            TargetStatus::Acked if error().is_some() => {
                (&mut totals.delivered, &mut without_reply, error())
            }
            TargetStatus::Acked | TargetStatus::Written => {
                (&mut totals.delivered, &mut others, None)
            }
            _ => (&mut totals.failed, &mut failed, None),
        };

        *count += 1;
        totals.reply_errors += u64::from(error.is_some());
        if list.len() < RESULTS_MAX {
            let id = ConnectionId {
                serial: sockets.table.listed(id.serial),
                ..id
            };
            list.push(Receipt {
                reply: error.map(Err),
                ..Receipt::new(id, status)
            });
        }
    }

    sockets
        .connection_context
        .metrics
        .targets(TargetStatus::Written, written);

    // Failures come first, so that the limit cuts off the others.
    let listed = [failed, without_reply, others];
    DeliveryResult {
        receipts: listed.into_iter().flatten().take(RESULTS_MAX).collect(),
        ..totals.into()
    }
}

impl RateLimitedBroadcasts {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            places: Shares::new(max),
            tasks: TaskSet::new("broadcasts with a limited rate"),
        }
    }

    /// Begins to write a broadcast at a limited rate. Returns `Busy` if too many of them are under
    /// way.
    pub(crate) async fn begin(
        &self,
        sockets: &Arc<Sockets>,
        message: Arc<Message>,
        audience: Audience,
    ) -> DeliveryResult {
        let app = message.topic.as_deref().and_then(scope::app_of);
        let Some(place) = self.places.try_take(app, 1) else {
            return DeliveryFailure::Busy.into();
        };

        let (delivered, excepted) = audience.count(sockets).await;
        let entry = audience.entry(sockets, message, 0);
        let mut queued = [0];
        audience
            .keep(sockets, std::slice::from_ref(&entry), &mut queued)
            .await;

        if delivered > 0 {
            self.tasks
                .run(write_paced(Arc::clone(sockets), entry, audience, place));
        }
        BroadcastTotals {
            delivered,
            excepted,
            queued: queued[0],
            ..BroadcastTotals::default()
        }
        .into()
    }
}

/// Puts a message into the outboxes of its targets, `rate_per_s` of them per second.
async fn write_paced(
    sockets: Arc<Sockets>,
    mut entry: OutgoingMessage,
    audience: Audience,
    _place: SharePermit,
) {
    let rate = u64::from(audience.filter.rate_per_s.max(1));
    // A slice has at least one connection. Below 50 connections per second the interval is longer.
    let slice = (rate * SLICE_INTERVAL.as_millis() as u64 / 1000).max(1);
    let mut ticks = interval(
        Duration::from_secs(1) * u32::try_from(slice).unwrap_or(u32::MAX)
            / audience.filter.rate_per_s.max(1),
    );
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut from = 0;
    let mut yielder = YieldCounter::default();
    loop {
        ticks.tick().await;
        let serials: Vec<Serial> = audience
            .serials
            .iter_from(from)
            .take(slice as usize)
            .collect();
        let Some(last) = serials.last() else { return };
        from = last + 1;

        for serial in serials {
            entry.answers = PendingResults::new(1);
            let entries = std::slice::from_ref(&entry);
            match find(&sockets, serial) {
                Some(ClientLocation::Here(handle))
                    if audience.selects_device(&handle) && !audience.excepts(&sockets, serial) =>
                {
                    audience.enter_one(&sockets, &handle, 0, entries, &mut [0]);
                }
                Some(ClientLocation::Moved(to)) => {
                    audience.follow(&sockets, serial, to, entries, &mut [0]);
                }
                _ => {}
            }
            yielder.next().await;
        }
    }
}
