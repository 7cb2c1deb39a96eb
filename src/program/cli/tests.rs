//! Tests of verbs against a server with prepared answers.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{Response, StatusCode};
use clap::Parser;
use switchboard_push::storage::backup::BackupEncoder;
use switchboard_runtime::net::Listener;
use switchboard_runtime::net::http::{ServeLimits, serve};
use switchboard_wire::http::Gateways;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::http::ApiClient;
use super::profiles::Profile;
use super::{ApiOptions, ClientVerb, CommandError, Exit};
use switchboard_test_support::patience;

#[derive(Debug, Parser)]
struct Line {
    #[command(subcommand)]
    verb: ClientVerb,
}

/// Server that answers each request with the next prepared answer, and repeats the last one.
struct Server {
    url: String,
    seen: Arc<Mutex<Vec<String>>>,
    headers: Arc<Mutex<Vec<String>>>,
    stop: CancellationToken,
    _served: JoinHandle<()>,
}

impl Server {
    async fn answering(answers: &[(u16, &'static str)]) -> Self {
        let seen: Arc<Mutex<Vec<String>>> = Arc::default();
        let answers = Arc::new(Mutex::new(answers.to_vec()));
        let noted = Arc::clone(&seen);
        let headers: Arc<Mutex<Vec<String>>> = Arc::default();
        let noted_headers = Arc::clone(&headers);
        let router = Router::new().fallback(move |request: Request| {
            noted
                .lock()
                .unwrap()
                .push(format!("{} {}", request.method(), request.uri()));
            let headers = request
                .headers()
                .iter()
                .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()));
            noted_headers.lock().unwrap().extend(headers);
            let mut answers = answers.lock().unwrap();
            let (status, body) = if answers.len() > 1 {
                answers.remove(0)
            } else {
                answers[0]
            };
            async move {
                Response::builder()
                    .status(StatusCode::from_u16(status).unwrap())
                    .body(Body::from(body))
                    .unwrap()
            }
        });
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.address());
        let stop = CancellationToken::new();
        let served = tokio::spawn(serve(
            listener,
            router,
            ServeLimits::default(),
            stop.clone(),
        ));
        Self {
            url,
            seen,
            headers,
            stop,
            _served: served,
        }
    }

    /// Takes the headers of all requests, and returns those that contain this text.
    fn headers_with(&self, text: &str) -> Vec<String> {
        let mut headers = std::mem::take(&mut *self.headers.lock().unwrap());
        headers.retain(|header| header.contains(text));
        headers
    }

    fn keys(&self) -> Vec<String> {
        self.headers_with("swk_")
    }

    fn seen(&self) -> Vec<String> {
        std::mem::take(&mut self.seen.lock().unwrap())
    }
}

async fn run(api: &str, words: &[&str]) -> Exit {
    let line = ["switchboard"]
        .iter()
        .chain(words)
        .copied()
        .chain(["--api", api]);
    let run = Line::try_parse_from(line).unwrap().verb.run();
    timeout(patience(), run).await.expect("a verb ends")
}

/// Address of a port without a listener.
async fn nowhere() -> String {
    let listener = Listener::bind("127.0.0.1:0").await.unwrap();
    format!("http://{}", listener.address())
}

const OFFLINE: &str =
    r#"{"user":"a","online":false,"connections":[],"last_seen":null,"revision":5}"#;
const HISTORY: &str = r#"{"events":[{"revision":9,"n":2,"type":"connection.closed","user":"a","connection":"c-1-2",
    "gateway":"g","epoch":1,"granted":5,"reason":"died","at":"2026-01-01T00:00:00.000Z"},
    {"revision":9,"n":3,"type":"user.offline","user":"a","at":"2026-01-01T00:00:00.000Z"}],"oldest_revision":7}"#;
const REFUSED: &str = r#"{"error":{"code":"unavailable","message":"no quorum","temporary":true}}"#;
const NOBODY: &str = r#"{"error":{"code":"offline","message":"not connected","temporary":false},"as_of_revision":5}"#;
const INVALID: &str = r#"{"error":{"code":"bad_request","message":"user: no","temporary":false}}"#;
const PUSHED: &str = r#"{"id":"m-1","outcome":"partial","delivered":1,"failed":1,"revision":9,"results":[
    {"connection":"c-1-1","gateway":"g","epoch":1,"status":"written"},
    {"connection":"c-1-2","gateway":"g","epoch":1,"status":"gone"}]}"#;
