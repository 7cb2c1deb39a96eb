//! Costs of a quiet cluster of real processes: memory, packets of a rare push or lookup, and sleeps
//! of threads at rest and for a lone registration.
//!
//! These counts depend a little on timing, so their limits leave more room than the others.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use switchboard_bench_kit::{Cluster, Process, RareWork, rate_at_rest};
use switchboard_directory::{Batch, GatewayAddresses, OpenSession};
use switchboard_test_kit::{
    installed, own_thread_sleeps, private_bytes, sleeps_by_thread, thread_sleeps,
};
use switchboard_test_support::patience;
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;

use super::{check_each, connect, exchange, registration};

const PHASE: Duration = Duration::from_secs(1);

/// Gateways that each take five pushes a second for a client of another one.
const SENDERS: usize = 4;

/// Starts three nodes. All processes have two workers, whatever the number of cores.
async fn cluster() -> Cluster {
    Cluster::start_with(|_| vec![("TOKIO_WORKER_THREADS".to_owned(), "2".to_owned())]).await
}

#[tokio::test]
async fn a_rare_push_takes_few_packets() {
    let Some(_ss) = installed("ss") else { return };
    let cluster = cluster().await;
    let mut gateways = Vec::new();
    for n in 0..=SENDERS {
        gateways.push(cluster.gateway(n, "60s").await);
    }
    let _client = connect(gateways[SENDERS].clients.parse().unwrap(), 0..1);
    let mut services: Vec<_> = gateways[..SENDERS]
        .iter()
        .map(|of| TcpStream::connect(&of.api).unwrap())
        .collect();
    let request =
        "POST /v1/users/u0/push HTTP/1.1\r\nhost: x\r\ncontent-length: 10\r\n\r\n{\"data\":1}";
    let push =
        async |turn: usize| exchange(&mut services[turn % SENDERS], request, "\"written\"}]");
    let pushes = RareWork {
        phase: PHASE,
        every: PHASE / 5 / SENDERS as u32,
    };
    let packets = pushes.above_idle(|| cluster.packets(), push).await;
    assert!(
        packets >= 5.0,
        "a request, a message and their answers are more than {packets} packets"
    );
    check_each("packets of a rare push", packets, 25.0);
}

/// Starts gateways until one watches this node.
async fn gateway_at(cluster: &Cluster, node: &Process, flags: &[&str]) -> Process {
    let watches = async || node.metric(&cluster.http, "switchboard_watchers").await;
    let before = watches().await;

    for attempt in 0..40 {
        let gateway = cluster
            .gateway_with(40 * before as usize + attempt, "60s", flags)
            .await;
        if watches().await > before {
            return gateway;
        }
    }
    panic!("no gateway chooses the node");
}

async fn follower(cluster: &Cluster) -> &Process {
    &cluster.nodes[(cluster.leader().await + 1) % 3]
}

#[tokio::test]
async fn a_lookup_takes_four_internal_messages_also_for_an_offline_user() {
    let Some(_ss) = installed("ss") else { return };
    let cluster = cluster().await;
    let gateway = gateway_at(&cluster, follower(&cluster).await, &[]).await;
    let _client = connect(gateway.clients.parse().unwrap(), 0..1);
    let mut service = TcpStream::connect(&gateway.api).unwrap();

    for user in ["u0", "nobody"] {
        let request = format!("GET /v1/users/{user} HTTP/1.1\r\nhost: x\r\n\r\n");
        let lookups = RareWork {
            phase: PHASE,
            every: PHASE / 200,
        };
        let look_up = async |_| exchange(&mut service, &request, "}");
        let packets = lookups.above_idle(|| cluster.packets(), look_up).await;

        // The request and its answer are two more.
        check_each(&format!("packets of a lookup of {user}"), packets, 7.0);
    }
}

#[tokio::test]
async fn a_cluster_at_rest_wakes_few_threads() {
    let cluster = cluster().await;
    let gateways = [
        cluster.gateway(0, "3s").await,
        cluster.gateway(1, "3s").await,
    ];
    let of_gateways = || {
        gateways
            .iter()
            .map(|of| thread_sleeps(of.pid()))
            .sum::<u64>()
    };
    let rate = rate_at_rest(|| cluster.sleeps() + of_gateways()).await;
    check_each("sleeps of five processes in a second", rate, 450.0);
}

