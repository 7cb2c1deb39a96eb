//! Wakes of the sockets that batches have filled. They wait until the other ready batches have
//! entered the outboxes, too, so that a socket writes the messages of several batches at once.

use std::sync::Arc;

use switchboard_runtime::lock::Lock;
use tokio::sync::Notify;
use tokio::task::{JoinSet, yield_now};

use crate::connection::handle::{Handle, WriteDue};

/// Deliveries from which a batch leaves its wakes to the flusher. For fewer, the turn of that task
/// costs more than it saves.
const DELIVERIES_MIN: usize = 16;

/// Task that wakes sockets. It ends with this value.
#[derive(Debug)]
pub(super) struct Flusher {
    queue: Arc<Queue>,
    _task: JoinSet<()>,
}

#[derive(Debug, Default)]
struct Queue {
    sockets: Lock<Vec<Arc<Handle>>>,
    filled: Notify,
}

/// Sockets that one batch has filled. Dropping the list hands them to the flusher.
#[derive(Debug)]
pub(super) struct FilledSockets<'a> {
    /// `None` if the batch wakes its sockets at once.
    queue: Option<&'a Queue>,
    sockets: Vec<Arc<Handle>>,
}

impl Flusher {
    pub(super) fn start() -> Self {
        let queue = Arc::new(Queue::default());
        let mut task = JoinSet::new();
        task.spawn(keep_flushing(Arc::clone(&queue)));
        Self { queue, _task: task }
    }

    /// List for a batch with this number of deliveries.
    pub(super) fn list(&self, deliveries: usize) -> FilledSockets<'_> {
        FilledSockets {
            queue: (deliveries >= DELIVERIES_MIN).then_some(&*self.queue),
            sockets: Vec::new(),
        }
    }
}

async fn keep_flushing(queue: Arc<Queue>) {
    loop {
        queue.filled.notified().await;
        // Tokio resumes this task when its thread has no other work, or after 61 other tasks.
        yield_now().await;

        let sockets = std::mem::take(&mut *queue.sockets.lock());
        for socket in sockets {
            socket.wake();
        }
    }
}

impl FilledSockets<'_> {
    /// Wakes a socket, now or with those of other batches.
    pub(super) fn wake(&mut self, socket: Arc<Handle>, due: WriteDue) {
        match due {
            WriteDue::Soon if self.queue.is_some() => self.sockets.push(socket),
            due => socket.wake_for(due),
        }
    }
}

impl Drop for FilledSockets<'_> {
    fn drop(&mut self) {
        if let Some(queue) = self.queue.filter(|_| !self.sockets.is_empty()) {
            queue.sockets.lock().append(&mut self.sockets);
            queue.filled.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::time::timeout;

    use super::*;
    use crate::connection::handle::{ClientInfo, ConnectionContext};
    use crate::metrics::GatewayMetrics;
    use crate::settings::Settings;

    fn socket() -> Arc<Handle> {
        let metrics = GatewayMetrics::new("test");
        let context = ConnectionContext::new(&Settings::default(), &Arc::default(), metrics);
        let client = ClientInfo {
            user: "ann".into(),
            device: "".into(),
            remote: None,
            meta: None,
            connected_at_ms: 0,
        };
        Arc::new(Handle::new(client, Arc::new(context), 0))
    }

    fn is_woken(socket: &Handle) -> bool {
        socket.woken().now_or_never().is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn a_socket_is_woken_after_all_ready_batches() {
        let flusher = Arc::new(Flusher::start());
        let socket = socket();

        // Each batch becomes ready only when the one before it has ended.
        let filled = Arc::clone(&socket);
        let batches = tokio::spawn(async move {
            for _ in 0..8 {
                let flusher = Arc::clone(&flusher);
                let socket = Arc::clone(&filled);
                let batch = tokio::spawn(async move {
                    flusher.list(DELIVERIES_MIN).wake(socket, WriteDue::Soon);
                });
                batch.await.unwrap();
                assert!(!is_woken(&filled));
            }
            flusher
        });
        let _flusher = batches.await.unwrap();

        let woken = timeout(Duration::from_secs(1), socket.woken()).await;
        woken.expect("the flusher wakes the socket");
    }

    #[tokio::test]
    async fn a_small_batch_and_a_filling_outbox_wake_at_once() {
        let flusher = Flusher::start();
        let cases = [
            (DELIVERIES_MIN - 1, WriteDue::Soon, true),
            (DELIVERIES_MIN, WriteDue::Now, true),
            (DELIVERIES_MIN, WriteDue::Never, false),
        ];

        for (deliveries, due, wakes) in cases {
            let socket = socket();
            flusher.list(deliveries).wake(Arc::clone(&socket), due);
            assert_eq!(is_woken(&socket), wakes, "{deliveries}, {due:?}");
        }
    }
}
