//! Custom gateway: a session that is renewed through any process, and its batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;

use super::{Failure, Reply, Service, pause};
use crate::history::{Client, Outcome, Recorder};

/// Maximum wait for one answer. A request to a frozen process is then repeated at another one.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Number of tasks that renew a session. Each chooses its own process, so that one frozen process
/// does not end the session.
const LANES: u32 = 3;

/// Renewals of each task per lease.
const RENEWALS_PER_LEASE: u32 = 4;

/// Treatment of a batch without an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchMode {
    /// The batch is sent once, and its outcome may stay unknown.
    Once,
    /// The batch has a number and is repeated until its outcome is known. Numbered batches are sent
    /// one after the other.
    Numbered,
}

/// Session of a custom gateway.
#[derive(Debug)]
pub struct Session {
    /// Fencing token.
    pub epoch: u64,
    /// Requested lease.
    pub lease: Duration,
    /// Fields that name the process and its session in each request.
    identity: Value,
    service: Service,
    serial: AtomicU64,
    /// Locked during a numbered batch, so that batches arrive in order.
    numbered: Mutex<NumberedBatches>,
    /// Whether a copy of a batch got no answer, and so may renew the session at any later time.
    has_lost_batch: AtomicBool,
    over: AtomicBool,
}

#[derive(Debug)]
struct NumberedBatches {
    /// Number of the next batch.
    next: u64,
    /// Sent batch whose caller stopped waiting before the outcome was known.
    unresolved: Option<Value>,
}

impl Session {
    /// Opens a session for the gateway `name`, which no other client uses, and records each attempt
    /// as `open`. Repeats the request until the session is granted or clients must stop.
    pub async fn open(
        service: &Service,
        client: &mut Client,
        rng: &mut Rng,
        (name, lease): (&str, Duration),
        stop: &watch::Receiver<bool>,
    ) -> Option<Arc<Self>> {
        let lease_ms = u64::try_from(lease.as_millis()).unwrap_or(u64::MAX);
        let body = json!({ "gateway": name, "nonce": format!("{name}-{}", rng.u64(..)), "lease_ms": lease_ms });
        while !*stop.borrow() {
            let url = format!("{}/v1/sessions:sync", service.any(rng));
            let opening = async {
                match service.post(&url, &body, ANSWER_WITHIN).await {
                    Ok(reply) => {
                        Outcome::Ok(json!({ "epoch": epoch_of(&reply), "lease_ms": lease_ms }))
                    }
                    // The request also renews the new session, which may be all that has failed.
                    Err(failure @ Failure::Refused { status: 500.., .. }) => {
                        Outcome::Info(failure.to_string())
                    }
                    Err(failure) => failure.of_write(),
                }
            };
            // The nonce stays the same, so repeating the request after an unknown answer is safe.
            let opened = client
                .perform(("open", name), body.clone(), ANSWER_WITHIN * 2, opening)
                .await;
            if let Outcome::Ok(opened) = opened
                && let Some(epoch) = opened["epoch"].as_u64()
            {
                return Some(Arc::new(Self::granted(service, &body, epoch, lease)));
            }
            pause(Duration::from_millis(100), stop).await;
        }
        None
    }

    fn granted(service: &Service, opening: &Value, epoch: u64, lease: Duration) -> Self {
        // No session has this lease. So a request for a session that is over is refused, and opens
        // none that the history would lack.
        let identity = json!({
            "gateway": opening["gateway"], "nonce": opening["nonce"], "session": format!("s-{epoch}"), "lease_ms": 0,
        });
        Self {
            epoch,
            lease,
            identity,
            service: service.clone(),
            serial: AtomicU64::new(service.used_serials + 1),
            numbered: Mutex::new(NumberedBatches {
                next: 1,
                unresolved: None,
            }),
            has_lost_batch: AtomicBool::new(false),
            over: AtomicBool::new(false),
        }
    }

    /// Name of the session in URL paths.
    pub fn name(&self) -> String {
        format!("s-{}", self.epoch)
    }

    /// Reserves `count` new serials and returns the first.
    pub fn serials(&self, count: u64) -> u64 {
        self.serial.fetch_add(count, Ordering::Relaxed)
    }

    /// Id of the connection with this serial.
    pub fn connection(&self, serial: u64) -> String {
        format!("c-{}-{serial}", self.epoch)
    }

    /// Whether the session is over, according to the directory or because it was ended here.
    pub fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    /// Whether a batch without an answer may still renew the session.
    pub fn has_lost_batch(&self) -> bool {
        self.has_lost_batch.load(Ordering::Relaxed)
    }

    /// Renews the lease at one process, and applies the batch in `body`, if there is one.
    ///
    /// # Errors
    /// With the code `gone` when a renewal finds the session over. A batch may then have been
    /// applied just before the end.
    pub async fn sync(
        &self,
        api: &str,
        mut body: Value,
        within: Duration,
    ) -> Result<Reply, Failure> {
        let is_batch = body["ops"].is_array();
        for (name, value) in self.identity.as_object().into_iter().flatten() {
            body[name] = value.clone();
        }

        let url = format!("{api}/v1/sessions:sync");
        match self.service.post(&url, &body, within).await {
            Ok(reply) if reply.body["error"].is_object() => {
                let is_temporary = reply.body["error"]["temporary"] == true;
                let status = if is_temporary { 503 } else { 409 };
                Err(Failure::of_answer(status, &reply.body))
            }
            Err(Failure::Refused {
                status: 400, why, ..
            }) if why.starts_with("lease_ms") => {
                self.over.store(true, Ordering::Relaxed);
                let why = "the session is over".to_owned();
                if is_batch {
                    return Err(Failure::Unknown(why));
                }
                Err(Failure::Refused {
                    status: 410,
                    code: "gone".to_owned(),
                    why,
                })
            }
            answer => answer,
        }
    }

