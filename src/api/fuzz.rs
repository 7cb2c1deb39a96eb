//! Fuzz targets for requests to the API over the real state machine, and for texts in requests.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use serde::de::IgnoredAny;
use switchboard_directory::{ConnectionId, Directory, Epoch};
use switchboard_runtime::clock;
use switchboard_wire::http::ErrorBody;
use tokio::runtime::{Builder, Runtime};
use tower_service::Service;

use crate::compat::goim;
use crate::extract::read::Freshness;
use crate::extract::request::{self, Query};
use crate::routes::bans;
use crate::routes::cursor::Cursor;
use crate::testing::TestBackend;
use crate::{ApiLimits, answer, marks, router};

/// Above the length of any answer.
const ANSWER_BYTES_MAX: usize = 16 << 20;

struct Api {
    backend: Arc<TestBackend>,
    router: Router,
    /// Runtime with a paused clock, which advances while all tasks wait. So no deadline takes time.
    runtime: Runtime,
}

thread_local! {
    static API: Api = {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without sockets needs nothing of the system");
        let backend = TestBackend::new();
        Api { router: router(backend.clone(), ApiLimits::default()), backend, runtime }
    };
}

/// Checks that every request gets an answer in the documented format and leaves a consistent state.
pub fn requests(data: &[u8], directory: Directory) {
    let Some(request) = read(data) else { return };
    let method = request.method().clone();
    // All these routes read a body, except some about the cluster.
    let reads_body = matches!(method, Method::PUT | Method::POST)
        && !request.uri().path().starts_with("/v1/cluster/");

    API.with(|api| {
        api.backend.begin_with(directory);

        api.runtime.block_on(async {
            let Ok(answer) = api.router.clone().call(request).await;
            let status = answer.status();
            // Messages of goim's services are any bytes.
            let is_for_goim =
                answer.headers().get(header::CONTENT_TYPE) == Some(&goim::envelope::JSON);
            check(&method, answer).await;

            let is_object = body(data)
                .trim_ascii_start()
                .first()
                .is_none_or(|first| *first == b'{');
            let may_be_taken = is_object || is_for_goim || !reads_body;
            assert!(
                may_be_taken || !status.is_success(),
                "a body that is no object was taken"
            );
        });

        let invariants = api.backend.directory().check_invariants();
        assert_eq!(invariants, Ok(()), "after a request");
    });
}

/// Parses a request: a line with method and path, headers, an empty line, a body.
fn read(data: &[u8]) -> Option<Request> {
    let mut lines = data[..end_of_head(data)].split(|byte| *byte == b'\n');
    let mut first = lines.next()?.splitn(2, |byte| *byte == b' ');
    let mut request = Request::builder()
        .method(Method::from_bytes(first.next()?).ok()?)
        .uri(first.next()?);

    for line in lines {
        let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
        let value = value.get(1..)?.trim_ascii();
        request = request.header(
            HeaderName::from_bytes(name).ok()?,
            HeaderValue::from_bytes(value).ok()?,
        );
    }

    request
        .body(Body::from(Bytes::copy_from_slice(body(data))))
        .ok()
}

fn end_of_head(data: &[u8]) -> usize {
    data.windows(2)
        .position(|two| two == b"\n\n")
        .unwrap_or(data.len())
}

/// Body of the request, after the empty line.
fn body(data: &[u8]) -> &[u8] {
    data.get(end_of_head(data) + 2..).unwrap_or_default()
}

async fn check(method: &Method, answer: Response) {
    let (parts, body) = answer.into_parts();
    let kind = parts.headers.get(header::CONTENT_TYPE);
    // goim has this answer for a negative limit, without a body.
    assert!(parts.status != StatusCode::INTERNAL_SERVER_ERROR || kind.is_none());
    assert!(
        parts
            .headers
            .contains_key(switchboard_push::trace::X_REQUEST_ID),
        "every answer names its request"
    );

    let is_json = kind == Some(&answer::JSON);
    if !is_json && parts.status.is_success() {
        // A watch does not end, and a backup is not text.
        return;
    }
    if kind.is_none_or(|kind| kind.as_bytes().starts_with(b"text/plain")) {
        // Refusals of the interface of goim.
        return;
    }

    let body = to_bytes(body, ANSWER_BYTES_MAX)
        .await
        .expect("an answer is short");
    if *method == Method::HEAD {
        return;
    }
    if parts.status.is_client_error() || parts.status.is_server_error() {
        let error: ErrorBody = serde_json::from_slice(&body).expect("a refusal has the one form");
        assert!(!error.error.message.is_empty(), "a refusal says why");
    } else if !body.is_empty() {
        let _: IgnoredAny = serde_json::from_slice(&body).expect("an answer is JSON");
    }
}

/// Checks that parsed ids, marks, cursors, times and queries survive formatting and parsing.
pub fn texts(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };

    if let Ok(id) = text.parse::<ConnectionId>() {
        assert_eq!(id.to_string(), text, "an id has one form");
    }
    if let Ok(cursor) = text.parse::<Cursor>() {
        assert_eq!(cursor.to_string().parse(), Ok(cursor));
    }
    if let Ok(user) = bans::after(text) {
        assert_eq!(bans::after(&bans::cursor(&user)).ok(), Some(user));
    }

    if let Some((mark, settled)) = marks::read(text) {
        let form = settled.map_or_else(
            || marks::text(mark),
            |settled| marks::text_with_absences(mark, Some(settled)),
        );
        assert_eq!(marks::read(&form).map(|(mark, _)| mark), Some(mark));
    }
    if let Some(ms) = clock::wall_ms_of(text) {
        assert_eq!(clock::wall_ms_of(&clock::rfc3339(ms)), Some(ms), "{text}");
    }

    let limits = ApiLimits::default();
    if let Ok(value) = HeaderValue::from_str(text) {
        let headers = HeaderMap::from_iter([(header::IF_MATCH, value)]);
        if let Ok(Some(epoch)) = request::if_match::<Epoch>(&headers, "epoch") {
            let digits = text.trim().trim_matches('"').trim_start_matches(['+', '0']);
            assert!(digits.parse() == Ok(epoch) || epoch == 0);
        }
    }

    if let Ok(query) = format!("/?{text}").parse().map(|uri| Query::of(&uri)) {
        if let Ok(limit) = query.limit(100, limits.page_max) {
            assert!((1..=limits.page_max).contains(&limit));
        }
        if let Ok(fresh) = Freshness::from_query(&query, &limits) {
            assert!(Duration::ZERO < fresh.within() && fresh.within() <= limits.timeout_max);
        }
    }
}
