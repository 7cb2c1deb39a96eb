//! Merge of saved messages into their streams.
//!
//! A message keeps its link, and no head is ever set to a saved position. So readers get the
//! messages in order, and a gap wherever the links do not prove that nothing is missing: above all
//! between the end of a backup and the head of a store that began anew.

use redb::{Error, ReadableTable};
use switchboard_directory::Retention;
use switchboard_wire::store_backup::{Import, ImportCounts};
use switchboard_wire::stored::{Entry, Position, StoreError};

use super::records::{Head, OldestMessage, decode, encode, get, head_key, message_key};
use super::streams::{ENTRY_OVERHEAD, StreamWriter, ms, position_at};

/// Weight of a stream or a message without any bytes.
const ITEM_WEIGHT: usize = 1000;

/// Weight of imports, which is more than their encoded size.
pub(super) fn weight(imports: &[Import]) -> usize {
    let bodies = |import: &Import| {
        import
            .part
            .entries
            .iter()
            .map(|entry| ITEM_WEIGHT + entry.body.len())
            .sum::<usize>()
    };
    imports
        .iter()
        .map(|import| ITEM_WEIGHT + import.stream.key.len() + bodies(import))
        .sum()
}

impl Head {
    /// Whether a message would be the oldest of the stream.
    fn begins_after(&self, entry: &Entry) -> bool {
        self.oldest
            .is_none_or(|oldest| entry.link.position.offset <= oldest.previous.offset)
    }

    /// Whether the limits would remove a message at once.
    fn excludes(&self, entry: &Entry, limits: Retention, now_ms: u64) -> bool {
        let is_full = self.count >= limits.count.into()
            || self.bytes + entry.body.len() as u64 > limits.bytes.into();
        entry.at_ms + ms(limits.age_s) <= now_ms
            || entry.body.len() > limits.bytes as usize
            || (is_full && self.begins_after(entry))
    }
}

impl StreamWriter<'_> {
    pub(super) fn import(&mut self, imports: &[Import]) -> Result<ImportCounts, Error> {
        let mut counts = ImportCounts::default();
        for import in imports {
            self.import_part(import, &mut counts)?;
        }
        Ok(counts)
    }

    fn import_part(
        &mut self,
        Import { stream, part }: &Import,
        counts: &mut ImportCounts,
    ) -> Result<(), Error> {
        let name = head_key(&stream.key);
        let limits = stream.retention;
        let stored = get::<Head>(&self.records.table, &name)?;
        let exists = stored.is_some();
        let mut head = self.accessed(stored, limits);
        if exists {
            self.trim(&mut head, limits, u64::MAX)?;
            self.save(&name, &mut head)?;
        }

        // Older messages share the fate of one that stays out, so that they leave no hole.
        let mut is_excluded = false;
        let mut full = None::<StoreError>;
        for entry in &part.entries {
            if let Some(found) = self.position_of(&head, entry.link.position.offset)? {
                if found == entry.link.position {
                    counts.present += 1;
                } else {
                    counts.conflicting += 1;
                }
                continue;
            }

            is_excluded |= head.excludes(entry, limits, self.now_ms);
            if is_excluded {
                counts.expired += 1;
                continue;
            }

            let size = (entry.body.len() + ENTRY_OVERHEAD) as u64;
            // Unlike a push, a restore evicts nothing.
            full = full.or_else(|| {
                self.room
                    .for_saved_message(self.records.state, self.records.ledger, size)
                    .err()
            });
            if let Some(full) = &full {
                counts.without_room += 1;
                counts.room_error.get_or_insert_with(|| full.to_string());
                continue;
            }

            self.insert(&mut head, entry, part.head)?;
            self.trim(&mut head, limits, u64::MAX)?;
            is_excluded = head.begins_after(entry);
            if is_excluded {
                counts.expired += 1;
            } else {
                counts.restored += 1;
            }

            // The ledger counts a message with its head.
            self.save(&name, &mut head)?;
        }
        Ok(())
    }

    /// Position of the retained message with this offset.
    fn position_of(&self, head: &Head, offset: u64) -> Result<Option<Position>, Error> {
        let found = self.records.table.get(&*message_key(head.number, offset))?;
        found
            .map(|value| decode::<Entry>(value.value()).map(|entry| entry.link.position))
            .transpose()
    }

    fn insert(
        &mut self,
        head: &mut Head,
        entry: &Entry,
        saved_head: Position,
    ) -> Result<(), Error> {
        self.records.put(
            &message_key(head.number, entry.link.position.offset),
            &encode(entry),
        )?;

        if head.begins_after(entry) {
            head.oldest = Some(OldestMessage::of(entry));
        }
        head.count += 1;
        head.bytes += entry.body.len() as u64;
        head.note_added(entry.link.position.offset, &entry.body);

        // New messages have to follow every position that the saved store has given out.
        if head.position != saved_head && head.position.offset <= saved_head.offset {
            head.position = position_at((self.now_ms * 1000).max(saved_head.offset + 1));
        }
        Ok(())
    }
}
