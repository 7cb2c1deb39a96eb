//! Every protocol with every policy, with and without the limits of an app, at every route that
//! names a connection.

mod clients;
mod life_cycle;
mod reachable;

use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_test_kit::PusherApp;

use crate::harness::{Cluster, eventually};
use clients::{Client, Protocol};

/// Gateways with the flags of their policy.
const POLICIES: [(&str, &[&str]); 4] = [
    ("gw-1", &["--max", "2"]),
    ("gw-2", &["--max", "2", "--per", "device"]),
    ("gw-3", &["--policy", "newest_wins"]),
    ("gw-4", &["--policy", "oldest_wins"]),
];

/// Ways to end a client: `{user}` and `{id}` are its names.
const ENDINGS: [&str; 3] = [
    "DELETE /v1/connections/{id}",
    "POST /v1/users/{user}/disconnect",
    "PUT /v1/bans/{user}",
];

/// One cell of the table. It has an app, a user and a topic of its own.
#[derive(Debug)]
struct Case {
    protocol: Protocol,
    gateway: &'static str,
    /// `connections_max` of the app; `None` for the default app.
    app_max: Option<u32>,
    /// Number that names the user, the topic and the app.
    name: &'static str,
}

impl Case {
    fn all() -> Vec<Self> {
        let mut cases = Vec::new();
        for protocol in Protocol::ALL {
            for app_max in [None, Some(0), Some(1)]
                .into_iter()
                .filter(|max| protocol.exists_in(max.is_some()))
            {
                for (gateway, _) in POLICIES {
                    cases.push(Self {
                        protocol,
                        gateway,
                        app_max,
                        name: (100 + cases.len()).to_string().leak(),
                    });
                }
            }
        }
        cases
    }

    fn app(&self) -> PusherApp {
        PusherApp {
            id: self.app_max.map_or("default", |_| self.name),
            key: self.name,
            secret: "secret",
        }
    }

    /// Sends a request to the app of the case, at another process than the gateway of its client.
    async fn call(&self, cluster: &Cluster, request: &str, body: Value) -> (u16, Value) {
        let (method, path) = request.split_once(' ').unwrap();
        let api = cluster
            .gateway(if self.gateway == "gw-1" {
                "gw-2"
            } else {
                "gw-1"
            })
            .api();
        let (app, body) = (
            [("switchboard-app", self.app().id)],
            Some(&body).filter(|body| !body.is_null()),
        );
        let answer = cluster
            .http
            .send(method.parse().unwrap(), &api, path, &app, body)
            .await
            .unwrap();
        (answer.status, answer.body)
    }

    async fn ok(&self, cluster: &Cluster, request: &str, body: Value) -> Value {
        let (status, body) = self.call(cluster, request, body).await;
        assert!(status < 300, "{self:?}: {request}: {status} {body}");
        body
    }

    /// Connects the only client of the case, and waits until the directory lists it once.
    async fn enter(&self, cluster: &Cluster) -> (Client, String, String) {
        let client = Client::connect(cluster, self)
            .await
            .unwrap_or_else(|why| panic!("{self:?}: {why}"));
        let listed = eventually(&format!("{self:?} is listed"), async || {
            let path = format!("GET /v1/connections?topic={}", self.topic());
            let listed = self.ok(cluster, &path, Value::Null).await["connections"].take();
            (listed.as_array()?.len() == 1).then(|| listed[0].clone())
        })
        .await;
        let [user, id] = ["user", "id"].map(|field| listed[field].as_str().unwrap().to_owned());
        assert!(
            self.protocol == Protocol::AnonymousPusher || user == self.name,
            "{self:?}: {listed}"
        );
        (client, user, id)
    }

    fn topic(&self) -> String {
        format!("room-{}", self.name)
    }
}

async fn start(cases: &[Case]) -> Cluster {
    let mut cluster = Cluster::start(1, 0).await;
    for (case, max) in cases.iter().filter_map(|case| Some((case, case.app_max?))) {
        let mut app = case.app().definition();
        (app["connections_max"], app["clients_without_token"]) = (json!(max), json!(true));
        assert_eq!(
            cluster
                .http
                .post(&cluster.node(1).api(), "/v1/apps", app)
                .await
                .status,
            201
        );
    }
    for (gateway, policy) in POLICIES {
        let listen = format!("{}:0", cluster.gateway_ip(gateway));
        cluster
            .start_gateway_with(
                gateway,
                &[policy, &["--listen-goim", &listen, "--lease", "30s"]].concat(),
            )
            .await;
    }
    cluster.wait_ready().await;
    cluster
}

