//! Service that calls one user through any process.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_runtime::net;
use tokio::time::{sleep, timeout};

use super::User;
use crate::check::calls::LOOK_PAUSE;
use crate::history::{Client, Outcome};
use crate::sockets::{get, post};

/// Time that a caller waits beyond the wait and the timeout of its call.
const GRACE_MS: u64 = 2_000;

/// Pause between two looks, until one shows the end of a connection.
const IDLE_LOOK_PAUSE: Duration = Duration::from_secs(1);

/// Maximum time of a look, and of a push.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Kind of the calls of a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    /// Short timeouts. The agent answers at once, slowly, too late, twice or never.
    Quick,
    /// This timeout in ms and no answer, so that only the end of the receiver ends the call early.
    Patient(u64),
}

/// Service with one call at a time.
pub(super) struct Caller {
    user: Arc<User>,
    pace: Pace,
    client: Client,
    /// Recorder of looks, while a call of `client` is open.
    looker: Client,
    rng: Rng,
}

impl Caller {
    pub(super) fn new(user: Arc<User>, pace: Pace, rng: Rng) -> Self {
        Self {
            client: user.recorder.client(),
            looker: user.recorder.client(),
            user,
            pace,
            rng,
        }
    }

    /// Calls forever. The name of each call begins with the name of this caller.
    pub(super) async fn keep_calling(mut self, name: String) {
        for round in 1_u64.. {
            sleep(Duration::from_millis(self.rng.u64(10..400))).await;
            let api = self.any_api();
            let (connection, body) = self.draw(&format!("{name}.{round}"));
            let outcome = self.call(&api, connection, &body).await;
            // A connection that is still there contradicts these two.
            if let Outcome::Fail(why) | Outcome::Info(why) = outcome
                && (why.contains("offline") || why.contains("disconnected"))
            {
                let api = self.any_api();
                look(&mut self.looker, &api, &self.user.name).await;
            }
        }
    }

    fn any_api(&mut self) -> String {
        self.rng
            .choice(&self.user.targets.apis)
            .expect("a cluster has processes")
            .clone()
    }

    /// Draws the body of a call, and the connection if the call is not for the user.
    fn draw(&mut self, call: &str) -> (Option<String>, Value) {
        let (rng, known) = (&mut self.rng, self.user.connections());
        let (timeout_ms, after_ms) = match (self.pace, rng.u8(..16)) {
            (Pace::Patient(timeout_ms), _) => (timeout_ms, vec![]),
            (Pace::Quick, 0) => (rng.u64(1..600), vec![]),
            (Pace::Quick, 1) => (rng.u64(1..20), vec![rng.u64(0..40)]),
            (Pace::Quick, 2) => (1_500, vec![0, rng.u64(1..300)]),
            (Pace::Quick, 3..=7) => (1_500, vec![rng.u64(0..800)]),
            (Pace::Quick, _) => (1_500, vec![0]),
        };
        let data = json!({ "call": call, "answer_after_ms": after_ms, "fails": rng.u8(..8) == 0 });
        let mut body = json!({ "event": "work", "data": data, "timeout_ms": timeout_ms });
        let connection = (rng.u8(..4) == 0)
            .then(|| known.iter().rev().nth(rng.usize(..4) / 3).cloned())
            .flatten();
        if connection.is_none() && rng.bool() {
            body["wait_ms"] = json!(rng.u64(1..3_000));
        }
        if connection.is_none() && rng.usize(..=self.user.devices.len()) > 0 {
            body["devices"] = json!([rng.choice(self.user.devices)]);
        }
        (connection, body)
    }

    /// Makes a call. One in ten is given up early, by closing its HTTP connection.
    async fn call(&mut self, api: &str, connection: Option<String>, body: &Value) -> Outcome {
        let user = &self.user.name;
        let path = match &connection {
            Some(id) => format!("/v1/connections/{id}/call"),
            None => format!("/v1/users/{user}/call"),
        };
        let whole_ms = GRACE_MS
            + ["wait_ms", "timeout_ms"]
                .iter()
                .filter_map(|ms| body[ms].as_u64())
                .sum::<u64>();
        let within = Duration::from_millis(if self.rng.u8(..10) == 0 {
            self.rng.u64(1..300)
        } else {
            whole_ms
        });
        let calling = async {
            match net::connect(api).await {
                Ok(stream) => outcome_of(post(stream, &path, body).await),
                Err(error) => Outcome::Fail(error.to_string()),
            }
        };
        let asked = json!({ "call": body["data"]["call"], "api": api, "connection": connection,
            "device": body["devices"][0], "wait_ms": body["wait_ms"], "timeout_ms": body["timeout_ms"] });
        tokio::select! {
            biased;
            outcome = self.client.perform(("call", user), asked, within, calling) => outcome,
            never = keep_looking(&mut self.looker, api, user), if self.pace != Pace::Quick => match never {},
        }
    }
}

/// Outcome of a call with this response. The reason of a failure is the JSON text of the response.
fn outcome_of(response: Option<Value>) -> Outcome {
    match response {
        Some(response) if response["granted"].is_u64() => Outcome::Ok(response),
        Some(response) if response["error"]["applied"] == "no" => {
            Outcome::Fail(response.to_string())
        }
        Some(response) => Outcome::Info(response.to_string()),
        None => Outcome::Info(String::from("the connection broke")),
    }
}

/// Looks at a user forever, and as often as the checker counts once a connection has ended.
async fn keep_looking(looker: &mut Client, api: &str, user: &str) -> Infallible {
    let (mut seen, mut has_lost_one) = (BTreeSet::new(), false);
    loop {
        if let Outcome::Ok(found) = look(looker, api, user).await {
            let all = found["connections"]
                .as_array()
                .map_or(&[][..], Vec::as_slice);
            seen.extend(all.iter().map(Value::to_string));
            has_lost_one = all.len() < seen.len();
        }
        sleep(if has_lost_one {
            LOOK_PAUSE
        } else {
            IDLE_LOOK_PAUSE
        })
        .await;
    }
}

/// Reads the connections of a user linearizably at a process.
async fn look(looker: &mut Client, api: &str, user: &str) -> Outcome {
    let reading = async {
        let found = get(net::connect(api).await.ok()?, &format!("/v1/users/{user}")).await?;
        let all = found["connections"].as_array()?.iter();
        let all: Vec<Value> = all
            .map(|of| json!([of["id"], of["device"], of["granted"]]))
            .collect();
        Some(json!({ "connections": all, "revision": found["revision"] }))
    };
    let looking = async {
        reading
            .await
            .map_or_else(|| Outcome::Fail(String::from("no list")), Outcome::Ok)
    };
    looker
        .perform(
            ("look", user),
            json!({ "api": api }),
            ANSWER_WITHIN,
            looking,
        )
        .await
}

/// Pushes to a user forever, so that its calls share their queues with pushes and with replays.
pub(super) async fn keep_pushing(user: Arc<User>, mut rng: Rng) {
    let (path, body) = (
        format!("/v1/users/{}/push", user.name),
        json!({ "data": 1, "ttl_ms": 5_000 }),
    );
    while let Some(api) = rng.choice(&user.targets.apis) {
        sleep(Duration::from_millis(rng.u64(0..1_500))).await;
        // Other workloads judge pushes.
        let _ = timeout(ANSWER_WITHIN, async {
            post(net::connect(api).await.ok()?, &path, &body).await
        })
        .await;
    }
}
