//! Servers that change behind one address, and rollbacks of a running server.

use switchboard_push::storage::store::MessageStore;
use switchboard_test_kit::poll;
use switchboard_test_support::patience;
use switchboard_wire::stored::{Position, ReadFrom};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::server::{Network, PORT, Server, store_at};
use crate::redis::RedisStore;
use crate::redis::script::sources;
use crate::suite::{
    append, bodies, message, read_all, request, stream, try_append, wait_until, wait_until_up,
};

/// Fate of the open connections of a [`Proxy`] that gets another target.
#[derive(Clone, Copy, PartialEq)]
enum Open {
    Stay,
    End,
    Move,
}

struct Proxy {
    url: String,
    target: watch::Sender<(String, Open)>,
    _tasks: JoinSet<()>,
}

async fn relay(mut client: TcpStream, mut target: watch::Receiver<(String, Open)>) {
    loop {
        let address = target.borrow_and_update().0.clone();
        let Ok(mut server) = TcpStream::connect(address).await else {
            return;
        };
        let change = async {
            while target.changed().await.is_ok() && target.borrow().1 == Open::Stay {}
            target.borrow().1
        };
        tokio::select! {
            biased;
            open = change => if open != Open::Move { return },
            _ = copy_bidirectional(&mut client, &mut server) => return,
        }
    }
}

impl Proxy {
    async fn to(server: &Server) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("redis://{}", listener.local_addr().unwrap());
        let mut tasks = JoinSet::new();
        let (target, targets) = watch::channel((server.address(), Open::Stay));
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(relay(client, targets.clone()));
            }
        });
        Self {
            url,
            target,
            _tasks: tasks,
        }
    }

    fn switch(&self, server: &Server, open: Open) {
        self.target.send_replace((server.address(), open));
    }

    async fn store(&self) -> RedisStore {
        up(store_at(&self.url)).await
    }
}

async fn up(store: RedisStore) -> RedisStore {
    wait_until_up(&store).await;
    store
}

async fn head(store: &RedisStore) -> Position {
    read_all(store, &stream("s")).await.head
}

async fn wait_for_gap(reader: &RedisStore, position: Position) {
    wait_until("the head jumps", async || head(reader).await != position).await;
}

/// Waits until a store reads what another one does.
async fn wait_until_together(store: &RedisStore, other: &RedisStore) {
    wait_until("both use one server", async || {
        wait_until_up(store).await;
        head(store).await == head(other).await
    })
    .await;
}

/// A master, and its former replica, which has all its data and is a master, too.
async fn split(network: &mut Network) -> (Server, Server) {
    let former = network.server("").await;
    let next = network
        .server(&format!("replicaof {} {PORT}", former.ip))
        .await;
    append(&up(former.store()).await, &stream("s"), "kept").await;
    next.catch_up(&former).await;
    next.run("REPLICAOF NO ONE").await;
    (former, next)
}

#[tokio::test]
async fn an_idle_sender_reports_whatever_becomes_of_its_connection() {
    let case = async |open| {
        let Some(mut network) = Network::reserve() else {
            return;
        };
        let (former, next) = split(&mut network).await;
        let proxy = Proxy::to(&former).await;
        let sender = proxy.store().await;
        let reader = up(next.store()).await;
        let position = head(&reader).await;
        append(&sender, &stream("s"), "lost").await;
        proxy.switch(&next, open);
        wait_for_gap(&reader, position).await;
        assert_eq!(bodies(&read_all(&reader, &stream("s")).await), ["kept"]);
    };
    tokio::join!(case(Open::Stay), case(Open::End), case(Open::Move));
}

/// The reader has seen no lost message, and its script is told the name of the former server.
#[tokio::test]
async fn the_first_read_on_a_moved_connection_shows_the_gap() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let former = network.server("").await;
    let next = network.server("").await;
    next.run(&format!("REPLICAOF {} {PORT}", former.ip)).await;
    let proxy = Proxy::to(&former).await;
    let sender = up(former.store()).await;
    let reader = proxy.store().await;
    let position = append(&sender, &stream("s"), "kept").await[0].position;
    next.catch_up(&former).await;
    // With the scripts at hand, only the INFO behind a script can tell the servers apart.
    for source in sources() {
        next.send::<String>(&[b"SCRIPT", b"LOAD", source.as_bytes()])
            .await;
    }
    next.run("REPLICAOF NO ONE").await;
    append(&sender, &stream("s"), "lost").await;
    proxy.switch(&next, Open::Move);
    let read = async || {
        reader
            .read(request(&stream("s"), ReadFrom::After(0)))
            .await
            .ok()
    };
    let page = poll(patience(), read).await.unwrap();
    assert!(
        bodies(&page) == ["kept"] && page.head != position,
        "{page:?}"
    );
}

