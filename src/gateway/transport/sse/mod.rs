//! Event stream of one client: server-sent events in the body of a response that ends with the
//! socket. Frames of the client arrive by another way, in a `mailbox`.
//!
//! The `id` of an event follows its data, because some libraries adopt an id as soon as they have
//! read its line, even if the stream breaks before the end of the event.

pub(crate) mod body_coding;
pub(crate) mod event_id;
pub(crate) mod mailbox;

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use serde_json::json;
use switchboard_deadline::Deadline;
use switchboard_runtime::random;
use switchboard_wire::close::{self, CloseCode};
use switchboard_wire::lines;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::frames::{FrameKind, Frames, Framing};
use super::labels::FrameLabel;
use super::{ReturnPath, SocketEvent, Transport, linger};
use body_coding::BodyCoding;
use event_id::{EventId, FINAL_PREFIX};
use mailbox::Mailbox;

/// Mean delay of a client after a failure. `EventSource` has no backoff and no jitter of its own.
const RETRY: Duration = Duration::from_secs(2);

/// Mean delay of a client that a draining gateway refuses. A load balancer that checks every second
/// has noticed the drain by then, and the old connection of the client is still open.
const RETRY_ELSEWHERE: Duration = Duration::from_millis(1250);

/// Mean delay of a client that should reconnect at once.
const RETRY_AT_ONCE: Duration = Duration::from_millis(100);

/// Event stream of a client, after the head of the response.
#[derive(Debug)]
pub(crate) struct SseTransport<S> {
    stream: S,
    coding: BodyCoding,
    /// `None` if the client only receives.
    mailbox: Option<Mailbox>,
    /// Id after the bytes that are being written.
    id: EventId,
    writes_ids: bool,
    is_torn: bool,
}

impl<S> SseTransport<S> {
    /// Creates the stream of a client that came with this id.
    pub(crate) fn new(
        stream: S,
        coding: BodyCoding,
        mailbox: Option<Mailbox>,
        id: EventId,
        writes_ids: bool,
    ) -> Self {
        Self {
            stream,
            coding,
            mailbox,
            id,
            writes_ids,
            is_torn: false,
        }
    }
}

impl<S: AsyncWrite + Unpin> SseTransport<S> {
    /// Marks the body as complete, unless it ends within an event.
    async fn end_body(&mut self) -> io::Result<()> {
        if self.is_torn {
            Ok(())
        } else {
            self.stream.write_all(self.coding.end()).await
        }
    }
}

/// Random delay before the next attempt of a client.
pub(crate) fn retry_delay() -> Duration {
    random::jittered(RETRY, 0.5)
}

/// Random delay before the next attempt of a client that a draining gateway refuses.
pub(crate) fn retry_elsewhere_delay() -> Duration {
    random::jittered(RETRY_ELSEWHERE, 0.2)
}

/// First bytes of a stream, perhaps with a first frame. They repeat the id of the client, which a
/// new stream may otherwise reset. The fields are a part of the first event: after an empty line,
/// some libraries would report an event without data.
pub(crate) fn opening(retry: Duration, id: Option<&EventId>, frame: Option<&str>) -> Vec<u8> {
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    let mut bytes = format!("retry: {}\n{id}", retry.as_millis()).into_bytes();
    if let Some(frame) = frame {
        add_event(&mut bytes, &[frame.as_bytes()]);
    }
    bytes
}

/// Adds an event. JSON has CR and LF only between its tokens, where all line breaks mean the same.
fn add_event(bytes: &mut Vec<u8>, parts: &[&[u8]]) {
    bytes.extend_from_slice(b"data: ");
    for mut rest in parts.iter().copied() {
        // Line breaks are rare, and `contains` rules them out faster than the search below.
        if rest.contains(&b'\n') || rest.contains(&b'\r') {
            while let Some(end) = rest.iter().position(|byte| matches!(byte, b'\r' | b'\n')) {
                lines::append_json(bytes, &rest[..end]);
                bytes.extend_from_slice(b"\ndata: ");
                rest = rest[end..]
                    .strip_prefix(b"\r\n")
                    .unwrap_or(&rest[end + 1..]);
            }
        }
        lines::append_json(bytes, rest);
    }
    bytes.extend_from_slice(b"\n\n");
}

