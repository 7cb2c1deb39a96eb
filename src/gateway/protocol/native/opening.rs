//! Checks of the request that opens a socket, for WebSockets and event streams alike.

use std::net::IpAddr;

use axum::extract::{Query, Request};
use axum::http::{StatusCode, Uri, header};
use switchboard_deadline::Deadline;
use switchboard_directory::limits::{
    CHANNEL_BYTES_MAX, NAME_BYTES_MAX, USER_BYTES_MAX, is_optional_name, is_user,
};
use switchboard_wire::client::ResumeFrom;
use switchboard_wire::http::ErrorCode;

use super::Native;
use super::credentials::{self, bearer};
use super::json_frames::{ConnectOptions, ConnectRequest};
use super::subscribe::bad_topic;
use crate::admission::handshake::{client_address, ip_of};
use crate::admission::refusal::Refusal;
use crate::driver::Arrival;
use crate::metrics::GatewayMetrics;
use crate::tokens::TokenError;
use crate::upstream::{AdmissionError, AdmissionErrorKind, RequestAttributes};

/// Facts from the request that has opened a socket.
#[derive(Debug)]
pub(super) struct OpeningRequest {
    /// Attributes of the request, if an authorization service decides.
    pub(super) attributes: Option<Box<RequestAttributes>>,
    /// Parameters of the request. Without a user or a token, a `connect` frame has to follow.
    pub(super) connect: ConnectRequest,
}

/// Makes all checks but that of the credentials. Errors that the client can correct come first,
/// temporary limits last.
pub(super) fn admit(
    native: &Native,
    request: &Request,
    query: UpgradeQuery,
) -> Result<Box<Arrival<OpeningRequest>>, Refusal> {
    let Native {
        driver,
        authenticator,
        ..
    } = native;
    let headers = request.headers();
    let (address, remote) = client_address(request);
    let refuse = |error: TokenError| unauthorized(driver.metrics(), error, Some(address));

    if !driver.peers.settings.asks_who_clients_are() && query.token.is_none() {
        if headers.contains_key(header::AUTHORIZATION) {
            return Err(refuse(TokenError::NotConfigured));
        }
        driver.admission.check_anonymous(headers)?;
    }
    if let Some(token) = &query.token
        && !authenticator.may_check(token)
    {
        return Err(refuse(TokenError::NotConfigured));
    }
    if authenticator.needs_tokens && query.user.is_some() && query.token.is_none() {
        return Err(refuse(TokenError::Missing));
    }

    if query.user.as_deref().is_some_and(|user| !is_user(user)) {
        return Err(bad(&format!(
            "a user is 1 to {USER_BYTES_MAX} bytes of text without control characters"
        )));
    }
    if !query.device.as_deref().is_none_or(is_optional_name) {
        return Err(bad(
            "a device is at most 128 bytes of text without control characters",
        ));
    }

    // The app of the client is not known yet. Its subscription checks the exact limit.
    let bytes_max = || {
        if driver.replica().directory().apps().current().is_empty() {
            NAME_BYTES_MAX
        } else {
            CHANNEL_BYTES_MAX
        }
    };
    let is_valid = |topic: &String| is_user(topic) && topic.len() <= bytes_max();
    if !query.topics.iter().all(is_valid) {
        return Err(bad(&bad_topic(bytes_max())));
    }

    let permit = driver.admission.take_permit(headers, address)?;

    let trace = driver.trace_of(headers);
    let attributes = || {
        Box::new(
            driver
                .admission
                .attributes_of(request, remote.clone(), trace.clone()),
        )
    };
    let attributes = authenticator.auth_service.is_some().then(attributes);

    let deadline = Deadline::after(driver.limits().connect_timeout);
    let request = OpeningRequest {
        attributes,
        connect: query.connect(),
    };
    Ok(Box::new(Arrival {
        permit,
        remote,
        deadline,
        trace,
        request,
    }))
}

