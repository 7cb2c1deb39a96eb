//! Workload `rooms`: users enter and leave topics with member rules, while services list and watch
//! the members through any process.

use std::time::Duration;

use fastrand::Rng;
use tokio_util::sync::CancellationToken;

use super::definition::{Course, Workload};
use crate::calls::Targets;
use crate::run::client::pause;
use crate::run::cluster::Plan;
use crate::run::context::Context;
use crate::{check, rooms};

/// Events, lists and sockets agree on the members of each room.
pub(super) const ROOMS: Workload = Workload {
    name: "rooms",
    about: "users enter and leave rooms, while services list and watch the members",
    proves: &["I18"],
    plan,
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        // The last look needs the sockets of `act`.
        settle: |_| Box::pin(async {}),
    },
    checkers: &[check::rooms::check],
};

fn plan(plan: &mut Plan) {
    plan.partial_replicas = true;
    let window_ms = rooms::RESUME_WINDOW.as_millis();
    plan.gateway_flags
        .push(format!("--resume-window={window_ms}ms"));
}

async fn act(context: Context) {
    let nodes = &context.addresses.nodes;
    let gateways = &context.addresses.gateways;
    let targets = Targets {
        gateways: gateways.iter().map(|host| host.clients.clone()).collect(),
        apis: nodes
            .iter()
            .chain(gateways)
            .map(|host| host.api_address().to_owned())
            .collect(),
    };

    let quiet = CancellationToken::new();
    let rng = Rng::with_seed(context.seed);
    let clients = rooms::run(targets, context.recorder.clone(), rng, quiet.clone());
    let stopping = async {
        pause(Duration::MAX, &context.stop).await;
        quiet.cancel();
    };
    tokio::join!(clients, stopping);
}
