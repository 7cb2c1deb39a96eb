//! Turns of one fleet. An emit has no result in these frameworks, so each turn ends when all its
//! messages are at the clients, and panics if one stays away.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::floors::connect;
use crate::peers::commands::{Load, command, command_all, command_on, receivers_of};
use crate::peers::fleet::Fleet;
use crate::peers::meter::Meter;
use crate::peers::{CLIENTS, servers};

/// Emits in one command under saturation.
const BURST: usize = 32;

/// Bursts for each server that may be on their way to the clients.
const BURSTS_IN_FLIGHT: usize = 2;

/// Measured joins per second, of all servers together.
const JOIN_RATE: f64 = 1000.0;

/// Time for work that nobody waits for, such as results of deliveries and subscriptions in Redis.
/// It counts towards the CPU time of a turn.
const AFTERMATH: Duration = Duration::from_millis(100);

/// Time after which a slow fleet ends a turn of its warm-up.
const WARM_UP_MAX: Duration = Duration::from_secs(5);

/// Rooms that the sockets join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rooms {
    /// One room for all sockets.
    Shared,
    /// One room for each socket: a common prefix, and the name of its user.
    Own,
}

impl Rooms {
    /// Body of the commands `join` and `leave`. Without a `rate`, all sockets join at once.
    fn named(self, name: &str) -> Value {
        json!({ "name": name, "shared": self == Self::Shared })
    }
}

/// Name that no earlier room had.
fn new_name() -> String {
    format!("r{:08x}-", fastrand::u32(..))
}

/// Puts each socket into the room with the name of its user, where all emits go.
pub(super) async fn join_user_rooms(fleet: &Fleet) {
    command_all(&fleet.addresses, "join", &Rooms::Own.named("")).await;
    sleep(servers::JOINING).await;
}

/// Runs emits, and waits for their arrival. Returns their number.
async fn delivered(fleet: &Fleet, emits: impl Future<Output = u64>) -> u64 {
    let before = fleet.system.clients.received();
    let count = emits.await;
    fleet.system.clients.expect(before + count).await;
    count
}

/// Lets all servers emit as fast as the messages arrive, and returns the number of emits.
async fn flood(fleet: &Fleet, time: Duration) -> u64 {
    let (count, clients) = (fleet.addresses.len(), &fleet.system.clients);
    let (before, end) = (clients.received(), Instant::now() + time);
    let send = async |(server, address): (usize, &String)| {
        let (mut stream, users) = (connect(address).await, receivers_of(server, count));
        let (mut users, mut bursts) = (users.iter().cycle(), 0);
        while Instant::now() < end {
            // The bursts of all servers form one sequence, so that each server gets its share.
            let arrived = (clients.received() - before) as usize / BURST;
            if bursts * count + server >= arrived + BURSTS_IN_FLIGHT * count {
                sleep(Duration::from_millis(1)).await;
                continue;
            }
            let body = json!({ "sender": address, "users": users.by_ref().take(BURST).collect::<Vec<_>>() });
            command_on(&mut stream, address, "burst", &body).await;
            bursts += 1;
        }
        (bursts * BURST) as u64
    };
    join_all(fleet.addresses.iter().enumerate().map(send))
        .await
        .into_iter()
        .sum()
}

/// Makes at least this number of emits without pauses, and then a paced turn with a multiple of the
/// rate and of the length. Returns the number of the former, and the seconds.
pub(super) async fn warm_up(
    fleet: &Fleet,
    (emits, pace): (u64, u32),
    rate: f64,
    turn: Duration,
) -> [f64; 2] {
    let (began, mut done) = (Instant::now(), 0);
    while done < emits && began.elapsed() < WARM_UP_MAX {
        done += delivered(fleet, flood(fleet, turn)).await;
    }
    paced(fleet, rate * f64::from(pace), turn * pace).await;
    [done as f64, began.elapsed().as_secs_f64()]
}

