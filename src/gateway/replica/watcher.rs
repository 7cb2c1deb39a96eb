//! Watch of a gateway: passes frames to the follower and requests to the node, and asks another
//! node after a failure. A node in the same process comes first.

use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Backoff;
use switchboard_peer::{Directory, WatchItem, WatchStream};
use switchboard_runtime::random;
use switchboard_wire::peer::{WatchFrame, WatchFrom};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::Replica;
use super::follow::{WatchEnd, WatchFollower, WatchNews};

/// Time from the echo of a stamp to the next stamp that no reader has asked for. The node reads
/// every 250 ms, so the stamp arrives shortly before that.
const STAMP_AFTER: Duration = Duration::from_millis(225);

/// Connections of ended sessions that are freed between two frames: well under a millisecond of
/// work.
const RECLAIM_SLICE: usize = 512;

/// Time for changes after which other tasks get their turn. The budget of tokio counts frames, and
/// would let large ones keep the pushes and clients that they wake waiting for a second.
const TURN_MAX: Duration = Duration::from_millis(1);

/// Interval of the checks whether the own node can serve the watch again.
const RETURN_CHECK_EVERY: Duration = Duration::from_millis(100);

/// First pause before another node is asked.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// Longest such pause.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Follows one watch. Returns without an error when the own node can take it over.
async fn run(
    follower: &mut WatchFollower,
    gateway: &Arc<str>,
    mut watch: WatchStream,
) -> Result<(), WatchEnd> {
    let lost = |error: std::io::Error| WatchEnd::Node(error.to_string());
    let replica = Arc::clone(&follower.replica);
    let node = watch.sender();

    tracing::debug!(revision = replica.followed(), "a watch begins");
    follower.open();
    // At another node, the watch brings all changes for which the own node would wake waiters.
    let is_inner = watch.is_inner();
    if is_inner || replica.own_node.is_none() {
        follower.filter(Arc::clone(gateway));
    }
    follower.stamp(true);

    let mut beat = std::pin::pin!(sleep(STAMP_AFTER));
    let mut may_return = std::pin::pin!(async {
        if is_inner || replica.own_node.is_none() {
            std::future::pending::<()>().await;
        }
        while !replica.has_fit_node() {
            sleep(RETURN_CHECK_EVERY).await;
        }
    });
    loop {
        follower.collect();
        while let Some(frame) = follower.outgoing.0.front()
            && node.try_send(frame)
        {
            follower.outgoing.0.pop_front();
        }

        tokio::select! {
            item = watch.next_item() => {
                let echoed = *replica.echoed.borrow();
                let began = Instant::now();
                let item = item.map_err(lost)?;
                // A node that can't confirm its state sends nothing but the end.
                let is_end = matches!(item, WatchItem::Frame(WatchFrame::Ended { .. }));
                if let Some(own) = replica.own_node.as_ref().filter(|_| !is_end) {
                    own.note_frame(is_inner);
                }

                follower.take(item)?;
                while let Some(item) = watch.buffered().map_err(lost)? {
                    follower.take(item)?;
                    tokio::task::consume_budget().await;
                }

                if *replica.echoed.borrow() > echoed {
                    beat.as_mut().reset(Instant::now() + STAMP_AFTER);
                }
                if began.elapsed() >= TURN_MAX {
                    tokio::task::yield_now().await;
                }
            }
            room = node.room(), if !follower.outgoing.0.is_empty() => room.map_err(lost)?,
            () = &mut beat => {
                follower.stamp(false);
                beat.as_mut().reset(Instant::now() + 2 * STAMP_AFTER);
            }
            () = &mut may_return => return Ok(()),
            () = replica.requests.added.notified() => {}
            () = replica.wanted.notified(), if follower.may_stamp() => follower.stamp(true),
            () = replica.reachability.read_is_due(), if follower.may_stamp() => {
                follower.stamp(true);
            }
            () = tokio::task::yield_now(), if follower.holds_dead() => {
                follower.reclaim(RECLAIM_SLICE);
            }
        }
    }
}

/// Opens a watch at the own node if it is fit, or else at the next one.
async fn open(
    replica: &Replica,
    directory: &Directory,
    from: WatchFrom,
) -> std::io::Result<WatchStream> {
    match replica.own_node.as_ref().filter(|_| replica.has_fit_node()) {
        Some(own) => directory.watch_inside(own.watch(from)),
        None => directory.watch(from).await,
    }
}

/// Follows the directory until `stop`, from one node after another. Calls `on_news` with all news.
pub(crate) async fn follow(
    replica: Arc<Replica>,
    directory: Directory,
    gateway: Arc<str>,
    on_news: impl Fn(WatchNews<'_>) + Send + Sync + 'static,
    stop: CancellationToken,
) {
    let mut follower = WatchFollower::new(Arc::clone(&replica)).with_listener(on_news);
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);

    let endless = async {
        loop {
            let before = replica.followed();
            let began = Instant::now();
            match open(&replica, &directory, follower.begin()).await {
                Ok(watch) => {
                    let node = watch.node().to_owned();
                    let span = tracing::debug_span!("watch", %node);
                    let ended = run(&mut follower, &gateway, watch).instrument(span).await;
                    if let Some(own) = &replica.own_node {
                        own.note_end_of_watch();
                    }
                    let Err(why) = ended else {
                        tracing::debug!(%node, "the watch returns to the own node");
                        continue;
                    };

                    let revision = replica.followed();
                    replica
                        .health
                        .note_watch_error(format!("its latest watch, at {node}, ended: {why}"));

                    // Without a quorum one watch after another ends, and /readyz shows why.
                    if revision > before {
                        tracing::info!(%node, %why, revision, "a watch ended; asking another node");
                    } else {
                        tracing::debug!(
                            %node,
                            %why,
                            revision,
                            "a watch ended without a change; asking another node"
                        );
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "a directory node does not offer a watch");
                    replica.health.note_watch_error(format!(
                        "the last node that it asked offers no watch: {error}"
                    ));
                }
            }

            // A node without a majority holds a watch for a while, and serves it as soon as it can.
            let was_useful = replica.followed() > before || began.elapsed() >= PAUSE_MAX;
            if was_useful {
                backoff.reset();
            }
            sleep(random::jittered(backoff.next_pause(), 0.5)).await;
        }
    };

    stop.run_until_cancelled(endless).await;
}
