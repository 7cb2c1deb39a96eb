//! Cost of misbehaving clients for the other clients of their gateway.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::crowd::upgrade;
use super::floors;
use super::processes::{Cluster, Process, load};
use super::push::{DELIVERED, RATE, Receivers, post};
use super::table::{Table, Target, median};

/// Argument with which this program sends a flood of bad frames instead.
pub(crate) const FLOOD: &str = "flood";

/// Clients that constantly receive messages, and read them or not. Each client is in one room.
const CROWD: usize = 1000;
const ROOMS: usize = 16;

/// Interval and length of the messages, each for the next room. The gateway closes a client that
/// does not read when eight messages wait for it.
const EVERY: Duration = Duration::from_millis(100);
const BYTES: usize = 8000;
const OUTBOX: &str = "64KiB";
const WAITING: usize = 8;

/// Time after which the gateway forgets a crowd that has left, and the longer time until the next
/// crowd arrives.
const WINDOW: &str = "500ms";
const APART: Duration = Duration::from_secs(1);

/// Interval between connections that send bad frames.
const BAD: Duration = Duration::from_millis(2);

/// Maximum number of such connections that are not closed yet.
const STRANGERS_MAX: usize = 64;

/// Rounds and their duration. Measurements with and without the disturbance alternate, because the
/// machine changes as well.
const CROWDS: (usize, Duration) = (7, Duration::from_secs(3));
const FLOODS: (usize, Duration) = (31, Duration::from_secs(1));

/// Behaviour of a crowd that receives messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReadBehavior {
    Absent,
    Reads,
    /// The clients do not read: their sockets fill up, and further messages wait.
    Stuck,
}

pub(crate) async fn run(table: &mut Table) {
    let cluster = Cluster::start().await;
    let limits = [
        "--push-bytes-max",
        "32KiB",
        "--outbox-bytes-max",
        OUTBOX,
        "--resume-window",
        WINDOW,
    ];
    let gateway = cluster.gateway_with(1, "3s", &limits).await;
    let others = Receivers::gather(&gateway, &gateway).await;
    let mut line = |what: &str, with: &[f64], name: &str, without: &[f64]| {
        println!(
            "  {what}: {with:.2?}; {name}: {without:.2?}; load {}",
            load()
        );
        let without = median(without).0;
        table.line(
            what,
            "ms",
            Target::AtMost(without * 1.2),
            median(with).0,
            Some((name, without)),
        );
    };
    let mut p99s = [vec![], vec![], vec![]];
    for _ in 0..CROWDS.0 {
        for (manners, p99s) in [
            ReadBehavior::Absent,
            ReadBehavior::Stuck,
            ReadBehavior::Reads,
        ]
        .into_iter()
        .zip(&mut p99s)
        {
            let crowd = crowd(&gateway, manners).await;
            let feeding = tokio::spawn(feed(gateway.api.clone()));
            p99s.push(others.p99_ms(&gateway, RATE, CROWDS.1).await);
            feeding.abort();
            drop(crowd);
            sleep(APART).await;
        }
    }
    let closed = gateway
        .metric(&cluster.http, "switchboard_gateway_slow_consumers_total")
        .await;
    println!(
        "  {closed} clients closed because they did not read; p99 while they read: {:.2?}",
        p99s[2]
    );
    line(
        "push beside 1,000 clients that stopped reading, p99",
        &p99s[1],
        "without them",
        &p99s[0],
    );
    let (mut p99s, mut rates) = ([vec![], vec![]], vec![]);
    for _ in 0..FLOODS.0 {
        p99s[0].push(others.p99_ms(&gateway, RATE, FLOODS.1).await);
        let flood = floors::Program::start(&[FLOOD, &gateway.clients]);
        let (began, before) = (Instant::now(), refused(&gateway, &cluster).await);
        p99s[1].push(others.p99_ms(&gateway, RATE, FLOODS.1).await);
        rates.push((refused(&gateway, &cluster).await - before) / began.elapsed().as_secs_f64());
        drop(flood);
    }
    line(
        "... beside a flood of connections that send bad frames",
        &p99s[1],
        "without them",
        &p99s[0],
    );
    // The flood takes a moment to begin.
    let least = 0.9 / BAD.as_secs_f64();
    table.line(
        "... bad connections per second",
        "1/s",
        Target::AtLeast(least),
        median(&rates).0,
        None,
    );
}

