//! Authorization service of the operator, which replaces tokens and decides which clients may
//! connect.
//!
//! The service receives the credentials of a client and returns the claims that a token would
//! contain. If the service is slow or broken or has too many requests, the client is not rejected
//! but told to return later. The gateway limits concurrent and waiting requests, so a flood of
//! clients does not flood the service.

use std::time::Duration;

use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};
use switchboard_deadline::Deadline;
use switchboard_push::trace::{Trace, UPSTREAM_LOG, log_hop, log_traced};
use switchboard_runtime::clock;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::net::http::{Client, ClientError, Response};
use switchboard_wire::http::{AdmissionBody, InApp};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::attributes::RequestAttributes;
use super::service::{PostContext, Service, json};
use super::verdict;
use crate::metrics::GatewayMetrics;
use crate::settings::UpstreamSettings;
use crate::tokens::{Grant, TokenError};

/// Connection to the authorization service.
#[derive(Debug)]
pub(crate) struct AuthService {
    service: Service,
    gateway: String,
    within: Duration,
    metrics: GatewayMetrics,
    /// Limit of the requests that wait or are in flight.
    open: Semaphore,
    /// Limit of the requests in flight.
    in_flight: Semaphore,
    invalid_responses: LogThrottle,
}

/// Identity and credentials that a client claims.
#[derive(Debug, Default)]
pub(crate) struct ClientClaims<'a> {
    pub(crate) token: Option<&'a str>,
    pub(crate) app: Option<&'a str>,
    pub(crate) user: Option<&'a str>,
    pub(crate) device: Option<&'a str>,
    pub(crate) topics: &'a [String],
    /// Connection id, if the client is connected and refreshes its permissions.
    pub(crate) connection: Option<String>,
    /// Name of another protocol that the client speaks, and its authentication message there.
    pub(crate) foreign: Option<(&'static str, &'a [u8])>,
}

/// Permissions in an answer of the service. The inner error is for claims that have expired.
pub(crate) type Decision<T> = Result<Result<T, AdmissionError>, InvalidResponse>;

/// Fault of a response that admits a client.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidResponse {
    #[error("no JSON object: {0}")]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Claims(#[from] TokenError),
    #[error("{name} has to be {expected}")]
    Field {
        name: &'static str,
        expected: &'static str,
    },
}

/// Reason for which a client may not connect. The message is for the client and never contains a
/// part of a token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct AdmissionError {
    pub(crate) kind: AdmissionErrorKind,
    /// Label of the metric.
    pub(crate) reason: &'static str,
    message: String,
}

/// Kind of an [`AdmissionError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AdmissionErrorKind {
    /// The credentials were rejected.
    Unauthorized,
    /// The client is known but may not connect.
    Forbidden,
    /// There is no decision at present.
    Temporary,
}

impl From<TokenError> for AdmissionError {
    fn from(refused: TokenError) -> Self {
        let kind = if refused.is_temporary() {
            AdmissionErrorKind::Temporary
        } else {
            AdmissionErrorKind::Unauthorized
        };
        Self {
            kind,
            reason: refused.reason(),
            message: refused.to_string(),
        }
    }
}

impl AdmissionError {
    /// Refusal of a client whose app does not admit it.
    pub(crate) fn of_app(message: String) -> Self {
        Self {
            kind: AdmissionErrorKind::Forbidden,
            reason: "app",
            message,
        }
    }

    pub(crate) fn temporary(reason: &'static str, message: &str) -> Self {
        Self {
            kind: AdmissionErrorKind::Temporary,
            reason,
            message: message.to_owned(),
        }
    }
}

impl AuthService {
    /// Creates the connection, if an authorization service is configured.
    pub(crate) fn new(
        settings: &UpstreamSettings,
        gateway: &str,
        metrics: &GatewayMetrics,
    ) -> Option<Self> {
        Some(Self {
            service: Service::new(
                settings.connect_url.clone()?,
                settings.signer.clone(),
                Client::confidential(),
            ),
            gateway: gateway.to_owned(),
            within: settings.timeout,
            metrics: metrics.clone(),
            open: Semaphore::new(settings.limits.connecting_max),
            in_flight: Semaphore::new(settings.limits.under_way_max),
            invalid_responses: LogThrottle::default(),
        })
    }

