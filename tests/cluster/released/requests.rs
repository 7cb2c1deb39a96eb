//! Requests, frames and commands of the last release. One script runs at a cluster of the release
//! and at one of today, and today's answers must have all that the release's have.

use std::collections::BTreeSet;

use axum::http::Method;
use serde_json::{Map, Value, json};
use switchboard_test_kit::{StandIn, poll};

use super::{Program, assert_none, losses, wait_usable};
use crate::harness::{Cluster, Socket, patience};

/// Fields whose values programs compare. Other texts and numbers only keep their type.
const WORDS: [&str; 11] = [
    "status", "exit", "type", "code", "outcome", "role", "user", "device", "event", "data", "topic",
];

/// Requests: method, path and body. `$NAME` is an id from an earlier answer.
const REQUESTS: &str = r#"
POST /v1/sessions:sync {"gateway":"custom","nonce":"n","url":"ws://custom.example/ws","lease_ms":60000}
POST /v1/sessions:sync {"gateway":"custom","nonce":"n","session":"$session","seq":1,"ops":[{"op":"register","serial":1,"user":"bob","device":"tv","policy":"oldest_wins","per":"user","meta":{"a":1}},{"op":"register","serial":2,"user":"bob","policy":"oldest_wins"},{"op":"register","serial":3,"user":"carl"},{"op":"meta","serial":1,"meta":{},"if_version":1},{"op":"join","serial":1,"topics":["other"]},{"op":"leave","serial":1,"topics":["other"]},{"op":"unregister","serial":3,"reason":"closed"}]}
POST /v1/sessions:sync {"gateway":"custom","nonce":"n","session":"$session"}
GET /v1/users/alice?consistency=linearizable
GET /v1/users/nobody?consistency=cached&max_stale_ms=60000&min_revision=1&timeout_ms=9000
HEAD /v1/users/alice
HEAD /v1/users/nobody
GET /v1/users/carl/history?consistency=linearizable
POST /v1/users:lookup {"users":["alice","nobody"]}
GET /v1/connections/$connection
GET /v1/connections/c-1-999
GET /v1/connections?user=alice&gateway=gw-1&device=web&limit=10
POST /v1/users/alice/subscribe {"topics":["news"]}
GET /v1/topics?prefix=room&limit=10
GET /v1/topics/room
GET /v1/topics/room/members?limit=10
POST /v1/users/alice/unsubscribe {"topics":["news"]}
GET /v1/gateways
GET /v1/stats
POST /v1/users/alice/push {"data":{"n":1},"event":"e","ack":"written","timeout_ms":9000,"devices":["web"],"except":["c-1-999"]}
POST /v1/connections/$connection/push {"data_b64":"AAEC"}
POST /v1/topics/room/push {"data":3}
POST /v1/broadcast {"data":4}
POST /v1/push:batch {"items":[{"user":"alice","data":5},{"user":"nobody","data":6}]}
POST /v1/users/nobody/push {"data":1}
POST /v1/users/alice/push {}
PUT /v1/connections/$connection/meta {"name":"Alice"}
PUT /v1/bans/mallory {"until":"2099-01-31T12:00:00Z","reason":"spam","timeout_ms":9000}
GET /v1/bans?limit=10
DELETE /v1/bans/mallory
DELETE /v1/bans/mallory
POST /v1/webhooks {"url":"$receiver","types":["user.online"],"prefix":"none","secret":"a secret of the tests that is long enough"}
GET /v1/webhooks
GET /v1/webhooks/$id
GET /v1/webhooks/$id/dead
DELETE /v1/webhooks/$id
POST /v1/gateways/custom/drain {"rate_per_s":500,"deadline_ms":60000,"redirect_to":["gw-1"],"jitter_ms":5000}
DELETE /v1/gateways/custom/drain
POST /v1/users/nobody/disconnect {"code":4003,"reason":"r","except":[],"devices":["web"],"timeout_ms":2000}
DELETE /v1/connections/c-1-999?code=4003&reason=r&timeout_ms=2000
DELETE /v1/sessions/$session {"fenced":true}
GET /v1/cluster
GET /v1/cluster/hash
POST /v1/cluster/snapshot
POST /v1/cluster/transfer-leader {"to":1}
POST /v1/cluster/members/9/promote
DELETE /v1/cluster/members/9
GET /v1/info
GET /livez
GET /readyz
GET /v1/nothing
POST /v1/sessions:sync {"gateway":"synced","nonce":"n","lease_ms":60000}
POST /v1/sessions:sync {"gateway":"synced","nonce":"n","session":"$session","ops":[{"op":"register","serial":1,"user":"dora"}],"pending":[]}
DELETE /v1/sessions/$session
POST /v1/users:push {"users":["nobody"],"data":1}
POST /v1/users/eve/logout {}
POST /v1/keys {"name":"service","roles":["read","push"],"users":["acme:*"],"topics":["acme:*"],"rate_per_second":10}
GET /v1/keys
DELETE /v1/keys/service
GET /v1/access
POST /v1/apps {"id":"shop","key":"key","secret":"secret","client_events":true}
PATCH /v1/apps/shop {"connections_max":7}
POST /v1/apps/shop/rotate {"grace_ms":60000}
GET /v1/apps/shop
GET /v1/apps
GET /v1/users/alice?app=shop
DELETE /v1/apps/shop
POST /v1/apps {"id":"stays","key":"stays"}
GET /v1/audit?limit=1&user=mallory
POST /goim/push/mids?operation=1000&mids=1 {}
GET /goim/online/total
GET /goim/online/top?type=live&limit=1
GET /goim/nodes/weighted?platform=web
POST /v1/apps {"id":"hooked","key":"hooked","secret":"secret","webhooks":[{"url":"$receiver"}]}
PATCH /v1/apps/hooked {"connections_max":7}
GET /v1/apps/hooked
GET /v1/apps
DELETE /v1/apps/hooked
"#;