/// All texts under these field names, at any depth.
fn texts<'a>(value: &'a Value, names: &[&str]) -> Vec<&'a str> {
    match value {
        Value::Array(items) => items.iter().flat_map(|item| texts(item, names)).collect(),
        Value::Object(fields) => {
            let of_field = |(name, value): (&String, &'a Value)| match value {
                Value::String(text) if names.contains(&name.as_str()) => vec![text.as_str()],
                other => texts(other, names),
            };
            fields.iter().flat_map(of_field).collect()
        }
        _ => Vec::new(),
    }
}

/// Checks that all routes show and take the same names of a client.
async fn check_names(
    cluster: &Cluster,
    case: &Case,
    client: &mut Client,
    (user, id): (&str, &str),
) {
    let topic = case.topic();
    let shows_it = |request: &str, body: &Value| {
        let ids: Vec<_> = texts(body, &["id", "connection"])
            .into_iter()
            .filter(|id| id.starts_with("c-"))
            .collect();
        assert!(
            !ids.is_empty() && ids.iter().all(|shown| *shown == id),
            "{case:?} is {id}: {request}: {body}"
        );
        assert!(
            texts(body, &["user"]).iter().all(|shown| *shown == user),
            "{case:?}: {request}: {body}"
        );
        assert!(
            texts(body, &["gateway"])
                .iter()
                .all(|shown| *shown == case.gateway),
            "{case:?}: {request}: {body}"
        );
    };
    for (request, body) in [
        (format!("GET /v1/users/{user}"), Value::Null),
        (format!("GET /v1/users/{user}/history"), Value::Null),
        (
            String::from("POST /v1/users:lookup"),
            json!({ "users": [user] }),
        ),
        (format!("GET /v1/connections/{id}"), Value::Null),
        (
            format!("GET /v1/connections?user={user}&gateway={}", case.gateway),
            Value::Null,
        ),
        (format!("GET /v1/topics/{topic}/members"), Value::Null),
    ] {
        shows_it(&request, &case.ok(cluster, &request, body).await);
    }
    assert_eq!(
        case.ok(cluster, &format!("GET /v1/topics/{topic}"), Value::Null)
            .await["connections"],
        1,
        "{case:?}"
    );
    case.ok(
        cluster,
        &format!("PUT /v1/connections/{id}/meta"),
        json!({ "a": 1 }),
    )
    .await;
    let mut targets = vec![
        format!("users/{user}"),
        format!("connections/{id}"),
        format!("topics/{topic}"),
    ];
    if case.protocol.is_subscribed_by_services() {
        let more = json!({ "topics": [format!("{topic}-b")] });
        assert_eq!(
            case.ok(cluster, &format!("POST /v1/users/{user}/subscribe"), more)
                .await["connections"],
            1
        );
        targets.push(format!("topics/{topic}-b"));
    }
    for target in targets {
        let request = format!("POST /v1/{target}/push?consistency=linearizable");
        if !target.starts_with("connections") {
            let (_, spared) = case
                .call(
                    cluster,
                    &request,
                    json!({ "data": "spared", "except": [id] }),
                )
                .await;
            assert!(
                spared["delivered"].as_u64().unwrap_or(0) == 0,
                "{case:?}: {request}: {spared}"
            );
        }
        let pushed = case.ok(cluster, &request, json!({ "data": target })).await;
        assert_eq!(pushed["delivered"], 1, "{case:?}: {request}: {pushed}");
        shows_it(&request, &pushed);
        let received = client.next().await;
        assert!(
            received.as_ref().is_some_and(|text| text.contains(&target)),
            "{case:?}: {request}: {received:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_id_that_one_route_returns_works_at_the_others() {
    let cases = Case::all();
    let cluster = &start(&cases).await;
    let check = async |case: &Case| {
        for (nth, ending) in ENDINGS.into_iter().enumerate() {
            let (mut client, user, id) = case.enter(cluster).await;
            if nth == 0 {
                check_names(cluster, case, &mut client, (&user, &id)).await;
            }
            let request = ending.replace("{user}", &user).replace("{id}", &id);
            tokio::join!(case.ok(cluster, &request, Value::Null), async {
                while client.next().await.is_some() {}
            });
            eventually(&format!("{case:?} is gone after {ending}"), async || {
                (case
                    .call(cluster, &format!("GET /v1/connections/{id}"), Value::Null)
                    .await
                    .0
                    == 404)
                    .then_some(())
            })
            .await;
        }
        let is_refused = Client::connect(cluster, case).await.is_err();
        assert_eq!(
            is_refused,
            case.protocol != Protocol::AnonymousPusher,
            "{case:?} after a ban"
        );
    };
    for some in cases.chunks(POLICIES.len()) {
        join_all(some.iter().map(check)).await;
    }
}

/// Number of clients of one user that get in before one is refused, with a part of the refusal.
/// `None` if three get in.
fn first_refusal(case: &Case) -> Option<(usize, &'static str)> {
    use Protocol::{AnonymousPusher, GoimTcp, GoimWeb, Native, Pusher, SseOneWay, SseTwoWay};
    match (case.protocol, case.gateway, case.app_max) {
        (Native | SseOneWay | SseTwoWay, "gw-3", _) => None,
        (Native | SseOneWay | SseTwoWay, _, Some(1)) => {
            Some((1, "the app has reached the limit of 1 "))
        }
        (Native | SseOneWay | SseTwoWay, "gw-1", _) => {
            Some((2, "the user has reached the limit of 2 "))
        }
        (Native | SseOneWay | SseTwoWay, "gw-2", _) => {
            Some((2, "the device has reached the limit of 2 "))
        }
        (Native | SseTwoWay, "gw-4", _) => Some((1, "the policy keeps the older connection")),
        (SseOneWay, "gw-4", _) => Some((1, "a connection that may be dead holds the place")),
        (Pusher | AnonymousPusher, _, Some(1)) => Some((1, "4004")),
        (GoimTcp | GoimWeb, "gw-4", _) => Some((1, "closed")),
        _ => None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_refusal_of_a_client_names_the_limit_that_it_hit() {
    let cases = Case::all();
    let cluster = &start(&cases).await;
    let check = async |case: &Case| {
        let (mut clients, mut refusal) = (Vec::<Client>::new(), None);
        while clients.len() < 3 && refusal.is_none() {
            let stay = async {
                join_all(
                    clients
                        .iter_mut()
                        .map(async |client| while client.next().await.is_some() {}),
                )
                .await;
                std::future::pending().await
            };
            let arrived = tokio::select! {
                arrived = Client::connect(cluster, case) => arrived,
                never = stay => never,
            };
            match arrived {
                Ok(client) => clients.push(client),
                Err(why) => refusal = Some(why),
            }
        }
        match (first_refusal(case), refusal) {
            (None, None) => {}
            (Some((count, part)), Some(why)) if clients.len() == count && why.contains(part) => {}
            (expected, why) => panic!(
                "{case:?}: {why:?} after {} clients, instead of {expected:?}",
                clients.len()
            ),
        }
        if case.protocol != Protocol::AnonymousPusher {
            let user = case
                .ok(
                    cluster,
                    &format!("GET /v1/users/{}", case.name),
                    Value::Null,
                )
                .await;
            let is_replaced = case.gateway == "gw-3" && case.protocol != Protocol::Pusher;
            let expected = if is_replaced { 1 } else { clients.len() };
            assert_eq!(
                user["connections"].as_array().unwrap().len(),
                expected,
                "{case:?}: {user}"
            );
        }
    };
    for some in cases.chunks(POLICIES.len()) {
        join_all(some.iter().map(check)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_refusal_of_a_service_names_the_limit_of_its_app() {
    let cluster = Cluster::start(1, 1).await;
    let (api, event) = (
        cluster.gateway("gw-1").api(),
        json!({ "name": "e", "channel": "c", "data": "d".repeat(2000) }),
    );
    for (setting, value, route, body, status) in [
        ("event_bytes_max", 1024, "events", event.clone(), 413),
        (
            "event_bytes_max",
            1024,
            "batch_events",
            json!({ "batch": [event] }),
            413,
        ),
        (
            "batch_events_max",
            2,
            "batch_events",
            json!({ "batch": [event, event, event] }),
            400,
        ),
        ("events_per_second", 3, "events", event.clone(), 429),
        (
            "events_per_second",
            3,
            "batch_events",
            json!({ "batch": [event] }),
            429,
        ),
    ] {
        let id = format!("{setting}-{route}").leak();
        let (app, client) = (
            PusherApp {
                id,
                key: id,
                secret: "secret",
            },
            switchboard_test_kit::http::Client::default(),
        );
        let mut definition = app.definition();
        definition[setting] = json!(value);
        assert_eq!(
            cluster.http.post(&api, "/v1/apps", definition).await.status,
            201
        );
        let url = format!("{api}{}", app.signed_path(route, &body));
        let refusal = eventually(&format!("{id} is refused"), async || {
            let (headers, body, within) = (
                axum::http::HeaderMap::new(),
                body.to_string().into(),
                crate::harness::patience(),
            );
            let answer = client
                .request(axum::http::Method::POST, &url, headers, body, within)
                .await
                .unwrap();
            (![200, 404].contains(&answer.status.as_u16())).then_some(answer)
        })
        .await;
        let why = String::from_utf8_lossy(&refusal.body);
        assert!(
            refusal.status == status && why.contains(setting) && why.contains(&value.to_string()),
            "{id}: {refusal:?}"
        );
    }
}
