//! Messages to all subscribers of a topic, in one gateway and in one worker of Nchan. The method is
//! in `benches/README.md`.

use std::time::Duration;

use switchboard_test_kit::resident_bytes;
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::meter::Meter;
use super::servers::{NCHAN, Retention, nginx};
use crate::crowd::{Crowd, PATIENCE, Pace};
use crate::floors::{connect, connect_within};
use crate::gateways::{ARRIVING, Audience};
use crate::processes::Cluster;
use crate::push::post;
use crate::table::{Table, Target, median};

const TOPIC: &str = "room";
const SUBSCRIBERS: usize = 5000;
const ROUNDS: usize = 5;

/// Messages to each server in a round.
const MESSAGES: usize = 40;

/// Time in which the servers give freed memory back.
const SETTLING: Duration = Duration::from_secs(3);

pub(crate) async fn run(table: &mut Table) {
    let cluster = Cluster::start().await;
    let address = format!("{}:8000", cluster.host(91));
    let Some(nchan) = nginx(cluster.dir(), &address, None, Retention::Last) else {
        return;
    };
    let gateway = cluster.gateway(1, "3s").await;

    // A crowd waits for a welcome, and Nchan sends its last message to each new subscriber.
    let mut stream = connect_within(&address, PATIENCE).await;
    publish(&mut stream, &address, r#"{"type":"welcome"}"#).await;

    let nchan_pids = nchan.ids();
    let resident = || {
        let of_nchan: u64 = nchan_pids.iter().copied().map(resident_bytes).sum();
        [gateway.resident_bytes() as f64, of_nchan as f64]
    };
    let empty = resident();

    let audience = Audience::gather(&gateway, TOPIC, SUBSCRIBERS).await;
    let queries = vec![format!("user={TOPIC}"); SUBSCRIBERS];
    let crowd = Crowd::gather(&address, queries, Pace::AtOnce(ARRIVING)).await;
    sleep(SETTLING).await;
    report_memory("before the first message", empty, resident(), table);

    let mut own = Vec::new();
    let mut peer = Vec::new();
    for _ in 0..ROUNDS {
        own.push(audience.cpu_us(MESSAGES, 1).await);
        peer.push(nchan_cpu_us(&address, &nchan_pids, &crowd).await);
    }
    println!("  each round: Switchboard {own:.1?} us, Nchan {peer:.1?} us");
    let what = format!("CPU time of a delivery to one of {SUBSCRIBERS} subscribers");
    let beside = Some((NCHAN, median(&peer).0));
    table.line(&what, "us", Target::None, median(&own).0, beside);

    sleep(SETTLING).await;
    let moment = format!("after {} messages", ROUNDS * MESSAGES);
    report_memory(&moment, empty, resident(), table);
}

/// Publishes to Nchan, whose configuration names each channel like a user.
async fn publish(stream: &mut TcpStream, address: &str, body: &str) {
    let path = format!("/v1/users/{TOPIC}/push");
    let answer = post(stream, address, &path, body).await;
    assert!(answer.starts_with("HTTP/1.1 20"), "{answer}");
}

/// Runs one turn of Nchan with the payload of an [`Audience`]. Returns the CPU time of a frame.
async fn nchan_cpu_us(address: &str, pids: &[u32], crowd: &Crowd) -> f64 {
    let data = "x".repeat(126);
    let body = format!(r#"{{"data":"{data}"}}"#);
    let mut stream = connect(address).await;

    let meter = Meter::start(pids);
    for _ in 0..MESSAGES {
        publish(&mut stream, address, &body).await;
        crowd.hear(SUBSCRIBERS as u64).await;
    }
    meter.us() / (MESSAGES * SUBSCRIBERS) as f64
}

/// Adds the growth for each subscriber. Both arrays have the bytes of the gateway and of Nchan.
fn report_memory(moment: &str, empty: [f64; 2], now: [f64; 2], table: &mut Table) {
    let each = |server: usize| (now[server] - empty[server]) / SUBSCRIBERS as f64;
    let what = format!("memory of a subscriber {moment}");
    table.line(&what, "B", Target::None, each(0), Some((NCHAN, each(1))));
}
