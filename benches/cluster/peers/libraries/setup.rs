//! Three processes of `serve` that require keys, their clients, and a Redis with the same answers.

use std::path::Path;

use futures_util::{StreamExt, stream};
use redis::AsyncCommands;
use redis::aio::MultiplexedConnection;
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use switchboard_test_kit::poll;

use crate::crowd::PATIENCE;
use crate::floors::Program;
use crate::peers::clients::{Clients, numbered_users};
use crate::peers::{CLIENTS, System, servers};
use crate::processes::{Cluster, Process, SECRET_VARIABLE};

/// Connections of each user that has several.
pub(super) const SEVERAL: usize = 10;

/// Sizes of the topics. Each numbered user is in one topic of each size.
pub(super) const SUBSCRIBERS: [usize; 2] = [10, 100];

/// Sizes of metadata, as JSON.
pub(super) const META_BYTES: [usize; 2] = [100, 1000];

/// Users with several connections, and users with each size of metadata.
const SPECIAL_USERS: usize = 64;

/// Concurrent requests during the preparation.
const AT_ONCE: usize = 32;

const TRANSFER: &str = "/v1/cluster/transfer-leader";

const FIRST_KEY: &str = "the-first-key-of-the-benchmark-which-is-long-enough";

/// Servers and clients of all measurements.
pub(super) struct Setup {
    /// Address of the API of a follower, which also has all clients.
    pub(super) api: String,
    /// Key with the roles `read` and `push`.
    pub(super) key: String,
    pub(super) pids: Vec<u32>,
    pub(super) clients: Clients,
    /// Ids of the connections with each of the [`META_BYTES`].
    pub(super) with_metadata: [Vec<String>; 2],
    pub(super) redis: Program,
    pub(super) redis_url: String,
    pub(super) nats: Option<System>,
    pub(super) cluster: Cluster,
}

pub(super) fn users_with_several() -> Vec<String> {
    Vec::from_iter((0..SPECIAL_USERS).map(|n| format!("several-{n}")))
}

fn users_with_metadata(bytes: usize) -> Vec<String> {
    Vec::from_iter((0..SPECIAL_USERS).map(|n| format!("meta-{bytes}-{n}")))
}

/// Topic of this size in which a numbered user is.
pub(super) fn topic(subscribers: usize, user: usize) -> String {
    format!("room-{subscribers}-{}", user / subscribers)
}

impl Setup {
    /// Starts all servers; `None` without Redis.
    pub(super) async fn start() -> Option<Self> {
        let cluster = start_cluster().await;
        let (redis, redis_address) = servers::redis(&cluster, 92).await?;
        let follower = &cluster.nodes[(leader(&cluster).await + 1) % cluster.nodes.len()];

        let mut users = numbered_users();
        users.extend(META_BYTES.into_iter().flat_map(users_with_metadata));
        for _ in 0..SEVERAL {
            users.extend(users_with_several());
        }

        let mut setup = Self {
            api: follower.api.clone(),
            key: String::new(),
            pids: cluster.nodes.iter().map(Process::pid).collect(),
            clients: Clients::of_users(&follower.clients, &users).await,
            with_metadata: Default::default(),
            redis,
            redis_url: format!("redis://{redis_address}"),
            nats: servers::one_nats(&cluster).await,
            cluster,
        };
        setup.key = setup.create_key().await;
        for (n, bytes) in META_BYTES.into_iter().enumerate() {
            setup.with_metadata[n] = setup.set_metadata(bytes).await;
        }
        let preparations = stream::iter(0..CLIENTS);
        let redis = setup.connect_to_redis().await;
        preparations
            .for_each_concurrent(AT_ONCE, |n| setup.prepare_user(n, redis.clone()))
            .await;
        Some(setup)
    }

    pub(super) async fn connect_to_redis(&self) -> MultiplexedConnection {
        super::rust_callers::connect_to_redis(&self.redis_url).await
    }

    /// Sends a request with all rights, and returns the body of its response.
    pub(super) async fn ask(&self, method: Method, path: &str, body: Option<Value>) -> Value {
        ask(&self.cluster, &self.api, method, path, body).await
    }

    async fn create_key(&self) -> String {
        let body = json!({"name": "service", "roles": ["read", "push"]});
        let created = self.ask(Method::POST, "/v1/keys", Some(body)).await;
        created["key"].as_str().expect("there is a key").to_owned()
    }

