//! Workload `watch`: watchers on all processes, while others write. All watchers must see the same
//! order of changes, which must lead to the state that every process lists.

use std::time::Duration;

use tokio::task::JoinSet;

use super::definition::{Course, Workload};
use super::last_look;
use super::watchers::{NewestRevision, WatchScope, Watcher};
use super::writers::{Writer, WriterSettings};
use crate::check;
use crate::run::context::Context;

/// Watches are ordered, complete and resumable, and all states follow from them.
pub(super) const WATCH: Workload = Workload {
    name: "watch",
    about: "watches changes at any process, with filters, and resumes elsewhere, while others write",
    proves: &["I6", "I12"],
    plan: |_| {},
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |context| Box::pin(last_look::everywhere(context)),
    },
    checkers: &[check::watch::check, check::agreement::hashes],
};

const WRITERS: usize = 4;
const ANCHORS: usize = 2;
const WATCHERS: usize = 6;

/// A large number of users, so that users come online and go offline often, and some have several
/// connections.
const STYLE: WriterSettings = WriterSettings {
    users: 120,
    topics: 6,
    every: Duration::from_millis(60),
};

async fn act(context: Context) {
    let mut clients = JoinSet::new();
    for nth in 1..=WRITERS {
        clients.spawn(Writer::new(&context, &format!("writer-{nth}"), STYLE).write());
    }
    clients.spawn(Writer::new(&context, "crowd", STYLE).crowd());
    spawn_watchers(&mut clients, &context, ANCHORS, WATCHERS);
    clients.spawn(last_look::compare_hashes(context));
    while let Some(ended) = clients.join_next().await {
        ended.expect("no client panics");
    }
}

/// Starts `all` watchers of all changes, and `anything` watchers with random requests.
pub(super) fn spawn_watchers(
    clients: &mut JoinSet<()>,
    context: &Context,
    all: usize,
    anything: usize,
) {
    let newest = NewestRevision::default();
    for (count, taste, name) in [
        (all, WatchScope::All, "anchor"),
        (anything, WatchScope::Anything, "watcher"),
    ] {
        for nth in 1..=count {
            clients.spawn(Watcher::new(context, &format!("{name}-{nth}"), taste, &newest).watch());
        }
    }
}
