//! Delivery of messages to the sockets of this gateway, for this process and for others.
//!
//! A batch enters the outboxes in order, and then waits for one array of results.

pub(super) mod calls;
pub(super) mod fanout;
mod flusher;
mod results;

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use switchboard_directory::{ConnectionId, Epoch, Revision, Serial, scope};
use switchboard_push::carrier::Carrier;
use switchboard_push::early_results::OnEarlyResults;
use switchboard_push::view::View;
use switchboard_push::{self as push, EnteredBytes, Local};
use switchboard_runtime::random::Hashing;
use switchboard_wire::call::{Call, CallOutcome};
use switchboard_wire::client::PushTail;
use switchboard_wire::delivery::{
    BroadcastFilter, BroadcastTotals, Delivery, DeliveryFailure, DeliveryResult,
    DetachedRecipients, Message, MessageId, Receipt, Recipients, SmallList,
};
use switchboard_wire::detached::{DetachedAnswer, DetachedAsk};
use switchboard_wire::peer::{Ack, TargetStatus};
use tokio::time::Instant;

use crate::connection::handle::{ConnectionContext, Handle, WriteDue};
use crate::connection::outbox::PushContent;
use crate::connection::publication::Publication;
use crate::delivery_results::{PendingResults, Progress};
use crate::lease::Lease;
use crate::recovery::detached::ClientLocation;
use crate::replica::Replica;
use crate::settings::PeerLimits;
use crate::table::ConnectionTable;
use fanout::{Audience, ListedTopics, PendingBroadcast, RateLimitedBroadcasts, YieldCounter};
use flusher::{FilledSockets, Flusher};

/// Delivery of messages to the sockets of this gateway.
#[derive(Debug)]
pub(super) struct Deliveries {
    pub(super) sockets: Arc<Sockets>,
    lease: Arc<Lease>,
    replica: Arc<Replica>,
    /// Latest revision at which the replica has stood still for a whole wait.
    stuck_at: AtomicU64,
    paced: RateLimitedBroadcasts,
    flusher: Flusher,
    pub(super) carrier: Arc<Carrier>,
}

/// Access to the outboxes of this gateway.
#[derive(Debug)]
pub(super) struct Sockets {
    pub(super) table: Arc<ConnectionTable>,
    pub(super) limits: PeerLimits,
    pub(super) connection_context: Arc<ConnectionContext>,
}

/// Batch whose messages have entered the outboxes.
#[derive(Debug)]
pub(super) struct PendingBatch {
    /// Results of all named connections, in order.
    named: Arc<PendingResults>,
    deliveries: SmallList<PendingDelivery>,
    /// Start of the timeouts.
    entered: Instant,
}

#[derive(Debug)]
enum PendingDelivery {
    /// Delivery to named connections, whose results begin at this position.
    Named(usize),
    Broadcast(PendingBroadcast),
    Known(Box<DeliveryResult>),
}

impl PendingDelivery {
    fn known(result: DeliveryResult) -> Self {
        Self::Known(Box::new(result))
    }
}

impl PendingBatch {
    /// Splits off the first deliveries.
    pub(super) fn take_first(&mut self, count: usize) -> Self {
        Self {
            named: Arc::clone(&self.named),
            deliveries: self.deliveries.drain(..count).collect(),
            ..*self
        }
    }
}

/// Message on its way into outboxes.
#[derive(Debug, Clone)]
pub(super) struct OutgoingMessage {
    pub(super) message: Arc<Message>,
    /// Shared part of the frame, encoded once for all connections.
    pub(super) tail: Arc<PushTail>,
    /// The message for clients of other protocols; made for the first of them.
    pub(super) publication: OnceLock<Arc<Publication>>,
    pub(super) answers: Arc<PendingResults>,
}

/// Work that a batch leaves until its other messages have entered the outboxes.
#[derive(Debug)]
struct LaterSteps<'a> {
    filled: FilledSockets<'a>,
    early: Option<Box<EarlyMessages>>,
}

impl<'a> LaterSteps<'a> {
    fn new(filled: FilledSockets<'a>) -> Self {
        Self {
            filled,
            early: None,
        }
    }
}

/// Messages for connections whose grant this gateway has not seen yet.
#[derive(Debug, Default)]
struct EarlyMessages {
    serials: HashSet<Serial, Hashing>,
    messages: Vec<EarlyMessage>,
    resolved: Revision,
}

