//! Delivery of messages to the sockets of this gateway, for this process and for others.

pub(super) mod fanout;
pub(super) mod idempotency;
pub(super) mod report;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use switchboard_directory::{ConnectionId, Epoch, Revision, scope};
use switchboard_push::view::View;
use switchboard_push::{self as push, Local};
use switchboard_wire::client::PushTail;
use switchboard_wire::detached::{DetachedAnswer, DetachedAsk};
use switchboard_wire::peer::{
    Ack, BroadcastFilter, BroadcastResult, Deliver, Delivery, DeliveryReport, DetachedStatus, KEYED_PREFIX, Message,
    Payload, TargetStatus, Targets,
};
use tokio::task::yield_now;
use tokio::time::Instant;

use crate::connection::handle::{ConnectionContext, Handle};
use crate::connection::outbox::PushContent;
use crate::connection::publication::{Publication, topic_of};
use crate::delivery_results::{DeliveryResults, Progress};
use crate::lease::Lease;
use crate::replica::Replica;
use crate::settings::PeerLimits;
use crate::table::ConnectionTable;
use crate::table::detached::ClientLocation;
use fanout::{Audience, PendingBroadcast, RateLimitedBroadcasts, YieldCounter};
use idempotency::KeyedMessagesOfApps;

/// Bytes that enter outboxes before the sockets may write. A batch can be larger than an outbox,
/// and a client that reads must not be taken for a slow one.
const BATCH_BYTES_MAX: usize = 64 << 10;

/// Bytes counted per message beside its data, because outboxes limit the number of messages, too.
const MESSAGE_OVERHEAD: usize = 512;

/// Delivery of messages to the sockets of this gateway.
#[derive(Debug)]
pub(super) struct Deliveries {
    pub(super) sockets: Arc<Sockets>,
    lease: Arc<Lease>,
    replica: Arc<Replica>,
    paced: RateLimitedBroadcasts,
    /// Bytes that have entered outboxes since the sockets could last write.
    bytes_since_yield: AtomicUsize,
}

/// Access to the outboxes of this gateway, and the memory of messages with a key.
#[derive(Debug)]
pub(super) struct Sockets {
    pub(super) table: Arc<ConnectionTable>,
    pub(super) limits: PeerLimits,
    pub(super) common: Arc<ConnectionContext>,
    remembered: Mutex<KeyedMessagesOfApps>,
}

/// Delivery whose messages have entered the outboxes.
#[derive(Debug)]
pub(super) enum PendingDelivery {
    /// Delivery to named connections.
    Each(PendingPush),
    /// Delivery to the subscribers of a topic, or to all clients.
    Many(PendingBroadcast),
    /// The result is known already.
    Known(Delivery),
}

/// Message on its way into outboxes.
#[derive(Debug)]
pub(super) struct OutgoingMessage {
    pub(super) message: Arc<Message>,
    /// Shared part of the frame, encoded once for all connections.
    pub(super) tail: Arc<PushTail>,
    /// The message for clients of other protocols; made for the first of them.
    pub(super) publication: OnceLock<Arc<Publication>>,
    pub(super) answers: Arc<DeliveryResults>,
}

/// Delivery to named connections.
#[derive(Debug)]
pub(super) struct PendingPush {
    answers: Arc<DeliveryResults>,
    message: Arc<Message>,
    targets: Vec<ConnectionId>,
}

impl Deliveries {
    pub(super) fn new(
        table: Arc<ConnectionTable>,
        lease: Arc<Lease>,
        replica: Arc<Replica>,
        common: Arc<ConnectionContext>,
        limits: PeerLimits,
    ) -> Self {
        let paced = RateLimitedBroadcasts::new(limits.paced_max);
        let sockets = Arc::new(Sockets { table, limits, common, remembered: Mutex::default() });
        Self { sockets, lease, replica, paced, bytes_since_yield: AtomicUsize::new(0) }
    }

