//! Changes of every kind, and all that readers get of them.

use serde_json::{Value, json};

use crate::harness::{Cluster, CustomSession, Http, eventually, in_time};
use crate::session_streams::process::Stream;
use crate::tenancy::create_app;

const MEMBER_TYPES: &str = "member.joined,member.left,topic.occupied,topic.vacated";

/// Sends a request such as `PUT /v1/…` that has to succeed, perhaps after a passing refusal.
pub async fn request(http: &Http, api: &str, request: &str, body: Value) -> Value {
    let (method, path) = request.split_once(' ').unwrap();
    let body = (!body.is_null()).then_some(&body);

    let answer = eventually(request, async || {
        let answer = http.send(method.parse().unwrap(), api, path, &[], body);
        answer
            .await
            .ok()
            .filter(|answer| ![409, 503].contains(&answer.status))
    })
    .await;
    assert!(answer.status < 300, "{request}: {}", answer.body);
    answer.body
}

/// Session of a custom gateway.
pub struct Session {
    http: Http,
    api: String,
    session: CustomSession,
    seq: u64,
}

impl Session {
    pub async fn open(http: &Http, api: &str, name: &str) -> Self {
        let open = json!({ "gateway": name, "nonce": "n", "lease_ms": 60_000 });
        let opened = request(http, api, "POST /v1/sessions:sync", open.clone()).await;
        Self {
            http: http.clone(),
            api: api.to_owned(),
            session: CustomSession::new(http, open, &opened),
            seq: 0,
        }
    }

    pub async fn apply(&mut self, op: Value) {
        self.seq += 1;
        let batch = self
            .session
            .request(json!({ "seq": self.seq, "ops": [op] }));

        let done = eventually("the batch is applied", async || {
            let done = request(
                &self.http,
                &self.api,
                "POST /v1/sessions:sync",
                batch.clone(),
            )
            .await;
            (done["error"]["temporary"] != true).then_some(done)
        })
        .await;
        assert_eq!(done["results"][0]["ok"], true, "{done}");
    }

    pub async fn register(&mut self, serial: u64, user: &str) {
        self.apply(register(serial, user)).await;
    }

    pub async fn unregister(&mut self, serial: u64) {
        self.apply(json!({ "op": "unregister", "serial": serial }))
            .await;
    }

    pub async fn end(self) {
        let delete = format!("DELETE {}", self.session.path());
        request(&self.http, &self.api, &delete, Value::Null).await;
    }
}

/// Changes in a cluster.
pub struct Story {
    /// Parameter of each app.
    apps: Vec<&'static str>,
    /// Readings of the first node, right after the changes, with the parameters of their apps.
    readings: Vec<(&'static str, Value)>,
}

impl Story {
    pub async fn play(cluster: &Cluster) -> Self {
        let http = &cluster.http;
        let api = &cluster.node(1).api();
        let mut story = Self {
            apps: vec!["app=default"],
            readings: Vec::new(),
        };

        if !cluster.gateways.is_empty() {
            // The next app with this id must never see this user.
            let former = create_app(cluster, "shop").await;
            run_server(cluster, &former, "former", vec![register(1, "stranger")]).await;
            request(http, api, "DELETE /v1/apps/shop", Value::Null).await;

            let shop = create_app(cluster, "shop").await;
            for (name, ops) in sessions(&shop, api).await {
                run_server(cluster, &shop, name, ops).await;
            }
            story.apps.push("app=shop");
        }

        for (name, ops) in sessions(http, api).await {
            let mut session = Session::open(http, api, name).await;
            for op in ops {
                session.apply(op).await;
            }
            session.end().await;
        }

        story.readings = story.read(http, api).await;
        let text = json!(story.readings).to_string();
        assert!(
            text.contains("topic.left") && !text.contains("stranger"),
            "{text}"
        );
        story
    }

    /// Feeds, histories and times of departure, as one process shows them.
    async fn read(&self, http: &Http, api: &str) -> Vec<(&'static str, Value)> {
        let mut all_readings = Vec::new();
        for app in &self.apps {
            let all = format!("/v1/watch?from_revision=0&{app}");
            let mut readings = watch(http, api, &all, |line| line["user"] == "last").await;
            let members = format!("{all}&types={MEMBER_TYPES}");
            readings
                .extend(watch(http, api, &members, |line| line["type"] == "topic.vacated").await);

            for user in ["ann", "bob", "stranger"] {
                for (path, field) in [("", "last_seen"), ("/history", "events")] {
                    let get = format!("GET /v1/users/{user}{path}?{app}");
                    readings.push(request(http, api, &get, Value::Null).await[field].take());
                }
            }
            all_readings.extend(readings.into_iter().map(|reading| (*app, reading)));
        }
        all_readings
    }

    /// Asserts that every running process shows the whole story.
    pub async fn assert_retained(&self, cluster: &Cluster) {
        cluster.wait_ready().await;
        for api in cluster.apis() {
            let readings = self.read(&cluster.http, &api).await;
            assert_eq!(readings, self.readings, "{api}");
        }
    }
}

/// Gives an app its member rule, and returns the names and operations of its sessions.
async fn sessions(http: &Http, api: &str) -> [(&'static str, Vec<Value>); 2] {
    let mut ops = vec![
        register(1, "ann"),
        register(2, "bob"),
        register(3, "bob"),
        register(4, "Ünï 😀"),
        json!({ "op": "join", "topics": ["room:1", "room:2"] }),
        json!({ "op": "meta", "serial": 2, "meta": { "page": 1 } }),
        json!({ "op": "unregister", "serial": 1 }),
    ];

    let rule = json!({ "topics": ["room:*"], "grace_ms": 0 });
    request(http, api, "PUT /v1/member-rules/rooms", rule).await;
    for user in ["bob", "Ünï 😀"] {
        ops.push(json!({ "op": "join_member", "topic": "room:1", "user": user }));
    }
    [("first", ops), ("last", vec![register(1, "last")])]
}

fn register(serial: u64, user: &str) -> Value {
    json!({ "op": "register", "serial": serial, "user": user })
}

/// Applies operations in one revision, on the session stream of an app, and ends the session.
async fn run_server(cluster: &Cluster, app: &Http, name: &str, ops: Vec<Value>) {
    let stream = Stream::try_open(&cluster.gateway("gw-1").api(), app.key()).await;
    let mut stream = stream.unwrap().attached(name, 1, None).await;

    stream.sync(json!({ "seq": 1, "ops": ops })).await;
    assert_eq!(
        stream.request("end", json!({ "fenced": true })).await.0,
        204
    );
}

/// Events of a watch, up to a last one.
async fn watch(http: &Http, api: &str, path: &str, is_last: fn(&Value) -> bool) -> Vec<Value> {
    let mut lines = http.lines(api, path).await;
    assert_eq!(lines.status, 200, "{api}{path}");

    let mut events = Vec::new();
    let reading = async {
        while !events.last().is_some_and(is_last) {
            let line = lines.line().await.unwrap().expect("the watch goes on");
            let event: Value = serde_json::from_slice(&line).unwrap();
            if event["type"] != "progress" {
                events.push(event);
            }
        }
    };
    in_time(path, reading).await;
    events
}
