//! Fuzzed pages of a copy, and valid snapshot blocks around fuzzed records.

use super::connection_map::ConnectionMap;
use super::copy::{ConnectionList, read_topics};
use super::snapshot::{FORMAT, MAGIC};
use super::topic_map::TopicMap;

/// Size of a block, in bytes: small, so that there are several.
const BLOCK_BYTES: usize = 512;

/// Checks that any readable page leaves a copy consistent, also if it comes twice.
pub fn pages(page: &[u8]) {
    let mut connections = ConnectionMap::default();
    let mut topics = TopicMap::default();

    for _ in 0..2 {
        if let Ok(list) = ConnectionList::read(page) {
            connections.load(&list, |_| true, |_, _| {});
            assert!(list.0.iter().all(|(id, _)| connections.contains(*id)));
        }
        if let Ok(pairs) = read_topics(page) {
            topics.extend(&pairs);
        }
    }

    assert_eq!(connections.check(), Ok(()));
    assert_eq!(topics.check(), Ok(()));
}

/// Puts records into blocks with matching checksums.
pub fn in_blocks(records: &[u8]) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend(FORMAT.to_le_bytes());
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(&bytes);

    for block in records.chunks(BLOCK_BYTES) {
        let length = u32::try_from(block.len())
            .expect("a block is short")
            .to_le_bytes();
        checksum.update(&length);
        checksum.update(block);

        bytes.extend(length);
        bytes.extend(checksum.clone().finalize().to_le_bytes());
        bytes.extend_from_slice(block);
    }
    bytes
}
