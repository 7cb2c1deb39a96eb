//! Tests of the authorization service.

use serde_json::{Value, json};

use super::upstream::{Post, Service};
use super::*;

async fn with_service(change: impl FnOnce(&mut Settings)) -> (Bench, Service) {
    let service = Service::start().await;
    let bench = Bench::start(|settings| {
        settings.upstream.connect_url = Some(service.url.clone());
        change(settings);
    })
    .await;
    (bench, service)
}

/// Requests an upgrade, and answers the request to the authorization service.
async fn ask(
    bench: &Bench,
    service: &mut Service,
    (target, headers): (&str, &str),
    (status, answer): (u16, Value),
) -> (RawClient, String, Value) {
    let decide = async {
        let post = service.post().await;
        let body = post.body.clone();
        post.answer(status, &answer);
        body
    };
    let ((client, head), asked) =
        tokio::join!(RawClient::ask(bench.address, target, headers), decide);
    (client, head, asked)
}

#[tokio::test]
async fn the_service_receives_the_credentials_and_answers_with_claims() {
    let listed = Some(vec![switchboard_api::pattern::Pattern::new(
        "https://a.example",
    )]);
    let (bench, mut service) = with_service(|settings| settings.origins = listed).await;
    let headers = "Authorization: Bearer opaque\r\nCookie: session=1\r\nOrigin: https://a.example\r\nUser-Agent: tests\r\n";
    let claims = json!({ "user": "alice", "device": "tv", "topics": ["news"], "subscribe": ["room:*"], "max": 1 });
    let target = "/ws?user=claimed&device=web&topics=room:1";
    let (mut client, _, asked) = ask(&bench, &mut service, (target, headers), (200, claims)).await;
    let expected = json!({
        "type": "authorize", "gateway": "gw-1", "user": "claimed", "device": "web", "topics": ["room:1"], "token": "opaque",
        "remote": "127.0.0.1", "origin": "https://a.example", "user_agent": "tests", "cookie": "session=1",
    });
    assert_eq!(asked, expected);
    let welcome = client.expect("welcome").await;
    assert_eq!(welcome["user"], "alice");
    client
        .say(r#"{"type":"subscribe","id":1,"topics":["other"]}"#)
        .await;
    assert_eq!(client.expect("error").await["code"], "forbidden");
    // Without credentials in the upgrade request the client identifies itself later. The headers of
    // the upgrade still reach the service.
    let (mut late, _) = RawClient::ask(bench.address, "/ws", "Cookie: session=2\r\n").await;
    late.expect("hello").await;
    late.say(r#"{"type":"connect"}"#).await;
    let post = service.post().await;
    assert_eq!(
        (&post.body["cookie"], post.body.get("user")),
        (&json!("session=2"), None)
    );
    post.answer(
        200,
        &json!({ "sub": "bob", "exp": clock::wall_ms() / 1000 + 60 }),
    );
    assert_eq!(late.expect("welcome").await["user"], "bob");
}

#[tokio::test]
async fn a_no_of_the_service_is_one_and_without_an_answer_the_client_comes_back() {
    let (bench, mut service) = with_service(|_| {}).await;
    let told = json!({ "error": { "message": "log in first" } });
    for (status, answer, expected, code, words) in [
        (401, told.clone(), 401, 4001, "log in first"),
        (403, told, 403, 4001, "log in first"),
        (500, json!({}), 503, 4100, "can't be found out now"),
        (
            200,
            json!({ "nobody": true }),
            503,
            4100,
            "can't be found out now",
        ),
    ] {
        let asked = ask(
            &bench,
            &mut service,
            ("/ws?token=secret", ""),
            (status, answer.clone()),
        )
        .await;
        let (mut client, head, _) = asked;
        assert!(head.starts_with(&format!("HTTP/1.1 {expected} ")), "{head}");
        assert_eq!(
            head.to_ascii_lowercase().contains("retry-after"),
            expected == 503,
            "{head}"
        );
        let body = String::from_utf8(client.drain().await.0).unwrap();
        assert!(body.contains(words) && !body.contains("secret"), "{body}");
        let mut client = RawClient::open(bench.address, "/ws").await;
        client.expect("hello").await;
        client.say(r#"{"type":"connect","token":"secret"}"#).await;
        service.post().await.answer(status, &answer);
        let goodbye = client.expect_end(code).await;
        assert!(
            goodbye["message"].as_str().unwrap().contains(words),
            "{goodbye}"
        );
    }
    bench.held(0).await;
}

#[tokio::test]
async fn a_flood_of_clients_is_no_flood_of_questions() {
    let (bench, mut service) = with_service(|settings| {
        settings.upstream.limits.under_way_max = 1;
        settings.upstream.limits.connecting_max = 2;
    })
    .await;
    let mut clients = JoinSet::new();
    let address = bench.address;
    let mut come =
        || clients.spawn(async move { RawClient::ask(address, "/ws?user=a", "").await.1 });
    come();
    let first = service.post().await;
    come();
    come();
    let refused = clients.join_next().await.unwrap().unwrap();
    assert!(
        refused.starts_with("HTTP/1.1 503 ")
            && refused.to_ascii_lowercase().contains("retry-after"),
        "{refused}"
    );
    service.expect_silence().await;
    let let_in = |post: Post| post.answer(200, &json!({ "sub": "a" }));
    let_in(first);
    let_in(service.post().await);
    for _ in 0..2 {
        let head = clients.join_next().await.unwrap().unwrap();
        assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    }
}

#[tokio::test]
async fn a_refresh_asks_again() {
    let (bench, mut service) = with_service(|_| {}).await;
    let answer = (200, json!({ "sub": "alice", "subscribe": ["a"] }));
    let (mut client, ..) = ask(&bench, &mut service, ("/ws?user=alice", ""), answer).await;
    let welcome = client.expect("welcome").await;
    client.say(r#"{"type":"refresh","id":1}"#).await;
    let post = service.post().await;
    let expected = json!({
        "type": "authorize", "gateway": "gw-1", "user": "alice", "topics": [], "remote": "127.0.0.1",
        "connection": welcome["connection"],
    });
    assert_eq!(post.body, expected);
    post.answer(200, &json!({ "sub": "alice", "subscribe": ["b"] }));
    client.expect("ok").await;
    client
        .say(r#"{"type":"subscribe","id":2,"topics":["b"]}"#)
        .await;
    assert_eq!(client.expect("ok").await["re"], 2);
    for (status, answer, code, temporary) in [
        (403, json!({}), "forbidden", false),
        (200, json!({ "sub": "bob" }), "unauthorized", false),
        (500, json!({}), "unauthorized", true),
    ] {
        client.say(r#"{"type":"refresh","id":3,"token":"t"}"#).await;
        service.post().await.answer(status, &answer);
        let error = client.expect("error").await;
        assert_eq!(
            (&error["code"], &error["temporary"]),
            (&json!(code), &json!(temporary)),
            "{error}"
        );
    }
    bench.held(1).await;
}
