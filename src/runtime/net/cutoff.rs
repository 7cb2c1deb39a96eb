//! Switch that ends a stream from outside of the task that owns the stream.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Context;

use futures_util::task::AtomicWaker;

/// Switch that makes every further read and write of a stream fail.
#[derive(Debug, Default)]
pub(super) struct Cutoff {
    is_cut: AtomicBool,
    reader: AtomicWaker,
}

impl Cutoff {
    /// Ends the stream, and wakes its reader.
    pub(super) fn cut(&self) {
        self.is_cut.store(true, Ordering::Release);
        self.reader.wake();
    }

    /// Fails if the stream was cut.
    pub(super) fn check(&self) -> io::Result<()> {
        if self.is_cut.load(Ordering::Acquire) {
            let why = "the secret or authority of the other side is no longer trusted";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, why));
        }
        Ok(())
    }

    /// Like [`Self::check`], and a later cut wakes the task.
    pub(super) fn check_as_reader(&self, cx: &Context<'_>) -> io::Result<()> {
        self.reader.register(cx.waker());
        self.check()
    }
}