#[derive(Debug)]
struct EarlyMessage {
    entry: OutgoingMessage,
    target: ConnectionId,
    /// Position of the result.
    position: usize,
}

impl Deliveries {
    pub(super) fn new(
        table: Arc<ConnectionTable>,
        lease: Arc<Lease>,
        replica: Arc<Replica>,
        connection_context: Arc<ConnectionContext>,
        limits: PeerLimits,
        carrier: Arc<Carrier>,
    ) -> Self {
        let paced = RateLimitedBroadcasts::new(limits.paced_max);
        let sockets = Arc::new(Sockets {
            table,
            limits,
            connection_context,
        });
        Self {
            sockets,
            lease,
            replica,
            stuck_at: AtomicU64::new(Revision::MAX),
            paced,
            flusher: Flusher::start(),
            carrier,
        }
    }

    /// Puts messages into the outboxes, in this order.
    pub(super) async fn enter(&self, deliveries: &[Delivery]) -> PendingBatch {
        let named = PendingResults::new(
            deliveries
                .iter()
                .map(|delivery| named_connections(delivery).len())
                .sum(),
        );
        let mut pending = SmallList::with_capacity(deliveries.len());
        let mut position = 0;
        let revision = self.replica.followed();
        let mut bytes = EnteredBytes::default();
        let mut yielder = YieldCounter::default();
        let mut later_steps = LaterSteps::new(self.flusher.list(deliveries.len()));
        // A push to a user needs none.
        let mut listed = None;

        // Each delivery adds one entry to `pending`, and a round may take several broadcasts.
        while let [delivery, later @ ..] = &deliveries[pending.len()..] {
            bytes.yield_if_due().await;
            bytes.add(delivery);

            let Delivery {
                message,
                to,
                resolved,
                ..
            } = delivery;
            let first = position;
            position += named_connections(delivery).len();

            if self.sockets.is_key_reused(delivery) {
                // No outbox settles these targets, and the batch would wait for them.
                named.expire(first..position);
                pending.push(PendingDelivery::known(DeliveryFailure::KeyReused.into()));
                continue;
            }

            match to {
                Recipients::Connections(targets) => {
                    let entry = OutgoingMessage::new(
                        PushTail::of(message),
                        Arc::clone(message),
                        Arc::clone(&named),
                    );
                    for (position, target) in (first..).zip(targets) {
                        yielder.next().await;
                        self.sockets.enter_named(
                            &entry,
                            *target,
                            position,
                            *resolved,
                            revision,
                            &mut later_steps,
                        );
                    }
                    pending.push(PendingDelivery::Named(first));
                }
                Recipients::Detached(to) => {
                    pending.push(PendingDelivery::known(self.sockets.keep(message, to)));
                }
                Recipients::Broadcast(_) if self.is_of_former_app(delivery) => {
                    pending.push(PendingDelivery::known(BroadcastTotals::default().into()));
                }
                Recipients::Broadcast(filter) => {
                    // Neighbouring broadcasts to the same audience share one fan-out.
                    let is_for_the_same = |next: &&Delivery| {
                        let is_next = next.to == *to
                            && next.message.topic == message.topic
                            && next.resolved == *resolved;
                        let joins = is_next && !bytes.is_due() && !self.sockets.is_key_reused(next);
                        if joins {
                            bytes.add(next);
                        }
                        joins
                    };

                    let run = [delivery]
                        .into_iter()
                        .chain(later.iter().take_while(is_for_the_same));
                    let messages = run.map(|delivery| Arc::clone(&delivery.message)).collect();
                    let listed = listed.get_or_insert_with(Box::<ListedTopics>::default);
                    // Boxed, so that the future of a push to a user does not carry a fan-out.
                    pending.extend(
                        Box::pin(self.enter_many(messages, filter, listed, *resolved)).await,
                    );
                }
            }
        }

        // These come last, so that their wait keeps no other message out of its outbox.
        drop(later_steps.filled);
        if let Some(early) = later_steps.early {
            Box::pin(self.enter_early(*early)).await;
        }

        PendingBatch {
            named,
            deliveries: pending,
            entered: Instant::now(),
        }
    }

    /// Whether a broadcast comes from a process that still knows a removed app by the id of the
    /// present one. Only a broadcast finds its receivers by a name.
    fn is_of_former_app(&self, delivery: &Delivery) -> bool {
        let app = delivery.message.topic.as_deref().and_then(scope::app_of);
        app.is_some_and(|id| {
            self.replica
                .directory()
                .apps()
                .began_after(id, delivery.resolved)
        })
    }

