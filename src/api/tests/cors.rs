//! Tests of requests from web pages of other origins.

use super::*;
use crate::Origin;

const PREFLIGHT: [(&str, &str); 2] = [
    ("access-control-request-method", "PUT"),
    ("access-control-request-headers", "authorization,if-match"),
];

async fn asked(api: &Api, origin: &str) -> (Option<String>, Option<String>) {
    let of = |got: &ApiResponse| got.header("access-control-allow-origin").map(str::to_owned);
    let preflight = [&[("origin", origin)][..], &PREFLIGHT].concat();
    let preflight = api
        .call(Method::OPTIONS, "/v1/users/a/push", &preflight, "")
        .await;
    let call = api
        .call(Method::GET, "/v1/users/a", &[("origin", origin)], "")
        .await;
    (of(&preflight), of(&call))
}

#[tokio::test]
async fn pages_of_named_origins_may_call_and_no_others() {
    let limits = |origins: &[&str]| ApiLimits {
        cors_origins: origins
            .iter()
            .map(|origin| origin.parse::<Origin>().unwrap())
            .collect(),
        ..ApiLimits::default()
    };
    let both = |allowed: Option<&str>| (allowed.map(str::to_owned), allowed.map(str::to_owned));
    let named = Api::with(
        limits(&["https://app.example.com", "http://localhost:3000"]),
        ServeLimits::default(),
    )
    .await;
    for origin in ["https://app.example.com", "http://localhost:3000"] {
        assert_eq!(asked(&named, origin).await, both(Some(origin)));
    }
    assert_eq!(asked(&named, "https://evil.example.com").await, both(None));
    let call = named
        .call(
            Method::GET,
            "/v1/users/a",
            &[("origin", "http://localhost:3000")],
            "",
        )
        .await;
    assert!(
        call.header("access-control-expose-headers")
            .is_some_and(|exposed| exposed.contains("x-revision"))
    );
    assert_eq!(
        asked(
            &Api::with(limits(&["*"]), ServeLimits::default()).await,
            "https://a.b"
        )
        .await,
        both(Some("*"))
    );
    let nobody = Api::start().await;
    assert_eq!(asked(&nobody, "https://app.example.com").await, both(None));
    assert_eq!(
        nobody
            .call(Method::OPTIONS, "/v1/users/a/push", &PREFLIGHT, "")
            .await
            .error()
            .0,
        405
    );
}

#[tokio::test]
#[expect(clippy::too_many_lines, reason = "a list of cases")]
async fn a_foreign_page_changes_nothing_and_services_proxies_and_the_console_work() {
    let limits = ApiLimits {
        cors_origins: vec!["https://app.example.com".parse().unwrap()],
        ..ApiLimits::default()
    };
    let api = Api::with(limits, ServeLimits::default()).await;
    let port = api.address.rsplit(':').next().unwrap();
    let [own, rebound, local] = [
        api.address.clone(),
        format!("evil.example:{port}"),
        format!("localhost:{port}"),
    ];
    let [own_page, rebound_page, local_page] =
        [&own, &rebound, &local].map(|host| format!("http://{host}"));
    let site = "sec-fetch-site";
    let proxied = "https://admin.example.com";
    for (status, headers) in [
        (
            403,
            &[("origin", "https://evil.example"), (site, "cross-site")][..],
        ),
        (403, &[("origin", "https://evil.example")]),
        (403, &[("origin", "null")]),
        (
            403,
            &[("origin", "http://127.0.0.1:1"), (site, "same-site")],
        ),
        (403, &[("origin", "http://127.0.0.1:1")]),
        (403, &[(site, "cross-site")]),
        (
            403,
            &[
                ("host", &rebound),
                ("origin", &rebound_page),
                ("x-forwarded-for", "192.0.2.1"),
            ],
        ),
        (
            403,
            &[
                ("host", &rebound),
                ("user-agent", "Mozilla/5.0"),
                ("accept-language", "en"),
            ],
        ),
        (
            200,
            &[("origin", "https://app.example.com"), (site, "cross-site")],
        ),
        (200, &[("origin", &own_page)]),
        (
            200,
            &[
                ("host", &local),
                ("origin", &local_page),
                (site, "same-origin"),
            ],
        ),
        (200, &[("origin", proxied), (site, "same-origin")]),
        (200, &[("host", "admin.example.com"), ("origin", proxied)]),
        (
            200,
            &[
                ("origin", proxied),
                ("x-forwarded-host", "admin.example.com"),
            ],
        ),
        (
            200,
            &[
                ("host", &rebound),
                ("user-agent", "node"),
                ("accept-language", "*"),
                ("sec-fetch-mode", "cors"),
            ],
        ),
    ] {
        let answer = api
            .call(
                Method::POST,
                "/v1/users:lookup",
                headers,
                r#"{"users":["a"]}"#,
            )
            .await;
        assert_eq!(answer.status, status, "{headers:?}: {:?}", answer.body);
    }
    let link = [(site, "cross-site"), ("sec-fetch-dest", "document")];
    assert_eq!(
        api.call(Method::GET, "/v1/stats", &link, "").await.status,
        200
    );
    let tracing = "traceparent,tracestate,x-request-id";
    let asks = [
        ("origin", "https://app.example.com"),
        PREFLIGHT[0],
        ("access-control-request-headers", tracing),
    ];
    let preflight = api
        .call(Method::OPTIONS, "/v1/users/a/push", &asks, "")
        .await;
    assert_eq!(
        preflight.header("access-control-allow-headers"),
        Some(tracing)
    );
}
