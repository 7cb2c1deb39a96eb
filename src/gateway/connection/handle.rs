//! Handle of one client for the whole gateway: identity, outbox and heartbeat.

mod calls;
mod detached;
mod members;
mod queue;
mod streams;
mod timeouts;
mod topics;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use switchboard_directory::limits::CODE_SUPERSEDED;
use switchboard_directory::{Epoch, Policy, Reason, Register, Release, Revision, Serial};
use switchboard_runtime::clock::millis;
use switchboard_runtime::lock::Lock;
use switchboard_wire::close::CloseCode;
use switchboard_wire::trace::Trace;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::acknowledgement::Acknowledgement;
use super::buffer_limits::BufferLimits;
use super::client_kind::ClientKind;
use super::close_reason::CloseReason;
use super::heartbeat::{ClientHeartbeat, HeartbeatTiming, Liveness};
use super::outbox::{Burst, ConnectionGrant, GrantNotice, InFlightPushes, Outbox, OutgoingPush};
use crate::connection::permissions::ClientPermissions;
use crate::connection::reply::{Notice, PresenceFrame, Reply};
use crate::lease::Lease;
use crate::metrics::GatewayMetrics;
use crate::recovery::idempotency::KeyedMessagesOfApps;
use crate::settings::{PeerLimits, Settings};
use crate::tokens::Grant;
use crate::transport::frames::{Frames, Framing};
use queue::OutboxWriter;

/// Identity of a client, and the data about it that the directory shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClientInfo {
    pub(crate) user: Arc<str>,
    pub(crate) device: Arc<str>,
    pub(crate) remote: Option<Arc<str>>,
    pub(crate) meta: Option<Arc<str>>,
    pub(crate) connected_at_ms: u64,
}

/// Function that returns the bytes which one request can send to a user, if the user's app has a
/// limit of its own.
pub(crate) type RequestBytesFn = Box<dyn Fn(&str) -> Option<usize> + Send + Sync>;

/// Place for that function, which needs parts that are made later.
#[derive(Default)]
struct RequestBytes(OnceLock<RequestBytesFn>);

impl std::fmt::Debug for RequestBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RequestBytes")
    }
}

/// Limits, counters and lease that all clients of a gateway share.
#[derive(Debug)]
pub(crate) struct ConnectionContext {
    started: Instant,
    outbox_limits: BufferLimits,
    request_bytes: RequestBytes,
    /// Limits of one client's replay buffer.
    replay_limits: BufferLimits,
    /// Maximum bytes in all replay buffers.
    replay_bytes_max: i64,
    resume_window_ms: u64,
    /// Bytes in all replay buffers.
    replay_bytes: Arc<AtomicI64>,
    burst_bytes: usize,
    heartbeat: HeartbeatTiming,
    register_wait_ms: u64,
    pending_wait_ms: u64,
    pending_max: usize,
    subscriptions_max: usize,
    /// Exclusive connections are served only while this lease is held.
    lease: Arc<Lease>,
    /// Whether connections are exclusive if their tokens name no policy.
    exclusive: bool,
    outbox_bytes: AtomicI64,
    pending: AtomicUsize,
    /// Messages with an idempotency key. Locked after an outbox, never before one.
    pub(crate) keyed: Lock<KeyedMessagesOfApps>,
    key_limits: PeerLimits,
    pub(crate) metrics: GatewayMetrics,
}

