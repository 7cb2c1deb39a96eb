//! Changes of records, with their effect on the ledger and their form in the log.

use redb::{Error, ReadableTable, Table};

use super::ledger::Ledger;
use super::records::{FileState, Raw, first_message_key};
use super::writes::Write;

/// Bytes that a record takes beside its key and value.
pub(super) const RECORD_OVERHEAD: u64 = 16;

/// Size of a page of the database.
const PAGE_BYTES: usize = 4 << 10;

/// Table of a write transaction, which keeps [`FileState::bytes`] and the [`Ledger`] up to date.
pub(super) struct Records<'a> {
    pub(super) table: Table<'a, Raw, Raw>,
    pub(super) state: &'a mut FileState,
    pub(super) ledger: &'a mut Ledger,
    /// Size of the values since the last sync that fill pages of their own.
    pub(super) large_bytes: &'a mut usize,
    /// Writes so far, if other nodes have to repeat them.
    pub(super) writes: Option<&'a mut Vec<u8>>,
}

impl Records<'_> {
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.note(Write::Put { key, value });
        if value.len() > PAGE_BYTES {
            *self.large_bytes += value.len();
        }

        let former = self.table.insert(key, value)?;
        let former = former.as_ref().map(|former| former.value());
        self.ledger.replace(key, former, Some(value))?;

        let freed = former.map_or(0, |former| size(key, former));
        self.state.bytes = (self.state.bytes + size(key, value)).saturating_sub(freed);
        Ok(())
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Result<(), Error> {
        if self.remove_here(key)? {
            self.note(Write::Remove { key });
        }
        Ok(())
    }

    /// Removes a record without a write for other nodes. Returns whether the record existed.
    pub(super) fn remove_here(&mut self, key: &[u8]) -> Result<bool, Error> {
        let Some(former) = self.table.remove(key)? else {
            return Ok(false);
        };

        self.ledger.replace(key, Some(former.value()), None)?;
        self.state.bytes = self.state.bytes.saturating_sub(size(key, former.value()));
        Ok(true)
    }

    /// Adds a write for other nodes.
    pub(super) fn note(&mut self, write: Write<'_>) {
        if let Some(writes) = &mut self.writes {
            write.append_to(writes);
        }
    }

    /// Repeats the writes of another file.
    pub(super) fn repeat(&mut self, writes: &[u8]) -> Result<(), Error> {
        for write in Write::all_in(writes)? {
            match write {
                Write::Put { key, value } => self.put(key, value)?,
                Write::Remove { key } => self.remove(key)?,
                Write::RemoveMessages { key } => self.remove_messages(key)?,
                Write::Counters { era, streams } => {
                    self.state.era = self.state.era.max(era);
                    self.state.streams = self.state.streams.max(streams);
                }
                Write::Padding { .. } => {}
            }
        }
        Ok(())
    }

    fn remove_messages(&mut self, last: &[u8]) -> Result<(), Error> {
        let first = first_message_key(last);
        loop {
            let oldest = self.table.range(first..=last)?.next().transpose()?;
            let Some(key) = oldest.map(|(key, _)| key.value().to_vec()) else {
                return Ok(());
            };

            self.remove(&key)?;
            if key == last {
                return Ok(());
            }
        }
    }
}

fn size(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64 + RECORD_OVERHEAD
}
