//! Child processes that have ended before their test does.

use std::io;
use std::ops::{Deref, DerefMut};

use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use tokio::process::{Child, Command};

/// Child process that is killed when this value is dropped, and has ended by then.
///
/// `kill_on_drop` only sends the signal. A large process then holds the inherited output of its
/// test while it frees its memory, and nextest calls that test leaky.
#[derive(Debug)]
pub struct OwnedChild(Child);

impl OwnedChild {
    /// Starts the command.
    ///
    /// # Errors
    /// When the process can't be started.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        command.spawn().map(Self)
    }
}

impl Deref for OwnedChild {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for OwnedChild {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for OwnedChild {
    fn drop(&mut self) {
        if self.0.start_kill().is_ok() {
            let _ = wait_blocking(&mut self.0);
        }
    }
}

/// Blocks the thread until the process has ended.
pub(crate) fn wait_blocking(child: &mut Child) -> io::Result<()> {
    while child.try_wait()?.is_none() {
        let pid = child
            .id()
            .and_then(pid_of)
            .expect("it has no exit status yet");
        // Leaves the exit status to `try_wait`. The loop repeats an interrupted wait.
        let _ = waitid(
            WaitId::Pid(pid),
            WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
        );
    }
    Ok(())
}

pub(crate) fn pid_of(id: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(id).ok()?)
}
