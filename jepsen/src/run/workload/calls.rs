//! Workload `calls`: agents hop between gateways, while services call them through any process.

use std::time::Duration;

use fastrand::Rng;
use tokio::task::JoinSet;

use super::definition::{Course, Workload};
use crate::calls::{CallClients, Targets};
use crate::check;
use crate::limits::Tolerance;
use crate::run::cluster::{Host, Plan};
use crate::run::context::Context;

/// A call runs at most once, its response is true, and it ends with its receiver.
pub(super) const CALLS: Workload = Workload {
    name: "calls",
    about: "agents hop between gateways, while services call them through any process",
    proves: &["I16"],
    plan,
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |_| Box::pin(async {}),
    },
    checkers: &[check::calls::check],
};

const USERS: usize = 6;

/// Time for which the agents go on after the callers, so that a late call is seen.
const AFTERMATH: Duration = Duration::from_secs(2);

fn plan(plan: &mut Plan) {
    plan.tolerance = Tolerance::Visible;
    if plan.seed % 2 == 1 {
        plan.gateway_flags
            .extend(["--policy", "newest_wins"].map(str::to_owned));
    }
}

async fn act(mut context: Context) {
    let addresses = &context.addresses;
    let api = |host: &Host| host.api_address().to_owned();
    let targets = Targets {
        gateways: addresses
            .for_clients()
            .iter()
            .map(|host| host.clients.clone())
            .collect(),
        apis: addresses
            .nodes
            .iter()
            .chain(&addresses.gateways)
            .map(api)
            .collect(),
    };
    let clients = CallClients::new(
        USERS,
        &targets,
        &context.recorder,
        &mut Rng::with_seed(context.seed),
    );
    let (mut agents, mut callers) = (
        JoinSet::from_iter(clients.agents),
        JoinSet::from_iter(clients.callers),
    );
    tokio::select! {
        _ = context.stop.wait_for(|stop| *stop) => {}
        ended = agents.join_next() => panic!("an agent has ended: {ended:?}"),
        ended = callers.join_next() => panic!("a caller has ended: {ended:?}"),
    }
    callers.shutdown().await;
    tokio::time::sleep(AFTERMATH).await;
}
