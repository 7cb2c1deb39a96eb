//! State that all client sockets of a gateway share.

use std::sync::Arc;
use std::time::Duration;

use switchboard_api::telemetry;
use switchboard_deadline::Deadline;
use switchboard_directory::{DrainPlan, Reason};
use switchboard_push::QueryLinks;
use switchboard_runtime::clock;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::close::CloseCode;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::connection_limit::ConnectionLimit;
use super::redirects::Redirects;
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::{ConnectionContext, Handle};
use crate::connection::timer_wheel::TimerWheel;
use crate::lease::Lease;
use crate::metrics::GatewayMetrics;
use crate::peers::context::PeerContext;
use crate::peers::resume::ResumeTokenKey;
use crate::presence::topics::Presence;
use crate::presence::users::UserFollowers;
use crate::readiness::Readiness;
use crate::replica::Replica;
use crate::session::registrar::RegistrarCommand;
use crate::settings::Settings;
use crate::table::ConnectionTable;
use crate::tokens::Verifier;
use crate::upstream::{Admission, Upstream};

/// Delay in milliseconds until a client that closed its socket properly is unsubscribed from its
/// topics. Such a client may reconnect at once.
const LINGER_MS: u64 = 3000;

/// Whether a client may resume after its socket was closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResumePolicy {
    No,
    Yes,
    /// The client may resume, but it stays subscribed to its topics only for [`LINGER_MS`].
    WithoutTopics,
}

/// State that all client sockets of a gateway share.
#[derive(Debug)]
pub(crate) struct SocketContext {
    pub(crate) settings: Arc<Settings>,
    pub(crate) meters: GatewayMetrics,
    pub(crate) common: Arc<ConnectionContext>,
    /// Limits and counters of clients that speak other protocols, and of their aliases.
    pub(crate) foreign: Arc<ConnectionContext>,
    pub(crate) aliases: Arc<ConnectionContext>,
    pub(crate) table: Arc<ConnectionTable>,
    pub(crate) lease: Arc<Lease>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) wheel: TimerWheel,
    pub(crate) connection_limit: Arc<ConnectionLimit>,
    pub(crate) readiness: Readiness,
    pub(crate) redirects: Redirects,
    /// Queries to other gateways, and the answers to theirs.
    pub(crate) peers: Arc<PeerContext>,
    /// Clients that see the subscribers of topics.
    pub(super) presence: Arc<Presence>,
    /// Clients that follow the online state of users.
    pub(crate) following: Arc<UserFollowers>,
    pub(crate) commands: mpsc::Sender<RegistrarCommand>,
    /// Checks the tokens of clients. `None`: the gateway accepts any user that a client names.
    pub(crate) tokens: Option<Verifier>,
    /// Authorization service, which replaces tokens.
    pub(crate) admission: Option<Admission>,
    /// Upstream service, which receives the messages and notices of clients.
    pub(crate) upstream: Option<Arc<Upstream>>,
    lease_waiters: Semaphore,
    /// Throttle of the warning about pages of other origins.
    pub(super) refused_origins: LogThrottle,
    /// Tasks of the sockets, and of what works for them.
    pub(crate) tasks: Arc<TaskSet>,
}

impl SocketContext {
    pub(crate) fn new(
        settings: Arc<Settings>,
        meters: GatewayMetrics,
        table: Arc<ConnectionTable>,
        lease: Arc<Lease>,
        replica: Arc<Replica>,
        commands: mpsc::Sender<RegistrarCommand>,
        links: QueryLinks,
    ) -> Self {
        let clients = &settings.clients;
        let process = telemetry::process_name("gateway", &settings.id);
        let tasks = Arc::new(TaskSet::new("client sockets"));
        let tick = (clients.heartbeat / 100).clamp(Duration::from_millis(10), Duration::from_millis(250));
        let common = Arc::new(ConnectionContext::new(&settings, &lease, meters.clone()));
        let presence = Presence::new(Arc::clone(&table), Arc::clone(&replica), Arc::clone(&lease), links.clone());
        let presence = Arc::new(presence);
        let peers = PeerContext {
            settings: Arc::clone(&settings),
            common: Arc::clone(&common),
            table: Arc::clone(&table),
            lease: Arc::clone(&lease),
            replica: Arc::clone(&replica),
            presence: Arc::clone(&presence),
            event_cache: Lock::default(),
            resume_key: ResumeTokenKey::default(),
            links,
            commands: commands.clone(),
        };
        Self {
            foreign: Arc::new(common.foreign(false)),
            aliases: Arc::new(common.foreign(true)),
            common,
            wheel: TimerWheel::new(clock::millis(tick)),
            connection_limit: ConnectionLimit::new(clients.connections_max, clients.per_address_max),
            readiness: Readiness::new(&settings, &table, &lease, &replica),
            redirects: Redirects::new(&settings, &replica),
            peers: Arc::new(peers),
            presence,
            following: Arc::default(),
            tokens: settings.tokens.clone().map(|tokens| Verifier::new(tokens, &process)),
            admission: Admission::new(&settings.upstream, &settings.id, &meters),
            upstream: Upstream::new(&settings, &meters, &replica, &tasks),
            refused_origins: LogThrottle::default(),
            lease_waiters: Semaphore::new(clients.lease_waiters_max),
            tasks,
            settings,
            meters,
            table,
            lease,
            replica,
            commands,
        }
    }

    /// Refreshes the keys that verify tokens, until `end`.
    pub(crate) async fn keep_keys(self: Arc<Self>, end: CancellationToken) {
        if let Some(tokens) = &self.tokens {
            end.run_until_cancelled(tokens.keep_keys()).await;
        }
        end.cancelled().await;
    }

