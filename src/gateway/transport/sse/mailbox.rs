//! Mailboxes: frames that clients have posted, on their way to the tasks of their event streams.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random::{self, Hashing};
use switchboard_wire::peer::{ClientPost, FRAME_BYTES_MAX, PostOutcome, Proof};

use crate::settings::ClientLimits;
use crate::transport::{ClientMessage, SocketEvent};

/// Frames in one post. A mailbox with this many takes no further post.
pub(crate) const FRAMES_MAX: usize = 100;

/// Largest frame in a post. A post has to fit into a frame between gateways.
pub(crate) fn frame_bytes_max(limits: &ClientLimits) -> usize {
    limits.frame_bytes_max.min(FRAME_BYTES_MAX / 2)
}

/// Splits the secret of a stream into the key of its mailbox and the name of its gateway.
pub(crate) fn read_secret(secret: &str) -> Option<(Proof, String)> {
    let bytes = URL_SAFE_NO_PAD.decode(secret).ok()?;
    let (key, gateway) = bytes.split_first_chunk()?;
    Some((*key, String::from_utf8(gateway.to_vec()).ok()?))
}

/// Mailboxes of one gateway, by their random keys.
#[derive(Debug, Default)]
pub(crate) struct Mailboxes(Lock<HashMap<Proof, Arc<Lock<Queue>>, Hashing>>);

/// Receiving end of a mailbox. Posts are refused once it is dropped.
#[derive(Debug)]
pub(crate) struct Mailbox {
    all: Arc<Mailboxes>,
    key: Proof,
    queue: Arc<Lock<Queue>>,
}

#[derive(Debug, Default)]
struct Queue {
    events: VecDeque<SocketEvent>,
    /// Number of the last frame that was taken.
    last: u64,
    reader: Option<Waker>,
}

impl Mailboxes {
    pub(crate) fn open(self: &Arc<Self>) -> Mailbox {
        let key = *random::secret()
            .first_chunk()
            .expect("a secret is longer than a key");
        let queue = Arc::default();
        self.0.lock().insert(key, Arc::clone(&queue));

        Mailbox {
            all: Arc::clone(self),
            key,
            queue,
        }
    }

    /// Queues all new frames of a post, or none.
    pub(crate) fn post(&self, post: ClientPost, limits: &ClientLimits) -> PostOutcome {
        let Some(queue) = self.0.lock().get(&post.key).cloned() else {
            return PostOutcome::Gone;
        };
        queue.lock().add(post, frame_bytes_max(limits))
    }
}

impl Queue {
    fn add(&mut self, post: ClientPost, bytes_max: usize) -> PostOutcome {
        let ClientPost {
            first,
            frames,
            close,
            ..
        } = post;

        let next = self.last + 1;
        let Some(repeated) = next.checked_sub(first) else {
            return PostOutcome::Early { next };
        };
        if frames.iter().any(|frame| frame.len() > bytes_max) {
            return PostOutcome::TooLarge {
                frame_bytes_max: bytes_max as u64,
            };
        }
        if self.events.len() >= FRAMES_MAX || self.bytes() >= bytes_max {
            return PostOutcome::Full;
        }

        // A client repeats a post whose answer it has missed, so some frames may be taken already.
        let waiting = self.events.len();
        let new = frames
            .into_iter()
            .skip(usize::try_from(repeated).unwrap_or(usize::MAX));
        self.events
            .extend(new.map(|frame| SocketEvent::Message(ClientMessage::Text(frame.into()))));
        self.last += (self.events.len() - waiting) as u64;

        if let Some(code) = close {
            self.events.push_back(SocketEvent::Closed(Some(code)));
        }
        // A post without anything new is still a sign of life.
        if self.events.len() == waiting {
            self.events.push_back(SocketEvent::Control);
        }

        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
        PostOutcome::Taken {
            next: self.last + 1,
        }
    }

    fn bytes(&self) -> usize {
        let bytes = |event: &SocketEvent| match event {
            SocketEvent::Message(ClientMessage::Text(text)) => text.len(),
            _ => 0,
        };
        self.events.iter().map(bytes).sum()
    }
}

impl Mailbox {
    /// Secret with which the client posts. It names this gateway.
    pub(crate) fn secret(&self, gateway: &str) -> String {
        URL_SAFE_NO_PAD.encode([&self.key, gateway.as_bytes()].concat())
    }

    pub(super) fn poll_next(&self, context: &Context<'_>) -> Poll<SocketEvent> {
        let mut queue = self.queue.lock();
        if let Some(event) = queue.events.pop_front() {
            return Poll::Ready(event);
        }

        // Frees the buffer, which an idle client would otherwise keep.
        queue.events = VecDeque::new();
        queue.reader = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn post(mailbox: &Mailbox, first: u64, frames: &[&str]) -> PostOutcome {
        let frames = frames.iter().map(ToString::to_string).collect();
        let limits = ClientLimits {
            frame_bytes_max: 1000,
            ..ClientLimits::default()
        };
        mailbox.all.post(
            ClientPost {
                key: mailbox.key,
                first,
                frames,
                close: None,
            },
            &limits,
        )
    }

    fn take_all(mailbox: &Mailbox) -> Vec<SocketEvent> {
        let next = || match mailbox.poll_next(&Context::from_waker(Waker::noop())) {
            Poll::Ready(event) => Some(event),
            Poll::Pending => None,
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn frames_take_effect_once_and_in_order() {
        let mailbox = Arc::<Mailboxes>::default().open();
        assert_eq!(post(&mailbox, 2, &["b"]), PostOutcome::Early { next: 1 });
        assert_eq!(
            post(&mailbox, 1, &["a", "b"]),
            PostOutcome::Taken { next: 3 }
        );
        assert_eq!(post(&mailbox, 1, &["a"]), PostOutcome::Taken { next: 3 });
        assert_eq!(
            post(&mailbox, 2, &["b", "c"]),
            PostOutcome::Taken { next: 4 }
        );
        let text = |text: &str| SocketEvent::Message(ClientMessage::Text(text.into()));
        assert_eq!(
            take_all(&mailbox),
            [text("a"), text("b"), SocketEvent::Control, text("c")]
        );
        let all = Arc::clone(&mailbox.all);
        drop(mailbox);
        assert!(all.0.lock().is_empty());
    }

    #[test]
    fn a_mailbox_that_is_not_read_fills_up() {
        let mailbox = Arc::<Mailboxes>::default().open();
        let large = "x".repeat(1001);
        assert_eq!(
            post(&mailbox, 1, &["a", &large]),
            PostOutcome::TooLarge {
                frame_bytes_max: 1000
            }
        );
        assert_eq!(
            post(&mailbox, 1, &[&large[1..]]),
            PostOutcome::Taken { next: 2 }
        );
        assert_eq!(post(&mailbox, 2, &["a"]), PostOutcome::Full);
        assert_eq!(take_all(&mailbox).len(), 1);
        let taken = (0..300)
            .filter(|_| post(&mailbox, 0, &[]) != PostOutcome::Full)
            .count();
        assert_eq!((taken, take_all(&mailbox).len()), (FRAMES_MAX, FRAMES_MAX));
    }
}
