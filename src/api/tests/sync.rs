//! Tests of the one request that keeps a custom gateway in the directory.

use switchboard_push::view::FreshnessError;
use switchboard_wire::peer::Failure;

use super::*;

/// Sends a request of the gateway `gw`, with more fields.
async fn sync(api: &Api, more: Value) -> Value {
    let mut body = json!({"gateway": "gw", "nonce": "me"});
    body.as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    let got = api.post(SYNC, body).await;
    assert_eq!(got.status, 200, "{:?}", got.body);
    got.json()
}

fn register(serial: u64, user: &str) -> Value {
    json!({"op": "register", "serial": serial, "user": user, "policy": "newest_wins"})
}

#[tokio::test]
async fn one_request_opens_renews_and_changes() {
    let api = Api::start().await;
    let opened = sync(&api, json!({})).await;
    let session = opened["session"].clone();
    let revision = api.backend.revision();
    let expected = json!({"session": format!("s-{revision}"), "serve_ms": 2400, "renew_every_ms": 600, "results": [],
                          "granted": [], "requests": [], "draining": false, "revision": revision});
    assert_eq!(opened, expected);
    assert_eq!(
        sync(&api, json!({})).await["session"],
        session,
        "a repeated request opens no second session"
    );

    let ops = json!([register(1, "alice"), {"op": "unregister", "serial": 9}]);
    let done = sync(&api, json!({"session": session, "ops": ops})).await;
    let alice = format!("c-{revision}-1");
    let expected = json!([{"ok": true, "connection": alice, "granted": api.backend.revision(), "superseded": []},
                          {"ok": true, "existed": false}]);
    assert_eq!((&done["session"], &done["results"]), (&session, &expected));
    let again = sync(&api, json!({"session": session, "ops": ops})).await;
    assert_eq!(
        again["results"], expected,
        "a repeated request takes effect once"
    );

    let (other, _) = api.session("other").await;
    api.op(&other, register(1, "alice")).await;
    let asked = sync(&api, json!({"session": session})).await;
    assert_eq!(
        asked["requests"],
        json!([{"connection": alice, "code": 4004}])
    );
    api.post("/v1/gateways/gw/drain", json!({})).await;
    assert_eq!(
        sync(&api, json!({"session": session})).await["draining"],
        json!(true)
    );
}

#[tokio::test]
async fn a_gateway_learns_when_a_waiting_connection_is_granted() {
    let api = Api::start().await;
    let (other, _) = api.session("other").await;
    api.op(&other, register(1, "alice")).await;
    let session = sync(&api, json!({})).await["session"].clone();
    let asked = sync(
        &api,
        json!({"session": session, "ops": [register(1, "alice")], "pending": [1, 2]}),
    )
    .await;
    assert_eq!(
        (&asked["results"][0]["pending"], &asked["granted"]),
        (&json!(true), &json!([null, null]))
    );
    api.op(&other, json!({"op": "unregister", "serial": 1}))
        .await;
    let granted =
        sync(&api, json!({"session": session, "pending": [2, 1]})).await["granted"].clone();
    assert_eq!(granted, json!([null, api.backend.revision()]));
}

#[tokio::test]
async fn a_session_that_is_over_is_replaced_once_and_late_copies_change_nothing() {
    let api = Api::start().await;
    let first = sync(&api, json!({})).await["session"].clone();
    let since = sync(
        &api,
        json!({"session": first, "ops": [register(1, "alice")]}),
    )
    .await["results"][0]
        .clone();
    api.call(
        Method::DELETE,
        &format!("/v1/sessions/{}", first.as_str().unwrap()),
        &[],
        "",
    )
    .await;

    let late = json!({"session": first, "ops": [register(2, "bob")]});
    let second = sync(&api, late.clone()).await;
    assert_ne!(second["session"], first);
    assert_eq!(
        second["results"],
        json!([]),
        "the new session begins without connections"
    );
    for copy in [late, json!({})] {
        assert_eq!(sync(&api, copy).await["session"], second["session"]);
    }
    assert_eq!(
        api.get("/v1/users/bob").await.json()["online"],
        json!(false)
    );

    let mut again = register(1, "alice");
    again["since"] = since["granted"].clone();
    let back = sync(&api, json!({"session": second["session"], "ops": [again]})).await;
    assert_eq!(
        back["results"][0]["ok"],
        json!(true),
        "the socket does not block itself: {back}"
    );
}

#[tokio::test]
async fn a_gateway_whose_session_ended_before_it_knew_the_session_gets_another() {
    let api = Api::start().await;
    let mut known = json!({});
    for _ in 0..2 {
        let lost = sync(&api, known.clone()).await["session"].clone();
        api.call(
            Method::DELETE,
            &format!("/v1/sessions/{}", lost.as_str().unwrap()),
            &[],
            "",
        )
        .await;
        let session = sync(&api, known.clone()).await["session"].clone();
        assert_ne!(session, lost);
        assert_eq!(
            sync(&api, known.clone()).await["session"],
            session,
            "copies find it"
        );
        known = json!({"session": lost});
        api.call(
            Method::DELETE,
            &format!("/v1/sessions/{}", session.as_str().unwrap()),
            &[],
            "",
        )
        .await;
    }
}

