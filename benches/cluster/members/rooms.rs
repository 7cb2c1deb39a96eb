//! Cost of joins with a list: their time, and the CPU time of an event among many watched rooms.

use futures_util::future::try_join_all;
use switchboard_client::registry::Event;
use switchboard_client::{Registration, Registry};
use tokio::time::Instant;

use super::put_rule;
use crate::peers::has_flag;
use crate::processes::{Cluster, Process};
use crate::table::{Table, Target, Times, median, shown};
use crate::usage::Usage;

/// Numbers of watched rooms.
const SIZES: [usize; 2] = [1000, 100_000];

/// Rooms that a visitor enters at once.
const BATCH: usize = 250;

/// Batches in a round.
const BATCHES: usize = 40;

const ROUNDS: usize = 5;

/// Joins of each kind.
const JOINS: usize = 500;

fn room(number: usize) -> String {
    format!("room:{number:016}")
}

fn registry_at(gateway: &Process) -> Registry {
    Registry::new(&format!("http://{}", gateway.api)).expect("the address is valid")
}

fn register(registry: &Registry, user: &str) -> Registration {
    registry.register(user).expect("the name is valid")
}

pub(crate) async fn run(table: &mut Table) {
    let divisor = if has_flag("--quick") { 4 } else { 1 };
    let cluster = Cluster::start_with(|_| Vec::new()).await;
    let carrier = cluster.gateway_with(1, "3s", &[]).await;
    let other = cluster.gateway_with(2, "3s", &[]).await;
    put_rule(&cluster, 0).await;

    let registry = registry_at(&carrier);
    let visitor = register(&registry_at(&other), "visitor");
    let mut hosts = Vec::new();
    let mut costs = Vec::new();
    for size in SIZES {
        fill(&registry, &mut hosts, size / divisor).await;

        let mut rounds = Vec::new();
        for round in 0..ROUNDS {
            let visits = visit(&visitor, &hosts, round);
            rounds.push(Usage::of(&[carrier.pid()], visits).await.cpu_us);
        }
        costs.push(median(&rounds).0);
    }

    let what = format!(
        "CPU time of the carrier for an event, with {} watched rooms",
        shown(hosts.len() as f64)
    );
    let beside = Some(("with a hundredth of them", costs[0]));
    table.line(&what, "µs", Target::RatioAtMost(1.3), costs[1], beside);

    compare_joins(table, &visitor, "at another server").await;
    compare_joins(table, &register(&registry, "guest"), "at the same server").await;
}

/// Adds sockets that each watch a room of their own.
async fn fill(registry: &Registry, hosts: &mut Vec<Registration>, size: usize) {
    while hosts.len() < size {
        let numbers = hosts.len()..size.min(hosts.len() + 5000);
        let new = Vec::from_iter(
            numbers
                .clone()
                .map(|n| register(registry, &format!("host-{n}"))),
        );

        let joins = numbers
            .zip(&new)
            .map(|(n, host)| host.join_with_members(&room(n)));
        try_join_all(joins).await.expect("the rooms have a rule");
        hosts.extend(new);
    }
}

/// Enters and leaves rooms all over the range, and waits for each event. Returns their number.
async fn visit(visitor: &Registration, hosts: &[Registration], round: usize) -> usize {
    for batch in 0..BATCHES {
        let first = (round * BATCHES + batch) * BATCH;
        let numbers = Vec::from_iter((first..first + BATCH).map(|n| n * 7919 % hosts.len()));

        let joins = numbers.iter().map(|n| visitor.join(&room(*n)));
        try_join_all(joins).await.expect("the joins succeed");
        for n in &numbers {
            visitor.leave(&room(*n));
        }

        for n in numbers {
            assert!(matches!(hosts[n].next().await, Ok(Event::MemberJoined(_))));
            assert!(matches!(hosts[n].next().await, Ok(Event::MemberLeft(_))));
        }
    }
    2 * BATCHES * BATCH
}

/// Joins occupied rooms one after the other, by turns with and without a list.
async fn compare_joins(table: &mut Table, visitor: &Registration, place: &str) {
    let mut plain = Times::default();
    let mut listed = Times::default();
    for turn in 0..JOINS {
        let began = Instant::now();
        visitor.join(&room(2 * turn)).await.expect("it succeeds");
        plain.push(began.elapsed());

        let began = Instant::now();
        let earlier = visitor.join_with_members(&room(2 * turn + 1)).await;
        listed.push(began.elapsed());
        assert!(earlier.is_ok_and(|users| !users.is_empty()));
    }

    let what = &format!("median time of a join with its list, beside a member {place}");
    let beside = Some(("a plain join", plain.percentile_ms(0.5)));
    table.line(
        what,
        "ms",
        Target::RatioAtMost(1.5),
        listed.percentile_ms(0.5),
        beside,
    );
}
