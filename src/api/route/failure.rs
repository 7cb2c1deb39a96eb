//! Responses without success, by status and code.

use switchboard_wire::http::ErrorCode;

/// Response without success.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) status: u16,
    pub(crate) code: ErrorCode,
    pub(crate) meaning: &'static str,
}

const fn failure(status: u16, code: ErrorCode, meaning: &'static str) -> Failure {
    Failure {
        status,
        code,
        meaning,
    }
}

pub(crate) const BAD_REQUEST: Failure =
    failure(400, ErrorCode::BadRequest, "The request is invalid.");
pub(crate) const UNAUTHORIZED: Failure = failure(
    401,
    ErrorCode::Unauthorized,
    "The request has no valid key.",
);
pub(crate) const FORBIDDEN: Failure = failure(
    403,
    ErrorCode::Forbidden,
    "The key does not allow the request.",
);
pub(crate) const NOT_FOUND: Failure =
    failure(404, ErrorCode::NotFound, "The object does not exist.");
pub(crate) const OFFLINE: Failure = failure(
    404,
    ErrorCode::Offline,
    "Nobody is connected. This is exact at `as_of_revision`.",
);
pub(crate) const LATE_BODY: Failure =
    failure(408, ErrorCode::Timeout, "The body did not arrive in time.");
pub(crate) const CONFLICT: Failure = failure(
    409,
    ErrorCode::Conflict,
    "The current state does not allow the request.",
);
pub(crate) const COMPACTED: Failure = failure(
    410,
    ErrorCode::Compacted,
    "This revision is no longer retained.",
);
pub(crate) const FENCED: Failure = failure(
    412,
    ErrorCode::Fenced,
    "The epoch or version is another one.",
);
pub(crate) const TOO_LARGE: Failure = failure(413, ErrorCode::TooLarge, "The body is too large.");
pub(crate) const LONG_TARGET: Failure =
    failure(414, ErrorCode::TooLarge, "Path and query are too long.");
pub(crate) const COMPRESSED: Failure =
    failure(415, ErrorCode::BadRequest, "The body is compressed.");
pub(crate) const KEY_REUSED: Failure = failure(
    422,
    ErrorCode::Conflict,
    "The `Idempotency-Key` was used with another body.",
);
pub(crate) const RATE_LIMITED: Failure =
    failure(429, ErrorCode::RateLimited, "There are too many requests.");
pub(crate) const LARGE_HEADERS: Failure =
    failure(431, ErrorCode::TooLarge, "The headers are too large.");
pub(crate) const NOT_OFFERED: Failure = failure(
    501,
    ErrorCode::NotImplemented,
    "This process or version does not offer the route.",
);
pub(crate) const UNAVAILABLE: Failure = failure(
    503,
    ErrorCode::Unavailable,
    "The state is not known, or the request is not possible now.",
);
pub(crate) const TIMEOUT: Failure = failure(
    504,
    ErrorCode::Timeout,
    "The result did not arrive in time.",
);