    /// Waits for the revision of the sender. If the replica is late, the table may know the
    /// connections nevertheless: it has each from the request for its registration on.
    async fn enter_early(&self, early: EarlyMessages) {
        let EarlyMessages {
            messages, resolved, ..
        } = early;
        let timeout_ms = messages
            .iter()
            .map(|early| early.entry.message.timeout_ms)
            .max()
            .unwrap_or_default();
        let within = Duration::from_millis(timeout_ms.into()).min(self.sockets.limits.reach);

        // The frames of a sequence wait in turn, so each would add the whole time to the next.
        let is_in_turn = messages
            .iter()
            .any(|early| early.entry.message.order.is_some());
        let is_stuck = self.replica.followed() == self.stuck_at.load(Ordering::Relaxed);
        if !(is_in_turn && is_stuck) && self.replica.reach(resolved, within).await.is_err() {
            self.stuck_at
                .store(self.replica.followed(), Ordering::Relaxed);
        }

        let mut bytes = EnteredBytes::default();
        let mut at_once = LaterSteps::new(self.flusher.list(0));
        for early in messages {
            bytes.yield_if_due().await;
            bytes.add_message(early.entry.tail.bytes());
            // With equal revisions, no message counts as early a second time.
            self.sockets.enter_named(
                &early.entry,
                early.target,
                early.position,
                0,
                0,
                &mut at_once,
            );
        }
    }

    /// Puts broadcasts for the same audience into the outboxes. Their sender knew this revision.
    async fn enter_many(
        &self,
        messages: Vec<Arc<Message>>,
        filter: &Arc<BroadcastFilter>,
        listed: &mut ListedTopics,
        resolved: Revision,
    ) -> Vec<PendingDelivery> {
        let late_broadcasts = self.sockets.table.late_broadcasts();
        // Volatile messages would displace the broadcasts that moved clients ask about.
        let note =
            |message: &Arc<Message>| message.is_volatile || late_broadcasts.note(message, resolved);
        let is_new: Vec<bool> = messages.iter().map(note).collect();

        let mut audience = Audience::new(&self.sockets, &messages[0], Arc::clone(filter), resolved);
        let topic = messages[0].topic.as_ref();
        audience
            .drop_newcomers(&self.sockets, topic.map(Arc::as_ref))
            .await;
        listed.apply(&self.sockets, topic, &mut audience).await;

        let new = messages
            .into_iter()
            .zip(&is_new)
            .filter_map(|(message, is_new)| is_new.then_some(message));
        let mut entered = Vec::with_capacity(is_new.len());
        if filter.rate_per_s > 0 {
            for message in new {
                let result = self
                    .paced
                    .begin(&self.sockets, message, audience.clone())
                    .await;
                entered.push(PendingDelivery::known(result));
            }
        } else {
            let pending = fanout::enter(&self.sockets, new.collect(), audience).await;
            entered.extend(pending.into_iter().map(PendingDelivery::Broadcast));
        }

        for (position, _) in is_new.iter().enumerate().filter(|(_, is_new)| !**is_new) {
            // The first copy has reported its receivers.
            let nobody = PendingDelivery::known(BroadcastTotals::default().into());
            entered.insert(position, nobody);
        }
        entered
    }
}

/// Connections that a delivery names, without those of detached clients.
fn named_connections(delivery: &Delivery) -> &[ConnectionId] {
    if let Recipients::Connections(connections) = &delivery.to {
        connections
    } else {
        &[]
    }
}

impl Local for Deliveries {
    fn epoch(&self) -> Option<Epoch> {
        self.lease.epoch()
    }

    fn call(&self, call: Call) -> impl Future<Output = CallOutcome> + Send {
        calls::carry_out(
            &self.sockets.table,
            &self.replica,
            self.sockets.limits.reach,
            call,
        )
    }

    fn carrier(&self) -> Option<&Carrier> {
        Some(&self.carrier)
    }

    fn detached(&self, ask: &DetachedAsk) -> Option<DetachedAnswer> {
        Some(self.sockets.table.answer_detached(ask))
    }

