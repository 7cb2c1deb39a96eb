//! Error answers of the API.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::Value;
use switchboard_directory::{OpRefused, Owner, Revision};
use switchboard_push::view::FreshnessError;
use switchboard_push::{NotStored, PushRefused};
use switchboard_wire::http::{Applied, ErrorBody, ErrorCode, ErrorDetail, OwnerBody};
use switchboard_wire::peer::Failure;
use switchboard_wire::stored::StoreError;

use crate::answer::{JSON, X_REVISION};

/// Answer with an error. The response keeps it as an extension, for the middleware.
#[derive(Debug, Clone)]
pub(super) struct Error {
    status: StatusCode,
    body: Box<ErrorBody>,
    revision: Option<Revision>,
    /// Name of the setting whose limit was exceeded, for the metric.
    pub(super) limit: Option<&'static str>,
}

impl Error {
    pub(super) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let mut error = ErrorDetail::new(code, shortened(message.into()));
        error.temporary = matches!(
            code,
            ErrorCode::RateLimited | ErrorCode::Unavailable | ErrorCode::Timeout
        );

        Self {
            status: StatusCode::from_u16(code.status()).expect("each code has a valid status"),
            body: Box::new(error.into()),
            revision: None,
            limit: None,
        }
    }

    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::BadRequest, message)
    }

    pub(super) fn too_large(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::TooLarge, message)
    }

    /// Sets the exceeded limit by the name of its setting.
    pub(super) fn with_limit(mut self, limit: &'static str) -> Self {
        self.limit = Some(limit);
        self
    }

    pub(super) fn http_status(&self) -> StatusCode {
        self.status
    }

    pub(super) fn is_temporary(&self) -> bool {
        self.body.error.temporary
    }

    pub(super) fn message(&self) -> &str {
        &self.body.error.message
    }

    /// Attributes a body that is too large to the setting for pushes. Other errors stay the same.
    pub(super) fn for_push_body(self) -> Self {
        if self.status == StatusCode::PAYLOAD_TOO_LARGE {
            self.with_limit("push_bytes_max")
        } else {
            self
        }
    }

    /// Error for a method that a path does not have.
    pub(super) fn no_method(method: &axum::http::Method, uri: &axum::http::Uri) -> Self {
        Self::new(
            ErrorCode::MethodNotAllowed,
            format!("{method} is not offered on {}", uri.path()),
        )
    }

    /// Error for a user or connection that is offline, which is exact at the revision `as_of`.
    pub(super) fn offline(message: impl Into<String>, as_of: Revision) -> Self {
        let mut error = Self::new(ErrorCode::Offline, message).with("as_of_revision", as_of);
        error.revision = Some(as_of);
        error
    }

    /// Replaces the default status of the error code.
    pub(super) fn status(mut self, status: StatusCode) -> Self {
        self.status = status;
        self
    }

    /// Sets whether a retry may help, if the code alone does not determine that.
    pub(super) fn temporary(mut self, temporary: bool) -> Self {
        self.body.error.temporary = temporary;
        self
    }

    /// Adds a field to the body.
    pub(super) fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.body.more.insert(name.to_owned(), value.into());
        self
    }

    /// Sets whether a write took effect.
    pub(super) fn applied(mut self, applied: Applied) -> Self {
        self.body.error.applied = Some(applied);
        self
    }

    /// Whether a write certainly took no effect.
    pub(super) fn had_no_effect(&self) -> bool {
        self.body.error.applied == Some(Applied::No)
    }

    /// Says of a temporary refusal that no handler has seen the request.
    pub(super) fn repeatable(self) -> Self {
        if self.body.error.temporary {
            self.applied(Applied::No)
        } else {
            self
        }
    }

    /// Adds the API address of the leader.
    pub(super) fn leader(mut self, api: Option<String>) -> Self {
        self.body.error.leader = api;
        self
    }

    /// Body of the error, as part of a larger answer.
    pub(super) fn into_body(self) -> ErrorBody {
        *self.body
    }

    /// Error for a failed write.
    pub(super) fn of_write(failure: &Failure) -> Self {
        let message = failure.to_string();
        let (code, applied) = match failure {
            Failure::NotLeader { .. }
            | Failure::NoQuorum
            | Failure::NoSpace { .. }
            | Failure::ShutOut { .. } => (ErrorCode::Unavailable, Applied::No),
            Failure::Overloaded => (ErrorCode::RateLimited, Applied::No),
            Failure::Ignored { .. } => (ErrorCode::Conflict, Applied::No),
            Failure::Refused { .. } => (ErrorCode::BadRequest, Applied::No),
            Failure::Unknown => (ErrorCode::Unavailable, Applied::Unknown),
        };
        Self::new(code, message).applied(applied)
    }

    /// Error for a failed read. It has no field `applied`.
    pub(super) fn of_read(failure: &Failure) -> Self {
        let mut error = Self::of_write(failure);
        error.body.error.applied = None;
        error
    }

    /// Error for a failed write to the message store.
    pub(super) fn of_store(failure: &StoreError) -> Self {
        let applied = if matches!(failure, StoreError::Unknown(_)) {
            Applied::Unknown
        } else {
            Applied::No
        };
        Self::of_store_read(failure).applied(applied)
    }

    /// Error for a failed read of the message store.
    pub(super) fn of_store_read(failure: &StoreError) -> Self {
        Self::new(ErrorCode::Unavailable, failure.to_string()).with("cause", "message_store")
    }

    /// Error for a refused operation of a batch.
    pub(super) fn of_op(refused: &OpRefused) -> ErrorDetail {
        let code = match refused {
            OpRefused::ConnectionLimit { .. } => ErrorCode::ConnectionLimit,
            OpRefused::SerialReused | OpRefused::Conflict { .. } | OpRefused::Superseded { .. } => {
                ErrorCode::Conflict
            }
            OpRefused::TopicLimit => ErrorCode::TooLarge,
            OpRefused::Banned(_) => ErrorCode::Forbidden,
            OpRefused::NotFound => ErrorCode::NotFound,
            OpRefused::VersionMismatch { .. } => ErrorCode::Fenced,
            OpRefused::Invalid(_) => ErrorCode::BadRequest,
        };

        let mut error = Self::new(code, refused.to_string()).into_body().error;
        match refused {
            OpRefused::Conflict { owner } => {
                error.temporary = !owner.live;
                error.owner = Some(Box::new(owner_body(owner)));
            }
            // The caller can read the current version and try again.
            OpRefused::VersionMismatch { .. } => error.temporary = true,
            _ => {}
        }
        error
    }
}

