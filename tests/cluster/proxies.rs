//! Proxy configurations of `docs/operate/proxies.md` and `deploy/haproxy.cfg`. All of them stand in
//! front of one cluster, and go through the same faults with the same kinds of clients.

mod credentials;
mod leases;
pub mod programs;
mod reloads;

use axum::http::{HeaderMap, HeaderValue, Method, header};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::harness::{Cluster, Socket, eventually, patience};
use crate::javascript::program::{Client, built};
use crate::session_streams::process::Stream;
use programs::Proxy;

/// Clients of `clients/js/test/crowd.cluster.ts`: stock ones, and our library on each transport.
const KINDS: [&str; 4] = [
    "EventSource",
    "WebSocket",
    "library-sse",
    "library-websocket",
];

const FLAGS: [&str; 9] = [
    "--anonymous-clients",
    "--trusted-proxies",
    "127.0.0.1",
    "--ping",
    "1s",
    "--pong-timeout",
    "4s",
    "--drain-grace",
    "20s",
];

/// Number of pings that take longer than the timeout of a client.
const PINGS_OF_TIMEOUT: usize = 7;

/// Largest body that the API takes: that of a batch of pushes, and of a restore.
const BODY_BYTES_MAX: usize = 16 << 20;

/// Cluster, proxies, and the clients behind them.
struct Site {
    // Some proxies do not stop while they have clients, so these end first.
    crowd: Client,
    users: Vec<String>,
    proxies: Vec<Proxy>,
    cluster: Cluster,
}

impl Site {
    async fn start() -> Option<Self> {
        let (folder, mut cluster) = (built().await?, Cluster::start(1, 0).await);
        for gateway in ["gw-1", "gw-2"] {
            cluster.start_gateway_with(gateway, &FLAGS).await;
        }
        cluster.wait_ready().await;
        let started = join_all(
            programs::ALL
                .iter()
                .map(|configuration| configuration.start(&cluster, &[])),
        )
        .await;
        let crowd = Client::run(&folder, &["target/crowd.cluster.js"]);
        Some(Self {
            crowd,
            users: Vec::new(),
            proxies: started.into_iter().flatten().collect(),
            cluster,
        })
    }

    /// Starts one client of each kind behind each proxy.
    async fn add_clients(&mut self, group: &str) {
        for (proxy, kind) in self
            .proxies
            .iter()
            .flat_map(|proxy| KINDS.map(|kind| (proxy, kind)))
        {
            let user = format!("{}.{kind}.{group}", proxy.name);
            self.crowd
                .command(&format!("{kind} {} {user}", proxy.clients))
                .await;
            self.users.push(user);
        }
    }

    /// Waits until the events of each client, after the first `since` of all, show something.
    async fn until_all(&self, since: usize, what: &str, shows: impl Fn(&str, &[&Value]) -> bool) {
        let is_shown = |all: &[Value], user: &String| {
            let own: Vec<_> = all[since..]
                .iter()
                .filter(|event| event["user"] == *user)
                .collect();
            assert!(
                own.iter().all(|event| event["event"] != "stopped"),
                "{what}: {user} has given up"
            );
            shows(user, &own)
        };
        self.crowd
            .until(what, |all| {
                self.users
                    .iter()
                    .filter(|user| !is_shown(all, user))
                    .count()
                    == 0
            })
            .await;
    }

    /// Waits until all clients are connected, at a gateway whose name begins like this.
    async fn until_all_at(&self, gateway: &str) {
        self.until_all(0, &format!("all clients are at {gateway}"), |_, events| {
            let last = events
                .iter()
                .rfind(|event| event["event"] == "connected" || event["event"] == "lost");
            last.and_then(|event| event["gateway"].as_str())
                .is_some_and(|at| at.starts_with(gateway))
        })
        .await;
    }

    /// Pushes to each client through its proxy. Our library has to acknowledge the push.
    async fn push_to_all(&self, data: &str) {
        let since = self.crowd.count();
        join_all(self.users.iter().map(async |user| {
            let proxy = self
                .proxies
                .iter()
                .find(|proxy| user.starts_with(proxy.name))
                .unwrap();
            let (ack, status) = if user.contains("library") {
                ("client", "acked")
            } else {
                ("written", "written")
            };
            let (path, body) = (
                format!("/v1/users/{user}/push"),
                json!({ "data": data, "ack": ack }),
            );
            // A proxy may not have noticed the last change yet.
            eventually(
                &format!("{data}: a push to {user} is {status}"),
                async || {
                    let answer = self.cluster.http.try_post(&proxy.api, &path, &body).await?;
                    answer.body["results"]
                        .as_array()?
                        .iter()
                        .any(|result| result["status"] == status)
                        .then_some(())
                },
            )
            .await;
        }))
        .await;
        self.until_all(since, data, |_, events| {
            events.iter().any(|event| event["data"] == data)
        })
        .await;
    }

    /// Asserts that these clients have not lost their connections.
    fn assert_kept(&self, since: usize, what: &str, is_meant: impl Fn(&str) -> bool) {
        let is_loss =
            |event: &&Value| event["event"] == "lost" && is_meant(event["user"].as_str().unwrap());
        let losses: Vec<Value> = self
            .crowd
            .seen(|all| all[since..].iter().filter(is_loss).cloned().collect());
        assert!(losses.is_empty(), "{what}: {losses:?}");
    }

