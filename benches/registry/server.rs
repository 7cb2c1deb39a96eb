//! WebSocket server as teams write it, with its registry in Redis. Runs as a process of its own.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use redis::aio::PubSub;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at};
use tokio_tungstenite::tungstenite::Message as Frame;
use tokio_tungstenite::tungstenite::handshake::server::{Request, Response};

use super::redis_registry::{Message, Registry};

/// First argument of this process.
pub(crate) const ROLE: &str = "server";

/// Maximum number of messages that wait for one client.
const OUTBOX: usize = 1024;

/// Second argument of this process, in JSON.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) name: String,
    /// IP address on which the server listens, on a free port.
    pub(crate) ip: String,
    pub(crate) redis: String,
    pub(crate) is_careful: bool,
    pub(crate) ttl_s: u64,
    pub(crate) renew_every: Duration,
    /// Entries without a socket, to measure the cost of many connections.
    pub(crate) entries: usize,
}

/// State of the server.
struct Server {
    registry: Registry,
    connections: Mutex<HashMap<String, Connection>>,
    opened: AtomicU64,
    handled: AtomicU64,
}

struct Connection {
    serial: u64,
    outbox: mpsc::Sender<String>,
}

/// Serves until the benchmark kills the process. Prints its address when it listens.
pub(crate) async fn run(settings: &str) {
    let Settings {
        name,
        ip,
        redis,
        is_careful,
        ttl_s,
        renew_every,
        entries,
    } = serde_json::from_str(settings).expect("settings of the benchmark");
    let registry = Registry::open(&redis, &name, ttl_s, is_careful)
        .await
        .expect("Redis answers");
    let messages = registry.subscribe(&redis).await.expect("Redis answers");
    let entries: Vec<String> = (0..entries).map(|n| format!("{name}-{n}")).collect();
    registry.renew(&entries).await.expect("Redis answers");
    let listener = TcpListener::bind((ip, 0)).await.expect("a free port");
    println!(
        "{}",
        json!({ "clients": listener.local_addr().expect("it listens") })
    );
    let (connections, opened, handled) = Default::default();
    let server = Arc::new(Server {
        registry,
        connections,
        opened,
        handled,
    });
    tokio::join!(
        server.renew(entries, renew_every),
        server.listen(messages),
        accept(&server, listener)
    );
}

async fn accept(server: &Arc<Server>, listener: TcpListener) {
    let mut sockets = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.expect("free file descriptors");
        while sockets.try_join_next().is_some() {}
        let server = Arc::clone(server);
        sockets.spawn(async move { server.serve(stream).await });
    }
}

impl Server {
    /// Serves one client from its upgrade to its end.
    async fn serve(&self, stream: TcpStream) {
        stream.set_nodelay(true).expect("a socket takes the option");
        let mut user = String::new();
        #[expect(clippy::result_large_err, reason = "the library determines the type")]
        let upgrade = |request: &Request, response: Response| {
            let query = request
                .uri()
                .query()
                .and_then(|query| query.strip_prefix("user="));
            user = query.unwrap_or_default().to_owned();
            Ok(response)
        };
        let Ok(mut socket) = tokio_tungstenite::accept_hdr_async(stream, upgrade).await else {
            return;
        };
        let (outbox, mut messages) = mpsc::channel(OUTBOX);
        let serial = self.opened.fetch_add(1, Ordering::Relaxed);
        self.connections()
            .insert(user.clone(), Connection { serial, outbox });
        self.registry.login(&user).await.expect("Redis answers");
        let mut next = Some(json!({ "type": "welcome" }).to_string());
        // Without a next message, the user has another connection.
        while let Some(text) = next {
            if socket.send(Frame::text(text)).await.is_err() {
                break;
            }
            next = tokio::select! {
                message = messages.recv() => message,
                () = ended(&mut socket) => None,
            };
        }
        drop(socket);
        if self.remove(&user, serial) {
            self.registry.logout(&user).await.expect("Redis answers");
        }
    }

    /// Removes a closed connection. Returns whether the user has no newer one here.
    fn remove(&self, user: &str, serial: u64) -> bool {
        let mut connections = self.connections();
        let has_newer = connections
            .get(user)
            .is_some_and(|connection| connection.serial != serial);
        if !has_newer {
            connections.remove(user);
        }
        !has_newer
    }

    /// Renews the entries of all users.
    async fn renew(&self, entries: Vec<String>, every: Duration) {
        let mut turns = interval_at(Instant::now() + every, every);
        loop {
            turns.tick().await;
            let mut users: Vec<String> = self.connections().keys().cloned().collect();
            users.extend_from_slice(&entries);
            for user in self.registry.renew(&users).await.expect("Redis answers") {
                self.connections().remove(&user);
            }
        }
    }

    /// Handles messages of other servers and of services.
    async fn listen(&self, mut messages: PubSub) {
        let mut messages = messages.on_message();
        while let Some(message) = messages.next().await {
            match serde_json::from_slice(message.get_payload_bytes())
                .expect("a message of the benchmark")
            {
                // The task of the socket sees the end of its outbox.
                Message::Close { user } => drop(self.connections().remove(&user)),
                Message::Push { user, text } => {
                    self.handled.fetch_add(1, Ordering::Relaxed);
                    if let Some(connection) = self.connections().get(&user) {
                        // A client that reads too slowly loses the message.
                        let _ = connection
                            .outbox
                            .try_send(json!({ "type": "push", "data": text }).to_string());
                    }
                }
                Message::Count => {
                    let handled = self.handled.load(Ordering::Relaxed);
                    self.registry.report(handled).await.expect("Redis answers");
                }
            }
        }
    }

    fn connections(&self) -> MutexGuard<'_, HashMap<String, Connection>> {
        self.connections
            .lock()
            .expect("no task panics with the lock")
    }
}

/// Reads until the client is gone.
async fn ended(socket: &mut tokio_tungstenite::WebSocketStream<TcpStream>) {
    while let Some(Ok(_)) = socket.next().await {}
}
