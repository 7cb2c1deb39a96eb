//! Embedded store on a directory node: admits requests while the node has the store, and settles
//! what a move has left in its folder.
//!
//! At most one node serves a generation of the store. A node creates a file, or takes a copy into
//! use, only if a confirmed read of the directory names it. The node that hands the store over
//! stops before the leader can record the move.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use switchboard_deadline::Deadline;
use switchboard_directory::StoreChoice;
use switchboard_peer::Directory;
use switchboard_peer::links::Routes;
use switchboard_push::view::View;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::threads::run_blocking;
use switchboard_wire::peer::{Hello, Purpose};
use switchboard_wire::store_copy::{CopyRequest, CopyState};
use switchboard_wire::store_link::{Checkpoint, StoreOperation, StoreOutcome};
use switchboard_wire::stored::StoreError;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connection::Connection;
use super::copies::Copies;
use super::engine::Engine;
use super::error::{EngineError, HostError};
use super::folder::{self, Contents, Handover};
use super::placement::{ClusterChoice, Placement};
use super::worker::{Answer, FileWorker};

/// Shortest and longest interval between two looks at a folder with remains of a move.
const SETTLE_INTERVAL_MIN: Duration = Duration::from_millis(5);
const SETTLE_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// Longest wait for the node with the store to say whether it copies to this one.
const REPORT_WITHIN: Duration = Duration::from_secs(1);

/// Shortest service before a planned stop. Only this opening of the file knows where the streams of
/// the clients begin that have waited for it.
const SERVES_FOR: Duration = Duration::from_secs(1);

/// Longest wait of a node that stops until its callers have read the notice.
const NOTICE_WITHIN: Duration = Duration::from_millis(700);

/// Checkpoint of an answer that says nothing about the file.
const NO_CHECKPOINT: Checkpoint = Checkpoint {
    incarnation: 0,
    commit: 0,
};

/// Embedded store of a node. It stays closed unless the directory chooses this node.
#[derive(Debug)]
pub struct Host {
    pub(super) id: u64,
    pub(super) engine: Engine,
    pub(super) placement: Arc<dyn Placement>,
    routes: Routes,
    hello: Hello,
    /// Answer to all requests while this node does not serve.
    refusal: Lock<Option<StoreError>>,
    /// Time at which this node last began to serve.
    opened: Lock<Option<Instant>>,
    /// Whether a request was refused since the last look at the folder.
    is_wanted: AtomicBool,
    wake: Notify,
    /// Held from a read of the directory until the folder is changed accordingly.
    pub(super) turn: Mutex<()>,
    pub(super) copies: Copies,
    pub(super) stopping: CancellationToken,
    /// Peer links whose callers get a notice of a stop.
    pub(super) links: TaskTracker,
}

impl Host {
    /// Creates the store of the node `id`, without a thread or a file.
    pub fn new(id: u64, engine: Engine, view: Arc<dyn View>, directory: Directory) -> Self {
        let routes = directory.routes().clone();
        let hello = directory.hello(Purpose::Ask);
        Self::placed(
            id,
            engine,
            Arc::new(ClusterChoice { view, directory }),
            routes,
            hello,
        )
    }

    pub(super) fn placed(
        id: u64,
        engine: Engine,
        placement: Arc<dyn Placement>,
        routes: Routes,
        hello: Hello,
    ) -> Self {
        Self {
            id,
            engine,
            placement,
            routes,
            hello,
            refusal: Lock::new(Some(opening(id))),
            opened: Lock::default(),
            is_wanted: AtomicBool::new(false),
            wake: Notify::new(),
            turn: Mutex::default(),
            copies: Copies::default(),
            stopping: CancellationToken::new(),
            links: TaskTracker::new(),
        }
    }

