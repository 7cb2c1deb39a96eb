//! Table of who may do what, on an installation from `init` without further settings.
//!
//! The victim is the user `boss` of the default app, with the topic `board`. Each row is an attempt
//! on one of them. Whatever its answer, nobody may see [`MARK`], and the victim notices nothing.

mod clients;
mod routes;

use axum::http::Method;
use serde_json::{Value, json};

use super::Site;
use crate::harness::{Http, Process, Socket};
use crate::security::sign;

/// Text in the metadata and in the messages of the victim.
const MARK: &str = "confidential";

/// Running installation with its victim, and with the app `blog`.
struct Installation {
    host: Process,
    admin: Http,
    token_secret: String,
    blog_secret: String,
    victim: Socket,
    /// Id of the victim's connection.
    connection: String,
    site: Site,
}

impl Installation {
    async fn start() -> Self {
        let site = Site::new();
        let steps = site.init(&["--hosts", &site.address(1, 7200)]).await;
        site.shell(&steps[..steps.find("# 3.").unwrap()]).await;
        let host = site.start_from_file("serve", 7201).await;
        let admin = site.admin("cluster");
        admin.wait_ready(&host.api()).await;

        let rule = json!({ "users": ["*"], "topics": ["*"] });
        change(&admin, &host, "PUT /v1/message-rules/all", rule).await;
        change(
            &admin,
            &host,
            "PUT /v1/member-rules/all",
            json!({ "topics": ["board"] }),
        )
        .await;
        let blog = change(&admin, &host, "POST /v1/apps", json!({ "id": "blog" })).await;

        let token_secret = site.secret("token.secret");
        let claims = json!({
            "sub": "boss", "topics": ["board", "lobby"], "meta": { "note": MARK }, "presence": true,
        });
        let path = format!("/ws?token={}", sign(&token_secret, claims));
        let mut victim = Socket::open(&host, &path).await;
        let connection = victim.welcome().await["connection"]
            .as_str()
            .unwrap()
            .to_owned();

        let mut installation = Self {
            host,
            admin,
            token_secret,
            blog_secret: blog["secret"].as_str().unwrap().to_owned(),
            victim,
            connection,
            site,
        };
        installation.assert_victim_undisturbed().await;
        installation
    }

    async fn change(&self, request: &str, body: Value) -> Value {
        change(&self.admin, &self.host, request, body).await
    }

    /// Checks that the victim has got nothing so far, and still gets its messages.
    async fn assert_victim_undisturbed(&mut self) {
        for target in ["users/boss", "topics/board"] {
            let request = format!("POST /v1/{target}/push");
            self.change(&request, json!({ "data": MARK, "store": true }))
                .await;
            assert_eq!(self.victim.next().await.unwrap()["data"], MARK, "{target}");
        }

        let boss = self
            .admin
            .get(&self.host.api(), "/v1/users/boss")
            .await
            .body;
        assert_eq!(boss["connections"].as_array().unwrap().len(), 1, "{boss}");
        assert_eq!(boss["connections"][0]["meta"], json!({ "note": MARK }));
    }

    /// Token that every visitor has.
    fn guest_token(&self) -> String {
        sign(
            &self.token_secret,
            json!({ "sub": "guest", "subscribe": "lobby", "max": 100 }),
        )
    }

    fn user_token(&self) -> String {
        let claims = json!({
            "sub": "mallory", "subscribe": ["lobby", "own"], "publish": "own", "follow": "friend",
            "presence": "own",
        });
        sign(&self.token_secret, claims)
    }

    /// Token of the other app's own `boss`, with all rights.
    fn blog_token(&self) -> String {
        let claims = json!({
            "sub": "boss", "app": "blog", "subscribe": "*", "publish": "*", "follow": "*", "presence": true,
        });
        sign(&self.blog_secret, claims)
    }
}

impl Site {
    fn secret(&self, name: &str) -> String {
        let text = std::fs::read_to_string(self.path(&format!("cluster/{name}")));
        text.unwrap().trim().to_owned()
    }
}

async fn change(admin: &Http, host: &Process, request: &str, body: Value) -> Value {
    let (method, path) = request.split_once(' ').unwrap();
    let method: Method = method.parse().unwrap();
    let answer = admin
        .send(method, &host.api(), path, &[], Some(&body))
        .await
        .unwrap();
    assert!(answer.status < 300, "{request}: {}", answer.body);
    answer.body
}
