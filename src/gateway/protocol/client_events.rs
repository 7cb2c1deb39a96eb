//! Messages of one client on their way to other clients, for all protocols.
//!
//! One batch is under way at a time, which keeps the order, and all messages that arrive meanwhile
//! form the next one. Batches run in tasks of their own: the task of a socket stands still while
//! its client does not read, and must not hold a link then.

use std::sync::Arc;

use switchboard_api::Backend;
use switchboard_push::{PushRequest, PushResult};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::task_set::TaskSet;

use crate::connection::handle::Handle;

/// Maximum messages that wait for the batch before them.
const WAITING_MAX: usize = 128;

/// Receiver of a result. `None`: the message was not sent, because its client is no longer served.
pub(super) type OnResult = Box<dyn FnOnce(&Handle, Option<PushResult>) + Send>;

/// Queue of one client.
pub(super) struct ClientEvents {
    backend: Arc<dyn Backend>,
    sender: Arc<Handle>,
    waiting: Lock<Vec<(PushRequest, OnResult)>>,
    /// Held while a batch is under way.
    turn: tokio::sync::Mutex<()>,
}

impl ClientEvents {
    pub(super) fn new(backend: &Arc<dyn Backend>, sender: &Arc<Handle>) -> Arc<Self> {
        let (backend, sender) = (Arc::clone(backend), Arc::clone(sender));
        Arc::new(Self {
            backend,
            sender,
            waiting: Lock::default(),
            turn: tokio::sync::Mutex::default(),
        })
    }

    /// Adds a message. Returns `false` if too many wait.
    pub(super) fn add(
        self: &Arc<Self>,
        tasks: &TaskSet,
        mut push: PushRequest,
        on_result: OnResult,
    ) -> bool {
        // Only services write to the store.
        push.storage.wish = Some(false);
        let is_first = {
            let mut waiting = self.waiting.lock();
            if waiting.len() >= WAITING_MAX {
                return false;
            }
            waiting.push((push, on_result));
            waiting.len() == 1
        };
        if is_first {
            let events = Arc::clone(self);
            tasks.run(async move { events.flush().await });
        }
        true
    }

    /// Sends the messages that wait, after the batch that is under way.
    pub(super) async fn flush(&self) {
        let _turn = self.turn.lock().await;
        let (pushes, callbacks): (Vec<_>, Vec<_>) = std::mem::take(&mut *self.waiting.lock())
            .into_iter()
            .unzip();
        let is_due = !pushes.is_empty() && self.sender.may_serve();
        let mut results = if is_due {
            self.backend.push(&pushes).await
        } else {
            Default::default()
        }
        .into_iter();
        for on_result in callbacks {
            on_result(&self.sender, results.next());
        }
    }
}
