//! Sockets of a server's clients, their topics, and the changes that the directory lacks.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use switchboard::directory::{ConnectionId, Epoch, Handover, Per, Policy, Revision, Serial};
use switchboard::gateway::probe::ServedConnection;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

/// Prefix of the id of a message that may come again.
const KEYED: &str = "m-k-";

/// State of a registration in the current session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Registration {
    Requested,
    /// The place is not free yet.
    Pending,
    Granted,
}

struct Socket {
    user: String,
    device: String,
    topics: BTreeSet<String>,
    outbox: UnboundedSender<Value>,
    registration: Registration,
    /// Latest grant in any session; `None` before the welcome.
    granted: Option<Revision>,
    /// Ids of the written pushes. The `seq` of a push is its position, from 1.
    written: Vec<String>,
    acknowledged: BTreeSet<u64>,
}

/// All sockets of a server.
pub(super) struct Table {
    name: String,
    policy: Policy,
    pub(super) epoch: Option<Epoch>,
    /// End of the time in which exclusive connections are served.
    pub(super) serve_until: Instant,
    /// Operations that are in no batch yet.
    pub(super) changes: Vec<Value>,
    sockets: BTreeMap<Serial, Socket>,
    last_serial: Serial,
}

impl Table {
    pub(super) fn new(name: String, policy: Policy, last_serial: Serial) -> Self {
        let (changes, sockets) = (Vec::new(), BTreeMap::new());
        Self {
            name,
            policy,
            epoch: None,
            serve_until: Instant::now(),
            changes,
            sockets,
            last_serial,
        }
    }

    /// Adds a socket with the `user`, `device` and `topics` of its query.
    pub(super) fn open(&mut self, query: &str, outbox: UnboundedSender<Value>) -> Serial {
        let parameters: BTreeMap<&str, &str> = query
            .split('&')
            .filter_map(|pair| pair.split_once('='))
            .collect();
        let parameter = |name: &str| parameters.get(name).copied().unwrap_or_default();
        let socket = Socket {
            user: parameter("user").to_owned(),
            device: parameter("device").to_owned(),
            topics: BTreeSet::new(),
            outbox,
            registration: Registration::Requested,
            granted: None,
            written: Vec::new(),
            acknowledged: BTreeSet::new(),
        };
        self.last_serial += 1;
        let serial = self.last_serial;
        self.sockets.insert(serial, socket);
        self.subscribe(serial, parameter("topics").split_terminator(','));
        self.changes.push(self.registration(serial));
        serial
    }

    /// Stops serving a socket, which closes it, and unregisters it.
    pub(super) fn remove(&mut self, serial: Serial) {
        let Some(socket) = self.sockets.remove(&serial) else {
            return;
        };
        self.changes
            .push(json!({ "op": "unregister", "serial": serial }));
        for topic in socket.topics {
            if !self.has_topic(&topic) {
                self.changes
                    .push(json!({ "op": "leave", "topics": [topic] }));
            }
        }
    }