    async fn deliver(
        &self,
        deliveries: &[Delivery],
        entered: impl FnOnce() + Send,
        on_early: OnEarlyResults<'_>,
    ) -> SmallList<DeliveryResult> {
        let pending = self.enter(deliveries).await;
        entered();
        self.results(deliveries, pending, on_early).await
    }
}

impl OutgoingMessage {
    pub(super) fn new(tail: PushTail, message: Arc<Message>, answers: Arc<PendingResults>) -> Self {
        Self {
            message,
            tail: Arc::new(tail),
            publication: OnceLock::new(),
            answers,
        }
    }
}

impl Sockets {
    /// Puts a message into the outbox of a named connection. If its sender knew a later revision
    /// than the replica, and the connection has no grant here, the message is `early`.
    fn enter_named(
        &self,
        entry: &OutgoingMessage,
        target: ConnectionId,
        position: usize,
        resolved: Revision,
        revision: Revision,
        LaterSteps { filled, early }: &mut LaterSteps<'_>,
    ) {
        let handle = self.table.get(target.serial);
        let is_granted = || {
            handle
                .as_ref()
                .and_then(|handle| handle.grant())
                .is_some_and(|grant| grant.epoch == target.epoch)
        };
        // A message must not overtake an early one, even if the grant has arrived since.
        let follows_one = early
            .as_ref()
            .is_some_and(|early| early.serials.contains(&target.serial));

        if follows_one || (revision < resolved && !is_granted()) {
            let early = early.get_or_insert_default();
            early.serials.insert(target.serial);
            early.messages.push(EarlyMessage {
                entry: entry.clone(),
                target,
                position,
            });
            early.resolved = early.resolved.max(resolved);
        } else if let Some(handle) = handle {
            let (_, due) = self.fill(&handle, target, position, std::slice::from_ref(entry));
            filled.wake(handle, due);
        } else {
            entry.answers.settle(position, TargetStatus::Gone);
        }
    }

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
        let (taken, due) = self.fill(handle, target, position, entries);
        handle.wake_for(due);
        taken
    }

    /// Like [`Self::enter`], but leaves the wake of the socket to the caller.
    fn fill(
        &self,
        handle: &Handle,
        target: ConnectionId,
        position: usize,
        entries: &[OutgoingMessage],
    ) -> (usize, WriteDue) {
        let mut taken = 0;
        let due = handle.queue(target.epoch, |queue| {
            queue.reserve(entries.len());
            for entry in entries {
                let OutgoingMessage {
                    message,
                    tail,
                    publication,
                    answers,
                } = entry;
                let is_keyed = message.is_keyed;
                let progress = is_keyed.then(Arc::<Progress>::default);
                if let Some(progress) = &progress
                    && let Some(first) = self.first_copy(&message.id, handle, progress)
                {
                    // A repetition is not written again, and gets the result of the first copy.
                    first.follow(answers.ticket(position), message.ack);
                    taken += 1;
                    continue;
                }

                let publish = || publication.get_or_init(|| Arc::new(Publication::new(message)));
                let content = PushContent {
                    tail,
                    publication: handle.kind.can().encode_messages.then(publish),
                };
                let ticket = (message.ack != Ack::None).then(|| {
                    let ticket = answers.ticket(position).with_progress(progress.clone());
                    ticket.with_ack(message.ack)
                });
                let status = queue.push(content, ticket);
                taken += usize::from(status == TargetStatus::Written);

                // The message has not entered the outbox, so its repetition counts as new.
                if is_keyed && status != TargetStatus::Written {
                    self.connection_context
                        .keyed
                        .lock()
                        .forget(message, target.serial);
                }
                if message.ack == Ack::None || status != TargetStatus::Written {
                    answers.settle(position, status);
                    if let Some(progress) = progress {
                        progress.settle(status);
                    }
                } else if queue.is_fenced() {
                    // The message stays in the outbox, and its sender waits for no lease.
                    answers.settle(position, TargetStatus::Timeout);
                }
            }
        });

        (taken, due)
    }

    /// Keeps a message for detached clients, or records that they miss it.
    fn keep(&self, message: &Arc<Message>, to: &DetachedRecipients) -> DeliveryResult {
        let tail = Arc::new(PushTail::of(message));
        let keep = |&target: &ConnectionId| self.keep_for(target, message, &tail, to);
        to.connections.iter().map(keep).collect()
    }

    /// Keeps a message for one of these clients.
    fn keep_for(
        &self,
        target: ConnectionId,
        message: &Message,
        tail: &Arc<PushTail>,
        to: &DetachedRecipients,
    ) -> Receipt {
        let queued = Receipt::new(target, TargetStatus::Queued);
        let gone = Receipt::new(target, TargetStatus::Gone);
        // An earlier process with the same name has used the same serials for other clients.
        if !self.table.names(target, target.serial) {
            return gone;
        }

        // In this order, a client whose socket stops meanwhile is found.
        let closing = self
            .table
            .get(target.serial)
            .filter(|handle| handle.is_about_to_detach());
        let detached = self.table.detached().find(target.serial);
        let handle = match detached.or(closing.map(ClientLocation::Here)) {
            Some(ClientLocation::Here(handle)) => handle,
            Some(ClientLocation::Moved(to)) => {
                return Receipt {
                    moved_to: Some(to),
                    ..gone
                };
            }
            None => return gone,
        };

        // This takes the lock of the outbox, under which a withdrawn first copy is settled.
        let is_meant = handle.belongs_to(target.epoch)
            && (to.devices.is_empty() || to.devices.contains(&handle.client.device));
        let metrics = &self.connection_context.metrics;
        if !to.may_wait {
            if is_meant && handle.record_miss_of(tail) {
                return queued;
            }
        } else if is_meant && self.store_once(message, tail, &handle) {
            // A superseded client is no receiver: only one that has replaced itself returns.
            if handle.is_superseded() {
                return gone;
            }
            metrics.targets(TargetStatus::Queued, 1);
            return queued;
        } else {
            metrics.targets(TargetStatus::Gone, 1);
            if is_meant {
                handle.record_miss();
            }
        }

        // The client may have resumed at that very moment.
        match self.table.detached().find(target.serial) {
            Some(ClientLocation::Moved(to)) => Receipt {
                moved_to: Some(to),
                ..gone
            },
            _ => gone,
        }
    }

    /// Stores a message for a detached client, unless it is a repetition. Returns whether the
    /// client has the message, or gets it at its resume.
    fn store_once(&self, message: &Message, tail: &Arc<PushTail>, handle: &Handle) -> bool {
        if message.is_keyed && !self.remember(&message.id, handle) {
            return true;
        }

        let is_stored = handle.store(tail, message.keep_ms.into());
        if message.is_keyed && !is_stored {
            self.connection_context
                .keyed
                .lock()
                .forget(message, handle.serial());
        }
        is_stored
    }

    /// Records a message with a key that waits for a detached client. Returns whether the message
    /// is new to this connection.
    pub(super) fn remember(&self, message: &MessageId, handle: &Handle) -> bool {
        self.first_copy(message, handle, &Progress::queued())
            .is_none()
    }

    /// Returns the progress of a message that has come to this connection before; otherwise records
    /// `progress`.
    fn first_copy(
        &self,
        message: &MessageId,
        handle: &Handle,
        progress: &Arc<Progress>,
    ) -> Option<Arc<Progress>> {
        let app = scope::app_of(&handle.client.user);
        let now = Instant::now();

        let mut of_apps = self.connection_context.keyed.lock();
        let keyed = of_apps.of(app, now, &self.limits);
        keyed.enter(message, handle.serial(), progress, now, &self.limits)
    }

    /// Whether a message has a key that came with another body before.
    fn is_key_reused(&self, delivery: &Delivery) -> bool {
        let message = &delivery.message;
        if !message.is_keyed {
            return false;
        }

        let digest = push::key::digest(message);
        // Each app has its own keys. Only a user or a topic names the app of a message.
        let mut ids = delivery.connections().iter();
        let handle = ids.find_map(|id| {
            self.table
                .get(id.serial)
                .or_else(|| self.table.detached().get(id.serial))
        });
        let name = handle
            .as_ref()
            .map(|handle| &handle.client.user)
            .or(message.topic.as_ref());

        let app = name.and_then(|name| scope::app_of(name));
        let now = Instant::now();
        let mut of_apps = self.connection_context.keyed.lock();
        let keyed = of_apps.of(app, now, &self.limits);
        !keyed.claim(&message.id, digest, now, &self.limits)
    }

    /// Forgets the keyed messages of the apps that are not `kept`.
    pub(crate) fn retain_apps(&self, is_kept: impl Fn(&str) -> bool) {
        self.connection_context.keyed.lock().retain(is_kept);
    }
}
