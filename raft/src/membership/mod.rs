//! Members of the group: founding, discovery, changes and removal, and old copies of their data.

mod admission;
pub(super) mod bootstrap;
pub(super) mod changes;
pub(super) mod clearance;
pub(super) mod discovery;
mod disk_shortage;
pub(super) mod error;
pub(super) mod old_copy;
mod probe;
pub(super) mod removal;
pub(super) mod roll_call;
mod transfer;

use std::sync::Arc;

use tokio::sync::watch;

use crate::settings::Settings;
use crate::tasks::Tasks;
use bootstrap::Bootstrap;
use changes::Members;
use clearance::Clearance;
use discovery::Discovery;
use old_copy::OldCopyDetector;

/// Reason why the process of a member must end.
#[derive(Clone)]
pub(crate) enum Ending {
    /// Another process has the same identity, at this address.
    Twin(String),
    /// The member was removed before it started, and its next start makes a new node.
    RemovedWhileAway,
    /// The member took part on an old copy of its data directory. The text says what to do.
    OldCopy(String),
}

/// Starts the tasks that look after this member's place in the group, from its founding on.
pub(crate) fn start(
    members: &Arc<Members>,
    bootstrap: &Arc<Bootstrap>,
    discovery: &Arc<Discovery>,
    clearance: &Arc<Clearance>,
    detector: &Arc<OldCopyDetector>,
    settings: &Settings,
    tasks: &Tasks,
) -> watch::Receiver<Option<Ending>> {
    let (founding, founder) = (bootstrap.clone(), members.clone());
    tasks.spawn(async move { founding.found(&founder.raft, &founder.links).await });
    let (clearance, detector) = (clearance.clone(), detector.clone());
    tasks.spawn(async move { clearance.run().await });
    let leader = members.clone();
    tasks.spawn(async move { leader.complete_interrupted_changes().await });
    let (member, election_max) = (members.clone(), settings.election.1);
    tasks.spawn(async move { disk_shortage::watch(&member, election_max).await });
    let (removed, standing, data_dir) = (
        members.clone(),
        bootstrap.clone(),
        settings.data_dir.clone(),
    );
    tasks.spawn(async move {
        removal::notice_removal(&removed.local, &removed.progress, &standing, &data_dir).await;
    });
    let (to_ending, ending) = watch::channel(None);
    let (member, discovery, bootstrap) = (members.clone(), discovery.clone(), bootstrap.clone());
    let can_move = !settings.nodes.is_empty();
    tasks.spawn(async move {
        let Members { local, links, progress, .. } = &*member;
        let ending = tokio::select! {
            address = removal::notice_twin(progress, local, links, can_move) => Ending::Twin(address),
            why = detector.run() => Ending::OldCopy(why),
            Some(ending) = discovery.run(&bootstrap) => ending,
        };
        to_ending.send_replace(Some(ending));
    });
    ending
}
