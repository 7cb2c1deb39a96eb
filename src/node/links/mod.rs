//! Peer listener of a node: control links, watches, relayed links, requests to the embedded
//! message store, and the links of `raft/`.

pub(super) mod connector;
pub(super) mod relay;
pub(super) mod watch;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::{Extension, Router};
use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_api::{TrustedProcess, telemetry};
use switchboard_peer::links::{CallerLimit, Identity, IncomingLink, greet};
use switchboard_raft::Raft;
use switchboard_runtime::net::framed::{self, Encoded, FrameReader};
use switchboard_runtime::net::http::{Proxies, ServeLimits, serve_stream};
use switchboard_runtime::net::tls::PeerName;
use switchboard_runtime::net::{self, Listener, ReadHalf, WriteHalf};
use switchboard_runtime::own_wakes;
use switchboard_store::embedded;
use switchboard_wire::frames::{Reply, WatchMessage};
use switchboard_wire::peer::{ClusterMark, Failure, Hello, Purpose, Response, Term, WatchFrame};
use switchboard_wire::request::{DirectoryRequest, RequestFrame};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use crate::backfill::link::SegmentServer;
use crate::leases::crash_detection::{LinkSessions, Suspects};
use crate::requests::{Requests, StartedRequest, loading};
use relay::{Relay, RelayRequest};
use watch::Watches;

/// Maximum concurrent links. Each gateway holds up to four, each node a handful.
const LINKS_MAX: usize = 8192;

/// Maximum requests in flight on one link. The node reads on when some are answered.
const REQUESTS_IN_FLIGHT_MAX: usize = 1024;

/// Maximum answers that wait to be written.
const ANSWERS_MAX: usize = 256;

/// Maximum callers that have not said who they are, in all and from one address. Strangers take no
/// more than that, each for a few seconds.
const UNIDENTIFIED_MAX: usize = 2048;
const UNIDENTIFIED_PER_ADDRESS_MAX: u32 = 256;

/// Longest time for a write. A caller that takes longer does not read.
const WRITE_STALL: Duration = Duration::from_secs(5);

/// Shortest time between two log lines about one reason to refuse a caller.
const REFUSAL_LOGGED_EVERY: Duration = Duration::from_secs(30);

/// Maximum reasons that are logged within that time, so that strangers can't fill the log.
const REFUSALS_LOGGED_MAX: usize = 64;

/// Server of the peer listener.
#[derive(Debug, Clone)]
pub(super) struct PeerListener {
    pub(super) raft: Raft,
    /// Runtime for the links of the log and of leases.
    pub(super) threads: Handle,
    pub(super) identity: Arc<Identity>,
    pub(super) requests: Requests,
    pub(super) watches: Watches,
    pub(super) segments: SegmentServer,
    pub(super) suspects: Suspects,
    pub(super) relay: Relay,
    pub(super) store: Arc<embedded::Host>,
    pub(super) refusals: Arc<Refusals>,
    /// HTTP API for gateways, whose requests come over their authenticated links.
    pub(super) api: ProcessApi,
}

/// HTTP API for other processes of the cluster.
#[derive(Debug, Clone)]
pub(super) struct ProcessApi {
    router: Router,
    limits: Arc<ServeLimits>,
}

impl ProcessApi {
    /// Creates the API from that for services. Its callers have shown their certificates, and need
    /// no key.
    pub(super) fn new(router: Router, limits: ServeLimits) -> Self {
        let limits = ServeLimits {
            proxies: Proxies::default(),
            tls: None,
            ..limits
        };
        Self {
            router: router.layer(Extension(TrustedProcess)),
            limits: Arc::new(limits),
        }
    }
}

/// Recently logged refusals. A caller that keeps trying is logged once every
/// [`REFUSAL_LOGGED_EVERY`].
#[derive(Debug, Default)]
pub(super) struct Refusals(Mutex<BTreeMap<String, Instant>>);

impl Refusals {
    fn log(&self, from: SocketAddr, error: &io::Error) {
        // A probe of the port leaves without a hello, and so does a caller whose time is over.
        if matches!(
            error.kind(),
            io::ErrorKind::UnexpectedEof
                | io::ErrorKind::ConnectionReset
                | io::ErrorKind::BrokenPipe
                | io::ErrorKind::TimedOut
        ) {
            tracing::debug!(%from, %error, "a caller has left before its greeting");
            return;
        }

        let mut logged = self
            .0
            .lock()
            .expect("no code panics while holding this lock");
        logged.retain(|_, at| at.elapsed() < REFUSAL_LOGGED_EVERY);

        let why = error.to_string();
        if logged.len() < REFUSALS_LOGGED_MAX && !logged.contains_key(&why) {
            tracing::info!(%from, %error, "a peer stream was refused");
            logged.insert(why, Instant::now());
        }
    }
}

