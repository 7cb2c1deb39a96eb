//! Tests of the interface of goim. The expected bytes are those of goim 2.0.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use switchboard_directory::{
    ApiKey, Command, ConnectionId, GatewayAddresses, KeyHash, OpenSession, Outcome, Role,
};
use switchboard_push::view::FreshnessError;
use switchboard_push::{PushRefused, Target};
use switchboard_wire::peer::{Ack, GatewayAnswer, GatewayAsk, Member, Payload};
use switchboard_wire::request::DirectoryRequest;

use super::*;
use crate::{AccessPolicy, DirectoryBackend, KeyPolicy};

const JSON: Option<&str> = Some("application/json; charset=utf-8");
const PLAIN: Option<&str> = Some("text/plain; charset=utf-8");
const DONE: &str = r#"{"code":0,"message":""}"#;

impl Api {
    /// Status, content type and body of an answer.
    async fn goim(
        &self,
        method: Method,
        path: &str,
        body: &'static [u8],
    ) -> (u16, Option<String>, String) {
        let got = self
            .call(
                method,
                path,
                &[("content-type", "application/x-www-form-urlencoded")],
                body,
            )
            .await;
        let kind = got.header("content-type").map(str::to_owned);
        (
            got.status,
            kind,
            String::from_utf8(got.body.to_vec()).unwrap(),
        )
    }

    /// Checks the answer to a request.
    async fn expect(
        &self,
        method: Method,
        path: &str,
        status: u16,
        kind: Option<&str>,
        body: &str,
    ) {
        let got = self.goim(method.clone(), path, b"a=1&b=%41").await;
        assert_eq!(
            (got.0, got.1.as_deref(), &*got.2),
            (status, kind, body),
            "{method} {path}"
        );
    }

    /// Receivers, event, payload and acknowledgement of the pushes since the last call.
    fn pushed(&self) -> Vec<(Target, String, Vec<u8>, Ack)> {
        let pushed = std::mem::take(&mut *self.backend.pushed.lock().unwrap());
        let described = pushed.into_iter().map(|order| {
            let Payload::Base64(text) = &order.message.data else {
                panic!("{:?}", order.message)
            };
            let event = order.message.event.as_deref().unwrap().to_owned();
            (
                order.target,
                event,
                STANDARD.decode(text).unwrap(),
                order.message.ack,
            )
        });
        described.collect()
    }

    /// Opens the session of a gateway that is no custom one, and returns its path.
    fn gateway(&self, name: &str, url: Option<&str>) -> String {
        let addresses = GatewayAddresses {
            url: url.map(Into::into),
            peer: Some("peer".into()),
            ..GatewayAddresses::default()
        };
        let gateway = name.into();
        let nonce = name.into();
        let open = OpenSession {
            gateway,
            nonce,
            attempt: 1,
            lease_ms: 3000,
            addresses,
        };
        match self.backend.view.apply(Command::OpenSession(open)).1 {
            Outcome::Opened(Ok(epoch)) => format!("/v1/sessions/s-{epoch}"),
            other => panic!("{other:?}"),
        }
    }
}