impl ConnectionContext {
    pub(crate) fn new(settings: &Settings, lease: &Arc<Lease>, metrics: GatewayMetrics) -> Self {
        let clients = &settings.clients;
        Self {
            started: Instant::now(),
            outbox_limits: BufferLimits {
                messages: clients.outbox_messages_max,
                bytes: clients.outbox_bytes_max,
            },
            request_bytes: RequestBytes::default(),
            replay_limits: BufferLimits {
                messages: clients.resume_messages_max,
                bytes: clients.resume_bytes_max,
            },
            replay_bytes_max: i64::try_from(clients.resume_bytes_in_all_max).unwrap_or(i64::MAX),
            resume_window_ms: millis(clients.resume_window),
            replay_bytes: Arc::default(),
            burst_bytes: clients.burst_bytes,
            heartbeat: HeartbeatTiming {
                heartbeat_ms: millis(clients.heartbeat),
                silence_ms: millis(clients.heartbeat + clients.pong_timeout),
            },
            register_wait_ms: millis(settings.registrar.register_wait),
            pending_wait_ms: millis(settings.pending_wait()),
            pending_max: settings.registrar.pending_max,
            subscriptions_max: clients.subscriptions_max,
            lease: Arc::clone(lease),
            exclusive: settings.is_exclusive(),
            outbox_bytes: AtomicI64::new(0),
            pending: AtomicUsize::new(0),
            keyed: Lock::default(),
            key_limits: settings.peers.clone(),
            metrics,
        }
    }

    /// Lets outboxes hold the largest request that the app of their client accepts.
    pub(crate) fn set_request_bytes(&self, of_user: RequestBytesFn) {
        self.request_bytes.0.get_or_init(|| of_user);
    }

    /// Maximum bytes that wait for a client of this user, of which this many are needed now.
    pub(crate) fn outbox_bytes_max(&self, user: &str, needed: usize) -> usize {
        let usual = self.outbox_limits.bytes;
        if needed <= usual / 2 {
            return usual;
        }

        let of_app = self.request_bytes.0.get().and_then(|of_user| of_user(user));
        usual.max(of_app.unwrap_or(0))
    }

    /// Milliseconds since the gateway started.
    pub(crate) fn now_ms(&self) -> u64 {
        millis(self.started.elapsed())
    }

    /// Number of clients that wait until another connection gives up its place.
    pub(crate) fn pending(&self) -> usize {
        self.pending.load(Ordering::Relaxed)
    }

    /// Bytes in all outboxes.
    pub(crate) fn outbox_bytes(&self) -> i64 {
        self.outbox_bytes.load(Ordering::Relaxed)
    }
}

/// Milliseconds in 48 bits, which last for 8,900 years. They fit into the padding of a [`Handle`].
#[derive(Debug, Clone, Copy)]
struct ShortMillis([u8; 6]);

impl ShortMillis {
    fn new(ms: u64) -> Self {
        let [low @ .., _, _] = ms.to_le_bytes();
        Self(low)
    }

    fn get(self) -> u64 {
        let mut bytes = [0; 8];
        bytes[..6].copy_from_slice(&self.0);
        u64::from_le_bytes(bytes)
    }
}

/// Connection of one client. Times are in milliseconds since the gateway started.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) client: ClientInfo,
    pub(crate) kind: ClientKind,
    /// First registration of the socket, if this one is an *alias*: a further name of the client.
    /// Pushes to an alias reach the same socket; broadcasts to all clients and drains pass it by.
    owner: Option<Arc<Self>>,
    context: Arc<ConnectionContext>,
    serial: AtomicU64,
    opened_ms: ShortMillis,
    /// See [`Self::is_present`].
    is_present: AtomicBool,
    /// Trace context of the client's handshake, for requests to the services of the operator.
    pub(crate) trace: Option<Arc<Trace>>,
    heartbeat: ClientHeartbeat,
    pub(crate) permissions: ClientPermissions,
    /// Policy from the client's token; without one the policy of the gateway applies.
    policy: Option<Policy>,
    outbox: Mutex<Outbox>,
    wake: Notify,
}

impl Handle {
    pub(crate) fn new(client: ClientInfo, context: Arc<ConnectionContext>, now_ms: u64) -> Self {
        Self {
            client,
            kind: ClientKind::Native,
            owner: None,
            serial: AtomicU64::new(0),
            opened_ms: ShortMillis::new(now_ms),
            is_present: AtomicBool::new(false),
            trace: None,
            heartbeat: ClientHeartbeat::new(now_ms, context.heartbeat),
            context,
            permissions: ClientPermissions::default(),
            policy: None,
            outbox: Mutex::default(),
            wake: Notify::new(),
        }
    }

