//! Keys of streams in each generation of the store.

use switchboard_directory::{Stream, StreamKind, StreamName};

/// Gives a stream its name in a generation. A store that is chosen again has missed messages, so
/// its earlier streams must not go on.
pub(crate) fn rename(stream: &mut Stream, generation: u32) {
    if generation > 0 {
        stream.key = (prefix(generation) + &stream.key).into();
    }
}

/// Start of the keys of a generation.
pub(crate) fn prefix(generation: u32) -> String {
    if generation > 0 {
        format!("g{generation}/")
    } else {
        String::new()
    }
}

/// Generation of a key in a store, and the key without it.
pub fn split_generation(key: &str) -> (u32, &str) {
    let parts = key.strip_prefix('g').and_then(|rest| rest.split_once('/'));
    parts
        .and_then(|(number, rest)| Some((number.parse().ok()?, rest)))
        .unwrap_or((0, key))
}

/// Whether a key in a store is that of an inbox.
pub(crate) fn is_inbox(key: &str) -> bool {
    StreamName::parse(split_generation(key).1).is_some_and(|name| name.kind == StreamKind::Inbox)
}