/// Sleeps of the main thread of a process, and of the threads whose names begin with this text.
fn sleeps_of_threads(pid: u32, start: &str) -> u64 {
    let is_counted = |thread: u32| {
        let name = std::fs::read_to_string(format!("/proc/{pid}/task/{thread}/comm"));
        thread == pid || name.is_ok_and(|name| name.starts_with(start))
    };
    let counted = sleeps_by_thread(pid).filter(|(thread, _)| is_counted(*thread));
    counted.map(|(_, sleeps)| sleeps).sum()
}

#[tokio::test]
async fn a_lone_entry_passes_the_writers_of_the_logs_by() {
    let cluster = cluster().await;
    let sleeps = || {
        let nodes = cluster.nodes.iter();
        nodes
            .map(|node| sleeps_of_threads(node.pid(), "raft-log"))
            .sum()
    };

    // One node may still flush the entry before, and then needs its writer.
    let each = for_lone_registrations(&cluster, sleeps).await;
    check_each("sleeps of three writers for an entry", each, 2.5);
}

#[tokio::test]
async fn an_entry_wakes_no_watch_that_it_does_not_concern() {
    let cluster = cluster().await;
    let follower = follower(&cluster).await;
    let mut replicas = Vec::new();
    for _ in 0..2 {
        replicas.push(gateway_at(&cluster, follower, &["--replica", "lru:100"]).await);
    }

    // The watches run on the workers, and the log on threads of its own.
    let sleeps = || sleeps_of_threads(follower.pid(), "tokio");
    let each = for_lone_registrations(&cluster, sleeps).await;
    check_each("sleeps of a follower's workers for an entry", each, 0.5);
}

#[tokio::test]
async fn an_empty_node_has_no_large_tables() {
    let cluster = cluster().await;
    let megabytes = private_bytes(cluster.nodes[0].pid()) as f64 / 1e6;
    check_each("private MB of an empty node", megabytes, 24.0);
}

/// Sleeps of a thread for one durable append, which depend on the disk.
fn sleeps_of_the_disk(cluster: &Cluster) -> f64 {
    let (mut file, before, count) = (
        tempfile::tempfile_in(cluster.dir()).unwrap(),
        own_thread_sleeps(),
        50,
    );
    for _ in 0..count {
        file.write_all(&[0; 128])
            .and_then(|()| file.sync_data())
            .unwrap();
    }
    (own_thread_sleeps() - before) as f64 / f64::from(count)
}

/// Growth of a counter for each lone registration.
async fn for_lone_registrations(cluster: &Cluster, counter: impl Fn() -> u64) -> f64 {
    let directory = cluster.directory("gateway lone");
    let open = OpenSession {
        gateway: "lone".into(),
        nonce: "n".into(),
        attempt: 1,
        lease_ms: 60_000,
        addresses: GatewayAddresses::default(),
    };
    let opened = directory
        .ask(DirectoryRequest::OpenSession(open), patience())
        .await;
    let Ok(Answer::Opened { epoch, .. }) = opened else {
        panic!("{opened:?}")
    };
    let register = async |turn: usize| {
        let serial = turn as u64 + 1;
        let batch = Batch {
            epoch,
            seq: Some(serial),
            ops: vec![registration(serial)],
        };
        let answer = directory
            .ask(DirectoryRequest::Batch(batch), patience())
            .await;
        assert!(matches!(answer, Ok(Answer::Batch(Ok(_)))), "{answer:?}");
    };
    RareWork {
        phase: PHASE,
        every: PHASE / 100,
    }
    .above_idle(counter, register)
    .await
}

#[tokio::test]
async fn a_lone_registration_wakes_few_threads() {
    let cluster = cluster().await;
    let sleeps = for_lone_registrations(&cluster, || cluster.sleeps()).await;
    let of_disks = 3.0 * sleeps_of_the_disk(&cluster);
    println!("sleeps of three disks: {of_disks:.1}");
    check_each(
        "further sleeps for a lone registration in three nodes",
        sleeps - of_disks,
        30.0,
    );
}
