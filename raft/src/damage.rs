//! Damage to files, for fuzz targets.

use arbitrary::Arbitrary;

/// Damage to bytes after they were written.
#[derive(Debug, Arbitrary)]
pub(crate) enum Damage {
    Nothing,
    /// Everything behind this offset is missing.
    Cut(u16),
    /// The byte at this offset has other bits.
    Flip(u16, u8),
    /// Everything behind this offset reads as zeros.
    Zeros(u16),
    /// Bytes read as zeros, from the first number on, and as many as the second.
    Hole(u16, u16),
}

impl Damage {
    /// Damages the bytes. Offsets beyond the end wrap around.
    pub(crate) fn apply(&self, bytes: &mut Vec<u8>) {
        let length = bytes.len();
        let place = |at: u16| usize::from(at) % length.max(1);
        match *self {
            _ if length == 0 => {}
            Damage::Nothing => {}
            Damage::Cut(at) => bytes.truncate(place(at)),
            Damage::Flip(at, bits) => bytes[place(at)] ^= bits,
            Damage::Zeros(at) => bytes[place(at)..].fill(0),
            Damage::Hole(at, count) => {
                let end = length.min(place(at) + usize::from(count));
                bytes[place(at)..end].fill(0);
            }
        }
    }
}
