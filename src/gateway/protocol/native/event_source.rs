//! `/sse`: the way in for server-sent events, and access for pages of other origins.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Query, Request};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use axum::response::IntoResponse;
use switchboard_directory::{StreamKind, scope};
use switchboard_push::view::View;
use switchboard_runtime::net::http::taking_over;
use switchboard_wire::http::ErrorCode;
use switchboard_wire::peer::TopicDecision;

use super::json_frames::ConnectRequest;
use super::opening::{self, UpgradeQuery};
use super::recovery_request::RecoveryRequest;
use super::{Native, client, posts};
use crate::admission::handshake::client_ip;
use crate::admission::refusal::Refusal;
use crate::connection::handle::Handle;
use crate::transport::labels::StreamKey;
use crate::transport::sse::body_coding::BodyCoding;
use crate::transport::sse::event_id::{EventId, FINAL_PREFIX};
use crate::transport::sse::{self, SseTransport, mailbox};

/// Path of event streams and of posts.
pub(super) const PATH: &str = "/sse";

const METHODS: HeaderValue = HeaderValue::from_static("GET, POST, OPTIONS");

/// Headers of an event stream. They keep proxies from caching, compressing and buffering it.
const EVENT_STREAM_HEADERS: [(HeaderName, &str); 3] = [
    (header::CONTENT_TYPE, "text/event-stream; charset=utf-8"),
    (header::CACHE_CONTROL, "no-cache, no-store, no-transform"),
    (HeaderName::from_static("x-accel-buffering"), "no"),
];

/// Header of a proxy that tries another gateway after 503, and keeps that status from the client.
const FAILOVER: &str = "switchboard-failover";

/// Parameters of an event stream beside those of a WebSocket.
#[derive(Debug)]
struct EventStreamOptions {
    /// Whether the client posts frames.
    posts: bool,
    writes_ids: bool,
    last_id: Option<EventId>,
}

impl EventStreamOptions {
    fn read(request: &Request, last_id: Option<&str>) -> Self {
        let pairs = Query::<Vec<(String, String)>>::try_from_uri(request.uri())
            .map(|pairs| pairs.0)
            .unwrap_or_default();
        let value = |name| {
            pairs
                .iter()
                .rfind(|(key, value)| key == name && !value.is_empty())
                .map(|pair| &*pair.1)
        };

        Self {
            posts: value("post").is_some_and(is_on),
            writes_ids: value("ids").is_none_or(is_on),
            last_id: last_id
                .or_else(|| value("last_event_id"))
                .map(EventId::read),
        }
    }
}

fn is_on(value: &str) -> bool {
    value == "1" || value.eq_ignore_ascii_case("true")
}

/// Answers any request to [`PATH`].
pub(super) async fn answer(native: &Arc<Native>, request: Request) -> Response<Body> {
    if let Err(refusal) = native
        .driver
        .admission
        .check_page(request.headers(), client_ip(&request))
    {
        if request.method() == Method::GET {
            native.driver.metrics().turned_away(refusal.result);
        }
        return refusal.response();
    }

    let origin = request.headers().get(header::ORIGIN).cloned();
    let mut response = match *request.method() {
        Method::GET => open(native, request).await,
        Method::POST => posts::answer(&native.driver.peers, request.into_body()).await,
        Method::OPTIONS => preflight(request.headers()),
        _ => {
            let status = StatusCode::METHOD_NOT_ALLOWED;
            let why = "GET opens an event stream, and POST sends frames";
            let refusal = Refusal::new(status, ErrorCode::MethodNotAllowed, why, "bad_request");
            ([(header::ALLOW, METHODS)], refusal.response()).into_response()
        }
    };

    let headers = response.headers_mut();
    headers.insert(header::VARY, HeaderValue::from_static("Origin"));
    if let Some(origin) = origin {
        // The origin has passed `check_page`. Browsers accept no `*` together with credentials.
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(
            header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
            HeaderValue::from_static("true"),
        );
        headers.insert(
            header::ACCESS_CONTROL_EXPOSE_HEADERS,
            HeaderValue::from_static("Retry-After"),
        );
    }
    response
}

fn preflight(request: &HeaderMap) -> Response<Body> {
    let mut headers = HeaderMap::new();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, METHODS);
    headers.insert(
        header::ACCESS_CONTROL_MAX_AGE,
        HeaderValue::from_static("7200"),
    );
    if let Some(names) = request.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }

    (StatusCode::NO_CONTENT, headers).into_response()
}