    /// Asks the service for the permissions of a client.
    pub(crate) async fn ask(
        &self,
        claimed: &ClientClaims<'_>,
        attributes: &RequestAttributes,
    ) -> Result<Grant, AdmissionError> {
        self.ask_for(claimed, attributes, granted).await
    }

    /// Asks the service for permissions that `grant` reads from the claims in the answer.
    pub(crate) async fn ask_for<T>(
        &self,
        claimed: &ClientClaims<'_>,
        attributes: &RequestAttributes,
        grant: impl Fn(Map<String, Value>) -> Decision<T>,
    ) -> Result<T, AdmissionError> {
        let began = Instant::now();
        let post = PostContext::new(attributes.trace.as_deref());
        let mut decided = self.decide(claimed, attributes, &post, grant).await;
        if attributes.is_withheld
            && let Err(denied) = &mut decided
            && denied.kind != AdmissionErrorKind::Temporary
        {
            denied.message += "; the cookies and headers of this page count only if \
                               --client-allowed-origins lists its origin";
        }

        let result = decided
            .as_ref()
            .map_or_else(|denied| denied.reason, |_| "ok");
        self.metrics
            .upstream_asked("authorize", result, Some(began.elapsed()));
        let connection = claimed.connection.as_deref();
        log_hop!(
            UPSTREAM_LOG,
            &post.trace,
            kind = "authorize",
            connection,
            result,
            "asked the upstream"
        );

        decided
    }

    async fn decide<T>(
        &self,
        claimed: &ClientClaims<'_>,
        attributes: &RequestAttributes,
        post: &PostContext,
        grant: impl Fn(Map<String, Value>) -> Decision<T>,
    ) -> Result<T, AdmissionError> {
        let Ok(_open) = self.open.try_acquire() else {
            return Err(AdmissionError::temporary(
                "overloaded",
                "too many clients connect at once; try again",
            ));
        };

        // A message that is no text is encoded.
        let text = claimed
            .foreign
            .and_then(|(_, body)| std::str::from_utf8(body).ok());
        let encoded = claimed
            .foreign
            .filter(|_| text.is_none())
            .map(|(_, body)| STANDARD.encode(body));
        let body = AdmissionBody {
            protocol: claimed.foreign.map(|(protocol, _)| protocol),
            body: text,
            body_b64: encoded.as_deref(),
            kind: "authorize",
            gateway: &self.gateway,
            user: claimed.user,
            device: claimed.device,
            topics: claimed.topics,
            connection: claimed.connection.as_deref(),
            token: claimed.token,
            remote: attributes.remote.as_deref(),
            origin: attributes.origin.as_deref(),
            user_agent: attributes.user_agent.as_deref(),
            cookie: attributes.cookie.as_deref(),
            headers: &attributes.headers,
            query: &attributes.query,
        };
        let body = json(&InApp::new(claimed.app, body));

        let no_answer = || {
            AdmissionError::temporary(
                "no_answer",
                "whether you may connect can't be found out now; try again",
            )
        };
        let deadline = Deadline::after(self.within);
        let _in_flight = deadline
            .limit(self.in_flight.acquire())
            .await
            .map_err(|_| no_answer())?;

        let left = deadline.left();
        read(
            self.service.post(post, body, left).await,
            &post.trace,
            no_answer,
            grant,
            &self.invalid_responses,
        )
    }
}

