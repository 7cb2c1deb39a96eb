//! Route for watches: a stream of changes as server-sent events or as lines of JSON.

pub(crate) mod event_source;
pub(super) mod filters;

use std::borrow::Cow;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use serde_json::json;
use switchboard_directory::Role;
use switchboard_directory::limits::{CHANNEL_BYTES_MAX, OFFLINE_AFTER_MS_MAX};
use switchboard_directory::pattern::Pattern;
use switchboard_push::shares::SharePermit;
use switchboard_runtime::net::http::ListenerInfo;
use switchboard_wire::http::ErrorCode;
use switchboard_wire::lines;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::extract::Admitted;
use crate::extract::caller::Caller;
use crate::extract::request::Query;
use crate::extract::sse::{self, NDJSON};
use crate::extract::validity::Validity;
use crate::route::parameter::{self, Parameter, header, query, user};
use crate::route::{Route, Success, failure};
use crate::rule::{Reach, Rule};
use crate::{Api, Error, Feed, FeedError, FeedItem, FeedRequest, marks};
use filters::Filters;

/// Types of changes.
pub(crate) const TYPES: [&str; 16] = [
    "user.online",
    "user.offline",
    "connection.opened",
    "connection.closed",
    "meta.changed",
    "topic.joined",
    "topic.left",
    "gateway.up",
    "gateway.down",
    "gateway.draining",
    "gateway.undrained",
    "member.joined",
    "member.left",
    "topic.occupied",
    "topic.vacated",
    FeedRequest::INBOX_TYPE,
];

/// Maximum length of the filter for topics, in bytes: the longest name with an escape before each
/// character.
const TOPIC_FILTER_BYTES_MAX: usize = 2 * CHANNEL_BYTES_MAX;

/// Interval of heartbeats on an idle watch, because proxies close silent connections.
const HEARTBEAT: Duration = Duration::from_secs(10);

/// Maximum grace period for `user.offline`. A page that takes longer to reload counts as closed.
const OFFLINE_AFTER_MAX: Duration = Duration::from_secs(300);

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_app(Role::Read, Reach::Request).checking_validity(),
    description: "Each line, or each `data` of a server-sent event, is an `Event`. With `Accept: text/event-stream` \
                      errors are events of the stream, too.",
    parameters: &[OF_WATCH],
    answers: &[Success::of(
        &["application/x-ndjson", "text/event-stream"],
        "Stream of events without an end.",
    )],
    failures: &[failure::COMPACTED],
    ..Route::new("GET", "/v1/watch", |request, api| watch.call(request, api))
        .named("watch", "Follow all changes")
}];

/// `GET /v1/watch`
async fn watch(
    State(api): State<Api>,
    caller: Caller,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    let wanted = feed_request(&caller, &query, request.headers())?;
    check_reach(&caller, &wanted)?;
    let filters = Filters {
        types: &wanted.types,
        by_user: wanted.user.is_some() || wanted.bare_prefix().is_some(),
        by_topic: wanted.topic.is_some(),
    };
    let unknown = &Admitted::of(request.extensions())?.unknown;
    for warning in filters.warnings() {
        unknown.add_warning(warning);
    }

    let format = WatchFormat::accepted(request.headers());
    let stop = ListenerInfo::stop_of(request.extensions());
    let permit = api
        .watches
        .try_take(caller.tenant.app(), 1)
        .filter(|_| api.limits.has_headroom());
    let end = Validity::of(&caller).into_end(Arc::clone(&api.backend));
    let full = || {
        Error::new(
            ErrorCode::RateLimited,
            "too many watches are open on this process",
        )
        .with_limit("watches_max")
    };

    if sse::is_asked_for(request.headers()) {
        let frames = match permit {
            Some(permit) => event_source::frames(api, wanted, stop, permit).boxed(),
            None => event_source::refusal(full()).boxed(),
        };
        return Ok(answer(frames.take_until(end), format));
    }

    let permit = permit.ok_or_else(full)?;
    let feed = api.backend.feed(wanted).await?;
    let frames = frames(feed, format, stop, permit);
    Ok(answer(frames.take_until(end), format))
}

