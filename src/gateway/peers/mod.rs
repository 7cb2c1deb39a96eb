//! Peer listener of a gateway: deliveries and queries of other processes, and the identity of this
//! one.

pub(super) mod context;
mod lanes;
pub(super) mod link;
pub(super) mod queries;
pub(super) mod routes;
pub(super) mod service_topics;
mod stop_notice;
pub(super) mod token_secrets;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_peer::links::{CallerLimit, CallerPermit, Identity, IncomingLink, greet};
use switchboard_runtime::net::{Listener, Stream};
use switchboard_wire::peer::Purpose;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::delivery::Deliveries;
use context::PeerContext;
use routes::Routes;

/// Answers that wait to be written. Further ones wait in their futures.
const WRITE_QUEUE: usize = 256;

/// Maximum callers that have not said who they are, in all and from one address.
const UNIDENTIFIED_MAX: usize = 1024;
const UNIDENTIFIED_PER_ADDRESS_MAX: u32 = 256;

/// Longest time of one write. A longer one means that the other side does not read.
const WRITE_STALL: Duration = Duration::from_secs(5);

/// Longest wait of a gateway that stops for its last answers to reach their callers.
const LINKS_END_WITHIN: Duration = Duration::from_millis(500);

/// Accepts links until `stop`, and then ends them in order.
pub(super) async fn listen(
    listener: Listener,
    me: Arc<Identity>,
    context: Arc<PeerContext>,
    deliveries: Arc<Deliveries>,
    stop: CancellationToken,
) {
    let streams_max = context.settings.peers.streams_max;
    let unidentified = CallerLimit::new(UNIDENTIFIED_MAX, UNIDENTIFIED_PER_ADDRESS_MAX);
    let routes = Arc::new(Routes::default());
    let mut links = JoinSet::new();

    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            Some(ended) = links.join_next() => {
                if let Err(error) = ended {
                    tracing::error!(%error, "the task of a peer stream broke");
                }
            }
            (stream, from) = listener.accept(), if links.len() < streams_max => {
                let Some(permit) = unidentified.take(from.ip()) else {
                    let metrics = &context.connection_context.metrics;
                    metrics.peer_refused(&io::ErrorKind::QuotaExceeded.into());
                    continue;
                };

                let me = Arc::clone(&me);
                let context = Arc::clone(&context);
                let deliveries = Arc::clone(&deliveries);
                let routes = Arc::clone(&routes);
                let stop = stop.child_token();

                let link = async move {
                    let served = serve(stream, permit, &me, &context, &deliveries, &routes, &stop);
                    let error = served.await.err();
                    tracing::debug!(error = error.map(display), "a peer stream ended");
                };
                links.spawn(link.instrument(tracing::debug_span!("link", %from)));
            }
        }
    }

    drop(listener);
    let ended = async { while links.join_next().await.is_some() {} };
    let _ = Deadline::after(LINKS_END_WITHIN).limit(ended).await;
    links.shutdown().await;
}

async fn serve(
    stream: Stream,
    permit: CallerPermit,
    me: &Identity,
    context: &PeerContext,
    deliveries: &Deliveries,
    routes: &Routes,
    stop: &CancellationToken,
) -> io::Result<()> {
    let refused = |why: &str| Err(io::Error::new(io::ErrorKind::InvalidInput, why));

    // A sender opens its next link only after it has given this one up.
    let claim = routes.claim();
    let Some(greeted) = stop.run_until_cancelled(greet(stream, me, None)).await else {
        return Ok(());
    };
    let greeted =
        greeted.inspect_err(|error| context.connection_context.metrics.peer_refused(error))?;
    drop(permit);
    if let IncomingLink::Peer { hello, .. } = &greeted {
        let purpose = &hello.purpose;
        tracing::debug!(caller = hello.from, ?purpose, "a peer stream begins");
    }

    match greeted {
        IncomingLink::Http(_) => refused("a gateway serves HTTP on its other listeners"),
        IncomingLink::Raft(_) => refused("a gateway takes no part in replication"),
        IncomingLink::Peer {
            hello,
            reader,
            writer,
            ..
        } => match hello.purpose {
            Purpose::Link => {
                link::serve(reader, writer, &hello.from, deliveries, claim, stop).await
            }
            Purpose::Ask => queries::serve(reader, writer, context, stop).await,
            // The caller only wanted the answer to its hello.
            Purpose::Identify => Ok(()),
            Purpose::Control | Purpose::Leases | Purpose::Watch(_) | Purpose::Relay { .. } => {
                refused("a gateway does not answer for the directory")
            }
        },
    }
}
