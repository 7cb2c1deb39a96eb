//! Bridges between a real Redis and a cluster, while either of them and the bridge itself fail.

mod failures;
mod groups;
mod mishaps;
mod multiplexing;
mod refusals;
mod restarts;
mod servers;
mod stalled;
mod stored;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, FromRedisValue, Value as Reply, cmd};
use serde_json::{Value, json};
use switchboard_test_kit::{Authority, Certificate, RedisServer};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, UnixStream};
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::harness::{Cluster, Load, Process, Socket, eventually, in_time, patience, scaled};

/// Redis server that keeps everything on disk. Its address accepts connections also while the
/// server is down, and closes them.
pub struct Redis {
    url: String,
    server: RedisServer,
    _folder: tempfile::TempDir,
    relays: JoinSet<()>,
}

/// Passes connections on to the server, also those that are encrypted.
async fn relay(listener: TcpListener, socket: PathBuf, tls: Option<TlsAcceptor>) {
    let mut connections = JoinSet::new();
    while let Ok((mut client, _)) = listener.accept().await {
        let (socket, tls) = (socket.clone(), tls.clone());
        connections.spawn(async move {
            let Ok(mut server) = UnixStream::connect(&socket).await else {
                return;
            };
            let Some(tls) = tls else {
                return drop(copy_bidirectional(&mut client, &mut server).await);
            };
            if let Ok(mut client) = tls.accept(client).await {
                let _ = copy_bidirectional(&mut client, &mut server).await;
            }
        });
    }
}

impl Redis {
    /// Starts a server; `None` if Redis is not installed.
    pub async fn start() -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let server =
            RedisServer::start(folder.path(), None, "appendonly yes\nappendfsync always").await?;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("redis://{}", listener.local_addr().unwrap());
        let mut relays = JoinSet::new();
        relays.spawn(relay(listener, server.socket(), None));
        Some(Self {
            url,
            server,
            _folder: folder,
            relays,
        })
    }

    /// Opens another address with this certificate, and returns it.
    async fn encrypt(&mut self, certificate: &Certificate) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        self.relays.spawn(relay(
            listener,
            self.server.socket(),
            Some(certificate.acceptor()),
        ));
        address
    }

    async fn restart(&mut self) {
        self.server.restart().await;
    }

    async fn kill(&mut self) {
        self.server.process.kill().await.unwrap();
    }

    async fn connect(&self) -> Option<MultiplexedConnection> {
        // The library waits half a second for an answer, which a busy disk exceeds.
        let limits = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(patience()))
            .set_response_timeout(Some(patience()));
        let client = redis::Client::open(&*self.url).unwrap();
        let mut connection = client
            .get_multiplexed_async_connection_with_config(&limits)
            .await
            .ok()?;
        cmd("PING")
            .query_async::<Reply>(&mut connection)
            .await
            .ok()?;
        Some(connection)
    }

    async fn run<T: FromRedisValue>(&self, command: &Cmd) -> T {
        let mut connection = self.connect().await.unwrap();
        command.query_async(&mut connection).await.unwrap()
    }

    /// Runs a command whose words have no spaces.
    async fn words(&self, line: &str) -> Reply {
        let words: Vec<&str> = line.split(' ').collect();
        self.run(cmd(words[0]).arg(&words[1..])).await
    }

    async fn signal(&self, signal: &str) {
        let pid = self.server.process.pid().unwrap().to_string();
        assert!(
            Command::new("sh")
                .args(["-c", "kill $0 $1", signal, &pid])
                .status()
                .await
                .unwrap()
                .success()
        );
    }

    /// Publishes an order. Returns whether anybody has subscribed.
    async fn publish(&self, channel: &str, user: &str, n: u64) -> bool {
        let order = json!({ "event": "order", "payload": { "userId": user, "n": n } }).to_string();
        self.run::<u64>(cmd("PUBLISH").arg(channel).arg(order))
            .await
            > 0
    }

    /// Appends an entry for each user with each of these numbers.
    async fn append(&self, stream: &str, users: &[&str], numbers: std::ops::Range<u64>) {
        let mut pipe = redis::pipe();
        for n in numbers {
            for user in users {
                let order = json!({ "userId": user, "n": n }).to_string();
                pipe.cmd("XADD")
                    .arg(stream)
                    .arg("*")
                    .arg("event")
                    .arg("order")
                    .arg("payload")
                    .arg(order)
                    .ignore();
            }
        }
        pipe.query_async::<()>(&mut self.connect().await.unwrap())
            .await
            .unwrap();
    }

    /// Number of entries in a stream that have no outcome yet.
    async fn pending(&self, stream: &str) -> i64 {
        let summary: Vec<Reply> = self
            .run(cmd("XPENDING").arg(stream).arg("switchboard"))
            .await;
        redis::from_redis_value(summary[0].clone()).unwrap()
    }

    /// Entries of a stream as lists of names and values.
    pub async fn entries(&self, stream: &str) -> Vec<BTreeMap<String, String>> {
        let entries: Vec<(String, Vec<(String, String)>)> =
            self.run(cmd("XRANGE").arg(stream).arg("-").arg("+")).await;
        entries
            .into_iter()
            .map(|(_, fields)| fields.into_iter().collect())
            .collect()
    }
}

