//! Clients of the public interfaces: services with HTTP, custom gateways, and users with a
//! WebSocket.
//!
//! Every request ends in one of three ways: done, certainly not done, or unknown. An ambiguous
//! answer counts as unknown.

mod session;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_test_kit::http::{Client as HttpClient, Method, RequestError};
use tokio::sync::watch;

use super::context::Context;
use crate::history::{Client, Outcome};

pub use session::{BatchMode, Session};

/// Maximum wait for the answer to a lookup.
const LOOKUP_WITHIN: Duration = Duration::from_secs(2);

/// Service that sends HTTP requests to any process.
#[derive(Debug, Clone)]
pub struct Service {
    http: Arc<HttpClient>,
    apis: Arc<[String]>,
    used_serials: u64,
}

/// Successful answer.
#[derive(Debug, Clone, PartialEq)]
pub struct Reply {
    /// Status code, a success.
    pub status: u16,
    /// Revision in the header of the answer.
    pub revision: Option<u64>,
    /// Body; null if it is not JSON.
    pub body: Value,
}

/// Failure of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The request was not executed, and never will be.
    Refused {
        /// Status code; 0 if nothing was sent.
        status: u16,
        /// Error code.
        code: String,
        /// Error message.
        why: String,
    },
    /// The request may have been executed, or may still be.
    Unknown(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused { code, why, .. } => write!(f, "{code}: {why}"),
            Self::Unknown(why) => f.write_str(why),
        }
    }
}

impl Failure {
    /// Outcome of a failed write.
    pub fn of_write(self) -> Outcome {
        match self {
            Self::Refused { .. } => Outcome::Fail(self.to_string()),
            Self::Unknown(why) => Outcome::Info(why),
        }
    }

    /// Outcome of a failed read, which is always a failure: without an answer nothing was read.
    pub fn of_read(self) -> Outcome {
        Outcome::Fail(self.to_string())
    }

    fn of_client(error: &RequestError) -> Self {
        let why = error.to_string();
        if error.not_sent() {
            Self::Refused {
                status: 0,
                code: "not_sent".to_owned(),
                why,
            }
        } else {
            Self::Unknown(why)
        }
    }

    /// Reads the error's statement on the effect of a write. An error without this statement means
    /// that the write had no effect, unless the server itself failed.
    fn of_answer(status: u16, body: &Value) -> Self {
        let text = |name: &str| body["error"][name].as_str().unwrap_or_default().to_owned();
        let (code, why) = (text("code"), text("message"));
        let not_applied = match body["error"]["applied"].as_str() {
            Some(applied) => applied == "no",
            None => (400..500).contains(&status) && !code.is_empty(),
        };
        if not_applied {
            Self::Refused { status, code, why }
        } else {
            Self::Unknown(format!("{status} {code}: {why}"))
        }
    }
}

impl Service {
    /// Creates a service that knows every process.
    pub fn new(context: &Context) -> Self {
        Self::of(context, context.addresses.apis())
    }

    /// Creates a service that knows only the processes with these base URLs.
    pub fn of(context: &Context, apis: impl IntoIterator<Item = String>) -> Self {
        let used_serials = context.past.map_or(0, |past| past.serial);
        Self {
            http: Arc::clone(&context.http),
            apis: apis.into_iter().collect(),
            used_serials,
        }
    }

    /// Base URL of a random process.
    pub fn any(&self, rng: &mut Rng) -> String {
        self.apis[rng.usize(..self.apis.len())].clone()
    }

    /// Base URLs of all known processes.
    pub fn all(&self) -> &[String] {
        &self.apis
    }

    /// Sends a request to `url` and receives the answer, both within `within`.
    ///
    /// # Errors
    /// When no answer arrives, or the answer is no success.
    pub async fn send(
        &self,
        method: Method,
        url: &str,
        headers: &[(&str, &str)],
        body: Option<&Value>,
        within: Duration,
    ) -> Result<Reply, Failure> {
        let answer = self
            .http
            .json(method, url, headers, body, within)
            .await
            .map_err(|e| Failure::of_client(&e))?;
        if !(200..300).contains(&answer.status) {
            return Err(Failure::of_answer(answer.status, &answer.body));
        }
        let revision = answer
            .headers
            .get("x-revision")
            .and_then(|value| value.to_str().ok()?.parse().ok());
        Ok(Reply {
            status: answer.status,
            revision,
            body: answer.body,
        })
    }

    /// Sends a GET request.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn get(&self, url: &str, within: Duration) -> Result<Reply, Failure> {
        self.send(Method::GET, url, &[], None, within).await
    }

    /// Reads the connections of a user linearizably from a random process. The history records this
    /// as `lookup`, with pairs of connection id and grant.
    pub async fn look_up(&self, client: &mut Client, user: &str, rng: &mut Rng) {
        let api = self.any(rng);
        let url = format!("{api}/v1/users/{user}");
        let doing = async {
            match self.get(&url, LOOKUP_WITHIN).await {
                Ok(Reply { body, .. }) => {
                    let all = body["connections"].as_array().into_iter().flatten();
                    let pairs: Vec<Value> = all
                        .map(|there| json!([there["id"], there["granted"]]))
                        .collect();
                    Outcome::Ok(json!({ "connections": pairs, "revision": body["revision"] }))
                }
                Err(failure) => failure.of_read(),
            }
        };
        client
            .perform(
                ("lookup", user),
                json!({ "api": api }),
                LOOKUP_WITHIN * 2,
                doing,
            )
            .await;
    }

    /// Sends a POST request.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn post(&self, url: &str, body: &Value, within: Duration) -> Result<Reply, Failure> {
        self.send(Method::POST, url, &[], Some(body), within).await
    }
}

/// Waits, and returns whether clients may continue. Returns early when clients must stop.
pub async fn pause(wait: Duration, stop: &watch::Receiver<bool>) -> bool {
    let mut stop = stop.clone();
    // If the sender is gone, the run is over, too, and the wait ends at once.
    tokio::time::timeout(wait, stop.wait_for(|stop| *stop))
        .await
        .is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(status: u16, code: &str, applied: Option<&str>) -> Outcome {
        let mut body = json!({ "error": { "code": code, "message": "why", "temporary": false } });
        if let Some(applied) = applied {
            body["error"]["applied"] = json!(applied);
        }
        Failure::of_answer(status, &body).of_write()
    }

    #[test]
    fn what_is_not_known_to_have_failed_is_unknown() {
        assert_eq!(
            error(503, "unavailable", Some("no")),
            Outcome::Fail("unavailable: why".into())
        );
        assert_eq!(error(410, "gone", None), Outcome::Fail("gone: why".into()));
        assert!(matches!(
            error(503, "unavailable", Some("unknown")),
            Outcome::Info(_)
        ));
        assert!(
            matches!(error(500, "oops", None), Outcome::Info(_)),
            "a server that failed may have done it before"
        );
        assert!(
            matches!(
                Failure::of_answer(404, &Value::Null).of_write(),
                Outcome::Info(_)
            ),
            "who answers so?"
        );
        let (address, within) = ("a:1".to_owned(), Duration::from_secs(1));
        let late = RequestError::Timeout {
            address: address.clone(),
            within,
        };
        assert!(matches!(
            Failure::of_client(&late).of_write(),
            Outcome::Info(_)
        ));
        assert!(matches!(
            Failure::of_client(&late).of_read(),
            Outcome::Fail(_)
        ));
        let refused = RequestError::Connect {
            address,
            why: "refused".into(),
        };
        assert!(matches!(
            Failure::of_client(&refused).of_write(),
            Outcome::Fail(_)
        ));
    }
}