    /// Moves all clients by a drain, and lifts it.
    async fn drain(&self, from: &str, to: &str) {
        let (since, http, api) = (
            self.crowd.count(),
            &self.cluster.http,
            self.cluster.node(1).api(),
        );
        let path = format!("/v1/gateways/{from}/drain");
        assert!(
            http.post(
                &api,
                &path,
                json!({ "jitter_ms": 200, "deadline_ms": 600_000 })
            )
            .await
            .status
                < 300
        );
        self.until_all_at(to).await;
        self.assert_kept(since, "a drain", |user| user.contains("library"));
        self.push_to_all(&format!("{from} is drained")).await;
        assert!(
            http.send(Method::DELETE, &api, &path, &[], None)
                .await
                .unwrap()
                .status
                < 300
        );
        for gateway in self.cluster.gateways.values() {
            http.get(&gateway.api(), "/v1/gateways?consistency=linearizable")
                .await;
        }
        self.cluster.wait_ready().await;
    }

    /// Kills the only node. Clients stay, and those that come meanwhile get in afterwards.
    async fn lose_the_majority(&mut self) {
        let since = self.crowd.count();
        self.cluster.nodes.get_mut(&1).unwrap().kill();
        for gateway in self.cluster.gateways.values() {
            let is_unready = async || {
                self.cluster
                    .http
                    .get(&gateway.api(), "/readyz")
                    .await
                    .status
                    == 503
            };
            eventually("a gateway is not ready", async || {
                is_unready().await.then_some(())
            })
            .await;
        }
        let (unready, early) = (self.crowd.count(), self.users.len());
        self.until_all(unready, "a timeout passes", |user, events| {
            user.contains("library")
                || events
                    .iter()
                    .filter(|event| event["event"] == "ping")
                    .count()
                    >= PINGS_OF_TIMEOUT
        })
        .await;
        self.push_to_all("no majority").await;
        self.add_clients("late").await;
        self.until_all(unready, "late clients are refused", |user, events| {
            !user.ends_with("late") || !events.is_empty()
        })
        .await;
        self.cluster.nodes.get_mut(&1).unwrap().restart().await;
        self.until_all_at("gw").await;
        self.push_to_all("the majority is back").await;
        self.assert_kept(since, "a lost majority", |user| {
            self.users[..early].iter().any(|early| early == user)
        });
    }
}

/// Checks that a proxy names the address of a client, leaves an encoded slash as it is, and passes
/// a session stream.
async fn check_requests(cluster: &Cluster, proxy: &Proxy) {
    let (name, user) = (proxy.name, format!("a%2F{}", proxy.name));
    let mut socket = eventually(&format!("a client gets through {name}"), async || {
        Socket::try_open_between([127, 0, 0, 9], &proxy.clients, &format!("/ws?user={user}"))
            .await
            .ok()
    })
    .await;
    socket.welcome().await;
    let path = format!("/v1/users/{user}?consistency=linearizable");
    let found = eventually("the API answers", async || {
        cluster
            .http
            .try_get(&proxy.api, &path)
            .await
            .filter(|answer| answer.status == 200)
    })
    .await;
    assert_eq!(found.body["user"], format!("a/{name}"));
    assert_eq!(
        found.body["connections"][0]["remote"],
        if name == "tcp" {
            "127.0.0.1"
        } else {
            "127.0.0.9"
        },
        "{name}"
    );
    assert_eq!(
        cluster
            .http
            .get(&proxy.api, &format!("/v1/users/{user}/history"))
            .await
            .status,
        200,
        "{name}"
    );
    let stream = Stream::try_open(&proxy.api, None)
        .await
        .unwrap_or_else(|refusal| panic!("{name}: {refusal:?}"));
    stream
        .attached(&format!("behind-{name}"), 1, None)
        .await
        .register(&[&format!("own.{name}")], &[])
        .await;
}

/// Checks that a proxy passes the largest body that the API takes.
async fn check_largest_body(proxy: &Proxy) {
    let mut body = json!({ "items": [{ "user": "nobody", "data": 1 }] })
        .to_string()
        .into_bytes();
    body.resize(BODY_BYTES_MAX, b' ');
    let headers = HeaderMap::from_iter([(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    )]);

    let client = switchboard_test_kit::http::Client::default();
    let url = format!("{}/v1/push:batch", proxy.api);
    let answer = client
        .request(Method::POST, &url, headers, body.into(), patience())
        .await;
    assert_eq!(
        answer
            .unwrap_or_else(|error| panic!("{}: {error}", proxy.name))
            .status,
        200,
        "{}",
        proxy.name
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_configuration_keeps_its_clients_through_drains_a_kill_and_a_lost_majority() {
    let Some(mut site) = Site::start().await else {
        return;
    };
    join_all(
        site.proxies
            .iter()
            .map(|proxy| check_requests(&site.cluster, proxy)),
    )
    .await;
    for proxy in &site.proxies {
        check_largest_body(proxy).await;
    }
    site.add_clients("early").await;
    site.until_all_at("gw").await;
    site.lose_the_majority().await;

    // After the first drain, each proxy has all of its clients at one gateway, and none at the
    // other one.
    site.drain("gw-1", "gw-2").await;
    site.drain("gw-2", "gw-1").await;

    site.cluster.gateways.get_mut("gw-1").unwrap().kill();
    site.until_all_at("gw-2").await;
    site.push_to_all("gw-1 is dead").await;

    // As the manual says, Apache answers 503 while no gateway runs, and Caddy holds requests.
    site.users
        .retain(|user| !user.starts_with("apache.EventSource"));
    let since = site.crowd.count();
    site.cluster.gateways.get_mut("gw-2").unwrap().kill();
    site.until_all(since, "clients find no gateway", |user, events| {
        let failures = events
            .iter()
            .filter(|event| event["event"] == "lost" || event["event"] == "error");
        failures.count() > usize::from(!user.starts_with("caddy"))
    })
    .await;
    site.cluster
        .gateways
        .get_mut("gw-1")
        .unwrap()
        .restart()
        .await;
    site.until_all_at("gw-1").await;
    site.push_to_all("gw-1 is back").await;
}