impl Cluster {
    /// Starts a bridge to this cluster, and waits until it works.
    pub async fn bridge(&self, redis: &Redis, name: &str, flags: &[&str]) -> Process {
        let bridge = self.start_bridge(redis, name, flags).await;
        self.http.wait_ready(&metrics(&bridge)).await;
        bridge
    }

    async fn start_bridge(&self, redis: &Redis, name: &str, flags: &[&str]) -> Process {
        let listen = ["bridge", "redis", "--listen-metrics", "127.0.0.1:0"];
        let arguments: Vec<String> = listen
            .iter()
            .chain(flags)
            .map(ToString::to_string)
            .collect();
        // Gateways first, because tests freeze nodes.
        let apis: Vec<String> = self.apis().into_iter().rev().collect();
        let environment = [
            ("SWITCHBOARD_API", apis.join(",")),
            ("SWITCHBOARD_REDIS_URL", redis.url.clone()),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value));
        Process::start_program(
            self.program.clone(),
            &arguments,
            &self.file(&format!("{name}.log")),
            &environment,
        )
        .await
    }

    /// Number of messages with this outcome.
    async fn outcomes(&self, bridge: &Process, outcome: &str) -> f64 {
        let name = format!("switchboard_bridge_messages_total{{outcome=\"{outcome}\"}}");
        self.metric(&metrics(bridge), &name).await
    }
}

fn metrics(bridge: &Process) -> String {
    format!("http://{}", bridge.address("metrics"))
}

const ORDERS: [&str; 9] = [
    "--stream",
    "orders",
    "--user-from",
    "field:payload.userId",
    "--event-from",
    "field:event",
    "--data-from",
    "field:payload",
    "--from-start",
];