/// Checks that the caller reaches every user and topic whose changes the feed can contain. With a
/// filter for either, it contains nothing about gateways.
fn check_reach(caller: &Caller, wanted: &FeedRequest) -> Result<(), Error> {
    match (&wanted.user, wanted.bare_prefix(), &wanted.topic) {
        (Some(user), _, _) => caller.check_user(user)?,
        (None, Some(prefix), _) => caller.check_prefix(prefix)?,
        (None, None, Some(topic)) => return caller.check_pattern_subscribers(topic),
        (None, None, None) => return caller.check_all(),
    }

    // Among the changes of users, only those about members name a topic.
    if !wanted.wants_members() {
        return Ok(());
    }
    let any = Pattern::new("*");
    caller.check_topic_pattern(wanted.topic.as_ref().unwrap_or(&any))
}

fn answer(
    frames: impl Stream<Item = Result<Bytes, Infallible>> + Send + 'static,
    format: WatchFormat,
) -> Response {
    let mut response = Body::from_stream(frames).into_response();
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, format.content_type());
    response
}

impl From<FeedError> for Error {
    fn from(refused: FeedError) -> Self {
        let message = refused.to_string();
        match refused {
            FeedError::Compacted { oldest } => {
                Self::new(ErrorCode::Compacted, message).with("oldest_revision", oldest)
            }
            FeedError::Ahead { now, oldest, .. } => Self::new(ErrorCode::Compacted, message)
                .with("oldest_revision", oldest)
                .with("revision", now),
            FeedError::Unavailable(_) => Self::new(ErrorCode::Unavailable, message),
        }
    }
}

fn feed_request(caller: &Caller, query: &Query, headers: &HeaderMap) -> Result<FeedRequest, Error> {
    let tenant = &caller.tenant;

    // A browser that reconnects repeats its URL. The header has the last change that it received.
    let from = match headers.get("last-event-id").filter(|id| !id.is_empty()) {
        Some(id) => Some(marks::parse(
            "Last-Event-ID",
            id.to_str().unwrap_or_default(),
        )?),
        None => query
            .text("from_revision")
            .map(|text| marks::parse("from_revision", text))
            .transpose()?,
    };
    let (from, settled) = from.unzip();

    let mut types = Vec::new();
    let listed = query.text("types").unwrap_or_default().split(',');
    for name in listed.map(str::trim).filter(|name| !name.is_empty()) {
        check_type(name)?;
        types.push(name.to_owned());
    }

    let user = query
        .text("user")
        .map(|user| tenant.user(user))
        .transpose()?
        .map(|user| user.to_string());

    let offline_after = query.millis("offline_after_ms")?.unwrap_or_default();
    if offline_after > OFFLINE_AFTER_MAX {
        return Err(Error::bad_request(format!(
            "offline_after_ms: 0 to {}",
            OFFLINE_AFTER_MAX.as_millis()
        )));
    }

    let prefix = tenant
        .prefix(query.text("prefix"))?
        .map(|prefix| prefix.to_string());
    Ok(FeedRequest {
        from,
        types,
        user,
        prefix,
        topic: query.text("topic").map(topic_filter).transpose()?,
        offline_after,
        settled: settled.flatten(),
        has_all_servers: !tenant.is_named() && caller.may_select_apps(),
    })
}

/// Parses a name or a pattern of topics.
fn topic_filter(text: &str) -> Result<Pattern, Error> {
    let pattern = Pattern::new(text);
    // A gateway passes the pattern on in this form, which the node has to accept as well.
    let bytes = pattern.to_string().len().max(text.len());
    if bytes > TOPIC_FILTER_BYTES_MAX || text.contains(char::is_control) {
        return Err(Error::bad_request(format!(
            "topic: 1 to {TOPIC_FILTER_BYTES_MAX} bytes of text without control characters"
        )));
    }
    Ok(pattern)
}

