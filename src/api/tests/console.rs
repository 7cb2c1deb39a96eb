//! Tests of the web console's files, and of the rights that it reads.

use super::*;

const NONE: &[(&str, &str)] = &[];

#[tokio::test]
async fn the_page_and_its_files_are_served_to_everybody() {
    let api = Api::start().await;
    let page = api.get("/").await;
    let html = String::from_utf8(page.body.to_vec()).unwrap();
    assert_eq!(
        (page.status, page.header("content-type")),
        (200, Some("text/html; charset=utf-8"))
    );
    assert_eq!(page.header("cache-control"), Some("no-cache"));
    let policy = page.header("content-security-policy").unwrap();
    assert!(
        policy.contains("frame-ancestors 'none'")
            && !policy.contains("unsafe")
            && policy.ends_with("'self'")
    );
    let links = ["src=\"", "href=\""]
        .map(|attribute| html.split(attribute).skip(1).collect::<Vec<_>>())
        .concat();
    assert!(links.len() > 2, "{html}");
    for path in links
        .iter()
        .map(|rest| rest.split('"').next().unwrap())
        .chain(["console/switchboard.js"])
    {
        let file = api.get(&format!("/{path}")).await;
        assert_eq!(file.status, 200, "{path}");
        let tag = [("if-none-match", file.header("etag").unwrap())];
        let again = api.call(Method::GET, &format!("/{path}"), &tag, "").await;
        assert_eq!((again.status, again.body.len()), (304, 0), "{path}");
    }
    let head = api.call(Method::HEAD, "/", NONE, "").await;
    assert_eq!((head.status, head.body.len()), (200, 0));
    assert_eq!(
        api.call(Method::POST, "/", NONE, "").await.error(),
        (405, "method_not_allowed".into())
    );
}

#[tokio::test]
async fn no_path_leads_out_of_the_console() {
    let api = Api::start().await;
    for path in [
        "/console/../Cargo.toml",
        "/console/%2e%2e/Cargo.toml",
        "/console/%2e%2e%2fCargo.toml",
        "/console/..%5cCargo.toml",
        "/console//etc/passwd",
        "/console/tsconfig.json",
        "/console/tests/browser.js",
        "/console/app.js%00",
    ] {
        assert_eq!(api.get(path).await.status, 404, "{path}");
    }
}

#[tokio::test]
async fn the_policy_allows_the_address_of_a_gateway_and_no_other() {
    let api = Api::start().await;
    let opened = api
        .open(json!({"gateway": "gw", "url": "wss://gw.example:8443/ws"}))
        .await;
    assert_eq!(opened.status, 200, "{:?}", opened.body);
    for (client, end) in [
        (
            "wss://gw.example:8443/ws",
            "connect-src wss://gw.example:8443",
        ),
        ("wss://other.example/ws", "connect-src 'none'"),
        ("*", "connect-src 'none'"),
    ] {
        let page = api.get(&format!("/?client={client}")).await;
        assert!(
            page.header("content-security-policy")
                .unwrap()
                .ends_with(end),
            "{client}: {:?}",
            page.headers
        );
    }
}
