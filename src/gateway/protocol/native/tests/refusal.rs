//! Tests of messages that clients reject by closing their sockets.

use serde_json::json;
use switchboard_wire::client::DROPPED_EVENT;
use switchboard_wire::peer::Ack;

use super::deliver::delivery;
use super::resume::ConnectedClient;
use super::*;

impl Bench {
    /// Closes the client with this code, before it has read the rest.
    async fn refuse(&self, mut known: ConnectedClient, code: u16) -> String {
        known.client.send(CLOSE, &code.to_be_bytes()).await;
        let token = known.token;
        drop(known.client);
        self.held(0).await;
        token
    }
}

/// The client closes while most of the message is not in the socket yet, like a library that has
/// read the length.
#[tokio::test]
async fn a_message_that_is_too_large_for_its_client_is_given_up_and_newer_ones_follow() {
    let bench = Bench::with_itself(|settings| settings.clients.resume_bytes_max = 8 << 20).await;
    let (mut known, _) = bench.come("").await;
    bench.say(&known, "a").await;
    let large = format!("\"{}\"", "x".repeat(2 << 20));
    let push = delivery(&bench, "m-large", &large, Ack::Client, known.serial);
    let (statuses, token) = tokio::join!(bench.deliver(push), async {
        assert_eq!(known.heard().await, (1, "a".into()));
        // The beginning of the message has arrived.
        known.client.peek().await;
        bench.refuse(known, 1009).await
    });
    assert_eq!(
        statuses,
        [TargetStatus::Refused],
        "the sender gets the result"
    );

    let (mut known, welcome) = bench.come(&format!("resume={token}&seq=1")).await;
    assert_eq!(welcome["resumed"], true);
    bench.say(&known, "b").await;
    let notice = known.client.expect("push").await;
    assert_eq!(
        (&notice["seq"], &notice["id"], &notice["event"]),
        (&2.into(), &"m-large".into(), &DROPPED_EVENT.into())
    );
    assert_eq!(
        (&notice["data"]["event"], &notice["data"]["close_code"]),
        (&json!("e"), &json!(1009)),
        "{notice}"
    );
    assert_eq!(known.heard().await, (3, "b".into()));
}

/// The rejected message is the first one that the client has not acknowledged. The client may
/// return to another gateway each time.
#[tokio::test]
async fn a_message_that_a_client_can_not_process_is_tried_a_few_times() {
    let bench = Bench::with_itself(|_| {}).await;
    let (mut known, _) = bench.come("").await;
    for id in ["a", "bad", "c"] {
        bench.say(&known, id).await;
    }
    assert_eq!(known.heard().await, (1, "a".into()));
    for attempt in [2, 3] {
        let token = bench.refuse(known, 1007).await;
        known = bench.come(&format!("resume={token}&seq=1")).await.0;
        let push = known.client.expect("push").await;
        assert_eq!(
            (&push["id"], &push["attempt"], &push["seq"]),
            (&"bad".into(), &attempt.into(), &2.into())
        );
        assert_eq!(known.heard().await, (3, "c".into()));
    }
    let token = bench.refuse(known, 1003).await;
    let (mut known, _) = bench.come(&format!("resume={token}&seq=1")).await;
    let notice = known.client.expect("push").await;
    assert_eq!(
        (&notice["id"], &notice["event"]),
        (&"bad".into(), &DROPPED_EVENT.into())
    );
    assert_eq!(known.heard().await, (3, "c".into()));
}

#[tokio::test]
async fn another_gateway_is_told_of_the_attempts() {
    let bench = Bench::with_itself(|_| {}).await;
    let (known, _) = bench.come("").await;
    bench.say(&known, "bad").await;
    let serial = known.serial;
    let token = known.token.clone();
    bench.refuse(known, 1011).await;
    let away = ConnectedClient {
        client: RawClient::open(bench.address, "/ws?user=bob").await,
        serial,
        token,
    };
    let missed = bench.hand_over(&away, "gw-2", 1, 0).await;
    assert_eq!(
        (
            missed.complete,
            missed.tails[0].id(),
            missed.tails[0].attempt()
        ),
        (true, "bad", 2)
    );
}

#[tokio::test]
async fn a_client_that_closes_for_other_reasons_gets_its_missed_messages_unchanged() {
    let bench = Bench::with_itself(|_| {}).await;
    let (mut known, _) = bench.come("").await;
    bench.say(&known, "a").await;
    for code in [1000, 1001, 4000] {
        let token = bench.refuse(known, code).await;
        known = bench.come(&format!("resume={token}")).await.0;
        assert_eq!(
            known.client.expect("push").await.get("attempt"),
            None,
            "{code}"
        );
    }
}
