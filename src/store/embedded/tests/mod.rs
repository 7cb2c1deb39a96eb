//! The common suite over a real stream, and the failures that only the embedded engine has.

mod backup;
mod bench;
mod file;
mod frames;
mod moves;
mod reviews;
mod shares;

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all, ready};
use switchboard_directory::StoreChoice;
use switchboard_peer::links::{Identity, IncomingLink, Routes, greet};
use switchboard_push::storage::store::MessageStore;
use switchboard_push::view::FreshnessError;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::Listener;
use switchboard_wire::peer::{Hello, Purpose};
use switchboard_wire::store_copy::PlannedStop;
use switchboard_wire::store_link::StoreOperation;
use switchboard_wire::stored::{ReadFrom, StoreError};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::error::LookupError;
use super::folder::{DAMAGED, NAME};
use super::placement::Placement;
use super::*;
use crate::suite::{
    Fixture, append, bodies, message, read_all, request, run_suite, stream, try_append, wait_until,
    wait_until_up,
};

const RESERVE: u64 = 1 << 20;

/// Directory that all processes of a test see at once.
#[derive(Debug, Default)]
struct Members {
    /// Node with the store, less 1.
    place: AtomicU64,
    addresses: Lock<Vec<String>>,
}

impl Placement for Members {
    fn choice(&self) -> Option<StoreChoice> {
        Some(StoreChoice::new(
            self.place.load(Ordering::SeqCst) + 1,
            false,
        ))
    }

    fn confirm(&self) -> BoxFuture<'_, Result<(), FreshnessError>> {
        Box::pin(ready(Ok(())))
    }

    fn address(&self, node: u64) -> BoxFuture<'_, Result<String, LookupError>> {
        Box::pin(ready(Ok(self.addresses.lock()[node as usize - 1].clone())))
    }

    fn planned_stop(&self) -> BoxFuture<'_, Option<PlannedStop>> {
        Box::pin(ready(None))
    }
}

/// Behaviour of the node towards new and open streams.
#[derive(Debug, Clone)]
enum NodeState {
    Running(Arc<Host>, &'static str),
    Frozen,
    Stopped,
}

/// Node with the store, and a client in another process. The node keeps its port while it is down.
struct StoreNode {
    client: EmbeddedClient,
    state: watch::Sender<NodeState>,
    id: u64,
    members: Arc<Members>,
    /// Task of the host.
    hosting: JoinSet<()>,
    size_max: u64,
    free: Arc<AtomicU64>,
    /// Held to stall the store's thread.
    disk: Arc<Lock<()>>,
    copy: Vec<u8>,
    _tasks: JoinSet<()>,
    dir: TempDir,
    former: TempDir,
}

async fn accept(listener: Listener, state: watch::Receiver<NodeState>) {
    let mut streams = JoinSet::new();
    loop {
        let socket = listener.accept().await.0;
        let mut state = state.clone();
        streams.spawn(async move {
            let thawed = state
                .wait_for(|state| !matches!(state, NodeState::Frozen))
                .await
                .map(|state| state.clone());
            let Ok(NodeState::Running(host, name)) = thawed else {
                return;
            };
            let identity = Identity {
                cluster: "test".into(),
                name: name.into(),
                nonce: "n".into(),
                tls: None,
            };
            let Ok(IncomingLink::Peer { reader, writer, .. }) =
                greet(socket, &identity, None).await
            else {
                return;
            };
            let mut serving = Box::pin(serve(&host, reader, writer));
            tokio::select! {
                biased;
                _ = state.changed() => {}
                _ = &mut serving => return,
            }
            let _ = state
                .wait_for(|state| !matches!(state, NodeState::Frozen))
                .await;
        });
    }
}

fn dialing() -> (Routes, Hello) {
    (
        Routes::new("test", "gateway a"),
        Hello::new("test", "gateway a", Purpose::Ask),
    )
}

fn client(members: &Arc<Members>, local: Option<Arc<Host>>) -> EmbeddedClient {
    let (routes, hello) = dialing();
    EmbeddedClient::new(Arc::clone(members) as _, routes, hello, local)
}

impl StoreNode {
    /// Starts the next node of a cluster.
    async fn join(members: Arc<Members>) -> Self {
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        members
            .addresses
            .lock()
            .push(listener.address().to_string());
        let id = members.addresses.lock().len() as u64;
        let state = watch::Sender::new(NodeState::Stopped);
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, state.subscribe()));
        let mut node = Self {
            client: client(&members, None),
            state,
            id,
            members,
            hosting: JoinSet::new(),
            size_max: SIZE_MAX_DEFAULT,
            free: Arc::new(AtomicU64::new(u64::MAX)),
            disk: Arc::default(),
            copy: Vec::new(),
            _tasks: tasks,
            dir: tempfile::tempdir().unwrap(),
            former: tempfile::tempdir().unwrap(),
        };
        node.resume().await;
        node
    }

    async fn running() -> Self {
        let node = Self::start().await.unwrap();
        wait_until_up(node.store()).await;
        node
    }

    fn file(&self) -> PathBuf {
        self.dir.path().join(NAME)
    }

    fn host(&self) -> Arc<Host> {
        let NodeState::Running(host, _) = self.state.borrow().clone() else {
            panic!("the node is down")
        };
        host
    }

    async fn restart(&mut self, change: impl FnOnce(&mut Self)) {
        self.stop().await;
        change(self);
        self.resume().await;
    }
}

