//! Calls to the sockets of a registry, and the owner of a place that a registry can't have.

use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_test_kit::RELEASES;

use super::driver::Driver;
use super::inbox::Inbox;
use super::registry::pass_on;
use super::{assert_has, patient};
use crate::harness::{Cluster, LEASE, eventually, patience, scaled, within};

/// Maximum open calls of one socket, and of all sockets in these tests.
const PER_SOCKET_MAX: usize = 512;
const CALLS_MAX: usize = PER_SOCKET_MAX + 2;

/// Registry in a driver that serves its own `deliver_url`. It calls its own clients.
struct Server {
    driver: Driver,
    cluster: Cluster,
}

/// Creates the registry of a driver, named like the driver.
async fn open_registry(driver: &mut Driver, cluster: &Cluster, mut settings: Value) {
    settings["apis"] = json!(cluster.apis());
    settings["gateway"] = json!(driver.name);
    settings["lease_ms"] = json!(scaled(LEASE * 3).as_millis().min(60_000));
    driver.call_with("registry.new", json!([]), settings).await;
}

impl Server {
    async fn start(mut driver: Driver) -> Self {
        let (cluster, url) = (
            Cluster::start(1, 0).await,
            driver.call("registry.serve", json!([])).await,
        );
        open_registry(
            &mut driver,
            &cluster,
            json!({ "deliver_url": url, "calls_max": CALLS_MAX }),
        )
        .await;
        Self { driver, cluster }
    }

    /// Registers an exclusive user, and returns its connection as a lookup shows it.
    async fn connect(&mut self, user: &str, kind: &str) -> Value {
        let options = json!({ "policy": "newest_wins" });
        assert_eq!(
            self.driver
                .call_with("registry.connect", json!([user, kind]), options)
                .await,
            true
        );
        self.cluster.user(&self.cluster.node(1).api(), user).await["connections"][0].take()
    }

    async fn call(&mut self, user: &str, event: &str) -> Value {
        self.driver
            .call_with(
                "registry.call",
                json!([user, event, [7]]),
                patient(json!({})),
            )
            .await
    }

    /// Starts a call that its client never answers, and waits until the client has it.
    async fn hang(&mut self, user: &str) -> Value {
        let open = self
            .driver
            .begin(
                "registry.call",
                json!([user, "hang", 1]),
                json!({ "timeout_ms": 300_000 }),
            )
            .await;
        self.expect(&json!([[user, "call", "hang"]])).await;
        open
    }

    /// Request to the `deliver_url` that bypasses the cluster, which would act on the same facts.
    fn request(connection: &Value, event: &str, timeout_ms: u64) -> Value {
        let (id, granted) = (&connection["id"], &connection["granted"]);
        let call = json!({ "id": "call-1", "connection": id, "granted": granted, "event": event, "data": 1, "timeout_ms": timeout_ms });
        json!([{ "call": call }])
    }

    async fn status(&mut self, connection: &Value, event: &str, timeout_ms: u64) -> Value {
        self.driver
            .call(
                "registry.deliver",
                Self::request(connection, event, timeout_ms),
            )
            .await["call"]["status"]
            .take()
    }

    /// Waits for as many calls to clients as are expected, and compares them in any order.
    async fn expect(&mut self, expected: &Value) {
        let (mut seen, mut expected) = (Vec::new(), expected.as_array().unwrap().clone());
        eventually("the clients are called", async || {
            seen.append(
                self.driver
                    .call("registry.calls", json!([]))
                    .await
                    .as_array_mut()
                    .unwrap(),
            );
            (seen.len() >= expected.len()).then_some(())
        })
        .await;
        seen.sort_by_key(Value::to_string);
        expected.sort_by_key(Value::to_string);
        assert_eq!(seen, expected, "{}", self.driver.name);
    }

    async fn answer(&mut self) {
        let connection = self.connect("ann", "answers").await;
        let result = self.call("ann", "echo").await;
        let reply = json!({ "id": result["id"], "data": [7], "granted": connection["granted"] });
        assert_has(
            &result,
            &json!({ "outcome": "reply", "reply": reply, "connection": connection["id"] }),
        );
        let result = self
            .driver
            .call(
                "registry.call_connection",
                json!([connection["id"], "fail", [8]]),
            )
            .await;
        assert_has(
            &result,
            &json!({ "outcome": "error", "error": { "code": "full", "message": "no room", "data": [8] } }),
        );
        assert_eq!(self.call("ann", "odd").await["error"]["code"], "invalid");
        assert_has(
            &self.call("ann", "crash").await,
            &json!({ "outcome": "unknown", "reason": "disconnected" }),
        );
        self.connect("old", "plain").await;
        assert_has(
            &self.call("old", "echo").await,
            &json!({ "outcome": "not_sent", "reason": "no_calls" }),
        );
        self.expect(&json!(
            ["echo", "fail", "odd", "crash"].map(|event| ["ann", "call", event])
        ))
        .await;
    }

    async fn interrupt(&mut self) {
        let (connection, aborted) = (
            self.connect("bob", "answers").await,
            json!(["bob", "aborted"]),
        );
        assert_eq!(self.status(&connection, "hang", 50).await, "timeout");
        self.expect(&json!([["bob", "call", "hang"], aborted]))
            .await;

        let open = self.hang("bob").await;
        self.driver.cancel(&open).await;
        self.expect(&json!([aborted])).await;

        let open = self.hang("bob").await;
        let how = json!({ "code": 4321, "reason": "bye", "timeout_ms": 0 });
        self.cluster
            .http
            .post(&self.cluster.node(1).api(), "/v1/users/bob/disconnect", how)
            .await;
        assert_has(
            &self.driver.result(&open).await,
            &json!({ "outcome": "unknown", "reason": "disconnected" }),
        );
        assert_eq!(self.status(&connection, "echo", 1000).await, "gone");
        self.expect(&json!([aborted, ["bob", "close", 4321, "bye"]]))
            .await;
    }