/// Reads pushes up to the last of these numbers, which have to arrive once and in order.
async fn expect_orders(client: &mut Socket, numbers: std::ops::Range<u64>) {
    for n in numbers {
        let push = client.frame("push").await;
        assert_eq!(
            (&push["event"], &push["data"]["n"]),
            (&json!("order"), &json!(n)),
            "{push}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_bridge_loses_no_message_and_repeats_none_to_clients() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let users = ["ann", "bob", "cat"];
    let mut clients = join_all(users.map(|user| cluster.connect("gw-1", user))).await;
    redis.append("orders", &users, 0..100).await;
    redis
        .run::<Reply>(cmd("XADD").arg("orders").arg("*").arg("poison").arg("1"))
        .await;
    redis.append("orders", &users, 100..500).await;
    let flags = [&ORDERS[..], &["--dead-letters", "dead"]].concat();
    let mut bridge = cluster.bridge(&redis, "bridge", &flags).await;
    for end in [50, 250] {
        join_all(
            clients
                .iter_mut()
                .map(|client| expect_orders(client, end - 50..end)),
        )
        .await;
        bridge.kill();
        bridge.restart().await;
        let rest = if end == 50 { 50..200 } else { 250..500 };
        join_all(
            clients
                .iter_mut()
                .map(|client| expect_orders(client, rest.clone())),
        )
        .await;
    }
    eventually("everything is confirmed", async || {
        (redis.pending("orders").await == 0).then_some(())
    })
    .await;
    let dead = redis.entries("dead").await;
    assert!(
        !dead.is_empty() && dead.iter().all(|letter| letter["poison"] == "1"),
        "{dead:?}"
    );
    assert!(
        dead[0]["dead:reason"].contains("field:payload.userId"),
        "{dead:?}"
    );

    // What is published while no bridge runs arrives later, and a clean end is not waited for.
    bridge.terminate();
    assert_eq!(bridge.ended().await, 0);
    redis.append("orders", &users, 500..501).await;
    bridge.restart().await;
    join_all(
        clients
            .iter_mut()
            .map(|client| expect_orders(client, 500..501)),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_wait_for_a_majority_and_for_redis() {
    let Some(mut redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(3, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    let bridge = cluster.bridge(&redis, "bridge", &ORDERS).await;
    let leader = cluster.leader().await;
    let frozen: Vec<_> = cluster
        .nodes
        .iter()
        .filter(|(id, _)| **id != leader)
        .map(|(_, node)| node)
        .collect();
    for node in frozen.iter() {
        node.freeze();
    }
    // Nobody knows whether zoe is connected. That holds up no other user.
    redis.append("orders", &["zoe", "ann"], 0..10).await;
    expect_orders(&mut ann, 0..10).await;
    let retries = "switchboard_bridge_retries_total";
    eventually("pushes are repeated", async || {
        (cluster.metric(&metrics(&bridge), retries).await > 0.0).then_some(())
    })
    .await;
    assert_eq!(cluster.outcomes(&bridge, "offline").await, 0.0);
    for node in frozen.iter() {
        node.thaw();
    }
    eventually("zoe is offline", async || {
        (cluster.outcomes(&bridge, "offline").await == 10.0).then_some(())
    })
    .await;

    redis.append("orders", &["ann"], 10..20).await;
    redis.kill().await;
    eventually("the bridge notices it", async || {
        let ready = cluster.http.try_get(&metrics(&bridge), "/readyz").await?;
        (ready.status == 503).then_some(())
    })
    .await;
    redis.restart().await;
    redis.append("orders", &["ann"], 20..30).await;
    expect_orders(&mut ann, 10..30).await;
    cluster.http.wait_ready(&metrics(&bridge)).await;
    eventually("everything is confirmed", async || {
        (redis.pending("orders").await == 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_bridges_share_channels_and_each_message_is_pushed_once() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    ann.send(json!({ "type": "subscribe", "id": 1, "topics": ["room:7"] }))
        .await;
    ann.frame("ok").await;
    let flags = [
        "--channel",
        "user:*",
        "--channel",
        "room:7",
        "--user-from",
        "channel:user:*",
        "--topic-from",
        "channel",
    ];
    let first = cluster.bridge(&redis, "first", &flags).await;
    let mut second = cluster.bridge(&redis, "second", &flags).await;
    eventually("each has one", async || {
        let mut waits = Vec::new();
        for bridge in [&first, &second] {
            let open = cluster
                .metric(&metrics(bridge), "switchboard_bridge_sources")
                .await;
            waits.push(open);
        }
        (waits == [1.0, 1.0]).then_some(())
    })
    .await;
    let publish = async |channel: &str, payload: &str| {
        let receivers: i64 = redis.run(cmd("PUBLISH").arg(channel).arg(payload)).await;
        receivers
    };
    assert_eq!(
        (
            publish("user:ann", "1").await,
            publish("room:7", "two words").await
        ),
        (2, 2)
    );
    let mut arrived = [ann.expect_push().await, ann.expect_push().await];
    arrived.sort_by_key(Value::is_string);
    assert_eq!(arrived, [json!(1), json!("two words")]);

    second.kill();
    publish("user:ann", "3").await;
    publish("room:7", "3").await;
    assert_eq!([ann.expect_push().await, ann.expect_push().await], [3, 3]);
}

/// Changes that a watch shows after a mark, up to the first change of the user `last`.
async fn watched(cluster: &Cluster, from: u64, last: &str) -> Vec<Value> {
    let path = format!("/v1/watch?types=user.online,user.offline&from_revision={from}");
    let mut lines = cluster.http.lines(&cluster.apis()[0], &path).await;
    let mut changes = Vec::new();
    while changes
        .last()
        .is_none_or(|change: &Value| change["user"] != last)
    {
        let line = in_time("a change", lines.line()).await.unwrap().unwrap();
        let change = serde_json::from_slice::<Value>(&line);
        changes.extend(change.ok().filter(|change| change["type"] != "progress"));
    }
    changes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::too_many_lines, reason = "one scenario")]
async fn a_stream_has_every_change_once_however_often_the_bridge_is_killed() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start_with(1, 1, &["--retain-events", "1000"]).await;
    let api = cluster.apis().remove(0);
    let from = cluster.http.get(&api, "/v1/stats").await.body["revision"]
        .as_u64()
        .unwrap();
    let mark = from.to_string();
    let flags = [
        "--changes-to",
        "presence",
        "--types",
        "user.online,user.offline",
        "--changes-from",
        &mark,
    ];
    let mut bridge = cluster.bridge(&redis, "bridge", &flags).await;
    for round in 0..3 {
        for user in 0..10 {
            cluster
                .connect("gw-1", &format!("u{round}-{user}"))
                .await
                .close()
                .await;
        }
        bridge.kill();
        for user in 10..20 {
            cluster
                .connect("gw-1", &format!("u{round}-{user}"))
                .await
                .close()
                .await;
        }
        bridge.restart().await;
        cluster.http.wait_ready(&metrics(&bridge)).await;
    }
    let _last = cluster.connect("gw-1", "last").await;
    let has_last = |entries: &[BTreeMap<String, String>]| {
        entries
            .last()
            .is_some_and(|entry| entry.get("user").is_some_and(|user| user == "last"))
    };
    let entries = eventually("the last change", async || {
        Some(redis.entries("presence").await).filter(|it| has_last(it))
    });
    let stored: Vec<Value> = entries
        .await
        .into_iter()
        .map(|entry| json!(entry))
        .collect();
    let text = |value: &Value| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned)
    };
    let shown = |change: Value| -> Value {
        change
            .as_object()
            .unwrap()
            .iter()
            .map(|(name, value)| (name.clone(), json!(text(value))))
            .collect()
    };
    let expected: Vec<Value> = watched(&cluster, from, "last")
        .await
        .into_iter()
        .map(shown)
        .collect();
    assert_eq!((stored.len(), stored), (121, expected));

    // More happens than the directory retains.
    bridge.kill();
    let load = Load::start(std::slice::from_ref(&api), 2);
    load.more(1200).await;
    load.finish().await;
    eventually("the mark is too old", async || {
        let path = format!("/v1/watch?from_revision={from}");
        cluster
            .http
            .try_lines(&api, &path)
            .await
            .is_err_and(|status| status.starts_with("410"))
            .then_some(())
    })
    .await;
    bridge.restart().await;
    let gap = async |reason: &str| {
        eventually(reason, async || {
            redis
                .entries("presence")
                .await
                .into_iter()
                .find(|entry| entry.get("reason").is_some_and(|it| it == reason))
        })
        .await
    };
    assert_eq!(gap("compacted").await["type"], "gap");

    // Another cluster takes the place of this one.
    bridge.kill();
    let other = Cluster::start(1, 0).await;
    let second = other.bridge(&redis, "bridge", &flags).await;
    assert_eq!(gap("other_cluster").await["type"], "gap");

    drop(second);
    redis.words("DEL {presence}:position").await;
    let _bridge = other.bridge(&redis, "bridge", &flags[..4]).await;
    assert_eq!(gap("position_lost").await["type"], "gap");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reloaded_page_is_no_change_and_a_password_is_no_secret_of_the_process_list() {
    let Some(mut redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut server = redis.connect().await.unwrap();
    cmd("CONFIG")
        .arg("SET")
        .arg("requirepass")
        .arg("hush")
        .query_async::<Reply>(&mut server)
        .await
        .unwrap();
    let (authority, trusted) = (Authority::new("of Redis"), cluster.file("authority.pem"));
    std::fs::write(&trusted, authority.pem()).unwrap();
    let url = format!(
        "rediss://:hush@{}",
        redis.encrypt(&authority.issue(&["127.0.0.1"])).await
    );
    let trusted = trusted.to_str().unwrap();
    let flags = [
        "--redis",
        &url,
        "--ca-file",
        trusted,
        "--changes-to",
        "presence",
        "--types",
        "user.online,user.offline",
    ];
    let grace = format!("{}ms", scaled(Duration::from_secs(1)).as_millis());
    let bridge = cluster
        .bridge(
            &redis,
            "bridge",
            &[&flags[..], &["--offline-after", &grace]].concat(),
        )
        .await;
    let line = std::fs::read(format!("/proc/{}/cmdline", bridge.pid())).unwrap();
    assert!(!String::from_utf8_lossy(&line).contains("hush") && !bridge.log().contains("hush"));
    for _ in 0..3 {
        cluster.connect("gw-1", "ann").await.close().await;
    }
    let types = eventually("ann is away", async || {
        let range = cmd("XRANGE").arg("presence").arg("-").arg("+").clone();
        let entries: Vec<(String, Vec<(String, String)>)> =
            range.query_async(&mut server.clone()).await.ok()?;
        let types = entries
            .into_iter()
            .flat_map(|(_, fields)| fields)
            .filter(|(name, _)| name == "type");
        let types: Vec<String> = types.map(|(_, kind)| kind).collect();
        types
            .iter()
            .any(|kind| kind == "user.offline")
            .then_some(types)
    })
    .await;
    assert_eq!(types, ["user.online", "user.offline"]);
}
