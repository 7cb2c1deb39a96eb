//! Contenders that take turns, and the CPU time of their operations.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::time::Instant;

use crate::peers::clients::Clients;
use crate::peers::meter::Meter;
use crate::table::{median, shown};

/// Extent of a comparison.
#[derive(Debug, Clone, Copy)]
pub(super) struct Plan {
    /// Time of each contender before the first round.
    pub(super) warm_up: Duration,
    pub(super) rounds: usize,
    /// Time of each contender in a round.
    pub(super) turn: Duration,
}

/// Load that runs for some time, and returns the number of its operations.
type Work<'a> = Box<dyn Fn(Duration) -> LocalBoxFuture<'a, u64> + 'a>;

/// Servers under one load.
pub(super) struct Contender<'a> {
    pub(super) name: String,
    /// Process of the callers, if its time counts.
    pub(super) service: Option<u32>,
    pub(super) servers: Vec<u32>,
    /// Clients, and the messages that each operation causes there.
    pub(super) receivers: Option<(&'a Clients, u64)>,
    pub(super) work: Work<'a>,
}

/// CPU time of an operation in a turn, or the medians of all turns.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cost {
    pub(super) total_us: f64,
    pub(super) service_us: f64,
    pub(super) servers_us: f64,
    rate: f64,
}

impl Contender<'_> {
    async fn take_turn(&self, time: Duration) -> Cost {
        let received = self.receivers.map_or(0, |(clients, _)| clients.received());
        let service = Meter::start(self.service.as_slice());
        let servers = Meter::start(&self.servers);
        let began = Instant::now();

        let operations = (self.work)(time).await;
        if let Some((clients, messages)) = self.receivers {
            clients.expect(received + operations * messages).await;
        }

        let operations = operations as f64;
        let service_us = service.us() / operations;
        let servers_us = servers.us() / operations;
        Cost {
            total_us: service_us + servers_us,
            service_us,
            servers_us,
            rate: operations / began.elapsed().as_secs_f64(),
        }
    }

    /// Prints and returns the medians of the turns.
    fn summarize(&self, turns: &[Cost]) -> Cost {
        let of = |field: fn(&Cost) -> f64| median(&Vec::from_iter(turns.iter().map(field)));
        let (total_us, low, high) = of(|cost| cost.total_us);
        let cost = Cost {
            total_us,
            service_us: of(|cost| cost.service_us).0,
            servers_us: of(|cost| cost.servers_us).0,
            rate: of(|cost| cost.rate).0,
        };

        let [total, low, high, service, servers, rate] = [
            total_us,
            low,
            high,
            cost.service_us,
            cost.servers_us,
            cost.rate,
        ]
        .map(shown);
        let shares = match self.service {
            Some(_) => format!("{service} in the service, {servers} in the servers"),
            None => String::from("servers only"),
        };
        println!(
            "  {}: {total} us ({low} to {high}), {shares}; {rate}/s",
            self.name
        );
        cost
    }
}

/// Measures the contenders in turns, and returns the medians of each.
pub(super) async fn in_turns(plan: Plan, contenders: &[Contender<'_>]) -> Vec<Cost> {
    // In two passes, because a later load can undo the compiler's work for an earlier one.
    for contender in contenders.iter().chain(contenders) {
        contender.take_turn(plan.warm_up / 2).await;
    }

    let mut turns = vec![Vec::new(); contenders.len()];
    for _ in 0..plan.rounds {
        for (contender, turns) in contenders.iter().zip(&mut turns) {
            turns.push(contender.take_turn(plan.turn).await);
        }
    }

    let all = contenders.iter().zip(&turns);
    all.map(|(contender, turns)| contender.summarize(turns))
        .collect()
}
