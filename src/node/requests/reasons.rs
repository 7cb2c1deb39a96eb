//! Reasons that servers and custom gateways leave out. The leader supplies them before it proposes,
//! so that their events equal those of our own gateways.

use switchboard_directory::limits::CODE_SUPERSEDED;
use switchboard_directory::{Batch, ConnectionId, Directory, Epoch, Op, Reason};

/// Replaces the default reason of connections that end after a release request or in a drain.
pub(super) fn complete_batch(directory: &Directory, batch: &mut Batch) {
    let epoch = batch.epoch;
    for op in &mut batch.ops {
        if let Op::Unregister { serial, reason } = op
            && *reason == Reason::Closed
        {
            let id = ConnectionId {
                epoch,
                serial: *serial,
            };
            *reason = match directory.release_of(id) {
                Some(release) if release.code == CODE_SUPERSEDED => Reason::Superseded,
                Some(_) => Reason::Kicked,
                None => in_session(directory, epoch, Reason::Closed),
            };
        }
    }
}

/// Replaces the default reason of an end in a drained session.
pub(super) fn in_session(directory: &Directory, epoch: Epoch, reason: Reason) -> Reason {
    if reason == Reason::Closed && directory.is_drained(epoch) {
        Reason::Drained
    } else {
        reason
    }
}
