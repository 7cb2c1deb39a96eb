//! Names of the keys in Redis, and their slots in a Cluster.

/// Start of all keys. The number is the format of the records. Format 2 only adds to format 1, so
/// both share this start, and the keys that it adds end with `.2`.
const PREFIX: &str = "switchboard:messages:1:";

/// Number of slots of a Cluster.
const SLOTS: u16 = 16384;

/// Keys of one stream. They share a hash tag, and so a slot.
pub(super) struct StreamKeys {
    /// Name of the stream without `}`, and never empty, because Redis ignores an empty tag.
    hash_tag: String,
}

impl StreamKeys {
    pub(super) fn of(name: &str) -> Self {
        let hash_tag = if name.is_empty() { String::from("%") } else { name.replace('%', "%25").replace('}', "%7D") };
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

    pub(super) fn idempotency(&self, id: &str) -> String {
        self.named("key:", id)
    }

    fn named(&self, kind: &str, id: &str) -> String {
        [PREFIX, "{", &self.hash_tag, "}:", kind, id].concat()
    }

    /// CRC-16/XMODEM of the hash tag, as the specification of Cluster demands.
    pub(super) fn slot(&self) -> u16 {
        let shift = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
        self.hash_tag.bytes().fold(0, |crc, byte| (0..8).fold(crc ^ (u16::from(byte) << 8), shift)) % SLOTS
    }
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
    fn a_name_with_braces_is_one_whole_hash_tag() {
        assert_eq!(StreamKeys::of("123456789").slot(), 0x31c3);
        assert_eq!(StreamKeys::of("}{a}%7D").head(), "switchboard:messages:1:{%7D{a%7D%257D}:head");
        assert_eq!(StreamKeys::of("").idempotency("}"), "switchboard:messages:1:{%}:key:}");
    }
}
