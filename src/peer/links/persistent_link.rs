//! Persistent link for requests to one process.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::{Backoff, Deadline};
use switchboard_runtime::random;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{RequestLink, Routes, TaggedAnswer};
use switchboard_wire::peer::{ClusterMark, Hello};

/// First and longest pause between attempts to open a replacement, before jitter. It doubles.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);

/// Persistent link for requests to one process. A relayed link is replaced by a direct one when
/// the direct route works again, and every link after a change of this process's credentials.
#[derive(Debug)]
pub struct PersistentLink<A: TaggedAnswer> {
    calls: Arc<RequestLink<A>>,
    target: Target,
    /// Version of the credentials with which the newest link is opened.
    credentials: u64,
    /// Task that returns the next link.
    replacement: JoinSet<RequestLink<A>>,
}

/// Process at the other end, and the way to it.
#[derive(Debug, Clone)]
struct Target {
    routes: Routes,
    address: String,
    hello: Hello,
    connect_within: Duration,
}

impl<A: TaggedAnswer> PersistentLink<A> {
    /// Connects to `address`.
    ///
    /// # Errors
    /// If no route reaches the other side, or the other side refuses.
    pub async fn open(
        routes: &Routes,
        address: &str,
        hello: &Hello,
        connect_within: Duration,
    ) -> io::Result<Self> {
        let target = Target {
            routes: routes.clone(),
            address: address.to_owned(),
            hello: hello.clone(),
            connect_within,
        };
        let credentials = target.credentials();
        let calls = Arc::new(target.connect().await?);

        let mut link = Self {
            calls,
            target,
            credentials,
            replacement: JoinSet::new(),
        };
        link.look_for_direct_route();
        Ok(link)
    }

    fn look_for_direct_route(&mut self) {
        if self.calls.is_relayed() {
            let direct = Target {
                routes: self.target.routes.without_relays(),
                ..self.target.clone()
            };
            self.replacement
                .spawn(direct.keep_connecting(self.calls.name().to_owned(), RETRY_PAUSE_MIN));
        }
    }

    /// Cluster id and revision of a directory node at the start of the link. `None` for other
    /// processes.
    pub fn cluster(&self) -> Option<ClusterMark> {
        self.calls.cluster()
    }

    /// Whether `calls` is the current link.
    pub fn is(&self, calls: &Arc<RequestLink<A>>) -> bool {
        Arc::ptr_eq(&self.calls, calls)
    }

    /// Whether the link works, as far as this process knows.
    pub fn is_open(&self) -> bool {
        self.calls.is_open()
    }

    /// Version of the credentials with which [`Self::calls`] stays the current link until it
    /// breaks. `None` if a replacement is under way.
    pub fn lasts_for(&self) -> Option<u64> {
        self.replacement.is_empty().then_some(self.credentials)
    }

    /// See [`RequestLink::farewell`].
    pub fn farewell(&self) -> Option<Instant> {
        self.calls.farewell()
    }

    /// Current link, unless it broke. A link is replaced only while no request is in flight, so
    /// that no request overtakes another.
    pub fn calls(&mut self) -> Option<&Arc<RequestLink<A>>> {
        let credentials = self.target.credentials();
        if self.credentials != credentials {
            self.credentials = credentials;
            // Dropping the set ends an attempt with the former credentials.
            self.replacement = JoinSet::new();

            let name = self.calls.name().to_owned();
            self.replacement
                .spawn(self.target.clone().keep_connecting(name, Duration::ZERO));
        }

        if !self.replacement.is_empty()
            && self.calls.is_idle()
            && let Some(Ok(next)) = self.replacement.try_join_next()
        {
            self.calls = Arc::new(next);
            self.look_for_direct_route();
        }

        self.calls.is_open().then_some(&self.calls)
    }
}

impl Target {
    fn credentials(&self) -> u64 {
        self.routes.credentials()
    }

    async fn connect<A: TaggedAnswer>(&self) -> io::Result<RequestLink<A>> {
        RequestLink::connect(
            &self.routes,
            &self.address,
            &self.hello,
            Deadline::after(self.connect_within),
        )
        .await
    }

    /// Connects after a pause, and again until the process with this `name` answers. A stale host
    /// name may lead to another one.
    async fn keep_connecting<A: TaggedAnswer>(
        self,
        name: String,
        mut pause: Duration,
    ) -> RequestLink<A> {
        let mut backoff = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        loop {
            sleep(random::jittered(pause, 0.3)).await;
            if let Ok(calls) = self.connect::<A>().await
                && calls.name() == name
            {
                return calls;
            }
            pause = backoff.next_pause();
        }
    }
}
