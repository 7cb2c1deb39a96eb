//! Session of a server: its lease, its batches, and its reaction to each frame of a carrier.

use std::mem::take;
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard::directory::{Revision, Serial};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use super::carriers::{ATTACH, Carriers, Dial, StreamId};
use super::deliveries::Deliveries;
use super::pushes::Pushes;
use super::table::Table;
use super::{Report, Settings, items, millis, texts};

/// Pause before a `sync` after a failure, and while a connection waits for its grant.
const RETRY: Duration = Duration::from_millis(100);

/// Close code of a stream whose session is over, or has a later attachment.
const REPLACED: u16 = 4410;

/// Time for which a load balancer that restarts is away.
const BALANCER_AWAY: Duration = Duration::from_secs(1);

/// Own end of a stream behind a balancer, which no carrier sees.
const BEHIND_BALANCER: &str = "192.0.2.1:1";

/// Open `sync` on the current stream.
struct OpenSync {
    id: u64,
    sent: Instant,
    pending: Vec<Serial>,
}

/// Subscription that a client waits for. It needs a `sync` that is sent after it, also without a
/// new topic, so its `ok` shows that the connection was in the directory until then.
struct Subscription {
    serial: Serial,
    id: Value,
    /// Revision before which the directory lacked a topic of the subscription, or 0.
    revision: Revision,
}

/// State of a server.
pub(super) struct Session {
    pub(super) carriers: Carriers,
    pub(super) table: Table,
    deliveries: Deliveries,
    pushes: Pushes,
    has_balancer: bool,
    /// Fields of each `attach`.
    identity: Value,
    lease: Duration,
    report: Box<dyn Fn(Report) + Send>,
    /// Operations that are repeated until they have results, and their number.
    batch: Vec<Value>,
    seq: u64,
    /// Subscriptions that no `sync` has followed yet, and those that the next success confirms.
    unsent: Vec<Subscription>,
    unconfirmed: Vec<Subscription>,
    sync: Option<OpenSync>,
    last_id: u64,
    /// Time of the next `sync`, unless a change comes first.
    sync_at: Instant,
    has_failed: bool,
    revision: Revision,
}

impl Session {
    pub(super) fn new(settings: Settings, dialer: UnboundedSender<Dial>) -> Self {
        let Settings {
            name,
            carriers,
            has_balancer,
            policy,
            lease,
            used_serials,
            seed,
            report,
        } = settings;
        Self {
            carriers: Carriers::new(carriers, dialer, Rng::with_seed(seed)),
            identity: json!({ "gateway": name, "nonce": format!("{seed:x}"), "lease_ms": lease.as_millis() }),
            table: Table::new(name, policy, used_serials),
            deliveries: Deliveries::default(),
            pushes: Pushes::default(),
            has_balancer,
            lease,
            report,
            batch: Vec::new(),
            seq: 0,
            unsent: Vec::new(),
            unconfirmed: Vec::new(),
            sync: None,
            last_id: ATTACH,
            sync_at: Instant::now(),
            has_failed: false,
            revision: 0,
        }
    }

    /// Sends the results, the `sync` and the attempt that are due.
    pub(super) fn advance(&mut self) {
        self.deliveries.advance(&self.table, &self.carriers);
        self.carriers.advance(self.wants_carrier());
        self.pushes.advance(&self.carriers);
        let has_news =
            self.batch.is_empty() && !(self.table.changes.is_empty() && self.unsent.is_empty());
        let is_due = self.sync_at <= Instant::now() || (has_news && !self.has_failed);
        if let Some(stream) = self
            .carriers
            .current()
            .filter(|_| is_due && self.sync.is_none())
        {
            self.send_sync(stream);
        }
    }

    /// Closes all streams as a load balancer that restarts. Returns `false` if there is none.
    pub(super) fn restart_balancer(&mut self) -> bool {
        if self.has_balancer {
            let what = String::from("loses its balancer for a second");
            (self.report)(Report::Event("restarts of a balancer", what));
            self.carriers.cut(BALANCER_AWAY);
            self.sync = None;
        }
        self.has_balancer
    }

    fn wants_carrier(&self) -> bool {
        let is_late = self
            .sync
            .as_ref()
            .is_some_and(|sync| sync.sent.elapsed() > self.lease / 4);
        is_late || self.has_failed || self.carriers.is_lacking()
    }