const MISSED: &str =
    r#"{"id":"m-1","outcome":"failed","delivered":0,"failed":0,"revision":9,"results":[]}"#;
const LEADERLESS: &str = r#"{"cluster":"c","node":1,"leader":null,"term":3,"members":[],"applied":1,"committed":1,
    "cluster_id":null,"quorum":2,"changing":false,"loading":[]}"#;

const KICKED: &str = r#"{"disconnected":2,"pending":["c-1-2"],"revision":9}"#;
const NOT_KICKED: &str = r#"{"disconnected":0,"pending":[],"revision":9}"#;
const MISSING: &str =
    r#"{"error":{"code":"not_found","message":"a is not banned","temporary":false}}"#;
const BANNED: &str = r#"{"user":"a","until":"2030-01-31T12:00:00.000Z","reason":null,"revision":9,"disconnected":0,"pending":[]}"#;
const BANS: &str = r#"{"bans":[{"user":"a","until":null,"reason":"spam","revision":9}],"next_cursor":"1.YQ","revision":9}"#;
const TOPICS: &str =
    r#"{"topics":[{"topic":"room:7","connections":3,"gateways":2}],"at_least":true,"revision":9}"#;
const WEBHOOKS: &str = r#"{"webhooks":[{"id":"w-9","url":"http://a/","types":[],"user":null,"prefix":null,"signed":true,
    "delivered":5,"dead":2,"mark":"9.2","behind":[],"failing":{"since":"2026-01-01T00:00:00.000Z","error":"no"}}],"revision":9}"#;
const WEBHOOK: &str = r#"{"id":"w-9","url":"http://a/","secret":"whsec_MfKQ","revision":9}"#;
const DEAD: &str = r#"{"letters":[{"event":{"revision":9,"n":2,"type":"user.online","user":"a"},
    "at":"2026-01-01T00:00:00.000Z","attempts":70,"error":"no"}],"dead":2,"revision":9}"#;

const KEYS: &str = r#"{"keys":[{"name":"ci","roles":["push"],"users":["a:*"],"topics":[],"rate_per_second":5,"expires":null,
    "created":"2026-01-01T00:00:00.000Z"}],"revision":9}"#;
const KEY: &str = r#"{"key":"swk_x","name":"ci","roles":["push"],"users":[],"topics":[],"rate_per_second":0,
    "expires":"2030-01-31T12:00:00.000Z","created":"2026-01-01T00:00:00.000Z","revision":9}"#;
const AUDIT: &str = r#"{"entries":[{"at":"2026-01-01T00:00:00.000Z","key":null,"from":"127.0.0.1","process":"node 1",
    "action":"user.ban","target":"a","status":200,"request_id":"r"}],"next_cursor":"9.0","revision":9}"#;
const NO_KEY: &str =
    r#"{"error":{"code":"unauthorized","message":"this request needs a key","temporary":false}}"#;
const NO_ROLE: &str = r#"{"error":{"code":"forbidden","message":"needs the role `admin`","temporary":false},"role":"admin"}"#;