    async fn enter_each(&self, message: Arc<Message>, targets: Vec<ConnectionId>, resolved: Revision) -> PendingPush {
        let is_granted = |target: &ConnectionId| {
            let grant = self.sockets.table.get(target.serial).and_then(|handle| handle.grant());
            grant.is_some_and(|grant| grant.epoch == target.epoch)
        };
        if self.replica.revision() < resolved && !targets.iter().all(is_granted) {
            // If the replica is late, the table may know the target nevertheless: it has every
            // connection of this gateway from the request for its registration on.
            let within = Duration::from_millis(message.timeout_ms.into()).min(self.sockets.limits.reach);
            let _ = self.replica.reach(resolved, within).await;
        }
        let entry = OutgoingMessage::new(tail_of(&message), message, targets.len());
        let mut turn = YieldCounter::default();
        for (position, target) in targets.iter().enumerate() {
            turn.next().await;
            match self.sockets.table.get(target.serial) {
                Some(handle) => {
                    self.sockets.enter(&handle, *target, position, std::slice::from_ref(&entry));
                }
                None => entry.answers.settle(position, TargetStatus::Gone),
            }
        }
        PendingPush { answers: entry.answers, message: entry.message, targets }
    }

    /// Puts broadcasts for the same audience into the outboxes. Their sender knew this revision.
    async fn enter_many(
        &self,
        messages: Vec<Arc<Message>>,
        filter: BroadcastFilter,
        resolved: Revision,
    ) -> Vec<PendingDelivery> {
        let is_paced = filter.rate_per_s > 0;
        let late_broadcasts = self.sockets.table.late_broadcasts();
        let is_new: Vec<bool> = messages.iter().map(|message| late_broadcasts.note(&message.id, resolved)).collect();
        let audience = Audience::new(&self.sockets, &messages[0], filter, resolved);
        let new = messages.into_iter().zip(&is_new).filter_map(|(message, is_new)| is_new.then_some(message));
        let mut entered = Vec::with_capacity(is_new.len());
        if is_paced {
            for message in new {
                entered.push(PendingDelivery::Known(self.paced.begin(&self.sockets, message, audience.clone()).await));
            }
        } else {
            entered.extend(
                fanout::enter(&self.sockets, new.collect(), audience).await.into_iter().map(PendingDelivery::Many),
            );
        }
        for (position, _) in is_new.iter().enumerate().filter(|(_, is_new)| !**is_new) {
            // The first copy has reported its receivers.
            entered.insert(position, PendingDelivery::Known(Delivery::Many(BroadcastResult::default())));
        }
        entered
    }
}

impl OutgoingMessage {
    pub(super) fn new(tail: PushTail, message: Arc<Message>, targets: usize) -> Self {
        Self { message, tail: Arc::new(tail), publication: OnceLock::new(), answers: DeliveryResults::new(targets) }
    }
}

impl Sockets {
    /// Puts messages into the outbox of a connection, which is their target at this position, and
    /// settles results that the socket's task will not report. Returns the number of messages that
    /// the connection takes: after the first one that it does not take, it takes none.
    pub(super) fn enter(
        &self,
        handle: &Handle,
        target: ConnectionId,
        position: usize,
        entries: &[OutgoingMessage],
    ) -> usize {
        let mut taken = 0;
        handle.queue(target.epoch, |queue| {
            queue.reserve(entries.len());
            for OutgoingMessage { message, tail, publication, answers } in entries {
                let is_keyed = message.id.starts_with(KEYED_PREFIX);
                let progress = is_keyed.then(Arc::<Progress>::default);
                if let Some(progress) = &progress
                    && let Some(first) = self.first(&message.id, handle, progress)
                {
                    first.follow(answers.ticket(position), message.ack);
                    taken += 1;
                    continue;
                }
                let ticket = |ack| (answers.ticket(position).noting(progress.clone()), ack);
                let publish = || publication.get_or_init(|| Arc::new(Publication::new(Arc::clone(message))));
                let content = PushContent { tail, publication: (!handle.kind.is_native()).then(publish) };
                let status = queue.push(content, (message.ack != Ack::None).then(|| ticket(message.ack)));
                taken += usize::from(status == TargetStatus::Written);
                if is_keyed && status != TargetStatus::Written {
                    self.remembered().forget(message, target.serial);
                }
                if message.ack == Ack::None || status != TargetStatus::Written {
                    answers.settle(position, status);
                    if let Some(progress) = progress {
                        progress.settle(status);
                    }
                }
            }
        });
        taken
    }

