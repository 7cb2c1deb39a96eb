//! Workload `available`: steady probes of every process, to measure the pauses of each service.
//!
//! Probes of one kind at one process start at a fixed interval, no matter how long earlier probes
//! take. So a hanging probe hides nothing, and the time between two successes is the pause that the
//! clients of the process see.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use super::definition::{Course, Workload};
use super::probes::{Probes, PushTarget};
use crate::check::availability;
use crate::history::{Client, Outcome};
use crate::limits::Tolerance;
use crate::run::context::Context;

/// Clients of processes that reach a majority see only short pauses.
pub(crate) const AVAILABLE: Workload = Workload {
    name: "available",
    about: "registers, renews, reads and pushes through each process at a steady pace, and measures the pauses",
    proves: &["I3"],
    plan: |plan| plan.tolerance = Tolerance::Nothing,
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |_| Box::pin(async {}),
    },
    checkers: &[availability::check],
};

/// Interval between two probes of one kind at one process.
const EVERY: Duration = Duration::from_millis(100);

/// Maximum wait for an answer.
pub(super) const WITHIN: Duration = Duration::from_secs(2);

/// Interval of the self-check that detects stalls of the harness.
const TICK: Duration = Duration::from_millis(20);
/// Minimum delay that counts as a stall.
const LATE: Duration = Duration::from_millis(30);

/// Probes until clients must stop.
pub(crate) async fn act(context: Context) {
    let mut work = JoinSet::new();
    work.spawn(note_stalls(context.clone()));
    let gateways = context.addresses.gateways.clone();
    for gateway in &gateways {
        work.spawn(PushTarget::new(&context, gateway).stay());
    }
    for place in context.addresses.nodes.iter().chain(&gateways) {
        let probes = Arc::new(Probes::new(&context, place));
        work.spawn(probe(
            context.clone(),
            probes,
            gateways
                .iter()
                .map(|gateway| gateway.name.clone())
                .collect(),
        ));
    }
    while let Some(ended) = work.join_next().await {
        ended.expect("no probe panics");
    }
}

/// Runs all kinds of probes of one process.
async fn probe(context: Context, probes: Arc<Probes>, gateways: Vec<String>) {
    let name = probes.name().to_owned();
    // The session is a registration, too. Without it, a directory node can't be probed.
    if !probes.prepare().await {
        return;
    }
    let mut kinds: Vec<BoxFuture<'_, ()>> = Vec::new();
    let of = vec![name.clone()];
    let probing = |f: &'static str, key: String, of: Vec<String>| (f, key, json!({ "of": of }));
    kinds.push(Box::pin(steadily(
        &context,
        probing("read", name.clone(), of.clone()),
        || probes.clone().read(),
    )));
    kinds.push(Box::pin(steadily(
        &context,
        probing("register", name.clone(), of.clone()),
        || probes.clone().register(),
    )));
    kinds.push(if probes.is_gateway() {
        Box::pin(probes.clone().follow_lease())
    } else {
        Box::pin(steadily(
            &context,
            probing("renew", name.clone(), of),
            || probes.clone().renew(),
        ))
    });
    if !probes.is_gateway() {
        kinds.push(Box::pin(probes.clone().keep_session()));
    }
    for gateway in gateways.into_iter().filter(|gateway| *gateway != name) {
        let pair = probing(
            "push",
            format!("{name} to {gateway}"),
            vec![name.clone(), gateway.clone()],
        );
        let probes = &probes;
        kinds.push(Box::pin(steadily(&context, pair, move || {
            probes.clone().push(gateway.clone())
        })));
    }
    futures_util::future::join_all(kinds).await;
}

/// Starts a probe every [`EVERY`] until clients must stop, and waits for unfinished ones.
async fn steadily<P: Future<Output = Outcome> + Send + 'static>(
    context: &Context,
    (f, key, value): (&'static str, String, Value),
    probe: impl Fn() -> P,
) {
    let (mut idle, mut under_way): (Vec<Client>, JoinSet<Client>) = (Vec::new(), JoinSet::new());
    // A random start spreads the probes over the interval.
    let first = Instant::now() + EVERY.mul_f64(Rng::new().f64());
    let mut ticks = interval_at(first, EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut stop = context.stop.clone();
    loop {
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => break,
            Some(done) = under_way.join_next() => idle.push(done.expect("no probe panics")),
            _ = ticks.tick() => {
                let mut client = idle.pop().unwrap_or_else(|| context.recorder.client());
                let (probing, key, value) = (probe(), key.clone(), value.clone());
                under_way.spawn(async move {
                    client.perform((f, &key), value, WITHIN, probing).await;
                    client
                });
            }
        }
    }
    while under_way.join_next().await.is_some() {}
}

/// Records stalls of the harness, during which it could not receive any answer.
async fn note_stalls(context: Context) {
    let client = context.recorder.client();
    while !*context.stop.borrow() {
        let due = Instant::now() + TICK;
        sleep(TICK).await;
        let late = due.elapsed();
        if late > LATE {
            client.observe(
                availability::STALL,
                "harness",
                json!({ "ms": late.as_millis() }),
            );
        }
    }
}
