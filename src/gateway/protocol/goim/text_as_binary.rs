//! Stream on which text messages of a WebSocket client arrive as binary ones.
//!
//! goim takes both and looks at neither, so clients may send frames as text that is no UTF-8. A
//! WebSocket library has to refuse such a message. Only the first byte of each frame changes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const TEXT: u8 = 1;
const BINARY: u8 = 2;

/// Stream that turns text frames into binary ones.
#[derive(Debug)]
pub(super) struct TextAsBinary<S> {
    inner: S,
    position: Position,
}

/// Position in the current frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position {
    FirstByte,
    Length,
    /// In a longer length, of which this number of bytes is missing.
    LongLength {
        missing: u8,
        length: u64,
        mask_bytes: u64,
    },
    /// In the mask and the payload, of which this number of bytes is missing.
    Payload(u64),
}

impl Position {
    /// Position after the length of a frame.
    fn payload(bytes: u64) -> Self {
        if bytes == 0 {
            Self::FirstByte
        } else {
            Self::Payload(bytes)
        }
    }

    /// Passes over the next bytes of a stream, and changes the opcodes among them.
    fn pass(mut self, mut bytes: &mut [u8]) -> Self {
        while let [byte, rest @ ..] = bytes {
            let mut passed = 0;
            self = match self {
                Self::FirstByte => {
                    // The low four bits are the opcode.
                    if *byte & 0x0f == TEXT {
                        *byte = (*byte & 0xf0) | BINARY;
                    }
                    Self::Length
                }
                Self::Length => {
                    // The high bit announces a mask, and 126 and 127 a length of 2 and of 8 bytes.
                    let mask_bytes = if *byte & 0x80 == 0 { 0 } else { 4 };
                    match *byte & 0x7f {
                        126 => Self::LongLength {
                            missing: 2,
                            length: 0,
                            mask_bytes,
                        },
                        127 => Self::LongLength {
                            missing: 8,
                            length: 0,
                            mask_bytes,
                        },
                        short => Self::payload(u64::from(short) + mask_bytes),
                    }
                }
                Self::LongLength {
                    missing,
                    length,
                    mask_bytes,
                } => match ((length << 8) | u64::from(*byte), missing) {
                    (length, 1) => Self::payload(length.saturating_add(mask_bytes)),
                    (length, _) => Self::LongLength {
                        missing: missing - 1,
                        length,
                        mask_bytes,
                    },
                },
                Self::Payload(missing) => {
                    passed = usize::try_from(missing - 1)
                        .unwrap_or(usize::MAX)
                        .min(rest.len());
                    Self::payload(missing - 1 - passed as u64)
                }
            };
            bytes = &mut rest[passed..];
        }
        self
    }
}

impl<S> TextAsBinary<S> {
    pub(super) fn new(inner: S) -> Self {
        Self {
            inner,
            position: Position::FirstByte,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TextAsBinary<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(context, buf))?;
        self.position = self.position.pass(&mut buf.filled_mut()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TextAsBinary<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Frame of a client with a mask of zeros.
    fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
        let length = match payload.len() {
            short @ 0..=125 => vec![0x80 | short as u8],
            medium @ 126..=0xffff => [&[0xfe][..], &(medium as u16).to_be_bytes()].concat(),
            long => [&[0xff][..], &(long as u64).to_be_bytes()].concat(),
        };
        [&[first], &length[..], &[0; 4], payload].concat()
    }

    #[test]
    fn only_the_opcodes_of_text_change_however_the_stream_is_cut() {
        // Payloads look like the begin of a text frame.
        let payloads = [0, 1, 125, 126, 400, 70_000].map(|length| vec![0x81; length]);
        let stream = |text: u8| -> Vec<u8> {
            let frames = payloads.iter().flat_map(|payload| {
                [
                    frame(0x80 | text, payload),
                    frame(text, payload),
                    frame(0x80, payload),
                    frame(0x89, b"ping"),
                ]
                .concat()
            });
            frames.collect()
        };
        for piece in [1, 2, 3, 7, 1000, usize::MAX] {
            let mut bytes = stream(TEXT);
            let mut position = Position::FirstByte;
            for piece in bytes.chunks_mut(piece) {
                position = position.pass(piece);
            }
            assert!(bytes == stream(BINARY), "in pieces of {piece}");
            assert_eq!(position, Position::FirstByte);
        }
    }
}