    /// Keeps a message for detached clients, or records that they miss it. Returns the location of
    /// every client.
    fn keep(&self, message: &Arc<Message>, devices: &[Arc<str>], targets: &[ConnectionId]) -> Vec<DetachedStatus> {
        let tail = Arc::new(tail_of(message));
        let keep = |target: &ConnectionId| {
            // An earlier process with the same name has used the same serials for other clients.
            if !self.table.names(*target, target.serial) {
                return DetachedStatus::Unknown;
            }
            let is_meant = |handle: &Arc<Handle>| {
                handle.belongs_to(target.epoch) && (devices.is_empty() || devices.contains(&handle.client.device))
            };
            // In this order, a client whose socket stops meanwhile is found.
            let closing = self.table.get(target.serial).filter(|handle| handle.is_about_to_detach());
            let handle = match self.table.detached().find(target.serial).or(closing.map(ClientLocation::Away)) {
                Some(ClientLocation::Away(handle)) => handle,
                Some(ClientLocation::Moved(to)) => return DetachedStatus::Moved(to),
                None => return DetachedStatus::Unknown,
            };
            let is_repeated = || message.id.starts_with(KEYED_PREFIX) && !self.remember(&message.id, &handle);
            if message.keep_ms == 0 {
                if is_meant(&handle) && handle.record_miss_of(&tail) {
                    return DetachedStatus::Away;
                }
                return self.next_connection(*target);
            }
            if is_meant(&handle) && (is_repeated() || handle.store(&tail, message.keep_ms.into())) {
                // A superseded client is no receiver: only one that has replaced itself returns.
                if handle.is_superseded() {
                    return DetachedStatus::Unknown;
                }
                self.settled(message, *target, TargetStatus::Queued);
                return DetachedStatus::Away;
            }
            self.settled(message, *target, TargetStatus::Gone);
            if is_meant(&handle) {
                handle.record_miss();
            }
            self.next_connection(*target)
        };
        targets.iter().map(keep).collect()
    }

    /// Location of a client that has not taken a message: it may have resumed at that very moment.
    fn next_connection(&self, former: ConnectionId) -> DetachedStatus {
        match self.table.detached().find(former.serial) {
            Some(ClientLocation::Moved(to)) => DetachedStatus::Moved(to),
            _ => DetachedStatus::Unknown,
        }
    }

    /// Counts the result of one target. If the target is gone, a repetition of the message counts
    /// as new.
    pub(super) fn settled(&self, message: &Message, target: ConnectionId, status: TargetStatus) {
        self.common.metrics.targets(status, 1);
        if status == TargetStatus::Gone && message.id.starts_with(KEYED_PREFIX) {
            self.remembered().forget(message, target.serial);
        }
    }

    /// Records a message with a key that waits for a detached client. Returns whether the message
    /// is new to this connection.
    pub(super) fn remember(&self, message: &Arc<str>, handle: &Handle) -> bool {
        self.first(message, handle, &Progress::queued()).is_none()
    }

    /// Returns the progress of a message that has come to this connection before; otherwise records
    /// `progress`.
    fn first(&self, message: &Arc<str>, handle: &Handle, progress: &Arc<Progress>) -> Option<Arc<Progress>> {
        let (app, now) = (scope::app_of(&handle.client.user), Instant::now());
        self.remembered().of(app, now, &self.limits).enter(message, handle.serial(), progress, now, &self.limits)
    }

    /// Whether a message has a key that came with another body before.
    fn is_key_reused(&self, message: &Message, targets: &Targets) -> bool {
        if !message.id.starts_with(KEYED_PREFIX) {
            return false;
        }
        let digest = push::key::digest(message);
        let handle = match targets {
            Targets::Each(ids) | Targets::Away(_, ids) => {
                ids.iter().find_map(|id| self.table.get(id.serial).or_else(|| self.table.detached().get(id.serial)))
            }
            Targets::Many(_) => None,
        };
        let name = handle.as_ref().map(|handle| &handle.client.user).or(message.topic.as_ref());
        let (app, now) = (name.and_then(|name| scope::app_of(name)), Instant::now());
        !self.remembered().of(app, now, &self.limits).claim(&message.id, digest, now, &self.limits)
    }

