//! Every route of the API, called by every app at a node and at a gateway.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::sockets::Receiver;
use super::{STORED, STORED_IN_URL, Tenant, call, catch_up, column, connect, expect, start};
use crate::harness::{Cluster, SYNC, eventually, in_time};

/// Beginnings of the routes that keys of apps can't use.
const OF_CLUSTER: [&str; 9] = [
    "/v1/cluster",
    "/v1/diagnosis",
    "/v1/message-store",
    "/v1/sessions",
    "/v1/keys",
    "/v1/audit",
    "/v1/apps",
    "/v1/gateways/",
    "/v1/webhooks:resume",
];

/// Beginnings of the routes that need no key. Those of Pusher have signatures.
const OPEN: [&str; 10] = [
    "/livez",
    "/readyz",
    "/metrics",
    "/v1/openapi.json",
    "/v1/access",
    "/apps/",
    "/users/",
    "/up",
    "/ready",
    "/accept-traffic",
];

/// Well-formed position of no stream.
const POSITION: &str = "664ac7637b5f9-db03b5a4";

/// Requests of one app to one process.
struct Visit<'a> {
    api: &'a str,
    tenant: &'a mut Tenant,
    others: &'a [Tenant],
    /// Value of `{id}` in routes.
    id: String,
    /// Routes that were called.
    tried: BTreeSet<String>,
}

