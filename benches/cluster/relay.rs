//! Cost of renewals and registrations of a gateway that reaches the leader only through another
//! directory node.

use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{Batch, Epoch, Op};
use switchboard_peer::links::{RequestLink, Routes};
use switchboard_wire::frames::Reply;
use switchboard_wire::peer::{Answer, Hello, Purpose, Response};
use switchboard_wire::request::{DirectoryRequest, RequestFrame};
use tokio::time::Instant;

use super::processes::{CLUSTER, Cluster};
use super::registrations::{open_session, registration};
use super::table::{Table, Target, Times};

const ROUNDS: usize = 2000;
const PATIENCE: Duration = Duration::from_secs(5);
const LEASE_MS: u32 = 60_000;

/// Gateway with its own stream to the leader.
struct Caller {
    calls: RequestLink<Reply>,
    epoch: Epoch,
    n: usize,
    seq: u64,
    times: [Times; 2],
}

impl Caller {
    async fn ask(&mut self, request: DirectoryRequest) -> Duration {
        let asked = Instant::now();
        let sent = self.calls.send(|id| RequestFrame { id, request }).await;
        let reply = self
            .calls
            .answer(sent, PATIENCE)
            .await
            .expect("nothing fails here");
        let Response {
            result: Ok(Answer::Renewed { .. } | Answer::Batch(Ok(_))),
            ..
        } = reply.response
        else {
            panic!("it was not done: {reply:?}")
        };
        asked.elapsed()
    }

    async fn round(&mut self) {
        let renewed = self
            .ask(DirectoryRequest::Renew {
                epoch: self.epoch,
                handled: 0,
            })
            .await;
        self.seq += 1;
        let ops: Vec<Op> = vec![registration(self.n, self.seq)];
        let registered = self
            .ask(DirectoryRequest::Batch(Batch {
                epoch: self.epoch,
                seq: Some(self.seq),
                ops,
            }))
            .await;
        self.times[0].push(renewed);
        self.times[1].push(registered);
    }
}

/// Renews and registers in turns, directly and through another node.
pub(crate) async fn run(table: &mut Table) {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let peers = cluster.peers();
    let (to, relay) = (&peers[leader], &peers[(leader + 1) % peers.len()]);
    let mut callers = Vec::new();
    for (n, name) in ["direct", "relayed"].into_iter().enumerate() {
        let (routes, hello) = (
            Routes::new(CLUSTER, name),
            Hello::new(CLUSTER, name, Purpose::Leases),
        );
        let deadline = Deadline::after(PATIENCE);
        let dialed = match n {
            0 => routes.dial(to, &hello, deadline).await,
            _ => routes.dial_through(relay, to, &hello, deadline).await,
        };
        let calls = RequestLink::over(dialed.expect("the leader answers"), to);
        let epoch = open_session(&cluster.directory(name), name, LEASE_MS).await;
        callers.push(Caller {
            calls,
            epoch,
            n,
            seq: 0,
            times: Default::default(),
        });
    }
    for _ in 0..ROUNDS {
        for caller in &mut callers {
            caller.round().await;
        }
    }
    for (at, what) in ["renewal", "registration"].into_iter().enumerate() {
        for (share, name) in [(0.5, "p50"), (0.99, "p99")] {
            let [direct, relayed] =
                [0, 1].map(|caller: usize| callers[caller].times[at].percentile_ms(share));
            println!(
                "  {what}, {name}: {direct:.2} ms directly, {relayed:.2} ms through another node"
            );
            let target = if share == 0.5 {
                Target::AtMost(2.0 * direct)
            } else {
                Target::None
            };
            table.line(
                &format!("{what} through another node, {name}"),
                "ms",
                target,
                relayed,
                Some(("directly", direct)),
            );
        }
    }
}
