//! Background load: writers that register users, and record the acknowledged ones.
//!
//! Writers run at full speed while the test waits for registrations, and a little longer. Otherwise
//! they trickle, which leaves the cores to the tests beside this one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::{CustomSession, Http, SYNC, eventually, patience, pause};

/// Registrations at full speed after a wait, so that the next failure hits writes in flight.
const BURST: u64 = 100;

/// Interval of a writer's batches while nobody waits for them.
const TRICKLE: Duration = Duration::from_millis(100);

/// Writers that register one user after the other, each in its own session.
pub struct Load {
    writers: JoinSet<Vec<String>>,
    progress: Arc<Progress>,
}

#[derive(Default)]
struct Progress {
    stop: AtomicBool,
    acknowledged: AtomicU64,
    /// Number of registrations that the test waits for, or has waited for.
    awaited: AtomicU64,
}

impl Load {
    pub fn start(apis: &[String], writers: usize) -> Self {
        Self::start_named(apis, writers, 0)
    }

    /// Starts writers that send their requests with this client, such as one with a key.
    pub fn start_with(http: &Http, apis: &[String], writers: usize) -> Self {
        Self::start_round(http, apis, writers, 0)
    }

    /// Starts writers with new names, so that a cluster can have several loads in turn.
    pub fn start_named(apis: &[String], writers: usize, round: usize) -> Self {
        Self::start_round(&Http::default(), apis, writers, round)
    }

    fn start_round(http: &Http, apis: &[String], writers: usize, round: usize) -> Self {
        let mut load = Self {
            writers: JoinSet::new(),
            progress: Arc::default(),
        };
        for writer in round * writers..(round + 1) * writers {
            load.writers.spawn(write(
                http.clone(),
                writer,
                apis.to_vec(),
                Arc::clone(&load.progress),
            ));
        }
        load
    }

    /// Keeps the writers at full speed until they finish.
    pub fn flood(&self) {
        self.progress.awaited.store(u64::MAX, Ordering::Relaxed);
    }

    /// Waits for this number of further acknowledged registrations.
    pub async fn more(&self, count: u64) {
        let mut now = self.progress.acknowledged.load(Ordering::Relaxed);
        let enough = now + count;
        self.progress.awaited.fetch_max(enough, Ordering::Relaxed);
        while now < enough {
            now = eventually("registrations go on", async || {
                Some(self.progress.acknowledged.load(Ordering::Relaxed))
                    .filter(|later| *later > now)
            })
            .await;
        }
    }

    /// Stops the writers, and returns the users whose registration was acknowledged.
    pub async fn finish(mut self) -> Vec<String> {
        self.progress.stop.store(true, Ordering::Relaxed);
        let mut users = Vec::new();
        while let Some(of_one) = self.writers.join_next().await {
            users.extend(of_one.unwrap());
        }
        users
    }
}

/// Interval of the renewals. Writers have the maximum lease of 60 s, so that it survives the
/// failures of a test.
const RENEW_EVERY: Duration = Duration::from_secs(20);

/// Registers users in numbered batches. Each batch is repeated at one API after the other until it
/// is answered.
async fn write(
    http: Http,
    writer: usize,
    apis: Vec<String>,
    progress: Arc<Progress>,
) -> Vec<String> {
    let open = json!({ "gateway": format!("writer-{writer}"), "nonce": "n", "lease_ms": 60_000 });
    let opened = answered(&http, &apis, &open).await;
    let session = CustomSession::new(&http, open, &opened);
    tokio::spawn(renew(session.clone(), apis.clone()));
    let mut users = Vec::new();
    let mut trickle = interval(TRICKLE);
    trickle.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for seq in 1.. {
        if progress.stop.load(Ordering::Relaxed) {
            break;
        }
        let of_batch: Vec<String> = (0..4).map(|n| format!("w{writer}-{seq}-{n}")).collect();
        let ops: Vec<Value> = of_batch
            .iter()
            .zip(seq * 4..)
            .map(|(user, serial)| json!({ "op": "register", "serial": serial, "user": user }))
            .collect();
        let batch = session.request(json!({ "seq": seq, "ops": ops }));
        let done = answered(&http, &apis, &batch).await;
        assert_eq!(done["session"], session.id, "the session is over");
        let acknowledged = progress.acknowledged.fetch_add(4, Ordering::Relaxed);
        users.extend(of_batch);
        if acknowledged.saturating_sub(BURST) > progress.awaited.load(Ordering::Relaxed) {
            trickle.tick().await;
        }
    }
    users
}

/// Renews a lease until the test is over, because the test looks for the registrations at its end.
async fn renew(session: CustomSession, apis: Vec<String>) {
    let mut ticks = interval(RENEW_EVERY);
    loop {
        ticks.tick().await;
        for api in &apis {
            if session.renew(api).await {
                break;
            }
        }
    }
}

/// Repeats a request at one API after the other until it succeeds.
async fn answered(http: &Http, apis: &[String], body: &Value) -> Value {
    let give_up = Instant::now() + patience();
    for api in apis.iter().cycle() {
        assert!(
            Instant::now() < give_up,
            "in vain waited {:?} for an answer to {SYNC}",
            patience()
        );
        match http.try_post(api, SYNC, body).await {
            Some(answer) if answer.status == 200 && answer.body["error"].is_null() => {
                return answer.body;
            }
            Some(answer) => {
                assert_eq!(
                    answer.body["error"]["temporary"], true,
                    "{SYNC} {body}: {} {}",
                    answer.status, answer.body
                );
            }
            None => {}
        }
        pause().await;
    }
    unreachable!("there is at least one API")
}
