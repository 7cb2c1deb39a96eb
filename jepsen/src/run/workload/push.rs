//! Workload `push`: users that connect and leave at all gateways, and services that push to them
//! through any process.

use std::time::Duration;

use tokio::task::JoinSet;

use super::definition::{Course, Workload};
use super::last_look;
use super::pushers::{Pusher, RecentConnections};
use super::users::User;
use super::watch::spawn_watchers;
use crate::check;
use crate::run::context::Context;

/// Each push reaches the right connections once and in order, and only users without connections
/// are offline.
pub(super) const PUSH: Workload = Workload {
    name: "push",
    about: "pushes to users who connect and leave at all gateways, with every kind of acknowledgement",
    proves: &["I8", "I9"],
    plan: |_| {},
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |context| Box::pin(last_look::everywhere(context)),
    },
    checkers: &[check::push::check],
};

/// Number of users with one device.
const SINGLE: u64 = 5;
/// Number of users with two devices.
const DOUBLE: u64 = 3;

const PUSHERS: u64 = 4;

/// Mean delay between two pushes of a service.
const EVERY: Duration = Duration::from_millis(60);

async fn act(context: Context) {
    let mut clients = JoinSet::new();
    spawn(&mut clients, &context);
    spawn_watchers(&mut clients, &context, 2, 0);
    while let Some(ended) = clients.join_next().await {
        ended.expect("no client panics");
    }
}

/// Starts the users and the services that push to them.
pub(super) fn spawn(clients: &mut JoinSet<()>, context: &Context) {
    let recent = RecentConnections::default();
    let devices = (0..SINGLE)
        .map(|user| (user, 0))
        .chain((SINGLE..SINGLE + DOUBLE).flat_map(|user| [(user, 0), (user, 1)]));
    let mut sockets = 0;
    for (user, device) in devices {
        // Each device numbers its sockets in its own range.
        sockets += 1_000_000;
        clients
            .spawn(User::new(context, &format!("p{user}"), device, sockets, &recent).come_and_go());
    }
    for caller in 0..PUSHERS {
        clients.spawn(Pusher::new(context, caller, users(), EVERY, &recent).push());
    }
}

/// Names of all users.
pub(super) fn users() -> Vec<String> {
    (0..SINGLE + DOUBLE)
        .map(|user| format!("p{user}"))
        .collect()
}
