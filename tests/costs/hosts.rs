//! Costs of three processes of `serve`: packets, sleeps of threads, and entries of the log.

use std::net::TcpStream;
use std::time::Duration;

use switchboard_bench_kit::{Cluster, RareWork, program};
use switchboard_test_kit::{installed, poll};
use switchboard_test_support::patience;

use super::{check_each, connect, exchange};

const OFTEN: RareWork = RareWork {
    phase: Duration::from_secs(1),
    every: Duration::from_millis(5),
};

#[tokio::test]
async fn a_lookup_at_a_follower_takes_one_round_trip_and_few_sleeps() {
    let Some(_ss) = installed("ss") else { return };
    let cluster = Cluster::start_serving_of(program()).await;
    let host = &cluster.nodes[0];
    let _client = connect(host.clients.parse().unwrap(), 0..1);
    let mut service = TcpStream::connect(&host.api).unwrap();

    for user in ["u0", "nobody"] {
        let request = format!("GET /v1/users/{user} HTTP/1.1\r\nhost: x\r\n\r\n");
        let mut look_up = async |_| exchange(&mut service, &request, "}");

        // The request and its answer are two of them.
        let packets = OFTEN.above_idle(|| cluster.packets(), &mut look_up).await;
        check_each(&format!("packets of a lookup of {user}"), packets, 5.0);
        let sleeps = OFTEN.above_idle(|| cluster.sleeps(), &mut look_up).await;
        check_each(&format!("sleeps for a lookup of {user}"), sleeps, 4.5);
    }
}

#[tokio::test]
async fn a_lone_push_wakes_one_thread() {
    let cluster = Cluster::start_serving_of(program()).await;
    let host = &cluster.nodes[0];
    let _client = connect(host.clients.parse().unwrap(), 0..1);
    let mut service = TcpStream::connect(&host.api).unwrap();

    // A cached push needs no reads ahead of it.
    let head = "POST /v1/users/u0/push?consistency=cached HTTP/1.1\r\nhost: x";
    let request = format!("{head}\r\ncontent-length: 10\r\n\r\n{{\"data\":1}}");
    let push = async |_| exchange(&mut service, &request, "\"written\"}]");

    let sleeps = OFTEN.above_idle(|| cluster.sleeps(), push).await;
    check_each("sleeps for a lone push", sleeps, 1.6);
}

#[tokio::test]
async fn clients_that_leave_one_by_one_share_entries() {
    const CLIENTS: u64 = 60;
    let cluster = Cluster::start_serving_of(program()).await;
    let host = &cluster.nodes[0];
    let clients = connect(host.clients.parse().unwrap(), 0..CLIENTS);
    let url = format!("http://{}/v1/stats", host.api);
    let stats = async || {
        let answer = cluster.http.get(&url, patience()).await.unwrap();
        serde_json::from_slice::<serde_json::Value>(&answer.body).unwrap()
    };

    let before = stats().await["revision"].as_u64().unwrap();
    let began = std::time::Instant::now();
    let mut turns = tokio::time::interval(OFTEN.every);
    for client in clients {
        turns.tick().await;
        drop(client);
    }
    let has_none = async || Some(stats().await).filter(|stats| stats["connections"] == 0);
    let after = poll(patience(), has_none).await.unwrap()["revision"].as_u64();

    let entries = (after.unwrap() - before) as f64;
    let periods = began.elapsed().as_secs_f64() / 0.045;
    check_each(
        "entries for departures in 45 ms",
        entries / (periods + 2.0),
        1.0,
    );
}
