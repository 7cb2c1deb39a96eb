//! Types that this crate gives to `raft-log`.

use std::io;

use super::engine::AfterFlush;
use super::record::{DiskLogId, DiskPayload, DiskVote, Owner};

/// Types of the log, as `raft-log` needs them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RaftLogTypes;

impl raft_log::Types for RaftLogTypes {
    type LogId = DiskLogId;
    type LogPayload = DiskPayload;
    type Vote = DiskVote;
    type Callback = FlushCallback;
    type UserData = Owner;

    fn log_index(log_id: &DiskLogId) -> u64 {
        log_id.index
    }

    fn payload_size(payload: &DiskPayload) -> u64 {
        payload.bytes()
    }
}

/// Callback of a flush, called once when the data is on disk or will never be.
pub(super) struct FlushCallback {
    pub(super) then: Option<AfterFlush>,
    /// End of the log that the flush reaches.
    pub(super) end: u64,
}

impl raft_log::Callback for FlushCallback {
    fn send(mut self, outcome: io::Result<()>) {
        if let Some(then) = self.then.take() {
            then(outcome.map(|()| self.end));
        }
    }
}

impl Drop for FlushCallback {
    fn drop(&mut self) {
        if let Some(then) = self.then.take() {
            then(Err(io::Error::other("the log's flush thread ended")));
        }
    }
}