    /// Applies the grant of the client's token.
    pub(crate) fn with_token(mut self, grant: &Grant) -> Self {
        self.permissions.issue(grant);
        self.policy = grant.policy;
        self
    }

    /// Makes this the handle of a client of another protocol.
    pub(crate) fn with_protocol(mut self, kind: ClientKind, liveness: Liveness) -> Self {
        self.kind = kind;
        self.heartbeat.liveness = liveness;
        self
    }

    /// Pings the client at this interval, if that is shorter than the one of the gateway.
    pub(crate) fn with_heartbeat(mut self, interval_ms: Option<u64>) -> Self {
        self.heartbeat
            .shorten(interval_ms, self.opened_ms.get(), self.context.heartbeat);
        self
    }

    /// Interval of the client's pings, in milliseconds.
    pub(crate) fn heartbeat_ms(&self) -> u64 {
        self.heartbeat.timing(self.context.heartbeat).heartbeat_ms
    }

    /// Applies this policy instead of that of the gateway.
    pub(crate) fn with_policy(self, policy: Policy) -> Self {
        Self {
            policy: Some(policy),
            ..self
        }
    }

    /// Creates the handle for a further name of the client.
    pub(crate) fn alias(self: &Arc<Self>, client: ClientInfo, policy: Policy) -> Self {
        let alias = Self::new(client, Arc::clone(&self.context), self.context.now_ms());
        Self {
            owner: Some(Arc::clone(self)),
            trace: self.trace.clone(),
            ..alias
                .with_protocol(self.kind, Liveness::Unchecked)
                .with_policy(policy)
        }
    }

    pub(crate) fn is_alias(&self) -> bool {
        self.owner.is_some()
    }

    /// Takes the notice of a grant that the client is not told of.
    pub(crate) fn take_notice(&self) -> Option<GrantNotice> {
        self.outbox().take_notice()
    }

    /// Creates a fresh handle for the same client, to register it once more.
    pub(crate) fn for_retry(&self, now_ms: u64) -> Self {
        let fresh = Self::new(self.client.clone(), Arc::clone(&self.context), now_ms);
        let fresh = fresh
            .with_heartbeat(Some(self.heartbeat_ms()))
            .taking_calls(self.takes_calls());
        fresh.inherit_streams(self);

        Self {
            permissions: self.permissions.clone(),
            policy: self.policy,
            trace: self.trace.clone(),
            ..fresh.with_protocol(self.kind, self.heartbeat.liveness)
        }
    }

    /// Serial of the connection; 0 until the registrar assigns one.
    pub(crate) fn serial(&self) -> Serial {
        self.serial.load(Ordering::Acquire)
    }

    /// Assigns the serial. From now on the gateway reads what the client sends.
    pub(crate) fn assign_serial(&self, serial: Serial) {
        self.serial.store(serial, Ordering::Release);
        self.wake();
    }

    /// Session and grant with which the directory holds the connection, if it is registered.
    pub(crate) fn grant(&self) -> Option<ConnectionGrant> {
        self.outbox().grant()
    }

    /// Session under which pushes reach the connection now: the one that holds it, or is about to.
    /// `None` while the connection waits for its place, or is closing.
    pub(crate) fn current_epoch(&self) -> Option<Epoch> {
        self.outbox().current_epoch()
    }

    /// Whether the connection belongs to this session, or is being registered in it.
    pub(crate) fn belongs_to(&self, epoch: Epoch) -> bool {
        self.outbox().belongs_to(epoch)
    }

    /// Whether the connection is closing or closed.
    pub(crate) fn is_ending(&self) -> bool {
        self.outbox().is_ending()
    }

    /// Whether the connection waits until another one gives up its place.
    pub(crate) fn is_pending(&self) -> bool {
        self.outbox().pending_ms().is_some()
    }

