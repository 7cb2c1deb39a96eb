//! Frames of goim: a header of 16 bytes, big endian, and a body.

use bytes::{Buf, Bytes};
use switchboard_runtime::net::http::{begins_proxy_header, warn_of_proxy_header};

/// Operations with a meaning of their own. Applications use those from 1000 on.
pub(super) mod operation {
    pub(crate) const HEARTBEAT: i32 = 2;
    pub(crate) const HEARTBEAT_REPLY: i32 = 3;
    pub(crate) const AUTH: i32 = 7;
    pub(crate) const AUTH_REPLY: i32 = 8;
    pub(crate) const RAW: i32 = 9;
    pub(crate) const CHANGE_ROOM: i32 = 12;
    pub(crate) const CHANGE_ROOM_REPLY: i32 = 13;
    pub(crate) const SUBSCRIBE: i32 = 14;
    pub(crate) const SUBSCRIBE_REPLY: i32 = 15;
    pub(crate) const UNSUBSCRIBE: i32 = 16;
    pub(crate) const UNSUBSCRIBE_REPLY: i32 = 17;
}

/// Size of the header, and the value of its field `header length`.
pub(super) const HEADER_BYTES: usize = 16;

/// Largest packet of a client, with its header. goim's own limit.
const PACKET_BYTES_MAX: usize = HEADER_BYTES + 4096;

/// Version of frames that answer nothing.
const VERSION: u16 = 1;

/// Frame of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) version: u16,
    pub(super) operation: i32,
    pub(super) sequence: u32,
    pub(super) body: Bytes,
}

/// Frame for which a connection is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum FrameError {
    #[error("a frame has at most {PACKET_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the header of a frame has {HEADER_BYTES} bytes")]
    Header,
    #[error("the message is shorter than its frame")]
    Short,
}

/// Header of a client's frame, and the length of the body that follows.
struct Header {
    frame: Frame,
    body_bytes: usize,
}

impl Header {
    /// Reads a header from the first 16 bytes, and removes them.
    fn take(bytes: &mut impl Buf) -> Result<Self, FrameError> {
        if begins_proxy_header(bytes.chunk()) {
            warn_of_proxy_header();
        }

        // A negative length is far above the limit as an unsigned one.
        let packet_bytes = usize::try_from(bytes.get_u32()).map_err(|_| FrameError::TooLarge)?;
        let header_bytes = bytes.get_u16();
        let version = bytes.get_u16();
        let operation = bytes.get_i32();
        let sequence = bytes.get_u32();

        if packet_bytes > PACKET_BYTES_MAX {
            return Err(FrameError::TooLarge);
        }
        if usize::from(header_bytes) != HEADER_BYTES {
            return Err(FrameError::Header);
        }

        // goim takes a packet that is shorter than its header for one without a body.
        let body_bytes = packet_bytes.saturating_sub(HEADER_BYTES);
        Ok(Self {
            frame: Frame {
                version,
                operation,
                sequence,
                body: Bytes::new(),
            },
            body_bytes,
        })
    }
}

impl Frame {
    /// Reads the frame in a WebSocket message. Bytes after it are ignored.
    pub(super) fn in_message(mut message: Bytes) -> Result<Self, FrameError> {
        if message.len() < HEADER_BYTES {
            return Err(FrameError::Short);
        }

        let Header { frame, body_bytes } = Header::take(&mut message)?;
        if message.len() < body_bytes {
            return Err(FrameError::Short);
        }

        Ok(Self {
            body: message.split_to(body_bytes),
            ..frame
        })
    }

    /// Length of the first frame of a stream; `None` if the rest of it is missing. An invalid
    /// header counts as a frame, which [`Self::in_message`] refuses.
    pub(super) fn first_length(stream: &[u8]) -> Option<usize> {
        let length = HEADER_BYTES
            + Header::take(&mut stream.get(..HEADER_BYTES)?).map_or(0, |header| header.body_bytes);
        (stream.len() >= length).then_some(length)
    }

    /// Removes the first frame from the bytes of a stream, as a TCP socket and its client do.
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn split_from(stream: &mut bytes::BytesMut) -> Result<Option<Self>, FrameError> {
        Self::first_length(stream)
            .map(|length| Self::in_message(stream.split_to(length).freeze()))
            .transpose()
    }

    /// Header of an answer, which repeats version and sequence.
    pub(super) fn reply(&self, operation: i32, body_bytes: usize) -> [u8; HEADER_BYTES] {
        header(body_bytes, self.version, operation, self.sequence)
    }
}

