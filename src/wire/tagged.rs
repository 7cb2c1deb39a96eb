//! Tagged form of frames to and from gateways: a zero byte, and MessagePack with the names of the
//! fields. A reader skips unknown fields, and takes the default for missing ones.
//!
//! The names of the fields belong to the protocol. A new variant of an enum needs a new version.

use std::sync::Arc;

use postcard::{Error, Result};
use rmp_serde::decode::Error::InvalidMarkerRead;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize};

/// First byte of a tagged frame.
const TAGGED: u8 = 0;

/// Maximum length of a tagged frame, in bytes. The largest batch of pushes fits into it.
pub const FRAME_BYTES_MAX: usize = 64 << 20;

/// Maximum nesting of a frame. Unknown fields could otherwise exhaust the stack.
const DEPTH_MAX: usize = 32;

pub(crate) fn append<T: Serialize>(value: &T, mut bytes: Vec<u8>) -> Result<Vec<u8>> {
    bytes.push(TAGGED);
    rmp_serde::encode::write_named(&mut bytes, value).map_err(|_| Error::SerdeSerCustom)?;
    Ok(bytes)
}

/// Reads a whole frame, so that no bytes are left.
pub(crate) fn take<T: DeserializeOwned>(frame: &[u8]) -> Result<(T, &[u8])> {
    let body = frame.strip_prefix(&[TAGGED]).ok_or(Error::SerdeDeCustom)?;
    let mut from = rmp_serde::Deserializer::from_read_ref(body);
    from.set_max_depth(DEPTH_MAX);
    let value = T::deserialize(&mut from).map_err(|_| Error::SerdeDeCustom)?;

    // At the end of the frame, not even the marker of a further value can be read.
    let is_whole = matches!(
        IgnoredAny::deserialize(&mut from),
        Err(InvalidMarkerRead(_))
    );
    if is_whole {
        Ok((value, &[]))
    } else {
        Err(Error::DeserializeBadEncoding)
    }
}

/// Whether a field can be left out.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads a shared value with one allocation. Serde alone takes two.
pub(crate) fn shared<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
) -> std::result::Result<Arc<T>, D::Error> {
    T::deserialize(from).map(Arc::new)
}
