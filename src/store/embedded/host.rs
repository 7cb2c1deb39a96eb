//! Embedded store on a directory node: answers requests, and has the duties of the leader.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all, ready};
use switchboard_deadline::Deadline;
use switchboard_directory::StoreChoice;
use switchboard_peer::Directory;
use switchboard_push::view::View;
use switchboard_runtime::threads::Threads;
use switchboard_wire::peer::Purpose;
use switchboard_wire::store_link::{
    DiskSpace, FirstAppend, SingleCopyPage, StoreOperation, StoreOutcome,
};
use switchboard_wire::stored::StoreError;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::connection::Connections;
use super::copy::DRAFT;
use super::engine::{Answer, Engine, Step, TaskQueue};
use super::erasure::Erasures;
use super::error::{FileError, unexpected};
use super::file::remove_files;
use super::log::Log;
use super::placement::ClusterChoice;
use super::round::NOT_REPLICATED;
use super::worker;

/// Longest wait of a node that stops until its callers have read the notice.
const NOTICE_WITHIN: Duration = Duration::from_millis(700);

/// Shortest interval between two questions for the free space of the other nodes.
const DISKS_EVERY: Duration = Duration::from_secs(1);

/// Longest wait for a page of the single copy. The first one waits for the check of that file.
const PAGE_WITHIN: Duration = Duration::from_secs(60);

/// Embedded store of a node.
pub struct Host {
    pub(super) engine: Engine,
    log: Arc<dyn Log>,
    nodes: Connections,
    erasures: Erasures,
    pub(super) stopping: CancellationToken,
    /// Peer links whose callers get a notice of a stop.
    pub(super) links: TaskTracker,
}

impl std::fmt::Debug for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Host({})", self.id())
    }
}

impl Host {
    /// Joins an engine to the log and to the other nodes.
    pub fn new(
        engine: Engine,
        log: Arc<dyn Log>,
        view: Arc<dyn View>,
        directory: Directory,
    ) -> Self {
        let routes = directory.routes().clone();
        let hello = directory.hello(Purpose::Ask);
        let placement = Arc::new(ClusterChoice { view, directory });
        Self::beside(engine, log, Connections::new(routes, hello, placement))
    }

    pub(super) fn beside(engine: Engine, log: Arc<dyn Log>, nodes: Connections) -> Self {
        // Usually there is no folder, and no copy that a former process has begun.
        let _ = remove_files(&engine.shared.settings.dir, &[DRAFT]);

        Self {
            erasures: Erasures::new(engine.clone(), Arc::clone(&log)),
            engine,
            log,
            nodes,
            stopping: CancellationToken::new(),
            links: TaskTracker::new(),
        }
    }

    pub(super) fn id(&self) -> u64 {
        self.engine.shared.settings.node
    }

    /// Id of the cluster, once this node knows it.
    pub(crate) fn cluster_id(&self) -> Option<u64> {
        self.log.membership().cluster_id
    }

    /// Keeps the file up to the log. Returns the failure with which the node has to end. Dropping
    /// the future ends the thread, which then closes the file.
    pub async fn run(&self, queue: TaskQueue) -> FileError {
        tokio::select! {
            biased;
            Err(failure) = self.work(queue) => failure,
            never = self.follow_disks() => never,
            never = self.purge_on_demand() => never,
        }
    }

    async fn work(&self, TaskQueue(mut queue): TaskQueue) -> Result<(), FileError> {
        let shared = Arc::clone(&self.engine.shared);
        let first = tokio::select! {
            biased;
            task = queue.recv() => task,
            () = shared.applied.notified() => None,
        };

        let threads = Threads::start(1, "store")?;
        let work = worker::run(shared, Arc::clone(&self.log), queue, first);
        let ended = AbortOnDropHandle::new(threads.handle().spawn(work)).await;
        ended.unwrap_or(Err(FileError::Panicked))
    }

