//! Locks for state that no panic can leave half-changed.

use std::sync::{Mutex, MutexGuard};

use crossbeam_utils::sync::{ShardedLock, ShardedLockReadGuard, ShardedLockWriteGuard};

/// Mutex whose critical sections never panic, so that its users need no error path for a poisoned
/// lock.
#[derive(Debug, Default)]
pub struct Lock<T>(Mutex<T>);

impl<T> Lock<T> {
    /// Creates a lock with its first value.
    pub const fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    /// Waits for exclusive access.
    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0
            .lock()
            .expect("no code panics while holding this lock")
    }
}

/// Lock for state that all threads read all the time. Readers on different threads seldom share a
/// lock, and a writer takes those of all.
#[derive(Debug, Default)]
pub struct ReadMostly<T>(ShardedLock<T>);

impl<T> ReadMostly<T> {
    /// Creates a lock with its first value.
    pub fn new(value: T) -> Self {
        Self(ShardedLock::new(value))
    }

    /// Waits for shared access.
    #[track_caller]
    pub fn read(&self) -> ShardedLockReadGuard<'_, T> {
        self.0
            .read()
            .expect("no code panics while holding this lock")
    }

    /// Waits for exclusive access.
    #[track_caller]
    pub fn write(&self) -> ShardedLockWriteGuard<'_, T> {
        self.0
            .write()
            .expect("no code panics while holding this lock")
    }
}
