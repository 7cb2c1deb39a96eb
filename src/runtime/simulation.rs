//! Interface of a simulated world. A thread that has entered a world takes its network and its
//! clocks from there; all other threads use the real ones.
//!
//! This module is compiled only for jepsen/, which implements the worlds.

use std::cell::RefCell;
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use switchboard_directory::Entry;
use tokio::io::{AsyncRead, AsyncWrite};

/// Environment of a simulated process.
pub trait World: Debug + Send + Sync {
    /// Listens on `host:port`.
    ///
    /// # Errors
    /// When the address is in use, or the host is another machine.
    fn bind(&self, address: &str) -> io::Result<Box<dyn Accept>>;

    /// Connects to `host:port`.
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Pipe>>;

    /// Clock that includes sleep, on the machine of the running process.
    fn boottime(&self) -> Duration;

    /// Wall clock of that machine, in milliseconds since 1970.
    fn wall_ms(&self) -> u64;

    /// Number of serials that a gateway has used when it starts, as if it had run for long.
    fn used_serials(&self) -> u64;

    /// Reports that the running node has applied an entry. Every node must report the same entry
    /// for a revision.
    fn applied(&self, revision: u64, entry: &Entry);
}

/// Simulated listener.
pub trait Accept: Debug + Send + Sync {
    /// Address of the listener.
    fn address(&self) -> SocketAddr;

    /// Accepts the next connection, with the address of its client.
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Pipe, SocketAddr)>>;
}

/// One end of a simulated stream. Dropping a half closes that half.
pub struct Pipe {
    /// Data from the other end.
    pub read: Box<dyn AsyncRead + Send + Sync + Unpin>,
    /// Data to the other end.
    pub write: Box<dyn AsyncWrite + Send + Sync + Unpin>,
}

thread_local! {
    static WORLD: RefCell<Option<Arc<dyn World>>> = const { RefCell::new(None) };
}

/// Makes this thread part of a world.
pub fn enter(world: Arc<dyn World>) {
    WORLD.set(Some(world));
}

/// [`World::used_serials`] of this thread's world; 0 without one.
pub fn used_serials() -> u64 {
    world().map_or(0, |world| world.used_serials())
}

/// World of this thread, if any.
pub fn world() -> Option<Arc<dyn World>> {
    WORLD.with_borrow(Clone::clone)
}
