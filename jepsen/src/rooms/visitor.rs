//! Device that enters and leaves one room, and looks for its user in the room's list.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite::Message;

use super::Venue;
use super::reader::Reader;
use crate::check::rooms::{STAY, Stay};
use crate::history::Client;
use crate::sockets::{Socket, WELCOME, open};

const STAY_MS: Range<u64> = 0..900;
const ABSENCE_MS: Range<u64> = 20..1_200;

/// Device with one socket at a time.
pub(super) struct Visitor<'a> {
    venue: &'a Venue,
    device: String,
    room: &'static str,
    reader: Reader<'a>,
    client: Client,
    rng: Rng,
}

/// Socket after its welcome. Methods that use it return `None` once it is of no more use.
struct Visit {
    user: String,
    socket: Socket,
    welcome: Value,
    requests: u64,
}

impl<'a> Visitor<'a> {
    pub(super) fn new(venue: &'a Venue, nth: usize, room: &'static str, mut rng: Rng) -> Self {
        Self {
            venue,
            device: format!("device-{nth}"),
            room,
            reader: Reader::new(venue, rng.fork()),
            client: venue.recorder.client(),
            rng,
        }
    }

    /// Stays at one gateway, also through its new sessions. Each socket has a new user, so that
    /// no return hides a membership that a dead gateway has left behind.
    pub(super) async fn reside(mut self, gateway: String) {
        for nth in 1_u64.. {
            let user = format!("resident-{nth}-of-{}", self.device);
            if let Some(mut visit) = self.connect(&gateway, &user, "").await {
                while self.stay(&mut visit).await.is_some() {}
                self.note_absence();
            }
            self.wait(ABSENCE_MS).await;
        }
    }

    /// Comes and goes at any gateway until the run is quiet. It closes half of its sockets, and
    /// drops and resumes the others.
    pub(super) async fn hop(mut self, user: &str) {
        let gateways = &self.venue.targets.gateways;
        let mut resume = String::new();
        while !self.venue.quiet.is_cancelled() {
            let gateway = &gateways[self.rng.usize(..gateways.len())];
            if let Some(mut visit) = self.connect(gateway, user, &resume).await {
                self.come_and_go(&mut visit).await;
                self.note_absence();

                resume.clear();
                if self.rng.bool() {
                    // A socket that is broken already needs no close frame.
                    let _ = timeout(WELCOME, visit.socket.close(None)).await;
                } else if let Some(token) = visit.welcome["resume"].as_str() {
                    resume = format!("&resume={token}&seq=0");
                }
            }
            self.wait(ABSENCE_MS).await;
        }
    }

    async fn connect(&self, gateway: &str, user: &str, resume: &str) -> Option<Visit> {
        let query = format!(
            "user={user}&device={}&topics={}{resume}",
            self.device, self.room
        );
        let mut socket = open(gateway, &query).await?;
        let welcome = wait_for(&mut socket, "welcome").await?;
        Some(Visit {
            user: user.to_owned(),
            socket,
            welcome,
            requests: 0,
        })
    }

    /// Leaves the room and returns on one socket, a random number of times.
    async fn come_and_go(&mut self, visit: &mut Visit) -> Option<()> {
        loop {
            self.stay(visit).await?;
            if self.venue.quiet.is_cancelled() {
                continue;
            }
            if self.rng.bool() {
                return Some(());
            }

            self.note_absence();
            visit.request("unsubscribe", self.room).await?;
            self.wait(ABSENCE_MS).await;
            visit.request("subscribe", self.room).await?;
        }
    }

    /// Stays for a while, and reads a list. One in four lists follows the confirmation at once.
    async fn stay(&mut self, visit: &mut Visit) -> Option<()> {
        let user = visit.user.clone();
        self.venue
            .subscribers()
            .insert(self.device.clone(), (self.room, user.clone()));
        if self.rng.u8(..4) > 0 {
            self.wait(STAY_MS).await;
        }
        let list = self.reader.list(self.room).await;

        // The list must have the user only if both the session and the socket have outlasted it.
        let is_registered = self.reader.finds(&user, &visit.welcome["connection"]).await;
        visit.request("unsubscribe", "no-room").await?;
        if is_registered && let Some(list) = list {
            let stay = Stay { user, list };
            self.client.observe(STAY, self.room, json!(stay));
        }
        Some(())
    }

    fn note_absence(&self) {
        self.venue.subscribers().remove(&self.device);
    }

    async fn wait(&mut self, ms: Range<u64>) {
        sleep(Duration::from_millis(self.rng.u64(ms))).await;
    }
}

impl Visit {
    async fn request(&mut self, kind: &str, topic: &str) -> Option<()> {
        self.requests += 1;
        let frame = json!({ "type": kind, "id": self.requests, "topics": [topic] });
        let message = Message::text(frame.to_string());
        self.socket.send(message).await.ok()?;
        wait_for(&mut self.socket, "ok").await.map(drop)
    }
}

/// Next frame of a type; `None` after an error. The wait outlasts a gateway's loss of its session.
async fn wait_for(socket: &mut Socket, kind: &str) -> Option<Value> {
    loop {
        let message = timeout(WELCOME, socket.next()).await.ok()??.ok()?;
        let frame: Value = serde_json::from_slice(&message.into_data()).unwrap_or_default();
        if frame["type"] == kind {
            return Some(frame);
        }
        if frame["type"] == "error" || frame["type"] == "goodbye" {
            return None;
        }
        if frame["type"] == "ping" {
            let pong = Message::text(r#"{"type":"pong"}"#);
            socket.send(pong).await.ok()?;
        }
    }
}
