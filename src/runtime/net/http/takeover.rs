//! Response after which a handler takes the socket over, as after an upgrade.
//!
//! A body that streams through hyper keeps the buffers of its connection, more than 16 KiB, for as
//! long as it lasts. A body that ends with the socket needs none of them.

use std::sync::Arc;

use axum::body::Body;
use axum::http::Response;
use tokio::io::AsyncWriteExt;

use super::socket::Socket;
use crate::lock::Lock;

/// First bytes of a body, and the writer of the rest.
struct Continuation {
    start: Vec<u8>,
    writer: Box<dyn FnOnce(Socket) + Send>,
}

/// Extension of a response. Extensions must be cloneable.
#[derive(Clone)]
struct Slot(Arc<Lock<Option<Continuation>>>);

/// Response whose body begins with `start` and ends with the socket. Once status, headers and
/// `start` are written, `writer` gets the socket, which is no longer part of the server then.
pub fn taking_over(start: Vec<u8>, writer: impl FnOnce(Socket) + Send + 'static) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    let continuation = Continuation {
        start,
        writer: Box::new(writer),
    };
    response
        .extensions_mut()
        .insert(Slot(Arc::new(Lock::new(Some(continuation)))));
    response
}

/// Encoded response that waits for its socket.
pub(super) struct Takeover(Continuation);

impl Takeover {
    /// Encodes a response of [`taking_over`]; `None` for any other.
    pub(super) fn of(response: &Response<Body>) -> Option<Self> {
        let Continuation { start, writer } =
            response.extensions().get::<Slot>()?.0.lock().take()?;

        let mut bytes =
            format!("HTTP/1.1 {}\r\nconnection: close\r\n", response.status()).into_bytes();
        // A router has added the length of the empty body.
        for (name, value) in response
            .headers()
            .iter()
            .filter(|(name, _)| *name != "content-length")
        {
            bytes.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
        bytes.extend([b"\r\n", &start[..]].concat());

        Some(Self(Continuation {
            start: bytes,
            writer,
        }))
    }

    /// Writes the response, and hands the socket over unless the client has left.
    pub(super) async fn complete(self, mut socket: Socket) {
        if socket.write_all(&self.0.start).await.is_ok() && socket.flush().await.is_ok() {
            (self.0.writer)(socket);
        }
    }
}
