//! Time until an open call ends after the server of its client is killed or frozen.

use futures_util::future::join_all;
use rustix::process::{Pid, Signal, kill_process};
use switchboard_test_kit::poll;
use tokio::time::Instant;

use crate::crowd::PATIENCE;
use crate::peers::callers::{CALL_TIMEOUT, Call, Caller};
use crate::peers::servers::{self, RedisAdapter};
use crate::peers::{Plan, System};
use crate::processes::Cluster;
use crate::table::{Table, Target, median};

/// Runs of Switchboard for each fault. The peers have one, because each run takes the timeout.
const RUNS_MAX: usize = 3;

pub(super) async fn run(plan: Plan, table: &mut Table) {
    for (fault, signal) in [("killed", Signal::KILL), ("frozen", Signal::STOP)] {
        let mut times = Vec::new();
        for _ in 0..plan.rounds.min(RUNS_MAX) {
            let cluster = Cluster::start().await;
            times.push(
                ms_until_error(
                    &System::switchboard("Switchboard", &cluster, 2).await,
                    fault,
                    signal,
                )
                .await,
            );
        }
        let cluster = Cluster::start().await;
        let peers = [
            servers::socket_io(&cluster, RedisAdapter::Sharded).await,
            servers::nats(&cluster).await,
        ];
        let measure = async |peer: &System| (peer.name, ms_until_error(peer, fault, signal).await);
        let mut others = join_all(peers.iter().flatten().map(measure)).await;
        if others.is_empty() {
            others.push(("the timeout", CALL_TIMEOUT.as_secs_f64() * 1e3));
        }
        for beside in others {
            let what = format!("client's server {fault}, until its open call ends");
            table.line(&what, "ms", Target::None, median(&times).0, Some(beside));
        }
    }
}

/// Sends the signal to the server of the clients as soon as one of them has got a call. Returns the
/// time from the signal to the end of that call.
async fn ms_until_error(system: &System, fault: &str, signal: Signal) -> f64 {
    let System {
        name,
        entrance,
        exit_pid,
        protocol,
        clients,
        ..
    } = system;
    let mut caller = Caller::connect(entrance, *protocol).await;
    caller
        .call(&Call::numbered(0))
        .await
        .expect("the client answers");
    let received = clients.received();
    let call = async {
        let error = caller
            .call(&Call::unanswered(0, CALL_TIMEOUT))
            .await
            .expect_err("the client does not answer");
        (Instant::now(), error)
    };
    let strike = async {
        poll(PATIENCE, async || {
            (clients.received() > received).then_some(())
        })
        .await
        .expect("the call arrives");
        let (pid, now) = (
            Pid::from_raw(exit_pid.cast_signed()).expect("a process has an id"),
            Instant::now(),
        );
        kill_process(pid, signal).expect("the server runs");
        now
    };
    let ((ended, error), struck) = tokio::join!(call, strike);
    let ms = ended
        .checked_duration_since(struck)
        .expect("the call was open at the signal")
        .as_secs_f64()
        * 1e3;
    println!("  server {fault}, {name}: {ms:.1} ms, {error}");
    ms
}