    /// Gives some connections metadata of this size, and returns their ids.
    async fn set_metadata(&self, bytes: usize) -> Vec<String> {
        let meta = json!({"text": "x".repeat(bytes - r#"{"text":""}"#.len())});
        let mut ids = Vec::new();
        for user in users_with_metadata(bytes) {
            let found = self
                .ask(Method::GET, &format!("/v1/users/{user}"), None)
                .await;
            let id = found["connections"][0]["id"].as_str();
            let id = id.expect("the user is online");

            let path = format!("/v1/connections/{id}/meta");
            self.ask(Method::PUT, &path, Some(meta.clone())).await;
            ids.push(id.to_owned());
        }
        ids
    }

    /// Subscribes a numbered user to its topics, and stores the answer about it in Redis.
    async fn prepare_user(&self, n: usize, mut redis: MultiplexedConnection) {
        let path = format!("/v1/users/u{n}");
        let topics = json!({"topics": SUBSCRIBERS.map(|size| topic(size, n))});
        self.ask(Method::POST, &format!("{path}/subscribe"), Some(topics))
            .await;

        let answer = self.ask(Method::GET, &path, None).await.to_string();
        let () = redis
            .set(format!("u{n}"), answer)
            .await
            .expect("Redis answers");
    }
}

/// Starts a cluster whose leader has the fewest watching gateways. A read through the leader has
/// another cost, and in a new cluster all gateways watch the first leader.
async fn start_cluster() -> Cluster {
    let flags = ["--anonymous-clients", "--open-routes=health,metrics"];
    let cluster = Cluster::start_serving_with(&flags, write_secrets).await;

    let counts = watchers(&cluster).await.into_iter().enumerate();
    let fewest = counts.min_by(|(_, one), (_, other)| one.total_cmp(other));
    let (position, count) = fewest.expect("the cluster has nodes");

    let api = &cluster.nodes[position].api;
    let members = ask(&cluster, api, Method::GET, "/v1/cluster", None).await;
    let mut members = members["members"].as_array().into_iter().flatten();
    let member = members.find(|member| member["peer"] == cluster.peers()[position]);
    let body = json!({"to": member.expect("each node is a member")["id"]});
    ask(&cluster, api, Method::POST, TRANSFER, Some(body)).await;

    let leads = poll(PATIENCE, async || {
        (leader(&cluster).await == position).then_some(())
    });
    leads.await.expect("the node takes the leadership");

    println!("  gateways that watch the leader: {count}");
    cluster
}

async fn ask(
    cluster: &Cluster,
    api: &str,
    method: Method,
    path: &str,
    body: Option<Value>,
) -> Value {
    let url = format!("http://{api}{path}");
    let headers = [("x-api-key", FIRST_KEY)];
    let http = &cluster.http;
    let answer = http.json(method, &url, &headers, body.as_ref(), PATIENCE);
    let answer = answer.await.expect("the gateway answers");
    assert!(answer.status < 300, "{path}: {}", answer.body);
    answer.body
}

fn write_secrets(dir: &Path) -> Vec<(String, String)> {
    let secrets = [
        (
            SECRET_VARIABLE,
            "a secret of the benchmark that is long enough",
        ),
        ("SWITCHBOARD_FIRST_KEY_FILE", FIRST_KEY),
    ];
    Vec::from(secrets.map(|(variable, text)| {
        let path = dir.join(variable);
        std::fs::write(&path, text).expect("a file can be written");
        (variable.to_owned(), path.display().to_string())
    }))
}

async fn metric_of_each(cluster: &Cluster, name: &str) -> Vec<f64> {
    let mut values = Vec::new();
    for host in &cluster.nodes {
        values.push(host.metric(&cluster.http, name).await);
    }
    values
}

/// Number of gateways that watch each process.
async fn watchers(cluster: &Cluster) -> Vec<f64> {
    let found = poll(PATIENCE, async || {
        let counts = metric_of_each(cluster, "switchboard_watchers").await;
        (counts.iter().sum::<f64>() >= counts.len() as f64).then_some(counts)
    });
    found.await.expect("each gateway watches a node")
}

/// Position of the leader.
async fn leader(cluster: &Cluster) -> usize {
    let found = poll(PATIENCE, async || {
        let leads = metric_of_each(cluster, "switchboard_raft_is_leader").await;
        leads.iter().position(|leads| *leads > 0.0)
    });
    found.await.expect("a process leads")
}
