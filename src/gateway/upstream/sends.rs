//! Messages that clients `send` to the upstream service. Each is posted once, and the client
//! receives the response.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use serde_json::value::RawValue;
use switchboard_directory::{ConnectionId, scope};
use switchboard_push::trace::{Trace, UPSTREAM_LOG, log_hop};
use switchboard_push::view::View;
use switchboard_wire::client::{RawValueEq, ServerFrame};
use switchboard_wire::http::{InApp, UpstreamBody, UpstreamKind};
use tokio::time::Instant;

use super::ordered_queue::{PostKind, QueueFull};
use super::service::{PostContext, json};
use super::verdict::{self, SendFailure};
use super::{PendingPost, Upstream, enqueue};
use crate::connection::handle::Handle;
use crate::connection::reply::Notice;
use crate::settings::UpstreamEvent;

/// Memory of a waiting message besides its text.
const OVERHEAD_BYTES: usize = 256;

/// Content of a `send` frame.
#[derive(Debug, PartialEq)]
pub(crate) struct SendRequest {
    /// Returned in the answer. Without an id the client receives only errors.
    pub(crate) id: Option<RawValueEq>,
    pub(crate) event: Option<String>,
    pub(crate) data: Option<RawValueEq>,
    /// `traceparent` and `tracestate`, which replace those of the handshake.
    pub(crate) trace: Option<Box<Trace>>,
}

/// Message that waits for a worker.
pub(super) struct Message {
    handle: Arc<Handle>,
    sent: SendRequest,
    taken: Instant,
}

/// Queues a message. Returns the refusal, if there is one; otherwise the answer follows later.
pub(crate) fn take(
    upstream: Option<&Arc<Upstream>>,
    handle: &Arc<Handle>,
    sent: SendRequest,
) -> Option<ServerFrame> {
    let Some(upstream) = upstream.filter(|upstream| upstream.hears_of(UpstreamEvent::Send)) else {
        let message = "this gateway has no upstream that takes it; --upstream-url names one, and --upstream-events what it takes";
        return Some(error(sent.id, "not_implemented", message, false));
    };
    // The service has to hear of a connection before its messages.
    if !handle.is_welcomed() {
        return Some(error(
            sent.id,
            "unavailable",
            "the connection is not registered yet; wait for welcome",
            true,
        ));
    }

    let text = |part: &Option<RawValueEq>| part.as_ref().map_or(0, |part| part.0.get().len());
    let bytes = text(&sent.id)
        + text(&sent.data)
        + sent.event.as_ref().map_or(0, String::len)
        + OVERHEAD_BYTES;
    let bytes = bytes + sent.trace.as_deref().map_or(0, Trace::bytes);

    let id = sent.id.clone();
    let message = PendingPost::Message(Message {
        handle: Arc::clone(handle),
        sent,
        taken: Instant::now(),
    });
    let kind = PostKind::Message { bytes };
    let Err(full) = enqueue(upstream, handle.serial(), message, kind) else {
        return None;
    };

    upstream.metrics.upstream_asked("send", "overloaded", None);
    let owner = if full == QueueFull::Connection {
        "this connection"
    } else {
        "this gateway"
    };
    let message =
        format!("the queue of {owner} for the upstream is full; wait for answers and try again");
    Some(error(id, "overloaded", message, true))
}

/// Posts a message and answers the client.
pub(super) async fn post(upstream: &Upstream, message: Message) {
    let began = Instant::now();
    let handle = &message.handle;
    let mut post = PostContext::new(handle.trace.as_deref());
    if let Some(of_frame) = &message.sent.trace {
        post.trace = post.trace.with_parent_of(of_frame);
    }
    let outcome = pass_on(upstream, &message, &post).await;

    let result = outcome
        .as_ref()
        .map_or_else(|refused| refused.result, |_| "ok");
    upstream
        .metrics
        .upstream_asked("send", result, Some(began.elapsed()));
    let connection = || {
        Some(
            ConnectionId {
                epoch: handle.grant()?.epoch,
                serial: handle.serial(),
            }
            .to_string(),
        )
    };
    log_hop!(
        UPSTREAM_LOG,
        &post.trace,
        kind = "send",
        connection = connection(),
        result,
        "asked the upstream"
    );

    let answer = match (outcome, message.sent.id) {
        (Ok(_), None) => return,
        (Ok(data), Some(re)) => {
            let data = data.map(|data| Box::new(RawValueEq::from(data)));
            ServerFrame::Ok {
                re: Box::new(re),
                revision: upstream.replica.revision(),
                data,
            }
        }
        (Err(failure), id) => error(id, &failure.code, failure.message, failure.temporary),
    };

    message
        .handle
        .notice(Notice::Frame(answer.to_json().into()));
}

async fn pass_on(
    upstream: &Upstream,
    message: &Message,
    post: &PostContext,
) -> Result<Option<Box<RawValue>>, SendFailure> {
    let Message {
        handle,
        sent,
        taken,
    } = message;

    // The time in the queue counts towards the timeout.
    let left = upstream.settings.timeout.saturating_sub(taken.elapsed());
    if left.is_zero() {
        let message =
            "the upstream is slow, and the message waited too long; the upstream did not get it";
        return Err(SendFailure::temporary("timeout", message, "late"));
    }
    let Some(grant) = handle.grant().filter(|_| handle.may_forward()) else {
        let message = "the connection was no longer served when the message was due; the upstream did not get it";
        return Err(SendFailure::temporary("unavailable", message, "fenced"));
    };

    let body = UpstreamBody {
        event: sent.event.as_deref(),
        data: sent.data.as_ref().map(|data| &*data.0),
        ..upstream.body(handle, grant, UpstreamKind::Send)
    };
    let body = InApp::new(scope::app_of(&handle.client.user), body);

    match while_served(handle, upstream.service.post(post, json(&body), left)).await {
        Some(answered) => verdict::of(answered),
        None => {
            let message =
                "the connection was not served for a moment; the upstream may have got it";
            Err(SendFailure::temporary("unavailable", message, "fenced"))
        }
    }
}

fn error(
    re: Option<RawValueEq>,
    code: &str,
    message: impl Into<String>,
    temporary: bool,
) -> ServerFrame {
    ServerFrame::Error {
        re: re.map(Box::new),
        code: code.to_owned(),
        message: message.into(),
        temporary,
    }
}

/// Polls a request only while messages of this connection may be posted. Connecting to the service
/// may take a while, and this process may stall at any moment.
async fn while_served<F: Future>(handle: &Handle, request: F) -> Option<F::Output> {
    let mut request = pin!(request);
    poll_fn(|context| {
        if handle.may_forward() {
            request.as_mut().poll(context).map(Some)
        } else {
            Poll::Ready(None)
        }
    })
    .await
}
