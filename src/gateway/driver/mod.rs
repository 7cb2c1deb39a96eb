//! Life cycle of a connection, for every protocol and transport: registration, the fenced write,
//! results of pushes, timeouts and the close.
//!
//! One task for each socket runs [`serve`], and does all reads and writes. A [`Protocol`] turns
//! messages into requests and pushes into frames; a [`Transport`](crate::transport::Transport)
//! carries them. The rest of the gateway reaches a client only through its [`Handle`], which has
//! bounded queues and never waits for the client.
//!
//! - `newcomer`: a client before it is identified; `connection`: afterwards
//! - `aliases`: further names of a client; `user_limit`: dead connections in its way
//! - `members`: the beginning and the end of a client's memberships
//! - `writing`: bursts and their results; `closing`: the end; `revocations`: revoked tokens

mod aliases;
pub(crate) mod closing;
mod connection;
mod members;
mod newcomer;
mod protocol;
pub(crate) mod revocations;
mod user_limit;
mod writing;

use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderMap;
use switchboard_directory::Reason;
use switchboard_push::trace::{self, Trace};
use switchboard_runtime::clock;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::close::CloseCode;
use tokio::sync::oneshot;

use crate::admission::Admission;
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::{ClientInfo, Handle};
use crate::connection::timer_wheel::TimerWheel;
use crate::metrics::GatewayMetrics;
use crate::peers::context::PeerContext;
use crate::recovery::detached::ResumeWindow;
use crate::replica::Replica;
use crate::session::registrar::RegistrarCommand;
use crate::settings::ClientLimits;
use crate::table::ConnectionTable;
use crate::tokens::Grant;
use crate::upstream::Upstream;
pub(crate) use closing::DisconnectCause;
use closing::ResumePolicy;
pub(crate) use connection::{Connection, serve};
pub(crate) use members::RELOAD_MS;
pub(crate) use newcomer::{Arrival, Newcomer};
pub(crate) use protocol::{Protocol, Step};

/// Delay in milliseconds until a client that closed its socket properly is unsubscribed from its
/// topics. Such a client may reconnect at once, or in a drain at the time that it was given.
const LINGER_MS: u64 = 3000;

/// State that the life cycles of all connections share.
#[derive(Debug)]
pub(crate) struct Driver {
    /// Settings, table, lease and replica, and queries to other gateways.
    pub(crate) peers: Arc<PeerContext>,
    pub(crate) admission: Admission,
    pub(crate) wheel: TimerWheel,
    /// Upstream service, which receives the messages and notices of clients.
    pub(crate) upstream: Option<Arc<Upstream>>,
    /// Tasks of the sockets, and of what works for them.
    pub(crate) tasks: Arc<TaskSet>,
}

impl Driver {
    pub(crate) fn new(peers: Arc<PeerContext>) -> Self {
        let tasks = Arc::new(TaskSet::new("client sockets"));
        let tick = (peers.settings.clients.heartbeat / 100)
            .clamp(Duration::from_millis(10), Duration::from_millis(250));
        let upstream = Upstream::new(
            &peers.settings,
            &peers.connection_context.metrics,
            &peers.replica,
            &tasks,
        );

        Self {
            admission: Admission::new(&peers),
            wheel: TimerWheel::new(clock::millis(tick)),
            upstream,
            tasks,
            peers,
        }
    }

    pub(crate) fn limits(&self) -> &ClientLimits {
        &self.peers.settings.clients
    }

    pub(crate) fn table(&self) -> &Arc<ConnectionTable> {
        &self.peers.table
    }

    pub(crate) fn replica(&self) -> &Replica {
        &self.peers.replica
    }

    pub(crate) fn metrics(&self) -> &GatewayMetrics {
        &self.peers.connection_context.metrics
    }

    /// Milliseconds since the gateway started.
    pub(crate) fn now_ms(&self) -> u64 {
        self.peers.connection_context.now_ms()
    }

    /// Trace context of a handshake, if this gateway has a service to pass it on to.
    pub(crate) fn trace_of(&self, headers: &HeaderMap) -> Option<Arc<Trace>> {
        let has_service =
            self.upstream.is_some() || self.peers.settings.upstream.connect_url.is_some();
        if !has_service {
            return None;
        }
        trace::of_headers(headers).map(Arc::new)
    }

    /// Creates the handle of an identified client.
    pub(crate) fn handle_of(&self, who: ClientInfo, grant: Option<&Grant>) -> Handle {
        let handle = Handle::new(
            who,
            Arc::clone(&self.peers.connection_context),
            self.now_ms(),
        );
        match grant {
            Some(grant) => handle.with_token(grant),
            None => handle,
        }
    }

