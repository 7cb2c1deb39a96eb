//! Topics of a process: its answers to queries, lists of topics, and the names of apps.

use axum::http::Method;
use serde_json::{Value, json};

use super::LONG_MS;
use super::process::Stream;
use crate::harness::{Cluster, Socket, eventually};
use crate::service_libraries::inbox::Inbox;
use crate::tenancy::create_app;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_native_client_sees_the_members_of_a_process_come_and_go() {
    let cluster = Cluster::start(1, 2).await;
    let mut stream = Stream::start(&cluster, "gw-1", "chat").await;
    let ann = stream.register(&["ann"], &["room"]).await;
    let mut viewer = cluster.connect("gw-2", "bob").await;
    viewer
        .send(json!({ "type": "subscribe", "id": 1, "topics": ["room"], "presence": true }))
        .await;
    viewer.frame("ok").await;
    let members = json!([{ "serial": 1, "user": "ann", "meta": { "mood": "fine" } }, { "serial": 2, "user": "\u{1f}x" }]);
    let mut query = stream.frame("query").await;
    // The gateway repeats a query that was not answered in time.
    while query["body"]["known"] != 7 {
        stream
            .answer(
                &query,
                json!({ "members": members, "more": false, "count": 2, "version": 7 }),
            )
            .await;
        query = stream.frame("query").await;
    }
    let id = ann[0].as_str().unwrap();
    let shown = presence_with(&mut viewer, &["state", "joins"], id).await;
    assert_eq!(
        (&shown["user"], &shown["meta"]),
        (&json!("ann"), &json!({ "mood": "fine" }))
    );
    stream
        .answer(
            &query,
            json!({ "members": [], "more": false, "count": 0, "version": 0 }),
        )
        .await;
    presence_with(&mut viewer, &["leaves"], id).await;
}

/// Lets a new viewer watch the room of a process whose one member is ann. Returns the viewer when
/// its gateway waits for a change.
async fn watch(cluster: &Cluster, gateway: &str, stream: &mut Stream) -> Socket {
    let mut viewer = cluster.connect(gateway, "bob").await;
    viewer
        .send(json!({ "type": "subscribe", "topics": ["room"], "presence": true }))
        .await;
    report_ann(stream).await;
    viewer
}

