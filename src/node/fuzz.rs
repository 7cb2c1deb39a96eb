//! Fuzz target for log entries, as a node decodes and applies them.

use switchboard_directory::Directory;

use crate::log::replicated::{decode_entry, decode_reply, encode_entry};

/// Applies the entry that `data` encodes, if any. The entry and its reply must survive encoding,
/// and the state must keep its invariants whatever the entry says.
pub fn entries(data: &[u8], mut directory: Directory) {
    let Ok(entry) = decode_entry(data) else {
        return;
    };
    assert_eq!(
        decode_entry(&encode_entry(&entry)).as_ref(),
        Ok(&entry),
        "an entry reads back as itself"
    );

    let applied = directory.apply(directory.revision() + 1, &entry);
    assert_eq!(directory.check_invariants(), Ok(()), "after {entry:?}");

    let reply = postcard::to_allocvec(&applied.outcomes).expect("outcomes have a binary form");
    assert_eq!(
        decode_reply(&reply),
        applied.outcomes,
        "a reply reads back as itself"
    );
}