    /// Learns the free space of the other nodes while this one serves. All disks fill together.
    async fn follow_disks(&self) -> FileError {
        let shared = &self.engine.shared;
        loop {
            shared.wants_disks.notified().await;

            let others = self.log.membership().others;
            let disks = join_all(others.iter().map(|node| self.disk_of(*node))).await;
            *shared.fullest_disk.lock() = disks.into_iter().flatten().min_by_key(DiskSpace::spare);
            sleep(DISKS_EVERY).await;
        }
    }

    async fn disk_of(&self, node: u64) -> Option<DiskSpace> {
        let answer = self
            .nodes
            .exchange(node, StoreOperation::Disk, Deadline::after(DISKS_EVERY));
        match answer.await {
            Ok(StoreOutcome::Disk(space)) => Some(space),
            _ => None,
        }
    }

    /// Keeps a node that joins later from building another store out of the log.
    async fn purge_on_demand(&self) -> FileError {
        self.engine.shared.wants_purge.notified().await;
        match self.log.purge().await {
            Ok(()) => pending().await,
            Err(error) => FileError::Log(error),
        }
    }

    /// Proposes all records that only this node of the cluster has, and so lets the store begin.
    /// A later call goes on where this one has failed.
    ///
    /// # Errors
    /// If that node does not answer, or this one no longer leads.
    pub async fn replicate(&self, owner: u64) -> Result<(), StoreError> {
        let ended = |error: std::io::Error| StoreError::Unavailable(error.to_string());
        loop {
            let page = if owner == StoreChoice::NOBODY {
                SingleCopyPage::END
            } else {
                let after = self.engine.run(Step::LastKey).await.map_err(ended)?;
                self.page_of(owner, StoreOperation::ReadSingleCopy { after })
                    .await?
            };

            let is_last = page.is_last;
            self.engine
                .run(|done| Step::Replicate(page, done))
                .await
                .map_err(ended)??;
            if is_last {
                return Ok(());
            }
        }
    }

    async fn page_of(
        &self,
        owner: u64,
        operation: StoreOperation,
    ) -> Result<SingleCopyPage, StoreError> {
        let answer = if owner == self.id() {
            self.submit(operation).await.await
        } else {
            self.nodes
                .exchange(owner, operation, Deadline::after(PAGE_WITHIN))
                .await
        };
        match answer {
            Ok(StoreOutcome::SingleCopy(page)) => Ok(page),
            other => Err(unexpected(other)),
        }
    }

    /// Lets the leader remove the records that are due.
    pub fn sweep(&self) {
        self.engine.sweep();
    }

    /// Answers the requests that this node has accepted, and tells all callers that it stops.
    pub async fn stop(&self) {
        self.stopping.cancel();
        self.links.close();
        // A caller that is frozen reads the notice later.
        let _ = Deadline::after(NOTICE_WITHIN)
            .limit(self.links.wait())
            .await;
    }

    /// Queues a request, and returns the wait for its answer.
    pub(super) async fn submit(&self, operation: StoreOperation) -> BoxFuture<'static, Answer> {
        let answer = match operation {
            StoreOperation::Disk => Ok(StoreOutcome::Disk(self.log.disk())),
            StoreOperation::Erase { id } => self.erasures.poll(id).map(StoreOutcome::Erased),
            StoreOperation::FirstAppend { .. } => {
                Ok(StoreOutcome::FirstAppend(FirstAppend::Unknown))
            }
            StoreOperation::ReadSingleCopy { after } => {
                let engine = self.engine.clone();
                return Box::pin(async move {
                    let page = engine.run(|to| Step::ReadSingleCopy(after, to)).await;
                    let page = page.map_err(|error| StoreError::Unavailable(error.to_string()))?;
                    page.map(StoreOutcome::SingleCopy)
                });
            }
            // A file of format 1 stays untouched until all nodes can take its records.
            _ if !self.engine.is_used() => Err(StoreError::NotServing(NOT_REPLICATED.to_owned())),
            _ if self.stopping.is_cancelled() || !self.log.leads() => {
                Err(StoreError::no_leader(self.id()))
            }
            operation => return self.engine.submit(operation).await.boxed(),
        };
        ready(answer).boxed()
    }
}
