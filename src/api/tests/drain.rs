//! Tests of draining gateways.

use super::*;

#[tokio::test]
async fn a_gateway_is_drained_as_asked_and_undrained() {
    let api = Api::start().await;
    let (session, _) = api.session("gw-1").await;
    api.session("gw-2").await;
    api.register(&session, &["a", "b"]).await;
    let plan =
        json!({"rate_per_s": 7, "deadline_ms": 9000, "redirect_to": ["gw-2"], "jitter_ms": 100});
    let got = api.post("/v1/gateways/gw-1/drain", plan).await;
    let revision = api.backend.revision();
    assert_eq!(
        got.json(),
        json!({"gateway": "gw-1", "live": true, "connections": 2, "rate_per_s": 7, "deadline_ms": 9000,
               "redirect_to": ["gw-2"], "jitter_ms": 100, "streams": 0, "revision": revision})
    );
    let shown = async || {
        let body = api.get("/v1/gateways").await.json();
        let of = |gateway: &Value| (gateway["draining"].clone(), gateway["weight"].clone());
        body["gateways"]
            .as_array()
            .unwrap()
            .iter()
            .map(of)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        shown().await,
        [(json!(true), json!(0.0)), (json!(false), json!(1.0))]
    );
    let defaults = api
        .call(Method::POST, "/v1/gateways/gw-2/drain", &[], "")
        .await
        .json();
    assert_eq!(
        (&defaults["rate_per_s"], &defaults["deadline_ms"]),
        (&json!(500), &json!(60_000))
    );
    assert_eq!(
        shown().await,
        [(json!(true), json!(0.0)), (json!(true), json!(0.0))],
        "nobody takes clients"
    );

    let draining = async || api.sync(&session, json!({})).await.json()["draining"].clone();
    assert_eq!(draining().await, true, "a gateway of one's own hears of it");

    for _ in 0..2 {
        let got = api
            .call(Method::DELETE, "/v1/gateways/gw-1/drain", &[], "")
            .await;
        assert_eq!((got.status, got.body.len()), (204, 0), "it may be repeated");
    }
    assert_eq!(
        shown().await,
        [(json!(false), json!(1.0)), (json!(true), json!(0.0))]
    );
    assert_eq!(draining().await, false);
}

#[tokio::test]
async fn a_mark_outlives_the_session_of_its_gateway() {
    let api = Api::start().await;
    let (session, _) = api.session("gw-1").await;
    assert_eq!(
        api.call(Method::DELETE, &session, &[], "").await.status,
        204
    );
    let got = api
        .call(Method::POST, "/v1/gateways/gw-1/drain", &[], "")
        .await
        .json();
    assert_eq!(
        (&got["live"], &got["connections"]),
        (&json!(false), &Value::Null)
    );
    let again = json!({"gateway": "gw-1", "nonce": "another"});
    assert_eq!(api.open(again).await.status, 200);
    assert_eq!(
        api.get("/v1/gateways").await.json()["gateways"][0]["draining"],
        true
    );
}

#[tokio::test]
async fn a_drain_that_makes_no_sense_is_refused() {
    let api = Api::start().await;
    api.session("gw-1").await;
    for body in [
        json!({"deadline_ms": 0}),
        json!({"deadline_ms": 86_400_001_u64}),
        json!({"deadline_ms": 1000, "jitter_ms": 1001}),
        json!({"rate_per_s": -1}),
        json!({"redirect_to": ["gw-1"]}),
        json!({"redirect_to": [""]}),
        json!({"redirect_to": vec!["gw-2"; 65]}),
        json!({"rate": 5}),
    ] {
        assert_eq!(
            api.post("/v1/gateways/gw-1/drain", body.clone())
                .await
                .error()
                .0,
            400,
            "{body}"
        );
    }
    for method in [Method::POST, Method::DELETE] {
        let got = api.call(method, "/v1/gateways/gw-9/drain", &[], "").await;
        assert_eq!(
            (got.error(), &got.json()["error"]["applied"]),
            ((404, "not_found".into()), &json!("no"))
        );
    }
    assert_eq!(
        api.get("/v1/gateways").await.json()["gateways"][0]["draining"],
        false
    );
}