/// Checks the name of a type of changes.
pub(crate) fn check_type(name: &str) -> Result<(), Error> {
    if TYPES.contains(&name) {
        return Ok(());
    }
    Err(Error::bad_request(format!(
        "types: {name:?} is none of {}",
        TYPES.join(", ")
    )))
}

/// Format of the body of a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WatchFormat {
    ServerSentEvents,
    Lines,
}

impl WatchFormat {
    fn accepted(headers: &HeaderMap) -> Self {
        if sse::accepts(headers, NDJSON) {
            Self::Lines
        } else {
            Self::ServerSentEvents
        }
    }

    fn content_type(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::ServerSentEvents => "text/event-stream; charset=utf-8",
            Self::Lines => NDJSON,
        })
    }

    fn frame(self, item: &FeedItem) -> Bytes {
        let mut frame = Vec::with_capacity(item.json.len() + 48);
        if self == Self::ServerSentEvents {
            let mark = item
                .resume
                .as_deref()
                .map_or_else(|| marks::text(item.mark).into(), Cow::Borrowed);
            frame.extend_from_slice(format!("id: {mark}\ndata: ").as_bytes());
        }
        lines::append_json(&mut frame, &item.json);
        frame.extend_from_slice(if self == Self::Lines { b"\n" } else { b"\n\n" });
        frame.into()
    }

    /// Bytes that readers ignore between two changes. After an empty line, some libraries for
    /// server-sent events would report an event without data.
    fn heartbeat(self) -> Bytes {
        Bytes::from_static(if self == Self::Lines { b"\n" } else { b":\n" })
    }
}

struct WatchBody {
    feed: Feed,
    format: WatchFormat,
    stop: CancellationToken,
    _permit: SharePermit,
}

/// Stream of frames for the body of the answer. It ends with the feed, or when the listener shuts
/// down.
fn frames(
    feed: Feed,
    format: WatchFormat,
    stop: CancellationToken,
    permit: SharePermit,
) -> impl Stream<Item = Result<Bytes, Infallible>> {
    let watching = WatchBody {
        feed,
        format,
        stop,
        _permit: permit,
    };

    let opened =
        stream::iter((format == WatchFormat::ServerSentEvents).then(|| Ok(format.heartbeat())));
    opened.chain(stream::unfold(watching, |mut watching| async move {
        let silence = sleep_until(Instant::now() + HEARTBEAT);
        let frame = tokio::select! {
            biased;
            () = watching.stop.cancelled() => return None,
            item = watching.feed.next() => watching.format.frame(&item?),
            () = silence => watching.format.heartbeat(),
        };
        Some((Ok(frame), watching))
    }))
}

/// Start and filters of a watch.
const OF_WATCH: &[Parameter] = &[
    query(
        "from_revision",
        "Mark after which the watch starts; default: now.",
        |_| json!({"type": "string"}),
    ),
    query(
        "types",
        "Only these types of events, separated by commas; default: all except those about members.",
        |_| json!({"type": "string", "examples": [TYPES[..2].join(",")]}),
    ),
    query("user", "Only events of this user.", |_| user()),
    query(
        "prefix",
        "Only events of users whose ID starts with this text.",
        |_| json!({"type": "string"}),
    ),
    query(
        "topic",
        "Only events of this topic, or of the topics that fit this pattern.",
        |_| parameter::text(1, TOPIC_FILTER_BYTES_MAX),
    ),
    query(
        "offline_after_ms",
        "Time that a user has to stay offline before `user.offline`.",
        |_| json!({"type": "integer", "minimum": 0, "maximum": OFFLINE_AFTER_MS_MAX, "default": 0}),
    ),
    header(
        "Last-Event-ID",
        "Mark after which the watch starts, instead of `from_revision`.",
        |_| json!({"type": "string"}),
    ),
];
