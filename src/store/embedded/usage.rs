//! Use of the embedded store's room, and whether the store counts as full.

use switchboard_wire::store_link::{StoreOperation, StoreOutcome};
use switchboard_wire::stored::{StoreError, Usage};

use super::ledger::Ledger;
use super::records::FileState;
use super::room::Room;
use super::streams::ENTRY_OVERHEAD;

/// Size of the message that must fit into a store that has refused none.
const SMALL_MESSAGE_BYTES: u64 = 1 << 10;

/// Largest message that was refused since it last fitted. A store that takes only smaller ones is
/// full, too, and stays so while nobody pushes.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    bytes: u64,
}

impl Refusals {
    /// Notes the refused messages of a request.
    pub(super) fn note(&mut self, operation: &StoreOperation, outcome: &StoreOutcome) {
        let (StoreOperation::Append(appends), StoreOutcome::Appended(results)) =
            (operation, outcome)
        else {
            return;
        };

        for (append, result) in appends.iter().zip(results) {
            if matches!(result, Err(StoreError::Full(_))) {
                self.bytes = self.bytes.max((append.body.len() + ENTRY_OVERHEAD) as u64);
            }
        }
    }

    pub(super) fn usage(&mut self, state: &FileState, ledger: &Ledger, room: &Room) -> Usage {
        // A message that exceeds the whole store must not make an empty store full.
        let wanted = self.bytes.min(room.size_max / 2).max(SMALL_MESSAGE_BYTES);
        let refusal = room
            .for_message(state, wanted)
            .err()
            .filter(|_| !room.has_idle_room(state, ledger, wanted));
        let refusal = refusal.map(|error| error.to_string());
        let full_apps = room.apps_without_room(state, ledger, wanted);

        if refusal.is_none() && full_apps.is_empty() {
            self.bytes = 0;
        }

        Usage {
            bytes: state.bytes,
            bytes_max: Some(room.size_max),
            refusal,
            full_apps,
        }
    }
}
