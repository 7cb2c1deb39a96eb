//! Ends of a membership: the member was removed, or another process has its identity.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tracing::warn;

use super::bootstrap::Bootstrap;
use crate::apply::Progress;
use crate::data_dir::removal_mark;
use crate::entry::MemberRecord;
use crate::net::frame::{JoinAnswer, JoinMessage};
use crate::net::link::{Destination, LinkPool};
use crate::net::local_member::LocalMember;
use crate::status::Standing;

/// Interval at which a member that is known at other addresses looks for another process there.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Waits until this member learns that it was removed: it has applied the entry that removes it, or
/// another member refuses it for that reason. Afterwards it never stands for election again, and
/// never starts again with this directory.
pub(crate) async fn notice_removal(
    local: &LocalMember,
    progress: &Progress,
    bootstrap: &Bootstrap,
    dir: &Path,
) {
    let mut refused = local.removed.subscribe();
    let mut applied = progress.membership();
    tokio::select! {
        _ = refused.wait_for(|removed| *removed) => {}
        _ = applied.wait_for(|membership| membership.was_removed(local.id)) => {}
    }

    local.removed.send_replace(true);
    if let Err(e) = removal_mark::write(dir) {
        warn!(error = %e, dir = %dir.display(), "can't mark the data directory of a removed node");
    }
    bootstrap.set_standing(Standing::Removed);
}

/// Record of this member, if the group knows it at another peer address than its settings say.
fn record_elsewhere(progress: &Progress, local: &LocalMember) -> Option<MemberRecord> {
    let membership = progress.membership();
    let membership = membership.borrow();
    let record = membership.members.get(&local.id)?;
    (record.nonce == local.nonce && record.addresses.peer != local.advertise.peer)
        .then(|| record.clone())
}

/// Address at which another process answers with this member's identity. Such a process can be
/// found only if the group knows the member at another peer address than its own: of two processes
/// at one address only one can be asked.
pub(crate) async fn find_twin(
    progress: &Progress,
    local: &Arc<LocalMember>,
    links: &LinkPool,
) -> Option<String> {
    let record = record_elsewhere(progress, local)?;
    let to = Destination::node(local.id, &record.addresses.peer);
    match links
        .call(local, &to, JoinMessage, local.limits.connect_within)
        .await
    {
        Ok(JoinAnswer::Stored { nonce, process, .. })
            if nonce == local.nonce && process != local.process =>
        {
            Some(record.addresses.peer)
        }
        _ => None,
    }
}

/// Warns if the group knows this member at another peer address, unless the member `can_move`.
/// Returns that address when another process answers there.
pub(crate) async fn notice_twin(
    progress: &Progress,
    local: &Arc<LocalMember>,
    links: &LinkPool,
    can_move: bool,
) -> String {
    let mut warns = !can_move;
    loop {
        if let Some(record) = record_elsewhere(progress, local) {
            if warns {
                warns = false;
                warn!(
                    id = local.id,
                    known = %record.addresses,
                    given = %local.advertise,
                    "the group knows this node at other addresses than it was started with, and others connect to those. \
                     Start it with the known ones, or with --nodes if it has moved"
                );
            }
            if let Some(address) = find_twin(progress, local, links).await {
                return address;
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