/// Number of clients that were disconnected.
async fn refused(gateway: &Process, cluster: &Cluster) -> f64 {
    gateway
        .metric(&cluster.http, "switchboard_gateway_disconnects_total")
        .await
}

/// Connects clients in rooms. Of the stuck clients, the gateway closes some soon and some later, as
/// if they had stopped at different times.
async fn crowd(gateway: &Process, manners: ReadBehavior) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    if manners == ReadBehavior::Absent {
        return tasks;
    }
    for n in 0..CROWD {
        let mut stream = arrive(
            &gateway.clients,
            &format!("user=crowd-{n}&topics=room-{}", n % ROOMS),
        )
        .await;
        tasks.spawn(async move {
            let mut ignored = vec![0; 8 << 10];
            while manners == ReadBehavior::Reads
                && matches!(stream.read(&mut ignored).await, Ok(1..))
            {}
            std::future::pending::<()>().await;
        });
    }
    if manners == ReadBehavior::Stuck {
        let mut stream = floors::connect(&gateway.api).await;
        for room in 0..ROOMS {
            while say(&mut stream, &gateway.api, room, "written")
                .await
                .contains(DELIVERED)
            {}
            for _ in 0..room % (WAITING - 1) {
                say(&mut stream, &gateway.api, room, "none").await;
            }
        }
    }
    tasks
}

/// Sends a message to a room, and returns the answer.
async fn say(stream: &mut TcpStream, api: &str, room: usize, ack: &str) -> String {
    let body = format!(
        "{{\"data\":\"{:x>BYTES$}\",\"ack\":\"{ack}\",\"timeout_ms\":50}}",
        ""
    );
    post(stream, api, &format!("/v1/topics/room-{room}/push"), &body).await
}

/// Sends messages to one room after the other, forever.
async fn feed(api: String) {
    let mut stream = floors::connect(&api).await;
    let mut ticks = interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for room in (0..ROOMS).cycle() {
        ticks.tick().await;
        say(&mut stream, &api, room, "none").await;
    }
}

/// Opens connections whose first bytes are no frame, and drops each one when the gateway has closed
/// it for that. Runs forever, and in a process of its own, so that the clients of the measurement
/// need not wait for it.
pub(crate) async fn flood(clients: &str) {
    // Such clients would run on other machines, so here they get only the CPU time that the cluster
    // leaves.
    rustix::process::nice(19).expect("a process may lower its priority");
    let request: Arc<[u8]> = [upgrade(clients, "").as_bytes(), &[0xff; 64]]
        .concat()
        .into();
    const IN_ORDER: &str = "the gateway closes such a connection cleanly";
    let (mut ticks, mut strangers) = (interval(BAD), JoinSet::new());
    loop {
        ticks.tick().await;
        if strangers.len() >= STRANGERS_MAX {
            strangers.join_next().await.transpose().expect(IN_ORDER);
        }
        while let Some(ended) = strangers.try_join_next() {
            ended.expect(IN_ORDER);
        }
        let (clients, request) = (clients.to_owned(), Arc::clone(&request));
        strangers.spawn(async move {
            let mut stream = floors::connect(&clients).await;
            stream.write_all(&request).await.expect("the gateway reads");
            let mut rest = Vec::new();
            stream.read_to_end(&mut rest).await.expect(IN_ORDER);
            assert!(
                String::from_utf8_lossy(&rest).contains("protocol_error"),
                "{}",
                String::from_utf8_lossy(&rest)
            );
        });
    }
}

/// Connects a client, and waits for its welcome. The small receive buffer keeps unread messages out
/// of the machine's memory.
async fn arrive(clients: &str, query: &str) -> TcpStream {
    let to: SocketAddr = clients
        .parse()
        .expect("gateways of a benchmark have addresses");
    let socket = TcpSocket::new_v4().expect("a socket can be had");
    socket
        .set_recv_buffer_size(4096)
        .expect("a socket takes the option");
    let mut stream = socket.connect(to).await.expect("the gateway listens");
    stream
        .write_all(upgrade(clients, query).as_bytes())
        .await
        .expect("the gateway reads");
    let mut got = Vec::new();
    while !got.windows(9).any(|nine| nine == b"\"welcome\"") {
        assert_ne!(
            stream
                .read_buf(&mut got)
                .await
                .expect("the gateway answers"),
            0,
            "the gateway hung up"
        );
    }
    stream
}
