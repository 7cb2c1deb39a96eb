//! Messages of one client on their way to other clients, for all protocols.
//!
//! They form a [`Sequence`], which runs in a task of its own: the task of a socket stands still
//! while its client does not read, and must not hold a link then.

use std::sync::Arc;

use slab::Slab;
use switchboard_api::Backend;
use switchboard_push::{PushRequest, PushResult, RunResults, Sequence};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::task_set::TaskSet;
use tokio::sync::Notify;

use crate::connection::handle::Handle;

/// Maximum messages without a result. A frozen gateway keeps those of 2.5 s open.
const OPEN_MAX: usize = 256;

/// Receiver of a result. `None`: the message was not sent, because its client is no longer served.
pub(super) type OnResult = Box<dyn FnOnce(&Handle, Option<PushResult>) + Send>;

/// Messages of one client.
pub(super) struct ClientEvents {
    backend: Arc<dyn Backend>,
    sender: Arc<Handle>,
    sequence: Sequence,
    open: Lock<Slab<OnResult>>,
    idle: Notify,
}

impl ClientEvents {
    pub(super) fn new(backend: &Arc<dyn Backend>, sender: &Arc<Handle>) -> Arc<Self> {
        Arc::new(Self {
            backend: Arc::clone(backend),
            sender: Arc::clone(sender),
            sequence: Sequence::default(),
            open: Lock::default(),
            idle: Notify::new(),
        })
    }

    /// Adds a message. Returns `false` if too many are open.
    pub(super) fn add(
        self: &Arc<Self>,
        tasks: &TaskSet,
        mut push: PushRequest,
        on_result: OnResult,
    ) -> bool {
        if !self.sender.may_serve() {
            on_result(&self.sender, None);
            return true;
        }

        let mut open = self.open.lock();
        if open.len() >= OPEN_MAX {
            return false;
        }
        let key = open.insert(on_result);
        drop(open);

        // Only services write to the store.
        push.storage.is_requested = Some(false);
        if self.sequence.add(key, push) {
            tasks.run(Arc::clone(self).run());
        }
        true
    }

    /// Waits until all messages have their results.
    pub(super) async fn flush(&self) {
        loop {
            // Created before the check, so that it misses no notification in between.
            let idle = self.idle.notified();
            if self.open.lock().is_empty() {
                return;
            }
            idle.await;
        }
    }

    async fn run(self: Arc<Self>) {
        let conclude = |run: RunResults<'_>| {
            for push in run {
                let on_result = self.open.lock().remove(push.tag);
                on_result(&self.sender, Some(push.result));
            }
        };
        self.backend.push_sequence(&self.sequence, &conclude).await;
        self.idle.notify_waiters();
    }
}
