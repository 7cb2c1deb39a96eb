//! Calls to the sockets of a registry, and the owner of a place that a registry can't have.
//! The libraries' own tests of their dispatch have the limits, which the cluster would apply first.

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::driver::Driver;
use super::{assert_has, patient};
use crate::harness::{Cluster, eventually};

/// Registry in a driver, which calls its own clients.
struct Server {
    driver: Driver,
    cluster: Cluster,
}

/// Starts a node and a gateway, which carries the session streams.
async fn start_cluster() -> Cluster {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    cluster
}

/// Creates the registry of a driver, named like the driver.
async fn open_registry(driver: &mut Driver, cluster: &Cluster, mut settings: Value) {
    settings["apis"] = json!([cluster.gateway("gw-1").api()]);
    settings["gateway"] = json!(driver.name);
    settings["lease_ms"] = json!(60_000);
    driver.call_with("registry.new", json!([]), settings).await;
}

impl Server {
    async fn start(mut driver: Driver) -> Self {
        let cluster = start_cluster().await;
        open_registry(&mut driver, &cluster, json!({})).await;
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
        self.connect("bob", "answers").await;
        let aborted = json!(["bob", "aborted"]);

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
        self.expect(&json!([aborted, ["bob", "close", 4321, "bye"]]))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_registry_passes_calls_on_and_ends_them_with_their_caller_or_socket() {
    let Some([node, python, _]) = Driver::all().await else {
        return;
    };
    join_all([node, python].map(async |driver| {
        let mut server = Server::start(driver).await;
        server.answer().await;
        server.interrupt().await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_loser_of_a_room_learns_the_url_of_its_owner() {
    let Some([mut node, mut python, _]) = Driver::all().await else {
        return;
    };
    let cluster = start_cluster().await;
    for driver in [&mut node, &mut python] {
        let url = format!("wss://{}.example/ws", driver.name);
        open_registry(driver, &cluster, json!({ "url": url })).await;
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