/// Checks the credentials that came with the request.
pub(super) async fn authenticate(
    native: &Native,
    arrival: &mut Arrival<OpeningRequest>,
) -> Result<(), Refusal> {
    let OpeningRequest {
        attributes,
        connect,
    } = &mut arrival.request;
    let checked = credentials::authenticate(
        &native.authenticator,
        std::mem::take(connect),
        attributes.as_deref(),
    );
    *connect = checked.await.map_err(|denied| {
        unauthorized(
            native.driver.metrics(),
            denied,
            ip_of(arrival.remote.as_ref()),
        )
    })?;

    if connect.is_identified() {
        Ok(())
    } else {
        Err(bad("the request names no user; add ?user=NAME"))
    }
}

fn bad(why: &str) -> Refusal {
    Refusal::new(
        StatusCode::BAD_REQUEST,
        ErrorCode::BadRequest,
        why,
        "bad_request",
    )
}

/// Query parameters of the request that opens a socket.
#[derive(Debug, Default)]
pub(crate) struct UpgradeQuery {
    app: Option<String>,
    user: Option<String>,
    device: Option<String>,
    token: Option<String>,
    topics: Vec<String>,
    resume: Option<String>,
    seq: u64,
    options: ConnectOptions,
}

impl UpgradeQuery {
    /// Reads the parameters of a request, and the token in its headers or offered subprotocols.
    pub(super) fn of(request: &Request, protocols: &[&str]) -> Result<Self, Refusal> {
        let query = Self::read(request.uri()).ok_or_else(|| bad("the query can't be read"))?;
        Ok(Self {
            token: bearer(request.headers(), protocols)
                .map(str::to_owned)
                .or(query.token),
            ..query
        })
    }

    pub(crate) fn read(uri: &Uri) -> Option<Self> {
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri).ok()?;

        let mut query = Self::default();
        for (name, value) in pairs {
            match name.as_str() {
                "app" => query.app = Some(value),
                "user" => query.user = Some(value),
                "device" => query.device = Some(value),
                "token" => query.token = Some(value),
                "topics" => query.topics.extend(
                    value
                        .split(',')
                        .filter(|topic| !topic.is_empty())
                        .map(str::to_owned),
                ),
                "resume" => query.resume = Some(value),
                "seq" => query.seq = value.parse().ok()?,
                name => query.options.take(name, &value),
            }
        }
        Some(query)
    }

    /// Converts the parameters into a connect request. Without a user and a token the gateway waits
    /// for a `connect` frame.
    pub(crate) fn connect(self) -> ConnectRequest {
        let Self {
            app: claimed_app,
            user,
            device,
            token,
            topics,
            resume,
            seq,
            mut options,
        } = self;

        // A client repeats the rest of its URL, so `last` there is no new wish.
        if resume.is_some() {
            options.recovery.returning.get_or_insert(true);
        }
        let resume = resume.map(|token| ResumeFrom { token, seq });

        ConnectRequest {
            user,
            device,
            claimed_app,
            token,
            topics,
            resume,
            options,
            ..ConnectRequest::default()
        }
    }
}

/// Refusal of a client whose credentials were rejected.
fn unauthorized(
    metrics: &GatewayMetrics,
    denied: impl Into<AdmissionError>,
    from: Option<IpAddr>,
) -> Refusal {
    let denied: AdmissionError = denied.into();
    metrics.not_admitted(denied.reason, from);

    let why = denied.to_string();
    match denied.kind {
        AdmissionErrorKind::Temporary => Refusal::unavailable(&why),
        AdmissionErrorKind::Forbidden => Refusal::new(
            StatusCode::FORBIDDEN,
            ErrorCode::Forbidden,
            &why,
            "forbidden",
        ),
        AdmissionErrorKind::Unauthorized => Refusal::new(
            StatusCode::UNAUTHORIZED,
            ErrorCode::Unauthorized,
            &why,
            "unauthorized",
        ),
    }
}
