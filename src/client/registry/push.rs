//! Pushes of a registry: their receivers, encoding and results.

use std::borrow::Cow;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::{HeaderMap, StatusCode};
use serde_json::value::{RawValue, to_raw_value};
use switchboard_wire::http::{ErrorCode, PushAnswer, PushBody, PushOutcome};
use switchboard_wire::session_stream::{PushRequest, Receivers};
use tokio::sync::oneshot;

use super::Registration;
use super::state::{EncodedPush, PushResponse, PushResult};
use crate::apis::Response;
use crate::{Checked, Error, Push};

/// Time for the result of a push, besides its own wait for the receivers.
const RESULT_WITHIN: Duration = Duration::from_secs(20);

/// Receivers of a push on the session stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum To<'a> {
    /// All connections of a user.
    User(&'a str),
    /// One connection.
    Connection(&'a str),
    /// All subscribers of a topic.
    Topic(&'a str),
    /// All subscribers of these topics, each once.
    Topics(&'a [&'a str]),
    /// The process with this session.
    Session(&'a str),
    /// Every connection of the app.
    Everybody,
}

impl To<'_> {
    fn owned(self) -> Receivers {
        match self {
            Self::User(user) => Receivers::User(user.to_owned()),
            Self::Connection(id) => Receivers::Connection(id.to_owned()),
            Self::Topic(topic) => Receivers::Topic(topic.to_owned()),
            Self::Topics(names) => Receivers::Topics(names.iter().map(|&n| n.into()).collect()),
            Self::Session(id) => Receivers::Session(id.to_owned()),
            Self::Everybody => Receivers::All(true),
        }
    }
}

impl Push {
    /// Leaves out a socket of this process, as the author of a message to its room. A socket that
    /// is served without a grant, during an outage, has no connection that could be left out.
    #[must_use]
    pub fn except_socket(mut self, registration: &Registration) -> Self {
        self.body.except.extend(registration.connection());
        self
    }

    pub(super) fn encode(
        &self,
        to: To<'_>,
        new_key: impl FnOnce() -> String,
    ) -> Result<EncodedPush, Error> {
        if self.epoch.is_some() {
            return Err(Error::argument(
                "epoch: only for the HTTP API; the id of a connection has its epoch",
            ));
        }

        // A binary payload follows its frame.
        let base64 = self.body.data_b64.as_deref();
        let binary = base64.map(|text| STANDARD.decode(text).expect("Push::bytes has encoded it"));
        let push = match base64 {
            None => Cow::Borrowed(&self.body),
            Some(_) => Cow::Owned(PushBody {
                data_b64: None,
                ..self.body.clone()
            }),
        };

        let to = to.owned();
        let request = PushRequest {
            to: &to,
            idempotency_key: self
                .key
                .as_deref()
                .map_or_else(|| new_key().into(), Cow::from),
            push: &push,
        };
        let body = to_raw_value(&request).expect("texts and JSON have a JSON form");

        // The carrier counts a binary payload with the length of its base64.
        let json = self.body.data.as_deref().map(RawValue::get);
        let payload_bytes = base64.or(json).map_or(0, str::len);
        Ok(EncodedPush {
            to,
            body,
            binary: binary.map(Bytes::from),
            payload_bytes,
            within: RESULT_WITHIN + Duration::from_millis(self.body.timeout_ms.unwrap_or(0)),
        })
    }
}

/// Result of a push that is on its way. The push goes on if this future is dropped.
///
/// The errors are those of [`Client::push`](crate::Client::push).
#[derive(Debug)]
pub struct PendingPush(oneshot::Receiver<PushResult>);

impl PendingPush {
    pub(super) fn new(result: oneshot::Receiver<PushResult>) -> Self {
        Self(result)
    }

    /// Waits for the result, and also tells whether new clients may have been missed, and which
    /// replies are lacking.
    ///
    /// # Errors
    /// Those of the plain result.
    pub async fn checked(self) -> Result<Checked<PushAnswer>, Error> {
        Ok(self.await?.into())
    }
}

impl Future for PendingPush {
    type Output = Result<PushAnswer, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let result = ready!(Pin::new(&mut self.0).poll(cx));
        Poll::Ready(answer_of(&result.map_err(dropped)??))
    }
}

fn dropped(_: oneshot::error::RecvError) -> Error {
    Error::without_answer("the registry was dropped".to_owned(), true)
}

fn answer_of(response: &PushResponse) -> Result<PushAnswer, Error> {
    let answer: PushAnswer =
        serde_json::from_str(&response.body).map_err(|error| Error::Unknown {
            why: format!("the response can't be read: {error}"),
        })?;
    if response.was_lost && answer.outcome == PushOutcome::Failed {
        let why = "the first attempt had no response, and the next one reached nobody";
        return Err(Error::without_answer(why.to_owned(), true));
    }
    Ok(answer)
}

/// Error of a response. After a lost attempt, no error shows that the push has not arrived.
pub(super) fn error_of(status: u16, body: &str, was_lost: bool) -> Error {
    let response = Response {
        status: StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY),
        headers: HeaderMap::new(),
        body: Bytes::copy_from_slice(body.as_bytes()),
    };

    match Error::of_answer("the carrier", &response, true) {
        unknown @ Error::Unknown { .. } => unknown,
        error if was_lost => Error::without_answer(error.to_string(), true),
        error => error,
    }
}

/// Error of a push that is not sent for its size.
pub(super) fn too_large(bytes: usize, max: usize) -> Error {
    let mut error = Error::argument(format!(
        "the push is too large: {bytes} bytes; at most {max}"
    ));
    if let Error::Refused { body, .. } = &mut error {
        body.error.code = ErrorCode::TooLarge;
    }
    error
}
