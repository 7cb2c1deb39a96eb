//! CPU time of lookups and pushes through the five service libraries, beside clients of Redis and
//! beside NATS. `benches/README.md` has the method.

mod http;
mod loads;
pub(crate) mod rust_callers;
mod service;
mod setup;
mod turns;

use std::time::Duration;

use super::has_flag;
use crate::push::CALLERS;
use crate::table::{Table, Target, shown};
use loads::Load;
use service::{LANGUAGES, Language, Service};
use setup::Setup;
use turns::{Contender, Cost, Plan, in_turns};

/// Plan of the rows with a peer.
const BESIDE_PEER: Plan = Plan {
    warm_up: Duration::from_millis(400),
    rounds: 5,
    turn: Duration::from_millis(400),
};

/// Plan of the methods at two sizes.
const IN_TWO_SIZES: Plan = Plan {
    turn: Duration::from_millis(200),
    ..BESIDE_PEER
};

/// Factor of a language's warm-up for the rows with a peer. They come first, and have targets.
const FIRST_WARM_UP: u32 = 4;

/// Users among which lists are looked up.
const DIRECTORY_USERS: u64 = 100_000;

/// Rows in the list of the worst ones.
const WORST: usize = 8;

/// Measurements in one language.
struct Library<'a> {
    language: &'a Language,
    setup: &'a Setup,
    service: Service,
}

fn is_quick() -> bool {
    has_flag("--quick")
}

/// The plan, or a short one with `--quick`.
fn limited(plan: Plan) -> Plan {
    if !is_quick() {
        return plan;
    }
    Plan {
        warm_up: Duration::ZERO,
        rounds: 1,
        turn: Duration::from_millis(100),
    }
}

pub(crate) async fn run(table: &mut Table) {
    let is_named = |name: &str| has_flag(&format!("--{}", name.to_lowercase()));
    let takes_all = !is_named("http") && !LANGUAGES.iter().any(|it| is_named(it.name));
    let Some(setup) = Setup::start().await else {
        return;
    };

    let mut costs = Vec::new();
    for language in LANGUAGES.iter().filter(|it| takes_all || is_named(it.name)) {
        let measure = async |table: &mut Table| measure(table, language, &setup, &mut costs).await;
        table.attempt_lines(language.name, measure).await;
    }
    print_worst(costs);

    if takes_all || is_named("http") {
        let plan = limited(BESIDE_PEER);
        let users = DIRECTORY_USERS / if is_quick() { 100 } else { 1 };
        let batches = async |table: &mut Table| http::batches(table, &setup, plan).await;
        table.attempt_lines("batches", batches).await;
        let lists = async |table: &mut Table| http::lists(table, &setup, plan, users).await;
        table.attempt_lines("lists", lists).await;
    }
}

/// Measures one language, and adds the costs of its methods to `costs`.
async fn measure(
    table: &mut Table,
    language: &Language,
    setup: &Setup,
    costs: &mut Vec<(String, Cost)>,
) {
    let Some(service) = Service::start(language, setup).await else {
        println!("  {} is left out", language.name);
        return;
    };
    let library = Library {
        language,
        setup,
        service,
    };

    // After a failure in another language, its last messages may still be on their way.
    setup.clients.settled().await;
    library.beside_redis(table).await;
    library.beside_nats(table).await;
    if !has_flag("--targets") {
        costs.extend(library.in_two_sizes(table).await);
    }
}

