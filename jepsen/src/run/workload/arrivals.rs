//! Workload `arrivals`: users at servers join rooms with a list, and follow their members.

use std::collections::BTreeSet;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use switchboard_test_kit::{Socket, SocketEvent};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::definition::{Course, Workload};
use crate::check::arrivals::{self, LOGGED, Movement, STAY, Stay};
use crate::run::client::{Service, pause};
use crate::run::context::Context;

/// The list and the events of a socket are always its room, or it gets `missed`.
pub(super) const ARRIVALS: Workload = Workload {
    name: "arrivals",
    about: "users at servers join rooms with a list of the earlier members, and follow the later ones",
    proves: &["I22"],
    plan: |plan| plan.servers = 2,
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |context| Box::pin(settle(context)),
    },
    checkers: &[arrivals::check],
};

/// Name of the note with the revision of the rule.
const RULE: &str = "room-rule";

const ROOMS: [&str; 2] = ["game:a", "game:b"];

/// Longest stays of the clients of each server and room, in ms. The last one outlasts the run.
const STAYS_MS: [u64; 4] = [300, 1_000, 8_000, 86_400_000];

/// Start of the name of the users who come after all others.
const LAST: &str = "last";

const PAUSE: Duration = Duration::from_millis(100);

const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Maximum time for the last events, after all faults are healed.
const SETTLED_WITHIN: Duration = Duration::from_secs(30);

async fn act(context: Context) {
    let service = Service::new(&context);
    let mut rng = Rng::with_seed(context.seed);
    let rule = json!({ "topics": ["game:*"], "grace_ms": 0 });
    loop {
        let url = format!("{}/v1/member-rules/games", service.any(&mut rng));
        let put = service.send(Method::PUT, &url, &[], Some(&rule), ANSWER_WITHIN * 4);
        if let Ok(reply) = put.await {
            break context.recorder.note(RULE, &reply.revision);
        }
        if !pause(PAUSE, &context.stop).await {
            return;
        }
    }

    let mut clients = Vec::new();
    for server in &context.addresses.servers {
        for (topic, stay_ms) in ROOMS
            .iter()
            .flat_map(|topic| STAYS_MS.map(|ms| (topic, ms)))
        {
            clients.push(come_and_go(
                &context,
                &server.clients,
                topic,
                stay_ms,
                rng.fork(),
            ));
        }
    }

    tokio::select! {
        _ = join_all(clients) => {}
        _ = join_all(ROOMS.map(|topic| come_last(&context, topic))) => {}
    }
}

async fn come_and_go(context: &Context, server: &str, topic: &str, stay_ms: u64, mut rng: Rng) {
    while pause(Duration::from_millis(rng.u64(..200)), &context.stop).await {
        let user = format!("u{:x}", rng.u64(..));
        let Some((mut socket, mut stay)) = enter(server, topic, &user).await else {
            continue;
        };

        let stay_for = Duration::from_millis(rng.u64(stay_ms / 2..stay_ms));
        let overdue = async {
            if pause(stay_for, &context.stop).await {
                return false;
            }
            sleep(SETTLED_WITHIN).await;
            true
        };
        stay.is_stuck = tokio::select! {
            () = follow(&mut socket, topic, &mut stay.events) => false,
            is_stuck = overdue => is_stuck,
        };
        context.recorder.note(STAY, &stay);
    }
}

/// After the run, lets users come to a room until every socket has seen one of them.
async fn come_last(context: &Context, topic: &str) {
    pause(Duration::MAX, &context.stop).await;
    for (nth, server) in context.addresses.servers.iter().cycle().enumerate() {
        enter(&server.clients, topic, &format!("{LAST}-{nth}")).await;
        sleep(PAUSE).await;
    }
}

async fn enter(server: &str, topic: &str, user: &str) -> Option<(Socket, Stay)> {
    let path = format!("/ws?user={user}");
    let mut socket = Socket::open(server, &path, ANSWER_WITHIN).await.ok()?;

    let joining = async {
        frame_of(&mut socket, "welcome").await?;
        let request = json!({ "type": "enter", "topic": topic });
        socket.send(&request).await.ok()?;
        frame_of(&mut socket, "earlier").await
    };
    let mut list = timeout(ANSWER_WITHIN * 4, joining).await.ok()??;

    let stay = Stay {
        topic: topic.to_owned(),
        user: user.to_owned(),
        earlier: serde_json::from_value(list["users"].take()).ok()?,
        events: Vec::new(),
        is_stuck: false,
    };
    Some((socket, stay))
}

/// Next frame, if it has this type.
async fn frame_of(socket: &mut Socket, kind: &str) -> Option<Value> {
    match socket.event().await {
        SocketEvent::Frame(frame) if frame["type"] == kind => Some(frame),
        _ => None,
    }
}

/// Notes events up to one of the last users, or up to any other frame, such as `missed`.
async fn follow(socket: &mut Socket, topic: &str, events: &mut Vec<Movement>) {
    while let SocketEvent::Frame(frame) = socket.event().await
        && let Some(movement) = movement_in(&frame, topic)
    {
        let is_last = movement.user.starts_with(LAST);
        events.push(movement);
        if is_last {
            return;
        }
    }
}

fn movement_in(frame: &Value, topic: &str) -> Option<Movement> {
    let change = frame["type"].as_str()?.strip_prefix("member.")?;
    Some(Movement {
        topic: topic.to_owned(),
        user: frame["user"].as_str()?.to_owned(),
        is_join: change == "joined",
    })
}

/// Reads the events of the whole run, until all rooms are empty.
async fn settle(context: Context) {
    let Some(from) = context.recorder.history().notes::<u64>(RULE).next() else {
        return;
    };
    let deadline = Instant::now() + SETTLED_WITHIN;

    let mut log = Vec::new();
    for api in context.addresses.apis().iter().cycle() {
        log.clear();
        let url = format!("{api}/v1/watch?from_revision={from}&types=member.joined,member.left");
        if timeout_at(deadline, read_log(&context, &url, &mut log)).await != Ok(None) {
            break;
        }
        sleep(PAUSE).await;
    }

    for movement in log {
        context.recorder.note(LOGGED, &movement);
    }
}

/// `None` if the watch has ended too early.
async fn read_log(context: &Context, url: &str, log: &mut Vec<Movement>) -> Option<()> {
    let headers = [("accept", "application/x-ndjson")];
    let watch = context
        .http
        .stream(url, &headers, ANSWER_WITHIN, SETTLED_WITHIN);
    let mut lines = watch.await.ok()?;

    let mut members = BTreeSet::new();
    loop {
        let event: Value = serde_json::from_slice(&lines.line().await.ok()??).ok()?;
        let topic = event["topic"].as_str().unwrap_or_default();
        let Some(movement) = movement_in(&event, topic) else {
            // Only a watch without further events sends its progress.
            if members.is_empty() {
                return Some(());
            }
            continue;
        };

        let member = (movement.topic.clone(), movement.user.clone());
        if movement.is_join {
            members.insert(member);
        } else {
            members.remove(&member);
        }
        log.push(movement);
    }
}
