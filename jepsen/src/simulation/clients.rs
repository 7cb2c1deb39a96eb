//! Clients of the simulated cluster: users with WebSockets, and readers that ask the nodes.

use std::time::Duration;

use fastrand::Rng;
use futures_util::{SinkExt, StreamExt};
use serde_json::Value;
use switchboard_directory::ConnectionId;
use switchboard_peer::{Directory, Settings};
use switchboard_wire::peer::{Answer, Who};
use switchboard_wire::request::DirectoryRequest;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_tungstenite::tungstenite::Message;

use super::book::Trace;
use crate::sockets::{Socket, WELCOME, open};

/// Maximum wait for a closing handshake, and for a read.
const PATIENCE: Duration = Duration::from_secs(4);

/// Device of a user.
pub(super) struct User {
    pub(super) name: String,
    pub(super) device: String,
    /// Addresses of the gateways for clients.
    pub(super) gateways: Vec<String>,
    pub(super) book: Trace,
    pub(super) rng: Rng,
}

impl User {
    /// Connects, stays for a while and leaves, forever.
    pub(super) async fn run(mut self) {
        loop {
            sleep(Duration::from_millis(self.rng.u64(20..2500))).await;
            let gateway = self.gateways[self.rng.usize(0..self.gateways.len())].clone();
            let stay = Duration::from_millis(self.rng.u64(50..6000));
            let polite = self.rng.bool();
            if let Some(mut socket) = open(
                &gateway,
                &format!("user={}&device={}", self.name, self.device),
            )
            .await
            {
                self.book.count("sockets");
                self.stay(&mut socket, stay).await;
                if polite {
                    let closing = async {
                        let _ = socket.close(None).await;
                        while let Some(Ok(_)) = socket.next().await {}
                    };
                    let _ = timeout(PATIENCE, closing).await;
                }
            }
        }
    }

    /// Reads frames for `stay` after the welcome.
    async fn stay(&mut self, socket: &mut Socket, stay: Duration) {
        let mut until = Instant::now() + WELCOME;
        let who = format!("{}/{}", self.name, self.device);
        while let Ok(Some(Ok(message))) = timeout_at(until, socket.next()).await {
            let Message::Text(text) = message else {
                continue;
            };
            let Ok(frame) = serde_json::from_str::<Value>(text.as_str()) else {
                continue;
            };
            match frame["type"].as_str() {
                Some("welcome") => {
                    until = Instant::now() + stay;
                    told(&self.book, &who, &frame);
                    self.book.count("welcomes");
                }
                Some("rebound") => {
                    told(&self.book, &who, &frame);
                    self.book.count("rebounds");
                }
                Some("goodbye") => self
                    .book
                    .note(format!("{who} is sent away with {}", frame["code"])),
                Some("ping") => {
                    let answered = socket.send(Message::text(r#"{"type":"pong"}"#)).await;
                    if answered.is_err() {
                        return;
                    }
                }
                _ => {}
            }
        }
    }
}

/// Records the connection that a frame contains.
fn told(book: &Trace, who: &str, frame: &Value) {
    let id = frame["connection"]
        .as_str()
        .and_then(|id| id.parse::<ConnectionId>().ok());
    let (granted, revision) = (frame["granted"].as_u64(), frame["revision"].as_u64());
    match (id, granted, revision) {
        (Some(id), Some(granted), Some(revision)) => {
            book.pages().welcomed(who, id, granted, revision)
        }
        _ => book.violate("frames are complete", format!("{who} got {frame}")),
    }
}

/// Waits for the welcome of a socket, and returns whether it arrived in time.
pub(super) async fn welcome(socket: &mut Socket, within: Duration) -> bool {
    let waiting = async {
        while let Some(Ok(message)) = socket.next().await {
            let Message::Text(text) = message else {
                continue;
            };
            if text.as_str().contains(r#""type":"welcome""#) {
                return true;
            }
        }
        false
    };
    timeout(within, waiting).await.unwrap_or(false)
}

/// Service that looks up users at the nodes.
pub(super) struct Reader {
    /// One client of the SDK for each node.
    nodes: Vec<(String, Directory)>,
    users: Vec<String>,
    book: Trace,
    rng: Rng,
}

impl Reader {
    pub(super) fn new(
        cluster: &str,
        nodes: &[(String, String)],
        users: &[String],
        book: Trace,
        rng: Rng,
    ) -> Self {
        let nodes = nodes.iter().map(|(name, address)| {
            let settings = Settings {
                cluster: cluster.to_owned(),
                name: String::from("reader"),
                nodes: vec![address.clone()],
            };
            (name.clone(), Directory::new(settings))
        });
        Self {
            nodes: nodes.collect(),
            users: users.to_vec(),
            book,
            rng,
        }
    }

    /// Looks up random users at random nodes, forever.
    pub(super) async fn run(mut self) {
        loop {
            sleep(Duration::from_millis(self.rng.u64(5..150))).await;
            let node = self.rng.usize(0..self.nodes.len());
            let user = self.users[self.rng.usize(0..self.users.len())].clone();
            self.read(node, &user).await;
        }
    }

    /// Sends one linearizable read, and returns whether it was answered.
    pub(super) async fn read(&self, node: usize, user: &str) -> bool {
        let (name, directory) = &self.nodes[node];
        let floor = self.book.pages().acknowledged;
        let asked = directory.ask_once(DirectoryRequest::Find(vec![Who::User(user.into())]));
        let Ok(Ok(Answer::Found(found))) = timeout(PATIENCE, asked).await else {
            return false;
        };
        let connections = found
            .users
            .iter()
            .flat_map(|user| &user.connections)
            .map(|(id, _)| *id);
        let connections: Vec<ConnectionId> = connections.collect();
        self.book.count("reads");
        self.book
            .pages()
            .read(name, floor, user, found.revision, &connections);
        true
    }

    pub(super) fn nodes(&self) -> usize {
        self.nodes.len()
    }
}