#[tokio::test]
#[expect(clippy::too_many_lines, reason = "a list of cases")]
async fn exit_codes_tell_what_became_of_it() {
    let push = ["push", "user", "a", "--data", "1"];
    for (words, status, body, exit) in [
        (&["whereis", "a"][..], 200, OFFLINE, Exit::NotFound),
        (&["whereis", "a"], 503, REFUSED, Exit::NoQuorum),
        (&["whereis", "a"], 400, INVALID, Exit::Usage),
        (&["whereis", "a"], 200, "<html>", Exit::Failed),
        (&["gateways", "list"], 502, "bad gateway", Exit::Failed),
        (&["history", "a"], 200, HISTORY, Exit::Done),
        (&["history", "a", "-o", "json"], 200, HISTORY, Exit::Done),
        (
            &["history", "a"],
            200,
            r#"{"events":[],"oldest_revision":7}"#,
            Exit::NotFound,
        ),
        (
            &["history", "a"],
            200,
            r#"{"events":[{"revision":"x"}],"oldest_revision":7}"#,
            Exit::Failed,
        ),
        (&["history", "a"], 503, REFUSED, Exit::NoQuorum),
        (&["history", ""], 400, INVALID, Exit::Usage),
        (&["status"], 200, LEADERLESS, Exit::NoQuorum),
        (&push, 200, PUSHED, Exit::Done),
        (&push, 200, MISSED, Exit::Failed),
        (&push, 404, NOBODY, Exit::NotFound),
        (
            &["push", "user", "a", "--data", "hello"],
            200,
            PUSHED,
            Exit::Usage,
        ),
        (&["kick", "a", "--device", "web"], 200, KICKED, Exit::Done),
        (&["kick", "a"], 200, NOT_KICKED, Exit::NotFound),
        (&["kick", "a", "--code", "7"], 400, INVALID, Exit::Usage),
        (&["kick", "--connection", "c-1-2"], 204, "", Exit::Done),
        (
            &["kick", "--connection", "c-1-2"],
            404,
            MISSING,
            Exit::NotFound,
        ),
        (
            &["kick", "--connection", "c-1-2"],
            503,
            REFUSED,
            Exit::NoQuorum,
        ),
        (&["bans", "list"], 200, BANS, Exit::Done),
        (&["bans", "add", "a"], 200, BANNED, Exit::Done),
        (
            &["bans", "add", "a", "--until", "2001-01-01T00:00:00Z"],
            400,
            INVALID,
            Exit::Usage,
        ),
        (
            &["bans", "add", "a", "--until", "2030-01-31"],
            200,
            BANNED,
            Exit::Done,
        ),
        (
            &["bans", "add", "a", "--for", "1h"],
            200,
            BANNED,
            Exit::Done,
        ),
        (&["bans", "remove", "a"], 204, "", Exit::Done),
        (
            &["bans", "remove", "a", "-o", "json"],
            404,
            MISSING,
            Exit::NotFound,
        ),
        (&["topics"], 200, TOPICS, Exit::Done),
        (&["topics", "-o", "json"], 503, REFUSED, Exit::NoQuorum),
        (&["webhooks", "list"], 200, WEBHOOKS, Exit::Done),
        (&["webhooks", "add", "http://a/"], 201, WEBHOOK, Exit::Done),
        (
            &["webhooks", "add", "http://a/", "--types", "x"],
            400,
            INVALID,
            Exit::Usage,
        ),
        (
            &[
                "webhooks",
                "add",
                "http://a/",
                "--secret-file",
                "/no/such/file",
            ],
            201,
            WEBHOOK,
            Exit::Usage,
        ),
        (&["webhooks", "remove", "w-9"], 204, "", Exit::Done),
        (&["webhooks", "remove", "w-9"], 404, MISSING, Exit::NotFound),
        (&["webhooks", "dead", "w-9"], 200, DEAD, Exit::Done),
        (
            &["webhooks", "dead", "w-9", "-o", "json"],
            404,
            MISSING,
            Exit::NotFound,
        ),
        (&["keys", "list"], 200, KEYS, Exit::Done),
        (&["keys", "list"], 403, NO_ROLE, Exit::Failed),
        (
            &[
                "keys",
                "create",
                "ci",
                "--role",
                "push,read",
                "--for",
                "90d",
            ],
            201,
            KEY,
            Exit::Done,
        ),
        (
            &["keys", "create", "ci", "--role", "root"],
            400,
            INVALID,
            Exit::Usage,
        ),
        (&["keys", "revoke", "ci"], 204, "", Exit::Done),
        (&["keys", "revoke", "ci"], 404, MISSING, Exit::NotFound),
        (&["audit"], 200, AUDIT, Exit::Done),
        (&["audit", "-o", "json"], 503, REFUSED, Exit::NoQuorum),
        (&["status"], 401, NO_KEY, Exit::Failed),
        (&["status"], 403, NO_ROLE, Exit::Failed),
        (&["watch", "--from", "1"], 410, INVALID, Exit::Usage),
        (&["watch"], 503, REFUSED, Exit::NoQuorum),
    ] {
        let server = Server::answering(&[(status, body)]).await;
        assert_eq!(
            run(&server.url, words).await,
            exit,
            "{words:?} with {status}"
        );
        server.stop.cancel();
    }
}

