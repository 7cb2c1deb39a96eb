//! Services of the operator that a gateway calls: the upstream service, which receives messages of
//! clients and notices about them, and the authorization service.
//!
//! - `service`: a signed request with limits
//! - `ordered_queue`: waiting posts, in order for each connection
//! - `sends` and `verdict`: messages of clients, and the responses to them
//! - `notices`: posts about clients that connect and disconnect
//! - `auth_service` and `attributes`: the authorization service, which replaces tokens
//!
//! Client sockets only add posts to the queue and never wait. A few tasks, the *workers* of the
//! queue, send them, and each response enters the outbox of its client like any other message. So a
//! slow upstream service delays nothing but its own responses.
//!
//! Invariant: a message from an exclusive connection is posted only while that connection may be
//! served. The gateway checks this before each step of a request. If the connection loses its
//! ownership, its waiting messages are never posted.

mod attributes;
mod auth_service;
mod notices;
mod ordered_queue;
mod sends;
mod service;
mod verdict;

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use switchboard_directory::{ConnectionId, Serial, scope};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::attempts::AttemptPace;
use switchboard_runtime::net::http::Client;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::http::{UpstreamBody, UpstreamKind};
use tokio::time::sleep;

use crate::connection::handle::Handle;
use crate::connection::outbox::ConnectionGrant;
use crate::metrics::GatewayMetrics;
use crate::replica::Replica;
use crate::settings::{Settings, UpstreamEvent, UpstreamSettings};
pub(super) use attributes::RequestAttributes;
pub(super) use auth_service::{
    AdmissionError, AdmissionErrorKind, AuthService, ClientClaims, Decision, InvalidResponse,
    granted,
};
use notices::Notice;
pub(super) use notices::{announced, disconnected};
use ordered_queue::{OrderedQueue, PostKind, QueueFull};
use sends::Message;
pub(super) use sends::{SendRequest, take};
use service::Service;

/// Interval at which [`Upstream::settled`] checks the queue.
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// Post that waits for a worker.
enum PendingPost {
    Message(Message),
    Notice(Notice),
}

/// Connection to the upstream service.
pub(super) struct Upstream {
    settings: UpstreamSettings,
    gateway: String,
    service: Service,
    metrics: GatewayMetrics,
    replica: Arc<Replica>,
    workers: Arc<TaskSet>,
    queue: Mutex<OrderedQueue<PendingPost>>,
    /// Limit for notices, which the gateway also repeats after answers that are no outage.
    notice_pace: Lock<AttemptPace>,
}

impl fmt::Debug for Upstream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Upstream")
            .field("waiting", &self.waiting())
            .finish_non_exhaustive()
    }
}

impl Upstream {
    /// Creates the connection, if an upstream service is configured.
    pub(super) fn new(
        gateway: &Settings,
        metrics: &GatewayMetrics,
        replica: &Arc<Replica>,
        workers: &Arc<TaskSet>,
    ) -> Option<Arc<Self>> {
        let settings = &gateway.upstream;
        let url = settings.url.clone()?;
        Some(Arc::new(Self {
            service: Service::new(url, settings.signer.clone(), Client::new()),
            queue: Mutex::new(OrderedQueue::new(settings.limits.clone())),
            notice_pace: Lock::default(),
            settings: settings.clone(),
            gateway: gateway.id.clone(),
            metrics: metrics.clone(),
            replica: Arc::clone(replica),
            workers: Arc::clone(workers),
        }))
    }

    fn hears_of(&self, event: UpstreamEvent) -> bool {
        self.settings.events.contains(&event)
    }

    /// Number of waiting posts.
    pub(super) fn waiting(&self) -> usize {
        self.queue().waiting()
    }

    /// Waits until no post is waiting or in flight.
    pub(super) async fn settled(&self) {
        while !self.queue().is_empty() {
            sleep(CHECK_EVERY).await;
        }
    }

    /// Builds the fields that all posts about a connection have.
    fn body<'a>(
        &'a self,
        handle: &'a Handle,
        grant: ConnectionGrant,
        kind: UpstreamKind,
    ) -> UpstreamBody<'a> {
        let connection = ConnectionId {
            epoch: grant.epoch,
            serial: handle.serial(),
        }
        .to_string();
        let device = Some(&*handle.client.device).filter(|device| !device.is_empty());

        UpstreamBody::new(
            kind,
            scope::bare(&handle.client.user),
            device,
            connection,
            grant.granted,
            &self.gateway,
        )
    }

    fn queue(&self) -> MutexGuard<'_, OrderedQueue<PendingPost>> {
        self.queue
            .lock()
            .expect("no code panics while holding this lock")
    }
}

/// Adds a post to the queue, and starts a worker if one is needed.
fn enqueue(
    upstream: &Arc<Upstream>,
    serial: Serial,
    post: PendingPost,
    kind: PostKind,
) -> Result<(), QueueFull> {
    let needs_worker = upstream.queue().add(serial, post, kind)?;
    if needs_worker {
        upstream.workers.run(send_posts(Arc::clone(upstream)));
    }
    Ok(())
}

/// Worker: sends waiting posts one after the other, and ends when none is ready. Boxed, because the
/// task that retries a notice becomes a worker again.
fn send_posts(upstream: Arc<Upstream>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            let next = upstream.queue().next();
            let Some((serial, post)) = next else { return };

            let retry = match post {
                PendingPost::Message(message) => {
                    sends::post(&upstream, message).await;
                    None
                }
                PendingPost::Notice(notice) => notices::post(&upstream, notice).await,
            };

            match retry {
                None => upstream.queue().complete(serial),
                Some((notice, pause)) => {
                    upstream.queue().pause(serial, PendingPost::Notice(notice));
                    upstream.workers.run(notices::resume_after(
                        pause,
                        Arc::clone(&upstream),
                        serial,
                    ));
                }
            }
        }
    })
}
