//! Encoded frames on their way into a socket.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite;

const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;

/// Encoded frames that are written in one piece.
#[derive(Debug, Default)]
pub(crate) struct Frames {
    bytes: Vec<u8>,
    /// Number of bytes that are in the socket.
    written: usize,
}

impl Frames {
    /// Creates a buffer for this number of bytes.
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes), written: 0 }
    }

    pub(crate) fn text(&mut self, text: &str) {
        self.frame(TEXT, &[text.as_bytes()]);
    }

    /// Adds a text frame whose payload is in parts.
    pub(crate) fn parts(&mut self, parts: &[&[u8]]) {
        self.frame(TEXT, parts);
    }

    /// Adds the frames of another buffer.
    pub(crate) fn append(&mut self, others: Self) {
        match self.is_empty() {
            true => *self = others,
            false => self.bytes.extend_from_slice(&others.bytes),
        }
    }

    /// Adds a control ping.
    pub(crate) fn ping(&mut self) {
        self.frame(PING, &[]);
    }

    pub(crate) fn close(&mut self, code: u16, reason: &str) {
        let mut payload = code.to_be_bytes().to_vec();
        payload.extend_from_slice(reason.as_bytes());
        self.frame(CLOSE, &[&payload]);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Adds a binary frame whose payload is in parts.
    pub(crate) fn binary(&mut self, parts: &[&[u8]]) {
        self.frame(BINARY, parts);
    }

    /// Adds bytes that are no WebSocket frame.
    pub(crate) fn raw(&mut self, parts: &[&[u8]]) {
        parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
    }

    /// All bytes.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Number of bytes that are in the socket.
    pub(super) fn written(&self) -> usize {
        self.written
    }

    /// Whether a part is in the socket.
    pub(super) fn is_begun(&self) -> bool {
        self.written > 0
    }

    /// Whether some bytes are in the socket, and others are not.
    pub(crate) fn is_torn(&self) -> bool {
        self.is_begun() && self.written < self.bytes.len()
    }

    /// Writes as many bytes as the stream takes now. Ready when all of them are written.
    pub(crate) fn poll_write_to(
        &mut self,
        mut stream: Pin<&mut impl AsyncWrite>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while let rest @ [_, ..] = &self.bytes[self.written..] {
            match ready!(stream.as_mut().poll_write(context, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.written += written,
            }
        }
        stream.poll_flush(context)
    }

    #[cfg(test)]
    pub(crate) fn as_text(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.bytes)
    }

    fn frame(&mut self, opcode: u8, payload: &[&[u8]]) {
        const FINAL: u8 = 0x80;
        let length = payload.iter().map(|part| part.len()).sum::<usize>();
        self.bytes.reserve(length + 10);
        self.bytes.push(FINAL | opcode);
        match length {
            short @ 0..=125 => self.bytes.push(short as u8),
            medium @ 126..=0xffff => {
                self.bytes.push(126);
                self.bytes.extend_from_slice(&(medium as u16).to_be_bytes());
            }
            long => {
                self.bytes.push(127);
                self.bytes.extend_from_slice(&(long as u64).to_be_bytes());
            }
        }
        payload.iter().for_each(|part| self.bytes.extend_from_slice(part));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_has_the_shortest_length_that_fits() {
        for (length, header) in [
            (0, vec![0x81, 0]),
            (125, vec![0x81, 125]),
            (126, vec![0x81, 126, 0, 126]),
            (65_535, vec![0x81, 126, 255, 255]),
        ] {
            let mut frames = Frames::default();
            frames.text(&"x".repeat(length));
            assert_eq!((&frames.bytes[..header.len()], frames.bytes.len()), (&header[..], header.len() + length));
        }
        let mut frames = Frames::default();
        frames.text(&"x".repeat(65_536));
        assert_eq!(frames.bytes[..10], [0x81, 127, 0, 0, 0, 0, 0, 1, 0, 0]);
    }

    #[test]
    fn a_close_frame_carries_code_and_word() {
        let mut frames = Frames::default();
        frames.close(4200, "drain");
        assert_eq!(frames.bytes, b"\x88\x07\x10\x68drain");
    }
}