#[tokio::test]
async fn the_exit_code_of_a_call_says_whether_it_may_have_run() {
    let unknown =
        r#"{"error":{"code":"timeout","message":"m","temporary":true,"applied":"unknown"}}"#;
    for (status, body, exit) in [
        (404, NOBODY, Exit::NotFound),
        (404, MISSING, Exit::Failed),
        (503, REFUSED, Exit::NoQuorum),
        (504, unknown, Exit::Timeout),
        (502, "bad gateway", Exit::Timeout),
    ] {
        let server = Server::answering(&[(status, body)]).await;
        let apis = format!("{0},{0}", server.url);
        assert_eq!(
            run(&apis, &["call", "user", "a/b", "--event", "e"]).await,
            exit,
            "{body}"
        );
        assert_eq!(server.seen(), ["POST /v1/users/a%2Fb/call"]);
        server.stop.cancel();
    }
}

#[tokio::test]
async fn the_next_api_is_asked_when_one_can_not_be_reached() {
    let server = Server::answering(&[(200, OFFLINE)]).await;
    let apis = format!("{},{}/", nowhere().await, server.url);
    assert_eq!(
        run(&apis, &["whereis", "a/b ü", "-o", "json"]).await,
        Exit::NotFound
    );
    assert_eq!(server.seen()[0], "GET /v1/users/a%2Fb%20%C3%BC");
    assert_eq!(
        run(&apis, &["push", "connection", "c-1-2", "--data", "{}"]).await,
        Exit::Failed
    );
    assert_eq!(server.seen(), ["POST /v1/connections/c-1-2/push"]);
    assert_eq!(
        run(&apis, &["connections", "list", "--user", "a&b"]).await,
        Exit::Done
    );
    assert_eq!(server.seen(), ["GET /v1/connections?user=a%26b&limit=100"]);
    for (words, request) in [
        (
            &["topics", "--prefix", "a b", "--limit", "7"][..],
            "GET /v1/topics?prefix=a%20b&limit=7",
        ),
        (
            &["bans", "list", "--cursor", "1.YQ"],
            "GET /v1/bans?limit=100&cursor=1.YQ",
        ),
        (&["bans", "add", "a/b"], "PUT /v1/bans/a%2Fb"),
        (&["bans", "remove", "a/b"], "DELETE /v1/bans/a%2Fb"),
        (&["webhooks", "list"], "GET /v1/webhooks"),
        (&["webhooks", "add", "http://a/"], "POST /v1/webhooks"),
        (&["webhooks", "remove", "w/9"], "DELETE /v1/webhooks/w%2F9"),
        (&["webhooks", "dead", "w-9"], "GET /v1/webhooks/w-9/dead"),
        (
            &["keys", "create", "a/b", "--role", "push"],
            "POST /v1/keys",
        ),
        (
            &["audit", "--by", "a b", "--user", "c&d", "--limit", "7"],
            "GET /v1/audit?limit=7&key=a%20b&user=c%26d",
        ),
        (&["kick", "a/b"], "POST /v1/users/a%2Fb/disconnect"),
        (
            &["kick", "--connection", "c-1-2", "--reason", "go away"],
            "DELETE /v1/connections/c-1-2?code=4003&reason=go%20away",
        ),
    ] {
        run(&apis, words).await;
        assert_eq!(server.seen(), [request]);
    }
    run(&apis, &["keys", "revoke", "a/b"]).await;
    assert_eq!(server.seen().last().unwrap(), "DELETE /v1/keys/a%2Fb");
    assert_eq!(run(&nowhere().await, &["status"]).await, Exit::NoQuorum);
    assert_eq!(run(&nowhere().await, &["topics"]).await, Exit::Failed);
    assert_eq!(run("ftp://127.0.0.1:1", &["status"]).await, Exit::Usage);
}

#[tokio::test]
async fn only_a_read_goes_on_after_a_lost_answer() {
    let server = Server::answering(&[(200, TOPICS)]).await;
    // The system accepts connections for this listener, and nobody answers them.
    let frozen = Listener::bind("127.0.0.1:0").await.unwrap();
    let apis = format!("http://{},{}", frozen.address(), server.url);

    let change = ["bans", "add", "a", "--timeout", "1s"];
    assert_eq!(run(&apis, &change).await, Exit::Timeout);
    assert_eq!(server.seen(), [""; 0]);

    assert_eq!(run(&apis, &["topics", "--timeout", "4s"]).await, Exit::Done);
    assert_eq!(server.seen().len(), 1);
}