impl Visit<'_> {
    async fn send(&mut self, route: &str, body: Value, status: u16) -> Value {
        self.tried
            .insert(route.split('?').next().unwrap().to_owned());
        let request = route
            .replace("{user}", "alice")
            .replace("{topic}", "live:%2F%2F1")
            .replace("{position}", POSITION)
            .replace("{id}", &self.id);
        let request = request.replace("{name}", "own").replace("{session}", "s-0");
        println!("{} at {}: {request}", self.tenant.app, self.api);
        expect(
            status,
            call(&self.tenant.http, self.api, &request, body).await,
        )
    }

    async fn get(&mut self, path: &str) -> Value {
        self.send(&format!("GET {path}"), Value::Null, 200).await
    }

    /// Expects that no other app finds the object of a route.
    async fn hidden(&self, route: &str, body: Value) {
        for other in self.others {
            expect(
                404,
                call(
                    &other.http,
                    self.api,
                    &route.replace("{id}", &self.id),
                    body.clone(),
                )
                .await,
            );
        }
    }

    async fn reads(&mut self) {
        let own = json!([self.id]);
        for path in [
            "/v1/users/{user}",
            "/v1/connections",
            "/v1/connections?user={user}",
            "/v1/connections?search=ALI",
            "/v1/connections?topic={topic}",
            "/v1/connections?gateway=gw-1&limit=1",
        ] {
            assert_eq!(column(&self.get(path).await["connections"], "id"), own);
        }
        let found = self
            .send("POST /v1/users:lookup", json!({ "users": ["alice"] }), 200)
            .await;
        assert_eq!(column(&found["users"]["alice"]["connections"], "id"), own);
        assert_eq!(
            column(
                &self.get("/v1/topics/{topic}/members").await["members"],
                "connection"
            ),
            own
        );
        let history = column(
            &self.get("/v1/users/{user}/history").await["events"],
            "connection",
        );
        let has = |id: &str| history.as_array().unwrap().contains(&json!(id));
        assert!(
            has(&self.id) && !self.others.iter().any(|other| has(&other.alice.id)),
            "{history}"
        );
        self.hidden("GET /v1/connections/{id}", Value::Null).await;
        for (path, pointer, value) in [
            ("/v1/connections/{id}", "/user", json!("alice")),
            ("/v1/topics?prefix=live", "/topics/0/connections", json!(1)),
            ("/v1/topics/{topic}", "/connections", json!(1)),
            (
                "/v1/users/{user}/topics",
                "/topics",
                json!([{ "topic": "live://1", "connections": 1 }]),
            ),
            ("/v1/users/{user}/diagnosis", "/topics", json!(["live://1"])),
            ("/v1/servers", "/servers", json!([])),
            ("/v1/stats", "/connections", json!(1)),
            ("/v1/stats", "/users", json!(1)),
            ("/v1/stats", "/topics", json!(1)),
            ("/v1/stats", "/gateways/0/connections", json!(1)),
            (
                "/v1/topics",
                "/topics",
                json!([{ "topic": "live://1", "connections": 1, "gateways": 1 }]),
            ),
            (
                "/v1/gateways",
                "/gateways/0/connections",
                json!(if self.tenant.app == "default" { 3 } else { 1 }),
            ),
            (
                "/goim/online/top?type=live&limit=9",
                "/data",
                json!([{ "room_id": "1", "count": 1 }]),
            ),
            ("/goim/online/room?type=live&rooms=1", "/data/1", json!(1)),
            ("/goim/online/total", "/data/conn_count", json!(0)),
            ("/goim/nodes/instances", "/code", json!(0)),
            ("/goim/nodes/weighted", "/code", json!(0)),
        ] {
            assert_eq!(self.get(path).await.pointer(pointer), Some(&value));
        }
        self.get("/v1/info").await;
        // No rule covers these names. `stored::services` has apps with rules.
        for path in ["/v1/users/{user}/messages", "/v1/topics/{topic}/messages"] {
            for method in ["GET", "DELETE"] {
                self.send(&format!("{method} {path}"), Value::Null, 409)
                    .await;
            }
            self.send(&format!("DELETE {path}/{{position}}"), Value::Null, 409)
                .await;
        }
        let body = json!({ "position": POSITION });
        self.send("POST /v1/users/{user}/messages/confirm", body, 409)
            .await;
    }

    /// A message that reached another app fails the next visit of that app.
    async fn pushes(&mut self) {
        let app = self.tenant.app;
        let (data, items) = (
            json!({ "data": app }),
            json!({ "items": [{ "connection": self.id, "data": app }] }),
        );
        self.hidden(
            "POST /v1/connections/{id}/push",
            json!({ "data": "foreign" }),
        )
        .await;
        for other in self.others {
            let refused = other
                .http
                .post(self.api, "/v1/push:batch", items.clone())
                .await;
            assert_eq!(refused.body["results"][0]["error"]["code"], "offline");
        }
        for (path, body, topic) in [
            ("/v1/users/{user}/push", data.clone(), None),
            ("/v1/connections/{id}/push", data.clone(), None),
            ("/v1/topics/{topic}/push", data.clone(), Some("live://1")),
            ("/v1/broadcast", data, None),
            (
                "/v1/topics:push",
                json!({ "topics": ["none", "live://1"], "data": app }),
                Some("live://1"),
            ),
            (
                "/v1/users:push",
                json!({ "users": ["alice"], "data": app }),
                None,
            ),
            (
                "/v1/push:batch",
                json!({ "items": [{ "user": "alice", "data": app }] }),
                None,
            ),
        ] {
            self.send(&format!("POST {path}"), body, 200).await;
            let frame = self.tenant.alice.frame("push").await;
            assert_eq!(
                (frame["data"].as_str(), frame["topic"].as_str()),
                (Some(app), topic)
            );
        }
        // `session_streams` has apps with streams.
        self.send(
            "POST /v1/sessions/{session}/push",
            json!({ "data": app }),
            404,
        )
        .await;
        self.send("POST /v1/push:missed", json!({ "all": true }), 204)
            .await;
        self.send("GET /v1/sessions:stream", Value::Null, 400).await;
    }

    async fn calls(&mut self) {
        let (api, body) = (self.api, json!({ "event": "run", "data": self.tenant.app }));
        for other in self.others {
            expect(
                404,
                other
                    .http
                    .post(
                        api,
                        &format!("/v1/connections/{}/call", self.id),
                        body.clone(),
                    )
                    .await,
            );
        }
        for route in ["/v1/users/{user}/call", "/v1/connections/{id}/call"] {
            self.tried.insert(format!("POST {route}"));
            let (Tenant { http, alice, .. }, path) = (
                &mut *self.tenant,
                route.replace("{user}", "alice").replace("{id}", &self.id),
            );
            let (response, ()) = tokio::join!(http.post(api, &path, body.clone()), async {
                let call = alice.frame("call").await;
                alice
                    .send(json!({ "type": "answer", "re": call["id"], "data": call["data"] }))
                    .await;
            });
            assert_eq!(expect(200, response)["reply"], self.tenant.app);
        }
    }

    async fn pushes_of_goim(&mut self, cluster: &Cluster) {
        let mut push = async |tenant: &Tenant, route: &str, query: &str| {
            self.tried.insert(format!("POST /goim/push/{route}"));
            let path = format!("/goim/push/{route}?operation=1000&outcome=1&{query}");
            expect(200, tenant.http.post(self.api, &path, json!(1)).await)["data"]["delivered"]
                .clone()
        };
        for route in ["room", "all"] {
            assert_eq!(push(self.tenant, route, "type=live&room=1").await, 1);
            self.tenant.alice.frame("push").await;
        }
        for (route, user) in [("mids", "7"), ("keys", "goim-key:7")] {
            let client = cluster
                .connect("gw-1", &format!("{user}&app={}", self.tenant.app))
                .await;
            for other in self.others {
                assert_eq!(push(other, route, "mids=7&keys=7").await, 0);
            }
            assert_eq!(push(self.tenant, route, "mids=7&keys=7").await, 1);
            client.close().await;
        }
    }

    async fn changes(&mut self) {
        let mut receiver = Receiver::start().await;
        let webhook = json!({ "url": receiver.url, "types": ["meta.changed"] });
        let webhook = self.send("POST /v1/webhooks", webhook, 201).await["id"].clone();
        let mut watch = self
            .tenant
            .http
            .lines(self.api, "/v1/watch?types=meta.changed,topic.joined")
            .await;
        self.tried.insert("GET /v1/watch".to_owned());
        self.hidden("PUT /v1/connections/{id}/meta", json!({}))
            .await;
        for Tenant { http, alice, .. } in self.others {
            expect(
                200,
                call(
                    http,
                    self.api,
                    &format!("PUT /v1/connections/{}/meta", alice.id),
                    json!({}),
                )
                .await,
            );
            for verb in ["subscribe", "unsubscribe"] {
                expect(
                    200,
                    http.post(
                        self.api,
                        &format!("/v1/users/alice/{verb}"),
                        json!({ "topics": ["x"] }),
                    )
                    .await,
                );
            }
            assert_eq!(
                http.get(self.api, "/v1/webhooks").await.body["webhooks"],
                json!([])
            );
        }
        self.send("PUT /v1/connections/{id}/meta", json!({}), 200)
            .await;
        let longest = "t".repeat(if self.tenant.app == "default" {
            128
        } else {
            200
        });
        for route in [
            "POST /v1/users/{user}/subscribe",
            "POST /v1/users/{user}/unsubscribe",
        ] {
            self.send(route, json!({ "topics": [format!("{longest}t")] }), 400)
                .await;
            assert_eq!(
                self.send(route, json!({ "topics": [longest] }), 200).await["connections"],
                1
            );
        }
        let mut lines = Vec::new();
        while lines.len() < 2 {
            let line = in_time("a change", watch.line()).await.unwrap().unwrap();
            lines.extend(
                serde_json::from_slice::<Value>(&line)
                    .ok()
                    .filter(|line| line["type"] != "progress"),
            );
        }
        assert_eq!(
            json!([lines[0]["user"], lines[0]["connection"], lines[1]["topic"]]),
            json!(["alice", self.id, longest])
        );
        assert_eq!(receiver.next().await["events"], json!([lines[0]]));
        assert_eq!(
            column(&self.get("/v1/webhooks").await["webhooks"], "id"),
            json!([webhook])
        );
        self.id = webhook.as_str().unwrap().to_owned();
        for (route, status) in [
            ("GET /v1/webhooks/{id}", 200),
            ("GET /v1/webhooks/{id}/dead", 200),
            ("DELETE /v1/webhooks/{id}", 204),
        ] {
            self.hidden(route, Value::Null).await;
            self.send(route, Value::Null, status).await;
        }
    }

    async fn rules(&mut self) {
        self.send(
            "PUT /v1/message-rules/{name}",
            json!({ "topics": ["stored:*"] }),
            200,
        )
        .await;
        assert_eq!(
            column(&self.get("/v1/message-rules").await["rules"], "name"),
            json!(["own"])
        );
        self.get("/v1/message-streams").await;
        self.hidden("DELETE /v1/message-rules/own", Value::Null)
            .await;
        self.send("DELETE /v1/message-rules/{name}", Value::Null, 204)
            .await;

        let rule = json!({ "topics": ["live:*"], "grace_ms": 0 });
        self.send("PUT /v1/member-rules/{name}", rule, 200).await;
        let list = self.get("/v1/member-rules").await;
        assert_eq!(column(&list["rules"], "name"), json!(["own"]));
        let page = self.get("/v1/topics/{topic}/users").await;
        assert_eq!(page["topic"], "live://1");
        let page = self.get("/v1/member-rules/{name}/topics").await;
        assert_eq!(page["rule"], "own");
        self.hidden("GET /v1/member-rules/own/topics", Value::Null)
            .await;
        self.hidden("DELETE /v1/member-rules/own", Value::Null)
            .await;
        self.send("DELETE /v1/member-rules/{name}", Value::Null, 204)
            .await;
    }

    async fn closes(&mut self, cluster: &Cluster) {
        self.id.clone_from(&self.tenant.alice.id);
        self.hidden("DELETE /v1/connections/{id}", Value::Null)
            .await;
        for (route, status, code) in [
            ("DELETE /v1/connections/{id}", 204, 4003),
            ("POST /v1/users/{user}/disconnect", 200, 4003),
            ("POST /v1/users/{user}/logout", 200, 4001),
        ] {
            self.send(route, Value::Null, status).await;
            self.tenant.alice.expect_close(code).await;
            self.send("HEAD /v1/users/{user}", Value::Null, 404).await;
            self.tenant.alice = connect(cluster, self.tenant.app).await;
        }
        assert_eq!(
            self.send("PUT /v1/bans/{user}", Value::Null, 200).await["disconnected"],
            1
        );
        self.tenant.alice.expect_close(4003).await;
        assert!(self.get("/v1/users/{user}").await["last_seen"].is_string());
        for path in ["/v1/bans", "/v1/bans?user=alice"] {
            assert_eq!(
                column(&self.get(path).await["bans"], "user"),
                json!(["alice"])
            );
            for other in self.others {
                assert_eq!(other.http.get(self.api, path).await.body["bans"], json!([]));
            }
        }
        self.hidden("DELETE /v1/bans/alice", Value::Null).await;
        self.send("DELETE /v1/bans/{user}", Value::Null, 204).await;
        self.tenant.alice = connect(cluster, self.tenant.app).await;
    }

    /// Checks that every described route was tried, is refused, or is known to be open.
    async fn the_rest(&self, description: &Value) {
        for (path, method, _) in operations(description) {
            let route = format!("{method} {path}");
            let query = if OPEN.iter().any(|start| path.starts_with(start)) {
                continue;
            } else if !self.tried.contains(&route)
                && OF_CLUSTER.iter().any(|start| path.starts_with(start))
            {
                ""
            } else {
                assert!(self.tried.contains(&route), "{route} is not classified");
                "?app=default"
            };
            if self.tenant.app != "default" && path != "/v1/info" {
                let request = route.replace(['{', '}'], "") + query;
                assert_eq!(
                    call(&self.tenant.http, self.api, &request, Value::Null)
                        .await
                        .status,
                    403,
                    "{request}"
                );
            }
        }
    }
}

