//! Handles of clients that speak the protocol of another server.
//!
//! That protocol has its own sign of life, and can't resume. Some clients are known by two names,
//! so they have a second registration, an *alias*. Pushes to it reach the same socket; broadcasts
//! to all clients and drains pass it by.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize};

use switchboard_directory::Policy;

use super::{BufferLimits, ConnectionContext, Handle};
use crate::connection::heartbeat::HeartbeatTiming;
use crate::connection::outbox::GrantNotice;

impl ConnectionContext {
    /// Limits for clients of other protocols, or for their aliases.
    pub(crate) fn foreign(&self, is_alias: bool) -> Self {
        Self {
            started: self.started,
            outbox_limits: self.outbox_limits,
            request_bytes: Arc::clone(&self.request_bytes),
            replay_limits: BufferLimits::default(),
            replay_bytes_max: 0,
            resume_window_ms: 0,
            replay_bytes: AtomicI64::new(0),
            burst_bytes: self.burst_bytes,
            heartbeat: HeartbeatTiming::NEVER,
            register_wait_ms: self.register_wait_ms,
            pending_wait_ms: self.pending_wait_ms,
            pending_max: self.pending_max,
            subscriptions_max: self.subscriptions_max,
            lease: Arc::clone(&self.lease),
            exclusive: self.exclusive,
            outbox_bytes: AtomicI64::new(0),
            pending: AtomicUsize::new(0),
            is_alias,
            is_foreign: true,
            meters: self.meters.clone(),
        }
    }
}

impl Handle {
    /// Applies this policy instead of that of the gateway.
    pub(crate) fn with_policy(self, policy: Policy) -> Self {
        Self { policy: Some(policy), ..self }
    }

    /// Takes the notice of a new grant, because an answer of another protocol tells the client.
    pub(crate) fn take_notice(&self) -> Option<GrantNotice> {
        self.outbox().take_notice()
    }

    /// Whether the connection has these limits, which tells its kind.
    pub(crate) fn has_context(&self, context: &Arc<ConnectionContext>) -> bool {
        Arc::ptr_eq(&self.context, context)
    }

    /// Whether this is the second registration of a client.
    pub(crate) fn is_alias(&self) -> bool {
        self.context.is_alias
    }
}
