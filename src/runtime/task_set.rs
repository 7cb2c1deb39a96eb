//! Tasks of one owner, which end with it.

use std::future::Future;

use tokio::task::JoinSet;

use crate::lock::Lock;

/// Tasks of one owner. Dropping the set aborts them.
#[derive(Debug)]
pub struct TaskSet {
    /// Purpose of the tasks, for the log.
    name: &'static str,
    tasks: Lock<JoinSet<()>>,
}

impl TaskSet {
    /// Creates an empty set.
    pub fn new(name: &'static str) -> Self {
        Self {
            name,
            tasks: Lock::default(),
        }
    }

    /// Runs a task. Removes those that have ended, and logs the panics among them.
    pub fn run(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        while let Some(ended) = tasks.try_join_next() {
            if let Err(error) = ended
                && error.is_panic()
            {
                tracing::error!(%error, tasks = self.name, "a task panicked");
            }
        }

        tasks.spawn(task);
    }

    /// Aborts all tasks.
    pub fn abort(&self) {
        self.tasks.lock().abort_all();
    }

    /// Aborts all tasks, and waits until they have ended.
    pub async fn shutdown(&self) {
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
    }
}