/// Path, method and example of the body of all operations.
fn operations(description: &Value) -> impl Iterator<Item = (&str, String, Value)> {
    description["paths"]
        .as_object()
        .unwrap()
        .iter()
        .flat_map(|(path, methods)| {
            methods
                .as_object()
                .unwrap()
                .iter()
                .map(|(method, operation)| {
                    let example =
                        &operation["requestBody"]["content"]["application/json"]["example"];
                    (path.as_str(), method.to_uppercase(), example.clone())
                })
        })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_route_serves_one_app_or_refuses_its_keys() {
    let (cluster, mut tenants) = start().await;
    let description = cluster
        .http
        .get(&cluster.node(1).api(), "/v1/openapi.json")
        .await
        .body;
    for api in &cluster.apis() {
        for _ in 0..tenants.len() {
            tenants.rotate_left(1);
            let (tenant, others) = tenants.split_first_mut().unwrap();
            // Gateways leave the topics of earlier visits with a delay.
            eventually("one topic is left", async || {
                (tenant.http.get(api, "/v1/stats").await.body["topics"] == 1).then_some(())
            })
            .await;
            catch_up(&cluster).await;
            let mut visit = Visit {
                api,
                id: tenant.alice.id.clone(),
                tenant,
                others,
                tried: BTreeSet::new(),
            };
            visit.reads().await;
            visit.pushes().await;
            visit.calls().await;
            visit.pushes_of_goim(&cluster).await;
            visit.changes().await;
            visit.rules().await;
            visit.closes(&cluster).await;
            visit.the_rest(&description).await;
        }
    }
    let audit = expect(
        200,
        cluster
            .http
            .get(&cluster.node(1).api(), "/v1/audit?app=shop&user=alice")
            .await,
    );
    // The directory stores only 100 refusals for a key, and this test causes more.
    let mut entries = audit["entries"].as_array().unwrap().iter();
    let entry = entries.find(|entry| entry["status"] == 204).unwrap();
    assert_eq!(
        json!([entry["app"], entry["key"], entry["action"]]),
        json!(["shop", "shop/service", "user.unban"])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_names_from_outside_are_refused() {
    let (cluster, tenants) = start().await;
    let (http, api) = (&cluster.http, &cluster.gateway("gw-1").api());
    let mut receiver = Receiver::start().await;
    for (path, method, body) in operations(&http.get(api, "/v1/openapi.json").await.body) {
        let named = ["{user}", "{topic}", "{name}"]
            .iter()
            .fold(path.to_owned(), |path, name| {
                path.replace(name, STORED_IN_URL)
            });
        if named != path && path.starts_with("/v1/") {
            expect(
                400,
                call(http, api, &format!("{method} {named}"), body).await,
            );
        }
    }
    for query in [
        "connections?user",
        "connections?topic",
        "topics?prefix",
        "watch?user",
        "watch?prefix",
    ] {
        expect(
            400,
            http.get(api, &format!("/v1/{query}={STORED_IN_URL}")).await,
        );
    }
    expect(400, http.get(api, "/v1/bans?cursor=1.H3Nob3Af").await);
    assert_eq!(
        http.get(api, "/goim/online/top?type=%1Fshop%1Flive&limit=9")
            .await
            .body["data"],
        json!([])
    );
    for (path, body) in [
        ("/v1/users:lookup", json!({ "users": [STORED] })),
        ("/v1/users:push", json!({ "users": [STORED], "data": 1 })),
        ("/v1/users/alice/subscribe", json!({ "topics": [STORED] })),
        (
            "/v1/webhooks",
            json!({ "url": receiver.url, "user": STORED }),
        ),
        (
            "/v1/webhooks",
            json!({ "url": receiver.url, "prefix": STORED }),
        ),
        ("/v1/keys", json!({ "name": STORED, "roles": ["read"] })),
        (
            "/v1/sessions:sync?app=shop",
            json!({ "gateway": "custom", "nonce": "n" }),
        ),
    ] {
        expect(400, http.post(api, path, body).await);
    }

    let session = json!({ "gateway": "custom", "lease_ms": 30_000, "deliver_url": receiver.url });
    let session = http.open_session(api, session).await;
    let ops = json!([{ "op": "register", "serial": 1, "user": STORED }, { "op": "join", "topics": [STORED] }]);
    let items = json!([{ "user": STORED, "data": 1 }, { "topic": STORED, "data": 1 }]);
    for (path, body) in [
        (SYNC, session.request(json!({ "ops": ops }))),
        ("/v1/push:batch", json!({ "items": items })),
    ] {
        let errors = column(
            &expect(200, http.post(api, path, body).await)["results"],
            "error",
        );
        assert_eq!(
            column(&errors, "code"),
            json!(["bad_request", "bad_request"])
        );
    }
    let bob = json!([{ "op": "register", "serial": 2, "user": "bob" }]);
    session.apply(api, bob).await;
    for Tenant { app, http, .. } in tenants.iter().rev() {
        http.post(
            api,
            "/v1/broadcast?consistency=linearizable",
            json!({ "data": app }),
        )
        .await;
    }
    assert_eq!(
        receiver.next().await["data"],
        "default",
        "a custom gateway gets no broadcast of an app"
    );
}