fn missing(fields: &[&str]) -> String {
    let line = |field: &&str| {
        format!("Key: '{field}' Error:Field validation for '{field}' failed on the 'required' tag")
    };
    let message = fields.iter().map(line).collect::<Vec<_>>().join(r"\n");
    format!(r#"{{"code":-400,"message":"{message}"}}"#)
}

fn no_integer(quoted: &str, why: &str) -> String {
    format!(r#"{{"code":-400,"message":"strconv.ParseInt: parsing {quoted}: {why}"}}"#)
}

#[tokio::test]
async fn parameters_of_pushes_are_refused_as_by_goim() {
    let api = Api::start().await;
    let syntax = "invalid syntax";
    let range = "value out of range";
    let x = r#"\"x\""#;
    for (path, status, body) in [
        ("keys?operation=1000&keys=a", 200, DONE.to_owned()),
        ("keys?keys=a&unknown=1", 200, DONE.to_owned()),
        ("keys?operation=1000&keys=", 200, DONE.to_owned()),
        (
            "keys?operation=1000",
            200,
            r#"{"code":-400,"message":""}"#.to_owned(),
        ),
        ("keys?operation=x&keys=a", 400, no_integer(x, syntax)),
        (
            "keys?operation=2147483648&keys=a",
            400,
            no_integer(r#"\"2147483648\""#, range),
        ),
        (
            "keys?operation=%3Cb%3E",
            400,
            no_integer(r#"\"\u003cb\u003e\""#, syntax),
        ),
        ("mids?operation=1000&mids=1&mids=2", 200, DONE.to_owned()),
        ("mids?operation=1000&mids=0&mids=", 200, DONE.to_owned()),
        ("mids?operation=1000", 200, DONE.to_owned()),
        (
            "mids?operation=1000&mids=1,2",
            400,
            no_integer(r#"\"1,2\""#, syntax),
        ),
        ("mids?operation=x&mids=y", 400, no_integer(x, syntax)),
        (
            "mids?mids=99999999999999999999",
            400,
            no_integer(r#"\"99999999999999999999\""#, range),
        ),
        (
            "room?operation=1000&type=live&room=1000",
            200,
            DONE.to_owned(),
        ),
        ("room", 400, missing(&["Op", "Type", "Room"])),
        (
            "room?operation=0&type=live&room=",
            400,
            missing(&["Op", "Room"]),
        ),
        ("room?operation=1000&room=1", 400, missing(&["Type"])),
        ("room?operation=x", 400, no_integer(x, syntax)),
        (
            "room?operation=1000&type=live&room=%0A",
            200,
            DONE.to_owned(),
        ),
        ("all?operation=1000", 200, DONE.to_owned()),
        ("all?operation=1000&speed=-5", 200, DONE.to_owned()),
        ("all?speed=10", 400, missing(&["Op"])),
        ("all?speed=x", 400, no_integer(x, syntax)),
    ] {
        let kind = if status == 400 { PLAIN } else { JSON };
        api.expect(
            Method::POST,
            &format!("/goim/push/{path}"),
            status,
            kind,
            &body,
        )
        .await;
    }
}

#[tokio::test]
async fn other_paths_and_methods_are_answered_as_by_gin() {
    let api = Api::start().await;
    let nothing = "404 page not found";
    for (method, path) in [
        (Method::GET, "/goim"),
        (Method::GET, "/goim/"),
        (Method::GET, "/goim/nothing"),
        (Method::GET, "/goim/nothing/"),
        (Method::GET, "/goim/push/keys"),
        (Method::GET, "/goim/push/keys/"),
        (Method::POST, "/goim/online/total"),
        (Method::DELETE, "/goim/push/all?operation=1"),
    ] {
        api.expect(method, path, 404, Some("text/plain"), nothing)
            .await;
    }
    for path in ["/goim/online/total", "/goim/online/total/"] {
        assert_eq!(
            api.call(Method::HEAD, path, &[], "").await.status,
            404,
            "{path}"
        );
    }
    for (method, path, status, location) in [
        (
            Method::GET,
            "/goim/online/top/?type=a%20b&limit=1",
            301,
            "/goim/online/top?type=a%20b&limit=1",
        ),
        (
            Method::GET,
            "//goim/%6Fnline/total/",
            301,
            "/goim/online/total",
        ),
        (
            Method::POST,
            "/goim/push/all/?operation=1",
            307,
            "/goim/push/all?operation=1",
        ),
    ] {
        let got = api.call(method, path, &[], "").await;
        assert_eq!(
            (got.status, got.header("location")),
            (status, Some(location)),
            "{path}"
        );
    }
    assert!(api.pushed().is_empty());
    api.expect(
        Method::POST,
        "/goim/p%75sh/all?operation=1",
        200,
        JSON,
        DONE,
    )
    .await;
}

#[tokio::test]
async fn a_push_has_the_receivers_and_the_bytes_of_the_request() {
    let api = Api::start().await;
    let user = |user: &str| Target::User(user.into());
    let message = b"a=1&b=%41".to_vec();
    for (path, event, targets) in [
        (
            "keys?operation=1000&keys=b&keys=a,c&keys=b&keys=",
            "1000",
            vec![user("goim-key:a,c"), user("goim-key:b")],
        ),
        ("keys?keys=a%20%2F", "0", vec![user("goim-key:a /")]),
        (
            "mids?operation=-7&mids=12&mids=3&mids=0&mids=12",
            "-7",
            vec![user("3"), user("12")],
        ),
        (
            "room?operation=1&type=live&room=a%3A%2F%2F+_%25",
            "1",
            vec![Target::Topic("live://a:// _%".into())],
        ),
        ("all?operation=1&speed=7", "1", vec![Target::All]),
    ] {
        api.expect(Method::POST, &format!("/goim/push/{path}"), 200, JSON, DONE)
            .await;
        let expected: Vec<_> = targets
            .into_iter()
            .map(|target| (target, event.to_owned(), message.clone(), Ack::None))
            .collect();
        assert_eq!(api.pushed(), expected, "{path}");
    }
    for body in [&b""[..], b"\xff\xfe\x00", b"\x1f\x8b", b"{\"a\": 1}\n"] {
        for (header, value) in [
            ("content-type", "multipart/form-data"),
            ("content-type", "application/json"),
            ("content-encoding", "gzip"),
        ] {
            let got = api
                .call(
                    Method::POST,
                    "/goim/push/all?operation=1",
                    &[(header, value)],
                    body,
                )
                .await;
            assert_eq!(got.status, 200);
            assert_eq!(api.pushed()[0].2, body, "{header}: {value}");
        }
    }
}

#[tokio::test]
async fn one_message_for_many_is_there_once_and_a_rate_is_kept() {
    let api = Api::with(
        ApiLimits::default(),
        ApiLimits::default().listener(&"".into()),
    )
    .await;
    let mids = |count: usize| {
        (0..count)
            .map(|mid| format!("&mids={}", 1_000_000_000 + mid))
            .collect::<String>()
    };
    let path = format!("/goim/push/mids?operation=1{}", mids(4000));
    api.expect(Method::POST, &path, 200, JSON, DONE).await;
    {
        let pushed = api.backend.pushed.lock().unwrap();
        assert_eq!(pushed.len(), 4000);
        assert!(
            pushed
                .iter()
                .all(|order| Arc::ptr_eq(&order.message, &pushed[0].message))
        );
        assert!(pushed[0].may_wait, "for a client that is about to resume");
    }
    let too_long = format!(
        "POST /goim/push/mids?operation=1{} HTTP/1.1\r\nHost: a\r\n\r\n",
        mids(5000)
    );
    let refused = api.raw(too_long.as_bytes()).await;
    assert!(refused.starts_with("HTTP/1.1 414"), "{refused}");
    assert_eq!(
        api.get(&format!("/v1/info?x={}", "x".repeat(9000)))
            .await
            .status,
        414
    );
    drop(api.pushed());
    api.expect(
        Method::POST,
        "/goim/push/all?operation=1&speed=7",
        200,
        JSON,
        DONE,
    )
    .await;
    assert_eq!(api.backend.pushed.lock().unwrap()[0].rate_per_s, 7);
}

#[tokio::test]
async fn a_service_learns_the_outcome_if_it_asks() {
    let api = Api::start().await;
    let session = api.gateway("gw", None);
    api.register(&session, &["goim-key:a", "7", "7"]).await;
    api.op(&session, json!({"op": "join", "topics": ["live://1"]}))
        .await;
    let counts = |delivered| format!(r#""delivered":{delivered},"failed":0,"queued":0"#);
    for (path, data) in [
        (
            "keys?keys=a&keys=b",
            format!(r#"{{{},"offline":["b"]}}"#, counts(1)),
        ),
        (
            "mids?mids=7&mids=8",
            format!(r#"{{{},"offline":["8"]}}"#, counts(2)),
        ),
        ("mids?mids=0", format!("{{{}}}", counts(0))),
        (
            "room?operation=1&type=live&room=1",
            format!("{{{}}}", counts(3)),
        ),
        (
            "room?operation=1&type=live&room=2",
            format!("{{{}}}", counts(0)),
        ),
        ("all?operation=1", format!("{{{}}}", counts(3))),
    ] {
        let path = format!("/goim/push/{path}");
        api.expect(Method::POST, &path, 200, JSON, DONE).await;
        drop(api.pushed());
        let expected = format!(r#"{{"code":0,"message":"","data":{data}}}"#);
        api.expect(
            Method::POST,
            &format!("{path}&outcome=1"),
            200,
            JSON,
            &expected,
        )
        .await;
        assert!(
            api.pushed().iter().all(|(.., ack)| *ack == Ack::Written),
            "{path}"
        );
    }
}

#[tokio::test]
async fn a_push_fails_if_the_directory_can_not_answer() {
    let api = Api::start().await;
    let no_quorum = PushRefused::Unavailable(FreshnessError::NoQuorum);
    let busy = PushRefused::Busy {
        gateway: "gw".into(),
    };
    for (refused, why) in [
        (no_quorum, "the directory has no quorum, or is out of reach"),
        (
            busy,
            "gateway gw writes as many messages at a rate as it takes at once; try again",
        ),
        (PushRefused::Timeout, "no answer about any target in time"),
    ] {
        api.backend.configure(|overrides| {
            overrides.refused = Some(refused.clone());
            overrides.stale = Some(FreshnessError::NoQuorum);
        });
        let failed = format!(r#"{{"code":-500,"message":"{why}"}}"#);
        for (path, body) in [
            ("keys?keys=a&keys=b", r#"{"code":-400,"message":""}"#),
            ("mids?mids=1&mids=2", &failed),
            ("room?operation=1&type=live&room=1", &failed),
            ("all?operation=1", &failed),
        ] {
            api.expect(Method::POST, &format!("/goim/push/{path}"), 200, JSON, body)
                .await;
        }
    }
    api.backend.configure(|overrides| overrides.refused = None);
    api.expect(Method::POST, "/goim/push/mids?mids=1", 200, JSON, DONE)
        .await;
    for path in ["room?type=live&rooms=1", "top?type=live&limit=3", "total"] {
        let body = r#"{"code":-500,"message":"the directory has no quorum, or is out of reach"}"#;
        api.expect(
            Method::GET,
            &format!("/goim/online/{path}"),
            200,
            JSON,
            body,
        )
        .await;
    }
}

/// Gateway `gw-1` with three goim clients from two addresses, and `gw-2` with one.
async fn with_clients() -> Api {
    let api = Api::start().await;
    let sessions = [
        api.gateway("gw-1", Some("ws://10.0.0.1:8001/ws")),
        api.gateway("gw-2", Some("ws://10.0.0.2:8001/ws")),
    ];
    let topics = json!({"op": "join", "topics": ["goim-clients", "live://1000", "live:// a/b_%:", "lively://1"]});
    for session in &sessions {
        api.op(session, topics.clone()).await;
    }
    for (session, serial, remote) in [
        (0, 1, "203.0.113.1"),
        (0, 2, "203.0.113.2"),
        (0, 3, "203.0.113.1"),
        (1, 1, "203.0.113.2"),
    ] {
        let op = json!({"op": "register", "serial": serial, "user": format!("{session}-{serial}"), "remote": remote});
        api.op(&sessions[session], op).await;
    }
    api.backend.configure(|overrides| {
        overrides.staleness = Some(Duration::from_millis(7));
        overrides.of_gateways = Some(|gateway, ask| {
            let (epoch, clients) = if gateway == "gw-1" { (1, 3) } else { (2, 1) };
            let count = |topic: &str| match topic {
                "live://1000" => clients,
                "live:// a/b_%:" => 1,
                _ => 0,
            };
            match ask {
                GatewayAsk::Most { .. } => Some(GatewayAnswer::Most(Vec::new())),
                GatewayAsk::Counts(topics) => Some(GatewayAnswer::Counts(
                    topics.iter().map(|topic| count(topic)).collect(),
                )),
                // Pages with two members.
                GatewayAsk::Members { topic, after, .. } if &**topic == "goim-clients" => {
                    let first = after.map_or(1, |after| after + 1);
                    let member = |serial| {
                        let id = ConnectionId { epoch, serial };
                        Member {
                            id,
                            user: "u".into(),
                            device: "".into(),
                            meta: None,
                        }
                    };
                    let members = (first..=clients).take(2).map(member).collect();
                    Some(GatewayAnswer::Members {
                        members,
                        more: first + 1 < clients,
                    })
                }
                _ => None,
            }
        });
    });
    api
}

#[tokio::test]
async fn rooms_and_clients_are_counted_over_all_gateways() {
    let api = with_clients().await;
    let data = |data: &str| format!(r#"{{"code":0,"message":"","data":{data}}}"#);
    for (path, status, kind, body) in [
        (
            "room?type=live&rooms=1001&rooms=1000",
            200,
            JSON,
            data(r#"{"1000":4,"1001":0}"#),
        ),
        (
            "room?type=live&rooms=+a%2Fb_%25%3A&rooms=",
            200,
            JSON,
            data(r#"{"":0," a/b_%:":2}"#),
        ),
        (
            "room?type=live&rooms=1000,1001&rooms=%3C%0A",
            200,
            JSON,
            data(r#"{"1000,1001":0,"\u003c\n":0}"#),
        ),
        ("room?type=live", 400, PLAIN, missing(&["Rooms"])),
        ("room", 400, PLAIN, missing(&["Type", "Rooms"])),
        (
            "top?type=live&limit=9",
            200,
            JSON,
            data(r#"[{"room_id":"1000","count":4},{"room_id":" a/b_%:","count":2}]"#),
        ),
        ("top?type=nothing&limit=9999999", 200, JSON, data("[]")),
        ("top?type=live&limit=-1", 500, None, String::new()),
        ("top?type=live&limit=0", 400, PLAIN, missing(&["Limit"])),
        ("top", 400, PLAIN, missing(&["Type", "Limit"])),
        (
            "top?type=live&limit=many",
            400,
            PLAIN,
            no_integer(r#"\"many\""#, "invalid syntax"),
        ),
        ("total", 200, JSON, data(r#"{"ip_count":2,"conn_count":4}"#)),
        (
            "total?consistancy=x&tpye=y",
            200,
            JSON,
            data(r#"{"ip_count":2,"conn_count":4}"#),
        ),
    ] {
        api.expect(
            Method::GET,
            &format!("/goim/online/{path}"),
            status,
            kind,
            &body,
        )
        .await;
    }
    let long = "x".repeat(200);
    api.expect(
        Method::GET,
        &format!("/goim/online/top?type={long}&limit=1"),
        200,
        JSON,
        &data("[]"),
    )
    .await;
    let none = data(&format!(r#"{{"{long}":0}}"#));
    api.expect(
        Method::GET,
        &format!("/goim/online/room?type=live&rooms={long}"),
        200,
        JSON,
        &none,
    )
    .await;
}

#[tokio::test]
async fn clients_and_services_learn_the_gateways() {
    let api = Api::start().await;
    let nobody = r#"{"code":0,"message":"","data":null}"#;
    api.expect(Method::GET, "/goim/nodes/instances", 200, JSON, nobody)
        .await;
    // Custom gateways do not speak goim's protocol, and others may announce no address.
    api.session("custom").await;
    api.gateway("silent", None);
    api.expect(Method::GET, "/goim/nodes/instances", 200, JSON, nobody)
        .await;

    let api = with_clients().await;
    assert_eq!(
        api.post("/v1/gateways/gw-2/drain", json!({})).await.status,
        200
    );
    let backoff = r#""backoff":{"max_delay":300,"base_delay":3,"factor":1.8,"jitter":0.3}"#;
    let weighted = format!(
        r#"{{"code":0,"message":"","data":{{"domain":"10.0.0.1","ws_port":8001,"heartbeat":240,"heartbeat_max":2,"nodes":["10.0.0.1"],{backoff}}}}}"#
    );
    for path in ["/goim/nodes/weighted", "/goim/nodes/weighted?platform=web"] {
        api.expect(Method::GET, path, 200, JSON, &weighted).await;
    }
    let instances = api.get("/goim/nodes/instances").await.json()["data"].clone();
    let instance = |n: usize, offline: &str, conn_count: &str, ip_count: &str| {
        let addrs = format!("10.0.0.{n}");
        json!({
            "region": "", "zone": "", "env": "", "appid": "goim.comet", "hostname": format!("gw-{n}"),
            "addrs": [format!("ws://{addrs}:8001")], "version": "",
            "latest_timestamp": instances[n - 1]["latest_timestamp"],
            "metadata": {"weight": "10", "offline": offline, "addrs": addrs, "conn_count": conn_count, "ip_count": ip_count},
        })
    };
    assert_eq!(
        instances,
        json!([
            instance(1, "false", "3", "2"),
            instance(2, "true", "1", "1")
        ])
    );
    assert!(instances[0]["latest_timestamp"].as_u64().unwrap() > 1_700_000_000_000_000_000);
}

#[tokio::test]
async fn a_gateway_asks_a_node_for_what_it_does_not_hold() {
    let api = Api::start().await;
    api.backend
        .configure(|overrides| overrides.passed_on = Some(""));
    let path = "/goim/online/top?type=live&limit=3";
    assert_eq!(api.get(path).await.body, path.as_bytes());
    api.backend
        .configure(|overrides| overrides.lookup_failure = Some(FreshnessError::NoQuorum));
    for path in [
        "/goim/online/total",
        "/goim/nodes/weighted?platform=web",
        "/goim/nodes/instances",
    ] {
        assert_eq!(api.get(path).await.body, path.as_bytes());
    }
}

#[tokio::test]
async fn errors_that_goim_does_not_have_are_in_its_envelope() {
    let access = AccessPolicy {
        keys: KeyPolicy::Required,
        ..AccessPolicy::default()
    };
    let limits = ApiLimits {
        access,
        push_bytes_max: 4096,
        ..ApiLimits::default()
    };
    let api = Api::with(limits, ServeLimits::default()).await;
    let key = |name: &str, users: &[&str]| ApiKey {
        users: users.iter().map(|user| (*user).into()).collect(),
        ..ApiKey::unlimited(name, KeyHash::of(name), Role::Push, 0)
    };
    for key in [key("all", &[]), key("some", &["7", "goim-key:a-*"])] {
        api.backend
            .ask(DirectoryRequest::PutKey(key))
            .await
            .unwrap();
    }
    let large = vec![b'x'; 3073];
    for (key, path, body, status, code) in [
        ("", "push/all?operation=1", &b""[..], 401, -400),
        ("all", "online/total", b"", 403, -400),
        ("all", "push/all?operation=1", &large, 413, -400),
        ("all", "push/all?operation=1", &large[1..], 200, 0),
        ("some", "push/mids?mids=7", b"", 200, 0),
        ("some", "push/mids?mids=7&mids=8", b"", 403, -400),
        ("some", "push/keys?keys=a-1&keys=a-2", b"", 200, 0),
        ("some", "push/keys?keys=b", b"", 403, -400),
        (
            "some",
            "push/room?operation=1&type=live&room=1",
            b"",
            403,
            -400,
        ),
        ("some", "push/all?operation=1", b"", 403, -400),
    ] {
        let method = if path.starts_with("push") {
            Method::POST
        } else {
            Method::GET
        };
        let headers = [("authorization", format!("Bearer {key}"))];
        let headers = headers
            .each_ref()
            .map(|(name, value)| (*name, value.as_str()));
        let got = api
            .call(method, &format!("/goim/{path}"), &headers, body.to_vec())
            .await;
        let answer = got.json();
        assert_eq!(
            (got.status, &answer["code"], got.header("content-type")),
            (status, &json!(code), JSON),
            "{path}"
        );
        assert!(
            status == 200 || answer["message"] == answer["error"]["message"],
            "{answer}"
        );
    }
    api.backend
        .configure(|overrides| overrides.shut_out = Some("this node was removed".into()));
    let got = api
        .call(
            Method::POST,
            "/goim/push/all?operation=1",
            &[("x-api-key", "all")],
            "",
        )
        .await;
    assert_eq!((got.status, &got.json()["code"]), (503, &json!(-500)));
    assert!(got.json()["message"].as_str().unwrap().contains("removed"));
}
