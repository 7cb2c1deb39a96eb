//! Requests of a bridge to the HTTP API, and the meaning of their answers: pushes, watches, and the
//! identity of the cluster.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use serde_json::Value;
use switchboard_client::apis::{
    AnswerStream, ApiRequest, NoAnswer, RawClient, Reply, Response, WATCH_SILENCE_MAX, query,
};
use switchboard_client::{Client, To};
use switchboard_directory::limits::DEFAULT_APP;
use switchboard_wire::http::{ErrorBody, ErrorCode, Info, PushAnswer, PushOutcome};
use switchboard_wire::peer::TargetStatus;
use tokio::sync::watch;

use crate::delivery::{Attempt, Outcome};
use crate::health::PartHealth;
use crate::receiver::Receiver;
use crate::rules::Push;

/// Longest wait for an answer. A push waits 2 s for its connections, and up to 5 s for a read.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// Interval of checks whether the API is ready.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// APIs of the cluster. The bridge stays with one of them until that one fails.
#[derive(Debug)]
pub struct Api {
    client: RawClient,
    /// App that the requests name, instead of the app of their key.
    app: Option<String>,
    destination: watch::Sender<Destination>,
    health: PartHealth,
}

/// Cluster and app that the requests reach.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Destination {
    /// No API has answered yet.
    Pending,
    /// The API does not name its cluster, or a proxy does not pass the question on.
    Unknown,
    Known(String),
}

impl Destination {
    fn known(&self) -> Option<&str> {
        match self {
            Self::Known(destination) => Some(destination),
            Self::Pending | Self::Unknown => None,
        }
    }
}

/// Cluster and its revision at the moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterState {
    /// Unique id.
    pub id: String,
    /// Revision.
    pub revision: u64,
}

