//! Deliberate changes of leader, and the longest time without an answered registration.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use switchboard_directory::Batch;
use switchboard_peer::Directory;
use switchboard_test_kit::Signal;
use switchboard_test_kit::http::Method;
use switchboard_wire::http::TransferLeaderBody;
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::processes::{Cluster, load};
use super::registrations::{open_session, registration};
use super::table::{Table, Target, Times};

const TRANSFERS: usize = 20;
const STOPS: usize = 10;

/// Callers that register one by one, each after the previous answer.
const CALLERS: usize = 8;

/// Long enough that no lease has to be renewed meanwhile.
const LEASE_MS: u32 = 60_000;

/// Time for which answers are observed after the start of a transfer, and between two transfers.
const LOOK: Duration = Duration::from_millis(1000);

/// Times at which registrations were answered.
type AnswerTimes = Arc<Mutex<Vec<Instant>>>;

pub(crate) async fn run(table: &mut Table) {
    let mut cluster = Cluster::start().await;
    let answered = AnswerTimes::default();
    let mut callers = JoinSet::new();
    for caller in 0..CALLERS {
        let directory = cluster.directory("bench");
        let epoch = open_session(&directory, &format!("gw-{caller}"), LEASE_MS).await;
        callers.spawn(register(directory, epoch, caller, Arc::clone(&answered)));
    }
    sleep(LOOK).await;
    let quiet = longest(&answered, Instant::now() - LOOK);
    let (mut transfers, mut stops) = (Times::default(), Times::default());
    for _ in 0..TRANSFERS {
        let leader = cluster.leader().await;
        let to = (leader + 1) % cluster.nodes.len();
        let began = Instant::now();
        transfer(&cluster, to as u64 + 1).await;
        sleep(LOOK.saturating_sub(began.elapsed())).await;
        transfers.push(longest(&answered, began));
    }
    for _ in 0..STOPS {
        let leader = cluster.leader().await;
        let began = Instant::now();
        cluster.nodes[leader].signal(Signal::TERM);
        sleep(LOOK).await;
        stops.push(longest(&answered, began));
        cluster.nodes[leader].kill();
        cluster.restart(leader).await;
    }
    println!(
        "  transfers {transfers:?}; stops {stops:?}; load {}",
        load()
    );
    let quiet = Some((
        "longest of a second without a transfer",
        quiet.as_secs_f64() * 1000.0,
    ));
    let target = Target::AtMost(50.0);
    table.line(
        "leadership transferred, longest time without an answer, p50",
        "ms",
        target,
        transfers.percentile_ms(0.5),
        quiet,
    );
    table.line(
        "... longest of 20",
        "ms",
        Target::None,
        transfers.percentile_ms(1.0),
        quiet,
    );
    table.line(
        "leader stopped (SIGTERM), longest time without an answer, p50",
        "ms",
        target,
        stops.percentile_ms(0.5),
        quiet,
    );
    table.line(
        "... longest of 10",
        "ms",
        Target::None,
        stops.percentile_ms(1.0),
        quiet,
    );
}

async fn register(directory: Directory, epoch: u64, caller: usize, answered: AnswerTimes) {
    for seq in 1.. {
        let batch = Batch {
            epoch,
            seq: Some(seq),
            ops: vec![registration(caller, seq)],
        };
        let answer = directory
            .ask(DirectoryRequest::Batch(batch), Duration::from_secs(10))
            .await;
        assert!(matches!(answer, Ok(Answer::Batch(Ok(_)))), "{answer:?}");
        answered
            .lock()
            .expect("no code panics while holding this lock")
            .push(Instant::now());
    }
}

async fn transfer(cluster: &Cluster, to: u64) {
    let body = serde_json::to_value(TransferLeaderBody { to }).expect("it has a JSON form");
    let url = format!("http://{}/v1/cluster/transfer-leader", cluster.nodes[0].api);
    let within = Duration::from_secs(10);
    let answer = cluster
        .http
        .json(Method::POST, &url, &[], Some(&body), within)
        .await
        .expect("an answer");
    assert!(answer.status < 300, "{}", answer.body);
}

/// Longest time between two answers, starting with the last answer before `began`.
fn longest(answered: &AnswerTimes, began: Instant) -> Duration {
    let mut answered = answered
        .lock()
        .expect("no code panics while holding this lock");
    let from = answered.iter().rposition(|at| *at < began).unwrap_or(0);
    let gaps = answered[from..].windows(2).map(|pair| pair[1] - pair[0]);
    let open = answered.last().map_or(LOOK, Instant::elapsed);
    let longest = gaps.max().unwrap_or_default().max(open);
    answered.drain(..from);
    longest
}
