//! Tests of owned names against the same carrier.

use super::*;
use crate::{Claim, ClaimError, ErrorCode, Loss, OwnedName};

struct NameStage {
    listener: TcpListener,
    registry: Registry,
    carrier: Carrier,
    cart: OwnedName,
}

/// Registry that owns a name, which has the connection `c-1-1`.
async fn owning(claim: Claim, lease: Duration) -> NameStage {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let builder = Registry::builder(&listener.local_addr().unwrap().to_string());
    let registry = builder.lease(lease).start().unwrap();

    let mut carrier = Carrier::accept(&listener).await;
    let (cart, _) = tokio::join!(soon(registry.claim(claim)), carrier.apply(json!({})));
    NameStage {
        listener,
        registry,
        carrier,
        cart: cart.unwrap(),
    }
}

async fn owning_cart() -> NameStage {
    owning(Claim::new("cart"), Duration::from_secs(60)).await
}

impl NameStage {
    async fn release(&mut self) {
        let release = json!({"kind": "release", "connection": "c-1-1", "code": 4004});
        self.carrier.deliver(release).await;
        self.carrier.result().await;
    }

    async fn message(&mut self, id: &str) -> crate::Message {
        let mut question = push(id);
        question["ack"] = "client".into();
        self.carrier.deliver(question).await;
        soon(self.cart.next()).await.unwrap()
    }
}

#[tokio::test]
async fn a_released_name_answers_and_stays_in_the_directory_until_it_is_dropped() {
    let mut stage = owning_cart().await;
    let unanswered = stage.message("m-1").await;

    stage.release().await;
    let loss = Loss::Released {
        code: 4004,
        reason: None,
    };
    assert_eq!(soon(stage.cart.lost()).await, loss);
    assert!(!stage.cart.may_serve());
    assert!(stage.cart.next().await.is_none());
    assert_eq!(stage.registry.status().pending_changes, 0);

    unanswered.reply(&"done").unwrap();
    assert_eq!(stage.carrier.result().await["results"][0]["reply"], "done");
    drop(stage.cart);
    assert_eq!(
        stage.carrier.apply(json!({})).await,
        json!([{"op": "unregister", "serial": 1, "reason": "superseded"}])
    );
}

#[tokio::test]
async fn a_lost_name_is_given_up_after_half_a_lease_and_its_late_reply_does_not_count() {
    let lease = Duration::from_secs(6);
    let mut stage = owning(Claim::new("cart"), lease).await;
    let unanswered = stage.message("m-1").await;

    let half_a_lease = Deadline::after(lease / 2);
    stage.release().await;
    assert_eq!(stage.carrier.apply(json!({})).await[0]["op"], "unregister");
    assert!(half_a_lease.has_passed());

    unanswered.reply(&"done").unwrap();
    assert_eq!(stage.carrier.result().await, with_status("timeout"));
}

#[tokio::test]
async fn a_message_that_outlasts_the_lease_times_out_and_is_not_handled_again() {
    let mut stage = owning(Claim::new("room").shared(2), Duration::from_secs(60)).await;
    let unanswered = stage.message("m-1").await;

    let socket = stage.registry.register("alice").unwrap();
    stage.carrier.apply(json!({"serve_ms": 0})).await;
    let mut health = stage.registry.health();
    soon(health.wait_for(|health| health.outages == 1))
        .await
        .unwrap();
    assert!(!stage.cart.may_serve(), "a shared name needs the lease");
    unanswered.ack();
    assert_eq!(stage.carrier.result().await, with_status("timeout"));

    drop(socket);
    stage.carrier.apply(json!({})).await;
    stage.carrier.deliver(push("m-1")).await;
    assert_eq!(stage.carrier.result().await, with_status("timeout"));
    assert!(stage.cart.may_serve());
}

