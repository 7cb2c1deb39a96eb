//! Workers that are killed or frozen, and workers that outlive failures of the cluster.

use std::pin::pin;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use rustix::process::{Pid, Signal, kill_process};
use switchboard_client::{ChangeKind, Loss, Push, To, WatchItem};
use switchboard_test_kit::OwnedChild;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{ChildStdout, Command};

use super::{registry_at, serve};
use crate::harness::{
    Cluster, LEASE, LaggingLink, eventually, in_time, let_pass, patience, scaled,
};

/// Owner in a process of its own, which is killed when this value is dropped.
struct WorkerProcess {
    child: OwnedChild,
    lines: Lines<BufReader<ChildStdout>>,
}

impl WorkerProcess {
    /// Starts this test program again, with [`worker_of_another_test`] only. Waits until it owns
    /// the name.
    async fn start(cluster: &Cluster, worker: &str, name: &str) -> Self {
        let mut program = Command::new(std::env::current_exe().unwrap());
        program.args([
            "global_names::failures::worker_of_another_test",
            "--exact",
            "--ignored",
            "--nocapture",
        ]);
        program
            .env("WORKER_API", cluster.gateway_apis())
            .env("WORKER_NAME", worker)
            .env("OWNED_NAME", name);
        program.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = OwnedChild::spawn(&mut program).unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut process = Self { child, lines };
        process.says("owns").await;
        process
    }

    /// Waits for a line with this word.
    async fn says(&mut self, word: &str) -> String {
        in_time(word, async {
            loop {
                let line = self
                    .lines
                    .next_line()
                    .await
                    .unwrap()
                    .expect("the process runs");
                if line.contains(word) {
                    return line;
                }
            }
        })
        .await
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.child.id().unwrap().try_into().unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }
}

#[tokio::test]
#[ignore = "a process of the other tests, which give it its environment"]
async fn worker_of_another_test() {
    let Ok(api) = std::env::var("WORKER_API") else {
        return;
    };
    let [worker, name] = ["WORKER_NAME", "OWNED_NAME"].map(|name| std::env::var(name).unwrap());
    let worker = registry_at(&api, &worker);
    let mut name = worker.claim(name).await.unwrap();
    println!("owns {}", name.granted());
    // The other test kills this process, unless it ends in an unusual way.
    let _ = tokio::time::timeout(patience() * 4, async {
        while let Some(message) = name.next().await {
            message.reply(&worker.name()).unwrap();
        }
        println!("lost while serving={}", name.may_serve());
        std::future::pending::<()>().await;
    })
    .await;
}

