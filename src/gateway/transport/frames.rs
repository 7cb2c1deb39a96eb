//! Encoded frames on their way into a socket.

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite;

use super::labels::FrameLabel;

/// Bytes that a transport adds to a message as a rule.
const HEADER_BYTES: usize = 10;

/// Kind of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FrameKind {
    Text,
    Binary,
    /// Request for a sign of life.
    Ping,
    /// Last frame: a code of two bytes, and a text.
    Close,
}

/// Function that appends a frame, whose payload is in parts, in the form of a transport.
pub(crate) type Framing = fn(&mut Vec<u8>, FrameKind, &[&[u8]]);

/// Encoded frames that are written in one piece.
#[derive(Debug)]
pub(crate) struct Frames {
    bytes: Vec<u8>,
    framing: Framing,
    /// Number of bytes that are in the socket.
    written: usize,
    /// Boxed, because most transports have none.
    labels: Option<Box<Labels>>,
}

/// Labels in order, each with the end of its frame.
#[derive(Debug, Default)]
struct Labels(Vec<(usize, FrameLabel)>);

/// Largest buffer that a thread keeps for the next frames.
const SPARE_BYTES_MAX: usize = 4 << 10;

thread_local! {
    /// Empty buffer. Nearly all frames are written at once, so the sockets of a thread share one.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl Drop for Frames {
    fn drop(&mut self) {
        if (1..=SPARE_BYTES_MAX).contains(&self.bytes.capacity()) {
            self.bytes.clear();
            // The thread may be ending.
            let _ = SPARE.try_with(|spare| spare.set(std::mem::take(&mut self.bytes)));
        }
    }
}

impl Frames {
    pub(crate) fn new(framing: Framing) -> Self {
        Self {
            bytes: Vec::new(),
            framing,
            written: 0,
            labels: None,
        }
    }

    /// Empty buffer for the same transport.
    pub(super) fn empty_copy(&self) -> Self {
        Self::new(self.framing)
    }

    /// Labels the last frame. Without a frame, the label shows with the next labelled one.
    pub(crate) fn label(&mut self, label: FrameLabel) {
        self.labels
            .get_or_insert_default()
            .0
            .push((self.bytes.len(), label));
    }

    /// Labels in order, each with the end of its frame.
    pub(super) fn labels(&self) -> &[(usize, FrameLabel)] {
        self.labels.as_ref().map_or(&[], |labels| &labels.0)
    }

    /// Removes all frames, and returns them.
    pub(crate) fn take(&mut self) -> Self {
        std::mem::replace(self, Self::new(self.framing))
    }

    /// Makes room for this number of bytes.
    pub(crate) fn reserve(&mut self, bytes: usize) {
        if self.bytes.capacity() == 0 {
            self.bytes = SPARE.take();
        }
        self.bytes.reserve(bytes);
    }

    pub(crate) fn text(&mut self, text: &str) {
        self.frame(FrameKind::Text, &[text.as_bytes()]);
    }

    /// Adds a text frame whose payload is in parts.
    pub(crate) fn parts(&mut self, parts: &[&[u8]]) {
        self.frame(FrameKind::Text, parts);
    }

    /// Adds the frames of another buffer.
    pub(crate) fn append(&mut self, mut others: Self) {
        if self.is_empty() && self.labels.is_none() {
            *self = others;
            return;
        }

        if let Some(labels) = others.labels.take() {
            let moved = labels
                .0
                .into_iter()
                .map(|(end, label)| (self.bytes.len() + end, label));
            self.labels.get_or_insert_default().0.extend(moved);
        }
        self.bytes.extend_from_slice(&others.bytes);
    }

    /// Adds a control ping.
    pub(crate) fn ping(&mut self) {
        self.frame(FrameKind::Ping, &[]);
    }

    pub(crate) fn close(&mut self, code: u16, reason: &str) {
        let mut payload = code.to_be_bytes().to_vec();
        payload.extend_from_slice(reason.as_bytes());
        self.frame(FrameKind::Close, &[&payload]);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Adds a binary frame whose payload is in parts.
    pub(crate) fn binary(&mut self, parts: &[&[u8]]) {
        self.frame(FrameKind::Binary, parts);
    }

    /// Adds bytes that get no framing.
    pub(crate) fn raw(&mut self, parts: &[&[u8]]) {
        for part in parts {
            self.bytes.extend_from_slice(part);
        }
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

    fn frame(&mut self, kind: FrameKind, payload: &[&[u8]]) {
        self.bytes
            .reserve(payload.iter().map(|part| part.len()).sum::<usize>() + HEADER_BYTES);
        (self.framing)(&mut self.bytes, kind, payload);
    }
}
