//! Workload `streams`: users at servers with session streams and at gateways, with pushes, watches
//! and cached reads of them.

use fastrand::Rng;
use tokio::task::JoinSet;

use super::definition::{Course, Workload};
use super::{cache, last_look, push, upgrade};
use crate::check;
use crate::correspondents::Correspondent;
use crate::residents::Resident;
use crate::run::cluster::Host;
use crate::run::context::Context;

/// The connections of servers have the guarantees of gateways, and lose no push in silence.
pub(super) const STREAMS: Workload = Workload {
    name: "streams",
    about: "pushes to, watches and reads users who stay or come and go at servers with session streams",
    proves: &["I3", "I6", "I7", "I8", "I9", "I12", "I13", "I15", "I17"],
    plan: |plan| plan.servers = SERVERS,
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |context| Box::pin(last_look::everywhere(context)),
    },
    checkers: &[
        check::residents::check,
        check::ledger::check,
        check::push::check,
        check::watch::check,
        check::cache::check,
        check::agreement::hashes,
    ],
};

const SERVERS: u64 = 2;

/// Number of residents at each server.
const RESIDENTS: usize = 3;

const READERS: u64 = 3;

async fn act(context: Context) {
    let (mut clients, mut rng, addresses) = (
        JoinSet::new(),
        Rng::with_seed(context.seed),
        &context.addresses,
    );
    let sender = |host: &Host| (host.name.clone(), host.api_address().to_owned());
    let senders: Vec<_> = addresses
        .nodes
        .iter()
        .chain(&addresses.gateways)
        .map(sender)
        .collect();
    for (server, nth) in addresses
        .servers
        .iter()
        .flat_map(|server| (0..RESIDENTS).map(move |nth| (server, nth)))
    {
        let user = format!("resident-{}-{nth}", server.name);
        let resident = Resident::new(
            user,
            &server.clients,
            &senders,
            &context.recorder,
            rng.fork(),
        );
        clients.spawn(resident.run(context.stop.clone()));
    }

    let of_clients = |hosts: &[Host]| Vec::from_iter(hosts.iter().map(|host| host.clients.clone()));
    let servers = of_clients(&addresses.servers);
    let gateways = of_clients(&addresses.gateways);
    for one in Correspondent::at_each(&servers, &gateways, &context.recorder, &mut rng) {
        clients.spawn(one.restarting_balancer().run(context.stop.clone()));
    }

    cache::spawn_readers(&mut clients, &context, READERS, &push::users());
    clients.spawn(upgrade::act(context));
    while let Some(ended) = clients.join_next().await {
        ended.expect("no client panics");
    }
}
