//! Workload `upgrade`: writers, watchers, users and pushes, while processes are replaced by another
//! version.

use std::time::Duration;

use tokio::task::JoinSet;

use super::definition::{Course, Workload};
use super::watch::spawn_watchers;
use super::writers::{Writer, WriterSettings};
use super::{last_look, push};
use crate::check;
use crate::run::context::Context;

/// Nothing is lost, no online user is called offline, and all states are equal.
pub(super) const UPGRADE: Workload = Workload {
    name: "upgrade",
    about: "writes, watches and pushes, while another version replaces processes",
    proves: &["I11", "I6", "I8", "I9", "I12"],
    plan: |_| {},
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |context| Box::pin(last_look::everywhere(context)),
    },
    checkers: &[
        check::push::check,
        check::watch::check,
        check::agreement::hashes,
    ],
};

const WRITERS: usize = 2;

const STYLE: WriterSettings = WriterSettings {
    users: 60,
    topics: 6,
    every: Duration::from_millis(100),
};

/// Runs the writers, the watchers, the users and their services.
pub(super) async fn act(context: Context) {
    let mut clients = JoinSet::new();
    for nth in 1..=WRITERS {
        clients.spawn(Writer::new(&context, &format!("writer-{nth}"), STYLE).write());
    }
    push::spawn(&mut clients, &context);
    spawn_watchers(&mut clients, &context, 2, 2);
    clients.spawn(last_look::compare_hashes(context));
    while let Some(ended) = clients.join_next().await {
        ended.expect("no client panics");
    }
}
