//! Tests of event streams that need special settings. `tests/cluster/sse` has the others.

use switchboard_api::pattern::Pattern;
use switchboard_wire::peer::Ack;

use super::deliver::delivery;
use super::*;

/// Opens a stream, and reads up to the first event with this text.
async fn open(bench: &Bench, query: &str, headers: &str, text: &str) -> (RawClient, String) {
    let (mut client, head) = RawClient::ask(bench.address, &format!("/sse?{query}"), headers).await;
    assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
    let first = next(&mut client, text).await;
    (client, first)
}

/// Skips events up to the next one with this text.
async fn next(client: &mut RawClient, text: &str) -> String {
    loop {
        let event = client
            .event()
            .await
            .unwrap_or_else(|| panic!("the stream ends without {text}"));
        if event.contains(text) {
            return event;
        }
    }
}

fn field<'a>(event: &'a str, name: &str) -> &'a str {
    event
        .lines()
        .find_map(|line| line.strip_prefix(name))
        .unwrap_or_else(|| panic!("no {name} in {event}"))
}

#[tokio::test]
async fn silence_ends_only_a_client_that_can_post() {
    let bench = Bench::start(|settings| {
        settings.clients.heartbeat = Duration::from_millis(50);
        settings.clients.pong_timeout = Duration::from_millis(200);
    })
    .await;
    let (mut listener, _) = open(&bench, "user=alice", "", "welcome").await;
    let (mut poster, _) = open(&bench, "user=bob&post=true", "", "opened").await;
    next(
        &mut poster,
        r#"{"type":"closed","code":4108,"reason":"no_pong"}"#,
    )
    .await;
    for _ in 0..10 {
        assert_eq!(
            listener.event().await.unwrap(),
            "data: {\"type\":\"ping\"}\n\n"
        );
    }
    bench.held(1).await;
}

#[tokio::test]
async fn a_stream_that_only_receives_is_renewed_without_a_loss() {
    let bench = Bench::with_itself(|settings| {
        settings.clients.heartbeat = Duration::from_millis(100);
        settings.clients.one_way_lifetime = Duration::from_secs(2);
    })
    .await;
    let (mut client, welcome) = open(&bench, "user=alice", "", "welcome").await;
    let statuses = bench
        .deliver(delivery(&bench, "m-1", "1", Ack::Client, 1))
        .await;
    assert_eq!(
        statuses,
        [TargetStatus::Written],
        "nobody waits for an acknowledgement"
    );
    let goodbye = next(&mut client, r#""code":4200"#).await;
    assert!(
        field(&goodbye, "retry: ").parse::<u64>().unwrap() <= 150,
        "{goodbye}"
    );
    assert_eq!(client.event().await, None);
    let header = format!("Last-Event-ID: {}\r\n", field(&welcome, "id: "));
    let (mut client, welcome) = open(&bench, "user=alice", &header, "welcome").await;
    assert!(welcome.contains(r#""resumed":true"#), "{welcome}");
    assert!(field(&next(&mut client, "m-1").await, "id: ").ends_with(".1"));
}

#[tokio::test]
async fn a_temporary_refusal_is_a_stream_that_keeps_the_id() {
    let bench = Bench::start(|settings| settings.clients.per_address_max = 0).await;
    let (_, goodbye) = open(&bench, "user=alice", "Last-Event-ID: dG9r.7\r\n", "goodbye").await;
    assert!(
        goodbye.contains(r#""code":4100"#) && goodbye.contains("this address has reached"),
        "{goodbye}"
    );
    assert_eq!(field(&goodbye, "id: "), "dG9r.7");
    assert!(
        (1000..=3000).contains(&field(&goodbye, "retry: ").parse::<u64>().unwrap()),
        "{goodbye}"
    );
    for (query, status) in [("user=", 400), ("user=a&token=t", 401)] {
        let (_, head) = RawClient::ask(bench.address, &format!("/sse?{query}"), "").await;
        assert!(
            head.starts_with(&format!("HTTP/1.1 {status} ")),
            "{query}: {head}"
        );
    }
}

#[tokio::test]
async fn a_proxy_that_fails_over_gets_503_and_no_other_temporary_status() {
    let draining = Bench::start(|_| {}).await;
    draining.driver.admission.close_all(CloseCode::Drain);
    let limited = Bench::start(|settings| settings.clients.per_address_max = 0).await;
    for (bench, value, status) in [
        (&draining, "true", 503),
        (&draining, "false", 200),
        (&limited, "true", 200),
    ] {
        let header = format!("Switchboard-Failover: {value}\r\n");
        let (_, head) = RawClient::ask(bench.address, "/sse?user=alice", &header).await;
        assert!(
            head.starts_with(&format!("HTTP/1.1 {status} ")),
            "{value}: {head}"
        );
    }
}

#[tokio::test]
async fn only_pages_of_allowed_origins_get_a_stream() {
    let origins = vec![Pattern::new("https://a.example")];
    let bench = Bench::start(|settings| settings.origins = Some(origins)).await;
    for (headers, status) in [
        (
            "Origin: https://a.example\r\nSec-Fetch-Site: cross-site\r\n",
            200,
        ),
        ("Sec-Fetch-Site: same-origin\r\n", 200),
        ("Origin: https://b.example\r\n", 403),
        ("Sec-Fetch-Site: cross-site\r\n", 403),
    ] {
        let (_, head) = RawClient::ask(bench.address, "/sse?user=alice", headers).await;
        assert!(
            head.starts_with(&format!("HTTP/1.1 {status} ")),
            "{headers}: {head}"
        );
        let is_readable = head.contains("access-control-allow-origin: https://a.example\r\n");
        assert_eq!(
            is_readable,
            headers.contains("a.example"),
            "{headers}: {head}"
        );
    }
}

#[tokio::test]
async fn a_configured_websocket_path_stays_one() {
    let bench = Bench::start(|settings| settings.client_paths = vec![String::from("/sse")]).await;
    RawClient::open(bench.address, "/sse?user=alice")
        .await
        .expect("welcome")
        .await;
    let mut client =
        RawClient::send_plain(bench.address, "GET /sse?user=bob HTTP/1.0\r\n\r\n").await;
    next(&mut client, "welcome").await;
}