#[tokio::test]
async fn a_url_that_is_no_api_is_refused_before_any_request() {
    let server = Server::answering(&[(200, TOPICS)]).await;
    let for_clients = server.url.replace("http://", "ws://me:hush@");

    let refused = ApiClient::new(&ApiOptions::of(&for_clients)).unwrap_err();
    assert!(
        refused.message.contains("this URL is for clients") && !refused.message.contains("hush"),
        "{refused}"
    );

    let apis = format!("{},{for_clients}", server.url);
    assert_eq!(run(&apis, &["topics"]).await, Exit::Usage);
    assert_eq!(server.seen(), [""; 0]);
}

#[tokio::test]
async fn a_missing_diagnosis_changes_no_exit_code_and_causes_no_further_reads() {
    let server = Server::answering(&[(200, OFFLINE), (404, MISSING)]).await;

    assert_eq!(run(&server.url, &["whereis", "a"]).await, Exit::NotFound);
    assert_eq!(
        server.seen(),
        ["GET /v1/users/a", "GET /v1/users/a/diagnosis"]
    );
}

#[tokio::test]
async fn files_are_read_as_editors_save_them() {
    let server = Server::answering(&[(503, REFUSED)]).await;
    let data = tempfile::tempdir().unwrap();
    let file = data.path().join("message.json");
    let text = "{\"greeting\":\"Grüße\"}\r\n";
    let utf16: Vec<u8> = "\u{feff}"
        .encode_utf16()
        .chain(text.encode_utf16())
        .flat_map(u16::to_le_bytes)
        .collect();
    for bytes in [
        text.as_bytes(),
        format!("\u{feff}{text}").as_bytes(),
        &utf16,
    ] {
        std::fs::write(&file, bytes).unwrap();
        let path = file.to_str().unwrap();
        run(&server.url, &["push", "user", "a", "--file", path]).await;
        assert_eq!(server.seen(), ["POST /v1/users/a/push"]);
        run(
            &server.url,
            &["webhooks", "add", "http://a/", "--secret-file", path],
        )
        .await;
        assert_eq!(server.seen(), ["POST /v1/webhooks"]);
    }
}

#[tokio::test]
async fn every_reason_for_no_answer_reads_differently_and_names_the_address() {
    let told = async |api: &str| {
        let options = ApiOptions::of(api);
        let verb = async {
            let answer = ApiClient::new(&options)?.get("/v1/gateways").await?;
            answer.parse::<Gateways>("gateways list")
        };
        timeout(patience(), verb)
            .await
            .expect("a verb ends")
            .unwrap_err()
            .message
    };
    let stranger = Server::answering(&[(200, "<html>")]).await;
    let refusing = Server::answering(&[(404, "no such page")]).await;
    for (api, words) in [
        (
            nowhere().await.replace("http://", "http://user:hush@"),
            "start the process there",
        ),
        // No valid name has an empty part, so the resolver fails without a query.
        (String::from("http://no..host:1"), "no host has this name"),
        (stranger.url.clone(), "can't be read"),
        (
            refusing.url.clone(),
            "answered 404 Not Found: this is no API of Switchboard",
        ),
    ] {
        let message = told(&api).await;
        let address = api
            .rsplit_once('@')
            .map_or(api.trim_start_matches("http://"), |(_, address)| address);
        assert!(
            message.contains(words) && message.contains(address) && !message.contains("hush"),
            "{message}"
        );
    }
}

#[tokio::test]
async fn a_name_in_an_error_begins_no_line_of_its_own() {
    let body = r#"{"error":{"code":"conflict","message":"a\nswitchboard: b","temporary":false}}"#;
    let server = Server::answering(&[(409, body)]).await;
    let api = ApiClient::new(&ApiOptions::of(&server.url)).unwrap();
    let answer = api.get("/v1/keys").await.unwrap();

    let refused = CommandError::of_answer("keys list", &answer).message;
    assert_eq!(refused, r"keys list: a\nswitchboard: b");
}

