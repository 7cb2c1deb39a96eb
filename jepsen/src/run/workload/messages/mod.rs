//! Workloads `messages` and `messages-redis`: two senders store numbered messages through any
//! process, while clients follow the streams at any gateway.

mod connection;
mod follower;
mod guests;

use std::time::Duration;

use fastrand::Rng;
use serde_json::json;
use switchboard_test_kit::http::Method;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::definition::{Course, Workload};
use crate::check::messages::{self, STORE};
use crate::history::{Client, Outcome};
use crate::run::client::{Service, pause};
use crate::run::cluster::{BUSY_STREAMS, Engine, QUIET_STREAM};
use crate::run::context::Context;
use follower::{Follower, Habit, Profile};

/// Stored messages arrive once and in one order, or the client is told of the gap.
pub(super) const EMBEDDED: Workload = Workload {
    name: "messages",
    about: "two senders store numbered messages, while clients leave and return with their positions",
    proves: &["I14"],
    plan: |plan| plan.store = Some(Engine::Embedded),
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |_| Box::pin(async {}),
    },
    checkers: &[messages::embedded],
};

/// The same with Redis.
pub(super) const REDIS: Workload = Workload {
    name: "messages-redis",
    about: "the same with a redis-server as the store",
    plan: |plan| plan.store = Some(Engine::Redis),
    checkers: &[messages::redis],
    ..EMBEDDED
};

const SENDERS: u64 = 2;

/// User, device and habit of each client that lasts.
const FOLLOWERS: [(&str, &str, Habit); 9] = [
    ("ann", "desk", Habit::Steady),
    ("bob", "desk", Habit::Steady),
    ("eve", "desk", Habit::Steady),
    ("ann", "phone", Habit::Roaming),
    ("bob", "phone", Habit::Roaming),
    ("ann", "web", Habit::Roaming),
    ("bob", "web", Habit::EventSource),
    ("ann", "tablet", Habit::Absent),
    ("bob", "tablet", Habit::Absent),
];

/// The same for clients whose topics come from their service.
const SERVED: [(&str, &str, Habit); 2] = [
    ("ida", "web", Habit::EventSource),
    ("joe", "phone", Habit::Roaming),
];

/// Mean delay between two messages of a sender to one stream.
const EVERY: Duration = Duration::from_millis(100);

/// Maximum wait for an answer. It is short, so that repetitions overlap with their first attempts.
const ANSWER_WITHIN: Duration = Duration::from_millis(1_200);

const ATTEMPTS_MAX: usize = 5;

async fn act(context: Context) {
    let (mut senders, mut followers) = (JoinSet::new(), JoinSet::new());
    let (finish, finished) = watch::channel(false);
    for (nth, (user, device, habit)) in FOLLOWERS.into_iter().chain(SERVED).enumerate() {
        // A client that returns makes its gateway read, which would find an orphan for the others.
        let quiet = (habit == Habit::Steady).then(|| QUIET_STREAM.to_owned());
        let profile = Profile {
            user: user.to_owned(),
            device,
            habit,
            is_served: nth >= FOLLOWERS.len(),
        };
        followers.spawn(
            Follower::new(&context, nth, profile, busy_topics().chain(quiet))
                .follow(finished.clone()),
        );
    }
    senders.spawn(guests::come_and_go(context.clone()));
    senders.spawn(guests::meet_late_rules(context.clone()));
    for sender in 0..SENDERS {
        for (nth, stream) in (0..).zip(BUSY_STREAMS) {
            let rng = Rng::with_seed(context.seed ^ (sender + 1) << 40 ^ nth << 32);
            senders.spawn(send(context.clone(), sender, stream, rng));
        }
    }
    senders.join_all().await;
    finish.send_replace(true);
    followers.join_all().await;
}

fn busy_topics() -> impl Iterator<Item = String> {
    BUSY_STREAMS
        .into_iter()
        .filter(|stream| stream.starts_with("topics/"))
        .map(str::to_owned)
}

/// Stores one message after the other in a stream, and repeats some of them. A frozen process so
/// holds up only one stream of the sender.
async fn send(context: Context, sender: u64, stream: &str, mut rng: Rng) {
    let (service, mut client) = (Service::new(&context), context.recorder.client());
    for n in 1.. {
        if !pause(EVERY.mul_f64(rng.f64() * 2.0), &context.stop).await {
            return;
        }
        let message = format!("{sender}-{n}");
        let device = rng
            .choice(["desk", "phone", "web"])
            .filter(|_| stream.starts_with("users/") && rng.u8(..4) == 0);
        for _ in 0..ATTEMPTS_MAX {
            let repeated_percent = match attempt(
                &service,
                &mut client,
                &service.any(&mut rng),
                (stream, &message, device),
            )
            .await
            {
                Outcome::Ok(_) => 10,
                Outcome::Fail(_) => 50,
                Outcome::Info(_) => 75,
            };
            if rng.u8(..100) >= repeated_percent {
                break;
            }
        }
    }
}

async fn attempt(
    service: &Service,
    client: &mut Client,
    api: &str,
    (stream, message, device): (&str, &str, Option<&str>),
) -> Outcome {
    let devices = device.map(|device| [device]);
    let mut body = json!({ "data": { "message": message }, "store": true, "timeout_ms": 500 });
    if let Some(devices) = devices {
        body["devices"] = json!(devices);
    }
    let pushing = async {
        let (url, key) = (
            format!("{api}/v1/{stream}/push"),
            [("idempotency-key", message)],
        );
        match service
            .send(Method::POST, &url, &key, Some(&body), ANSWER_WITHIN)
            .await
        {
            Ok(reply) => {
                Outcome::Ok(json!({ "position": reply.body["position"], "status": reply.status }))
            }
            Err(failure) => failure.of_write(),
        }
    };
    let asked = json!({ "message": message, "devices": devices, "api": api });
    client
        .perform((STORE, stream), asked, ANSWER_WITHIN * 2, pushing)
        .await
}