    /// Renews the session until it is over or `stop` is set. Records each attempt as `renew`, and
    /// unregisters connections that the directory wants released.
    pub async fn keep(self: Arc<Self>, recorder: Recorder, seed: u64, stop: watch::Receiver<bool>) {
        let mut lanes = JoinSet::new();
        for lane in 0..LANES {
            let (session, stop) = (Arc::clone(&self), stop.clone());
            let (client, rng) = (recorder.client(), Rng::with_seed(seed ^ u64::from(lane)));
            lanes.spawn(async move { session.renew_for_ever(client, rng, lane, stop).await });
        }
        while lanes.join_next().await.is_some() {}
    }

    async fn renew_for_ever(
        &self,
        mut client: Client,
        mut rng: Rng,
        lane: u32,
        stop: watch::Receiver<bool>,
    ) {
        let every = self.lease / RENEWALS_PER_LEASE;
        let mut wait = every * lane / LANES;
        while pause(wait, &stop).await && !self.is_over() {
            self.renew(&mut client, &mut rng).await;
            wait = every.mul_f64(0.8 + 0.4 * rng.f64());
        }
    }

    async fn renew(&self, client: &mut Client, rng: &mut Rng) {
        let api = self.service.any(rng);
        let renewing = async {
            match self.sync(&api, json!({}), ANSWER_WITHIN).await {
                Ok(reply) => Outcome::Ok(reply.body),
                Err(failure) => failure.of_write(),
            }
        };
        let outcome = client
            .perform(
                ("renew", &self.name()),
                Value::Null,
                ANSWER_WITHIN * 2,
                renewing,
            )
            .await;

        if let Outcome::Ok(answer) = outcome {
            self.release(rng, &answer).await;
        }
    }

    /// Unregisters the requested connections. The directory hides them already, so readers see no
    /// change.
    async fn release(&self, rng: &mut Rng, answer: &Value) {
        let asked = answer["requests"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|request| request["connection"].as_str());
        let serials = asked.filter_map(|id| id.rsplit_once('-')?.1.parse::<u64>().ok());
        let ops: Vec<Value> = serials
            .map(|serial| json!({ "op": "unregister", "serial": serial }))
            .collect();
        if !ops.is_empty() {
            // After a failure, the next renewal names the connections again.
            self.once(rng, &json!({ "ops": ops })).await.ok();
        }
    }

    /// Sends operations in the format of the HTTP API as one batch.
    ///
    /// # Errors
    /// When the batch was not applied, or its outcome is unknown.
    pub async fn batch(&self, rng: &mut Rng, how: BatchMode, ops: Value) -> Result<Reply, Failure> {
        if how == BatchMode::Once {
            return self.once(rng, &json!({ "ops": ops })).await;
        }
        let mut numbered = self.numbered.lock().await;
        // The caller of the previous batch stopped waiting. The directory accepts no later batch
        // before it.
        if let Some(body) = numbered.unresolved.clone() {
            self.resolve(rng, &body).await.ok();
        }
        let body = json!({ "seq": numbered.next, "ops": ops });
        numbered.next += 1;
        numbered.unresolved = Some(body.clone());
        let answer = self.resolve(rng, &body).await;
        numbered.unresolved = None;
        answer
    }

    /// Repeats a batch until its outcome is known.
    async fn resolve(&self, rng: &mut Rng, body: &Value) -> Result<Reply, Failure> {
        let mut unknown = None;
        loop {
            match self.once(rng, body).await {
                Ok(reply) => return Ok(reply),
                // The session may be over, for example. An earlier copy may still have been applied
                // before.
                Err(
                    failure @ Failure::Refused {
                        status: 400..=428, ..
                    },
                ) => return Err(unknown.unwrap_or(failure)),
                Err(failure @ Failure::Unknown(_)) if self.is_over() => return Err(failure),
                Err(failure @ Failure::Unknown(_)) => unknown = Some(failure),
                Err(Failure::Refused { .. }) => {}
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn once(&self, rng: &mut Rng, body: &Value) -> Result<Reply, Failure> {
        let api = self.service.any(rng);
        let answer = self.sync(&api, body.clone(), ANSWER_WITHIN).await;
        match &answer {
            Err(Failure::Refused { code, .. }) if code == "fenced" => {
                self.over.store(true, Ordering::Relaxed)
            }
            Err(Failure::Unknown(_)) => self.has_lost_batch.store(true, Ordering::Relaxed),
            _ => {}
        }
        answer
    }

    /// Ends the session with one request, recorded as `end`.
    pub async fn end(&self, client: &mut Client, rng: &mut Rng) -> Outcome {
        self.over.store(true, Ordering::Relaxed);
        let url = format!("{}/v1/sessions/{}", self.service.any(rng), self.name());
        let ending = async {
            match self
                .service
                .send(
                    Method::DELETE,
                    &url,
                    &[],
                    Some(&json!({ "nonce": self.identity["nonce"], "fenced": true })),
                    ANSWER_WITHIN,
                )
                .await
            {
                Ok(_) => Outcome::Ok(Value::Null),
                Err(failure) => failure.of_write(),
            }
        };
        client
            .perform(
                ("end", &self.name()),
                Value::Null,
                ANSWER_WITHIN * 2,
                ending,
            )
            .await
    }
}

/// Epoch of the session in an answer.
fn epoch_of(reply: &Reply) -> Option<u64> {
    reply.body["session"]
        .as_str()?
        .strip_prefix("s-")?
        .parse()
        .ok()
}