    /// Fills one socket, and then the server. An unregistration makes room at once.
    async fn fill(&mut self) {
        let (one, two) = (
            self.connect("one", "answers").await,
            self.connect("two", "answers").await,
        );
        let mut open = Vec::new();
        for (connection, count) in [(&one, PER_SOCKET_MAX), (&two, CALLS_MAX - PER_SOCKET_MAX)] {
            for _ in 0..count {
                open.push(
                    self.driver
                        .begin(
                            "registry.deliver",
                            Self::request(connection, "hang", 300_000),
                            json!({}),
                        )
                        .await,
                );
            }
            self.expect(&json!(vec![
                json!([
                    if count == PER_SOCKET_MAX {
                        "one"
                    } else {
                        "two"
                    },
                    "call",
                    "hang"
                ]);
                count
            ]))
            .await;
            assert_eq!(self.status(connection, "echo", 1000).await, "busy");
        }
        assert_has(
            &self.call("two", "echo").await,
            &json!({ "outcome": "not_sent", "reason": "too_many_calls" }),
        );
        self.driver
            .call("registry.unregister", json!(["one"]))
            .await;
        self.expect(&json!(vec![json!(["one", "aborted"]); PER_SOCKET_MAX]))
            .await;
        assert_eq!(self.call("two", "echo").await["outcome"], "reply");
        self.driver.call("registry.close", json!([])).await;
        for open in &open {
            assert_eq!(
                self.driver.result(open).await["call"]["status"],
                "disconnected"
            );
        }
    }

    /// Without a lease an exclusive user gets no call, because another server may have it.
    async fn lose_the_lease(&mut self) {
        let (connection, mut answered) = (self.connect("eve", "answers").await, 0);
        self.cluster.node(1).freeze();
        within(
            scaled(LEASE * 3) + patience(),
            "the lease is over",
            async || {
                let status = self.status(&connection, "echo", 300_000).await;
                answered += usize::from(status == "answered");
                (status == "fenced").then_some(())
            },
        )
        .await;
        self.expect(&json!(vec![json!(["eve", "call", "echo"]); answered]))
            .await;
        self.cluster.node(1).thaw();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_registry_passes_calls_on_and_ends_them_in_every_way() {
    let Some([node, python, _]) = Driver::all().await else {
        return;
    };
    join_all([node, python].map(async |driver| {
        let mut server = Server::start(driver).await;
        server.answer().await;
        server.interrupt().await;
        server.fill().await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registry_without_a_lease_writes_no_call() {
    let Some([node, python, _]) = Driver::all().await else {
        return;
    };
    join_all([node, python].map(async |driver| Server::start(driver).await.lose_the_lease().await))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_registry_takes_no_calls_and_writes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let Some(drivers) = Driver::released(RELEASES[2], folder.path()).await else {
        return;
    };
    let cluster = Cluster::start(1, 0).await;
    for mut driver in drivers {
        let (mut inbox, api, user) = (Inbox::open().await, cluster.node(1).api(), driver.name);
        open_registry(&mut driver, &cluster, json!({ "deliver_url": inbox.url })).await;
        driver
            .call_with(
                "registry.connect",
                json!([user, "acks"]),
                json!({ "policy": "newest_wins" }),
            )
            .await;
        let path = format!("/v1/users/{user}/call");
        let called = cluster
            .http
            .post(&api, &path, json!({ "event": "e", "data": 1 }));
        let (answer, ()) = tokio::join!(called, pass_on(&mut inbox, &mut driver));
        assert_eq!(
            [&answer.body["reason"], &answer.body["error"]["applied"]],
            ["no_calls", "no"],
            "{}",
            answer.body
        );
        assert_eq!(driver.call("registry.calls", json!([])).await, json!([]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_loser_of_a_room_learns_the_url_of_its_owner() {
    let Some([mut node, mut python, _]) = Driver::all().await else {
        return;
    };
    let cluster = Cluster::start(1, 0).await;
    for driver in [&mut node, &mut python] {
        let (deliver_url, url) = (
            driver.call("registry.serve", json!([])).await,
            format!("wss://{}.example/ws", driver.name),
        );
        open_registry(
            driver,
            &cluster,
            json!({ "deliver_url": deliver_url, "url": url }),
        )
        .await;
    }
    let mut drivers = [&mut node, &mut python];
    for room in ["room:1", "room:2"] {
        let ([winner, loser], args, policy) = (
            &mut drivers,
            json!([room, "plain"]),
            json!({ "policy": "oldest_wins" }),
        );
        assert_eq!(
            winner
                .call_with("registry.connect", args.clone(), policy.clone())
                .await,
            true
        );
        assert_eq!(
            loser.call_with("registry.connect", args, policy).await,
            false
        );
        let owner = json!({ "gateway": winner.name, "url": format!("wss://{}.example/ws", winner.name), "live": true });
        assert_has(&loser.call("registry.owner", json!([room])).await, &owner);
        assert_eq!(
            winner.call("registry.owner", json!([room])).await,
            Value::Null
        );
        drivers.reverse();
    }
}