/// Header of a frame that answers nothing.
pub(super) fn push_header(operation: i32, body_bytes: usize) -> [u8; HEADER_BYTES] {
    header(body_bytes, VERSION, operation, 0)
}

fn header(body_bytes: usize, version: u16, operation: i32, sequence: u32) -> [u8; HEADER_BYTES] {
    let packet_bytes =
        u32::try_from(HEADER_BYTES + body_bytes).expect("messages have a far lower limit");

    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&packet_bytes.to_be_bytes());
    header[4..6].copy_from_slice(&(HEADER_BYTES as u16).to_be_bytes());
    header[6..8].copy_from_slice(&version.to_be_bytes());
    header[8..12].copy_from_slice(&operation.to_be_bytes());
    header[12..].copy_from_slice(&sequence.to_be_bytes());
    header
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use bytes::BytesMut;

    use super::*;

    /// Authentication frame of a client whose body has this length.
    fn auth(packet_bytes: u32, header_bytes: u16, body: &[u8]) -> Vec<u8> {
        let numbers = [
            &packet_bytes.to_be_bytes()[..],
            &header_bytes.to_be_bytes(),
            &[0, 1],
            &[0, 0, 0, 7],
        ];
        [&numbers.concat()[..], &[0, 0, 0, 1], body].concat()
    }

    #[test]
    fn a_frame_is_read_from_a_message_and_from_a_stream() {
        let bytes = auth(18, 16, b"{}");
        let frame = Frame {
            version: 1,
            operation: 7,
            sequence: 1,
            body: Bytes::from_static(b"{}"),
        };
        let with_rest = [&bytes[..], b"more"].concat();
        assert_eq!(
            Frame::in_message(with_rest.clone().into()),
            Ok(frame.clone())
        );
        let mut stream = BytesMut::from(&with_rest[..]);
        assert_eq!(Frame::split_from(&mut stream), Ok(Some(frame.clone())));
        assert_eq!(
            (&stream[..], Frame::split_from(&mut stream.clone())),
            (&b"more"[..], Ok(None))
        );
        assert_eq!(
            frame.reply(operation::AUTH_REPLY, 0),
            *b"\0\0\0\x10\0\x10\0\x01\0\0\0\x08\0\0\0\x01"
        );
        assert_eq!(
            push_header(1000, 5),
            *b"\0\0\0\x15\0\x10\0\x01\0\0\x03\xe8\0\0\0\0"
        );
    }

    #[test]
    fn a_frame_outside_the_limits_is_refused() {
        let largest = auth(4112, 16, &[b' '; 4096]);
        assert_eq!(
            Frame::in_message(largest.into()).map(|frame| frame.body.len()),
            Ok(4096)
        );
        for (bytes, why) in [
            (auth(4113, 16, &[b' '; 4097]), FrameError::TooLarge),
            (auth(u32::MAX, 16, b""), FrameError::TooLarge),
            (auth(16, 15, b""), FrameError::Header),
            (auth(16, 0, b""), FrameError::Header),
        ] {
            assert_eq!(Frame::split_from(&mut BytesMut::from(&bytes[..])), Err(why));
            assert_eq!(Frame::in_message(bytes.into()), Err(why));
        }
        assert_eq!(
            Frame::in_message(auth(18, 16, b"{").into()),
            Err(FrameError::Short)
        );
        assert_eq!(
            Frame::in_message(Bytes::from_static(&[0; 15])),
            Err(FrameError::Short)
        );
        assert_eq!(
            Frame::in_message(auth(0, 16, b"{}").into()).map(|frame| frame.body),
            Ok(Bytes::new())
        );
    }

    proptest! {
        #[test]
        fn a_stream_has_the_same_frames_however_it_is_cut(
            bodies in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..60), 0..6),
            piece in 1_usize..40,
        ) {
            let frame = |body: &Vec<u8>| auth(u32::try_from(16 + body.len()).unwrap(), 16, body);
            let bytes: Vec<u8> = bodies.iter().flat_map(frame).collect();
            let mut stream = BytesMut::new();
            let mut read = Vec::new();
            for piece in bytes.chunks(piece) {
                stream.extend_from_slice(piece);
                while let Some(frame) = Frame::split_from(&mut stream).unwrap() {
                    read.push(frame.body.to_vec());
                }
            }
            prop_assert_eq!(read, bodies);
            prop_assert!(stream.is_empty());
        }

        #[test]
        fn any_bytes_are_frames_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            crate::protocol::goim::fuzz::frames(&bytes);
        }
    }
}