impl PeerListener {
    /// Accepts links until `stop`, then closes all of them.
    pub(super) async fn serve(self, listener: Listener, stop: CancellationToken) {
        let mut links = JoinSet::new();
        let unidentified = CallerLimit::new(UNIDENTIFIED_MAX, UNIDENTIFIED_PER_ADDRESS_MAX);

        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                Some(_) = links.join_next() => {}
                (stream, from) = listener.accept(), if links.len() < LINKS_MAX => {
                    let Some(permit) = unidentified.take(from.ip()) else {
                        let error = io::Error::from(io::ErrorKind::QuotaExceeded);
                        telemetry::peer_refused(&self.api.limits.process, &error);
                        continue;
                    };

                    let this = self.clone();
                    let stop = stop.clone();
                    let serve = async move {
                        let greeted = match greet(stream, &this.identity, cluster_mark(&this.raft)).await {
                            Ok(greeted) => greeted,
                            Err(error) => {
                                telemetry::peer_refused(&this.api.limits.process, &error);
                                return this.refusals.log(from, &error);
                            }
                        };
                        // The caller is identified, and no longer counts as a stranger.
                        drop(permit);

                        let error = this.serve_link(greeted, from, stop).await.err();
                        tracing::debug!(error = error.map(display), "a peer stream ended");
                    };
                    links.spawn(serve.instrument(tracing::debug_span!("link", %from)));
                }
            }
        }
    }

    async fn serve_link(
        &self,
        greeted: IncomingLink,
        from: SocketAddr,
        stop: CancellationToken,
    ) -> io::Result<()> {
        let (hello, caller, reader, writer) = match greeted {
            IncomingLink::Raft(stream) => {
                let _log_runtime = self.threads.enter();
                self.raft.accept(Box::new(net::moved_here(stream)?));
                return Ok(());
            }
            IncomingLink::Http(stream) => {
                let ProcessApi { router, limits } = self.api.clone();
                serve_stream(stream, from, router, limits, stop).await;
                return Ok(());
            }
            IncomingLink::Peer {
                hello,
                caller,
                reader,
                writer,
            } => (hello, caller, reader, writer),
        };

        let Hello { from, purpose, .. } = hello;
        tracing::debug!(caller = from, ?purpose, "a peer stream begins");
        match purpose {
            Purpose::Control => self.serve_control(caller, reader, writer).await,
            Purpose::Leases => {
                let this = self.clone();
                self.on_log_runtime(async move {
                    let (reader, writer) = moved_here(reader, writer)?;
                    this.serve_control(caller, reader, writer).await
                })
                .await
            }
            Purpose::Watch(start) => match loading::progress(&self.raft) {
                Some(progress) => refuse_watch(writer, progress).await,
                None => self.watches.serve(start, reader, writer).await,
            },
            Purpose::Relay {
                to,
                hops,
                within_ms,
            } => {
                let relay = self.relay.clone();
                let within = Duration::from_millis(within_ms.into());
                let request = RelayRequest { to, hops, within };

                // Leases and the log's own links may depend on this one.
                self.on_log_runtime(async move {
                    let (reader, writer) = moved_here(reader, writer)?;
                    relay.serve(&request, reader, writer).await
                })
                .await
            }
            Purpose::Identify => self.segments.serve(reader, writer).await,
            Purpose::Ask => embedded::serve(&self.store, reader, writer).await,
            Purpose::Link => Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "a directory node has no clients to push to",
            )),
        }
    }

    /// Serves a link on the runtime of the log.
    async fn on_log_runtime(
        &self,
        serve: impl Future<Output = io::Result<()>> + Send + 'static,
    ) -> io::Result<()> {
        AbortOnDropHandle::new(self.threads.spawn(serve.in_current_span()))
            .await
            .map_err(io::Error::other)?
    }

    /// Serves requests. When the link ends, reports its sessions as suspects, because their
    /// process may be gone.
    async fn serve_control(
        &self,
        caller: Option<PeerName>,
        reader: FrameReader<ReadHalf>,
        writer: WriteHalf,
    ) -> io::Result<()> {
        let mut sessions = LinkSessions::default();
        let ended = own_wakes::absorbing(pin!(self.answer_requests(
            caller.as_ref(),
            reader,
            writer,
            &mut sessions
        )))
        .await;

        self.suspects.report(sessions);
        ended
    }

    /// Reads requests, begins them in order, and writes each answer as soon as it is there. Records
    /// the sessions that depend on the link in `sessions`.
    async fn answer_requests(
        &self,
        caller: Option<&PeerName>,
        mut reader: FrameReader<ReadHalf>,
        writer: WriteHalf,
        sessions: &mut LinkSessions,
    ) -> io::Result<()> {
        let (answers, mut queue) = mpsc::channel(ANSWERS_MAX);
        // A batch only waits for its entry, which is worth no task.
        let mut batches = FuturesUnordered::new();
        let mut others = JoinSet::new();
        let writing = framed::write_all(writer, &mut queue, WRITE_STALL);
        tokio::pin!(writing);

        loop {
            let has_room = batches.len() + others.len() < REQUESTS_IN_FLIGHT_MAX;
            tokio::select! {
                written = &mut writing => return written,
                Some(()) = batches.next() => {}
                Some(_) = others.join_next() => {}
                frame = reader.next::<RequestFrame>(), if has_room => {
                    let Some(RequestFrame { id, request }) = frame? else {
                        return Ok(());
                    };
                    sessions.note(&request);

                    // Requests begin before the next read, so that batches keep their order.
                    let begun =
                        check_name(caller, &request).and_then(|()| self.requests.begin(request));
                    if let Ok(StartedRequest::Batch(..)) = begun {
                        batches.push(answer(&self.requests, id, begun, &answers));
                    } else {
                        let requests = self.requests.clone();
                        let answers = answers.clone();
                        others.spawn(async move {
                            answer(&requests, id, begun, &answers).await
                        });
                    }
                }
            }
        }
    }
}

