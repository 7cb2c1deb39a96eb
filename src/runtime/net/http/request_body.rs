//! Body of a request that its handler may leave unread, as in a refusal.
//!
//! hyper then closes the connection without saying so, unless the whole body has arrived. The next
//! request of the client would cross that close, and its outcome would be unknown.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::http::{Request, header};
use hyper::body::{Frame, Incoming, SizeHint};
use switchboard_deadline::Deadline;
use tokio::sync::oneshot;

/// Largest unread rest that is received in order to keep the connection.
const DISCARDED_BYTES_MAX: usize = 256 << 10;

/// Longest delay of an answer for that rest.
const DISCARD_WITHIN: Duration = Duration::from_millis(100);

/// Body that returns its unread rest to the server when it is dropped. `None` after its end.
pub(super) struct RequestBody(Option<(Incoming, oneshot::Sender<Incoming>)>);

/// Rest of a body, if its handler has dropped one.
pub(super) struct UnreadBody {
    rest: Option<oneshot::Receiver<Incoming>>,
    /// Whether the client waits for `100 Continue`, which a read would send.
    is_withheld: bool,
}

impl RequestBody {
    pub(super) fn wrap(request: Request<Incoming>) -> (Request<Body>, UnreadBody) {
        let mut unread = UnreadBody {
            rest: None,
            is_withheld: false,
        };
        if request.body().is_end_stream() {
            return (request.map(Body::new), unread);
        }

        let (sender, receiver) = oneshot::channel();
        unread.rest = Some(receiver);
        unread.is_withheld = request.headers().contains_key(header::EXPECT);
        let request = request.map(|body| Body::new(Self(Some((body, sender)))));
        (request, unread)
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some((body, _)) = &mut self.0 else {
            return Poll::Ready(None);
        };

        let frame = ready!(Pin::new(body).poll_frame(cx));
        if frame.is_none() {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.0.as_ref().map(|(body, _)| body.size_hint());
        rest.unwrap_or(SizeHint::with_exact(0))
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some((rest, server)) = self.0.take()
            && !rest.is_end_stream()
        {
            // The answer may have begun already.
            let _ = server.send(rest);
        }
    }
}

impl UnreadBody {
    /// Receives a small rest. Returns whether the connection can carry another request.
    pub(super) async fn discard(self) -> bool {
        let Some(rest) = self.rest.and_then(|mut rest| rest.try_recv().ok()) else {
            return true;
        };
        if self.is_withheld || rest.size_hint().lower() > DISCARDED_BYTES_MAX as u64 {
            return false;
        }

        // Boxed, because it is rare, and the future of each connection would carry it.
        let received = to_bytes(Body::new(rest), DISCARDED_BYTES_MAX);
        let received = Box::pin(Deadline::after(DISCARD_WITHIN).limit(received));
        matches!(received.await, Ok(Ok(_)))
    }
}
