//! Interface of a simulated world. A thread that has entered a world takes its network and its
//! clocks from there; all other threads use the real ones.
//!
//! This module is compiled only for jepsen/, which implements the worlds.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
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

    /// Duration of the load of a state that the running node begins now.
    fn load_time(&self) -> Duration;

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

/// Variable with the shrunken limits of a real process: `name=value`, separated by commas.
pub const LIMITS_VARIABLE: &str = "SWITCHBOARD_TEST_LIMITS";

static SHRUNKEN: OnceLock<BTreeMap<String, usize>> = OnceLock::new();

/// Shrinks limits for the whole process, in place of [`LIMITS_VARIABLE`] and in its notation.
///
/// # Panics
/// If a limit has been read before.
pub fn shrink(limits: &str) {
    SHRUNKEN
        .set(read_limits(limits))
        .expect("no limit has been read yet");
}

/// Value of a [limit](crate::limit::Limit), if a test has shrunk it.
pub(crate) fn shrunken(name: &str) -> Option<usize> {
    SHRUNKEN
        .get_or_init(|| read_limits(&std::env::var(LIMITS_VARIABLE).unwrap_or_default()))
        .get(name)
        .copied()
}

fn read_limits(limits: &str) -> BTreeMap<String, usize> {
    let read = |limit: &str| {
        let (name, value) = limit.split_once('=')?;
        Some((name.to_owned(), value.parse().ok()?))
    };

    let limits = limits.split(',').filter(|limit| !limit.is_empty());
    limits
        .map(|limit| read(limit).expect("a test writes a limit as name=value"))
        .collect()
}
