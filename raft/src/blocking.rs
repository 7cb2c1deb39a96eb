//! Blocking work, apart from the async workers.

#[cfg(feature = "simulation")]
use std::cell::Cell;

use tokio::task::JoinError;

#[cfg(feature = "simulation")]
thread_local! {
    static SIMULATED: Cell<bool> = const { Cell::new(false) };
}

/// Turns this thread into a simulation, for good.
#[cfg(feature = "simulation")]
pub fn enter() {
    SIMULATED.set(true);
}

/// Whether this thread runs a simulation, and must start no other thread.
#[cfg(feature = "simulation")]
pub(crate) fn is_simulated() -> bool {
    SIMULATED.get()
}

/// Runs `work` where it may block, and waits for it. A simulation has only one thread, and runs the
/// work at once.
///
/// # Errors
/// When the work panicked, or the runtime is about to end.
pub(crate) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(feature = "simulation")]
    if is_simulated() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}
