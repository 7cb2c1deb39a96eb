//! Workload `webhooks`: users leave, and many return shortly before the end of their grace, while a
//! receiver that no partition cuts off takes the posts of every node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::{Json, Router};
use fastrand::Rng;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::definition::{Course, Workload};
use crate::check;
use crate::history::{Client, Outcome};
use crate::limits::Tolerance;
use crate::run::client::{BatchMode, Failure, Service, Session, pause};
use crate::run::cluster::Plan;
use crate::run::context::Context;

/// The last word of a webhook on each user is true in the end.
pub(super) const WEBHOOKS: Workload = Workload {
    name: "webhooks",
    about: "users leave and return around the end of their grace, while a webhook posts their changes",
    proves: &["I20"],
    plan,
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        // The last look needs the receiver of `act`.
        settle: |_| Box::pin(async {}),
    },
    checkers: &[check::webhooks::check],
};

const GRACE: Duration = Duration::from_secs(2);

/// Time between two new users. Each comes once, so that no later change hides a lost one.
const USER_EVERY: Duration = Duration::from_millis(20);

/// Lease of the session of all users. Their changes renew it.
const LEASE: Duration = Duration::from_secs(60);

/// Maximum wait for the last posts, after all faults are healed.
const SETTLED_WITHIN: Duration = Duration::from_secs(45);

const ANSWER_WITHIN: Duration = Duration::from_secs(4);

fn plan(plan: &mut Plan) {
    // A receiver that is told `compacted` has no last word.
    plan.tolerance = Tolerance::Nothing;
    plan.node_flags
        .extend(["--retain-events", "1000000"].map(String::from));

    // With a wide range, a leader that is cut off often goes on beside its successor.
    plan.node_flags
        .push(String::from("--election=200ms-1200ms"));
    plan.lease = plan.lease.max(Duration::from_secs(6));
}

async fn act(context: Context) {
    let service = Service::new(&context);
    let mut client = context.recorder.client();
    let mut rng = Rng::with_seed(context.seed);
    let (url, _receiver) = receive(&context).await;
    register(&context, &service, &url, &mut rng).await;

    let gateway = ("visitors", LEASE);
    let opening = Session::open(&service, &mut client, &mut rng, gateway, &context.stop);
    let Some(session) = opening.await else {
        return;
    };

    let mut users = Vec::new();
    let mut visits = JoinSet::new();
    while pause(USER_EVERY, &context.stop).await {
        let user = format!("user-{}", users.len());
        visits.spawn(visit(Arc::clone(&session), user.clone(), rng.fork()));
        users.push(user);
        while visits.try_join_next().is_some() {}
    }
    visits.join_all().await;

    let until = Instant::now() + SETTLED_WITHIN;
    while Instant::now() < until {
        sleep(GRACE).await;
        let _ = session.batch(&mut rng, BatchMode::Once, json!([])).await;
        look(&service, &mut client, &users, &mut rng).await;
        if check::webhooks::is_settled(&context.recorder.history()) {
            return;
        }
    }
}

/// Starts the receiver at the address under which the nodes see the harness. Returns its URL.
async fn receive(context: &Context) -> (String, JoinSet<()>) {
    let to_node = TcpStream::connect(context.addresses.nodes[0].api_address()).await;
    let own = to_node.and_then(|stream| stream.local_addr());
    let ip = own.expect("the node runs before the first fault").ip();
    let listener = TcpListener::bind((ip, 0)).await.expect("a port is free");
    let url = format!("http://{}/", listener.local_addr().expect("it is bound"));

    let recorder = context.recorder.clone();
    let take = async move |Json(post): Json<Value>| {
        let client = recorder.client();
        for event in post["events"].as_array().into_iter().flatten() {
            let user = event["user"].as_str().unwrap_or_default();
            client.observe("posted", user, event.clone());
        }
    };

    let mut server = JoinSet::new();
    server.spawn(async move {
        let served = axum::serve(listener, Router::new().fallback(take)).await;
        served.expect("the listener lasts");
    });
    (url, server)
}

/// Registers the webhook. A conflict means that an earlier attempt has done so.
async fn register(context: &Context, service: &Service, url: &str, rng: &mut Rng) {
    let webhook = json!({
        "url": url, "types": ["user.online", "user.offline"], "offline_after_ms": GRACE.as_millis(),
    });

    loop {
        let webhooks = format!("{}/v1/webhooks", service.any(rng));
        let answer = service.post(&webhooks, &webhook, ANSWER_WITHIN).await;
        if matches!(answer, Ok(_) | Err(Failure::Refused { status: 409, .. }))
            || !pause(Duration::from_millis(100), &context.stop).await
        {
            return;
        }
    }
}

/// Lets a user come and leave. Three of four return for good, most of them within the grace. The
/// last look shows which changes have happened.
async fn visit(session: Arc<Session>, user: String, mut rng: Rng) {
    let serial = connect(&session, &user, &mut rng).await;
    sleep(GRACE / 5).await;
    let leave = json!([{ "op": "unregister", "serial": serial }]);
    let _ = session.batch(&mut rng, BatchMode::Once, leave).await;

    if rng.u8(..4) > 0 {
        sleep(GRACE.mul_f64(0.7 + 0.4 * rng.f64())).await;
        connect(&session, &user, &mut rng).await;
    }
}

/// Registers a connection, and returns its serial. One that a higher serial has overtaken is
/// refused, and then takes another.
async fn connect(session: &Session, user: &str, rng: &mut Rng) -> u64 {
    loop {
        let serial = session.serials(1);
        let register = json!([{ "op": "register", "serial": serial, "user": user }]);
        let answer = session.batch(rng, BatchMode::Once, register).await;
        if !answer.is_ok_and(|reply| reply.body["results"][0]["ok"] == false) {
            return serial;
        }
    }
}

/// Records the users who are online, as `online`.
async fn look(service: &Service, client: &mut Client, users: &[String], rng: &mut Rng) {
    let url = format!("{}/v1/users:lookup", service.any(rng));
    let looking = async {
        let mut online = BTreeSet::new();
        for some in users.chunks(1000) {
            let found = match service
                .post(&url, &json!({ "users": some }), ANSWER_WITHIN)
                .await
            {
                Ok(reply) => reply.body,
                Err(failure) => return failure.of_read(),
            };
            online.extend(
                some.iter()
                    .filter(|user| found["users"][user]["online"] == true),
            );
        }
        Outcome::Ok(json!(online))
    };

    client
        .perform(("online", ""), Value::Null, SETTLED_WITHIN, looking)
        .await;
}
