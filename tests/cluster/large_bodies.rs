//! Bodies and frames of the largest size that are made to take much memory, or to get a long
//! answer.

use axum::http::{HeaderMap, Method};
use serde_json::{Value, json};
use switchboard_test_kit::PusherApp;
use switchboard_test_kit::http::Client;
use tokio_tungstenite::tungstenite::Message;

use crate::harness::{Cluster, Process, Socket, effort, in_time, patience};

/// Maximum growth of a process during a request, as a multiple of the body.
const FACTOR_MAX: u64 = 8;

/// Body of about `bytes` bytes, with copies of `entry` in place of the `@`.
fn filled(form: &str, entry: &str, bytes: usize) -> String {
    form.replace(
        '@',
        entry
            .repeat((bytes - form.len()) / entry.len())
            .trim_end_matches(','),
    )
}

fn peak_bytes(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .unwrap();
    line.split_whitespace()
        .next()
        .unwrap()
        .parse::<u64>()
        .unwrap()
        << 10
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::too_many_lines, reason = "a list of cases")]
async fn a_body_takes_at_most_eight_times_its_size_and_its_refusal_is_short() {
    let mut cluster = Cluster::start(1, 0).await;
    let app = PusherApp {
        id: "1",
        key: "key",
        secret: "secret",
    };
    assert_eq!(
        cluster
            .http
            .post(&cluster.node(1).api(), "/v1/apps", app.definition())
            .await
            .status,
        201
    );
    let (large, medium) = (15 << 20, 3_900_000);
    let info = json!({ "name": "e", "channel": "c", "data": "d", "info": "\u{7f}".repeat(large) });
    for (path, body, status) in [
        (
            "/v1/push:batch",
            filled(r#"{"items":[@]}"#, "{},", large),
            413,
        ),
        (
            "/v1/push:batch",
            filled(
                r#"{"items":[{"user":"a","data":1,"devices":[@]}]}"#,
                r#""","#,
                large,
            ),
            413,
        ),
        (
            "/v1/push:batch",
            filled(r#"{"items":[{"ttl_ms":"@"}]}"#, "\u{7f}", large),
            400,
        ),
        (
            "/v1/push:batch",
            filled(r#"{"items":"@"}"#, "\u{7f}", large),
            400,
        ),
        (
            "/v1/push:batch",
            filled(
                r#"{"items":[{"user":"a","data":1,"except":["@"]}]}"#,
                "\u{7f}",
                large,
            ),
            200,
        ),
        (
            "/v1/users:lookup",
            filled(r#"{"users":[@]}"#, r#""a","#, medium),
            413,
        ),
        (
            "/v1/users:push",
            filled(r#"{"data":1,"users":[@]}"#, r#""a","#, medium),
            413,
        ),
        (
            "/v1/sessions:sync",
            filled(
                r#"{"gateway":"g","nonce":"n","ops":[@]}"#,
                r#"{"op":""},"#,
                medium,
            ),
            413,
        ),
        (&app.signed_path("events", &info), info.to_string(), 400),
    ] {
        // A new process, because an allocator keeps what it has freed.
        let node = cluster.nodes.get_mut(&1).unwrap();
        node.kill();
        node.restart().await;
        cluster.wait_ready().await;
        let (node, size, start) = (cluster.node(1), body.len() as u64, body[..40].to_owned());
        let (before, url) = (peak_bytes(node.pid()), format!("{}{path}", node.api()));
        let answer = Client::default()
            .request(
                Method::POST,
                &url,
                HeaderMap::new(),
                body.into(),
                patience(),
            )
            .await
            .unwrap();
        let growth = peak_bytes(node.pid()) - before;
        assert!(
            answer.body.len() < 2000,
            "{start:?}: an answer of {} bytes",
            answer.body.len()
        );
        assert_eq!(answer.status, status, "{start:?}: {:?}", answer.body);
        println!(
            "{start:?}: {:.1} times its size",
            growth as f64 / size as f64
        );
        assert!(
            growth <= FACTOR_MAX * size,
            "{start:?}: {growth} bytes for {size}"
        );
    }
}

/// Growth that a process may have whatever the size of a request: code and stacks that it uses for
/// the first time.
const SLACK_BYTES: u64 = 6 << 20;

/// Values of about this size that take much memory as a list, a map, or a quoted text.
fn costly_values(bytes: usize) -> [String; 5] {
    let fields: String = (0..bytes / 11)
        .map(|n| format!(r#""{n:06x}":0,"#))
        .collect();
    let map = format!("{{{}}}", fields.trim_end_matches(','));
    let (text, nested) = (
        filled(r#""@""#, "\u{7f}", bytes),
        filled(r#""\"@\"""#, "\u{7f}", bytes),
    );
    [
        filled("[@]", r#""a","#, bytes),
        filled("[@]", "{},", bytes),
        map,
        text,
        nested,
    ]
}

/// Peak memory of a process from a certain moment.
struct Peak {
    pid: u32,
    before: u64,
}

impl Peak {
    /// Restarts a process, because an allocator keeps what it has freed.
    async fn of_restarted(process: &mut Process, http: &crate::harness::Http) -> Self {
        process.kill();
        process.restart().await;
        http.wait_ready(&process.api()).await;
        Self {
            pid: process.pid(),
            before: peak_bytes(process.pid()),
        }
    }

    /// Describes the growth if it is too much for an input of this size.
    fn excess(&self, input: &str) -> Option<String> {
        let (growth, size) = (peak_bytes(self.pid) - self.before, input.len() as u64);
        (growth > FACTOR_MAX * size + SLACK_BYTES)
            .then(|| format!("{input:.60}: {growth} bytes for {size}"))
    }
}

/// Method and path of each operation with a body, and the fields of the body.
fn operations(
    description: &Value,
    session: &str,
    connection: &str,
) -> Vec<(Method, String, Vec<String>)> {
    let mut all = Vec::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        for (method, operation) in methods
            .as_object()
            .unwrap()
            .iter()
            .filter(|(_, of)| of["requestBody"].is_object())
        {
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            let schema = schema["$ref"]
                .as_str()
                .map_or(schema, |name| description.pointer(&name[1..]).unwrap());
            let fields = schema["properties"]
                .as_object()
                .into_iter()
                .flat_map(|fields| fields.keys().cloned());
            let id = if path.starts_with("/v1/connections") {
                connection
            } else {
                "1"
            };
            let named = |part| match part {
                "{session}" => session,
                _ if str::starts_with(part, '{') => id,
                _ => part,
            };
            let query = match path.strip_prefix("/goim/push/") {
                Some(_) => "?operation=1&keys=k&mids=1&type=live&room=1",
                None => "",
            };
            let path = path.split('/').map(named).collect::<Vec<_>>().join("/") + query;
            all.push((
                method.to_uppercase().parse().unwrap(),
                path,
                fields.collect(),
            ));
        }
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a long run"]
#[expect(clippy::too_many_lines, reason = "a list of cases")]
async fn every_field_of_every_route_takes_at_most_eight_times_its_size() {
    let mut cluster = Cluster::start(1, 0).await;
    let (api, app) = (
        cluster.node(1).api(),
        PusherApp {
            id: "1",
            key: "key",
            secret: "secret",
        },
    );
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/apps", app.definition())
            .await
            .status,
        201
    );
    // Each restart of the node gives the session a whole lease.
    let session = cluster
        .http
        .open_session(&api, json!({ "gateway": "g" }))
        .await;
    session
        .apply(
            &api,
            json!([{ "op": "register", "serial": 1, "user": "1" }]),
        )
        .await;
    let user = cluster.http.get(&api, "/v1/users/1").await.body;
    let connection = user["connections"][0]["id"].as_str().unwrap();
    let routes = operations(
        &cluster.http.get(&api, "/v1/openapi.json").await.body,
        &session.id,
        connection,
    );
    assert!(
        routes.len() > 20
            && routes
                .iter()
                .map(|(.., fields)| fields.len())
                .sum::<usize>()
                > 100,
        "{routes:?}"
    );
    let mut faults = Vec::new();
    for (method, path, fields) in routes {
        let send = async |body: String| {
            let path = path
                .strip_prefix("/apps/1/")
                .map_or(path.clone(), |route| app.signed_path_of_text(route, &body));
            let url = format!("{api}{path}");
            Client::default()
                .request(
                    method.clone(),
                    &url,
                    HeaderMap::new(),
                    body.into(),
                    patience(),
                )
                .await
                .ok()
        };
        let mut bytes = 0;
        for limit in [
            64 << 10,
            768 << 10,
            1 << 20,
            4_000_000,
            4 << 20,
            5 << 20,
            16 << 20,
        ] {
            let answer = send(" ".repeat(limit)).await;
            if answer.is_none_or(|answer| {
                answer.status == 413 || String::from_utf8_lossy(&answer.body).contains("larger")
            }) {
                break;
            }
            bytes = limit;
        }
        let values = costly_values(bytes.max(64 << 10) - 100);
        let in_fields = fields.iter().flat_map(|field| {
            values
                .iter()
                .map(move |value| format!(r#"{{"{field}":{value}}}"#))
        });
        let mut peak = None;
        for body in values.iter().cloned().chain(in_fields) {
            if peak.is_none() || bytes > 1 << 20 {
                peak = Some(
                    Peak::of_restarted(cluster.nodes.get_mut(&1).unwrap(), &cluster.http).await,
                );
            }
            let answer = send(body.clone()).await;
            assert!(
                cluster.nodes.get_mut(&1).unwrap().still_runs(),
                "{path} {body:.60}"
            );
            faults.extend(
                answer
                    .is_none()
                    .then(|| format!("{method} {path} {body:.60}: no answer")),
            );
            let long =
                answer.filter(|answer| !answer.status.is_success() && answer.body.len() > 2000);
            faults.extend(
                long.map(|long| {
                    format!("{path} {body:.60}: a refusal of {} bytes", long.body.len())
                }),
            );
            if peak
                .as_ref()
                .is_some_and(|peak| peak.excess(&body).is_some())
            {
                // Earlier bodies count towards the peak, so this one is measured alone.
                let alone =
                    Peak::of_restarted(cluster.nodes.get_mut(&1).unwrap(), &cluster.http).await;
                send(body.clone()).await;
                faults.extend(alone.excess(&body).map(|excess| format!("{path} {excess}")));
                peak = None;
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frame_takes_at_most_eight_times_its_size_and_its_refusal_is_short() {
    let mut cluster = Cluster::start(1, 0).await;
    let app = PusherApp {
        id: "1",
        key: "key",
        secret: "secret",
    };
    assert_eq!(
        cluster
            .http
            .post(&cluster.node(1).api(), "/v1/apps", app.definition())
            .await
            .status,
        201
    );
    cluster
        .start_gateway_with("gw-1", &["--frame-bytes-max", "16MiB"])
        .await;
    let (native, unnamed, pusher) = ("/ws?user=a", "/ws", "/app/key?protocol=7");
    let [list, objects, map, text, nested] = &costly_values(effort(2 << 20, (16 << 20) - 100));
    let mut faults = Vec::new();
    for (path, form, values) in [
        (native, "@", &[map, text][..]),
        (native, r#"{"type":"subscribe","topics":@}"#, &[list, text]),
        (native, r#"{"type":"follow","users":@}"#, &[list]),
        (native, r#"{"type":"ack","seq":@}"#, &[text]),
        (native, r#"{"type":"send","id":1,"data":@}"#, &[objects]),
        (native, r#"{"type":"refresh","token":@}"#, &[text]),
        (
            unnamed,
            r#"{"type":"connect","user":"a","topics":@}"#,
            &[list],
        ),
        (unnamed, r#"{"type":"connect","user":"a","meta":@}"#, &[map]),
        (pusher, "@", &[text]),
        (
            pusher,
            r#"{"event":"pusher:subscribe","data":@}"#,
            &[nested, map],
        ),
        (
            pusher,
            r#"{"event":"pusher:subscribe","data":{"channel":@}}"#,
            &[text],
        ),
        (
            pusher,
            r#"{"event":"pusher:signin","data":{"auth":"key:1","user_data":@}}"#,
            &[text],
        ),
        (
            pusher,
            r#"{"event":"client-a","data":1,"channel":@}"#,
            &[text],
        ),
    ] {
        for frame in values.iter().map(|value| form.replace('@', value)) {
            let peak =
                Peak::of_restarted(cluster.gateways.get_mut("gw-1").unwrap(), &cluster.http).await;
            let mut socket = Socket::open(cluster.gateway("gw-1"), path).await;
            socket.next().await.unwrap();
            socket.send_message(Message::text(frame.clone())).await;
            let answer = in_time("an answer", socket.next())
                .await
                .unwrap()
                .to_string();
            faults.extend(
                (answer.len() > 2000)
                    .then(|| format!("{frame:.60}: an answer of {} bytes", answer.len())),
            );
            faults.extend(peak.excess(&frame));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}
