//! Every route of the catalogue, against every caller.

use std::collections::BTreeSet;

use axum::http::Method;
use serde_json::{Value, json};

use super::{Installation, MARK};
use crate::harness::Http;

const TABLE: &str = include_str!("routes.txt");

struct Row {
    method: &'static str,
    path: &'static str,
    admitted: &'static str,
    body: Option<Value>,
}

fn rows() -> impl Iterator<Item = Row> {
    let lines = TABLE
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| {
        let mut cells = line.split_whitespace();
        Row {
            method: cells.next().unwrap(),
            path: cells.next().unwrap(),
            admitted: cells.next().unwrap(),
            body: cells.next().map(|body| serde_json::from_str(body).unwrap()),
        }
    })
}

impl Installation {
    async fn key(&self, mut body: Value) -> Http {
        body["roles"] = json!(["admin"]);
        let created = self.change("POST /v1/keys", body).await;
        self.admin.with_key(created["key"].as_str().unwrap())
    }

    /// Status and body of an attempt on the victim.
    async fn attempt(&self, row: &Row, http: &Http, headers: &[(&str, &str)]) -> (u16, String) {
        let epoch = self.connection[1..].split('-').next().unwrap();
        let id = if row.path.starts_with("/v1/connections") {
            &self.connection
        } else {
            "1"
        };
        let path = row
            .path
            .replace("{user}", "boss")
            .replace("{topic}", "board")
            .replace("{session}", &format!("s{epoch}"))
            .replace("{name}", "all")
            .replace("{app}", "blog")
            .replace("{id}", id);

        let api = self.host.api();
        if path == "/v1/watch" && http.try_lines(&api, &path).await.is_ok() {
            return (200, String::new());
        }

        let method: Method = row.method.parse().unwrap();
        let answer = http
            .send(method, &api, &path, headers, row.body.as_ref())
            .await;
        let answer = answer.unwrap();
        (answer.status, answer.body.to_string())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_route_has_a_row_and_admits_only_its_callers() {
    let mut installation = Installation::start().await;
    let api = installation.host.api();
    let stranger = Http::default();

    let description = stranger.get(&api, "/v1/openapi.json").await.body;
    let mut catalogue = BTreeSet::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        let methods = methods.as_object().unwrap().keys();
        catalogue.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    let listed = rows()
        .map(|row| format!("{} {}", row.method, row.path.split('?').next().unwrap()))
        .collect();
    let unmatched: Vec<_> = catalogue.symmetric_difference(&listed).collect();
    let mut faults: Vec<_> = unmatched
        .iter()
        .map(|route| format!("{route}: no row or no route"))
        .collect();

    let page = [
        ("origin", "https://foreign.example"),
        ("cookie", "session=boss"),
    ];
    let callers = [
        ("stranger", stranger.clone(), &[][..]),
        ("page", stranger.clone(), &page),
        ("guest", stranger.with_key(&installation.guest_token()), &[]),
        ("user", stranger.with_key(&installation.user_token()), &[]),
        (
            "prometheus",
            stranger.with_key(&installation.site.secret("metrics.key")),
            &[],
        ),
        (
            "users",
            installation
                .key(json!({ "name": "u", "users": ["acme:*"] }))
                .await,
            &[],
        ),
        (
            "topics",
            installation
                .key(json!({ "name": "t", "topics": ["acme:*"] }))
                .await,
            &[],
        ),
        (
            "app",
            installation
                .key(json!({ "name": "a", "app": "blog" }))
                .await,
            &[],
        ),
    ];
    for row in rows() {
        for (caller, http, headers) in &callers {
            let (status, body) = installation.attempt(&row, http, headers).await;
            let is_admitted = !matches!(status, 401 | 403);
            let is_listed =
                row.admitted == "all" || row.admitted.split(',').any(|it| it == *caller);
            if is_admitted != is_listed || body.contains(MARK) {
                faults.push(format!(
                    "{} {} by {caller}: {status} {body:.200}",
                    row.method, row.path
                ));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));

    installation.assert_victim_undisturbed().await;
    for stream in ["users/boss", "topics/board"] {
        let stored = installation
            .admin
            .get(&api, &format!("/v1/{stream}/messages"))
            .await;
        assert_eq!(
            stored.body["messages"].as_array().unwrap().len(),
            2,
            "{stream}"
        );
    }
}
