//! Pages of all messages of a file, for backups. Each page is a read of its own, so writes go on.
//!
//! A stream is read from its newest message back. So the read ends however fast the stream grows,
//! and a restore without room for all messages keeps the newest.

use redb::{Error, ReadableTable};
use switchboard_wire::store_backup::{Export, ExportCursor, ExportPage, StreamPart};
use switchboard_wire::stored::Entry;

use super::records::{Head, Raw, decode, head_key, message_key};
use crate::generation;

/// Weight at which a page is full. Only a single message makes a page heavier.
pub(super) const PAGE_WEIGHT: usize = 1 << 20;

/// Weight of a stream or a message without any bytes. A restore commits one page at a time, so this
/// limits the time for which it holds up pushes.
pub(super) const ITEM_WEIGHT: usize = 1000;

/// Reads the next page.
pub(super) fn page(
    table: &impl ReadableTable<Raw, Raw>,
    export: &Export,
) -> Result<ExportPage, Error> {
    let prefix = generation::prefix(export.generation);
    // A key begins with a hexadecimal digit, and the prefix of a later generation with `g`.
    let first = head_key(&format!("{prefix}{}", export.from.key));
    let end = head_key(&format!("{prefix}g"));

    let mut page = ExportPage::default();
    let mut weight = 0;
    for found in table.range(&*first..&*end)? {
        let (name, head) = found?;
        let key = String::from_utf8_lossy(&name.value()[1 + prefix.len()..]);
        let offset = if *key == *export.from.key {
            export.from.offset
        } else {
            u64::MAX
        };
        if weight >= PAGE_WEIGHT {
            page.next = Some(ExportCursor {
                key: key.into(),
                offset,
            });
            break;
        }

        let head: Head = decode(head.value())?;
        let mut entries = Vec::new();
        weight += ITEM_WEIGHT + key.len();

        let oldest = message_key(head.number, 0);
        let newest = message_key(head.number, offset);
        for found in table.range(&*oldest..=&*newest)?.rev() {
            let entry: Entry = decode(found?.1.value())?;
            weight += ITEM_WEIGHT + entry.body.len();
            let is_first = entries.is_empty() && page.parts.is_empty();
            if weight > PAGE_WEIGHT && !is_first {
                page.next = Some(ExportCursor {
                    key: (*key).into(),
                    offset: entry.link.position.offset,
                });
                break;
            }
            entries.push(entry);
        }

        if !entries.is_empty() {
            page.parts.push((
                key.into(),
                StreamPart {
                    head: head.position,
                    entries,
                },
            ));
        }
        if page.next.is_some() {
            break;
        }
    }
    Ok(page)
}

/// Latest generation of the store that has streams in the file. Earlier ones were given up.
pub(super) fn latest_generation(table: &impl ReadableTable<Raw, Raw>) -> Result<u32, Error> {
    let mut latest = 0;
    let mut from = head_key("g");
    let end = head_key("h");

    while let Some((name, _)) = table.range(&*from..&*end)?.next().transpose()? {
        let name = String::from_utf8_lossy(&name.value()[2..]).into_owned();
        let generation = name
            .split_once('/')
            .and_then(|(digits, _)| digits.parse::<u32>().ok());
        let generation =
            generation.ok_or_else(|| Error::Corrupted(format!("a stream has the key g{name}")))?;

        latest = latest.max(generation);
        // Skip the other streams of this generation.
        from = head_key(&format!("{}g", generation::prefix(generation)));
    }
    Ok(latest)
}
