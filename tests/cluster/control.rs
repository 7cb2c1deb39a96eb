//! Control of connections by services and custom gateways: ownership, release requests, metadata,
//! bans, topics.

use axum::http::Method;
use axum::routing::post;
use axum::{Json, Router};
use serde_json::{Value, json};
use switchboard_runtime::clock;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::harness::{Answer, Cluster, CustomSession, SYNC, eventually, in_time};

/// Custom gateway that renews rarely, and receives release requests by HTTP.
struct CustomGateway {
    session: CustomSession,
    epoch: u64,
    told: mpsc::UnboundedReceiver<Value>,
    server: JoinHandle<()>,
}

impl CustomGateway {
    async fn open(cluster: &Cluster, api: &str, gateway: &str) -> Self {
        let (arrived, told) = mpsc::unbounded_channel();
        let deliver = async move |Json(body): Json<Value>| {
            // The test may be over.
            let _ = arrived.send(body);
            Json(json!({}))
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let deliver_url = format!("http://{}/deliver", listener.local_addr().unwrap());
        let router = Router::new().route("/deliver", post(deliver));
        let server = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        let body = json!({ "gateway": gateway, "deliver_url": deliver_url, "lease_ms": 60_000 });
        let session = cluster.http.open_session(api, body).await;
        Self {
            epoch: session.epoch(),
            session,
            told,
            server,
        }
    }

    fn id(&self, serial: u64) -> String {
        format!("c-{}-{serial}", self.epoch)
    }

    /// Executes one operation.
    async fn op(&self, api: &str, op: Value) -> Value {
        self.session.apply(api, json!([op])).await["results"][0].take()
    }

    /// Releases the connection of the next release request, and returns the request.
    async fn obey(&mut self, api: &str) -> Value {
        let request = in_time("a release request", self.told.recv())
            .await
            .unwrap();
        let id = request["connection"].as_str().unwrap();
        let serial: u64 = id.rsplit('-').next().unwrap().parse().unwrap();
        let done = self
            .op(
                api,
                json!({ "op": "unregister", "serial": serial, "reason": "kicked" }),
            )
            .await;
        assert_eq!(done, json!({ "ok": true, "existed": true }), "{id}");
        request
    }
}

impl Drop for CustomGateway {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl Cluster {
    async fn control(&self, method: Method, api: &str, path: &str, body: Value) -> Answer {
        self.http
            .send(method, api, path, &[], Some(&body))
            .await
            .unwrap()
    }
}

fn register(serial: u64, user: &str) -> Value {
    json!({ "op": "register", "serial": serial, "user": user, "device": "web" })
}

fn exclusive(serial: u64, user: &str, policy: &str) -> Value {
    json!({ "op": "register", "serial": serial, "user": user, "policy": policy })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_place_goes_over_when_its_gateway_has_given_it_up() {
    let cluster = Cluster::start(3, 1).await;
    let (follower, gateway) = (
        cluster.node(cluster.follower().await).api(),
        cluster.gateway("gw-1").api(),
    );
    let mut old = CustomGateway::open(&cluster, &follower, "old").await;
    let new = CustomGateway::open(&cluster, &gateway, "new").await;
    let granted = old.op(&gateway, exclusive(1, "ann", "newest_wins")).await["granted"].clone();
    let refused = new.op(&follower, exclusive(1, "ann", "oldest_wins")).await["error"].clone();
    let owner = json!({ "connection": old.id(1), "gateway": "old", "device": null, "granted": granted, "live": true });
    assert_eq!(
        (&refused["code"], &refused["owner"]),
        (&json!("conflict"), &owner)
    );
    assert_eq!(refused["temporary"], false);

    let waits = new.op(&follower, exclusive(2, "ann", "newest_wins")).await;
    assert_eq!(
        waits,
        json!({ "ok": true, "connection": new.id(2), "pending": true })
    );
    assert_eq!(
        cluster.user(&follower, "ann").await["connections"][0]["id"],
        old.id(1),
        "until it is given up"
    );
    let request = old.obey(&gateway).await;
    assert_eq!(
        request,
        json!({ "type": "release", "connection": old.id(1), "code": 4004 })
    );
    for api in cluster.apis() {
        let user = cluster.user(&api, "ann").await;
        assert_eq!(
            (&user["connections"][0]["id"], &user["connections"][1]),
            (&json!(new.id(2)), &Value::Null)
        );
    }
    let taken = old.op(
        &follower,
        json!({ "op": "register", "serial": 2, "user": "ann",
        "policy": "newest_wins", "handover": "immediate" }),
    );
    assert_eq!(taken.await["superseded"], json!([new.id(2)]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_copies_and_late_farewells_change_nothing() {
    let cluster = Cluster::start(3, 1).await;
    let (follower, gateway) = (
        cluster.node(cluster.follower().await).api(),
        cluster.gateway("gw-1").api(),
    );
    let open = json!({ "gateway": "gw-9", "nonce": "me", "lease_ms": 60_000 });
    let session = cluster.http.open_session(&gateway, open.clone()).await;
    let copy = cluster.http.open_session(&follower, open.clone()).await;
    assert_eq!(copy.id, session.id, "one session");

    let batch =
        json!({ "seq": 1, "ops": [exclusive(1, "zoe", "newest_wins"), register(2, "yan")] });
    let first = session.batch(&gateway, batch.clone()).await;
    let unregister = json!({ "seq": 2, "ops": [{ "op": "unregister", "serial": 2 }] });
    session.batch(&follower, unregister).await;
    assert_eq!(
        session.batch(&follower, batch.clone()).await,
        first,
        "answered as the first was"
    );
    assert_eq!(
        cluster.user(&gateway, "yan").await["online"],
        false,
        "and nobody comes back by it"
    );

    // The process lost its session and gets the next one. Its earlier requests arrive late.
    let ended = cluster
        .control(Method::DELETE, &gateway, &session.path(), json!({}))
        .await;
    assert_eq!(ended.status, 204);
    let replaced = session.sync(&gateway, json!({})).await;
    let next = CustomSession::new(&cluster.http, open.clone(), &replaced.body);
    assert_ne!(next.id, session.id);
    let mut again = exclusive(1, "zoe", "newest_wins");
    again["since"] = first["results"][0]["granted"].clone();
    let back = next
        .batch(&follower, json!({ "seq": 1, "ops": [again] }))
        .await;
    assert_eq!(back["results"][0]["ok"], true, "{back}");

    for late in [
        open,
        session.request(batch),
        session.request(json!({ "seq": 3, "ops": [{ "op": "unregister", "serial": 1 }] })),
    ] {
        let answer = cluster.http.post(&follower, SYNC, late).await.body;
        assert_eq!(
            (&answer["session"], &answer["results"]),
            (&json!(next.id), &json!([])),
            "an older request of the same process ends and changes nothing"
        );
    }
    for api in cluster.apis() {
        let zoe = cluster.user(&api, "zoe").await;
        assert_eq!(
            zoe["connections"][0]["id"], back["results"][0]["connection"],
            "{api}"
        );
    }
    let other = json!({ "gateway": "gw-9", "nonce": "other", "lease_ms": 60_000 });
    let taken = cluster.http.post(&gateway, SYNC, other).await;
    assert_eq!(
        (taken.status, &taken.body["error"]["code"]),
        (409, &json!("conflict"))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_close_and_change_connections_wherever_they_are() {
    let cluster = Cluster::start(3, 1).await;
    let (follower, gateway) = (
        cluster.node(cluster.follower().await).api(),
        cluster.gateway("gw-1").api(),
    );
    let mut own = CustomGateway::open(&cluster, &gateway, "own").await;
    for (serial, user) in [(1, "ann"), (2, "ann"), (3, "bob")] {
        assert_eq!(own.op(&follower, register(serial, user)).await["ok"], true);
    }
    let path = format!("/v1/connections/{}/meta", own.id(1));
    let put = async |if_match: &str| {
        let body = json!({ "seat": 7 });
        cluster
            .http
            .send(
                Method::PUT,
                &gateway,
                &path,
                &[("if-match", if_match)],
                Some(&body),
            )
            .await
            .unwrap()
    };
    let replaced = put("\"1\"").await;
    assert_eq!(
        (replaced.status, &replaced.body["meta_version"]),
        (200, &json!(2))
    );
    let raced = put("\"1\"").await;
    assert_eq!(
        (
            raced.status,
            &raced.body["error"]["code"],
            &raced.body["meta_version"]
        ),
        (412, &json!("fenced"), &json!(2))
    );
    let shown = cluster
        .http
        .get(&follower, &format!("/v1/connections/{}", own.id(1)))
        .await
        .body;
    assert_eq!(
        (&shown["meta"], &shown["meta_version"]),
        (&json!({ "seat": 7 }), &json!(2))
    );

    // Disconnects all connections of a user except one, through a gateway. The answer arrives when
    // this is done.
    let body =
        json!({ "code": 4321, "reason": "moved", "except": [own.id(2)], "timeout_ms": 30_000 });
    let disconnect = cluster
        .http
        .post(&gateway, "/v1/users/ann/disconnect", body);
    let (answer, request) = tokio::join!(disconnect, own.obey(&follower));
    assert_eq!(
        (&answer.body["disconnected"], &answer.body["pending"]),
        (&json!(1), &json!([])),
        "{}",
        answer.body
    );
    assert_eq!(
        request,
        json!({ "type": "release", "connection": own.id(1), "code": 4321, "reason": "moved" })
    );
    assert_eq!(
        cluster.user(&gateway, "ann").await["connections"][0]["id"],
        own.id(2)
    );
    let path = format!("/v1/connections/{}?timeout_ms=30000", own.id(2));
    let delete = cluster.control(Method::DELETE, &follower, &path, Value::Null);
    let (answer, request) = tokio::join!(delete, own.obey(&gateway));
    assert_eq!((answer.status, &request["code"]), (204, &json!(4003)));
    let again = cluster
        .control(Method::DELETE, &follower, &path, Value::Null)
        .await;
    assert_eq!(
        (again.status, &again.body["error"]["code"]),
        (404, &json!("not_found"))
    );

    let words = ["kick", "bob", "--device", "web"];
    let ((code, stdout, stderr), request) = tokio::join!(cluster.run(&words), own.obey(&gateway));
    assert_eq!(
        (code, stdout.as_str()),
        (0, "1 connection is closed\n"),
        "{stderr}"
    );
    assert_eq!(request["connection"], own.id(3));
    assert_eq!(cluster.run(&words).await.0, 3, "nobody is left");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_banned_user_is_closed_and_stays_out_until_the_ban_is_over() {
    let cluster = Cluster::start(3, 1).await;
    let (follower, gateway) = (
        cluster.node(cluster.follower().await).api(),
        cluster.gateway("gw-1").api(),
    );
    let mut own = CustomGateway::open(&cluster, &gateway, "own").await;
    own.op(&gateway, register(1, "mallory")).await;
    let until_ms = clock::wall_ms() + 3000;
    let ban = json!({ "until": clock::rfc3339(until_ms), "reason": "spam", "timeout_ms": 30_000 });
    let banning = cluster.control(Method::PUT, &gateway, "/v1/bans/mallory", ban);
    let (banned, request) = tokio::join!(banning, own.obey(&follower));
    assert_eq!(
        (
            banned.status,
            &banned.body["disconnected"],
            &banned.body["pending"]
        ),
        (200, &json!(1), &json!([]))
    );
    assert_eq!(
        request,
        json!({ "type": "release", "connection": own.id(1), "code": 4003, "reason": "spam" })
    );
    let (code, stdout, _) = cluster
        .run(&["bans", "add", "eve", "--reason", "bots"])
        .await;
    assert_eq!(
        (code, stdout.as_str()),
        (
            0,
            "eve is banned for ever; no connection had to be closed\n"
        )
    );
    let refused = own.op(&gateway, register(2, "eve")).await["error"].clone();
    assert_eq!(
        (&refused["code"], &refused["message"]),
        (&json!("forbidden"), &json!("the user is banned: bots"))
    );

    let mut serial = 2;
    let came_back = in_time("the end of the ban", async {
        loop {
            serial += 1;
            if own.op(&gateway, register(serial, "mallory")).await["ok"] == true {
                break clock::wall_ms();
            }
        }
    });
    assert!(came_back.await >= until_ms, "not before it is over");
    for api in cluster.apis() {
        let bans = cluster.http.get(&api, "/v1/bans").await;
        assert_eq!(
            (bans.status, bans.body["bans"].as_array().unwrap().len()),
            (200, 1),
            "{api}: {}",
            bans.body
        );
        assert_eq!(
            (
                &bans.body["bans"][0]["user"],
                &bans.body["bans"][0]["until"]
            ),
            (&json!("eve"), &Value::Null)
        );
    }
    assert_eq!(cluster.run(&["bans", "remove", "eve"]).await.0, 0);
    assert_eq!(cluster.run(&["bans", "remove", "eve"]).await.0, 3);
    assert_eq!(
        own.op(&gateway, register(serial + 1, "eve")).await["ok"],
        true
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_have_the_gateways_that_joined_them() {
    let cluster = Cluster::start(3, 1).await;
    let gateway = cluster.gateway("gw-1").api();
    let (one, two) = (
        CustomGateway::open(&cluster, &gateway, "one").await,
        CustomGateway::open(&cluster, &gateway, "two").await,
    );
    let mut changes = cluster
        .http
        .lines(&gateway, "/v1/watch?types=topic.joined,topic.left")
        .await;
    let mut next = async |kind: &str| loop {
        let line = in_time(kind, changes.line()).await.unwrap().unwrap();
        let change: Value = serde_json::from_slice(&line).unwrap_or_default();
        if change["type"] == kind {
            break (
                change["topic"].clone(),
                change["gateway"].clone(),
                change["epoch"].clone(),
            );
        }
    };
    one.op(
        &gateway,
        json!({ "op": "join", "serial": 1, "topics": ["room:7", "room:8", "hall"] }),
    )
    .await;
    two.op(&gateway, json!({ "op": "join", "topics": ["room:8"] }))
        .await;
    for (topic, own, name) in [
        ("room:7", &one, "one"),
        ("room:8", &one, "one"),
        ("hall", &one, "one"),
        ("room:8", &two, "two"),
    ] {
        assert_eq!(
            next("topic.joined").await,
            (json!(topic), json!(name), json!(own.epoch))
        );
    }
    for api in cluster.apis() {
        let list = cluster.http.get(&api, "/v1/topics?prefix=room").await.body;
        let topic = |name: &str, gateways| json!({ "topic": name, "connections": gateways, "gateways": gateways });
        assert_eq!(
            (&list["topics"], &list["at_least"]),
            (
                &json!([topic("room:8", 2), topic("room:7", 1)]),
                &json!(true)
            ),
            "{api}"
        );
        let shown = cluster.http.get(&api, "/v1/topics/room%3A8").await.body;
        assert_eq!(shown["gateways"], json!(["one", "two"]), "{api}");
        let members = cluster
            .http
            .get(&api, "/v1/topics/room:8/members")
            .await
            .body;
        assert_eq!(
            (&members["members"], &members["unknown"]),
            (&json!([]), &json!(["one", "two"])),
            "{api}"
        );
        // A gateway limits its request to a node by the time that is left for the answer.
        eventually("the number of topics", async || {
            (cluster.http.get(&api, "/v1/stats").await.body["topics"] == 3).then_some(())
        })
        .await;
    }
    let (code, stdout, _) = cluster.run(&["topics", "--prefix", "hall"]).await;
    assert!(
        code == 0 && stdout.contains("hall") && stdout.contains("at least 1"),
        "{stdout}"
    );
    two.op(&gateway, json!({ "op": "leave", "topics": ["room:8"] }))
        .await;
    assert_eq!(
        next("topic.left").await,
        (json!("room:8"), json!("two"), json!(two.epoch))
    );
    let ended = cluster
        .control(
            Method::DELETE,
            &gateway,
            &one.session.path(),
            json!({ "fenced": true }),
        )
        .await;
    assert_eq!(ended.status, 204);
    for api in cluster.apis() {
        assert_eq!(
            cluster.http.get(&api, "/v1/topics").await.body["topics"],
            json!([]),
            "{api}"
        );
    }
}
