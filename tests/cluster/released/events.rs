//! Retained events of the last release, when its nodes are upgraded.

use super::rolling::replace;
use super::{Program, wait_usable};
use crate::harness::PROGRAM;
use crate::retention::story::Story;
use crate::retention::take_snapshots;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_events_before_the_snapshots_of_the_last_release_outlast_a_rolling_upgrade() {
    let Some(release) = Program::released() else {
        return;
    };
    let mut cluster = release.found(3);
    cluster.start_all(&[], 1).await;
    wait_usable(&cluster).await;
    let story = Story::play(&cluster).await;
    take_snapshots(&cluster).await;

    for id in 1..=3 {
        let node = cluster.nodes.get_mut(&id).unwrap();
        replace(node, |launch| launch.program = PROGRAM.into()).await;

        // The other wait of the manual, at a process that is ready all the time.
        let api = cluster.gateway("gw-1").api();
        let waited = cluster
            .verb(&["status", "--wait=nodes", "--api", &api])
            .await;
        assert_eq!(waited.code, 0, "{waited:?}");
        assert_eq!(
            cluster
                .http
                .get(&cluster.node(id).api(), "/readyz")
                .await
                .status,
            200
        );
        cluster.wait_ready().await;
    }
    story.assert_retained(&cluster).await;
}