/// Copies events into one piece of the body, and turns their labels into fields.
fn encode(frames: &Frames, id: &mut EventId, writes_ids: bool, coding: BodyCoding) -> Frames {
    let events = frames.as_bytes();
    let mut fields = Vec::new();
    for labels in frames.labels().chunk_by(|a, b| a.0 == b.0) {
        let text = fields_of(labels.iter().map(|(_, label)| label), id, writes_ids);
        // The fields stand before the empty line that ends the event.
        if let Some(end) = labels[0].0.checked_sub(1) {
            fields.push((end, text));
        }
    }

    let length = events.len() + fields.iter().map(|(_, text)| text.len()).sum::<usize>();
    let (head, tail) = coding.around(length);
    let mut complete = frames.empty_copy();
    let mut copied = 0;

    complete.reserve(head.len() + length + tail.len());
    complete.raw(&[head.as_bytes()]);
    for (end, text) in fields {
        complete.raw(&[&events[copied..end], text.as_bytes()]);
        copied = end;
    }
    complete.raw(&[&events[copied..], tail]);
    complete
}

/// Applies the labels of one event, and returns its fields.
fn fields_of<'a>(
    labels: impl Iterator<Item = &'a FrameLabel>,
    id: &mut EventId,
    writes_ids: bool,
) -> String {
    let mut prefix = "";
    for label in labels {
        match label {
            FrameLabel::Token(token) => id.set_token(token),
            FrameLabel::Seq(seq) => id.set_seq(*seq),
            FrameLabel::Position(stream, position) => id.set_position(*stream, *position),
            FrameLabel::Goodbye(code, after) if close::reconnect(*code) => {
                // The hundreds of a close code say when to reconnect.
                let is_at_once = code / 100 == CloseCode::Drain.code() / 100;
                let delay = if is_at_once {
                    random::jittered(RETRY_AT_ONCE, 0.5)
                } else {
                    retry_delay()
                };
                return format!("retry: {}\n", (*after + delay).as_millis());
            }
            FrameLabel::Goodbye(..) => prefix = FINAL_PREFIX,
        }
    }

    if writes_ids {
        format!("id: {prefix}{id}\n")
    } else {
        String::new()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Transport for SseTransport<S> {
    const NAME: &str = "sse";

    const FRAMING: Framing = |bytes, kind, parts| match kind {
        FrameKind::Text | FrameKind::Binary => add_event(bytes, parts),
        FrameKind::Ping => add_event(bytes, &[br#"{"type":"probe"}"#]),
        FrameKind::Close => {
            let payload = parts.concat();
            let (code, reason) = payload
                .split_first_chunk()
                .expect("a close frame begins with its code");
            let code = u16::from_be_bytes(*code);
            let reason = json!(String::from_utf8_lossy(reason));
            add_event(
                bytes,
                &[format!(r#"{{"type":"closed","code":{code},"reason":{reason}}}"#).as_bytes()],
            );
        }
    };

    const KEEPS_MESSAGES: bool = true;

    const READS_LABELS: bool = true;

    fn return_path(&self) -> ReturnPath {
        if self.mailbox.is_some() {
            ReturnPath::Posts
        } else {
            ReturnPath::Absent
        }
    }

    fn event_id(&mut self) -> Option<&mut EventId> {
        Some(&mut self.id)
    }

    fn receive(&mut self) -> impl Future<Output = SocketEvent> + Send {
        poll_fn(|context| {
            if let Some(mailbox) = &self.mailbox
                && let Poll::Ready(event) = mailbox.poll_next(context)
            {
                return Poll::Ready(event);
            }

            // A client sends nothing after its request, so any result is the end.
            Pin::new(&mut self.stream)
                .poll_read(context, &mut ReadBuf::new(&mut [0]))
                .map(|_| SocketEvent::Closed(None))
        })
    }

    fn poll_write(
        &mut self,
        frames: &mut Frames,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        // Frames that are begun have their final form.
        if frames.is_begun() {
            let written = frames.poll_write_to(Pin::new(&mut self.stream), context);
            self.is_torn = frames.is_torn();
            return written;
        }

        let mut id = self.id.clone();
        let mut complete = encode(frames, &mut id, self.writes_ids, self.coding);
        let written = complete.poll_write_to(Pin::new(&mut self.stream), context);
        self.is_torn = complete.is_torn();

        // Frames of which nothing is written may still be taken back.
        if complete.is_begun() || complete.is_empty() {
            *frames = complete;
            self.id = id;
        }
        written
    }

    fn is_torn(&self) -> bool {
        self.is_torn
    }

    async fn answer_close(&mut self, within: Duration) {
        let close = async {
            self.end_body().await?;
            self.stream.shutdown().await
        };
        // The client may be gone already.
        let _ = Deadline::after(within).limit(close).await;
    }

    async fn linger(&mut self, within: Duration) {
        // Posts are refused from now on, because nobody would read them.
        self.mailbox = None;
        let deadline = Deadline::after(within);
        if let Ok(Ok(())) = deadline.limit(self.end_body()).await {
            linger(&mut self.stream, deadline.left()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, DuplexStream, duplex};

    use super::*;

    fn pushes(seqs: std::ops::Range<u64>) -> Frames {
        let mut frames = SseTransport::<DuplexStream>::frames();
        for seq in seqs {
            let mut one = frames.empty_copy();
            one.text(&seq.to_string());
            one.label(FrameLabel::Seq(seq));
            frames.append(one);
        }
        frames
    }

    #[test]
    fn every_kind_of_line_break_begins_a_data_line() {
        let mut bytes = Vec::new();
        add_event(&mut bytes, &[b"[1,", b"\r\n2,\r 3,\n\n4]"]);
        assert_eq!(
            String::from_utf8(bytes).unwrap(),
            "data: [1,\ndata: 2,\ndata:  3,\ndata: \ndata: 4]\n\n"
        );
    }

    #[tokio::test]
    async fn each_write_is_one_chunk_however_little_the_socket_takes() {
        let (stream, mut client) = duplex(3);
        let mut events = SseTransport::new(
            stream,
            BodyCoding::Chunked,
            None,
            EventId::read("t.0"),
            true,
        );
        let mut probe = pushes(0..0);
        probe.ping();
        let write = async {
            for mut frames in [pushes(1..3), pushes(0..0), probe] {
                poll_fn(|context| events.poll_write(&mut frames, context))
                    .await
                    .unwrap();
            }
            events.answer_close(Duration::from_secs(60)).await;
        };
        let mut body = String::new();
        tokio::join!(write, client.read_to_string(&mut body))
            .1
            .unwrap();
        let chunks = "22\r\ndata: 1\nid: t.1\n\ndata: 2\nid: t.2\n\n\r\n18\r\ndata: {\"type\":\"probe\"}\n\n\r\n";
        assert_eq!(body, format!("{chunks}0\r\n\r\n"));
    }

    #[tokio::test]
    async fn frames_that_are_taken_back_leave_the_id_as_it_was() {
        let expected = "data: 1\nid: t.1\n\ndata: 2\nid: t.2\n\n";
        let (stream, mut client) = duplex(expected.len());
        let mut events = SseTransport::new(
            stream,
            BodyCoding::Identity,
            None,
            EventId::read("t.0"),
            true,
        );
        let mut write =
            |mut frames| poll_fn(|context| events.poll_write(&mut frames, context)).now_or_never();
        assert!(write(pushes(1..3)).is_some() && write(pushes(3..5)).is_none());
        let mut read = vec![0; expected.len()];
        client.read_exact(&mut read).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&read), expected);
        let mut goodbye = pushes(0..0);
        goodbye.text("0");
        goodbye.label(FrameLabel::Goodbye(4003, Duration::ZERO));
        assert!(write(goodbye).is_some());
        let count = client.read(&mut read).await.unwrap();
        assert_eq!(
            String::from_utf8_lossy(&read[..count]),
            "data: 0\nid: end.t.2\n\n"
        );
    }
}