    /// Milliseconds since the gateway started.
    pub(crate) fn now_ms(&self) -> u64 {
        self.common.now_ms()
    }

    /// Bytes in all outboxes.
    pub(crate) fn outbox_bytes(&self) -> i64 {
        [&self.common, &self.foreign, &self.aliases].iter().map(|of| of.outbox_bytes()).sum()
    }

    /// Number of clients that wait until another connection gives up its place.
    pub(crate) fn pending(&self) -> usize {
        [&self.common, &self.foreign, &self.aliases].iter().map(|of| of.pending()).sum()
    }

    /// Waits for the lease, if the gateway has none: an election may be under way. Returns
    /// immediately if too many clients are waiting already.
    pub(crate) async fn await_lease(&self) {
        if self.lease.is_held() {
            return;
        }
        let Ok(_place) = self.lease_waiters.try_acquire() else { return };
        let held = async {
            tokio::select! {
                () = self.lease.held() => {}
                () = self.table.draining.begun() => {}
            }
        };
        // The caller checks the lease next, so the result does not matter.
        let _ = Deadline::after(self.settings.clients.lease_wait).limit(held).await;
    }

    /// Number of clients that wait for the lease.
    #[cfg(test)]
    pub(super) fn lease_waiters(&self) -> usize {
        self.settings.clients.lease_waiters_max - self.lease_waiters.available_permits()
    }

    /// Requests a registration with its first subscriptions. Returns `false` if too many requests
    /// are waiting.
    pub(crate) fn register(&self, handle: &Arc<Handle>, topics: Vec<Arc<str>>) -> bool {
        let handle = Arc::clone(handle);
        let command = match topics.is_empty() {
            true => RegistrarCommand::Register(handle),
            false => RegistrarCommand::RegisterWith(handle, topics),
        };
        self.commands.try_send(command).is_ok()
    }

    /// Marks a connection as closed. If its client may resume, the gateway keeps messages for it.
    pub(crate) fn finish(&self, handle: &Arc<Handle>, may_return: ResumePolicy) {
        let window_ms = self.common.resume_window_ms();
        let now_ms = self.now_ms();
        let until_ms = now_ms + window_ms;
        let stays = may_return != ResumePolicy::No && window_ms > 0 && handle.grant().is_some();
        if !stays {
            handle.stop(None);
            return;
        }
        let detached = self.table.detached();
        // This comes before the end of the socket, so that a sender always finds the client in one
        // of the two places.
        for forgotten in detached.enter(handle, until_ms, self.settings.clients.connections_max) {
            self.table.subscriptions().leave(forgotten);
        }
        handle.stop(Some(until_ms));
        if may_return == ResumePolicy::WithoutTopics {
            detached.leaves_topics(handle.serial(), now_ms + LINGER_MS.min(window_ms));
        }
    }

    /// Requests the unregistration of a connection that sends nothing more except `goodbye`. The
    /// receiver ends when the directory has removed the connection.
    pub(crate) async fn unregister(&self, handle: Arc<Handle>, reason: Reason) -> oneshot::Receiver<()> {
        let (done, forgotten) = oneshot::channel();
        // A client that was told to leave does not close the connection on its own initiative.
        let reason = if handle.is_drained() && reason == Reason::Closed { Reason::Drained } else { reason };
        // Without a registrar the session has ended, and with it the connection.
        let _ = self.commands.send(RegistrarCommand::Unregister(handle, reason, done)).await;
        forgotten
    }

    /// Refuses new clients from now on, as the plan says.
    pub(crate) fn refuse_clients(&self, plan: &DrainPlan) {
        self.redirects.follow(plan);
        self.table.draining.set_draining(true);
    }

    /// Accepts new clients again. Clients that were already told to leave still do so.
    pub(crate) fn take_clients_again(&self) {
        self.table.draining.set_draining(false);
    }

    /// Asks a client to reconnect elsewhere, and serves it until then. A client that is not
    /// registered yet loses nothing and is closed immediately. An alias leaves with its client.
    pub(crate) fn tell_to_leave(&self, handle: &Arc<Handle>, close_reason: CloseReason) {
        if handle.is_alias() {
            return;
        }
        let grace = close_reason.after + self.settings.clients.drain_grace;
        let close_ms = self.now_ms().saturating_add(u64::try_from(grace.as_millis()).unwrap_or(u64::MAX));
        if handle.grant().is_none() {
            handle.close(close_reason);
            return;
        }
        if handle.is_drained() || handle.is_ending() {
            return;
        }
        // This comes first, so that the gateway notices a client that reconnects immediately.
        self.table.draining.told(handle, Instant::now() + close_reason.after);
        if handle.drain(close_reason, close_ms) {
            self.meters.sent_away();
            // A second entry in the timer wheel, which closes the client when its grace is over.
            self.wheel.add(Arc::clone(handle), self.now_ms());
        } else {
            self.table.draining.untold(handle);
        }
    }

    /// Refuses new clients and closes all connections. Each client gets its own random delay for
    /// the reconnect.
    pub(crate) fn close_all(&self, code: CloseCode) {
        self.table.draining.set_draining(true);
        self.close_rest(code);
    }

    /// Closes all open connections.
    pub(crate) fn close_rest(&self, code: CloseCode) {
        let (jitter, urls) = self.redirects.planned();
        self.table.close_all(|| self.redirects.close_reason(code, jitter, &urls));
    }

    /// Close reason with a random delay for the reconnect and, if there are other gateways, a
    /// redirect.
    pub(crate) fn close_reason(&self, code: CloseCode) -> CloseReason {
        let (jitter, urls) = self.redirects.planned();
        self.redirects.close_reason(code, jitter, &urls)
    }
}
