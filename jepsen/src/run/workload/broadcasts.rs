//! Workload `broadcasts`: new clients keep subscribing at all gateways, while services push to
//! their topic and to everybody through any process.

use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use switchboard_test_kit::{Socket, SocketEvent};
use tokio::time::{Instant, timeout_at};

use super::definition::{Course, Workload};
use crate::check;
use crate::history::{Client, Outcome};
use crate::run::client::{Service, pause};
use crate::run::context::Context;

/// No client gets a broadcast from before its subscription.
pub(super) const BROADCASTS: Workload = Workload {
    name: "broadcasts",
    about: "new clients subscribe at all gateways, while services push to their topic and to everybody",
    proves: &["I19"],
    plan: |_| {},
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |_| Box::pin(async {}),
    },
    checkers: &[check::broadcasts::check],
};

const CALLERS: u64 = 6;

/// Longest stays of the clients of each gateway, in ms. The last one outlasts faults, and so shows
/// that broadcasts arrive late.
const STAYS_MS: [u64; 4] = [1_000, 2_000, 4_000, 30_000];

/// Time after which a push is answered, although its frames may still be on their way.
const TIMEOUT_MS: u64 = 200;

const ANSWER_WITHIN: Duration = Duration::from_secs(2);

async fn act(context: Context) {
    let mut rng = Rng::with_seed(context.seed);
    let mut clients = Vec::new();
    for gateway in context.addresses.for_clients() {
        for stay_ms in STAYS_MS {
            let name = format!("{}-{stay_ms}", gateway.name);
            clients.push(come_and_go(
                &context,
                &gateway.clients,
                name,
                stay_ms,
                rng.fork(),
            ));
        }
    }

    let callers = (0..CALLERS).map(|caller| publish(&context, caller, rng.fork()));
    tokio::join!(join_all(clients), join_all(callers));
}

/// Lets one client after the other listen at a gateway. None of them resumes.
async fn come_and_go(context: &Context, gateway: &str, name: String, stay_ms: u64, mut rng: Rng) {
    let mut client = context.recorder.client();
    for visit in 0_u64.. {
        if !pause(Duration::from_millis(rng.u64(20..200)), &context.stop).await {
            return;
        }

        let user = format!("{name}-{visit}");
        let Some(mut socket) = subscribe(&mut client, gateway, &user).await else {
            continue;
        };
        let until = Instant::now() + Duration::from_millis(rng.u64(stay_ms / 2..stay_ms));
        while let Ok(SocketEvent::Frame(frame)) = timeout_at(until, socket.event()).await
            && !*context.stop.borrow()
        {
            if frame["type"] == "push" {
                client.observe("arrival", &user, frame["data"].clone());
            }
        }
        socket.close().await;
    }
}

async fn subscribe(client: &mut Client, gateway: &str, user: &str) -> Option<Socket> {
    let path = format!("/ws?user={user}&topics=news");
    let mut opened = None;
    let opening = async {
        match Socket::open(gateway, &path, ANSWER_WITHIN).await {
            Ok(socket) => {
                opened = Some(socket);
                Outcome::Ok(Value::Null)
            }
            Err(why) => Outcome::Info(why.to_string()),
        }
    };

    client
        .perform(("subscribe", user), Value::Null, ANSWER_WITHIN * 2, opening)
        .await;
    opened
}

/// Pushes messages whose data is their name.
async fn publish(context: &Context, caller: u64, mut rng: Rng) {
    let service = Service::new(context);
    let mut client = context.recorder.client();
    for n in 0_u64.. {
        if !pause(Duration::from_millis(rng.u64(20..300)), &context.stop).await {
            return;
        }

        let name = format!("{caller}-{n}");
        let path = ["topics/news/push", "broadcast"][rng.usize(..2)];
        let url = format!("{}/v1/{path}", service.any(&mut rng));
        let body = json!({ "data": name, "timeout_ms": TIMEOUT_MS });
        let pushing = async {
            let http = &context.http;
            match http
                .json(Method::POST, &url, &[], Some(&body), ANSWER_WITHIN)
                .await
            {
                Ok(answer) => Outcome::Ok(json!(answer.status)),
                Err(error) => Outcome::Info(error.to_string()),
            }
        };
        client
            .perform(("broadcast", &name), json!(url), ANSWER_WITHIN * 2, pushing)
            .await;
    }
}