/// Commands. Each leaves the cluster as it was, at the latest with the next one.
const COMMANDS: &str = "
status
members list
whereis alice
whereis nobody
history carl
connections list --user alice
gateways list
topics
push user alice --event e --data 1
push user nobody --data 1
push connection $connection --data 1
push topic room --data 1
push all --data 1
kick nobody
bans add mallory --reason spam --until 2099-01-31T12:00:00Z
bans list
bans remove mallory
webhooks add $receiver --prefix none
webhooks list
webhooks dead $id
webhooks remove $id
gateways drain custom --no-wait
gateways undrain custom
check
snapshot save $file
snapshot inspect $file
logout eve
keys create service --role read
keys list
keys revoke service
apps create shop --client-events
apps update shop --connections-max 7
apps rotate shop
apps list
apps remove shop
";

/// Cluster with a client, and all answers so far by their steps.
struct Run {
    cluster: Cluster,
    alice: Socket,
    /// Values of `$NAME`.
    names: Map<String, Value>,
    answers: Map<String, Value>,
    _receiver: StandIn,
}

impl Run {
    async fn start(program: &Program) -> Self {
        let mut cluster = program.found(1);
        let mut receiver = StandIn::at(format!("{}:9000", cluster.gateway_ip("receiver-100")));
        receiver.answer(200, "").await;
        cluster.start_all(&[], 1).await;
        wait_usable(&cluster).await;
        let alice = cluster.connect("gw-1", "alice").await;
        let names = json!({ "connection": alice.id, "receiver": receiver.url(), "file": cluster.file("backup") });
        let names = names.as_object().unwrap().clone();
        let mut run = Self {
            cluster,
            alice,
            names,
            answers: Map::new(),
            _receiver: receiver,
        };
        run.note("welcome", run.alice.greeting.clone());
        run
    }

