//! Time of routes and commands at two sizes of the directory, ten times apart.

use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use serde_json::{Value, json};
use switchboard_test_kit::PusherApp;
use switchboard_test_kit::http::Method;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use crate::crowd::{Crowd, PATIENCE, Pace};
use crate::processes::{Cluster, program};
use crate::realistic::servers::{Rooms, Servers};
use crate::scale::{limited, wait_for_users};
use crate::table::{Table, Target, Times, shown};

/// Connections with topics at the larger size.
const CONNECTIONS: usize = 300_000;

/// Connections of own servers for each client of a host.
const PER_CLIENT: usize = 100;

/// Repetitions of a request, and of a command.
const REQUESTS: usize = 9;
const COMMANDS: usize = 3;

/// Largest ratio of two times that counts as linear.
const LINEAR: f64 = 15.0;

/// Requests that read. `alice` is a client in `room:1`.
const READS: &[&str] = &[
    "/v1/users/alice",
    "/v1/users/nobody",
    "/v1/users/alice/history",
    "/v1/users/alice/diagnosis",
    "/v1/users/alice/topics",
    "/v1/users/alice/messages",
    "/v1/connections",
    "/v1/connections?search=nobody",
    "/v1/connections?search=user:ffffff",
    "/v1/connections?device=watch",
    "/v1/connections?gateway=bench-99",
    "/v1/connections?topic=room:1",
    "/v1/topics",
    "/v1/topics?prefix=mine",
    "/v1/topics/room:1",
    "/v1/topics/room:1/members",
    "/v1/topics/room:1/users",
    "/v1/member-rules/rooms/topics",
    "/v1/message-streams",
    "/v1/message-store",
    "/v1/gateways",
    "/v1/servers",
    "/v1/stats",
    "/v1/bans",
    "/v1/audit",
    "/v1/webhooks",
    "/v1/diagnosis",
    "/v1/cluster",
    "/v1/cluster/pushes",
    "/v1/cluster/processes",
    "/readyz",
    "/metrics",
    "/v1/topics/news/messages",
    "/v1/message-rules",
    "/v1/member-rules",
    "/v1/apps",
    "/v1/keys",
    "/v1/info",
    "/goim/online/top?type=live&limit=10",
    "/goim/online/room?type=live&rooms=1",
    "/goim/online/total",
    "/goim/nodes/instances",
];

/// App of the Pusher protocol, which has no clients.
const APP: PusherApp = PusherApp {
    id: "blog",
    key: "blog-key",
    secret: "blog-secret",
};

/// Commands without their `--api`. `FILE` stands for a backup, and `DIR` for a new folder.
const VERBS: &[&str] = &[
    "status",
    "whereis alice",
    "history alice",
    "connections",
    "topics",
    "gateways",
    "servers",
    "check",
    "snapshot save FILE",
    "snapshot inspect FILE",
    "snapshot restore FILE --data-dir DIR",
];

/// Times in ms, each with the name of its route or command.
type Figures = Vec<(String, f64)>;

/// Method and path of a request, and its body.
type Request = (String, Value);

/// Requests that change something, and can be repeated in this order. `ID` stands for the id in the
/// response before.
fn changes(receiver: SocketAddr) -> Vec<Request> {
    let topics = json!({"topics": ["room:2"]});
    let stored = json!({"users": ["alice"], "topics": ["news"], "count": 10});
    let url = format!("http://{receiver}/");
    let webhook = json!({"name": "log", "url": url, "user": "nobody"});
    let all = [
        ("PUT /v1/message-rules/inboxes", stored),
        ("PUT /v1/member-rules/rooms", json!({"grace_ms": 1000})),
        ("POST /v1/apps", json!({"id": "shop"})),
        ("PATCH /v1/apps/shop", json!({"enabled": false})),
        ("DELETE /v1/apps/shop", Value::Null),
        ("POST /v1/keys", json!({"name": "chat", "roles": ["push"]})),
        ("DELETE /v1/keys/chat", Value::Null),
        ("POST /v1/webhooks", webhook),
        ("DELETE /v1/webhooks/ID", Value::Null),
        ("POST /v1/gateways/bench-1/drain", json!({})),
        ("DELETE /v1/gateways/bench-1/drain", Value::Null),
        ("PUT /v1/bans/mallory", json!({})),
        ("DELETE /v1/bans/mallory", Value::Null),
        ("POST /v1/users/mallory/logout", json!({})),
        ("POST /v1/users/mallory/disconnect", json!({})),
        ("POST /v1/users/alice/subscribe", topics.clone()),
        ("POST /v1/users/alice/unsubscribe", topics),
        ("DELETE /v1/users/alice/messages", Value::Null),
    ];
    Vec::from(all.map(|(route, body)| (route.to_owned(), body)))
}

/// Pushes, calls and lists of lookups. A list has 100 users or topics.
fn messages() -> Vec<Request> {
    let push = json!({"data": 1});
    let users = Vec::from_iter((1..=100).map(|n| format!("u{n}")));
    let topics = Vec::from_iter((1..=100).map(|n| format!("own:{n}")));
    let items = Vec::from_iter(users.iter().map(|user| json!({"user": user, "data": 1})));
    let all = [
        ("POST /v1/users/alice/push", push.clone()),
        ("POST /v1/topics/room:1/push", push.clone()),
        ("POST /v1/broadcast", push.clone()),
        ("POST /v1/users/nobody/call", json!({"event": "ping"})),
        ("POST /v1/users:lookup", json!({"users": users})),
        ("POST /v1/users:push", json!({"users": users, "data": 1})),
        ("POST /v1/topics:push", json!({"topics": topics, "data": 1})),
        ("POST /v1/push:batch", json!({"items": items})),
        ("POST /v1/push:missed", json!({"users": users})),
        ("POST /goim/push/mids?operation=1&mids=7", push.clone()),
        ("POST /goim/push/all?operation=1", push),
    ];
    Vec::from(all.map(|(route, body)| (route.to_owned(), body)))
}