/// Id of this node's cluster, and the revision that this node has applied or loads.
fn cluster_mark(raft: &Raft) -> Option<ClusterMark> {
    let status = raft.status();
    status.cluster_id.map(|id| ClusterMark {
        id,
        revision: status.applied.max(status.snapshot.unwrap_or(0)),
    })
}

/// Ends a watch before it has begun, so that the watcher asks another node.
async fn refuse_watch(mut writer: WriteHalf, why: String) -> io::Result<()> {
    let ended = WatchMessage::Directory(WatchFrame::Ended { why });
    framed::write(&mut writer, &ended).await
}

/// Completes the request with this number.
async fn answer(
    requests: &Requests,
    id: u64,
    begun: Result<StartedRequest, Failure>,
    answers: &mpsc::Sender<Encoded<Reply>>,
) {
    let result = match begun {
        Ok(begun) => requests.finish(begun).await,
        Err(failure) => Err(requests.refuse(failure).await),
    };

    let answer = Reply {
        response: Response { id, result },
        term: Term(requests.raft.term()),
    };
    // The link may have ended.
    let _ = answers.send(framed::encode(&answer)).await;
}

/// Refuses the session of a gateway under a name that its certificate does not have. Sessions of
/// custom gateways have no peer address; they come from the API, which checks a key.
fn check_name(caller: Option<&PeerName>, request: &DirectoryRequest) -> Result<(), Failure> {
    match (caller, request) {
        (Some(caller), DirectoryRequest::OpenSession(open))
            if open.addresses.peer.is_some() && *caller != PeerName::gateway(&*open.gateway) =>
        {
            let why = format!(
                "the certificate is that of {caller}, and the session is for gateway {}",
                open.gateway
            );
            Err(Failure::Refused { why })
        }
        _ => Ok(()),
    }
}

/// Moves both halves of a link from the runtime that greeted it to the current one.
fn moved_here(
    reader: FrameReader<ReadHalf>,
    writer: WriteHalf,
) -> io::Result<(FrameReader<ReadHalf>, WriteHalf)> {
    let mut moved = None;
    let reader = reader.replaced(|read| {
        let stream = read.reunite(writer)?;
        let (read, writer) = net::moved_here(stream)?.into_split();
        moved = Some(writer);
        Ok(read)
    })?;
    Ok((reader, moved.expect("it was just set")))
}