/// Reason why an API does not serve the bridge now.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The request got no answer.
    #[error(transparent)]
    Request(#[from] NoAnswer),
    /// The API, or a proxy before it, answered with an error.
    #[error("{message}")]
    Refused {
        /// Status of the answer.
        status: StatusCode,
        /// Message in the answer, or else a sentence about its status.
        message: String,
    },
    /// The key lacks this role.
    #[error("it needs a key with the role {0}")]
    MissingRole(&'static str),
    /// The answer is that of another program.
    #[error("it is no API of Switchboard")]
    NotSwitchboard(#[source] serde_json::Error),
    /// The process knows no id or no revision of its cluster.
    #[error("it does not know its cluster yet")]
    ClusterUnknown,
}

impl ApiError {
    fn refused(answer: &Response) -> Self {
        Self::Refused {
            status: answer.status,
            message: problem(answer.status, &answer.body),
        }
    }
}

/// Reason why there is no watch.
#[derive(Debug)]
pub enum WatchError {
    /// Changes after the mark are no longer retained, or are those of another cluster.
    Compacted {
        /// Oldest revision after which everything is retained.
        oldest: u64,
    },
    /// A later attempt may succeed.
    Unavailable(ApiError),
}

/// Filters of a watch, as parameters of its URL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatchFilter {
    /// Only these types, separated by commas.
    pub types: Option<String>,
    /// Only this user.
    pub user: Option<String>,
    /// Only users whose id starts with this text.
    pub prefix: Option<String>,
    /// Grace period for `user.offline`.
    pub offline_after: Option<Duration>,
}

impl WatchFilter {
    fn path(&self, after: &str) -> String {
        format!("/v1/watch{}", self.query(Some(after)))
    }

    /// Text that equal filters have in every release.
    pub(crate) fn description(&self) -> String {
        self.query(None)
    }

    fn query(&self, after: Option<&str>) -> String {
        let offline_after = self.offline_after.map(|time| time.as_millis().to_string());
        query(&[
            ("from_revision", after),
            ("types", self.types.as_deref()),
            ("user", self.user.as_deref()),
            ("prefix", self.prefix.as_deref()),
            ("offline_after_ms", offline_after.as_deref()),
        ])
    }
}

impl Api {
    /// Uses the APIs of this client, which names `app` in its requests.
    pub fn new(client: Client, app: Option<&str>, health: PartHealth) -> Self {
        Self {
            client: client.into(),
            app: app.map(str::to_owned),
            destination: watch::Sender::new(Destination::Pending),
            health,
        }
    }

    /// Waits for the first answer of an API, and returns its cluster and app if it names them.
    pub(crate) async fn destination(&self) -> Option<String> {
        let mut changes = self.destination.subscribe();
        let answered = changes.wait_for(|now| *now != Destination::Pending).await;
        answered.ok()?.known().map(str::to_owned)
    }

    /// Waits until [`Self::destination`] returns something else, as after a restore.
    #[cfg(feature = "kafka")]
    pub(crate) async fn other_destination(&self, former: Option<String>) {
        let mut changes = self.destination.subscribe();
        let _ = changes
            .wait_for(|now| now.known() != former.as_deref())
            .await;
    }

    /// Notes the destination in an answer to `GET /v1/access`. An API that `works` and names none
    /// will not do so later either.
    fn note_destination(&self, access: &Value, works: bool) {
        let app = self.app.as_deref().or(access["key"]["app"].as_str());
        let app = app.unwrap_or(DEFAULT_APP);

        self.destination.send_if_modified(|destination| {
            let now = match access["cluster_id"].as_str() {
                Some(cluster) => Destination::Known(format!("{cluster} {app}")),
                None if works && *destination == Destination::Pending => Destination::Unknown,
                None => return false,
            };
            std::mem::replace(destination, now) != *destination
        });
    }

    /// Goes on to the next API, unless another request has done so.
    fn avoid(&self, turn: usize, problem: &str) {
        self.client.avoid(turn);
        self.health.fails(problem);
    }

    /// Checks from time to time whether the API in use is ready and gives the key these roles, also
    /// without messages.
    pub async fn keep_checking(&self, roles: &[&'static str]) {
        loop {
            let turn = self.client.turn();
            match self.check(turn, roles).await {
                Ok(()) => self.health.works(),
                Err(error) => self.avoid(turn, &error.to_string()),
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    async fn get(&self, turn: usize, path: &str) -> Result<Response, NoAnswer> {
        let request = ApiRequest::get(path.to_owned(), ANSWER_TIMEOUT);
        self.client.ask_at(turn, &request).await?.read().await
    }

    async fn check(&self, turn: usize, roles: &[&'static str]) -> Result<(), ApiError> {
        let ready = self.get(turn, "/readyz").await?;
        let answer = self.get(turn, "/v1/access").await?;
        let is_key_refused = answer.status == StatusCode::UNAUTHORIZED
            && serde_json::from_slice::<ErrorBody>(&answer.body).is_ok();
        let is_down = ready.status.is_server_error() || answer.status.is_server_error();

        // A proxy may not pass this route on.
        let access: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        self.note_destination(&access, !is_down && !is_key_refused);

        if !ready.status.is_success() {
            return Err(ApiError::refused(&ready));
        }
        if is_key_refused {
            return Err(ApiError::refused(&answer));
        }

        let lacks = |role: &str| match access["key"]["roles"].as_array() {
            Some(given) => !given.iter().any(|given| given == role || given == "admin"),
            None => access["keys"] == "required",
        };
        match roles.iter().find(|role| lacks(role)) {
            Some(role) => Err(ApiError::MissingRole(role)),
            None => Ok(()),
        }
    }

    /// Attempts to push a message. Concurrent attempts may share a request.
    pub async fn push(&self, push: Push) -> Attempt {
        let key = HeaderValue::try_from(&push.idempotency_key).expect("it has letters and digits");
        let request = ApiRequest {
            method: Method::POST,
            path: push.path.clone(),
            body: push.body.clone(),
            headers: HeaderMap::from_iter([(HeaderName::from_static("idempotency-key"), key)]),
            within: ANSWER_TIMEOUT,
            extra_wait: Duration::ZERO,
            is_repeatable: true,
        };
        let Reply { api: turn, answer } = self.client.push(&request, frame_receiver(&push)).await;

        let attempt = match answer {
            Ok(answer) if push.path.starts_with("/goim/") => goim_attempt(&answer),
            Ok(answer) => attempt(&answer),
            // Every push has a key, so a retry is safe whether or not the request was sent.
            Err(missing) => Attempt::Unavailable(missing.why),
        };

        match &attempt {
            Attempt::Unavailable(problem) => {
                self.avoid(turn, &format!("{}: {problem}", self.client.url(turn)));
            }
            _ => self.health.works(),
        }
        attempt
    }

    /// Asks for the identity and revision of the cluster.
    ///
    /// # Errors
    /// When the API does not know them now.
    pub async fn cluster(&self) -> Result<ClusterState, ApiError> {
        let turn = self.client.turn();
        let state = match self.get(turn, "/v1/info").await {
            Ok(answer) if answer.status.is_success() => cluster_state(&answer),
            Ok(answer) => Err(ApiError::refused(&answer)),
            Err(error) => Err(error.into()),
        };

        match &state {
            Ok(_) => self.health.works(),
            Err(error) => self.avoid(turn, &error.to_string()),
        }
        state
    }

    /// Opens a watch of the changes after a mark, at any API that retains them.
    ///
    /// # Errors
    /// When the changes are gone, or the API can't serve them now.
    pub async fn watch(
        &self,
        filter: &WatchFilter,
        after: &str,
    ) -> Result<AnswerStream, WatchError> {
        let request = ApiRequest::lines(filter.path(after), ANSWER_TIMEOUT);
        let first = self.client.turn();
        let mut oldest = match self.watch_at(first, &request).await {
            Ok(stream) => return Ok(stream),
            Err(WatchError::Compacted { oldest }) => oldest,
            Err(WatchError::Unavailable(error)) => {
                self.avoid(first, &error.to_string());
                return Err(WatchError::Unavailable(error));
            }
        };

        // A node that has just joined retains less than the others.
        for turn in self.client.turns(first).skip(1) {
            match self.watch_at(turn, &request).await {
                Ok(stream) => return Ok(stream),
                Err(WatchError::Compacted { oldest: own }) => oldest = oldest.min(own),
                Err(WatchError::Unavailable(_)) => {}
            }
        }
        Err(WatchError::Compacted { oldest })
    }

    async fn watch_at(
        &self,
        turn: usize,
        request: &ApiRequest,
    ) -> Result<AnswerStream, WatchError> {
        let refused = match self.client.ask_at(turn, request).await {
            Ok(open) if open.status.is_success() => return Ok(open.into_stream(WATCH_SILENCE_MAX)),
            Ok(open) => open.read().await,
            Err(error) => Err(error),
        };

        let error = match refused {
            Ok(answer) => match oldest_revision(&answer) {
                Some(oldest) => return Err(WatchError::Compacted { oldest }),
                None => ApiError::refused(&answer),
            },
            Err(error) => error.into(),
        };
        Err(WatchError::Unavailable(error))
    }
}

/// Receiver for the frame of a push; `None` if the push needs its route.
fn frame_receiver(push: &Push) -> Option<To<'_>> {
    match &push.receiver {
        // A frame can't express the routes of goim.
        _ if push.ack.is_none() => None,
        Receiver::User(user) => Some(To::User(user)),
        Receiver::Topic(topic) => Some(To::Topic(topic)),
        Receiver::Everybody => None,
    }
}

fn cluster_state(answer: &Response) -> Result<ClusterState, ApiError> {
    let info: Info = serde_json::from_slice(&answer.body).map_err(ApiError::NotSwitchboard)?;
    let revision = answer
        .headers
        .get("x-revision")
        .and_then(|revision| revision.to_str().ok()?.parse().ok());

    match (info.cluster_id, revision) {
        (Some(id), Some(revision)) if revision > 0 => Ok(ClusterState { id, revision }),
        _ => Err(ApiError::ClusterUnknown),
    }
}

fn oldest_revision(answer: &Response) -> Option<u64> {
    let body: ErrorBody = serde_json::from_slice(&answer.body).ok()?;
    if body.error.code != ErrorCode::Compacted {
        return None;
    }
    body.more.get("oldest_revision")?.as_u64()
}

/// Text of a refusal.
fn problem(status: StatusCode, body: &[u8]) -> String {
    match serde_json::from_slice::<ErrorBody>(body) {
        Ok(body) => body.error.message,
        Err(_) => format!("it answered {status}"),
    }
}

/// Meaning of the answer to a push.
fn attempt(answer: &Response) -> Attempt {
    if answer.status.is_success() {
        return match serde_json::from_slice(&answer.body) {
            Ok(pushed) => attempt_of(&pushed),
            Err(error) => Attempt::Unavailable(format!("it is no API of Switchboard ({error})")),
        };
    }

    let why = problem(answer.status, &answer.body);
    let Ok(ErrorBody { error, more, .. }) = serde_json::from_slice(&answer.body) else {
        // A proxy can have a limit of its own.
        let is_too_large = answer.status == StatusCode::PAYLOAD_TOO_LARGE;
        return if is_too_large {
            Attempt::Refused(why)
        } else {
            Attempt::Unavailable(why)
        };
    };

    match error.code {
        ErrorCode::Offline => Attempt::Done(Outcome::Offline),
        ErrorCode::BadRequest | ErrorCode::TooLarge | ErrorCode::Conflict => Attempt::Refused(why),
        // A key without the role is a mistake of the operator and not of the message.
        ErrorCode::Forbidden if !more.contains_key("role") => Attempt::Refused(why),
        _ => Attempt::Unavailable(why),
    }
}

/// Meaning of the answer of goim's routes.
fn goim_attempt(answer: &Response) -> Attempt {
    let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let why = format!("code {} {}", body["code"], body["message"]);
    let data = &body["data"];
    let count = |name: &str| data[name].as_u64().unwrap_or(0);

    match answer.status {
        StatusCode::BAD_REQUEST => Attempt::Refused(why),
        status if !status.is_success() => attempt(answer),
        _ if body["code"] != 0 || data["unknown"].is_array() => Attempt::Unavailable(why),
        _ => match (count("delivered"), count("failed"), count("queued")) {
            (0, 0, 0) => Attempt::Done(Outcome::Offline),
            (0, 0, _) => Attempt::Done(Outcome::Accepted),
            (0, ..) => Attempt::Unreached(String::from("no connection was reached")),
            (_, 0, _) => Attempt::Done(Outcome::Delivered),
            _ => Attempt::Done(Outcome::Partial),
        },
    }
}

fn attempt_of(pushed: &PushAnswer) -> Attempt {
    match pushed.outcome {
        PushOutcome::Delivered => Attempt::Done(Outcome::Delivered),
        PushOutcome::Partial => Attempt::Done(Outcome::Partial),
        PushOutcome::Accepted => Attempt::Done(Outcome::Accepted),
        _ => {
            let is_refused = |status: TargetStatus| status == TargetStatus::Refused;
            if !pushed.results.is_empty()
                && pushed
                    .results
                    .iter()
                    .all(|target| is_refused(target.status))
            {
                return Attempt::Refused(String::from("the client rejects this message"));
            }

            let statuses = pushed
                .results
                .iter()
                .map(|target| target.status.as_str().to_owned());
            let statuses: Vec<String> = statuses.chain(pushed.unanswered.iter().cloned()).collect();
            Attempt::Unreached(format!(
                "no connection was reached: {}",
                statuses.join(", ")
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn answered(status: u16, body: &str) -> Attempt {
        let status = StatusCode::from_u16(status).unwrap();
        attempt(&Response {
            status,
            headers: HeaderMap::new(),
            body: Bytes::copy_from_slice(body.as_bytes()),
        })
    }

    fn refused(status: u16, code: &str, more: &str) -> Attempt {
        answered(
            status,
            &format!(r#"{{"error":{{"code":"{code}","message":"why","temporary":false}}{more}}}"#),
        )
    }

    #[test]
    fn only_a_fault_of_the_message_makes_a_dead_letter() {
        let why = String::from("why");
        assert_eq!(
            refused(404, "offline", r#","as_of_revision":9"#),
            Attempt::Done(Outcome::Offline)
        );
        for (status, code) in [
            (400, "bad_request"),
            (413, "too_large"),
            (422, "conflict"),
            (403, "forbidden"),
        ] {
            assert_eq!(
                refused(status, code, ""),
                Attempt::Refused(why.clone()),
                "{code}"
            );
        }
        for (status, code) in [
            (401, "unauthorized"),
            (404, "not_found"),
            (429, "rate_limited"),
            (503, "unavailable"),
        ] {
            assert_eq!(
                refused(status, code, ""),
                Attempt::Unavailable(why.clone()),
                "{code}"
            );
        }
        assert_eq!(
            refused(403, "forbidden", r#","role":"push""#),
            Attempt::Unavailable(why)
        );
        assert!(matches!(answered(502, "<html>"), Attempt::Unavailable(_)));
        assert!(matches!(answered(413, "<html>"), Attempt::Refused(_)));
        assert!(matches!(answered(200, "<html>"), Attempt::Unavailable(_)));
    }

    #[test]
    fn a_client_that_was_not_reached_may_be_reached_later() {
        let failed = |status: &str| {
            let result =
                format!(r#"{{"connection":"c-1-1","gateway":"g","epoch":1,"status":"{status}"}}"#);
            answered(
                200,
                &format!(
                    r#"{{"id":"m","outcome":"failed","delivered":0,"failed":1,"revision":5,"results":[{result}]}}"#
                ),
            )
        };
        assert_eq!(
            failed("timeout"),
            Attempt::Unreached(String::from("no connection was reached: timeout"))
        );
        assert!(matches!(failed("refused"), Attempt::Refused(_)));
    }

    #[test]
    fn filters_are_parameters_of_the_watch() {
        let offline_after = Some(Duration::from_secs(30));
        let filter = WatchFilter {
            types: Some("user.online".into()),
            prefix: Some("a&b".into()),
            offline_after,
            user: None,
        };
        let path = filter.path("9.1~8.0");
        assert_eq!(
            path,
            "/v1/watch?from_revision=9.1~8.0&types=user.online&prefix=a%26b&offline_after_ms=30000"
        );
    }
}