    fn send_sync(&mut self, stream: StreamId) {
        if self.batch.is_empty() {
            self.batch = take(&mut self.table.changes);
            self.seq += u64::from(!self.batch.is_empty());
            self.unconfirmed.append(&mut self.unsent);
        }
        self.last_id += 1;
        let sync = OpenSync {
            id: self.last_id,
            sent: Instant::now(),
            pending: self.table.pending(),
        };
        let mut body = json!({ "pending": sync.pending });
        if !self.batch.is_empty() {
            (body["seq"], body["ops"]) = (json!(self.seq), json!(self.batch));
        }
        self.carriers.send(
            stream,
            json!({ "type": "sync", "id": sync.id, "body": body }),
        );
        self.sync = Some(sync);
    }

    /// Handles a frame of a client.
    pub(super) fn read_client(&mut self, serial: Serial, frame: &Value) {
        match frame["type"].as_str() {
            Some("subscribe") => {
                let is_new = self.table.subscribe(serial, texts(&frame["topics"]));
                let revision = if is_new { self.revision + 1 } else { 0 };
                self.unsent.push(Subscription {
                    serial,
                    id: frame["id"].clone(),
                    revision,
                });
            }
            Some("ack") => self
                .table
                .acknowledge(serial, frame["seq"].as_u64().unwrap_or_default()),
            Some("push") => self.pushes.add(serial, frame.clone()),
            Some("restart_balancer") => drop(self.restart_balancer()),
            Some("answer") => self.deliveries.answer(serial, frame, &self.carriers),
            _ => self
                .table
                .send(serial, json!({ "type": "error", "re": frame["id"] })),
        }
    }

    /// Handles a frame of a carrier.
    pub(super) fn read(&mut self, stream: StreamId, frame: &Value) {
        if !self.carriers.hear(stream) {
            return;
        }
        match (frame["type"].as_str(), frame["seq"].as_u64()) {
            (Some("hello"), _) if self.carriers.is_attempt(stream) => self.attach(stream, frame),
            (Some("response"), _) => self.responded(stream, frame),
            (Some("move"), _) => self.carriers.leave(stream),
            (Some("cutover"), _) => self.carriers.close_before(stream),
            (Some("cancel"), _) => {
                self.deliveries
                    .cancel(stream, frame["re"].as_u64(), &self.table)
            }
            (Some("deliver"), Some(seq)) => {
                self.deliveries.start(
                    (stream, seq),
                    &frame["body"],
                    &mut self.table,
                    &self.carriers,
                );
            }
            (_, Some(seq)) => self
                .carriers
                .send(stream, json!({ "type": "result", "re": seq, "body": {} })),
            _ => {}
        }
    }

    /// Handles the end of a stream.
    pub(super) fn closed(&mut self, stream: StreamId, code: Option<u16>) {
        if code == Some(1008) {
            self.broken(
                "a sound process is accepted",
                format!("stream {stream} was closed with 1008"),
            );
        }
        if self.carriers.current() == Some(stream) {
            (self.report)(Report::Event(
                "streams lost",
                format!("stream {stream} is closed with {code:?}"),
            ));
            if code == Some(REPLACED) {
                self.refused("the close code 4410");
            }
            self.sync = None;
        }
        self.deliveries.cancel(stream, None, &self.table);
        self.carriers.close(stream);
    }

    fn attach(&mut self, stream: StreamId, hello: &Value) {
        if !self.wants_carrier() {
            return self.carriers.close(stream);
        }
        let mut body = self.identity.clone();
        if let Some(epoch) = self.table.epoch {
            body["session"] = json!(format!("s-{epoch}"));
        }
        if self.has_balancer && hello["version"].as_u64() >= Some(2) {
            body["socket"] = json!(BEHIND_BALANCER);
        }
        (self.report)(Report::Event(
            "attempts to attach",
            format!("asks {} on stream {stream}", hello["gateway"]),
        ));
        self.carriers
            .attach(stream, millis(&hello["heartbeat_ms"]), body);
    }