/// Returns the CPU time of an emit in microseconds, and the emits per second.
pub(super) async fn saturated(fleet: &Fleet, time: Duration) -> [f64; 2] {
    let (meter, began) = (Meter::start(&fleet.system.pids), Instant::now());
    let emits = delivered(fleet, flood(fleet, time)).await as f64;
    let took = began.elapsed();
    sleep(AFTERMATH).await;
    [meter.us() / emits, emits / took.as_secs_f64()]
}

/// Returns the CPU time of an emit, and the p50 and p99 of its latency, in microseconds.
pub(super) async fn paced(fleet: &Fleet, rate: f64, time: Duration) -> [f64; 3] {
    fleet.system.clients.take_latencies();
    let (load, meter) = (
        Load::paced(&fleet.addresses, rate),
        Meter::start(&fleet.system.pids),
    );
    let emits = delivered(fleet, load.run(time)).await as f64;
    sleep(AFTERMATH).await;
    let mut times = fleet.system.clients.take_latencies();
    [
        meter.us() / emits,
        times.percentile_ms(0.5) * 1e3,
        times.percentile_ms(0.99) * 1e3,
    ]
}

/// Bytes that a server without members of the rooms reads for each emit.
pub(super) async fn uninvolved_bytes(fleet: &Fleet, rate: f64, time: Duration) -> f64 {
    let (load, uninvolved) = fleet.to_first_half(rate);
    let read =
        async || command_all(&fleet.addresses[uninvolved.clone()], "read", &json!({})).await as f64;
    let before = read().await;
    let emits = delivered(fleet, load.run(time)).await as f64;
    sleep(AFTERMATH).await;
    (read().await - before) / emits / uninvolved.len() as f64
}

/// Makes at least this number of joins and leaves. Returns the seconds.
pub(super) async fn warm_up_joins(fleet: &Fleet, joins: u64) -> f64 {
    let began = Instant::now();
    for rooms in [Rooms::Own, Rooms::Shared]
        .into_iter()
        .cycle()
        .take(joins.div_ceil(CLIENTS as u64) as usize)
    {
        let body = rooms.named(&new_name());
        command_all(&fleet.addresses, "join", &body).await;
        command_all(&fleet.addresses, "leave", &body).await;
    }
    began.elapsed().as_secs_f64()
}

/// Lets each socket join a new room. Returns the CPU time of a join and the mean wait for it, in
/// microseconds.
pub(super) async fn joins(fleet: &Fleet, rooms: Rooms) -> [f64; 2] {
    let (name, count) = (new_name(), fleet.addresses.len());
    let mut body = rooms.named(&name);
    body["rate"] = json!(JOIN_RATE / count as f64);
    let meter = Meter::start(&fleet.system.pids);
    let waited_ns = command_all(&fleet.addresses, "join", &body).await;
    sleep(AFTERMATH).await;
    let cpu_us = meter.us();
    check_members(fleet, rooms, &name).await;
    command_all(&fleet.addresses, "leave", &body).await;
    [
        cpu_us / CLIENTS as f64,
        waited_ns as f64 / 1e3 / CLIENTS as f64,
    ]
}

/// Lets one socket join new rooms, each after the one before. Returns the milliseconds for all.
pub(super) async fn joins_in_a_row(fleet: &Fleet, count: usize) -> f64 {
    let rooms: Vec<_> = (0..count).map(|_| new_name()).collect();
    let took_ns = command(&fleet.addresses[0], "chain", &json!({ "rooms": rooms })).await;
    sleep(AFTERMATH).await;
    took_ns as f64 / 1e6
}

/// Emits to the shared room, or to some of the own rooms at each server.
async fn check_members(fleet: &Fleet, rooms: Rooms, name: &str) {
    let (receivers, members) = match rooms {
        Rooms::Shared => (vec![name.to_owned()], CLIENTS),
        Rooms::Own => (
            (CLIENTS - BURST..CLIENTS)
                .map(|n| format!("{name}u{n}"))
                .collect(),
            BURST,
        ),
    };
    let (sender, before) = (&fleet.addresses[0], fleet.system.clients.received());
    command(
        sender,
        "burst",
        &json!({ "sender": sender, "users": receivers }),
    )
    .await;
    fleet.system.clients.expect(before + members as u64).await;
}