    /// Requests a registration with its first subscriptions, and starts its timeouts. Fails if too
    /// many requests are waiting.
    fn register(&self, handle: &Arc<Handle>, topics: Vec<Arc<str>>) -> Step {
        let command = if topics.is_empty() {
            RegistrarCommand::Register(Arc::clone(handle))
        } else {
            RegistrarCommand::RegisterWith(Arc::clone(handle), topics)
        };
        self.peers
            .commands
            .try_send(command)
            .map_err(|_| DisconnectCause::Closed(CloseCode::Overloaded.into()))?;

        self.wheel.add(Arc::clone(handle), self.now_ms());
        Ok(())
    }

    /// Stops a registration for good, and requests its end.
    async fn withdraw(&self, handle: Arc<Handle>, reason: Reason) {
        self.finish(&handle, ResumePolicy::No);
        drop(self.unregister(handle, reason).await);
    }

    /// Marks a connection as closed. If its client may resume, the gateway keeps messages for it.
    fn finish(&self, handle: &Arc<Handle>, resume_policy: ResumePolicy) {
        let window_ms = self.peers.connection_context.resume_window_ms();
        let now_ms = self.now_ms();
        let until_ms = now_ms + window_ms;

        let stays = resume_policy != ResumePolicy::No
            && handle.kind.can().resume
            && window_ms > 0
            && handle.grant().is_some();
        if !stays {
            handle.stop(None);
            return;
        }

        let returns_ms = handle.drain_move_ms().unwrap_or_default().max(now_ms);
        let linger_until_ms = returns_ms.saturating_add(LINGER_MS).min(until_ms);
        let has_lost_place = handle
            .close_reason()
            .is_some_and(|reason| reason.code == CloseCode::Superseded);
        let window = ResumeWindow {
            until_ms,
            expected_until_ms: if resume_policy == ResumePolicy::Yes && !has_lost_place {
                until_ms
            } else {
                linger_until_ms
            },
        };

        let detached = self.table().detached();
        // This comes before the end of the socket, so that a sender always finds the client in one
        // of the two places.
        for forgotten in detached.enter(handle, window, self.limits().connections_max) {
            self.table().subscriptions().leave(forgotten);
        }

        handle.stop(Some(until_ms));
        if resume_policy == ResumePolicy::WithoutTopics {
            detached.leaves_topics(handle.serial(), linger_until_ms);
        }
    }

    /// Requests the unregistration of a connection that sends nothing more except `goodbye`. The
    /// receiver ends when the directory has removed the connection.
    async fn unregister(&self, handle: Arc<Handle>, reason: Reason) -> oneshot::Receiver<()> {
        let (done, forgotten) = oneshot::channel();
        // A client that was told to leave does not close the connection on its own initiative.
        let reason = if handle.is_drained() && reason == Reason::Closed {
            Reason::Drained
        } else {
            reason
        };

        // Without a registrar the session has ended, and with it the connection.
        let _ = self
            .peers
            .commands
            .send(RegistrarCommand::Unregister(handle, reason, done))
            .await;
        forgotten
    }

    /// Like [`Self::unregister`], for a client that has left by itself. The request may wait for
    /// the next batch.
    async fn unregister_soon(&self, handle: Arc<Handle>) {
        let command = RegistrarCommand::UnregisterSoon(handle, Reason::Closed);
        // Without a registrar the session has ended, and with it the connection.
        let _ = self.peers.commands.send(command).await;
    }

    /// Asks a client to reconnect elsewhere, and serves it until then. A client that is not
    /// registered yet loses nothing and is closed immediately. An alias leaves with its client.
    pub(crate) fn drain_client(&self, handle: &Arc<Handle>, close_reason: CloseReason) {
        if handle.is_alias() {
            return;
        }

        // Other protocols and `EventSource` know no `goodbye`: the close itself tells the client to
        // reconnect. The least delay lets the socket take what is queued.
        let moves_first = handle.kind.can().move_before_close && !handle.is_one_way();
        let grace = if moves_first {
            self.limits().drain_grace
        } else {
            Duration::from_millis(1)
        };
        let move_ms = self
            .now_ms()
            .saturating_add(clock::millis(close_reason.after));

        if handle.grant().is_none() {
            handle.close(close_reason);
            return;
        }

        let close_ms = move_ms.saturating_add(clock::millis(grace));
        if handle.drain(close_reason, move_ms..close_ms) {
            self.metrics().sent_away();
            // A second entry in the timer wheel, which closes the client when its grace is over.
            self.wheel.add(Arc::clone(handle), self.now_ms());
        }
    }
}
