//! Session of a custom gateway, by `POST /v1/sessions:sync`.

use serde_json::{Value, json};

use super::{Answer, Http, eventually};

/// Path of the one request of a custom gateway.
pub const SYNC: &str = "/v1/sessions:sync";

/// Session of a custom gateway. Only its requests renew it.
#[derive(Clone)]
pub struct CustomSession {
    http: Http,
    opening: Value,
    /// Id, such as `s-812`.
    pub id: String,
}

impl Http {
    /// Opens a session with these fields. By default its lease is the longest one.
    pub async fn open_session(&self, api: &str, mut opening: Value) -> CustomSession {
        let fields = opening.as_object_mut().unwrap();
        fields.entry("nonce").or_insert(json!("n"));
        fields.entry("lease_ms").or_insert(json!(60_000));

        let opened = self.post(api, SYNC, opening.clone()).await;
        assert_eq!(opened.status, 200, "{}", opened.body);
        CustomSession::new(self, opening, &opened.body)
    }
}

impl CustomSession {
    /// Creates the session from the request that has opened it, and the answer.
    pub fn new(http: &Http, opening: Value, answer: &Value) -> Self {
        let id = answer["session"].as_str();
        Self {
            http: http.clone(),
            opening,
            id: id.unwrap_or_else(|| panic!("{answer}")).to_owned(),
        }
    }

    pub fn epoch(&self) -> u64 {
        self.id.trim_start_matches("s-").parse().unwrap()
    }

    /// Path at which a `DELETE` ends the session.
    pub fn path(&self) -> String {
        format!("/v1/sessions/{}", self.id)
    }

    /// Body of a request of this session with further fields, such as `ops` and `seq`.
    pub fn request(&self, mut fields: Value) -> Value {
        for (name, value) in self.opening.as_object().unwrap() {
            fields[name] = value.clone();
        }
        fields["session"] = json!(self.id);
        fields
    }

    /// Sends one request with further fields.
    pub async fn sync(&self, api: &str, fields: Value) -> Answer {
        self.http.post(api, SYNC, self.request(fields)).await
    }

    /// Tries to renew the lease once, and returns whether it is renewed.
    pub async fn renew(&self, api: &str) -> bool {
        let answer = self
            .http
            .try_post(api, SYNC, &self.request(json!({})))
            .await;
        answer.is_some_and(|answer| answer.body["session"] == self.id)
    }

    /// Applies operations that are safe to repeat, and returns the answer with their results.
    pub async fn apply(&self, api: &str, ops: Value) -> Value {
        self.batch(api, json!({ "ops": ops })).await
    }

    /// Like [`Self::apply`], for fields that may have a `seq`. A sync waits only 1 s for its
    /// operations, so on a busy machine it has to be repeated.
    pub async fn batch(&self, api: &str, fields: Value) -> Value {
        eventually("a batch has its results", async || {
            let Answer { status, body, .. } = self.sync(api, fields.clone()).await;
            assert!(
                status == 200 && body["session"] == self.id,
                "{status} {body}"
            );
            if body["error"]["code"] == "timeout" {
                return None;
            }

            assert!(body["error"].is_null(), "{body}");
            Some(body)
        })
        .await
    }
}
