//! Answers of one API, complete or as a stream, and the reasons for a missing one.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::{HeaderMap, StatusCode};
use switchboard_deadline::Deadline;

/// Maximum size of an answer, in bytes. The largest one is a look-up of 10,000 users.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Maximum size of an error, in bytes.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// Maximum length of a line in a stream, in bytes.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Maximum silence of a watch, which has a line at least every 10 s.
pub const WATCH_SILENCE_MAX: Duration = Duration::from_secs(20);

/// Complete answer.
#[derive(Debug, Clone)]
pub struct Response {
    /// Status. An error status is an answer, too.
    pub status: StatusCode,
    /// Headers.
    pub headers: HeaderMap,
    /// Body.
    pub body: Bytes,
}

/// Reason for a missing answer.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{why}")]
pub struct NoAnswer {
    /// Kind of the failure.
    pub kind: NoAnswerKind,
    /// Text for people, with the address of the API.
    pub why: String,
    /// Whether the API may have received the request.
    pub was_sent: bool,
}

/// Kind of a [`NoAnswer`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoAnswerKind {
    /// The URL can't be used.
    Url,
    /// There is no connection.
    Connect {
        /// `host:port`.
        address: String,
    },
    /// A listener of Switchboard other than its API has refused the request.
    WrongPort,
    /// The answer did not arrive in time.
    Timeout,
    /// The connection broke.
    Broken,
    /// The answer can't be used.
    Other,
}

impl NoAnswer {
    /// Creates the failure of a request that went to one address.
    pub fn new(kind: NoAnswerKind, why: impl Into<String>) -> Self {
        let is_unsent = matches!(
            kind,
            NoAnswerKind::Url | NoAnswerKind::Connect { .. } | NoAnswerKind::WrongPort
        );
        Self {
            kind,
            why: why.into(),
            was_sent: !is_unsent,
        }
    }

    pub(super) fn late(address: &str, within: Duration) -> Self {
        let why = format!("no answer from {address} within {within:?}");
        Self::new(NoAnswerKind::Timeout, why)
    }

    pub(super) fn broken(address: &str, cause: impl Display) -> Self {
        let why = format!("the connection to {address} broke: {cause}");
        Self::new(NoAnswerKind::Broken, why)
    }

    fn too_long(address: &str, limit: usize) -> Self {
        let why = format!("the answer of {address} is longer than {limit} bytes");
        Self::new(NoAnswerKind::Other, why)
    }
}

#[derive(Debug)]
enum Body {
    /// Body of an HTTP response.
    Arriving(Incoming),
    /// Body of a frame.
    Complete(Bytes),
}

/// Answer whose body is still unread.
#[derive(Debug)]
pub struct OpenAnswer {
    /// Status.
    pub status: StatusCode,
    /// Headers.
    pub headers: HeaderMap,
    body: Body,
    /// `host:port`.
    address: Arc<str>,
    /// Time limit of the whole request, and its end.
    within: Duration,
    deadline: Deadline,
}

impl OpenAnswer {
    pub(super) fn new(
        answer: hyper::Response<Incoming>,
        address: Arc<str>,
        within: Duration,
        deadline: Deadline,
    ) -> Self {
        let (head, body) = answer.into_parts();
        Self {
            status: head.status,
            headers: head.headers,
            body: Body::Arriving(body),
            address,
            within,
            deadline,
        }
    }

    /// Answer that has come in a frame.
    pub(super) fn complete(answer: Response, address: Arc<str>, deadline: Deadline) -> Self {
        Self {
            status: answer.status,
            headers: answer.headers,
            body: Body::Complete(answer.body),
            address,
            within: Duration::ZERO,
            deadline,
        }
    }

    /// Reads the whole body, within the time limit of the request.
    ///
    /// # Errors
    /// If the body is late, too long or incomplete.
    pub async fn read(self) -> Result<Response, NoAnswer> {
        let limit = if self.status.is_success() {
            ANSWER_BYTES_MAX
        } else {
            ERROR_BYTES_MAX
        };
        let body = match self.body {
            Body::Complete(body) => body,
            Body::Arriving(body) => {
                let whole = Limited::new(body, limit).collect();
                match self.deadline.limit(whole).await {
                    Ok(Ok(body)) => body.to_bytes(),
                    Ok(Err(error)) if error.is::<LengthLimitError>() => {
                        return Err(NoAnswer::too_long(&self.address, limit));
                    }
                    Ok(Err(error)) => return Err(NoAnswer::broken(&self.address, error)),
                    Err(_) => return Err(NoAnswer::late(&self.address, self.within)),
                }
            }
        };

        Ok(Response {
            status: self.status,
            headers: self.headers,
            body,
        })
    }

    /// Turns the body into a stream, which has no time limit except that for each of its parts.
    pub fn into_stream(self, silence_max: Duration) -> AnswerStream {
        AnswerStream {
            answer: self,
            buffer: BytesMut::new(),
            silence_max,
            silence: None,
        }
    }

    /// Waits for the next part; `None` after the last. `deadline` is the end of `within`.
    async fn next_part(
        &mut self,
        deadline: Deadline,
        within: Duration,
    ) -> Result<Option<Bytes>, NoAnswer> {
        let body = match &mut self.body {
            Body::Arriving(body) => body,
            Body::Complete(rest) => return Ok((!rest.is_empty()).then(|| std::mem::take(rest))),
        };

        loop {
            match deadline.limit(body.frame()).await {
                Ok(Some(Ok(frame))) => {
                    if let Ok(part) = frame.into_data() {
                        return Ok(Some(part));
                    }
                }
                Ok(Some(Err(error))) => return Err(NoAnswer::broken(&self.address, error)),
                Ok(None) => return Ok(None),
                Err(_) => return Err(NoAnswer::late(&self.address, within)),
            }
        }
    }
}

/// Body that is still arriving. A caller reads either its parts or its lines.
#[derive(Debug)]
pub struct AnswerStream {
    answer: OpenAnswer,
    /// Bytes after the last line.
    buffer: BytesMut,
    silence_max: Duration,
    /// Deadline of the next part, counted from the first wait for it.
    silence: Option<Deadline>,
}

impl AnswerStream {
    /// Headers of the answer.
    pub fn headers(&self) -> &HeaderMap {
        &self.answer.headers
    }

    /// Waits for the next part; `None` after the last. Cancel-safe.
    ///
    /// # Errors
    /// If the stream is silent for too long, or breaks.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, NoAnswer> {
        let silence = *self
            .silence
            .get_or_insert_with(|| Deadline::after(self.silence_max));
        let part = self.answer.next_part(silence, self.silence_max).await?;

        self.silence = None;
        Ok(part)
    }

    /// Waits for the next complete line; `None` after the last. Cancel-safe.
    ///
    /// # Errors
    /// Those of [`Self::chunk`], and if a line is too long.
    pub async fn line(&mut self) -> Result<Option<Bytes>, NoAnswer> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.buffer[searched..]
                .iter()
                .position(|byte| *byte == b'\n')
            {
                let line = self.buffer.split_to(searched + end).freeze();
                self.buffer.advance(1);
                return Ok(Some(line));
            }

            searched = self.buffer.len();
            if searched > LINE_BYTES_MAX {
                return Err(NoAnswer::too_long(&self.answer.address, LINE_BYTES_MAX));
            }

            match self.chunk().await? {
                Some(part) => self.buffer.extend_from_slice(&part),
                None => return Ok(None),
            }
        }
    }
}