    /// Whether the socket has stopped: nothing is read any more, and only the goodbye is written.
    pub(crate) fn is_stopped(&self) -> bool {
        self.outbox().is_stopped()
    }

    /// Policy of the client's token, or `otherwise` if the token names none.
    pub(crate) fn policy(&self, otherwise: Policy) -> Policy {
        self.policy.unwrap_or(otherwise)
    }

    /// Maximum number of topics that the client may subscribe to.
    pub(crate) fn subscriptions_max(&self) -> usize {
        self.context.subscriptions_max
    }

    /// Counts a request for more topics than that, and returns the maximum.
    pub(crate) fn note_subscription_limit(&self) -> usize {
        self.context.metrics.limit_exceeded("subscriptions_max");
        self.context.subscriptions_max
    }

    /// Whether the gateway may read from the client and write to it now: not after a close reason
    /// that stops at once. An exclusive connection also needs the lease of the session that granted
    /// it.
    pub(crate) fn may_serve(&self) -> bool {
        self.serves(&self.outbox())
    }

    /// Result of `may_serve`, for the checks of a simulation.
    #[cfg(feature = "simulation")]
    pub(crate) fn is_served(&self) -> bool {
        self.may_serve()
    }

    /// Whether the client was sent its `welcome`.
    pub(crate) fn is_welcomed(&self) -> bool {
        self.outbox().is_welcomed()
    }

    /// Whether frames of the client may be forwarded now. Besides `may_serve`, an exclusive
    /// connection must not have ended, because another one may own its place.
    pub(crate) fn may_forward(&self) -> bool {
        let outbox = self.outbox();
        self.serves(&outbox) && !(outbox.is_stopped() && self.is_exclusive())
    }

    fn serves(&self, outbox: &Outbox) -> bool {
        !outbox
            .close_reason()
            .is_some_and(CloseReason::stops_at_once)
            && outbox
                .grant()
                .is_none_or(|grant| self.has_lease_of(grant.epoch))
    }

    /// Whether a connection of this session is served, as far as the lease is concerned.
    fn has_lease_of(&self, epoch: Epoch) -> bool {
        !self.is_exclusive() || self.context.lease.serves(epoch)
    }

    fn is_exclusive(&self) -> bool {
        self.policy
            .map_or(self.context.exclusive, |policy| policy.claim().is_some())
    }

    /// Registration request, with this policy unless the token names one. For a connection that a
    /// former session granted, `since` names that grant, so that it takes nobody's place.
    pub(crate) fn register(&self, policy: Policy) -> Register {
        // An alias without a claim only adds a name, so the quota of its app does not refuse it.
        let is_open_socket = self.is_alias() && !self.is_exclusive();

        Register {
            serial: self.serial(),
            user: Arc::clone(&self.client.user),
            device: Arc::clone(&self.client.device),
            policy: self.policy(policy),
            since: self
                .grant()
                .map(|grant| grant.granted)
                .or(is_open_socket.then_some(Revision::MAX)),
            connected_at_ms: self.client.connected_at_ms,
            remote: self.client.remote.clone(),
            meta: self.client.meta.clone(),
        }
    }

    /// Approximate size of the registration request, in bytes.
    pub(crate) fn register_bytes(&self) -> usize {
        let optional = |text: &Option<Arc<str>>| text.as_ref().map_or(0, |text| text.len());
        64 + self.client.user.len()
            + self.client.device.len()
            + optional(&self.client.remote)
            + optional(&self.client.meta)
    }

    /// Records that a registration in this session is on its way.
    pub(crate) fn set_registering(&self, epoch: Epoch) {
        self.outbox().set_registering(epoch);
    }

    /// Records that the connection waits for its place. If too many clients wait already, this one
    /// is closed and has to come back later.
    pub(crate) fn set_pending(&self, epoch: Epoch) {
        self.change(|outbox| outbox.set_pending(epoch, self.context.now_ms()));
        if self.context.pending() > self.context.pending_max {
            self.close(CloseCode::Overloaded);
        }
    }

