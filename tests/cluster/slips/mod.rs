//! Slips of callers and operators, none of which may destroy data or reach the wrong people.

mod narrowing;
mod omissions;
mod repeats;
mod restores;

use serde_json::Value;

use crate::harness::{Answer, Cluster};

impl Cluster {
    /// Sends a request such as `PUT /v1/…` to the last API. `null` stands for no body.
    async fn attempt(&self, request: &str, body: Value) -> Answer {
        let (method, path) = request.split_once(' ').unwrap();
        let api = self.apis().pop().unwrap();
        let body = (!body.is_null()).then_some(&body);

        let answer = self
            .http
            .send(method.parse().unwrap(), &api, path, &[], body);
        answer.await.unwrap()
    }

    /// Body of a request that has to succeed.
    pub async fn granted(&self, request: &str, body: Value) -> Value {
        let api = self.apis().pop().unwrap();
        crate::retention::story::request(&self.http, &api, request, body).await
    }

    /// Runs a command whose words have no spaces. Returns its exit code and all its output.
    async fn command(&self, line: &str) -> (i32, String) {
        let api = self.apis().join(",");
        let words: Vec<&str> = line.split(' ').chain(["--api", &api]).collect();
        let done = self.verb(&words).await;
        (done.code, done.out + &done.err)
    }

    async fn succeed(&self, line: &str) -> String {
        let (code, output) = self.command(line).await;
        assert_eq!(code, 0, "{line}: {output}");
        output
    }

    /// Number of the stored messages of a topic.
    async fn stored_in(&self, topic: &str) -> usize {
        let mut count = 0;
        let mut since = String::new();
        loop {
            let read = format!("GET /v1/topics/{topic}/messages?limit=1000{since}");
            let page = self.granted(&read, Value::Null).await;
            count += page["messages"].as_array().unwrap().len();
            if page["more"] == false {
                return count;
            }
            since = format!("&since={}", page["position"].as_str().unwrap());
        }
    }
}

#[track_caller]
fn assert_refused(answer: &Answer, status: u16, words: &str) {
    let message = answer.body["error"]["message"].as_str().unwrap_or_default();
    assert!(
        answer.status == status && message.contains(words),
        "{words}: {} {}",
        answer.status,
        answer.body
    );
}
