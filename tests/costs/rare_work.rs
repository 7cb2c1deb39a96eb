//! Costs of a quiet cluster of real processes: memory, packets of a rare push, and sleeps of
//! threads for a lone registration.
//!
//! These counts depend a little on timing, so their limits leave more room than the others.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use switchboard::directory::{Batch, GatewayAddresses, OpenSession};
use switchboard::wire::peer::{Answer, RequestBody};
use switchboard_bench_kit::{Cluster, RareWork};
use switchboard_test_kit::{installed, own_thread_sleeps, private_bytes};
use switchboard_test_support::patience;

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

#[tokio::test]
async fn a_lone_registration_wakes_few_threads() {
    let (cluster, addresses) = (cluster().await, GatewayAddresses::default());
    let directory = cluster.directory("gateway gw-1");
    let open = OpenSession {
        gateway: "gw-1".into(),
        nonce: "n".into(),
        attempt: 1,
        lease_ms: 60_000,
        addresses,
    };
    let opened = directory
        .ask(RequestBody::OpenSession(open), patience())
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
        let answer = directory.ask(RequestBody::Batch(batch), patience()).await;
        assert!(matches!(answer, Ok(Answer::Batch(Ok(_)))), "{answer:?}");
    };
    let sleeps = RareWork {
        phase: PHASE,
        every: PHASE / 100,
    }
    .above_idle(|| cluster.sleeps(), register)
    .await;
    let of_disks = 3.0 * sleeps_of_the_disk(&cluster);
    println!("sleeps of three disks: {of_disks:.1}");
    check_each(
        "further sleeps for a lone registration in three nodes",
        sleeps - of_disks,
        30.0,
    );
}
