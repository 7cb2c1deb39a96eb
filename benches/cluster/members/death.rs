//! Death of a gateway with many memberships: the time until all have left, and the waits of other
//! writes and reads meanwhile.

use std::cell::Cell;
use std::time::Duration;

use switchboard_test_kit::http::ResponseStream;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep, timeout};

use super::GRACE_MS;
use super::joins::{ROOM_SIZE, SESSIONS};
use crate::crowd::{Crowd, PATIENCE, Pace};
use crate::processes::Cluster;
use crate::registrations::Caller;
use crate::table::{Table, Target, shown};

const ROOMS_OF_CLIENT: u64 = 50;

/// Duration of the probes before the kill.
const CALM: Duration = Duration::from_secs(2);

const PROBE_PAUSE: Duration = Duration::from_millis(5);

/// Duration of some work, and the longest waits for an answer meanwhile.
struct Waits {
    work_ms: f64,
    write_ms: f64,
    read_ms: f64,
}

pub(super) async fn measure(table: &mut Table, cluster: &Cluster, memberships: u64) {
    let mut gateway = cluster
        .gateway_with(2, "3s", &["--replica", "lru:10000"])
        .await;
    let queries = (0..memberships / ROOMS_OF_CLIENT).map(query).collect();
    let _crowd = Crowd::gather(&gateway.clients, queries, Pace::AtOnce(16)).await;

    let api = &cluster.nodes[cluster.leader().await].api;
    let url = format!("http://{api}/v1/watch?types=member.left");
    let headers = [("accept", "application/x-ndjson")];
    let watch = cluster.http.stream(&url, &headers, PATIENCE, PATIENCE);
    let watch = watch.await.expect("the leader answers");
    assert!(watch.status.is_success(), "{}", watch.status);

    let mut caller = Caller::new(cluster, SESSIONS).await;
    let calm = probe(cluster, api, &mut caller, sleep(CALM)).await;
    let death = async {
        gateway.kill();
        timeout(PATIENCE, departures(watch, memberships))
            .await
            .expect("all members leave");
    };
    let busy = probe(cluster, api, &mut caller, death).await;

    let what = format!(
        "a gateway with {} memberships is killed: last member.left after",
        shown(memberships as f64)
    );
    let grace = Some(("the grace", f64::from(GRACE_MS)));
    table.line(&what, "ms", Target::None, busy.work_ms, grace);
    for (what, meanwhile, before) in [
        ("registration", busy.write_ms, calm.write_ms),
        ("linearizable read", busy.read_ms, calm.read_ms),
    ] {
        table.line(
            &format!("... longest {what} meanwhile"),
            "ms",
            Target::AtMost(1000.0),
            meanwhile,
            Some(("before the kill", before)),
        );
    }
}

fn query(client: u64) -> String {
    let rooms: Vec<String> = (0..ROOMS_OF_CLIENT)
        .map(|n| format!("room:{}-{n}", client / ROOM_SIZE))
        .collect();
    format!("user=member-{client}&topics={}", rooms.join(","))
}

/// Waits for this number of `member.left`. Lines stay texts, which costs the driver less.
async fn departures(mut watch: ResponseStream, mut count: u64) {
    while count > 0 {
        let line = watch.line().await.expect("the watch works");
        let line = line.expect("the watch goes on");
        if String::from_utf8_lossy(&line).contains("member.left") {
            count -= 1;
        }
        // The probes share this task, and must not wait for a long run of buffered lines.
        consume_budget().await;
    }
}

/// Registers through `caller` and reads at `api` until the work is done.
async fn probe(
    cluster: &Cluster,
    api: &str,
    caller: &mut Caller,
    work: impl Future<Output = ()>,
) -> Waits {
    let url = format!("http://{api}/v1/topics/room:other/users");
    let is_over = Cell::new(false);

    let writes = longest_ms(&is_over, async || caller.register_exactly(1, 1).await);
    let reads = longest_ms(&is_over, async || {
        let answer = cluster.http.get(&url, PATIENCE).await;
        let answer = answer.expect("the node answers");
        assert!(answer.status.is_success(), "{answer:?}");
    });
    let work = async {
        let began = Instant::now();
        work.await;
        is_over.set(true);
        began.elapsed().as_secs_f64() * 1e3
    };

    let (work_ms, write_ms, read_ms) = tokio::join!(work, writes, reads);
    Waits {
        work_ms,
        write_ms,
        read_ms,
    }
}

async fn longest_ms(is_over: &Cell<bool>, mut request: impl AsyncFnMut()) -> f64 {
    let mut longest = Duration::ZERO;
    while !is_over.get() {
        let began = Instant::now();
        request().await;
        longest = longest.max(began.elapsed());
        sleep(PROBE_PAUSE).await;
    }
    longest.as_secs_f64() * 1e3
}
