//! Writes of one transaction, as they travel in the log.
//!
//! ```text
//! { kind u8  key length u32  value length u32  key  value }...
//! ```
//! Numbers are little-endian. The log has checksums of its own.

use bytes::{Buf, BufMut};
use redb::Error;

const PUT: u8 = 1;
const REMOVE: u8 = 2;
const REMOVE_MESSAGES: u8 = 3;
const COUNTERS: u8 = 4;
const PADDING: u8 = 5;

/// Change of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Write<'a> {
    Put {
        key: &'a [u8],
        value: &'a [u8],
    },
    Remove {
        key: &'a [u8],
    },
    /// Removal of the message with this key, and of all older ones of its stream.
    RemoveMessages {
        key: &'a [u8],
    },
    /// Lower bounds of these fields of the file's state.
    Counters {
        era: u64,
        streams: u64,
    },
    /// Zeros that only fill the log.
    Padding {
        bytes: usize,
    },
}

impl<'a> Write<'a> {
    pub(super) fn append_to(self, writes: &mut Vec<u8>) {
        let mut append = |kind, key: &[u8], value: &[u8]| {
            writes.put_u8(kind);
            writes.put_u32_le(key.len() as u32);
            writes.put_u32_le(value.len() as u32);
            writes.put_slice(key);
            writes.put_slice(value);
        };

        match self {
            Self::Put { key, value } => append(PUT, key, value),
            Self::Remove { key } => append(REMOVE, key, &[]),
            Self::RemoveMessages { key } => append(REMOVE_MESSAGES, key, &[]),
            Self::Counters { era, streams } => {
                append(COUNTERS, &era.to_le_bytes(), &streams.to_le_bytes())
            }
            Self::Padding { bytes } => append(PADDING, &[], &vec![0; bytes]),
        }
    }

    /// Takes the first write off these bytes.
    fn take(writes: &mut &'a [u8]) -> Option<Self> {
        let kind = writes.try_get_u8().ok()?;
        let key_length = writes.try_get_u32_le().ok()? as usize;
        let value_length = writes.try_get_u32_le().ok()? as usize;
        let key = writes.split_off(..key_length)?;
        let value = writes.split_off(..value_length)?;

        Some(match kind {
            PUT => Self::Put { key, value },
            REMOVE => Self::Remove { key },
            REMOVE_MESSAGES => Self::RemoveMessages { key },
            COUNTERS => Self::Counters {
                era: u64::from_le_bytes(key.try_into().ok()?),
                streams: u64::from_le_bytes(value.try_into().ok()?),
            },
            PADDING => Self::Padding { bytes: value.len() },
            _ => return None,
        })
    }

    /// Decodes all writes of an entry.
    pub(super) fn all_in(mut writes: &'a [u8]) -> Result<Vec<Self>, Error> {
        let unreadable = || Error::Corrupted(String::from("a write in the log is unreadable"));

        let mut all = Vec::new();
        while !writes.is_empty() {
            all.push(Self::take(&mut writes).ok_or_else(unreadable)?);
        }
        Ok(all)
    }
}
