//! Tests of two clients with one resume token, and of clients that close their sockets.

use super::*;

/// A browser that duplicates a tab also copies its storage.
#[tokio::test]
async fn a_copy_of_a_client_that_is_there_gets_a_connection_of_its_own() {
    let bench = Bench::with_itself(|_| {}).await;
    let (mut first, _) = bench.come("").await;
    bench.say(&first, "a").await;
    assert_eq!(first.heard().await, (1, "a".into()));
    let query = format!("resume={}&seq=1", first.token);
    let ((mut second, welcome), ()) = tokio::join!(bench.come(&query), async {
        // WebSocket libraries do this automatically.
        let (opcode, payload) = first.client.frame().await.unwrap();
        assert_eq!(opcode, PING);
        first.client.send(PONG, &payload).await;
    });
    assert_eq!(welcome["resumed"], false);
    bench.held(2).await;
    for (known, expected) in [(&mut first, (2, "b")), (&mut second, (1, "b"))] {
        bench.say(known, "b").await;
        assert_eq!(known.heard().await, (expected.0, expected.1.to_owned()));
    }
    // The first client can still resume.
    let token = first.token;
    drop(first.client);
    bench.held(1).await;
    assert_eq!(
        bench.come(&format!("resume={token}&seq=2")).await.1["resumed"],
        true
    );
}

#[tokio::test]
async fn a_client_that_closes_its_socket_with_any_code_soon_leaves_its_topics() {
    let bench = Bench::with_itself(|_| {}).await;
    for payload in [&1000_u16.to_be_bytes()[..], b""] {
        let (mut known, _) = bench.come("topics=room").await;
        known.client.send(CLOSE, payload).await;
        bench.held(0).await;
        let left = tokio::time::timeout(patience(), async {
            while bench.driver.table().subscriptions().is_wanted("room") {
                tokio::task::yield_now().await;
            }
        });
        left.await
            .expect("much earlier than the end of the resume window");
        let (_, welcome) = bench.come(&format!("resume={}", known.token)).await;
        assert_eq!(welcome["resumed"], false, "it has to subscribe anew");
        bench.held(0).await;
    }
}

#[tokio::test]
async fn a_client_that_resumes_sees_the_presence_of_its_topics_again() {
    let bench = Bench::with_itself(|_| {}).await;
    let (mut known, _) = bench.come("topics=quiet").await;
    known
        .client
        .say(r#"{"type":"subscribe","id":1,"topics":["room"],"presence":true}"#)
        .await;
    known.client.expect("ok").await;
    known.client.expect("presence").await;
    drop(known.client);
    bench.held(0).await;
    let (mut known, welcome) = bench.come(&format!("resume={}", known.token)).await;
    assert_eq!(welcome["resumed"], true);
    assert_eq!(known.client.expect("presence").await["topic"], "room");
    assert_eq!(
        bench
            .driver
            .table()
            .subscriptions()
            .of_connection(known.serial)
            .len(),
        2
    );
}