    /// Records that the registration is committed. The client is told once.
    pub(crate) fn set_granted(&self, grant: ConnectionGrant, revision: Revision) {
        if self.change(|outbox| outbox.set_granted(grant, revision)) {
            self.wake();
        }
    }

    /// Closes the connection at the request of the directory. Returns `false` if the request means
    /// another connection.
    pub(crate) fn release(&self, epoch: Epoch, release: &Release) -> bool {
        if !self.belongs_to(epoch) {
            return false;
        }

        let is_own_successor = self.is_drained() && release.code == CODE_SUPERSEDED;
        let reason = if is_own_successor {
            CloseReason::superseded_in_drain()
        } else {
            CloseReason::released(release)
        };
        self.close(reason);
        true
    }

    /// Asks the client to reconnect elsewhere, and serves it until it does, or until `close_ms`.
    /// Returns `false` if the client was asked before, or can't be served until then.
    pub(crate) fn drain(&self, reason: CloseReason, grace_ms: Range<u64>) -> bool {
        let is_asked = self.outbox().drain(reason, grace_ms);
        self.wake();
        is_asked
    }

    /// Whether the client was asked to reconnect elsewhere.
    pub(crate) fn is_drained(&self) -> bool {
        self.outbox().drain_close_ms().is_some()
    }

    /// Closes the connection. The first reason counts, unless a later one stops it at once.
    pub(crate) fn close(&self, reason: impl Into<CloseReason>) {
        self.change(|outbox| outbox.close(reason.into()));
        self.wake();
    }