    /// Opens the store when it is asked for, and makes and finishes copies, until the task is
    /// dropped.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.keep_settling(), self.keep_copying());
    }

    async fn keep_settling(&self) {
        loop {
            let has_remains = match self.settle().await {
                Ok(has_remains) => has_remains,
                Err(error) => {
                    self.refuse(error.into());
                    false
                }
            };

            // Each refused request wakes this loop, so its rate needs a limit.
            sleep(SETTLE_INTERVAL_MIN).await;
            let patience = if has_remains {
                SETTLE_INTERVAL_MAX
            } else {
                Duration::MAX
            };
            let _ = Deadline::after(patience).limit(self.wake.notified()).await;
        }
    }

    /// Tells all callers that this node stops as planned, so that they wait for its return.
    pub async fn stop(&self) {
        // The file may be opening.
        let turn = Deadline::after(SERVES_FOR).limit(self.turn.lock()).await;
        let opened = *self.opened.lock();
        if let Some(opened) = opened {
            drop(turn);
            sleep_until(opened + SERVES_FOR).await;
        }

        self.stopping.cancel();
        self.links.close();
        // A caller that is frozen reads the notice later.
        let _ = Deadline::after(NOTICE_WITHIN)
            .limit(self.links.wait())
            .await;
    }

    /// Queues a request, and returns the wait for its answer.
    pub(super) async fn submit(
        self: &Arc<Self>,
        seen: Option<Checkpoint>,
        operation: StoreOperation,
    ) -> BoxFuture<'static, Answer> {
        let host = || Arc::clone(self);
        // Both ends of a move answer these while they do not serve.
        if let StoreOperation::Copy(request) = operation {
            return host()
                .answer(request)
                .map(|state| Ok((StoreOutcome::Copy(state?), NO_CHECKPOINT)))
                .boxed();
        }

        match (self.check_service(), operation) {
            (Err(refusal), _) => ready(Err(refusal)).boxed(),
            (Ok(()), StoreOperation::FirstAppend { key, after }) => {
                let host = host();
                Box::pin(async move {
                    let first = host
                        .engine
                        .run(move |worker| Ok(worker.first_append(&key, after)))
                        .await?;
                    Ok((StoreOutcome::FirstAppend(first), NO_CHECKPOINT))
                })
            }
            (Ok(()), operation) => self.engine.submit(seen, operation).await.boxed(),
        }
    }

    /// Checks that this node serves. If not, it looks whether it should.
    pub(super) fn check_service(&self) -> Result<(), StoreError> {
        if self.stopping.is_cancelled() {
            return Err(StoreError::Paused(format!(
                "node {} has the message store, and stops",
                self.id
            )));
        }
        let Some(refusal) = self.refusal.lock().clone() else {
            return Ok(());
        };

        self.is_wanted.store(true, Ordering::Relaxed);
        self.wake.notify_one();
        Err(refusal)
    }

    fn refuse(&self, refusal: StoreError) {
        *self.refusal.lock() = Some(refusal);
    }

    /// Refuses requests until the next look at the folder has decided otherwise.
    pub(super) fn suspend(&self) {
        self.refuse(opening(self.id));
        self.wake.notify_one();
    }

    pub(super) fn connection(&self) -> Connection {
        Connection::new(
            self.routes.clone(),
            self.hello.clone(),
            Arc::clone(&self.placement),
        )
    }

    pub(super) async fn contents(&self) -> Result<Contents, HostError> {
        let dir = self.engine.dir().to_owned();
        let read = run_blocking(move || folder::contents(&dir))
            .await
            .map_err(std::io::Error::other)
            .flatten();
        read.map_err(|error| EngineError::file(error).into())
    }

    /// Choice of the cluster as of this call.
    pub(super) async fn confirmed_choice(&self) -> Result<Option<StoreChoice>, HostError> {
        let confirmed = self.placement.confirm().await;
        confirmed.map_err(|source| HostError::Unconfirmed {
            node: self.id,
            source,
        })?;
        Ok(self.placement.choice())
    }

    /// Brings the folder in line with the directory. Returns whether it has remains of a move.
    async fn settle(&self) -> Result<bool, HostError> {
        let _turn = self.turn.lock().await;
        if self.refusal.lock().is_none() {
            return Ok(false);
        }

        let is_wanted = self.is_wanted.swap(false, Ordering::Relaxed);
        let Contents {
            has_store,
            has_copy,
            handover,
        } = self.contents().await?;
        if let Some(handover) = handover {
            self.settle_handover(handover).await?;
            return Ok(true);
        }
        if !is_wanted && !has_copy {
            return Ok(false);
        }

        // The owner is asked first: it also forgets a copy once the directory names this node.
        let unwanted_by = if has_copy {
            self.owner_without_copy().await
        } else {
            None
        };

        match self.confirmed_choice().await {
            Ok(Some(choice)) if choice.node == self.id => self.open().await?,
            Ok(choice) => {
                self.refuse(StoreError::Paused(HostError::NotOwner(self.id).to_string()));
                if has_copy && choice == unwanted_by {
                    self.engine.run(FileWorker::discard_copies).await?;
                }
            }
            // A file under the usual name was never handed over, and serves without a majority.
            Err(_) if has_store && is_wanted => self.open().await?,
            Err(error) if !has_copy => return Err(error),
            Err(error) => self.refuse(StoreError::Paused(error.to_string())),
        }
        Ok(has_copy)
    }

    async fn open(&self) -> Result<(), HostError> {
        self.refuse(opening(self.id));
        if !self.stopping.is_cancelled() {
            self.engine.run(FileWorker::admit).await?;

            // No request is admitted before the time is recorded.
            let mut refusal = self.refusal.lock();
            *self.opened.lock() = Some(Instant::now());
            *refusal = None;
        }
        Ok(())
    }

    /// Choice of the cluster, if its node says that it copies nothing to this one.
    async fn owner_without_copy(&self) -> Option<StoreChoice> {
        let choice = self
            .placement
            .choice()
            .filter(|choice| choice.node != self.id)?;

        let owner = self.connection();
        let report = owner.copy(choice.node, CopyRequest::Report, REPORT_WITHIN);
        match report.await.ok()? {
            CopyState::Running { to: Some(to), .. } | CopyState::HandedOver { to, .. }
                if to == self.id =>
            {
                None
            }
            _ => Some(choice),
        }
    }

    async fn settle_handover(&self, handover: Handover) -> Result<(), HostError> {
        self.refuse(StoreError::Paused(format!(
            "the message store moves from node {} to {}",
            self.id, handover.to
        )));

        let Ok(choice) = self.confirmed_choice().await else {
            return Ok(());
        };
        match choice.filter(|choice| choice.generation == handover.generation) {
            // The leader has not recorded the move yet.
            Some(choice) if choice.node == self.id => {}
            Some(_) => self.engine.run(FileWorker::remove_former_store).await?,
            // The cluster has begun another store, maybe instead of the move.
            None => {
                self.engine
                    .run(move |worker| worker.take_back(handover))
                    .await?;
            }
        }
        Ok(())
    }
}

fn opening(node: u64) -> StoreError {
    StoreError::Paused(format!(
        "node {node} opens the message store, and checks its file"
    ))
}