    /// Adds topics to a socket, and returns whether the session lacked one of them.
    pub(super) fn subscribe<'a>(
        &mut self,
        serial: Serial,
        topics: impl Iterator<Item = &'a str>,
    ) -> bool {
        let before = self.changes.len();
        for topic in topics {
            let is_new = !self.has_topic(topic);
            let Some(socket) = self.sockets.get_mut(&serial) else {
                break;
            };
            socket.topics.insert(topic.to_owned());
            self.changes
                .extend(is_new.then(|| json!({ "op": "join", "topics": [topic] })));
        }
        self.changes.len() > before
    }

    fn has_topic(&self, topic: &str) -> bool {
        self.sockets
            .values()
            .any(|socket| socket.topics.contains(topic))
    }

    /// Begins an empty session: joins all topics, and registers all sockets again.
    pub(super) fn restart(&mut self, epoch: Epoch) {
        (self.epoch, self.serve_until) = (Some(epoch), Instant::now());
        self.sockets
            .values_mut()
            .for_each(|socket| socket.registration = Registration::Requested);
        let topics: BTreeSet<&String> = self
            .sockets
            .values()
            .flat_map(|socket| &socket.topics)
            .collect();
        let joins = topics
            .into_iter()
            .map(|topic| json!({ "op": "join", "topics": [topic] }));
        self.changes = joins
            .chain(self.sockets.keys().map(|serial| self.registration(*serial)))
            .collect();
    }

    fn registration(&self, serial: Serial) -> Value {
        let Socket {
            user,
            device,
            granted,
            ..
        } = &self.sockets[&serial];
        let (mut operation, per) = match self.policy {
            Policy::Multi { max, per } => (json!({ "policy": "multi", "max": max }), per),
            Policy::OldestWins { per } => (json!({ "policy": "oldest_wins" }), per),
            Policy::NewestWins { per, handover } => {
                let handover = if handover == Handover::Wait {
                    "wait"
                } else {
                    "immediate"
                };
                (
                    json!({ "policy": "newest_wins", "handover": handover }),
                    per,
                )
            }
        };
        (operation["op"], operation["serial"]) = (json!("register"), json!(serial));
        (operation["user"], operation["device"]) = (json!(user), json!(device));
        operation["per"] = json!(if per == Per::User { "user" } else { "device" });
        if let Some(since) = granted {
            operation["since"] = json!(since);
        }
        operation
    }

    /// Acts on the result of a registration, or on a later grant.
    pub(super) fn settle(&mut self, serial: Serial, result: &Value) {
        let id = self.id(serial).to_string();
        let Some(socket) = self.sockets.get_mut(&serial) else {
            return;
        };
        if let Some(granted) = result["granted"].as_u64() {
            socket.registration = Registration::Granted;
            let kind = if socket.granted.replace(granted).is_some() {
                "rebound"
            } else {
                "welcome"
            };
            let frame = json!({ "type": kind, "connection": id, "gateway": self.name, "granted": granted,
                "revision": granted });
            self.send(serial, frame);
        } else if result["pending"] == true {
            socket.registration = Registration::Pending;
        } else if result["error"].is_object() {
            self.evict(
                serial,
                &json!(if result["error"]["temporary"] == true {
                    1013
                } else {
                    4004
                }),
            );
        }
    }

    /// Follows a request to release a connection.
    pub(super) fn release(&mut self, request: &Value) {
        if let Some(serial) = request["connection"].as_str().and_then(|id| self.find(id)) {
            self.evict(serial, &request["code"]);
        }
    }

    fn evict(&mut self, serial: Serial, code: &Value) {
        self.send(serial, json!({ "type": "goodbye", "code": code }));
        self.remove(serial);
    }

    /// Queues a frame. The frames of a socket that has ended are lost.
    pub(super) fn send(&self, serial: Serial, frame: Value) {
        if let Some(socket) = self.sockets.get(&serial) {
            let _ = socket.outbox.send(frame);
        }
    }

    /// Writes the message of a delivery, and returns its `seq` on the socket. A socket that may not
    /// be served now gets a notice in its place.
    pub(super) fn write(&mut self, serial: Serial, message: &Value) -> Option<u64> {
        if !self.serves(serial) {
            self.tell_missed(serial);
            return None;
        }
        let (socket, id) = (
            self.sockets.get_mut(&serial)?,
            message["id"].as_str().unwrap_or_default(),
        );
        if let Some(position) = socket
            .written
            .iter()
            .position(|written| id.starts_with(KEYED) && written == id)
        {
            return Some(position as u64 + 1);
        }
        socket.written.push(id.to_owned());
        let seq = socket.written.len() as u64;
        let frame = json!({ "type": "push", "id": id, "seq": seq, "granted": socket.granted, "event": message["event"],
            "data": message["data"], "ack": message["ack"] == "client" });
        self.send(serial, frame);
        Some(seq)
    }

    /// Tells a client that it may have missed pushes. Before a grant, the greeting says so.
    pub(super) fn tell_missed(&self, serial: Serial) {
        if self.is_granted(serial) {
            self.send(serial, json!({ "type": "missed" }));
        }
    }

    pub(super) fn acknowledge(&mut self, serial: Serial, seq: u64) {
        if let Some(socket) = self.sockets.get_mut(&serial) {
            socket.acknowledged.insert(seq);
        }
    }

    /// Whether a client has acknowledged a push; `None` after the end of its socket.
    pub(super) fn is_acknowledged(&self, serial: Serial, seq: u64) -> Option<bool> {
        Some(self.sockets.get(&serial)?.acknowledged.contains(&seq))
    }

    /// Socket of a connection in the current session.
    pub(super) fn find(&self, connection: &str) -> Option<Serial> {
        let id: ConnectionId = connection.parse().ok()?;
        (Some(id.epoch) == self.epoch && self.sockets.contains_key(&id.serial)).then_some(id.serial)
    }

    /// Subscribers of any of these topics, or `all` sockets.
    pub(super) fn audience(&self, topics: &[&str], all: bool) -> Vec<Serial> {
        let is_meant =
            |socket: &Socket| all || topics.iter().any(|topic| socket.topics.contains(*topic));
        self.sockets
            .iter()
            .filter(|(_, socket)| is_meant(socket))
            .map(|(serial, _)| *serial)
            .collect()
    }

    /// Sockets that wait for their places.
    pub(super) fn pending(&self) -> Vec<Serial> {
        let pending = self
            .sockets
            .iter()
            .filter(|(_, socket)| socket.registration == Registration::Pending);
        pending.map(|(serial, _)| *serial).collect()
    }

    pub(super) fn is_granted(&self, serial: Serial) -> bool {
        self.sockets
            .get(&serial)
            .is_some_and(|socket| socket.registration == Registration::Granted)
    }

    pub(super) fn has_lease(&self) -> bool {
        Instant::now() < self.serve_until
    }

    pub(super) fn serves(&self, serial: Serial) -> bool {
        self.is_granted(serial) && (self.policy.claim().is_none() || self.has_lease())
    }

    pub(super) fn served(&self) -> Vec<ServedConnection> {
        let served = self
            .sockets
            .iter()
            .filter(|(serial, _)| self.serves(**serial));
        let describe = |(serial, socket): (&Serial, &Socket)| ServedConnection {
            id: self.id(*serial),
            user: socket.user.as_str().into(),
            device: socket.device.as_str().into(),
            granted: socket.granted.unwrap_or_default(),
        };
        served.map(describe).collect()
    }

    fn id(&self, serial: Serial) -> ConnectionId {
        ConnectionId {
            epoch: self.epoch.unwrap_or_default(),
            serial,
        }
    }
}