/// Message without its middle, if it quotes a long text of the caller.
pub(super) fn shortened(message: String) -> String {
    const END_BYTES: usize = 512;
    if message.len() <= 2 * END_BYTES {
        return message;
    }

    let start = message.floor_char_boundary(END_BYTES);
    let end = message.floor_char_boundary(message.len() - END_BYTES);
    format!("{}…{}", &message[..start], &message[end..])
}

fn owner_body(owner: &Owner) -> OwnerBody {
    let mut body = OwnerBody::default();
    body.connection = owner.id.to_string();
    body.gateway = owner.gateway.to_string();
    body.device = Some(owner.device.to_string()).filter(|device| !device.is_empty());
    body.granted = owner.granted;
    body.live = owner.live;
    body
}

impl From<PushRefused> for Error {
    fn from(refused: PushRefused) -> Self {
        let message = refused.to_string();
        match refused {
            PushRefused::Offline {
                as_of,
                is_stale: true,
                ..
            } => Self::offline(message, as_of).with("stale", true),
            PushRefused::Offline {
                as_of, queued: 0, ..
            } => Self::offline(message, as_of),
            PushRefused::Offline { as_of, queued, .. } => {
                let message = format!(
                    "{message}; the message is queued for disconnected clients, which may resume"
                );
                Self::offline(message, as_of).with("queued", queued)
            }
            PushRefused::Fenced { epoch } => {
                Self::new(ErrorCode::Fenced, message).with("epoch", epoch)
            }
            PushRefused::Unavailable(_) | PushRefused::Unreached { .. } => {
                Self::new(ErrorCode::Unavailable, message).applied(Applied::No)
            }
            PushRefused::Busy { .. } => {
                Self::new(ErrorCode::RateLimited, message).applied(Applied::No)
            }
            PushRefused::Timeout => {
                Self::new(ErrorCode::Timeout, message).applied(Applied::Unknown)
            }
            PushRefused::NotStored(NotStored::Store(failure)) => Self::of_store(&failure),
            PushRefused::NotStored(NotStored::NoRule) | PushRefused::Unlisted { .. } => {
                Self::new(ErrorCode::Conflict, message).applied(Applied::No)
            }
            PushRefused::NotStored(NotStored::LimitedRate) => Self::bad_request(message),
            PushRefused::NotStored(
                NotStored::LargeMessage { .. } | NotStored::LargeRequest { .. },
            ) => Self::too_large(message),
            PushRefused::KeyReused { partly } => {
                let applied = if partly {
                    Applied::Unknown
                } else {
                    Applied::No
                };
                Self::new(ErrorCode::Conflict, message)
                    .status(StatusCode::UNPROCESSABLE_ENTITY)
                    .applied(applied)
            }
        }
    }
}

impl From<FreshnessError> for Error {
    fn from(stale: FreshnessError) -> Self {
        Self::new(ErrorCode::Unavailable, stale.to_string())
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let body = serde_json::to_vec(&self.body).expect("an error has a JSON form");
        let mut response = (self.status, [(header::CONTENT_TYPE, JSON)], body).into_response();

        let headers = response.headers_mut();
        if matches!(
            self.body.error.code,
            ErrorCode::Unavailable | ErrorCode::RateLimited
        ) {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if self.status == StatusCode::UNSUPPORTED_MEDIA_TYPE {
            headers.insert(
                header::ACCEPT_ENCODING,
                HeaderValue::from_static("identity"),
            );
        }
        if let Some(revision) = self.revision {
            headers.insert(X_REVISION, revision.into());
        }

        response.extensions_mut().insert(self);
        response
    }
}
