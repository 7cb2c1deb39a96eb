//! Notices about clients that connect and disconnect. A failed notice is repeated for 30 s and then
//! dropped.
//!
//! Notices and messages of a connection share one queue. So the service receives the notice of the
//! connection first, then its messages, then the notice of its end. A queue that waits for another
//! attempt occupies no worker.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::value::RawValue;
use switchboard_directory::{ConnectionId, Epoch, Reason, Serial, scope};
use switchboard_push::trace::{UPSTREAM_LOG, log_hop};
use switchboard_runtime::net::http::{ClientError, Response};
use switchboard_runtime::{clock, random};
use switchboard_wire::http::{InApp, UpstreamBody, UpstreamKind};
use tokio::time::{Instant, sleep};

use super::ordered_queue::PostKind;
use super::service::{PostContext, json};
use super::{PendingPost, Upstream, enqueue, send_posts};
use crate::connection::handle::Handle;
use crate::settings::UpstreamEvent;

/// Time for which a notice is repeated. A restarted service is back by then. Older notices are
/// useless as live information, and services that need every change use a watch.
const REPEAT_FOR: Duration = Duration::from_secs(30);

/// Pause before the second attempt. Each further pause is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(250);

/// Notice about one connection.
pub(super) struct Notice {
    /// The same for all attempts.
    post: PostContext,
    connection: String,
    kind: UpstreamKind,
    body: Bytes,
    happened: Instant,
    attempts: u32,
}

/// Notifies the service before a client receives its `welcome` or a new connection id. `former` is
/// the session of the old id.
pub(crate) fn announced(upstream: Option<&Arc<Upstream>>, handle: &Handle, former: Option<Epoch>) {
    let Some(upstream) = upstream.filter(|upstream| upstream.hears_of(UpstreamEvent::Connect))
    else {
        return;
    };
    let Some(grant) = handle.grant() else { return };

    let kind = if former.is_some() {
        UpstreamKind::Rebound
    } else {
        UpstreamKind::Connect
    };
    let meta = handle.client.meta.as_deref().filter(|_| former.is_none());
    let body = UpstreamBody {
        former: former.map(|epoch| {
            ConnectionId {
                epoch,
                serial: handle.serial(),
            }
            .to_string()
        }),
        remote: handle.client.remote.as_deref().filter(|_| former.is_none()),
        // The metadata came from JSON, so this succeeds.
        meta: meta.and_then(|meta| serde_json::from_str::<&RawValue>(meta).ok()),
        ..upstream.body(handle, grant, kind)
    };
    enqueue_notice(upstream, handle, body);
}

/// Notifies the service that the socket of a client has stopped, with the reason and the close
/// code.
pub(crate) fn disconnected(
    upstream: Option<&Arc<Upstream>>,
    handle: &Handle,
    reason: Reason,
    code: impl FnOnce() -> u16,
) {
    let Some(upstream) = upstream.filter(|upstream| upstream.hears_of(UpstreamEvent::Disconnect))
    else {
        return;
    };
    // The service has not heard of a client that was never welcomed.
    let Some(grant) = handle.grant().filter(|_| handle.is_welcomed()) else {
        return;
    };

    let body = UpstreamBody {
        reason: Some(reason),
        code: Some(code()),
        ..upstream.body(handle, grant, UpstreamKind::Disconnect)
    };
    enqueue_notice(upstream, handle, body);
}

fn enqueue_notice(upstream: &Arc<Upstream>, handle: &Handle, body: UpstreamBody<'_>) {
    let body = UpstreamBody {
        at: Some(clock::rfc3339(clock::wall_ms())),
        ..body
    };
    let post = PostContext::new(handle.trace.as_deref());
    let connection = body.connection.clone();
    let kind = body.kind;
    let body = json(&InApp::new(scope::app_of(&handle.client.user), body));

    let notice = Notice {
        post,
        connection,
        kind,
        body,
        happened: Instant::now(),
        attempts: 0,
    };

    let post = PendingPost::Notice(notice);
    if enqueue(upstream, handle.serial(), post, PostKind::Notice).is_err() {
        upstream
            .metrics
            .upstream_asked(kind.word(), "dropped", None);
    }
}

/// Sends a notice. Returns the notice and a pause if it has to be repeated.
pub(super) async fn post(upstream: &Upstream, notice: Notice) -> Option<(Notice, Duration)> {
    let began = Instant::now();
    let answered = attempt(upstream, &notice).await;

    let pause = random::jittered(FIRST_PAUSE * 2_u32.saturating_pow(notice.attempts), 0.5);
    let (result, repeats) = match &answered {
        Some(Ok(answer)) if answer.status.is_success() => ("ok", false),
        Some(answered) if !is_retryable(answered) => ("refused", false),
        _ if notice.happened.elapsed() + pause < REPEAT_FOR => ("repeated", true),
        _ => ("dropped", false),
    };

    let kind = notice.kind.word();
    let connection = &*notice.connection;
    upstream
        .metrics
        .upstream_asked(kind, result, answered.map(|_| began.elapsed()));
    log_hop!(
        UPSTREAM_LOG,
        &notice.post.trace,
        kind,
        connection,
        result,
        "asked the upstream"
    );

    if !repeats {
        return None;
    }
    let attempts = notice.attempts + 1;
    Some((Notice { attempts, ..notice }, pause))
}

/// Posts a notice, unless notices keep failing and the last one has just left.
async fn attempt(upstream: &Upstream, notice: &Notice) -> Option<Result<Response, ClientError>> {
    if !upstream.notice_pace.lock().try_begin(Instant::now()) {
        return None;
    }

    let answered = upstream
        .service
        .post(&notice.post, notice.body.clone(), upstream.settings.timeout)
        .await;

    let mut pace = upstream.notice_pace.lock();
    if is_retryable(&answered) {
        pace.fail(Instant::now());
    } else {
        pace.succeed();
    }
    Some(answered)
}

/// Whether another attempt may succeed. A service that refuses a request would refuse the same
/// request again.
fn is_retryable(answered: &Result<Response, ClientError>) -> bool {
    match answered {
        Ok(answer) => {
            answer.status.is_server_error() || matches!(answer.status.as_u16(), 408 | 429)
        }
        Err(_) => true,
    }
}

/// Resumes the queue of a connection after a pause, and continues as a worker.
pub(super) async fn resume_after(pause: Duration, upstream: Arc<Upstream>, serial: Serial) {
    sleep(pause).await;
    if upstream.queue().resume(serial) {
        send_posts(upstream).await;
    }
}
