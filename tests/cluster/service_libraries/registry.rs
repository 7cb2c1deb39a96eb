//! Deliveries through the registry. `examples.rs` tests its session under faults.

use axum::http::Method;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::driver::Driver;
use super::{assert_has, patient};
use crate::harness::{Cluster, eventually};

/// Registry in a driver, with its own cluster.
struct Server {
    driver: Driver,
    cluster: Cluster,
}

impl Server {
    /// Starts a cluster, and registers a plain client and one that acknowledges.
    async fn start(mut driver: Driver) -> Self {
        let mut cluster = Cluster::start(1, 0).await;
        cluster.start_steady_gateways(1).await;

        let apis = [cluster.gateway("gw-1").api()];
        let settings = json!({ "apis": apis, "gateway": "own", "lease_ms": 60_000 });
        driver.call_with("registry.new", json!([]), settings).await;
        // Each of these would make the cluster refuse the operations of all users.
        for options in [json!({ "max": 0 }), json!({ "policy": "newest" })] {
            assert_eq!(
                driver
                    .refusal("registry.connect", json!(["odd", "plain"]), options)
                    .await,
                "argument"
            );
        }
        for kind in ["plain", "acks"] {
            let options =
                json!({ "policy": "newest_wins", "device": kind, "meta": { "kind": kind } });
            assert_eq!(
                driver
                    .call_with("registry.connect", json!([kind, kind]), options)
                    .await,
                true
            );
        }
        Self { driver, cluster }
    }

    /// Posts to the API of the node, and returns the answer.
    async fn post(&self, path: &str, key: &str, body: Value) -> Value {
        let api = self.cluster.node(1).api();
        let headers = [("idempotency-key", key)];
        let http = &self.cluster.http;
        let posted = http.send(Method::POST, &api, path, &headers, Some(&body));
        posted.await.unwrap().body
    }

    /// Calls to clients since the last look.
    async fn calls(&mut self) -> Value {
        self.driver.call("registry.calls", json!([])).await
    }

    /// Waits for the next calls to clients.
    async fn next_calls(&mut self) -> Value {
        eventually("a client is called", async || {
            Some(self.calls().await).filter(|calls| *calls != json!([]))
        })
        .await
    }

    async fn write_once(&mut self) {
        for (data, status) in [(1, "written"), (1, "written"), (2, "refused")] {
            let pushed = self
                .post(
                    "/v1/users/plain/push",
                    "same",
                    patient(json!({ "data": data })),
                )
                .await;
            assert_eq!(pushed["results"][0]["status"], status, "{pushed}");
        }
        assert_eq!(self.calls().await, json!([["plain", "push", 1]]));
    }

    async fn acknowledge(&mut self) {
        let push = patient(json!({ "data": 3, "ack": "client", "devices": ["plain", "acks"] }));
        let pushed = self.post("/v1/users/acks/push", "a", push.clone()).await;
        assert_has(
            &pushed["results"][0],
            &json!({ "status": "acked", "reply": { "read": 3 } }),
        );
        let pushed = self.post("/v1/users/plain/push", "b", push.clone()).await;
        assert_eq!(
            [&pushed["outcome"], &pushed["results"][0]["status"]],
            ["failed", "written"]
        );
        assert_has(
            &self.post("/v1/broadcast", "c", push).await,
            &json!({ "delivered": 1, "failed": 1 }),
        );
        assert_eq!(
            self.calls().await,
            json!([
                ["acks", "ask", 3],
                ["plain", "push", 3],
                ["plain", "push", 3],
                ["acks", "ask", 3]
            ])
        );
    }

    /// Pushes to new users with the default policy, each right after the wait for its socket.
    async fn find_newcomers(&mut self) {
        for n in 0..40 {
            let user = format!("new-{n}");
            assert_eq!(
                self.driver
                    .call("registry.connect", json!([user, "plain"]))
                    .await,
                true
            );
            let pushed = self
                .post(
                    &format!("/v1/users/{user}/push"),
                    &user,
                    patient(json!({ "data": n })),
                )
                .await;
            assert_eq!(
                (&pushed["outcome"], self.calls().await),
                (&json!("delivered"), json!([[user, "push", n]]))
            );
        }
        let second = self
            .driver
            .call_with(
                "registry.connect",
                json!(["new-0", "plain"]),
                json!({ "max": 1 }),
            )
            .await;
        assert_eq!(
            (second, &self.next_calls().await[0][1]),
            (json!(false), &json!("close"))
        );
    }

    /// Connects users while the directory is away.
    async fn outlast_an_outage(&mut self) {
        self.cluster.node(1).freeze();
        assert_eq!(
            self.driver
                .call("registry.connect", json!(["early", "plain"]))
                .await,
            true
        );
        assert_eq!(self.calls().await, json!([]));
        let strict = self
            .driver
            .call("registry.connect_strictly", json!(["strict", "plain"]));
        let (is_registered, ()) =
            tokio::join!(biased; strict, async { self.cluster.node(1).thaw() });
        let user = self
            .cluster
            .user(&self.cluster.node(1).api(), "strict")
            .await;
        assert_eq!([&is_registered, &user["online"]], [true, true]);
        assert!(
            self.next_calls()
                .await
                .as_array()
                .unwrap()
                .contains(&json!(["early", "missed"]))
        );
    }

    async fn leave(&mut self) {
        let (api, how) = (
            self.cluster.node(1).api(),
            json!({ "code": 4321, "reason": "adiós", "timeout_ms": 0 }),
        );
        self.cluster
            .http
            .post(&api, "/v1/users/plain/disconnect", how)
            .await;
        assert_eq!(
            self.next_calls().await,
            json!([["plain", "close", 4321, "adiós"]])
        );
        assert_eq!(
            self.cluster.user(&api, "acks").await["connections"][0]["meta"],
            json!({ "kind": "acks" })
        );
        self.driver.call("registry.close", json!([])).await;
        assert_eq!(self.cluster.user(&api, "acks").await["online"], false);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_registry_writes_once_and_counts_only_acknowledgements() {
    let Some([node, python, _]) = Driver::all().await else {
        return;
    };
    join_all([node, python].map(async |driver| {
        let mut server = Server::start(driver).await;
        server.write_once().await;
        server.acknowledge().await;
        server.leave().await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_served_user_is_found_by_every_push_or_learns_of_the_outage() {
    let Some([node, python, _]) = Driver::all().await else {
        return;
    };
    join_all([node, python].map(async |driver| {
        let mut server = Server::start(driver).await;
        server.find_newcomers().await;
        server.outlast_an_outage().await;
    }))
    .await;
}
