//! Persistent stream for requests to one process.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_runtime::chance;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{RequestStream, Routes, TaggedAnswer};
use crate::wire::peer::{ClusterMark, Hello};

/// Pause between attempts on the direct route, before jitter.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Persistent stream for requests to one process. A relayed stream is replaced by a direct one when
/// the direct route works again.
#[derive(Debug)]
pub struct PersistentStream<A: TaggedAnswer> {
    calls: Arc<RequestStream<A>>,
    /// Task that tries the direct route for a relayed stream, and returns a stream on it.
    direct: JoinSet<RequestStream<A>>,
}

impl<A: TaggedAnswer> PersistentStream<A> {
    /// Connects to `address`.
    ///
    /// # Errors
    /// If no route reaches the other side, or the other side refuses.
    pub async fn open(routes: &Routes, address: &str, hello: &Hello, connect_within: Duration) -> io::Result<Self> {
        let calls = RequestStream::connect(routes, address, hello, Deadline::after(connect_within)).await?;
        let mut direct = JoinSet::new();
        if calls.is_relayed() {
            direct.spawn(directly(routes.without_relays(), address.to_owned(), hello.clone(), connect_within));
        }
        Ok(Self { calls: Arc::new(calls), direct })
    }

    /// Cluster id and revision of a directory node at the start of the stream. `None` for other
    /// processes.
    pub fn cluster(&self) -> Option<ClusterMark> {
        self.calls.cluster()
    }

    /// Whether `calls` is the current stream.
    pub fn is(&self, calls: &Arc<RequestStream<A>>) -> bool {
        Arc::ptr_eq(&self.calls, calls)
    }

    /// Whether the stream works, as far as this process knows.
    pub fn is_open(&self) -> bool {
        self.calls.is_open()
    }

    /// Current stream, unless it broke. A relayed stream is replaced only while no request is in
    /// flight, so that no request overtakes another.
    pub fn calls(&mut self) -> Option<&Arc<RequestStream<A>>> {
        if self.calls.is_idle()
            && let Some(Ok(direct)) = self.direct.try_join_next()
        {
            self.calls = Arc::new(direct);
        }
        self.calls.is_open().then_some(&self.calls)
    }
}

/// Tries the direct route until it works.
async fn directly<A: TaggedAnswer>(
    routes: Routes,
    address: String,
    hello: Hello,
    connect_within: Duration,
) -> RequestStream<A> {
    loop {
        sleep(chance::jittered(LOOK_EVERY, 0.3)).await;
        if let Ok(calls) = RequestStream::connect(&routes, &address, &hello, Deadline::after(connect_within)).await {
            return calls;
        }
    }
}