impl Fixture for StoreNode {
    const RESTART_BEGINS_ERA: bool = false;

    async fn start() -> Option<Self> {
        Some(Self::join(Arc::default()).await)
    }

    fn store(&self) -> &dyn MessageStore {
        &self.client
    }

    async fn stop(&mut self) {
        self.state.send_replace(NodeState::Stopped);
        self.hosting.shutdown().await;
        // The thread drops its settings after the file.
        wait_until("the file is closed", async || {
            Arc::strong_count(&self.disk) == 1
        })
        .await;
    }

    async fn resume(&mut self) {
        let free = Arc::clone(&self.free);
        let disk = Arc::clone(&self.disk);
        let disk = Box::new(move || {
            drop(disk.lock());
            DiskSpace {
                free: free.load(Ordering::Relaxed),
                reserve: RESERVE,
            }
        });
        let settings = EngineSettings {
            dir: self.dir.path().into(),
            former_dir: self.former.path().join("messages"),
            size_max: self.size_max,
            disk,
            rules: Box::new(|| None),
            process: "".into(),
        };
        let (routes, hello) = dialing();
        let host = Arc::new(Host::placed(
            self.id,
            Engine::new(settings),
            Arc::clone(&self.members) as _,
            routes,
            hello,
        ));
        self.hosting.spawn(Arc::clone(&host).run());
        self.state.send_replace(NodeState::Running(
            host,
            ["node 1", "node 2"][self.id as usize - 1],
        ));
    }

    async fn save_copy(&mut self) {
        self.restart(|node| node.copy = fs::read(node.file()).unwrap())
            .await;
    }

    /// Leaves no trace, like a disk snapshot: only the checkpoints of the client show the rollback.
    async fn roll_back(&mut self) {
        self.restart(|node| {
            fs::write(node.file(), &node.copy).unwrap();
            file::receipts(node.dir.path())
                .iter()
                .try_for_each(fs::remove_file)
                .unwrap();
        })
        .await;
    }

    async fn flush(&mut self) {
        self.restart(|node| fs::remove_file(node.file()).unwrap())
            .await;
    }

    async fn limit_size(&mut self) {
        self.restart(|node| node.size_max = 1 << 20).await;
    }
}

run_suite!(StoreNode);

#[tokio::test]
async fn an_idle_process_reports_a_rollback_to_a_node_that_has_no_witness_of_its_own() {
    let mut node = StoreNode::running().await;
    let room = stream("room");
    let kept = append(node.store(), &room, "a").await[0].position;
    node.save_copy().await;
    wait_until_up(node.store()).await;
    append(node.store(), &room, "lost").await;
    node.roll_back().await;
    let own = client(&node.members, Some(node.host()));
    wait_until_up(&own).await;
    wait_until("the head jumps", async || {
        read_all(&own, &room).await.head != kept
    })
    .await;
}

