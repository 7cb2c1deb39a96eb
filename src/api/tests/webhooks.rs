//! Tests of webhooks: creation, status, removal.

use switchboard_directory::{Command, DeadLetter, Failing, FeedPlace, WebhookReport};

use super::*;
use crate::NodeRole;

#[tokio::test]
async fn a_webhook_is_registered_shown_without_its_secret_and_removed() {
    let api = Api::start().await;
    let asked = json!({"url": "https://example.com/hook?a=b", "types": ["user.online", "user.online"], "user": "ann", "secret": "s3cret"});
    let got = api.post("/v1/webhooks", asked).await;
    let id = api.backend.revision();
    let expected = json!({"id": format!("w-{id}"), "url": "https://example.com/hook?a=b",
        "types": ["user.online", "user.online"], "user": "ann", "revision": id});
    assert_eq!((got.status, got.json()), (201, expected));
    let drawn = api
        .post("/v1/webhooks", json!({"url": "http://[::1]:9/"}))
        .await
        .json();
    let secret = drawn["secret"].as_str().unwrap();
    assert!(
        secret.starts_with("whsec_") && secret.len() > 40,
        "{secret}"
    );

    let list = api.get("/v1/webhooks").await;
    let text = String::from_utf8(list.body.to_vec()).unwrap();
    assert!(!text.contains("s3cret") && !text.contains(secret), "{text}");
    let first = json!({"id": format!("w-{id}"), "url": "https://example.com/hook?a=b", "types": ["user.online"],
        "user": "ann", "prefix": null, "signed": true, "delivered": 0, "dead": 0, "mark": id.to_string(), "behind": [],
        "failing": null});
    assert_eq!(
        (&list.json()["webhooks"][0], &list.json()["revision"]),
        (&first, &json!(id + 1))
    );
    assert_eq!(api.get(&format!("/v1/webhooks/w-{id}")).await.json(), first);

    let removed = api
        .call(Method::DELETE, &format!("/v1/webhooks/w-{id}"), &[], "")
        .await;
    assert_eq!((removed.status, removed.body.len()), (204, 0));
    for name in [format!("w-{id}"), "w-01".into(), "nonsense".into()] {
        for path in [
            format!("/v1/webhooks/{name}"),
            format!("/v1/webhooks/{name}/dead"),
        ] {
            assert_eq!(
                api.get(&path).await.error(),
                (404, "not_found".into()),
                "{path}"
            );
        }
        let again = api
            .call(Method::DELETE, &format!("/v1/webhooks/{name}"), &[], "")
            .await;
        assert_eq!(
            (again.error(), &again.json()["error"]["applied"]),
            ((404, "not_found".into()), &json!("no"))
        );
    }
}

#[tokio::test]
async fn how_far_a_webhook_is_and_what_it_refused_is_told() {
    let api = Api::start().await;
    let id = api
        .post("/v1/webhooks", json!({"url": "http://a/"}))
        .await
        .json()["revision"]
        .as_u64()
        .unwrap();
    let letter = |number: u64| DeadLetter {
        number,
        at_ms: 0,
        attempts: 70,
        error: "answered 400".into(),
        event: format!("{{\"revision\":{number}}}").into(),
    };
    let report = WebhookReport {
        next: FeedPlace { revision: 9, n: 3 },
        behind: vec![
            (Some("ann".into()), FeedPlace { revision: 8, n: 0 }),
            (None, FeedPlace { revision: 7, n: 1 }),
        ],
        delivered: 5,
        dead: 2,
        failing: Some(Failing {
            since_ms: 1000,
            error: "no answer".into(),
        }),
    };
    api.backend.view.apply(Command::ReportWebhook {
        id,
        report,
        letters: vec![letter(1), letter(2)],
    });
    let shown = api.get(&format!("/v1/webhooks/w-{id}")).await.json();
    assert_eq!(
        (&shown["mark"], &shown["delivered"], &shown["dead"]),
        (&json!("9.2"), &json!(5), &json!(2))
    );
    assert_eq!(
        shown["behind"],
        json!([{"user": "ann", "mark": "7"}, {"user": null, "mark": "7.0"}])
    );
    assert_eq!(
        shown["failing"],
        json!({"since": "1970-01-01T00:00:01.000Z", "error": "no answer"})
    );
    let dead = api.get(&format!("/v1/webhooks/w-{id}/dead")).await.json();
    let letter = |revision: u64| json!({"event": {"revision": revision}, "at": "1970-01-01T00:00:00.000Z", "attempts": 70, "error": "answered 400"});
    assert_eq!(
        dead,
        json!({"letters": [letter(2), letter(1)], "dead": 2, "revision": api.backend.revision()})
    );

    api.backend
        .configure(|overrides| overrides.passed_on = Some(""));
    for path in [
        "/v1/webhooks?consistency=cached",
        "/v1/webhooks/w-1",
        "/v1/webhooks/w-1/dead",
    ] {
        assert_eq!(
            api.get(path).await.body,
            path,
            "a gateway asks a directory node"
        );
    }
}

