//! Workloads `inboxes` and `inboxes-redis`: users get a few stored messages, and confirm all, some
//! or none of them. A later report would cover a lost one, so each user has only one visit.

use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_test_kit::Socket;
use switchboard_test_kit::http::Method;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::definition::{Course, Workload};
use crate::check::inboxes::{self, CONFIRMING, Place, REPORTED, STORED};
use crate::check::messages::offset_of;
use crate::run::client::{Service, pause};
use crate::run::cluster::Engine;
use crate::run::context::Context;

/// Each stored message is confirmed by a client, or the back end is told of it.
pub(super) const EMBEDDED: Workload = Workload {
    name: "inboxes",
    about: "users confirm some of their stored messages, and a watch has to report all others",
    proves: &["I21"],
    plan: |plan| plan.store = Some(Engine::Embedded),
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |context| Box::pin(settle(context)),
    },
    checkers: &[inboxes::check],
};

/// The same with Redis.
pub(super) const REDIS: Workload = Workload {
    name: "inboxes-redis",
    about: "the same with a redis-server as the store",
    plan: |plan| plan.store = Some(Engine::Redis),
    ..EMBEDDED
};

/// Name of the note with the revision of the rule.
const RULE: &str = "inbox-rule";

/// Delay between two users.
const EVERY: Duration = Duration::from_millis(100);

/// Longest pause between two messages for a user, in ms. Some pauses outlast the rule's delay.
const PAUSE_MS_MAX: u64 = 1300;

const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Maximum time for the last reports, after all faults are healed.
const REPORTED_WITHIN: Duration = Duration::from_secs(30);

async fn act(context: Context) {
    let service = Service::new(&context);
    let mut rng = Rng::with_seed(context.seed);
    let rule = json!({ "users": ["inbox-*"], "unconfirmed_after_s": 1 });
    loop {
        let url = format!("{}/v1/message-rules/inboxes", service.any(&mut rng));
        let put = service.send(Method::PUT, &url, &[], Some(&rule), ANSWER_WITHIN);
        if let Ok(reply) = put.await {
            break context.recorder.note(RULE, &reply.revision);
        }
        if !pause(EVERY, &context.stop).await {
            return;
        }
    }

    let mut visits = JoinSet::new();
    while pause(EVERY, &context.stop).await {
        let user = format!("inbox-{:x}", rng.u64(..));
        visits.spawn(visit(context.clone(), user, rng.fork()));
    }
    visits.join_all().await;
}

/// Stores some messages for a user, whose client then confirms the first few.
async fn visit(context: Context, user: String, mut rng: Rng) {
    let service = Service::new(&context);
    let count = rng.usize(1..=3);
    for nth in 0..count {
        let url = format!("{}/v1/users/{user}/push", service.any(&mut rng));
        let body = json!({ "data": nth, "store": true });
        let push = service.send(Method::POST, &url, &[], Some(&body), ANSWER_WITHIN);
        if let Ok(reply) = push.await {
            note(&context, STORED, &user, &reply.body);
        }
        if rng.bool() {
            sleep(Duration::from_millis(rng.u64(..PAUSE_MS_MAX))).await;
        }
    }

    let wanted = rng.usize(..=count);
    timeout(ANSWER_WITHIN, confirm(&context, &user, wanted, &mut rng))
        .await
        .ok();
}

/// Confirms this many messages, by frames or by requests.
async fn confirm(context: &Context, user: &str, count: usize, rng: &mut Rng) -> Option<()> {
    let service = Service::new(context);
    let gateway = rng.choice(&context.addresses.gateways)?;
    let path = format!("/ws?user={user}&inbox_since=confirmed");
    let mut socket = Socket::open(&gateway.clients, &path, ANSWER_WITHIN)
        .await
        .ok()?;

    let mut left = count;
    while left > 0 {
        let frame: Value = serde_json::from_str(&socket.text().await.ok()?).ok()?;
        if frame["type"] != "push" {
            continue;
        }

        left -= 1;
        note(context, CONFIRMING, user, &frame);
        if rng.bool() {
            let ack = json!({ "type": "ack", "inbox": frame["position"] });
            socket.send(&ack).await.ok()?;
        } else {
            let url = format!("{}/v1/users/{user}/messages/confirm", service.any(rng));
            let body = json!({ "position": frame["position"] });
            let request = service.send(Method::POST, &url, &[], Some(&body), ANSWER_WITHIN);
            request.await.ok()?;
        }
    }
    socket.close().await;
    Some(())
}

/// Notes the position in an answer, a frame or an event.
fn note(context: &Context, name: &str, user: &str, of: &Value) {
    if let Some(offset) = of["position"].as_str().and_then(offset_of) {
        let user = user.to_owned();
        context.recorder.note(name, &Place { user, offset });
    }
}

/// Reads the events of the whole run, until no message lacks one.
async fn settle(context: Context) {
    let Some(from) = context.recorder.history().notes::<u64>(RULE).next() else {
        return;
    };
    let deadline = Instant::now() + REPORTED_WITHIN;

    for api in context.addresses.apis().iter().cycle() {
        let url = format!("{api}/v1/watch?from_revision={from}&types=inbox.unconfirmed");
        let reading = tokio::time::timeout_at(deadline, read_reports(&context, &url));
        if reading.await != Ok(None) {
            return;
        }
        sleep(EVERY).await;
    }
}

/// `None` if the watch has ended too early.
async fn read_reports(context: &Context, url: &str) -> Option<()> {
    let headers = [("accept", "application/x-ndjson")];
    let watch = context
        .http
        .stream(url, &headers, ANSWER_WITHIN, REPORTED_WITHIN);
    let mut lines = watch.await.ok()?;
    loop {
        let event: Value = serde_json::from_slice(&lines.line().await.ok()??).ok()?;
        match event["user"].as_str() {
            Some(user) => note(context, REPORTED, user, &event),
            None if inboxes::unaccounted(&context.recorder.history()).is_empty() => return Some(()),
            None => {}
        }
    }
}