impl Library<'_> {
    fn plan(&self, plan: Plan, warm_ups: u32) -> Plan {
        let warm_up = self.language.warm_up * warm_ups;
        limited(Plan { warm_up, ..plan })
    }

    fn contender<'a>(&'a self, detail: &str, load: &'a Load) -> Contender<'a> {
        Contender {
            name: format!("{}, {}, {detail}", self.language.name, load.method),
            service: Some(self.service.pid()),
            servers: self.setup.pids.clone(),
            receivers: Some((&self.setup.clients, load.messages())),
            work: Box::new(move |time| Box::pin(self.service.call(load, time))),
        }
    }

    async fn beside_redis(&self, table: &mut Table) {
        // Each client has a process of its own, with its own compiler and garbage.
        let mut peers = Vec::new();
        for peer in self.language.peers {
            let service = Service::start(self.language, self.setup).await;
            peers.push((peer, service.expect("the first process has started")));
        }

        for (callers, by) in [(CALLERS, "by 64 callers"), (1, "by one caller")] {
            let load = |method| Load::of_one_user(method).by(callers);
            let lookups = load("user");
            let gets = Vec::from_iter(peers.iter().map(|(peer, _)| load(peer.method)));

            let mut contenders = vec![self.contender(by, &lookups)];
            for ((peer, service), load) in peers.iter().zip(&gets) {
                contenders.push(Contender {
                    name: format!("{}, GET, {by}", peer.name),
                    service: Some(service.pid()),
                    servers: vec![self.setup.redis.pid()],
                    receivers: None,
                    work: Box::new(move |time| Box::pin(service.call(load, time))),
                });
            }
            let costs = in_turns(self.plan(BESIDE_PEER, FIRST_WARM_UP), &contenders).await;

            for ((peer, _), cost) in peers.iter().zip(&costs[1..]) {
                let target = if callers == 1 {
                    peer.lone_target
                } else {
                    Some(peer.target)
                };
                table.line(
                    &format!("{}: CPU time", contenders[0].name),
                    "us",
                    target.map_or(Target::None, Target::RatioAtMost),
                    costs[0].total_us,
                    Some((peer.name, cost.total_us)),
                );
            }
        }
    }

    /// Compares the servers alone. NATS gets the 64 open messages on one connection, as from its
    /// own libraries.
    async fn beside_nats(&self, table: &mut Table) {
        let Some(nats) = &self.setup.nats else { return };
        let load = Load::of_one_user("pushToUser");
        let contenders = [
            self.contender("by 64 callers", &load),
            http::publishers(nats, 1, CALLERS),
        ];

        let costs = in_turns(self.plan(BESIDE_PEER, 2), &contenders).await;
        table.line(
            &format!("{}: CPU time of the servers", contenders[0].name),
            "us",
            Target::None,
            costs[0].servers_us,
            Some((nats.name, costs[1].servers_us)),
        );
    }

    async fn in_two_sizes(&self, table: &mut Table) -> Vec<(String, Cost)> {
        let mut pairs = Load::in_two_sizes(self.setup);
        pairs.retain(|[load, _]| !self.language.lacks.contains(&load.method));
        let loads = pairs.as_flattened().iter();
        let contenders = Vec::from_iter(loads.map(|load| self.contender(&load.size, load)));

        let costs = in_turns(self.plan(IN_TWO_SIZES, 1), &contenders).await;
        for ([small, large], costs) in pairs.iter().zip(costs.chunks(2)) {
            let language = self.language.name;
            table.line(
                &format!("{language}, {}, {}: CPU time", large.method, large.size),
                "us",
                Target::None,
                costs[1].total_us,
                Some((&small.size, costs[0].total_us)),
            );
        }

        let names = contenders.into_iter().map(|contender| contender.name);
        names.zip(costs).collect()
    }
}

/// Prints the loads in which the service is furthest behind the servers, whose work is the same in
/// every language.
fn print_worst(mut costs: Vec<(String, Cost)>) {
    let ratio = |cost: &Cost| cost.service_us / cost.servers_us;
    costs.sort_by(|(_, a), (_, b)| ratio(b).total_cmp(&ratio(a)));
    for (name, cost) in costs.iter().take(WORST) {
        println!(
            "  worst: {name}: {} us in the service, {:.1} times the servers",
            shown(cost.service_us),
            ratio(cost)
        );
    }
}