#[tokio::test]
async fn a_demotion_and_a_promotion_between_two_calls_show_as_a_gap() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let server = network.server("").await;
    let other = network.server("requirepass hush").await;
    let store = up(server.store()).await;
    let position = head(&store).await;
    server.run(&format!("REPLICAOF {} {PORT}", other.ip)).await;
    server.run("REPLICAOF NO ONE").await;
    let read = async || {
        store
            .read(request(&stream("s"), ReadFrom::Last(0)))
            .await
            .ok()
    };
    assert_ne!(poll(patience(), read).await.unwrap().head, position);
}

#[tokio::test]
async fn a_replica_that_takes_writes_acknowledges_no_message() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let server = network.server("replica-read-only no").await;
    let other = network.server("requirepass hush").await;
    let store = up(server.store()).await;
    server.run(&format!("REPLICAOF {} {PORT}", other.ip)).await;
    let result = try_append(&store, message(&stream("s"), "lost")).await;
    assert!(result.is_err(), "{result:?}");
}

#[tokio::test]
async fn a_process_that_leaves_makes_the_others_reconnect_and_they_cause_no_further_gap() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let (former, next) = split(&mut network).await;
    let proxy = Proxy::to(&former).await;
    let first = proxy.store().await;
    let sender = proxy.store().await;
    let reader = up(next.store()).await;
    let position = head(&reader).await;
    proxy.switch(&next, Open::Stay);
    wait_for_gap(&reader, position).await;
    let position = head(&reader).await;
    // One of the two has left, and the first call of the other one meets its fence.
    assert_eq!(
        (head(&first).await, head(&sender).await),
        (position, position)
    );
    assert_eq!(
        append(&sender, &stream("s"), "a").await[0].previous(),
        position
    );
    append(&first, &stream("s"), "b").await;
    assert_eq!(
        bodies(&read_all(&reader, &stream("s")).await),
        ["kept", "a", "b"]
    );
}

#[tokio::test]
async fn a_return_to_a_server_that_stayed_a_master_shows_as_a_gap() {
    let case = async |open| {
        let Some(mut network) = Network::reserve() else {
            return;
        };
        let (former, next) = split(&mut network).await;
        let proxy = Proxy::to(&former).await;
        let store = proxy.store().await;
        let position = head(&store).await;
        proxy.switch(&next, open);
        wait_until_together(&store, &next.store()).await;
        append(&store, &stream("s"), "lost").await;
        proxy.switch(&former, open);
        wait_until_together(&store, &former.store()).await;
        let page = read_all(&store, &stream("s")).await;
        assert!(
            bodies(&page) == ["kept"] && page.head != position,
            "{page:?}"
        );
    };
    tokio::join!(case(Open::Stay), case(Open::End));
}

#[tokio::test]
async fn a_lost_connection_causes_no_gap_and_a_restart_only_one() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let mut server = network.server("").await;
    let first = up(server.store()).await;
    let second = up(server.store()).await;
    let position = append(&first, &stream("s"), "a").await[0].position;
    server.run("CLIENT KILL TYPE normal").await;
    wait_until_together(&first, &second).await;
    assert_eq!(head(&first).await, position);

    server.redis.process.kill().await.unwrap();
    server.redis.restart().await;
    wait_until_up(&first).await;
    let position = head(&first).await;
    wait_until_up(&second).await;
    assert_eq!(head(&second).await, position);
}

#[tokio::test]
async fn an_idle_process_reports_the_rollback_of_a_running_server() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let server = network.server("enable-debug-command yes").await;
    let sender = up(server.store()).await;
    let position = append(&sender, &stream("s"), "kept").await[0].position;
    server.run("SAVE").await;
    append(&sender, &stream("s"), "lost").await;
    server.run("DEBUG RELOAD NOSAVE").await;
    // A process that has seen nothing brings the number of appends back to the lost one.
    let reader = up(server.store()).await;
    append(&reader, &stream("other"), "a").await;
    wait_for_gap(&reader, position).await;
    let position = head(&reader).await;
    server.run("DEBUG RELOAD").await;
    assert_eq!(head(&sender).await, position, "a reload that loses nothing");
}
