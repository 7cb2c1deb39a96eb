//! Fuzz target for damaged snapshot files.

use std::io::{Read, Write};

use arbitrary::{Arbitrary, Unstructured};

use super::{BlockReader, BlockWriter, Head};
use crate::damage::Damage;
use crate::entry::{SnapshotMeta, StoredMembership, log_id};
use crate::member_history::MemberHistory;

#[derive(Debug, Arbitrary)]
struct DamagedSnapshot {
    cluster: String,
    blocks: Vec<Vec<u8>>,
    change: Change,
    damage: Damage,
}

/// Change of whole blocks.
#[derive(Debug, Arbitrary)]
enum Change {
    Nothing,
    /// A block is missing.
    Drop(u8),
    /// A block is there twice.
    Repeat(u8),
    /// A block and the next one have changed places.
    Swap(u8),
}

/// Checks that an undamaged file reads back as it was written, and that a damaged one is refused or
/// still gives the same state.
pub(crate) fn files(data: &[u8]) {
    // Arbitrary bytes must neither cause a panic nor take more memory than there are bytes.
    drop(read(data));

    let Ok(DamagedSnapshot {
        cluster,
        blocks,
        change,
        damage,
    }) = DamagedSnapshot::arbitrary_take_rest(Unstructured::new(data))
    else {
        return;
    };

    let head = head(cluster);
    let Ok(mut writer) = BlockWriter::new(Vec::new(), &head) else {
        return;
    };
    let mut pieces = Vec::new();
    for block in blocks.iter().filter(|block| !block.is_empty()) {
        writer.write_all(block).expect("memory takes all bytes");
        let from = writer.to.len();
        writer.write_block().expect("memory takes all bytes");
        pieces.push(from..writer.to.len());
    }

    let written = writer.finish().expect("memory takes all bytes");
    let state = blocks.concat();
    assert_eq!(
        read(&written).expect("what was written is read"),
        (head.clone(), state.clone())
    );

    let mut damaged = changed(&written, &pieces, &change);
    damage.apply(&mut damaged);
    if let Ok(found) = read(&damaged) {
        assert_eq!(
            found,
            (head, state),
            "damage was passed over: {change:?}, {damage:?}"
        );
    }
}

fn changed(written: &[u8], pieces: &[std::ops::Range<usize>], change: &Change) -> Vec<u8> {
    let mut order: Vec<_> = (0..pieces.len()).collect();
    let place = |nth: u8| usize::from(nth) % pieces.len().max(1);
    match *change {
        _ if pieces.is_empty() => {}
        Change::Nothing => {}
        Change::Drop(nth) => {
            order.remove(place(nth));
        }
        Change::Repeat(nth) => order.insert(place(nth), place(nth)),
        Change::Swap(nth) => order.swap(place(nth), (place(nth) + 1) % pieces.len()),
    }

    let (Some(first), Some(last)) = (pieces.first(), pieces.last()) else {
        return written.to_vec();
    };
    let mut bytes = written[..first.start].to_vec();
    for nth in order {
        bytes.extend_from_slice(&written[pieces[nth].clone()]);
    }
    bytes.extend_from_slice(&written[last.end..]);
    bytes
}

fn head(cluster: String) -> Head {
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(3, 400)),
        last_membership: StoredMembership::default(),
    };
    Head {
        cluster,
        meta,
        history: MemberHistory::default(),
    }
}

/// Reads a file to its end, as a load does.
fn read(bytes: &[u8]) -> std::io::Result<(Head, Vec<u8>)> {
    let (reader, head) = BlockReader::new(bytes)?;
    let mut reader = reader.without_hash();
    let mut state = Vec::new();
    reader.read_to_end(&mut state)?;
    reader.finish()?;
    Ok((head, state))
}
