//! Writes of records, with their effect on the ledger and on a running copy.

use redb::Table;

use super::copy::OutgoingCopy;
use super::ledger::Ledger;
use super::records::{FileState, Raw};

/// Bytes that a record takes beside its key and value.
const RECORD_OVERHEAD: u64 = 16;

/// Table of a write transaction, which keeps [`FileState::bytes`] and the [`Ledger`] up to date.
pub(super) struct Records<'a> {
    pub(super) table: Table<'a, Raw, Raw>,
    pub(super) state: &'a mut FileState,
    pub(super) ledger: &'a mut Ledger,
    /// Running copy, which has to learn of every change.
    pub(super) copy: Option<&'a mut OutgoingCopy>,
}

impl Records<'_> {
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), redb::Error> {
        if let Some(copy) = &mut self.copy {
            copy.note(key);
        }

        let former = self.table.insert(key, value)?;
        let former = former.as_ref().map(|former| former.value());
        self.ledger.replace(key, former, Some(value))?;

        let freed = former.map_or(0, |former| size(key, former));
        self.state.bytes = (self.state.bytes + size(key, value)).saturating_sub(freed);
        Ok(())
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Result<(), redb::Error> {
        if let Some(copy) = &mut self.copy {
            copy.note(key);
        }

        let former = self.table.remove(key)?;
        let former = former.as_ref().map(|former| former.value());
        self.ledger.replace(key, former, None)?;

        let freed = former.map_or(0, |former| size(key, former));
        self.state.bytes = self.state.bytes.saturating_sub(freed);
        Ok(())
    }
}

fn size(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64 + RECORD_OVERHEAD
}
