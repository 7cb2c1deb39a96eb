//! Probes of one process: a registration, a renewal, a read and a push.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_test_kit::{Socket, SocketEvent};
use tokio::time::{Instant, sleep};

use super::available::WITHIN;
use crate::history::Outcome;
use crate::run::client::{Service, Session, pause};
use crate::run::cluster::Host;
use crate::run::context::Context;

/// Lease of the sessions for registrations at directory nodes. No single fault lasts that long.
const LEASE: Duration = Duration::from_secs(60);

/// Timeout of a push in ms, shorter than the wait of its client.
const PUSH_MS: u64 = 1_500;

/// Interval between two reads of a gateway's lease.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Maximum duration of one `renew` operation, after which a new one starts.
const RENEWED_WITHIN: Duration = Duration::from_secs(10);

/// Metric of a gateway's remaining lease.
const LEASE_LEFT: &str = "switchboard_gateway_lease_remaining_seconds";

/// User that stays connected to a gateway and receives pushes.
fn here(gateway: &str) -> String {
    format!("here-{gateway}")
}

/// Probes of one process.
pub(super) struct Probes {
    context: Context,
    place: Host,
    service: Service,
    session: Mutex<Option<Arc<Session>>>,
    count: AtomicU64,
}

impl Probes {
    pub(super) fn new(context: &Context, place: &Host) -> Self {
        let service = Service::of(context, [place.api.clone()]);
        Self {
            context: context.clone(),
            place: place.clone(),
            service,
            session: Mutex::default(),
            count: AtomicU64::new(0),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.place.name
    }

    pub(super) fn is_gateway(&self) -> bool {
        self.place.name.starts_with("gw-")
    }

    /// Opens the session for the probes of a directory node. Returns false if it is missing;
    /// gateways need none.
    pub(super) async fn prepare(&self) -> bool {
        if self.is_gateway() {
            return true;
        }
        let name = format!("probe-{}", self.name());
        let (mut client, mut rng) = (self.context.recorder.client(), Rng::new());
        let opened = Session::open(
            &self.service,
            &mut client,
            &mut rng,
            (name.as_str(), LEASE),
            &self.context.stop,
        )
        .await;
        let Some(session) = opened else {
            return false;
        };

        *self.session.lock().expect("no probe panics") = Some(session);
        true
    }

    /// Replaces the session of a directory node when it is over, until clients must stop. Several
    /// faults in a row can outlast its lease.
    pub(super) async fn keep_session(self: Arc<Self>) {
        while !*self.context.stop.borrow() {
            if self.session().is_over() {
                self.prepare().await;
            }
            pause(LOOK_EVERY, &self.context.stop).await;
        }
    }

    fn session(&self) -> Arc<Session> {
        let session = self.session.lock().expect("no probe panics");
        session.clone().expect("it was prepared")
    }

    /// Sends a linearizable lookup.
    pub(super) async fn read(self: Arc<Self>) -> Outcome {
        let url = format!("{}/v1/users/{}", self.place.api, here("gw-1"));
        match self.service.get(&url, WITHIN).await {
            Ok(reply) => Outcome::Ok(json!({ "revision": reply.revision })),
            Err(failure) => failure.of_read(),
        }
    }

    /// Connects a client to a gateway, or registers a connection through the API of a directory
    /// node.
    pub(super) async fn register(self: Arc<Self>) -> Outcome {
        if self.is_gateway() {
            self.connect().await
        } else {
            self.register_own().await
        }
    }

    async fn connect(&self) -> Outcome {
        // Each client is a new user, so that no user reaches the limit of connections.
        let nth = self.count.fetch_add(1, Ordering::Relaxed);
        let path = format!("/ws?user=probe-{}-{nth}&device=d", self.name());
        let mut socket = match Socket::open(&self.place.clients, &path, WITHIN).await {
            Ok(socket) => socket,
            Err(why) => return Outcome::Fail(why.to_string()),
        };
        loop {
            match socket.event().await {
                SocketEvent::Frame(frame) if frame["type"] == "welcome" => {
                    return Outcome::Ok(json!({ "epoch": frame["epoch"] }));
                }
                SocketEvent::Frame(frame) if frame["type"] == "goodbye" => {
                    return Outcome::Fail(frame.to_string());
                }
                SocketEvent::Frame(_) => {}
                SocketEvent::Closed(code) => return Outcome::Fail(format!("closed with {code:?}")),
            }
        }
    }

    async fn register_own(&self) -> Outcome {
        let session = self.session();
        let serial = session.serials(1);
        let user = format!("probe-{}-{serial}", self.name());
        let register = json!({ "op": "register", "serial": serial, "user": user, "device": "d" });
        let ops = json!({ "ops": [register, { "op": "unregister", "serial": serial }] });
        match session.sync(&self.place.api, ops, WITHIN).await {
            Ok(reply) if reply.body["results"][0]["ok"] == true => Outcome::Ok(Value::Null),
            // Delayed probes can overtake each other after a pause, and the directory refuses a
            // serial below a later one.
            Ok(reply) => Outcome::Fail(reply.body["results"][0]["error"].to_string()),
            Err(failure) => failure.of_write(),
        }
    }

    /// Renews the session through the API of a directory node.
    pub(super) async fn renew(self: Arc<Self>) -> Outcome {
        match self
            .session()
            .sync(&self.place.api, json!({}), WITHIN)
            .await
        {
            Ok(_) => Outcome::Ok(Value::Null),
            Err(failure) => failure.of_write(),
        }
    }

    /// Records each renewal of a gateway's own lease as `renew`, until clients must stop.
    pub(super) async fn follow_lease(self: Arc<Self>) {
        let mut client = self.context.recorder.client();
        let mut left = f64::MAX;
        while !*self.context.stop.borrow() {
            let renewing = async {
                loop {
                    sleep(LOOK_EVERY).await;
                    // The remaining lease only grows through a renewal.
                    let now = self.lease_left().await.unwrap_or(left);
                    if std::mem::replace(&mut left, now) < now {
                        return Outcome::Ok(json!({ "left_ms": (now * 1000.0).round() }));
                    }
                }
            };
            let asked = json!({ "of": [self.name()] });
            client
                .perform(("renew", self.name()), asked, RENEWED_WITHIN, renewing)
                .await;
        }
    }

    /// Remaining lease of the gateway, in seconds.
    async fn lease_left(&self) -> Option<f64> {
        let url = format!("{}/metrics", self.place.api);
        let answer = self.context.http.get(&url, WITHIN).await.ok()?;
        let text = std::str::from_utf8(&answer.body).ok()?;
        text.lines()
            .find(|line| line.starts_with(LEASE_LEFT))?
            .rsplit(' ')
            .next()?
            .parse()
            .ok()
    }

    /// Pushes to the user that stays at a gateway, with an acknowledgement by the client.
    pub(super) async fn push(self: Arc<Self>, gateway: String) -> Outcome {
        let url = format!("{}/v1/users/{}/push", self.place.api, here(&gateway));
        let body = json!({ "data": self.name(), "ack": "client", "timeout_ms": PUSH_MS });
        match self.service.post(&url, &body, WITHIN).await {
            Ok(reply) if reply.body["delivered"].as_u64() > Some(0) => Outcome::Ok(Value::Null),
            Ok(reply) => Outcome::Fail(reply.body["results"].to_string()),
            Err(failure) => failure.of_write(),
        }
    }
}

/// Client that stays connected to a gateway, acknowledges pushes, and reconnects after a close.
pub(super) struct PushTarget {
    context: Context,
    place: Host,
}

impl PushTarget {
    pub(super) fn new(context: &Context, gateway: &Host) -> Self {
        Self {
            context: context.clone(),
            place: gateway.clone(),
        }
    }

    pub(super) async fn stay(self) {
        let path = format!("/ws?user={}&device=d", here(&self.place.name));
        let mut stop = self.context.stop.clone();
        while !*stop.borrow() {
            let began = Instant::now();
            if let Ok(socket) = Socket::open(&self.place.clients, &path, WITHIN).await {
                tokio::select! {
                    () = acknowledge(socket) => {}
                    _ = stop.wait_for(|stop| *stop) => return,
                }
            }
            pause(
                LOOK_EVERY.saturating_sub(began.elapsed()),
                &self.context.stop,
            )
            .await;
        }
    }
}

/// Acknowledges pushes until the socket is closed.
async fn acknowledge(mut socket: Socket) {
    while let SocketEvent::Frame(frame) = socket.event().await {
        if frame["type"] == "push"
            && frame["ack"] == true
            && socket
                .send(&json!({ "type": "ack", "seq": frame["seq"] }))
                .await
                .is_err()
        {
            return;
        }
    }
}