async fn report_ann(stream: &mut Stream) {
    let query = stream.frame("query").await;
    stream
        .report_members(
            query,
            &[json!({ "serial": 1, "user": "ann", "meta": { "mood": "fine" } })],
            7,
        )
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_of_a_service_reaches_the_presence_of_a_client_of_a_process() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster
        .start_gateway_with("gw-2", &["--replica", "lru:1"])
        .await;
    cluster.wait_ready().await;
    let mut stream = Stream::start(&cluster, "gw-1", "chat").await;
    let ann = stream.register(&["ann"], &["room"]).await;
    let id = ann[0].as_str().unwrap();
    let set_meta = async |meta: &Value| {
        let path = format!("/v1/connections/{id}/meta");
        let answer = cluster
            .http
            .send(Method::PUT, &cluster.node(1).api(), &path, &[], Some(meta))
            .await;
        assert_eq!(answer.unwrap().status, 200);
    };

    let early = json!({ "mood": "early" });
    set_meta(&early).await;
    let mut viewers = Vec::new();
    for gateway in ["gw-1", "gw-2"] {
        let mut viewer = watch(&cluster, gateway, &mut stream).await;
        while presence_with(&mut viewer, &["state", "joins"], id).await["meta"] != early {}
        viewers.push(viewer);
    }

    // Another user takes the one place of the partial replica.
    cluster.user(&cluster.gateway("gw-2").api(), "bob").await;
    let late = json!({ "mood": "late" });
    for (meta, shown) in [
        (&late, &late),
        (&json!({ "mood": "x".repeat(600) }), &Value::Null),
    ] {
        set_meta(meta).await;
        for viewer in &mut viewers {
            assert_eq!(&presence_with(viewer, &["joins"], id).await["meta"], shown);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_viewer_does_not_delay_the_end_of_a_carrier() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.start_gateway_with("gw-2", &["--drain", "5m"]).await;
    cluster.wait_ready().await;
    let mut old = Stream::start(&cluster, "gw-2", "chat").await;
    old.register(&["ann"], &["room"]).await;
    let _viewer = watch(&cluster, "gw-1", &mut old).await;

    cluster.gateway("gw-2").terminate();
    old.frame("move").await;
    let mut next = old.moved(&cluster, "gw-1", ("chat", 2)).await;
    old.closed().await;
    assert_eq!(cluster.gateways.remove("gw-2").unwrap().ended().await, 0);
    report_ann(&mut next).await;
}

/// Reads presence frames until one of these fields has a connection, and returns that member.
async fn presence_with(viewer: &mut Socket, fields: &[&str], id: &str) -> Value {
    loop {
        let frame = viewer.frame("presence").await;
        if let Some(member) = fields.iter().find_map(|field| frame[field].get(id)) {
            return member.clone();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_subscriber_of_a_list_of_topics_gets_one_copy_at_every_kind_of_gateway() {
    let (cluster, mut inbox) = (Cluster::start(1, 1).await, Inbox::open().await);
    let (api, mut stream) = (
        cluster.node(1).api(),
        Stream::start(&cluster, "gw-1", "chat").await,
    );
    stream.register(&["ann"], &["c", "a"]).await;
    let custom = json!({ "gateway": "custom", "lease_ms": 60_000, "deliver_url": inbox.url });
    let session = cluster.http.open_session(&api, custom).await;
    let join = json!({ "seq": 1, "ops": [{ "op": "join", "topics": ["b", "c"] }] });
    session.batch(&api, join).await;
    let mut clients = Vec::new();
    for (topics, first) in [("a,b,c", "a"), ("c,b", "b"), ("c", "c")] {
        clients.push((
            cluster
                .connect("gw-1", &format!("{first}&topics={topics}"))
                .await,
            first,
        ));
    }

    for n in 0..2 {
        let body =
            json!({ "topics": ["a", "b", "none", "a", "c"], "data": n, "timeout_ms": LONG_MS });
        let push = cluster.begin(&api, "/v1/topics:push", body);
        assert_eq!(stream.take().await["topics"], json!(["a", "c"]));
        for (topic, except) in [("b", Value::Null), ("c", json!(["b"]))] {
            let request = inbox.next().await;
            assert_eq!(
                (&request.json()["topic"], &request.json()["except_topics"]),
                (&json!(topic), &except)
            );
            request.answer(r#"{"delivered":10}"#);
        }
        let response = push.body().await;
        assert_eq!(response["delivered"], 24);
        for (client, first) in &mut clients {
            let frame = client.frame("push").await;
            assert_eq!(
                (&frame["topic"], &frame["data"]),
                (&json!(first), &json!(n))
            );
            assert_eq!(frame["id"], response["id"]);
        }
    }
    let many: Vec<_> = (0..257).map(|n| n.to_string()).collect();
    for (topics, store, status) in [
        (json!(["none"]), false, 404),
        (json!([]), false, 400),
        (json!(many), false, 400),
        (json!(["a"]), true, 400),
    ] {
        let body = json!({ "topics": topics, "data": 1, "store": store });
        assert_eq!(
            cluster
                .http
                .post(&api, "/v1/topics:push", body)
                .await
                .status,
            status,
            "{topics}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_process_of_an_app_has_only_its_names_and_ends_with_its_key() {
    let cluster = Cluster::start_secured(1, 1).await;
    let (api, carrier, shop) = (
        cluster.node(1).api(),
        cluster.gateway("gw-1").api(),
        create_app(&cluster, "shop").await,
    );
    let key = json!({ "name": "server", "roles": ["gateway"], "app": "shop" });
    let key = cluster.http.post(&api, "/v1/keys", key).await.body["key"].take();
    cluster.user(&carrier, "nobody").await;
    let mut of_shop = Stream::try_open(&carrier, key.as_str())
        .await
        .unwrap()
        .attached("chat", 1, None)
        .await;
    let mut of_default = Stream::start(&cluster, "gw-1", "chat").await;
    of_shop.register(&["ann"], &["room"]).await;
    of_default.register(&["ann"], &["room"]).await;
    let foreign = json!({ "seq": 2, "ops": [{ "op": "register", "serial": 2, "user": "\u{1f}shop\u{1f}bob" }, { "op": "join", "topics": [""] }] });
    for stream in [&mut of_shop, &mut of_default] {
        let results = stream.sync(foreign.clone()).await["results"].take();
        assert!(
            results
                .as_array()
                .unwrap()
                .iter()
                .all(|result| result["error"]["code"] == "bad_request"),
            "{results}"
        );
    }
    assert_eq!(
        of_shop
            .request("push", json!({ "user": "ann", "data": 1 }))
            .await
            .0,
        403
    );

    let to_sessions =
        [&of_shop, &of_default].map(|stream| format!("/v1/sessions/{}/push", stream.session));
    for (n, (http, stream)) in [(&shop, &mut of_shop), (&cluster.http, &mut of_default)]
        .into_iter()
        .enumerate()
    {
        let body = json!({ "data": n, "timeout_ms": LONG_MS });
        assert_eq!(
            http.post(&api, &to_sessions[1 - n], body.clone())
                .await
                .status,
            404
        );
        for path in [
            "/v1/users/ann/push",
            "/v1/topics/room/push",
            "/v1/broadcast",
            &to_sessions[n],
        ] {
            let (pushed, got) = tokio::join!(http.post(&api, path, body.clone()), stream.take());
            assert_eq!(
                (&pushed.body["delivered"], &got["data"]),
                (&json!(1), &json!(n)),
                "{path}"
            );
            assert!(!got.to_string().contains("shop"), "{got}");
        }
    }
    let gateways = shop.get(&api, "/v1/gateways").await.body["gateways"].take();
    let names: Vec<_> = gateways
        .as_array()
        .unwrap()
        .iter()
        .map(|gateway| gateway["id"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["gw-1", "shop:chat"]);

    let revoked = cluster
        .http
        .send(Method::DELETE, &api, "/v1/keys/server?app=shop", &[], None)
        .await;
    assert!(revoked.unwrap().status < 300);
    assert_eq!(of_shop.closed().await, Some(4401));
    let is_offline =
        async || (shop.get(&api, "/v1/users/ann").await.body["online"] == false).then_some(());
    eventually("the user of the app is offline", is_offline).await;
    assert_eq!(
        Stream::try_open(&carrier, key.as_str())
            .await
            .err()
            .unwrap()
            .0,
        401
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_is_offline_only_if_no_process_has_unlisted_subscribers_of_it() {
    let cluster = Cluster::start(1, 2).await;
    let mut stream = Stream::start(&cluster, "gw-1", "chat").await;
    stream.register(&["ann"], &["$unlisted"]).await;

    for api in cluster.apis() {
        for (count, status, code) in [(0, 404, "offline"), (2, 409, "conflict")] {
            let push = cluster.begin(&api, "/v1/topics/hall/push", json!({ "data": 1 }));
            let query = stream.frame("query").await;
            let expected = json!({ "query": "counts", "topics": ["hall"], "unlisted": true });
            assert_eq!(query["body"], expected);
            stream.answer(&query, json!({ "counts": [count] })).await;

            let answer = push.response().await;
            let error = &answer.body["error"];
            assert!(
                answer.status == status && error["code"] == code,
                "{answer:?}"
            );
        }
    }

    let api = cluster.node(1).api();
    let push = cluster.begin(&api, "/v1/topics/hall/push", json!({ "data": 1 }));
    let unanswered = push.response().await;
    assert_eq!(unanswered.status, 503, "{unanswered:?}");
}
