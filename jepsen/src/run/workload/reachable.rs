//! Workload `reachable`: a service pushes through any process as soon as a client is confirmed,
//! while another client of the same user or topic is connected elsewhere.

use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_test_kit::{Socket, SocketEvent};

use super::definition::{Course, Workload};
use super::last_look;
use crate::check;
use crate::history::Outcome;
use crate::run::client::{Service, pause};
use crate::run::context::Context;

/// A push reaches every client that was confirmed before, or says that it may not have.
pub(super) const REACHABLE: Workload = Workload {
    name: "reachable",
    about: "pushes through any process, right after a second device or a subscription was confirmed",
    proves: &["I13"],
    plan: |plan| plan.partial_replicas = true,
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |context| Box::pin(last_look::everywhere(context)),
    },
    checkers: &[check::reachable::check],
};

const PROBERS: u64 = 6;

const STEP_WITHIN: Duration = Duration::from_secs(2);

async fn act(context: Context) {
    join_all((0..PROBERS).map(|nth| probe_again_and_again(&context, nth))).await;
}

async fn probe_again_and_again(context: &Context, nth: u64) {
    let (mut client, mut rng) = (
        context.recorder.client(),
        Rng::with_seed(context.seed ^ (nth << 24)),
    );
    for round in 0_u64.. {
        if !pause(Duration::from_millis(rng.u64(0..100)), &context.stop).await {
            return;
        }
        let name = format!("probe-{nth}-{round}");
        let probing = async {
            probe(context, &name, &mut rng)
                .await
                .map_or_else(|| Outcome::Fail(String::from("no answer")), Outcome::Ok)
        };
        client
            .perform(("probe", &name), Value::Null, STEP_WITHIN * 2, probing)
            .await;
    }
}

/// Connects two clients that share a user or a topic, and pushes to that name.
async fn probe(context: &Context, name: &str, rng: &mut Rng) -> Option<Value> {
    let (service, is_user) = (Service::new(context), rng.bool());
    let (_first, _) = connect(context, &format!("user={name}&topics={name}"), rng).await?;
    let (mut second, welcome) = connect(
        context,
        &format!("user={name}{}", if is_user { "" } else { "-b" }),
        rng,
    )
    .await?;
    let mut revision = welcome["revision"].clone();
    if !is_user {
        second
            .send(&json!({ "type": "subscribe", "id": 1, "topics": [name] }))
            .await
            .ok()?;
        revision = frame(&mut second, "ok").await?["revision"].take();
    }
    let url = format!(
        "{}/v1/{}/{name}/push",
        service.any(rng),
        if is_user { "users" } else { "topics" }
    );
    let answer = service
        .post(&url, &json!({ "data": 1, "timeout_ms": 1000 }), STEP_WITHIN)
        .await
        .ok()?;
    Some(json!({ "welcome": welcome, "revision": revision, "answer": answer.body }))
}

async fn connect(context: &Context, query: &str, rng: &mut Rng) -> Option<(Socket, Value)> {
    let gateway = rng.choice(context.addresses.for_clients())?;
    let mut socket = Socket::open(&gateway.clients, &format!("/ws?{query}"), STEP_WITHIN)
        .await
        .ok()?;
    let welcome = frame(&mut socket, "welcome").await?;
    Some((socket, welcome))
}

/// Next frame, if it has this type.
async fn frame(socket: &mut Socket, kind: &str) -> Option<Value> {
    match socket.event().await {
        SocketEvent::Frame(frame) if frame["type"] == kind => Some(frame),
        _ => None,
    }
}
