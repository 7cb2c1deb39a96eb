//! Calls beside Socket.IO's `emitWithAck` and request-reply of NATS: CPU time, the loss of the
//! receiver's server, and the cost of waiting. The method is in `benches/README.md`.

mod lost_server;
mod waiting;

use std::rc::Rc;

use super::callers::{Callers, Exchange};
use super::servers::{self, RedisAdapter};
use super::{Contender, Cost, Plan, System, contenders, in_turns};
use crate::processes::Cluster;
use crate::table::{Table, Target};

pub(crate) async fn run(table: &mut Table) {
    let plan = Plan::of_flags();
    cpu(plan, table).await;
    lost_server::run(plan, table).await;
    waiting::run(plan, table).await;
}

/// Measures the CPU time of a call across two servers, in turns with a push on the same route.
async fn cpu(plan: Plan, table: &mut Table) {
    let cluster = Cluster::start().await;
    let own = Rc::new(System::switchboard("Switchboard", &cluster, 2).await);
    let peers = [
        servers::socket_io(&cluster, RedisAdapter::Sharded).await,
        servers::socket_io(&cluster, RedisAdapter::Classic).await,
        servers::nats(&cluster).await,
    ];
    let mut all = Vec::from([Exchange::Call, Exchange::Push].map(|exchange| Contender {
        callers: Callers::single(&own, exchange),
        system: Rc::clone(&own),
    }));
    all.extend(contenders(&peers.map(|peer| peer.map(Rc::new)), |peer| {
        Callers::single(peer, Exchange::Call)
    }));
    let costs = in_turns(plan, "call across", all).await;
    let [call, push, peers @ ..] = costs.as_slice() else {
        unreachable!("Switchboard always takes part")
    };
    let mut line = |target, name, other: &Cost| {
        table.line(
            "CPU time of a call, across",
            "us",
            target,
            call.cpu_us,
            Some((name, other.cpu_us)),
        );
    };
    line(Target::RatioAtMost(2.0), "a push on the same route", push);
    for peer in peers {
        line(
            if peer.name == servers::NATS {
                Target::None
            } else {
                Target::RatioAtMost(0.5)
            },
            peer.name,
            peer,
        );
    }
}