    fn note(&mut self, step: &str, mut answer: Value) {
        if let Some(gateways) = answer
            .pointer_mut("/body/gateways")
            .and_then(Value::as_array_mut)
        {
            gateways.sort_by_key(|gateway| gateway["id"].to_string());
        }
        for name in ["session", "id"] {
            if let Some(id) = answer["body"][name]
                .as_str()
                .filter(|id| id.starts_with(['s', 'w']))
            {
                self.names.insert(name.to_owned(), id.into());
            }
        }
        let step: String = step.chars().take(60).collect();
        self.answers
            .insert(format!("{} ({step})", self.answers.len()), answer);
    }

    fn filled(&self, step: &str) -> String {
        let fill = |step: String, (name, value): (&String, &Value)| {
            step.replace(&format!("${name}"), value.as_str().unwrap())
        };
        self.names.iter().fold(step.to_owned(), fill)
    }

    async fn frames(&mut self) {
        for frame in [
            json!({ "type": "subscribe", "id": 1, "topics": ["room", "left"] }),
            json!({ "type": "unsubscribe", "id": 2, "topics": ["left"] }),
            json!({ "type": "send", "id": 3, "data": 1 }),
            json!({ "type": "subscribe", "id": 4 }),
        ] {
            self.alice.send(frame.clone()).await;
            let answer = self.alice.next().await.unwrap();
            self.note(&frame.to_string(), answer);
        }
    }

    async fn send_all(&mut self) {
        let api = self.cluster.node(1).api();
        for step in REQUESTS.trim().lines() {
            let line = self.filled(step);
            let mut words = line.splitn(3, ' ');
            let (method, path) = (
                words.next().unwrap().parse::<Method>().unwrap(),
                words.next().unwrap(),
            );
            let body: Option<Value> = words.next().map(|body| serde_json::from_str(body).unwrap());
            let answer = self
                .cluster
                .http
                .send(method, &api, path, &[], body.as_ref())
                .await
                .unwrap();
            // A request that both programs refuse would compare nothing.
            assert!(
                answer.status != 400 || step.ends_with("push {}"),
                "{step}: {}",
                answer.body
            );
            self.note(
                step,
                json!({ "status": answer.status, "body": answer.body }),
            );
        }
    }

    /// Waits until the node has its link for queries to the gateway. On a busy machine, the
    /// handshake can take longer than the first query waits for it.
    async fn wait_linked(&self) {
        let api = self.cluster.node(1).api();
        crate::harness::eventually("the gateway names its subscriber", async || {
            let answer = self.cluster.http.get(&api, "/v1/topics/room/members").await;
            answer.body.to_string().contains("alice").then_some(())
        })
        .await;
    }

    async fn requests(&mut self) {
        self.wait_linked().await;
        self.send_all().await;
        let (api, gateway) = (
            self.cluster.node(1).api(),
            self.cluster.gateway("gw-1").api(),
        );
        for path in [
            "/v1/users/alice?consistency=linearizable",
            "/v1/stats",
            "/v1/info",
            "/v1/cluster",
            "/readyz",
        ] {
            let answer = self.cluster.http.get(&gateway, path).await;
            self.note(
                &format!("gateway {path}"),
                json!({ "status": answer.status, "body": answer.body }),
            );
        }
        for _ in 0..5 {
            let push = self.alice.frame("push").await;
            self.note("push", push);
        }
        let mut watch = self
            .cluster
            .http
            .lines(&api, "/v1/watch?from_revision=0&user=carl")
            .await;
        for _ in 0..4 {
            let line = watch.line().await.unwrap().unwrap();
            self.note("watch", serde_json::from_slice(&line).unwrap());
        }
    }