/// Answers `GET`. `EventSource` stops for good at any status but 200, so a temporary refusal is a
/// stream with a `goodbye`, unless a proxy asks for the status with [`FAILOVER`].
async fn open(native: &Arc<Native>, request: Request) -> Response<Body> {
    let last_id = request
        .headers()
        .get("last-event-id")
        .filter(|id| !id.is_empty());
    let last_id = last_id.map(|id| String::from_utf8_lossy(id.as_bytes()));
    if let Some(id) = &last_id
        && id.starts_with(FINAL_PREFIX)
    {
        // 204 stops `EventSource`. A cache would answer a new page with this status, too.
        return (
            StatusCode::NO_CONTENT,
            [(header::CACHE_CONTROL, "no-store")],
        )
            .into_response();
    }

    let options = EventStreamOptions::read(&request, last_id.as_deref());
    let repeated_id = options.last_id.clone().filter(|_| options.writes_ids);
    let fails_over = request
        .headers()
        .get(FAILOVER)
        .is_some_and(|value| value.to_str().is_ok_and(is_on));

    let refusal = match admit(native, request, options).await {
        Ok(response) => return (EVENT_STREAM_HEADERS, response).into_response(),
        Err(refusal) => refusal,
    };
    native.driver.metrics().turned_away(refusal.result);

    let is_draining = native.driver.table().draining.is_draining();
    let retry = if is_draining {
        sse::retry_elsewhere_delay()
    } else {
        sse::retry_delay()
    };

    let needs_status = fails_over && refusal.is_unavailable();
    match refusal.goodbye(retry) {
        Some(goodbye) if !needs_status => {
            let stream = sse::opening(retry, repeated_id.as_ref(), Some(&goodbye.to_json()));
            (
                EVENT_STREAM_HEADERS,
                [(header::CONNECTION, "close")],
                stream,
            )
                .into_response()
        }
        _ => refusal.response(),
    }
}

async fn admit(
    native: &Arc<Native>,
    request: Request,
    options: EventStreamOptions,
) -> Result<Response<Body>, Refusal> {
    let EventStreamOptions {
        posts,
        writes_ids,
        last_id,
    } = options;
    let driver = &native.driver;

    driver.admission.await_lease().await;
    let mut arrival = opening::admit(native, &request, UpgradeQuery::of(&request, &[])?)?;

    let connect = &mut arrival.request.connect;
    connect.options.recovery.recover.get_or_insert(true);
    if let Some(id) = &last_id {
        prefer_event_id(id, connect);
    }

    // Without posts, no `connect` frame can follow.
    if connect.is_identified() || !posts {
        opening::authenticate(native, &mut arrival).await?;
    }

    let mailbox = posts.then(|| driver.peers.mailboxes.open());
    let settings = &driver.peers.settings;
    let opened = mailbox.as_ref().map(|mailbox| {
        let secret = mailbox.secret(&settings.id);
        let bytes_max = mailbox::frame_bytes_max(&settings.clients);
        format!(r#"{{"type":"opened","secret":"{secret}","frame_bytes_max":{bytes_max}}}"#)
    });
    let start = sse::opening(
        sse::retry_delay(),
        last_id.as_ref().filter(|_| writes_ids),
        opened.as_deref(),
    );

    let native = Arc::clone(native);
    let coding = BodyCoding::of(request.version());
    let mut headers = HeaderMap::new();
    let response = taking_over(coding.begin(&mut headers, &start), move |mut socket| {
        // Such a client answers no ping, so only TCP can notice that it is gone.
        if !posts {
            socket.limit_unacknowledged(native.driver.limits().write_stall);
        }
        let events = SseTransport::new(
            socket,
            coding,
            mailbox,
            last_id.unwrap_or_default(),
            writes_ids,
        );
        native
            .driver
            .tasks
            .run(client::serve(Arc::clone(&native), events, arrival));
    });
    Ok((headers, response).into_response())
}

/// Lets an event id win over the URL, which `EventSource` repeats at every reconnect.
fn prefer_event_id(id: &EventId, connect: &mut ConnectRequest) {
    connect.resume = Some(id.resume_from());

    let recovery = &mut connect.options.recovery;
    recovery.returning = Some(true);
    recovery
        .since
        .retain(|topic, _| topic.is_empty() || id.position(StreamKey::of(Some(topic))).is_none());
    if id.position(StreamKey::INBOX).is_some() {
        recovery.inbox_since = None;
    }
}

/// Starts the first stored streams of a client at the positions in its event id. The id keeps those
/// of other topics, which a service may subscribe again, unless it has unsubscribed them.
pub(super) fn restore_positions(
    id: &mut EventId,
    view: &impl View,
    handle: &Handle,
    topics: &[Arc<str>],
    recovery: &mut RecoveryRequest,
) {
    let key_of = |topic: &str| StreamKey::of(Some(scope::bare(topic)));
    for (topic, decision) in handle.decisions() {
        if decision == TopicDecision::Unsubscribed {
            id.set_position(key_of(&topic), None);
        }
    }

    // A stream without a rule has had no position to lose.
    let since = |key, kind, name| {
        id.position(key)
            .filter(|found| found.is_some() || view.stream(kind, name).is_some())
    };
    let inbox_since = since(StreamKey::INBOX, StreamKind::Inbox, &*handle.client.user);
    recovery.inbox_since = recovery.inbox_since.or(inbox_since);
    for topic in topics {
        if let Some(position) = since(key_of(topic), StreamKind::Topic, topic) {
            recovery
                .since
                .entry(scope::bare(topic).to_owned())
                .or_insert(position);
        }
    }
}
