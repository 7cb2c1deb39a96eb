//! The common suite over a real stream, and the failures that only the embedded engine has.

mod backup;
mod bench;
mod file;
mod frames;
mod memory_log;
mod replication;
mod reviews;
mod shares;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::{BoxFuture, join_all, ready};
use switchboard_directory::StoreChoice;
use switchboard_peer::links::{Identity, IncomingLink, Routes, greet};
use switchboard_push::storage::store::MessageStore;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::Listener;
use switchboard_test_support::golden;
use switchboard_wire::peer::{Hello, Purpose};
use switchboard_wire::stored::{ReadFrom, StoreError};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::connection::Connections;
use super::file::{DAMAGED, NAME};
use super::placement::Placement;
use super::*;
use crate::suite::{
    Fixture, append, bodies, keyed, message, read_all, request, run_suite, stream, try_append,
    wait_until, wait_until_up,
};
use memory_log::{Entries, MemoryLog, RESERVE};

/// Directory that all processes of a test see at once.
#[derive(Debug, Default)]
struct Members {
    log: Arc<Lock<Entries>>,
    addresses: Lock<BTreeMap<u64, String>>,
}

impl Placement for Members {
    fn choice(&self) -> Option<StoreChoice> {
        Some(StoreChoice::new(self.log.lock().leader + 1, false))
    }

    fn addresses(&self) -> BoxFuture<'_, Option<BTreeMap<u64, String>>> {
        Box::pin(ready(Some(self.addresses.lock().clone())))
    }
}

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../tests/golden")
        .join(name)
}

/// Bytes of the golden file of a format. Its fixture has each run of equal bytes as its length and
/// its byte.
fn golden_file(format: u32) -> Vec<u8> {
    let packed = golden::read(&fixture(&format!("message-store-{format}.hex")));
    let runs: Vec<(usize, u8)> = postcard::from_bytes(&packed).unwrap();
    runs.into_iter()
        .flat_map(|(length, byte)| vec![byte; length])
        .collect()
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
    hosting: JoinSet<FileError>,
    size_max: u64,
    free: Arc<AtomicU64>,
    /// Held to stall the store's thread.
    disk: Arc<Lock<()>>,
    copy: Vec<u8>,
    _tasks: JoinSet<()>,
    dir: TempDir,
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

impl StoreNode {
    /// Starts the next node of a cluster. The first one begins an empty store.
    async fn join(members: Arc<Members>) -> Self {
        let node = Self::beside(members).await;
        if node.id == 1 {
            node.host().replicate(StoreChoice::NOBODY).await.unwrap();
        }
        node
    }

    async fn beside(members: Arc<Members>) -> Self {
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let id = members.addresses.lock().len() as u64 + 1;
        members
            .addresses
            .lock()
            .insert(id, listener.address().to_string());
        members.log.lock().nodes = id;

        let (routes, hello) = dialing();
        let state = watch::Sender::new(NodeState::Stopped);
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, state.subscribe()));
        let mut node = Self {
            client: EmbeddedClient::new(Arc::clone(&members) as _, routes, hello, None),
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

    /// Starts a host that knows no entry.
    fn start_host(&mut self) {
        let (engine, queue) = Engine::new(EngineSettings {
            node: self.id,
            dir: self.dir.path().into(),
            size_max: self.size_max,
            process: "".into(),
        });
        let log = Arc::new(MemoryLog {
            node: self.id,
            entries: Arc::clone(&self.members.log),
            free: Arc::clone(&self.free),
            disk: Arc::clone(&self.disk),
        });
        let (routes, hello) = dialing();
        let nodes = Connections::new(routes, hello, Arc::clone(&self.members) as _);

        let host = Arc::new(Host::beside(engine, log, nodes));
        let name = ["node 1", "node 2"][self.id as usize - 1];
        self.state
            .send_replace(NodeState::Running(Arc::clone(&host), name));
        self.hosting.spawn(async move { host.run(queue).await });
    }

    /// Restarts after a snapshot, so that the log can't make up for a change of the file.
    async fn restart_without_log(&mut self, change: impl FnOnce(&mut Self)) {
        self.host().engine.sync().await.unwrap();
        self.members.log.lock().purge();
        self.restart(change).await;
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
        self.members
            .log
            .lock()
            .engines
            .retain(|(id, _)| *id != self.id);
        // The thread drops its log after the file.
        wait_until("the file is closed", async || {
            Arc::strong_count(&self.disk) == 1
        })
        .await;
    }

    async fn resume(&mut self) {
        self.start_host();
        self.members.log.lock().attach(self.id, &self.host().engine);
    }

    async fn save_copy(&mut self) {
        self.restart_without_log(|node| node.copy = fs::read(node.file()).unwrap())
            .await;
    }

    async fn roll_back(&mut self) {
        self.restart_without_log(|node| fs::write(node.file(), &node.copy).unwrap())
            .await;
    }

    async fn flush(&mut self) {
        self.restart_without_log(|node| fs::remove_file(node.file()).unwrap())
            .await;
    }

    async fn limit_size(&mut self) {
        self.restart(|node| node.size_max = 1 << 20).await;
    }
}

run_suite!(StoreNode);

#[tokio::test]
async fn a_single_node_sets_a_damaged_file_aside_and_shows_a_gap() {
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
        node.restart_without_log(|node| {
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
    assert_eq!(store.delete(room.clone(), None).await, Ok(1));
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
async fn only_keyed_messages_for_a_frozen_leader_go_to_its_successor() {
    let one = StoreNode::running().await;
    let _two = StoreNode::join(Arc::clone(&one.members)).await;
    let room = stream("room");
    one.state.send_replace(NodeState::Frozen);

    let sent =
        [message(&room, "a"), keyed(&room, "b", "k", 1)].map(|it| try_append(one.store(), it));
    let (results, ()) =
        tokio::join!(biased; join_all(sent), async { one.members.log.lock().leader = 1 });
    assert!(
        matches!(results[..], [Err(StoreError::Unknown(_)), Ok(_)]),
        "{results:?}"
    );
    assert_eq!(bodies(&read_all(one.store(), &room).await), ["b"]);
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
