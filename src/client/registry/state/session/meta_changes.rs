//! Changes of metadata on their way to the directory, each with a caller that waits.

use std::collections::VecDeque;

use serde_json::value::RawValue;
use switchboard_wire::session_stream::{Failure, Operation, OperationResult};
use tokio::sync::oneshot;

use crate::registry::state::Serial;

/// Most changes that wait for a batch.
const UNSENT_MAX: usize = 65_536;

/// Size at which a request takes no more changes.
const BATCH_BYTES_MAX: usize = 128 << 10;

/// Size of a change without its metadata.
const CHANGE_BYTES: usize = 256;

/// New version of the metadata. The channel closes if the name or the session ends first.
pub(crate) type MetaResponse = oneshot::Receiver<Result<u32, Failure>>;

type Caller = oneshot::Sender<Result<u32, Failure>>;

#[derive(Debug)]
struct MetaChange {
    serial: Serial,
    meta: Box<RawValue>,
    if_version: Option<u32>,
    caller: Caller,
}

#[derive(Debug, Default)]
pub(crate) struct MetaChanges {
    unsent: VecDeque<MetaChange>,
    /// Callers of the changes in the latest batch, in its order.
    sent: VecDeque<Caller>,
}

impl MetaChanges {
    pub(super) fn unsent_count(&self) -> usize {
        self.unsent.len()
    }

    /// Queues a change, unless the queue is full.
    pub(crate) fn add(
        &mut self,
        serial: Serial,
        meta: Box<RawValue>,
        if_version: Option<u32>,
    ) -> Option<MetaResponse> {
        // Callers give up in the order of their arrival, so an outage leaves nothing behind.
        while self.unsent.front().is_some_and(|c| c.caller.is_closed()) {
            self.unsent.pop_front();
        }
        if self.unsent.len() >= UNSENT_MAX {
            return None;
        }

        let (caller, response) = oneshot::channel();
        self.unsent.push_back(MetaChange {
            serial,
            meta,
            if_version,
            caller,
        });
        Some(response)
    }

    /// Takes the operations for a batch, except those whose callers have given up.
    pub(super) fn take(&mut self) -> Vec<Operation> {
        let mut operations = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES_MAX
            && let Some(change) = self.unsent.pop_front()
        {
            if change.caller.is_closed() {
                continue;
            }

            bytes += CHANGE_BYTES + change.meta.get().len();
            self.sent.push_back(change.caller);
            operations.push(Operation::Meta {
                serial: change.serial,
                meta: change.meta,
                if_version: change.if_version,
            });
        }
        operations
    }

    /// Passes on the result of the next change in the latest batch.
    pub(super) fn settle(&mut self, result: OperationResult) {
        let version = match result.error {
            Some(failure) => Err(failure),
            None => Ok(result.meta_version.unwrap_or_default()),
        };
        if let Some(caller) = self.sent.pop_front() {
            // The caller may have given up.
            let _ = caller.send(version);
        }
    }
}
