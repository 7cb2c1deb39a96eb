//! Calls: one receiver, at most once, and a response that says whether the call may have run.

mod answers;
mod callers;
mod custom_gateways;
mod ends;
mod limits;
mod receivers;

use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::harness::{Answer, Cluster, Http, Socket, eventually, in_time};

/// Wait or timeout that no test sees the end of.
const LONG_MS: u64 = 300_000;

/// Request of a service that goes on beside the test. Dropping it closes its connection.
struct OpenCall(JoinSet<Answer>);

impl OpenCall {
    /// Calls `users/NAME` or `connections/ID`. The body gets an event and a long timeout.
    fn begin(http: &Http, api: &str, to: &str, mut body: Value) -> Self {
        let fields = body.as_object_mut().unwrap();
        fields.entry("event").or_insert(json!("run"));
        fields.entry("timeout_ms").or_insert(json!(LONG_MS));
        let (http, api, path, mut task) = (
            http.clone(),
            api.to_owned(),
            format!("/v1/{to}/call"),
            JoinSet::new(),
        );
        task.spawn(async move { http.post(&api, &path, body).await });
        Self(task)
    }

    async fn response(mut self) -> Answer {
        in_time("the end of a call", self.0.join_next())
            .await
            .unwrap()
            .unwrap()
    }

    /// Body of a response with the status 200.
    async fn answered(self) -> Value {
        let response = self.response().await;
        assert_eq!(response.status, 200, "{}", response.body);
        response.body
    }

    /// Status, `applied` and `reason` of the response, as one text.
    async fn verdict(self) -> String {
        let Answer { status, body, .. } = self.response().await;
        let word = |field: &Value| field.as_str().unwrap_or("-").to_owned();
        format!(
            "{status} {} {}",
            word(&body["error"]["applied"]),
            word(&body["reason"])
        )
    }
}

impl Cluster {
    /// Calls through the node.
    fn call_at_node(&self, to: &str, body: Value) -> OpenCall {
        OpenCall::begin(&self.http, &self.node(1).api(), to, body)
    }

    /// Connects a client that takes calls. `user` may be followed by further parameters.
    async fn agent(&self, gateway: &str, user: &str) -> Socket {
        let mut socket = Socket::open(
            self.gateway(gateway),
            &format!("/ws?user={user}&calls=true"),
        )
        .await;
        socket.welcome().await;
        socket
    }

    async fn expect_open_calls(&self, api: &str, count: u32) {
        let is_reached = async || {
            (self.metric(api, "switchboard_calls_open").await == f64::from(count)).then_some(())
        };
        eventually(&format!("{count} calls are open"), is_reached).await;
    }
}

/// Cluster of one node and two gateways with these flags.
async fn start(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(1, 0).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster.start_gateway_with(gateway, flags).await;
    }
    cluster.wait_ready().await;
    cluster
}

async fn answer(socket: &mut Socket, call: &Value, data: Value) {
    socket
        .send(json!({ "type": "answer", "re": call["id"], "data": data }))
        .await;
}

/// Answers the next frame, which must be a call, with its own data. Returns that frame.
async fn echo(socket: &mut Socket) -> Value {
    let call = socket.frame("call").await;
    answer(socket, &call, call["data"].clone()).await;
    call
}

/// Checks that a client has got nothing further: a new push is its next frame.
async fn expect_nothing_else(cluster: &Cluster, socket: &mut Socket) {
    let path = format!("/v1/connections/{}/push", socket.id);
    assert_eq!(
        cluster
            .http
            .post(&cluster.node(1).api(), &path, json!({ "data": "last" }))
            .await
            .status,
        200
    );
    assert_eq!(socket.expect_push().await, "last");
}