#[tokio::test]
async fn the_password_in_a_url_is_never_shown() {
    let api = Api::start().await;
    let added = api
        .post("/v1/webhooks", json!({"url": "http://user:hush@a/?b=c"}))
        .await;
    let id = added.json()["id"].clone();
    let shown = json!("http://***@a/?b=c");
    assert_eq!((added.status, &added.json()["url"]), (201, &shown));
    let got = api
        .get(&format!("/v1/webhooks/{}", id.as_str().unwrap()))
        .await;
    assert_eq!(
        (&got.json()["url"], got.json().get("ended")),
        (&shown, None)
    );
    assert_eq!(
        api.get("/v1/webhooks").await.json()["webhooks"][0]["url"],
        shown
    );
    let number = added.json()["revision"].as_u64().unwrap();
    assert_eq!(
        &*api.backend.state().webhook(number).unwrap().webhook.url,
        "http://user:hush@a/?b=c"
    );
}

#[tokio::test]
async fn a_webhook_that_is_over_says_so() {
    let api = Api::start().await;
    let id = api
        .post("/v1/webhooks", json!({"url": "http://a/"}))
        .await
        .json()["revision"]
        .as_u64()
        .unwrap();
    let failing = Some(Failing {
        since_ms: 1000,
        error: "answered 410 Gone: moved".into(),
    });
    let next = FeedPlace {
        revision: id + 1,
        n: 0,
    };
    let report = WebhookReport {
        next,
        failing,
        ..WebhookReport::default()
    };
    api.backend.view.apply(Command::ReportWebhook {
        id,
        report,
        letters: Vec::new(),
    });
    let shown = api.get(&format!("/v1/webhooks/w-{id}")).await.json();
    assert_eq!(
        (&shown["ended"], &shown["failing"]["error"]),
        (&json!(true), &json!("answered 410 Gone: moved"))
    );
}

#[tokio::test]
async fn a_webhook_that_makes_no_sense_is_refused() {
    let api = Api::start().await;
    let url = "http://a/";
    for body in [
        json!({}),
        json!({"url": ""}),
        json!({"url": "a:1"}),
        json!({"url": "/path"}),
        json!({"url": "ftp://a/"}),
        json!({"url": "http://"}),
        json!({"url": format!("http://a/{}", "x".repeat(4096))}),
        json!({"url": url, "types": ["user.onlin"]}),
        json!({"url": url, "types": "user.online"}),
        json!({"url": url, "secret": ""}),
        json!({"url": url, "secret": "s".repeat(257)}),
        json!({"url": url, "secret": "whsec_%"}),
        json!({"url": url, "secret": "swsealed1:c2VjcmV0"}),
        json!({"url": url, "user": ""}),
        json!({"url": url, "prefix": "x".repeat(256)}),
    ] {
        assert_eq!(
            api.post("/v1/webhooks", body.clone()).await.error(),
            (400, "bad_request".into()),
            "{body}"
        );
    }
    assert_eq!(api.backend.revision(), 0, "nothing was proposed");
    for _ in 0..64 {
        assert_eq!(
            api.post("/v1/webhooks", json!({"url": url})).await.status,
            201
        );
    }
    let more = api.post("/v1/webhooks", json!({"url": url})).await;
    assert_eq!(
        (more.error(), &more.json()["error"]["applied"]),
        ((409, "conflict".into()), &json!("no"))
    );
}