#[tokio::test]
async fn a_request_that_can_not_be_meant_is_refused_and_another_process_keeps_its_name() {
    let api = Api::start().await;
    let session = sync(&api, json!({})).await["session"].clone();
    for (body, status, named) in [
        (json!({"gateway": "gw"}), 400, "nonce"),
        (json!({"gateway": "", "nonce": "me"}), 400, "gateway: empty"),
        (
            json!({"gateway": "gw", "nonce": "me", "session": "812"}),
            400,
            "such as s-812",
        ),
        (
            json!({"gateway": "gw", "nonce": "me", "session": session, "ops": [{"op": "dance"}]}),
            400,
            "ops[0]",
        ),
        (
            json!({"gateway": "gw", "nonce": "me", "session": session, "pending": vec![1; 4097]}),
            413,
            "4096",
        ),
        (
            json!({"gateway": "gw", "nonce": "you"}),
            409,
            "another process",
        ),
    ] {
        let got = api.post(SYNC, body.clone()).await;
        assert_eq!(got.error().0, status, "{body}");
        assert!(
            got.json()["error"]["message"]
                .as_str()
                .unwrap()
                .contains(named),
            "{:?}",
            got.body
        );
    }
    let gap = sync(
        &api,
        json!({"session": session, "seq": 2, "ops": [register(1, "alice")]}),
    )
    .await;
    assert_eq!(
        (&gap["error"]["code"], &gap["results"]),
        (&json!("conflict"), &json!([]))
    );
    assert_eq!(
        gap["serve_ms"],
        json!(2400),
        "the lease is renewed all the same"
    );
    api.backend
        .configure(|overrides| overrides.failure = Some(Failure::NoQuorum));
    let failed = api
        .post(
            SYNC,
            json!({"gateway": "gw", "nonce": "me", "session": session}),
        )
        .await;
    assert_eq!(failed.error(), (503, "unavailable".into()));
}

#[tokio::test]
async fn results_have_the_revision_of_their_batch_also_in_a_repetition() {
    let api = Api::start().await;
    let (session, _) = api.session("gw").await;
    let batch = json!({"seq": 1, "ops": [register(1, "alice")]});
    let first = api.sync(&session, batch.clone()).await.json();
    assert_eq!(first["revision"], first["results"][0]["granted"]);

    api.session("other").await;
    assert_eq!(api.sync(&session, batch).await.json(), first);
}

#[tokio::test]
async fn another_process_with_the_name_and_the_id_of_a_session_changes_nothing() {
    let api = Api::start().await;
    let (path, epoch) = api.session("gw").await;
    api.register(&path, &["alice"]).await;

    let ops = json!([{"op": "unregister", "serial": 1}]);
    let body =
        json!({"gateway": "gw", "nonce": "stranger", "session": format!("s-{epoch}"), "ops": ops});
    assert_eq!(api.post(SYNC, body).await.error(), (409, "conflict".into()));
    let ended = api
        .call(Method::DELETE, &path, &[], r#"{"nonce":"stranger"}"#)
        .await;
    assert_eq!(ended.status, 204);
    let alice = api.get("/v1/users/alice").await.json();
    assert_eq!(alice["online"], true);

    api.call(Method::DELETE, &path, &[], r#"{"nonce":"gw"}"#)
        .await;
    assert_eq!(api.get("/v1/users/alice").await.json()["online"], false);
}

#[tokio::test]
async fn a_process_that_can_not_tell_the_owner_of_a_session_neither_renews_nor_ends_it() {
    let api = Api::start().await;
    api.backend
        .configure(|overrides| overrides.stale = Some(FreshnessError::NoQuorum));

    let renewal = json!({"gateway": "gw", "nonce": "me", "session": "s-9"});
    for refused in [
        api.post(SYNC, renewal).await,
        api.call(Method::DELETE, "/v1/sessions/s-9", &[], r#"{"nonce":"me"}"#)
            .await,
    ] {
        assert_eq!(refused.error(), (503, "unavailable".into()));
        assert_eq!(refused.json()["error"]["applied"], "no");
    }
}

#[tokio::test]
async fn a_failed_renewal_does_not_deny_the_batch_beside_it() {
    let api = Api::start().await;
    let (session, _) = api.session("gw").await;
    api.backend
        .configure(|overrides| overrides.renewal_failure = Some(Failure::NoQuorum));

    let alone = api.sync(&session, json!({})).await;
    assert_eq!(alone.json()["error"]["applied"], "no");

    let beside = api
        .sync(&session, json!({"ops": [register(1, "alice")]}))
        .await;
    assert_eq!(beside.json()["error"]["applied"], "unknown");
    assert_eq!(api.get("/v1/users/alice").await.json()["online"], true);
}
