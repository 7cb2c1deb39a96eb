//! Fuzz target for the bytes of links between processes, whose frames arrive in any pieces.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use switchboard_runtime::net::framed::FrameReader;
use switchboard_wire::request::RequestFrame;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::runtime::{Builder, Runtime};

/// Small, so that the fuzzer tries frames of all sizes around this limit.
const FRAME_BYTES_MAX: usize = 1024;

thread_local! {
    /// Runtime with a paused clock, which advances only when there is nothing to do. So no wait
    /// takes time.
    static RUNTIME: Runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime without sockets needs nothing of the system");
}

/// Checks that the sizes of the pieces change neither the frames nor the end of a stream. The input
/// is a number of sizes, the sizes in bytes, and the stream.
pub fn peer_streams(data: &[u8]) {
    let Some((&sizes, data)) = data.split_first() else {
        return;
    };
    let (sizes, bytes) = data.split_at(data.len().min(sizes.into()));

    let at_once = ChunkedBytes {
        rest: bytes,
        sizes: &[],
        nth: 0,
    };
    let in_pieces = ChunkedBytes {
        rest: bytes,
        sizes,
        nth: 0,
    };

    RUNTIME.with(|runtime| {
        let expected = runtime.block_on(read_all(at_once));
        let found = runtime.block_on(read_all(in_pieces));
        assert_eq!(
            found, expected,
            "the pieces in which a stream arrives make no difference"
        );
    });
}

/// All frames, and the error at the end of the stream.
async fn read_all(from: ChunkedBytes<'_>) -> (Vec<RequestFrame>, Option<io::ErrorKind>) {
    let mut reader = FrameReader::new(from, FRAME_BYTES_MAX);
    let mut frames = Vec::new();
    loop {
        match reader.next().await {
            Ok(Some(frame)) => frames.push(frame),
            Ok(None) => return (frames, None),
            Err(error) => return (frames, Some(error.kind())),
        }
    }
}

/// Source of bytes that arrive in pieces; without sizes, as fast as they are read.
struct ChunkedBytes<'a> {
    rest: &'a [u8],
    sizes: &'a [u8],
    nth: usize,
}

impl AsyncRead for ChunkedBytes<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let size = match self.sizes {
            [] => usize::MAX,
            sizes => usize::from(sizes[self.nth % sizes.len()]).max(1),
        };
        self.nth += 1;

        let (piece, rest) = self
            .rest
            .split_at(size.min(into.remaining()).min(self.rest.len()));
        into.put_slice(piece);
        self.rest = rest;
        Poll::Ready(Ok(()))
    }
}