    /// Forgets the keyed messages of the apps that are not `kept`.
    pub(crate) fn retain_apps(&self, is_kept: impl Fn(&str) -> bool) {
        self.remembered().retain(is_kept);
    }

    fn remembered(&self) -> std::sync::MutexGuard<'_, KeyedMessagesOfApps> {
        self.remembered.lock().expect("no code panics while holding this lock")
    }
}

impl Local for Deliveries {
    type PendingDelivery = PendingDelivery;

    fn epoch(&self) -> Option<Epoch> {
        self.lease.epoch()
    }

    fn detached(&self, ask: &DetachedAsk) -> Option<DetachedAnswer> {
        Some(self.sockets.table.answer_detached(ask))
    }

    async fn enter(&self, deliveries: Vec<Deliver>) -> Vec<PendingDelivery> {
        let mut entered = Vec::with_capacity(deliveries.len());
        let mut rest = deliveries.into_iter().peekable();
        while let Some(Deliver { message, targets, resolved, .. }) = rest.next() {
            let mut bytes = cost(&message);
            if self.sockets.is_key_reused(&message, &targets) {
                entered.push(PendingDelivery::Known(push::key::refusal()));
                continue;
            }
            match targets {
                Targets::Each(targets) => {
                    entered.push(PendingDelivery::Each(self.enter_each(message, targets, resolved).await));
                }
                Targets::Away(devices, targets) => {
                    entered
                        .push(PendingDelivery::Known(Delivery::Away(self.sockets.keep(&message, &devices, &targets))));
                }
                Targets::Many(filter) => {
                    let mut messages = vec![message];
                    let is_for_the_same = |next: &Deliver, topic: &Option<Arc<str>>| {
                        let is_for_them = matches!(&next.targets, Targets::Many(of) if *of == filter);
                        let is_next = is_for_them && next.message.topic == *topic && next.resolved == resolved;
                        is_next && !self.sockets.is_key_reused(&next.message, &next.targets)
                    };
                    while bytes < BATCH_BYTES_MAX
                        && let Some(next) = rest.next_if(|next| is_for_the_same(next, &messages[0].topic))
                    {
                        bytes += cost(&next.message);
                        messages.push(next.message);
                    }
                    entered.extend(Box::pin(self.enter_many(messages, filter, resolved)).await);
                }
            }
            if self.bytes_since_yield.fetch_add(bytes, Ordering::Relaxed) + bytes >= BATCH_BYTES_MAX {
                self.bytes_since_yield.store(0, Ordering::Relaxed);
                yield_now().await;
            }
        }
        entered
    }

    /// Waits until every target is settled, or until the timeout of the message.
    async fn outcome(&self, entered: PendingDelivery) -> DeliveryReport {
        let PendingPush { answers, message, targets } = match entered {
            PendingDelivery::Each(each) => each,
            PendingDelivery::Many(many) => return fanout::reached(&self.sockets, many).await,
            PendingDelivery::Known(delivery) => return delivery.into(),
        };
        let statuses = answers.wait(Duration::from_millis(message.timeout_ms.into())).await;
        for (status, target) in statuses.iter().zip(targets) {
            self.sockets.settled(&message, target, *status);
        }
        report::of_named(statuses, answers.replies())
    }
}

fn cost(message: &Message) -> usize {
    message.data.bytes() + MESSAGE_OVERHEAD
}

/// Encodes the part of a push that all of its receivers share.
pub(super) fn tail_of(message: &Message) -> PushTail {
    let quoted;
    let data = match &message.data {
        // The strict check is several times faster than the lossy one.
        Payload::Json(text) => {
            ("data", str::from_utf8(text).map_or_else(|_| String::from_utf8_lossy(text), Into::into))
        }
        Payload::Base64(text) => {
            quoted = format!("\"{}\"", String::from_utf8_lossy(text));
            ("data_b64", quoted.into())
        }
    };
    let (topic, event) = (topic_of(message), message.event.as_deref());
    PushTail::new(&message.id, topic, event, (data.0, &data.1), message.ack == Ack::Client)
}