    /// Lets `queue` add messages for the connection of this session; they are written together.
    /// The caller wakes the socket.
    pub(crate) fn queue(
        &self,
        epoch: Epoch,
        queue: impl FnOnce(&mut OutboxWriter<'_>),
    ) -> WriteDue {
        self.change(|outbox| {
            let fenced =
                outbox.belongs_to(epoch) && !outbox.is_ending() && !self.has_lease_of(epoch);
            queue(&mut OutboxWriter::new(
                outbox,
                epoch,
                fenced,
                &self.context,
                &self.client.user,
            ));

            if outbox.is_stalled() {
                WriteDue::Never
            } else if outbox.is_nearly_empty(self.context.outbox_limits) {
                WriteDue::Soon
            } else {
                WriteDue::Now
            }
        })
    }

    /// Wakes the socket for messages that were queued.
    pub(crate) fn wake_for(&self, due: WriteDue) {
        if due != WriteDue::Never {
            self.wake();
        }
    }

    /// Queues the answer to a request, and closes a client that does not read. The client gets the
    /// answer after its `welcome`.
    pub(crate) fn reply(&self, reply: Reply) {
        if self.change(|outbox| outbox.reply(reply, self.context.outbox_limits)) {
            self.context.metrics.slow_consumer();
        }
        self.wake();
    }

    /// Queues a notice that the client asked for, like an answer.
    pub(crate) fn notice(&self, notice: Notice) {
        self.reply(Reply::Notice(notice));
    }

    /// Queues the change that has led to a `state` of a topic's presence, or else that state.
    pub(crate) fn show_presence(
        &self,
        topic: &Arc<str>,
        change: Option<&Arc<str>>,
        state: &Arc<PresenceFrame>,
    ) {
        self.change(|outbox| {
            outbox.show_presence(topic, change, state, self.context.outbox_limits)
        });
        self.wake();
    }

    /// Drops the waiting presence of topics that the client has left.
    pub(crate) fn end_presence(&self, topics: &[Arc<str>]) {
        self.change(|outbox| outbox.end_presence(topics));
    }

    /// Reason for which the connection is closing.
    pub(crate) fn close_reason(&self) -> Option<CloseReason> {
        self.outbox().close_reason().cloned()
    }

    /// Wakes the socket's task: there may be something to write, or to read again.
    pub(crate) fn wake(&self) {
        self.owner.as_deref().unwrap_or(self).wake.notify_one();
    }

    /// Waits until the connection is closing. Other wake-ups are lost meanwhile.
    pub(crate) async fn until_ending(&self) {
        while !self.is_ending() {
            self.woken().await;
        }
    }

    /// Waits until there may be something to write.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Takes what is due to be written. While the client may not be served, that is at most a close
    /// reason. `encode` adds a push to the frames, and returns `false` if the client does not want
    /// it.
    pub(crate) fn take(
        &self,
        framing: Framing,
        encode: impl FnMut(&mut Frames, OutgoingPush<'_>) -> bool,
    ) -> Burst {
        let (burst, has_more) = self.change(|outbox| {
            if !outbox.is_ending() && !self.serves(outbox) {
                return (Burst::new(framing), false);
            }
            let burst = outbox.take_as(
                self.context.burst_bytes,
                self.sent_limits(),
                framing,
                encode,
            );
            (burst, outbox.has_more())
        });

        if has_more {
            self.wake();
        }
        burst
    }

    /// Settles a burst that is in the socket.
    pub(crate) fn written(&self, mut sent: InFlightPushes) {
        if self.is_one_way() {
            sent.expect_no_acks();
        }
        if !sent.is_empty() {
            self.change(|outbox| outbox.written(sent, self.context.outbox_limits.messages));
        }
    }

    /// Settles a burst whose writing failed on the way.
    pub(crate) fn in_doubt(&self, sent: InFlightPushes) {
        self.change(|outbox| outbox.in_doubt(sent, self.context.outbox_limits.messages));
    }

    /// Takes back a burst of which nothing was written.
    pub(crate) fn unsent(&self, sent: InFlightPushes) {
        self.change(|outbox| outbox.unsent(sent));
    }

    /// Settles the messages that an acknowledgement covers.
    pub(crate) fn acked(&self, ack: &Acknowledgement) {
        self.change(|outbox| outbox.acked(ack));
    }

    /// Changes the outbox, and applies the difference to the totals of the gateway.
    fn change<T>(&self, change: impl FnOnce(&mut Outbox) -> T) -> T {
        let mut outbox = self.outbox();
        let bytes = outbox.bytes();
        let replay_bytes = outbox.replay_bytes();
        let was_pending = outbox.pending_ms().is_some();

        let result = change(&mut outbox);

        match (was_pending, outbox.pending_ms().is_some()) {
            (false, true) => {
                self.context.pending.fetch_add(1, Ordering::Relaxed);
            }
            (true, false) => {
                self.context.pending.fetch_sub(1, Ordering::Relaxed);
            }
            _ => {}
        }

        let difference = outbox.bytes() as i64 - bytes as i64;
        if difference != 0 {
            self.context
                .outbox_bytes
                .fetch_add(difference, Ordering::Relaxed);
        }
        self.context
            .add_replay_bytes(outbox.replay_bytes() as i64 - replay_bytes as i64);

        result
    }

    fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.outbox
            .lock()
            .expect("no code panics while holding this lock")
    }
}

/// Need of a socket for a wake, after messages have entered its outbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub(crate) enum WriteDue {
    /// The socket waits for its client, and takes the messages afterwards.
    Never,
    /// The outbox has room for many more messages.
    Soon,
    Now,
}

/// Reason that watchers get for a connection that the server closed with this code.
pub(crate) fn reason_of(code: CloseCode) -> Reason {
    match code {
        CloseCode::NoPong => Reason::NoPong,
        CloseCode::SlowConsumer => Reason::SlowConsumer,
        CloseCode::Kicked => Reason::Kicked,
        CloseCode::Superseded => Reason::Superseded,
        CloseCode::Drain | CloseCode::Rebalance | CloseCode::Restart => Reason::Drained,
        _ => Reason::Closed,
    }
}
