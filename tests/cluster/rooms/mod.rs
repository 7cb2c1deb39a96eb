//! Members of topics: rules, events and lists. This file has the vocabulary of these tests.

mod departures;
mod detached;
mod gateways;
mod lists;
mod occupied;
mod protocols;
mod readers;
mod rules;

use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};
use switchboard_runtime::net::http::ResponseStream;

use crate::harness::{Http, eventually, in_time};

/// Value of `types` with all events about members.
const TYPES: &str = "member.joined,member.left,topic.occupied,topic.vacated";

/// Creates or replaces a member rule.
async fn put_rule(http: &Http, api: &str, name: &str, topics: &[&str], grace: Duration) {
    let path = format!("/v1/member-rules/{name}");
    let body = json!({ "topics": topics, "grace_ms": grace.as_millis() });

    // A new leader refuses the first rule until it knows the releases of all nodes.
    let answer = eventually("the rule meets no conflict", async || {
        let answer = http.send(Method::PUT, api, &path, &[], Some(&body)).await;
        Some(answer.unwrap()).filter(|answer| answer.status != 409)
    })
    .await;
    assert_eq!(answer.status, 200, "{}", answer.body);
}

async fn remove_rule(http: &Http, api: &str, name: &str) {
    let path = format!("/v1/member-rules/{name}");
    let answer = http.send(Method::DELETE, api, &path, &[], None).await;

    let answer = answer.unwrap();
    assert_eq!(answer.status, 204, "{}", answer.body);
}

/// First page of the users of a topic, whose name is percent-encoded already.
async fn list(http: &Http, api: &str, topic: &str) -> Value {
    let answer = http.get(api, &format!("/v1/topics/{topic}/users")).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    answer.body
}

/// Waits until the list of a topic is complete and has exactly these users.
async fn until_users(http: &Http, api: &str, topic: &str, users: &[&str]) {
    let path = format!("/v1/topics/{topic}/users");
    eventually(&format!("{topic} has the users {users:?}"), async || {
        let page = http.try_get(api, &path).await?.body;
        (page["complete"] == true && page["users"] == json!(users)).then_some(())
    })
    .await;
}

/// Watch of the events about members.
struct MemberWatch(ResponseStream);

impl MemberWatch {
    /// Opens a watch. `query` is empty, or has further parameters such as `&topic=room:7`.
    async fn open(http: &Http, api: &str, query: &str) -> Self {
        let path = format!("/v1/watch?types={TYPES}{query}");
        Self(http.lines(api, &path).await)
    }

    /// Next line other than `progress`.
    async fn next(&mut self) -> Value {
        let event = async {
            loop {
                let line = self.0.line().await.unwrap().expect("the watch goes on");
                let event: Value = serde_json::from_slice(&line).unwrap();
                if event["type"] != "progress" {
                    return event;
                }
            }
        };
        in_time("an event about members", event).await
    }

    /// Expects exactly these events next, such as `topic.occupied room:7` and
    /// `member.joined room:7 alice`.
    async fn expect(&mut self, events: &[&str]) {
        for expected in events {
            let event = self.next().await;
            let words: Vec<_> = ["type", "topic", "user"]
                .into_iter()
                .filter_map(|field| event[field].as_str())
                .collect();
            assert_eq!(words.join(" "), *expected, "{event}");
        }
    }
}
