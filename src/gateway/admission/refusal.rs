//! HTTP response that refuses a client before its upgrade.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, Response, StatusCode, header};
use switchboard_runtime::{clock, random};
use switchboard_wire::client::ServerFrame;
use switchboard_wire::close::CloseCode;
use switchboard_wire::http::{ErrorBody, ErrorCode, ErrorDetail};

/// `Retry-After` of temporary refusals, in seconds.
const RETRY_AFTER_S: &str = "1";

/// Maximum number of other gateways that a refusal names.
const ALTERNATIVES_MAX: usize = 8;

/// HTTP response that refuses an upgrade.
pub(crate) struct Refusal {
    status: StatusCode,
    code: ErrorCode,
    message: String,
    temporary: bool,
    /// URLs of gateways that accept clients.
    alternatives: Vec<Arc<str>>,
    /// Further field beside `error`.
    number: Option<(&'static str, u64)>,
    /// Label of the metric.
    pub(crate) result: &'static str,
}

impl Refusal {
    pub(crate) fn new(
        status: StatusCode,
        code: ErrorCode,
        message: &str,
        result: &'static str,
    ) -> Self {
        Self {
            status,
            code,
            message: message.to_owned(),
            temporary: false,
            alternatives: Vec::new(),
            number: None,
            result,
        }
    }

    /// Refusal by a gateway that accepts no clients at present.
    pub(crate) fn unavailable(why: &str) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            ErrorCode::Unavailable,
            why,
            "unavailable",
        )
        .temporary()
    }

    /// Marks the refusal as temporary, so that the client tries again later. It needs a new
    /// connection for that, which a load balancer can lead to another gateway.
    pub(crate) fn temporary(mut self) -> Self {
        self.temporary = true;
        self
    }

    /// Names other gateways that accept clients now. Each refusal starts at a random one and names
    /// a few, because many clients may be refused at once.
    pub(super) fn alternatives(mut self, mut urls: Vec<Arc<str>>) -> Self {
        let first = usize::try_from(random::below(urls.len() as u64)).unwrap_or(0);
        urls.rotate_left(first);
        urls.truncate(ALTERNATIVES_MAX);
        self.alternatives = urls;
        self
    }

    /// Adds a field beside `error`.
    pub(crate) fn with(self, name: &'static str, number: u64) -> Self {
        Self {
            number: Some((name, number)),
            ..self
        }
    }

    /// Whether the status is 503, after which a proxy can try another gateway.
    pub(crate) fn is_unavailable(&self) -> bool {
        self.status == StatusCode::SERVICE_UNAVAILABLE
    }

    /// The same refusal as a frame, if it is temporary.
    pub(crate) fn goodbye(&self, after: Duration) -> Option<ServerFrame> {
        self.temporary.then(|| ServerFrame::Goodbye {
            code: CloseCode::Overloaded.code(),
            reason: CloseCode::Overloaded.reason().to_owned(),
            message: Some(self.message.clone()),
            reconnect: true,
            after_ms: clock::millis(after),
            redirect: self.alternatives.first().map(ToString::to_string),
        })
    }

    pub(crate) fn response(self) -> Response<Body> {
        let Self {
            status,
            code,
            message,
            temporary,
            alternatives,
            number,
            ..
        } = self;

        let mut error = ErrorDetail::new(code, message);
        error.temporary = temporary;

        let urls = (!alternatives.is_empty())
            .then(|| ("gateways".to_owned(), serde_json::json!(alternatives)));
        let number = number.map(|(name, number)| (name.to_owned(), number.into()));
        let mut body = ErrorBody::from(error);
        body.more.extend(urls.into_iter().chain(number));
        let body = serde_json::to_vec(&body);

        let mut response = Response::new(Body::from(body.expect("an error has a JSON form")));
        *response.status_mut() = status;

        let headers = response.headers_mut();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/json"),
        );
        if temporary {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static(RETRY_AFTER_S));
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if status == StatusCode::UPGRADE_REQUIRED {
            headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
            headers.insert(
                header::SEC_WEBSOCKET_VERSION,
                HeaderValue::from_static("13"),
            );
        }

        response
    }
}