#[tokio::test]
async fn a_missing_key_or_role_is_explained_with_the_option_that_helps() {
    for (status, body, words) in [
        (401, NO_KEY, "needs a key"),
        (403, NO_ROLE, "the role `admin`"),
    ] {
        let server = Server::answering(&[(status, body)]).await;
        let answer = ApiClient::new(&ApiOptions::of(&server.url))
            .unwrap()
            .get("/v1/keys")
            .await
            .unwrap();
        let refused = CommandError::of_answer("keys list", &answer).message;
        assert!(
            refused.contains(words) && refused.contains("--key-file"),
            "{refused}"
        );
    }
}

#[tokio::test]
async fn a_key_is_sent_beside_the_credentials_for_a_proxy() {
    let server = Server::answering(&[(200, OFFLINE)]).await;
    let proxied = server.url.replace("http://", "http://me:pass@");
    for (api, header) in [
        (&server.url, "authorization: Bearer swk_x"),
        (&proxied, "x-api-key: swk_x"),
    ] {
        let Line { verb } =
            Line::try_parse_from(["x", "history", "a", "--api", api, "--key", "swk_x"]).unwrap();
        timeout(patience(), verb.run()).await.expect("a verb ends");
        assert_eq!(server.keys(), [header]);
    }
}

#[tokio::test]
async fn a_watch_goes_on_after_its_last_mark() {
    let first = "{\"revision\":7,\"n\":1,\"type\":\"user.online\",\"user\":\"a\"}\n";
    let second = "\n{\"revision\":9,\"type\":\"progress\"}\n";
    let gone = r#"{"error":{"code":"compacted","message":"too old","temporary":false},"oldest_revision":42}"#;
    let server = Server::answering(&[
        (200, first),
        (403, NO_ROLE),
        (503, REFUSED),
        (200, second),
        (410, gone),
    ])
    .await;
    assert_eq!(
        run(&server.url, &["watch", "--types", "user.online"]).await,
        Exit::Failed
    );
    let expected = [
        "GET /v1/watch?types=user.online",
        // The revision of a watch from now on, which this key may not read.
        "GET /v1/stats",
        "GET /v1/watch?from_revision=7.1&types=user.online",
        "GET /v1/watch?from_revision=7.1&types=user.online",
        "GET /v1/watch?from_revision=9&types=user.online",
    ];
    assert_eq!(server.seen(), expected);
}

#[test]
fn apis_and_messages_are_checked_before_anything_is_sent() {
    let parse = |words: &[&str]| Line::try_parse_from(["switchboard"].iter().chain(words));
    let Ok(Line {
        verb: ClientVerb::Status(args),
    }) = parse(&["status"])
    else {
        panic!("status needs nothing")
    };
    let apis = |options: &ApiOptions| options.with(&Profile::default()).unwrap().apis;
    assert_eq!(
        apis(&args.api),
        ["http://127.0.0.1:8101", "http://127.0.0.1:7101"]
    );
    let Ok(Line {
        verb: ClientVerb::Status(args),
    }) = parse(&["status", "--api", "a:1", "--api", "b:2"])
    else {
        panic!("--api is repeatable")
    };
    assert_eq!(apis(&args.api), ["a:1", "b:2"]);
    assert!(parse(&["push", "user", "a"]).is_err());
    assert!(parse(&["push", "user", "a", "--data", "1", "--file", "f"]).is_err());
    assert!(parse(&["push", "user", "a", "--data", "1", "--ack", "maybe"]).is_err());
    assert!(parse(&["whereis"]).is_err());
    assert!(parse(&["bans", "add", "a", "--until", "2030-01-31", "--for", "1h"]).is_err());
    for (flag, example) in [
        ("--until", "2030-01-31T12:00:00Z"),
        ("--for", "such as 90s"),
    ] {
        let refused = parse(&["bans", "add", "a", flag, "soon"])
            .err()
            .unwrap()
            .to_string();
        assert!(refused.contains(example), "{refused}");
    }
    assert!(parse(&["kick"]).is_err());
    assert!(parse(&["kick", "a", "--connection", "c-1-2"]).is_err());
    assert!(parse(&["kick", "--device", "web"]).is_err());
}

#[tokio::test]
async fn a_restore_names_one_type_of_content() {
    let backup = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&backup, BackupEncoder::default().end()).unwrap();
    let server = Server::answering(&[(400, INVALID)]).await;

    run(
        &server.url,
        &["messages", "restore", backup.path().to_str().unwrap()],
    )
    .await;
    assert_eq!(
        server.headers_with("content-type"),
        ["content-type: application/octet-stream"]
    );
}
