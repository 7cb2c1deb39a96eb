//! Contents of frames. Both ends of a stream name the same [`Frame`] type for each direction, and
//! no other value can be sent or received.

use std::fmt::Display;
use std::io;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;

use crate::net::LogThrottle;

/// Heartbeat: a frame without content.
pub(super) const HEARTBEAT: Bytes = Bytes::from_static(&[0; 4]);

/// First capacity of a frame. Most frames fit into it.
const FRAME_BYTES_USUAL: usize = 256;

/// Limit for the warnings about undecodable frames. The streams are opened again and fail again.
static WARNINGS: LazyLock<LogThrottle> =
    LazyLock::new(|| LogThrottle::every(Duration::from_secs(30)));

/// All messages of one direction of a stream.
pub trait Frame: Sized {
    /// Name of the stream in logs and metrics.
    const STREAM: &'static str;

    /// Appends the binary form of the message.
    ///
    /// # Errors
    /// Those of postcard.
    fn append_to(&self, bytes: Vec<u8>) -> postcard::Result<Vec<u8>>;

    /// Reads the message at the start of `bytes`, and returns the remaining bytes.
    ///
    /// # Errors
    /// If the bytes hold something else.
    fn take_from(bytes: &[u8]) -> postcard::Result<(Self, &[u8])>;
}

/// Frame of type `T` with its length prefix. Cheap to clone.
#[derive(Debug)]
pub struct Encoded<T>(Bytes, PhantomData<fn() -> T>);

impl<T> Encoded<T> {
    /// Frame that readers skip.
    pub const HEARTBEAT: Self = Self(HEARTBEAT, PhantomData);

    /// Frame from the bytes that [`encode`] has made for a `T`.
    pub fn from_encoded(bytes: Bytes) -> Self {
        Self(bytes, PhantomData)
    }

    /// Copy without spare capacity, for a frame that stays in memory.
    #[must_use]
    pub fn fitted(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0), PhantomData)
    }
}

impl<T: Frame> Encoded<T> {
    /// Value that was encoded.
    ///
    /// # Panics
    /// For the heartbeat.
    pub fn decoded(&self) -> T {
        decode(&self.0[HEARTBEAT.len()..]).expect("this process has encoded the frame")
    }
}

impl<T> Clone for Encoded<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<T> Deref for Encoded<T> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

/// Encodes a frame with its length prefix.
///
/// # Panics
/// If the value can't be encoded or exceeds the range of a `u32`, which no wire type does.
pub fn encode<T: Frame>(value: &T) -> Encoded<T> {
    let mut frame = Vec::with_capacity(FRAME_BYTES_USUAL);
    frame.extend([0; 4]);
    let mut frame = value
        .append_to(frame)
        .expect("wire types have a binary form");

    let length = u32::try_from(frame.len() - 4).expect("a frame is far shorter than 4 GiB");
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Encoded(frame.into(), PhantomData)
}

/// Reason why a frame is not exactly one message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The frame does not begin with a message.
    #[error(transparent)]
    Malformed(#[from] postcard::Error),
    /// Bytes follow the message. Both ends have agreed on a version, so the reader has
    /// misunderstood the writer.
    #[error("{trailing} of its {total} bytes are left over")]
    TrailingBytes {
        /// Bytes after the message.
        trailing: usize,
        /// Bytes of the frame.
        total: usize,
    },
}

/// Decodes a frame without its length prefix.
///
/// # Errors
/// If the frame is not exactly one `T`.
pub fn decode<T: Frame>(frame: &[u8]) -> Result<T, DecodeError> {
    let (value, rest) = T::take_from(frame)?;
    if !rest.is_empty() {
        return Err(DecodeError::TrailingBytes {
            trailing: rest.len(),
            total: frame.len(),
        });
    }
    Ok(value)
}

/// Counts and logs a frame that can't be decoded, and returns the error that ends its stream.
pub(super) fn undecodable(stream: &'static str, error: impl Display) -> io::Error {
    metrics::counter!("switchboard_undecodable_frames_total", "stream" => stream).increment(1);
    if WARNINGS.is_due() {
        tracing::warn!(stream, %error, "a frame can't be decoded");
    }

    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("a frame that can't be read: {error}"),
    )
}
