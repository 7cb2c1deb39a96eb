//! Watch of a gateway: passes frames to the follower and requests to the node, and asks another
//! node after a failure.

use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Backoff;
use switchboard_peer::{Directory, WatchStream};
use switchboard_push::view::View;
use switchboard_runtime::random;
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

/// First pause before another node is asked.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// Longest such pause.
const PAUSE_MAX: Duration = Duration::from_secs(1);

async fn run(
    follower: &mut WatchFollower,
    gateway: &Arc<str>,
    mut watch: WatchStream,
) -> Result<(), WatchEnd> {
    let lost = |error: std::io::Error| WatchEnd::Node(error.to_string());
    let replica = Arc::clone(&follower.replica);
    let node = watch.sender();

    tracing::debug!(revision = replica.revision(), "a watch begins");
    follower.open();
    follower.filter(Arc::clone(gateway));
    follower.stamp(true);

    let mut beat = std::pin::pin!(sleep(STAMP_AFTER));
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
                follower.take(item.map_err(lost)?)?;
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
            let before = replica.revision();
            let began = Instant::now();
            match directory.watch(follower.begin()).await {
                Ok(watch) => {
                    let node = watch.node().to_owned();
                    let span = tracing::debug_span!("watch", %node);
                    let ended = run(&mut follower, &gateway, watch).instrument(span).await;
                    let why = ended
                        .err()
                        .map_or_else(String::new, |ended| ended.to_string());
                    let revision = replica.revision();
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
            let was_useful = replica.revision() > before || began.elapsed() >= PAUSE_MAX;
            if was_useful {
                backoff.reset();
            }
            sleep(random::jittered(backoff.next_pause(), 0.5)).await;
        }
    };

    stop.run_until_cancelled(endless).await;
}