async fn names_move_after(signal: Signal, reason: &[&str]) -> (Cluster, WorkerProcess) {
    let cluster = Cluster::start(1, 1).await;
    let client = cluster.client();
    let process = WorkerProcess::start(&cluster, "worker-1", "cart-7").await;
    let owned = client.user("cart-7").await.unwrap().connections.remove(0);
    let kinds = [ChangeKind::GatewayDown, ChangeKind::ConnectionClosed];
    let mut watch = client.watch().only(kinds).after(owned.granted);
    let heir = cluster.registry("worker-2");
    process.signal(signal);
    let cart = in_time(
        "another worker gets the name",
        heir.claim_when_free("cart-7"),
    )
    .await
    .unwrap();
    assert!(
        cart.granted() > owned.granted,
        "a later owner has a higher fencing token"
    );
    let mut seen = Vec::new();
    while seen.len() < 2 {
        if let WatchItem::Change(change) = in_time("the end of the worker", watch.next())
            .await
            .unwrap()
        {
            assert_eq!(change.gateway.as_deref(), Some("worker-1"));
            let why = change.reason.unwrap();
            assert!(reason.contains(&&*why), "{why}");
            seen.push(change.kind);
        }
    }
    assert_eq!(
        seen,
        [ChangeKind::GatewayDown, ChangeKind::ConnectionClosed]
    );
    let served = tokio::spawn(async move { serve(cart, heir.name()).await });
    let call = Push::json(&1).unwrap().wait_for_reply();
    let answer = client.push(To::User("cart-7"), &call).await.unwrap();
    assert_eq!(answer.replies::<String>().unwrap(), ["worker-2"]);
    served.abort();
    (cluster, process)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_of_a_killed_worker_move_to_another_one() {
    names_move_after(Signal::KILL, &["died", "expired"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_of_a_frozen_worker_move_and_it_notices_when_it_wakes() {
    let (_cluster, mut process) = names_move_after(Signal::STOP, &["died", "expired"]).await;
    process.signal(Signal::CONT);
    let line = process.says("lost").await;
    assert!(line.contains("serving=false"), "{line}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_keeps_its_names_while_the_leader_changes() {
    let mut cluster = Cluster::start(3, 1).await;
    let worker = cluster.registry("worker-1");
    let cart = worker.claim("cart-7").await.unwrap();
    let granted = cart.granted();
    let leader = cluster.leader().await;
    cluster.nodes.get_mut(&leader).unwrap().kill();
    let client = cluster.client_of(&[cluster.gateway("gw-1").api()]);
    let another = in_time("another name", worker.claim_when_free("cart-8"))
        .await
        .unwrap();
    assert!(another.granted() > granted);
    let served = tokio::spawn(serve(cart, "worker-1"));
    // Longer than the lease, so that renewals reach the new leader.
    let end = tokio::time::Instant::now() + scaled(LEASE) * 2;
    let call = Push::json(&1).unwrap().wait_for_reply();
    eventually("the lease has been renewed many times", async || {
        let answer = client.push(To::User("cart-7"), &call).await.unwrap();
        assert_eq!(answer.replies::<String>().unwrap(), ["worker-1"]);
        (tokio::time::Instant::now() > end).then_some(())
    })
    .await;
    assert_eq!(
        client.user("cart-7").await.unwrap().connections[0].granted,
        granted
    );
    served.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_keeps_its_names_when_a_balancer_picks_a_hanging_gateway_again_and_again() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").address("api").to_owned();
    let balancer = LaggingLink::to(api, Duration::ZERO).await;
    let worker = registry_at(&balancer.address, "worker-1");
    let cart = worker.claim("cart-7").await.unwrap();

    balancer.hang(4);
    let_pass(scaled(LEASE) * 5 / 4, "a lease without a renewal ends").await;

    let owners = cluster.client().user("cart-7").await.unwrap().connections;
    let grants: Vec<_> = owners.iter().map(|owner| owner.granted).collect();
    assert_eq!(grants, [cart.granted()]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_lost_its_session_begins_another_one() {
    let cluster = Cluster::start(1, 1).await;
    let client = cluster.client();
    let worker = cluster.registry("worker-1");
    let cart = worker.claim("cart-7").await.unwrap();
    let epoch = client.user("cart-7").await.unwrap().connections[0].epoch;
    client
        .request(
            "DELETE",
            &format!("/v1/sessions/s-{epoch}"),
            &serde_json::json!({}),
        )
        .await
        .unwrap();
    assert_eq!(
        in_time("the name is lost", cart.lost()).await,
        Loss::LeaseOver
    );
    assert!(!cart.may_serve());
    let again = in_time("the name again", worker.claim_when_free("cart-7"))
        .await
        .unwrap();
    assert!(again.granted() > cart.granted() && again.may_serve());
    drop(cart);
    assert!(
        again.may_serve(),
        "the old owner does not disturb the new one"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_message_takes_effect_once() {
    let cluster = Cluster::start(1, 2).await;
    let worker = cluster.registry("worker-1");
    let mut counter = worker.claim("counter").await.unwrap();
    let count = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&count);
    let served = tokio::spawn(async move {
        while let Some(message) = counter.next().await {
            let sum = counted.fetch_add(message.json::<u32>().unwrap(), Ordering::SeqCst);
            message.reply(&sum).unwrap();
        }
    });
    let add = Push::json(&5)
        .unwrap()
        .wait_for_reply()
        .idempotency_key("order-7");
    for api in cluster.apis() {
        let answer = cluster
            .client_of(&[api])
            .push(To::User("counter"), &add)
            .await
            .unwrap();
        assert_eq!(answer.replies::<u32>().unwrap(), [0]);
    }
    assert_eq!(count.load(Ordering::SeqCst), 5);
    served.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_goes_on_at_another_process_without_a_gap() {
    let mut cluster = Cluster::start(1, 2).await;
    let worker = registry_at(&cluster.gateway("gw-2").api(), "w");
    let client = cluster.client_of(&[cluster.gateway("gw-1").api(), cluster.gateway("gw-2").api()]);
    let mut watch = client
        .watch()
        .prefix("name-")
        .only([ChangeKind::UserOnline]);
    let mut names = vec![worker.claim("name-0").await.unwrap()];
    // The first call decides where the watch begins.
    while !matches!(
        in_time("progress", watch.next()).await.unwrap(),
        WatchItem::Progress { .. }
    ) {}
    for n in 1..=20 {
        names.push(worker.claim(format!("name-{n}")).await.unwrap());
        if n == 10 {
            cluster.gateways.get_mut("gw-1").unwrap().kill();
        }
    }
    let mut seen = Vec::new();
    while seen.len() < 20 {
        if let WatchItem::Change(change) = in_time("a change", watch.next()).await.unwrap() {
            seen.push(change.user.unwrap());
        }
    }
    assert_eq!(
        seen,
        (1..=20).map(|n| format!("name-{n}")).collect::<Vec<_>>()
    );

    // A mark that this cluster has never reached belongs to another one.
    let mut foreign = pin!(client.watch().after(u64::MAX / 2).into_stream());
    let item = in_time("an answer", foreign.next()).await.unwrap().unwrap();
    assert!(matches!(item, WatchItem::Compacted { .. }), "{item:?}");
    let item = in_time("the next item", foreign.next())
        .await
        .unwrap()
        .unwrap();
    assert!(
        matches!(item, WatchItem::Change(_) | WatchItem::Progress { .. }),
        "{item:?}"
    );
}
