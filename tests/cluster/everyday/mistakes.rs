//! Usual mistakes at a running cluster: the wrong port, a pattern as a topic, capital letters.

use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Error;

use crate::harness::{Cluster, Events, Socket, eventually, verb};

const NO_PATTERN: &str = "the topic `room:*` is a plain name, not a pattern";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_at_the_wrong_port_learns_of_the_right_one() {
    let cluster = Cluster::start(1, 1).await;
    let node = cluster.node(1);
    let gateway = cluster.gateway("gw-1");
    let mut alice = cluster.connect("gw-1", "alice").await;
    cluster.assert_all_online(&["alice".to_owned()]).await;

    let (_, api_port) = gateway.address("api").rsplit_once(':').unwrap();
    let to_api = format!("port {api_port} (--listen-api)");
    for (address, hint) in [
        (gateway.address("clients"), &*to_api),
        (gateway.address("peer"), "(--listen-peer)"),
        (node.address("peer"), "(--listen-peer)"),
    ] {
        let url = format!("http://{address}");
        for path in ["/", "/v1/users/alice", "/v1/sessions:stream"] {
            let body = cluster.http.get(&url, path).await.body.to_string();
            assert!(body.contains(hint), "{url}{path}: {body}");
        }

        let push = ["push", "user", "alice", "--data", "1"];
        for words in [&push[..], &["whereis", "alice"], &["status"]] {
            let done = verb(words, &[("SWITCHBOARD_API", &url)]).await;
            // The exit code 3 would call alice offline.
            assert!(
                ![0, 3].contains(&done.code) && done.err.contains(hint),
                "{done:?}"
            );
        }

        let both = format!("{url},{}", gateway.api());
        verb(&push, &[("SWITCHBOARD_API", &both)]).await;
        assert_eq!(alice.expect_push().await, 1);
    }

    let to_clients = format!("ws://{}/ws", gateway.address("clients"));
    for process in [node, gateway] {
        for path in ["/ws?user=bob", "/", "/app/key"] {
            let opened = Socket::try_open_at(process.address("api"), path).await;
            assert!(matches!(opened, Err(Error::Http(answer)) if answer.status() == 404));
        }
        assert!(process.log().contains("a client has tried the wrong port"));

        let body = cluster.http.get(&process.api(), "/sse").await.body;
        assert!(body.to_string().contains(&to_clients), "{body}");
    }
}

fn assert_warns(frame: &Value) {
    let warning = frame["warning"].as_str().unwrap_or_default();
    assert!(warning.starts_with(NO_PATTERN), "{frame}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_with_a_star_works_and_says_that_it_is_no_pattern() {
    let cluster = Cluster::start(1, 1).await;
    let gateway = cluster.gateway("gw-1");

    let mut by_frame = cluster.connect("gw-1", "ann").await;
    let subscribe = |topic| json!({ "type": "subscribe", "id": 1, "topics": ["news", topic] });
    by_frame.send(subscribe("sport")).await;
    assert_eq!(by_frame.frame("ok").await.get("warning"), None);
    by_frame.send(subscribe("room:*")).await;
    assert_warns(&by_frame.frame("ok").await);
    assert!(gateway.log().contains(NO_PATTERN));

    let mut by_url = Socket::open(gateway, "/ws?user=bob&topics=room:*").await;
    assert_warns(&by_url.welcome().await);
    let mut events = Events::open(gateway, "user=cy&topics=room:*").await;
    assert_warns(&events.frame("welcome").await);

    let mut by_service = Socket::open(gateway, "/ws?user=di&topic_events=true").await;
    assert_eq!(by_service.welcome().await.get("warning"), None);
    let answer = eventually("the service finds its user", async || {
        let body = json!({ "topics": ["room:*"] });
        let answer = cluster
            .http
            .post(&gateway.api(), "/v1/users/di/subscribe", body)
            .await;
        (answer.body["connections"] == 1).then_some(answer)
    })
    .await;
    assert!(
        answer.headers["warning"]
            .to_str()
            .unwrap()
            .contains(NO_PATTERN)
    );
    assert_warns(&by_service.frame("subscribed").await);

    let (code, _, err) = cluster.run(&["push", "topic", "room:7", "--data=7"]).await;
    assert_eq!(code, 3, "{err}");
    let (_, _, err) = cluster.run(&["push", "topic", "room:*", "--data=1"]).await;
    assert!(err.contains(NO_PATTERN), "{err}");
    for socket in [&mut by_frame, &mut by_url, &mut by_service] {
        assert_eq!(socket.expect_push().await, 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_topics_of_a_token_are_no_patterns() {
    let secret = "0123456789abcdef0123456789abcdef0123";
    let mut cluster = Cluster::start(1, 0).await;
    cluster
        .start_gateway_with("gw-1", &["--client-token-hmac-secret-key", secret])
        .await;
    cluster.wait_ready().await;

    let line = format!("token mint --user ann --topic room:* --algorithm hs256 --secret {secret}");
    let minted = verb(&Vec::from_iter(line.split(' ')), &[]).await;
    assert!(minted.err.contains(NO_PATTERN), "{minted:?}");

    let path = format!("/ws?token={}", minted.out.trim());
    let mut ann = Socket::open(cluster.gateway("gw-1"), &path).await;
    assert_warns(&ann.welcome().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_take_fixed_words_in_any_case_and_keep_names() {
    let cluster = Cluster::start(1, 0).await;

    for (line, part) in [
        ("status --wait=READY --timeout 60S -o Yaml", "leader: 1"),
        ("keys create Chat --role PUSH,Read -o JSON", "\"Chat\""),
        ("apps create Shop --enabled=No -o JSON", "\"enabled\":false"),
    ] {
        let (code, out, err) = cluster.run(&Vec::from_iter(line.split(' '))).await;
        assert!(code == 0 && out.contains(part), "{line}: {out}{err}");
    }
}