#[tokio::test]
async fn a_damaged_file_is_set_aside_and_shows_as_a_gap() {
    let mut node = StoreNode::running().await;
    let room = stream("room");
    let flip = |bytes: &mut Vec<u8>| {
        let found: Vec<usize> = (0..bytes.len())
            .filter(|at| bytes[*at..].starts_with(b"precious"))
            .collect();
        for at in found {
            bytes[at] ^= 1;
        }
    };
    let damages: [fn(&mut Vec<u8>); 3] = [
        flip,
        |bytes| bytes.truncate(5000),
        |bytes| bytes[..4].fill(7),
    ];
    for damage in damages {
        let lost = append(node.store(), &room, "precious").await[0].position;
        node.restart(|node| {
            node.copy = fs::read(node.file()).unwrap();
            damage(&mut node.copy);
            fs::write(node.file(), &node.copy).unwrap();
        })
        .await;
        wait_until_up(node.store()).await;
        let page = read_all(node.store(), &room).await;
        assert!(
            page.oldest.offset > lost.offset && page.entries.is_empty(),
            "{page:?}"
        );
        fs::remove_file(node.dir.path().join(DAMAGED)).unwrap();
    }
}

#[tokio::test]
async fn a_file_that_can_not_be_opened_is_named_and_tried_again() {
    let mut node = StoreNode::running().await;
    node.restart(|node| {
        fs::remove_file(node.file())
            .and_then(|()| fs::create_dir(node.file()))
            .unwrap()
    })
    .await;
    wait_until("the error names the file", async || {
        let refused = try_append(node.store(), message(&stream("room"), "a")).await;
        matches!(refused, Err(StoreError::Unavailable(why)) if why.contains("can't use its file"))
    })
    .await;
    fs::remove_dir(node.file()).unwrap();
    wait_until_up(node.store()).await;
}

#[tokio::test]
async fn the_store_is_full_before_the_log_needs_its_reserve() {
    let node = StoreNode::running().await;
    let room = stream("room");
    let store = node.store();
    let is_full = async |stream| {
        matches!(
            try_append(store, message(stream, "x")).await,
            Err(StoreError::Full(_))
        )
    };
    append(store, &room, &"a".repeat(10_000)).await;
    node.free.store(2 * RESERVE - 1, Ordering::Relaxed);
    assert!(is_full(&room).await);
    let refusal = async || store.usage().await.unwrap().unwrap().refusal;
    assert!(
        refusal()
            .await
            .is_some_and(|why| why.contains("--disk-reserve"))
    );
    assert_eq!(store.delete(room.clone()).await, Ok(1));
    assert_eq!(refusal().await, None);
    assert!(
        !is_full(&room).await,
        "a message takes the place of a deleted one"
    );
    node.free.store(RESERVE + RESERVE / 4, Ordering::Relaxed);
    assert!(is_full(&room).await);
    assert!(matches!(
        store.read(request(&stream("new"), ReadFrom::Last(1))).await,
        Err(StoreError::Full(_))
    ));
    assert_eq!(bodies(&read_all(store, &room).await), ["x"]);
}

#[tokio::test]
async fn callers_of_a_frozen_node_learn_of_it_once_and_then_fail_at_once() {
    let node = StoreNode::running().await;
    let room = stream("room");
    let running = node.state.send_replace(NodeState::Frozen);
    let send = || try_append(node.store(), message(&room, "a"));
    let failures = join_all((0..50).map(|_| send())).await;
    assert!(
        failures
            .iter()
            .all(|failure| matches!(failure, Err(StoreError::Unknown(_)))),
        "{failures:?}"
    );
    wait_until("a call needs no wait", async || {
        matches!(send().now_or_never(), Some(Err(StoreError::Unavailable(_))))
    })
    .await;
    node.state.send_replace(running);
    wait_until_up(node.store()).await;
}

#[tokio::test]
#[allow(
    clippy::await_holding_lock,
    reason = "the lock stands for a disk that hangs"
)]
async fn a_stalled_disk_delays_no_caller_for_long() {
    let node = StoreNode::running().await;
    let room = stream("room");
    let stall = node.disk.lock();
    wait_until("the store refuses at once", async || {
        let failure = try_append(node.store(), message(&room, "a"))
            .await
            .unwrap_err();
        matches!(failure, StoreError::Unavailable(why) if why.contains("waits for its disk"))
    })
    .await;
    drop(stall);
    wait_until_up(node.store()).await;
}

#[tokio::test]
async fn another_process_at_the_address_gets_no_message() {
    let node = StoreNode::running().await;
    node.state
        .send_replace(NodeState::Running(node.host(), "node 2"));
    wait_until("the client notices", async || {
        let result = try_append(node.store(), message(&stream("room"), "a")).await;
        matches!(result.unwrap_err(), StoreError::Unavailable(why) if why.contains("node 2 answers at"))
    })
    .await;
}