fn read<T>(
    answered: Result<Response, ClientError>,
    trace: &Trace,
    no_answer: impl Fn() -> AdmissionError,
    grant: impl Fn(Map<String, Value>) -> Decision<T>,
    invalid_responses: &LogThrottle,
) -> Result<T, AdmissionError> {
    let answer = answered.map_err(|_| no_answer())?;
    let denied = |kind, reason, usual: &str| {
        let told = verdict::message(&answer.body);
        AdmissionError {
            kind,
            reason,
            message: told.unwrap_or_else(|| usual.to_owned()),
        }
    };

    match answer.status {
        StatusCode::OK => match claims(&answer.body).and_then(grant) {
            Ok(decided) => decided,
            Err(why) => {
                if invalid_responses.is_due() {
                    log_traced!(
                        WARN,
                        Some(trace),
                        %why,
                        "the authorization service sent an invalid response"
                    );
                }
                Err(no_answer())
            }
        },
        StatusCode::UNAUTHORIZED => Err(denied(
            AdmissionErrorKind::Unauthorized,
            "unauthorized",
            "you may not connect with these credentials",
        )),
        StatusCode::FORBIDDEN => Err(denied(
            AdmissionErrorKind::Forbidden,
            "forbidden",
            "you may not connect",
        )),
        status => {
            log_traced!(DEBUG, Some(trace), %status, "the authorization service made no decision");
            Err(no_answer())
        }
    }
}

fn claims(body: &[u8]) -> Result<Map<String, Value>, InvalidResponse> {
    Ok(serde_json::from_slice(body)?)
}

/// Reads the permissions of a client from the claims in a response.
pub(crate) fn granted(mut claims: Map<String, Value>) -> Decision<Grant> {
    // Services that issue no tokens call this claim `user`.
    let user_claim = if claims.contains_key("user") {
        "user"
    } else {
        "sub"
    };
    if user_claim == "user" {
        claims.remove("sub");
    }

    let mut grant = Grant::read(claims, user_claim)?;
    // The decision is new, so earlier revocations do not apply to it.
    grant.issued_ms = Some(clock::wall_ms());

    let is_over = grant
        .expires_ms
        .is_some_and(|expires_ms| expires_ms <= clock::wall_ms());
    Ok(if is_over {
        Err(TokenError::Expired.into())
    } else {
        Ok(grant)
    })
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderMap;

    use super::*;

    fn decided(status: u16, body: &str) -> Result<Grant, AdmissionError> {
        let status = StatusCode::from_u16(status).unwrap();
        let answer = Response {
            status,
            headers: HeaderMap::new(),
            body: body.to_owned().into(),
        };
        read(
            Ok(answer),
            &Trace::default(),
            || AdmissionError::temporary("no_answer", "later"),
            granted,
            &LogThrottle::default(),
        )
    }

    #[test]
    fn claims_let_in_a_no_is_one_and_everything_else_is_no_answer() {
        for body in [
            r#"{"sub":"alice","device":"tv"}"#,
            r#"{"user":"alice","device":"tv","exp":99999999999}"#,
        ] {
            let grant = decided(200, body).unwrap();
            assert_eq!(
                (&*grant.user, grant.device.as_deref()),
                ("alice", Some("tv")),
                "{body}"
            );
        }
        for (status, body, kind, message) in [
            (
                401,
                r#"{"error":{"message":"log in first"}}"#,
                AdmissionErrorKind::Unauthorized,
                "log in first",
            ),
            (
                401,
                "",
                AdmissionErrorKind::Unauthorized,
                "you may not connect with these credentials",
            ),
            (
                403,
                "{}",
                AdmissionErrorKind::Forbidden,
                "you may not connect",
            ),
            (
                200,
                r#"{"sub":"alice","exp":1000}"#,
                AdmissionErrorKind::Unauthorized,
                "the token has expired",
            ),
            (
                200,
                r#"{"device":"tv"}"#,
                AdmissionErrorKind::Temporary,
                "later",
            ),
            (200, "yes", AdmissionErrorKind::Temporary, "later"),
            (204, "", AdmissionErrorKind::Temporary, "later"),
            (302, "", AdmissionErrorKind::Temporary, "later"),
            (
                404,
                r#"{"error":{"message":"no such page"}}"#,
                AdmissionErrorKind::Temporary,
                "later",
            ),
            (500, "", AdmissionErrorKind::Temporary, "later"),
        ] {
            let denied = decided(status, body).unwrap_err();
            assert_eq!(
                (denied.kind, denied.message.as_str()),
                (kind, message),
                "{status} {body}"
            );
        }
    }
}