    fn responded(&mut self, stream: StreamId, frame: &Value) {
        let (id, status) = (
            frame["re"].as_u64().unwrap_or_default(),
            frame["status"].as_u64().unwrap_or_default(),
        );
        if self.pushes.settle(id, &frame["body"], &self.table) {
            return;
        }
        if matches!(status, 400 | 409 | 413) || frame["body"]["error"]["code"] == "conflict" {
            self.broken(
                "a sound process is accepted",
                format!("stream {stream} answers {frame}"),
            );
        }
        if id == ATTACH && self.carriers.is_attempt(stream) {
            return match status {
                200 => self.attached(stream, &frame["body"]),
                _ => self.carriers.close(stream),
            };
        }
        let Some(sync) = self.sync.take_if(|sync| sync.id == id) else {
            return;
        };
        self.has_failed = status != 200;
        self.sync_at = Instant::now() + RETRY;
        match status {
            200 => self.synced(&sync, &frame["body"]),
            410 | 412 => {
                self.refused(&frame.to_string());
                self.carriers.leave(stream);
                if status == 410 {
                    self.table.serve_until = Instant::now();
                }
            }
            _ => {}
        }
    }

    /// Judges the news of the current stream that its session is over or has a later attachment.
    ///
    /// The stream was open until now. If it is also the latest one and the lease lasts, nothing but
    /// a former attachment or an early expiry can be the cause.
    fn refused(&self, evidence: &str) {
        if self.carriers.latest_address().is_some() && self.table.has_lease() {
            let what = format!(
                "the latest stream of s-{} got {evidence}",
                self.table.epoch.unwrap_or_default()
            );
            self.broken("I3 an attached session lasts for its lease", what);
        }
    }

    fn attached(&mut self, stream: StreamId, response: &Value) {
        let sent = self.carriers.attached(stream);
        let epoch = response["session"]
            .as_str()
            .and_then(|id| id.strip_prefix("s-")?.parse().ok());
        let epoch = epoch.expect("a response names its session");
        let is_same = self.table.epoch == Some(epoch);
        let kind = if is_same {
            "changes of carrier"
        } else {
            "stream sessions"
        };
        (self.report)(Report::Event(
            kind,
            format!("has s-{epoch} on stream {stream}"),
        ));
        if !is_same && self.has_balancer && self.table.has_lease() {
            let what = format!("s-{epoch} replaces a session whose lease still lasts");
            self.broken("I3 no false offline behind a balancer", what);
        }
        if !is_same {
            (self.batch, self.seq) = (Vec::new(), 0);
            self.table.restart(epoch);
            self.unsent.append(&mut self.unconfirmed);
        }
        (self.sync, self.has_failed, self.sync_at) = (None, false, Instant::now());
        self.renewed(sent, response);
    }

    fn synced(&mut self, sync: &OpenSync, response: &Value) {
        if response["error"].is_null() {
            for (operation, result) in take(&mut self.batch)
                .iter()
                .zip(items(&response["results"]))
            {
                if operation["op"] == "register" {
                    self.table
                        .settle(operation["serial"].as_u64().unwrap_or_default(), result);
                }
            }
            for Subscription {
                serial,
                id,
                revision,
            } in take(&mut self.unconfirmed)
            {
                let kind = if self.table.is_granted(serial) {
                    "ok"
                } else {
                    "error"
                };
                self.table.send(
                    serial,
                    json!({ "type": kind, "re": id, "revision": revision }),
                );
            }
        }
        for (serial, granted) in sync.pending.iter().zip(items(&response["granted"])) {
            self.table.settle(*serial, &json!({ "granted": granted }));
        }
        if self.batch.is_empty() && self.table.pending().is_empty() {
            self.sync_at = sync.sent + millis(&response["renew_every_ms"]);
        }
        self.renewed(sync.sent, response);
    }

    fn renewed(&mut self, sent: Instant, response: &Value) {
        self.table.serve_until = self
            .table
            .serve_until
            .max(sent + millis(&response["serve_ms"]));
        self.revision = self
            .revision
            .max(response["revision"].as_u64().unwrap_or_default());
        items(&response["requests"]).for_each(|request| self.table.release(request));
    }

    fn broken(&self, promise: &'static str, evidence: String) {
        (self.report)(Report::BrokenPromise(promise, evidence));
    }
}