#[tokio::test]
async fn a_dropped_message_counts_as_received() {
    let mut stage = owning_cart().await;
    drop(stage.message("m-1").await);
    assert_eq!(stage.carrier.result().await, "written");

    stage.message("m-2").await.ack();
    assert_eq!(stage.carrier.result().await, with_status("acked"));
}

#[tokio::test]
async fn a_new_session_has_the_sockets_of_the_former_one_but_not_its_names() {
    let mut stage = owning_cart().await;
    let _alice = stage.registry.register("alice").unwrap();
    stage.carrier.apply(json!({"session": "s-2"})).await;

    assert_eq!(soon(stage.cart.lost()).await, Loss::LeaseOver);
    drop(stage.cart);
    assert_eq!(
        stage.carrier.apply(json!({"session": "s-2"})).await,
        json!([{"op": "register", "serial": 2, "user": "alice", "policy": "multi"}])
    );
}

#[tokio::test]
async fn a_name_outlasts_its_stream() {
    let mut stage = owning_cart().await;
    drop(stage.carrier);
    stage.carrier = Carrier::accept(&stage.listener).await;

    assert_eq!(stage.message("m-1").await.id(), "m-1");
    assert!(stage.cart.may_serve());
}

#[tokio::test]
async fn a_name_with_a_full_mailbox_refuses_messages_and_stays() {
    let mut stage = owning_cart().await;
    for number in 0..=32 {
        let mut large = push(&format!("m-{number}"));
        large["data"] = "x".repeat(FRAME_BYTES - 2).into();
        stage.carrier.deliver(large).await;
    }

    assert_eq!(stage.carrier.result().await, with_status("refused"));
    assert_eq!(stage.registry.status().dropped_writes, 1);
    assert_eq!(soon(stage.cart.next()).await.unwrap().id(), "m-0");
}

#[tokio::test]
async fn a_drain_takes_names_and_fails_claims() {
    let mut stage = owning_cart().await;
    let _alice = stage.registry.register("alice").unwrap();
    stage.carrier.apply(json!({"draining": true})).await;

    assert_eq!(soon(stage.cart.lost()).await, Loss::Drained);
    let claimed = stage.registry.claim("game").await;
    assert!(
        matches!(claimed, Err(ClaimError::Failed(Error::Unavailable { .. }))),
        "{claimed:?}"
    );
}

#[tokio::test]
async fn the_close_of_a_registry_waits_until_its_names_are_dropped() {
    let mut stage = owning_cart().await;
    let unanswered = stage.message("m-1").await;
    assert!(stage.registry.close().now_or_never().is_none());
    assert_eq!(soon(stage.cart.lost()).await, Loss::Stopped);

    // Two round trips give the registry the time to end its session too early.
    unanswered.ack();
    assert_eq!(stage.carrier.result().await, with_status("acked"));
    stage.carrier.deliver(push("m-2")).await;
    assert_eq!(stage.carrier.result().await, with_status("gone"));
    assert!(stage.carrier.unread.iter().all(|f| f["type"] != "end"));

    drop(stage.cart);
    assert_eq!(stage.carrier.next("end").await["body"]["fenced"], true);
}

#[tokio::test]
async fn each_change_of_metadata_gets_its_own_result() {
    let NameStage {
        mut carrier, cart, ..
    } = owning_cart().await;
    let meta = json!({"items": 1});
    let fenced = json!({"code": "fenced", "message": "another version", "temporary": true});
    let results = json!({"results": [{"meta_version": 2}, {"error": fenced}]});

    let (first, second, operations) = tokio::join!(
        biased;
        cart.set_meta(&meta, None),
        cart.set_meta(&meta, Some(1)),
        carrier.apply(results),
    );
    assert_eq!(
        operations[1],
        json!({"op": "meta", "serial": 1, "meta": meta, "if_version": 1})
    );
    assert_eq!(first.unwrap(), 2);
    assert_eq!(second.unwrap_err().code(), Some(ErrorCode::Fenced));
}
