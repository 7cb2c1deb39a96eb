//! Names of the keys in Redis, and their slots in a Cluster.

use std::sync::LazyLock;

/// Start of all keys. The number is the format of the records. Later formats only add to format 1,
/// so all share this start, and the keys that they add have `.2` or `.3`.
const PREFIX: &str = "switchboard:messages:1:";

/// Number of slots of a Cluster.
pub(super) const SLOTS: u16 = 16384;

const TAG_OF_SLOT_0: u32 = 3560;

/// For each slot, the lowest number whose digits are a hash tag of that slot.
static SLOT_TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let mut tags = vec![None; SLOTS.into()];
    let mut missing = SLOTS;
    for number in 0_u32.. {
        let tag = &mut tags[usize::from(slot_of(&number.to_string()))];
        if tag.is_none() {
            *tag = Some(number);
            missing -= 1;
        }
        if missing == 0 {
            break;
        }
    }
    tags.into_iter().flatten().collect()
});

/// Part of a stream that a key holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyKind {
    Head,
    List,
    Pages,
    Inbox,
    Idempotency,
}

/// Keys of one stream. They share a hash tag, and so a slot.
pub(super) struct StreamKeys {
    /// Name of the stream without `}`, and never empty, because Redis ignores an empty tag.
    hash_tag: String,
}

impl StreamKeys {
    pub(super) fn of(name: &str) -> Self {
        let hash_tag = if name.is_empty() {
            String::from("%")
        } else {
            escaped(name)
        };
        Self { hash_tag }
    }

    pub(super) fn head(&self) -> String {
        self.named("head", "")
    }

    pub(super) fn list(&self) -> String {
        self.named("list", "")
    }

    /// Pages of the index of idempotency keys.
    pub(super) fn pages(&self) -> String {
        self.named("keys.2", "")
    }

    /// Confirmations of an inbox.
    pub(super) fn inbox(&self) -> String {
        self.named("inbox.3", "")
    }

    pub(super) fn idempotency(&self, id: &str) -> String {
        self.named("key:", id)
    }

    fn named(&self, kind: &str, id: &str) -> String {
        [PREFIX, "{", &self.hash_tag, "}:", kind, id].concat()
    }

    pub(super) fn slot(&self) -> u16 {
        slot_of(&self.hash_tag)
    }
}

/// Slot of a hash tag, or of a key without one: its CRC-16/XMODEM, as Cluster specifies.
pub(super) fn slot_of(text: &str) -> u16 {
    let mut crc: u16 = 0;
    for byte in text.bytes() {
        crc ^= u16::from(byte) << 8;
        for _ in 0..8 {
            crc = if crc & 0x8000 == 0 {
                crc << 1
            } else {
                (crc << 1) ^ 0x1021
            };
        }
    }
    crc % SLOTS
}

fn escaped(name: &str) -> String {
    name.replace('%', "%25").replace('}', "%7D")
}

/// Pattern of `SCAN` for all keys of the streams whose names have this start.
pub(super) fn pattern(start: &str) -> String {
    let literal: String = escaped(start).chars().flat_map(|c| ['\\', c]).collect();
    [PREFIX, "{", &literal, "*"].concat()
}

/// Name of the stream that a key belongs to, and the kind of the key.
pub(super) fn parse(key: &str) -> Option<(String, KeyKind)> {
    let (hash_tag, rest) = key
        .strip_prefix(PREFIX)?
        .strip_prefix('{')?
        .split_once("}:")?;
    let kind = match rest {
        "head" => KeyKind::Head,
        "list" => KeyKind::List,
        "keys.2" => KeyKind::Pages,
        "inbox.3" => KeyKind::Inbox,
        _ if rest.starts_with("key:") => KeyKind::Idempotency,
        _ => return None,
    };
    Some((hash_tag.replace("%7D", "}").replace("%25", "%"), kind))
}

/// Set with the timers of a cluster's inboxes in one slot. A single server uses only slot 0.
pub(super) fn timers(cluster: u64, slot: u16) -> String {
    // Spares a single server the search for all tags.
    let tag = match slot {
        0 => TAG_OF_SLOT_0,
        _ => SLOT_TAGS[usize::from(slot)],
    };
    format!("{PREFIX}timers.3:{cluster:016x}:{{{tag}}}")
}

/// Key with the apps of each cluster that uses the server.
pub(super) fn cluster_apps() -> String {
    [PREFIX, "apps.2"].concat()
}

/// Key with the sizes of the largest apps of each cluster.
pub(super) fn app_sizes() -> String {
    [PREFIX, "sizes.2"].concat()
}

/// Key whose value is a part of the era of all streams. A Cluster has none.
pub(super) fn era_mark() -> String {
    [PREFIX, "era"].concat()
}

/// Key with the start of the era and its latest append. A Cluster has none.
pub(super) fn era_state() -> String {
    [PREFIX, "state.2"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_has_a_set_of_timers() {
        assert_eq!(SLOT_TAGS[0], TAG_OF_SLOT_0);
        assert!((0..SLOTS).eq(SLOT_TAGS.iter().map(|tag| slot_of(&tag.to_string()))));
        assert_eq!(
            timers(10, 0),
            "switchboard:messages:1:timers.3:000000000000000a:{3560}"
        );
    }

    #[test]
    fn a_name_with_braces_is_one_whole_hash_tag() {
        assert_eq!(StreamKeys::of("123456789").slot(), 0x31c3);
        assert_eq!(
            StreamKeys::of("}{a}%7D").head(),
            "switchboard:messages:1:{%7D{a%7D%257D}:head"
        );
        assert_eq!(
            StreamKeys::of("").idempotency("}"),
            "switchboard:messages:1:{%}:key:}"
        );
        let name = "}:{a}%7D%25";
        assert_eq!(
            parse(&StreamKeys::of(name).idempotency("}:head")),
            Some((name.to_owned(), KeyKind::Idempotency))
        );
    }
}
