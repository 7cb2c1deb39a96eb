//! Tasks that wait for the first load, because they must not act on an empty or partial state.

use std::time::Duration;

use futures_util::FutureExt;
use switchboard_deadline::Deadline;
use switchboard_raft::Raft;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// Longest time for which the first requests to the API wait in the listen queue, so that a short
/// load refuses none of them.
const SHORT_LOAD: Duration = Duration::from_millis(250);

/// Set of tasks that begin when the state is loaded.
pub(super) struct TasksAfterLoad {
    raft: Raft,
    tasks: JoinSet<()>,
}

impl TasksAfterLoad {
    pub(super) fn new(raft: Raft) -> Self {
        Self {
            raft,
            tasks: JoinSet::new(),
        }
    }

    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_on(task, &Handle::current());
    }

    pub(super) fn spawn_on(
        &mut self,
        task: impl Future<Output = ()> + Send + 'static,
        runtime: &Handle,
    ) {
        let raft = self.raft.clone();
        let loaded = async move { raft.loaded().await };
        self.tasks.spawn_on(loaded.then(|()| task), runtime);
    }

    pub(super) fn into_set(self) -> JoinSet<()> {
        self.tasks
    }
}

/// Runs the server of the API when the state is loaded, or the load turns out to be long.
pub(super) async fn after_short_load(raft: Raft, serve: impl Future<Output = ()>) {
    let _ = Deadline::after(SHORT_LOAD).limit(raft.loaded()).await;
    serve.await;
}
