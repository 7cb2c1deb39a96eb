//! Separate threads for urgent tasks, so that a process busy with requests still sends and answers
//! heartbeats and lease renewals.
//!
//! Tasks of one runtime queue behind each other, and the scheduler makes busy threads wait longest
//! for a processor. Threads with little work get their turn soon, even if all processors are busy.

use std::cell::Cell;
use std::io;
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::task::JoinError;

use crate::clock::boottime;

/// Set of threads with their own runtime. Dropping it ends the threads and abandons their tasks. In
/// a simulation it has no threads and uses the current runtime.
#[derive(Debug)]
pub struct Threads(Option<Runtime>);

/// Runtimes of all [`Threads`] of the process.
static RUNTIMES: Mutex<Vec<Handle>> = Mutex::new(Vec::new());

fn runtimes() -> MutexGuard<'static, Vec<Handle>> {
    RUNTIMES
        .lock()
        .expect("no code panics while holding this lock")
}

/// Shortest time between two tidyings of a thread.
const TIDY_EVERY: Duration = Duration::from_millis(500);

/// Work that each thread of a runtime does now and then before it sleeps.
static TIDY: OnceLock<fn()> = OnceLock::new();

/// Sets that work, once for the process.
pub fn tidy_with(work: fn()) {
    TIDY.get_or_init(|| work);
}

/// Builder of a runtime whose threads do the work of [`tidy_with`].
pub fn runtime() -> Builder {
    thread_local! {
        static TIDIED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }

    let mut builder = Builder::new_multi_thread();
    builder.enable_all().on_thread_park(|| {
        if let Some(tidy) = TIDY.get()
            && boottime() >= TIDIED.get() + TIDY_EVERY
        {
            tidy();
            TIDIED.set(boottime());
        }
    });
    builder
}

/// Number of unfinished tasks in the caller's runtime and in all [`Threads`].
pub fn alive_tasks() -> usize {
    let runtimes = runtimes();
    let current = Handle::try_current()
        .ok()
        .filter(|current| runtimes.iter().all(|known| known.id() != current.id()));

    runtimes
        .iter()
        .chain(&current)
        .map(|runtime| runtime.metrics().num_alive_tasks())
        .sum()
}

/// Runs blocking `work` on a separate thread, so that it holds up no async worker, and waits for
/// the result. A simulation runs it in place.
///
/// # Errors
/// When the work panicked, or the process is ending.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(feature = "simulation")]
    if crate::simulation::world().is_some() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}

/// Runs `work`, which may block, after another thread has taken over the other tasks of this one.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    let has_threads =
        Handle::try_current().is_ok_and(|of| of.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_threads {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

impl Threads {
    /// Starts `count` threads. `name` is for debuggers.
    ///
    /// # Errors
    /// When the process may not have more threads.
    pub fn start(count: usize, name: &str) -> io::Result<Self> {
        #[cfg(feature = "simulation")]
        if crate::simulation::world().is_some() {
            return Ok(Self(None));
        }

        let runtime = runtime().worker_threads(count).thread_name(name).build()?;
        runtimes().push(runtime.handle().clone());
        Ok(Self(Some(runtime)))
    }

    /// Handle for spawning tasks on these threads.
    pub fn handle(&self) -> Handle {
        self.0
            .as_ref()
            .map_or_else(Handle::current, |runtime| runtime.handle().clone())
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtimes().retain(|known| known.id() != runtime.handle().id());
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tasks_are_counted_on_all_threads_until_these_end() {
        // Far more than other tests of this process have.
        const MANY: usize = 1000;
        let threads = Threads::start(1, "counted").unwrap();
        for runtime in [threads.handle(), Handle::current()] {
            for _ in 0..MANY {
                drop(runtime.spawn(std::future::pending::<()>()));
            }
        }
        assert_eq!(alive_tasks() / MANY, 2);
        drop(threads);
        assert_eq!(alive_tasks() / MANY, 1);
    }
}
