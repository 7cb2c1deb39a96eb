//! Open files that sockets never take, whichever part of the process opens them.
//!
//! The system gives out the lowest free descriptor. So if no socket gets one of the highest
//! numbers, these stay for the log and the snapshots.

use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Lowest descriptor that no socket gets.
static SOCKETS_BELOW: AtomicUsize = AtomicUsize::new(usize::MAX);

/// The same for the sockets of HTTP clients, whose number follows that of the requests.
static REQUESTS_BELOW: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Keeps the last of a process's `files` from HTTP clients, for links to other processes. If the
/// process `has_log`, it keeps further ones from all sockets.
pub fn reserve_files(files: usize, has_log: bool) {
    let for_log = if has_log { (files / 32).min(256) } else { 0 };
    let for_links = (files / 64).min(256);

    if has_log {
        SOCKETS_BELOW.store(files - for_log, Relaxed);
    }
    REQUESTS_BELOW.store(files - for_log - for_links, Relaxed);
}

/// Checks that another socket leaves the reserve alone.
pub(super) fn check_socket() -> io::Result<()> {
    check_next(SOCKETS_BELOW.load(Relaxed))
}

/// Checks that an HTTP client may open another socket.
pub(super) fn check_request() -> io::Result<()> {
    check_next(REQUESTS_BELOW.load(Relaxed))
}

/// Checks a socket that a listener has accepted.
pub(super) fn check_accepted(socket: &impl AsRawFd) -> io::Result<()> {
    check(socket, SOCKETS_BELOW.load(Relaxed))
}

fn check_next(below: usize) -> io::Result<()> {
    if below == usize::MAX {
        return Ok(());
    }
    check(&io::stderr().as_fd().try_clone_to_owned()?, below)
}

fn check(file: &impl AsRawFd, below: usize) -> io::Result<()> {
    if usize::try_from(file.as_raw_fd()).is_ok_and(|number| number < below) {
        return Ok(());
    }
    Err(io::Error::other(
        "this process has reached its limit of open files",
    ))
}