fn of_pusher() -> Vec<Request> {
    let event = json!({"name": "news", "channel": "all", "data": "1"});
    let read = |route| (format!("GET {}", APP.signed_read(route)), Value::Null);
    let trigger = format!("POST {}", APP.signed_path("events", &event));
    vec![(trigger, event), read("channels"), read("connections")]
}

pub(crate) async fn run(table: &mut Table) {
    let larger = limited(CONNECTIONS);
    let few = measure(larger / 10).await;
    let many = measure(larger).await;

    for ((what, few), (_, many)) in few.into_iter().zip(many) {
        let what = format!("{what} at {}", shown(larger as f64));
        let beside = Some(("a tenth", few));
        table.line(&what, "ms", Target::RatioAtMost(LINEAR), many, beside);
    }
}

async fn measure(connections: usize) -> Figures {
    let cluster = Cluster::start_serving_of(program()).await;
    let host = &cluster.nodes[0];
    // A later rule would wait for reports that the sessions of this benchmark never send.
    let rooms = json!({"topics": ["room:*"]});
    request(&cluster, "PUT /v1/member-rules/rooms", &rooms).await;
    request(&cluster, "POST /v1/apps", &APP.definition()).await;

    let mut servers = Servers::open(&cluster, None, Rooms::of(connections as u64)).await;
    servers.fill().await;

    let others = (1..connections / PER_CLIENT).map(|n| format!("user=u{n}&topics=own:{n}"));
    let queries = others.chain([String::from("user=alice&topics=room:1")]);
    let _clients = Crowd::gather(&host.clients, queries.collect(), Pace::AtOnce(100)).await;
    wait_for_users(&cluster, host, connections as u64).await;
    sleep(Duration::from_secs(2)).await;

    let reads = READS
        .iter()
        .map(|path| (format!("GET {path}"), Value::Null));
    let receiver = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = receiver.local_addr().expect("a bound listener");
    let mut figures = Figures::new();
    for group in [changes(address), messages(), reads.collect(), of_pusher()] {
        figures.extend(requests(&cluster, group).await);
    }
    for verb in VERBS {
        figures.push((format!("switchboard {verb}"), command(&cluster, verb).await));
    }
    figures
}

/// Median times of requests that take turns. A list is read to its first results, or to its end.
async fn requests(cluster: &Cluster, all: Vec<Request>) -> Figures {
    let mut times = Vec::from_iter(all.iter().map(|_| Times::default()));
    for _ in 0..REQUESTS {
        let mut page = Value::Null;
        for ((route, body), times) in all.iter().zip(&mut times) {
            let route = route.replace("/ID", &format!("/{}", page["id"].as_str().unwrap_or("")));
            let began = Instant::now();
            page = request(cluster, &route, body).await;
            while let Some(cursor) = page["next_cursor"].as_str()
                && page["connections"] == json!([])
            {
                page = request(cluster, &format!("{route}&cursor={cursor}"), body).await;
            }
            times.push(began.elapsed());
        }
    }

    let named = all.iter().map(|(route, _)| {
        let (unsigned, _) = route.split_once("?auth_key").unwrap_or((route, ""));
        unsigned.to_owned()
    });
    let medians = times.iter_mut().map(|times| times.percentile_ms(0.5));
    named.zip(medians).collect()
}

async fn request(cluster: &Cluster, route: &str, body: &Value) -> Value {
    let (method, path) = route.split_once(' ').expect("a method and a path");
    let method = Method::from_bytes(method.as_bytes()).expect("a method of HTTP");
    let url = format!("http://{}{path}", cluster.nodes[0].api);
    let body = Some(body).filter(|body| !body.is_null());
    let sent = cluster.http.json(method, &url, &[], body, PATIENCE);
    let answer = sent.await.expect("the host answers");

    let is_answered = answer.status < 300 || answer.body["reason"] == "offline";
    assert!(is_answered, "{route}: {}", answer.body);
    answer.body
}

/// Median time of a command, in ms.
async fn command(cluster: &Cluster, verb: &str) -> f64 {
    let mut times = Times::default();
    for run in 0..COMMANDS {
        // The nodes remember the result of a check for its revision.
        request(cluster, "PUT /v1/bans/mallory", &json!({})).await;

        let argument = |word| match word {
            "FILE" => cluster.dir().join(format!("{run}.backup")),
            "DIR" => cluster.dir().join(format!("restored-{run}")),
            word => word.into(),
        };
        let mut command = Command::new(program());
        command.args(verb.split(' ').map(argument));
        command.env(
            "SWITCHBOARD_API",
            format!("http://{}", cluster.nodes[0].api),
        );

        let began = Instant::now();
        let output = command.output().await.expect("the program starts");
        times.push(began.elapsed());
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{verb}: {errors}");
    }
    times.percentile_ms(0.5)
}