    /// Runs the commands of a command line, and returns their exit codes and outputs.
    async fn commands(&mut self, program: &Program) -> Value {
        let earlier = std::mem::take(&mut self.answers);
        for step in COMMANDS.trim().lines() {
            let line = self.filled(step);
            let words: Vec<&str> = line.split(' ').chain(["-o", "json"]).collect();
            let done = program.run_at(&self.cluster, &words).await;
            assert_ne!(
                done.code, 2,
                "{} does not understand {step}: {done:?}",
                program.name
            );
            let body: Value = serde_json::from_str(&done.out).unwrap_or_default();
            self.note(step, json!({ "exit": done.code, "body": body }));
        }
        std::fs::remove_file(self.cluster.file("backup")).unwrap();
        std::mem::replace(&mut self.answers, earlier).into()
    }

    async fn goodbye(&mut self) {
        let body = json!({ "code": 4444, "reason": "enough" });
        let answer = self
            .cluster
            .http
            .post(
                &self.cluster.node(1).api(),
                "/v1/users/alice/disconnect",
                body,
            )
            .await;
        self.note(
            "disconnect",
            json!({ "status": answer.status, "body": answer.body }),
        );
        while let Ok(frame) = self.alice.next().await {
            if frame["type"] == "goodbye" {
                self.note("goodbye", frame);
            }
        }
    }

    /// Metrics of all processes: their names and types, and the names of their labels.
    async fn metrics(&self) -> BTreeSet<String> {
        let mut metrics = BTreeSet::new();
        for (role, api) in ["node", "gateway"].into_iter().zip(self.cluster.apis()) {
            // A node samples its gauges once a second.
            let is_whole = |text: &String| role != "node" || text.contains(r#"app="stays""#);
            let whole =
                async || Some(self.cluster.http.text(&api, "/metrics").await).filter(is_whole);
            let answer = crate::harness::eventually("the metrics have the app", whole).await;
            for line in answer
                .lines()
                .filter(|line| !line.is_empty() && !line.starts_with("# HELP"))
            {
                let Some((name, labels)) = line.split_once('{') else {
                    metrics.extend(
                        line.strip_prefix("# TYPE ")
                            .map(|typed| format!("{role} {typed}")),
                    );
                    continue;
                };
                let labels = labels
                    .split("\",")
                    .filter_map(|label| label.split_once('='));
                metrics.extend(labels.map(|(label, _)| format!("{role} {name} by {label}")));
            }
        }
        metrics
    }
}

/// Whether a program that has read `released` also understands `today`.
fn is_alike(field: &str, released: &Value, today: &Value) -> bool {
    match (released, today) {
        (Value::String(_), Value::String(_)) | (Value::Number(_), Value::Number(_))
            if !WORDS.contains(&field) =>
        {
            true
        }
        _ => released == today,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_frames_commands_and_metrics_of_the_last_release_get_their_answers() {
    let Some(release) = Program::released() else {
        return;
    };
    let today = Program::today();
    let (mut old, mut new) = tokio::join!(Run::start(&release), Run::start(&today));
    for run in [&mut old, &mut new] {
        run.frames().await;
        run.requests().await;
    }
    let outputs = old.commands(&release).await;
    let mut lost = Vec::new();
    for program in [&release, &today] {
        let what = format!("{} by the command line of {}", release.name, program.name);
        lost.extend(losses(
            &what,
            &outputs,
            &new.commands(program).await,
            &is_alike,
        ));
    }
    tokio::join!(old.goodbye(), new.goodbye());
    lost.extend(losses(
        release.name,
        &old.answers.clone().into(),
        &new.answers.clone().into(),
        &is_alike,
    ));

    let metrics = old.metrics().await;
    assert!(metrics.len() > 50, "{metrics:?}");
    // Some metrics appear with the first run of a periodic job.
    let mut missing = Vec::new();
    let complete = poll(patience() / 6, async || {
        missing = metrics
            .difference(&new.metrics().await)
            .map(|it| format!("{}: {it}", release.name))
            .collect();
        missing.is_empty().then_some(())
    });
    complete.await;
    assert_none(&[lost, missing].concat());
}
