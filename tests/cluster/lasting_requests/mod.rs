//! Requests that last, taken from the table of routes: their end with their key or app, and their
//! memory. A new route fails these tests until it has a way to wait, or is listed as brief.

mod ends;
mod memory;
mod open_request;

use serde_json::{Value, json};

use crate::harness::{Cluster, Http};
use crate::session_streams::process::Stream;

/// Routes that a caller can't make wait. They answer from memory, or after one exchange with the
/// leader, the store or the gateways.
const BRIEF: [&str; 42] = [
    "GET /accept-traffic",
    "GET /livez",
    "GET /metrics",
    "GET /ready",
    "GET /readyz",
    "GET /up",
    "GET /apps/{app}/channels",
    "GET /apps/{app}/channels/{name}",
    "GET /apps/{app}/channels/{name}/users",
    "GET /apps/{app}/connections",
    "POST /apps/{app}/users/{name}/force_reconnect",
    "POST /apps/{app}/users/{name}/terminate_connections",
    "POST /users/{name}/terminate_connections",
    "GET /goim/nodes/instances",
    "GET /goim/nodes/weighted",
    "GET /goim/online/room",
    "GET /goim/online/top",
    "GET /goim/online/total",
    "GET /v1/access",
    "GET /v1/cluster",
    "GET /v1/cluster/processes",
    "GET /v1/cluster/pushes",
    "GET /v1/diagnosis",
    "GET /v1/info",
    "GET /v1/message-streams",
    "GET /v1/openapi.json",
    "GET /v1/topics/{topic}/messages",
    "GET /v1/users/{user}/diagnosis",
    "GET /v1/users/{user}/messages",
    "DELETE /v1/apps/{id}",
    "DELETE /v1/bans/{user}",
    "DELETE /v1/gateways/{id}/drain",
    "DELETE /v1/keys/{name}",
    "DELETE /v1/member-rules/{name}",
    "DELETE /v1/message-rules/{name}",
    "DELETE /v1/topics/{topic}/messages",
    "DELETE /v1/topics/{topic}/messages/{position}",
    "DELETE /v1/users/{user}/messages",
    "DELETE /v1/users/{user}/messages/{position}",
    "DELETE /v1/webhooks/{id}",
    "POST /v1/cluster/snapshot",
    "POST /v1/webhooks:resume",
];

/// Routes without a body that hand a task to a node, which carries it out without its caller.
const TASKS_OF_NODES: [&str; 3] = [
    "DELETE /v1/cluster/members/{id}",
    "POST /v1/cluster/members/{id}/promote",
    "POST /v1/message-store/compact",
];

/// Query of a request that waits a minute for a revision, and for nothing else.
const FAR_REVISION: &str = "min_revision=1000000000&timeout_ms=60000&consistency=cached";

/// Route as the OpenAPI description has it.
struct Operation {
    /// Method and path, such as `GET /v1/users/{user}`.
    name: String,
    parameters: Vec<String>,
    has_body: bool,
    /// Fields of a JSON body.
    fields: Vec<String>,
    example: Value,
}

impl Operation {
    /// All routes, except for the listed ones that do not last.
    async fn lasting(cluster: &Cluster) -> Vec<Self> {
        let description = cluster
            .http
            .get(&cluster.node(1).api(), "/v1/openapi.json")
            .await
            .body;
        let mut all = Vec::new();
        for (path, methods) in description["paths"].as_object().unwrap() {
            for (method, operation) in methods.as_object().unwrap() {
                all.push(Self::read(
                    format!("{} {path}", method.to_uppercase()),
                    operation,
                    &description,
                ));
            }
        }

        for listed in BRIEF.iter().chain(&TASKS_OF_NODES) {
            let position = all.iter().position(|operation| operation.name == *listed);
            let brief =
                all.remove(position.unwrap_or_else(|| panic!("there is no route {listed}")));
            assert!(
                !brief.has_body && !brief.takes("timeout_ms"),
                "{listed} can wait"
            );
        }
        all
    }

    fn read(name: String, operation: &Value, description: &Value) -> Self {
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        let content = &operation["requestBody"]["content"]["application/json"];
        let schema = content["schema"]["$ref"]
            .as_str()
            .map(|name| description.pointer(&name[1..]).unwrap());
        let fields = schema
            .and_then(|schema| schema["properties"].as_object())
            .into_iter()
            .flatten();
        Self {
            name,
            parameters: parameters
                .map(|parameter| parameter["name"].as_str().unwrap().to_owned())
                .collect(),
            has_body: operation["requestBody"].is_object(),
            fields: fields.map(|(name, _)| name.clone()).collect(),
            example: content["example"].clone(),
        }
    }

    /// Whether the route has a parameter or a field with this name.
    fn takes(&self, name: &str) -> bool {
        self.parameters
            .iter()
            .chain(&self.fields)
            .any(|known| known == name)
    }

    /// Method and path with the names of a server's client.
    fn request_for(&self, server: &Names) -> String {
        let id = if self.name.contains("/connections/") {
            &server.connection
        } else {
            "w-1"
        };
        let named = self
            .name
            .replace("{user}", "alice")
            .replace("{topic}", "room")
            .replace("{name}", "own");
        named
            .replace("{id}", id)
            .replace("{session}", &server.session)
    }
}

/// Server with the client `alice` and the topic `room`. It answers nothing.
struct SilentServer {
    stream: Stream,
    names: Names,
}

/// Ids of a server and its client.
#[derive(Clone)]
struct Names {
    session: String,
    connection: String,
}

impl SilentServer {
    async fn start(cluster: &Cluster, http: &Http, name: &str) -> Self {
        let stream = Stream::try_open(&cluster.gateway("gw-1").api(), http.key())
            .await
            .unwrap();
        let mut stream = stream.attached(name, 1, None).await;
        let connection = stream.register(&["alice"], &["room"]).await[0]
            .as_str()
            .unwrap()
            .to_owned();
        let names = Names {
            session: stream.session.clone(),
            connection,
        };
        Self { stream, names }
    }

    /// Acknowledges frames during some work, because a stalled server gets no calls.
    async fn reading_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let reading = async {
            while self.stream.acknowledge_next().await {}
            std::future::pending().await
        };
        tokio::select! {
            done = work => done,
            never = reading => never,
        }
    }
}

/// Creates a key with all rights in an app, and waits until all processes know it.
async fn create_key(cluster: &Cluster, app: &str, name: &str) -> Http {
    let key = json!({ "name": name, "roles": ["admin"], "app": app });
    let created = cluster
        .http
        .post(&cluster.node(1).api(), "/v1/keys", key)
        .await;
    assert_eq!(created.status, 201, "{}", created.body);

    cluster.user(&cluster.gateway("gw-1").api(), "nobody").await;
    cluster.http.with_key(created.body["key"].as_str().unwrap())
}

/// Deletes a key or an app at the gateway.
async fn delete(cluster: &Cluster, path: &str) {
    let api = cluster.gateway("gw-1").api();
    let deleted = cluster
        .http
        .send("DELETE".parse().unwrap(), &api, path, &[], None)
        .await
        .unwrap();
    assert_eq!(deleted.status, 204, "{}", deleted.body);
}
