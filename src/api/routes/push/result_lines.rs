//! Answer to independent pushes with one line for each, which leaves as soon as its result is
//! known. A stalled receiver so delays no other push of the batch.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, HeaderValue};
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use switchboard_push::{PushRequest, RunResults, Sequence};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::own_wakes;
use tokio::time::Instant;

use super::answers::{ANSWER_BYTES_USUAL, CompletedPush, add_line, outcome_label};
use crate::extract::body_budget::BodyShare;
use crate::extract::sse::NDJSON;
use crate::pusher::cache;
use crate::{Api, Error};

/// Pushes that go on while their answer is read.
struct StreamedBatch {
    /// `None` when all pushes have their lines.
    pushes: Option<BoxFuture<'static, ()>>,
    unwritten: Arc<Lock<Vec<u8>>>,
    /// The pushes keep the body of the request beyond the end of its handler.
    _share: Option<BodyShare>,
}

/// Sends `requests`, which are the items whose `checks` have passed.
pub(super) async fn send(
    api: Api,
    requests: Vec<PushRequest>,
    checks: Vec<Result<(), Error>>,
    share: Option<BodyShare>,
) -> Response {
    cache::remember(&*api.backend, &requests).await;

    let mut lines = Vec::with_capacity(checks.len() * ANSWER_BYTES_USUAL);
    let mut indexes = Vec::with_capacity(requests.len());
    for (index, check) in checks.into_iter().enumerate() {
        match check {
            Ok(()) => indexes.push(index),
            Err(refused) => add_line(&mut lines, index, Err(refused)),
        }
    }

    let sequence = Sequence::default();
    sequence.add_all(indexes.into_iter().zip(requests));

    let unwritten = Arc::new(Lock::new(lines));
    let batch = StreamedBatch {
        pushes: Some(carry_out(api, sequence, Arc::clone(&unwritten)).boxed()),
        unwritten,
        _share: share,
    };
    let headers = [(CONTENT_TYPE, HeaderValue::from_static(NDJSON))];
    (headers, batch.into_body().await).into_response()
}

async fn carry_out(api: Api, sequence: Sequence, unwritten: Arc<Lock<Vec<u8>>>) {
    let began = Instant::now();
    let outcomes = Lock::new(Vec::new());
    let conclude = |run: RunResults<'_>| {
        outcomes
            .lock()
            .extend(run.iter().map(|push| outcome_label(&push.result)));

        let lines = &mut *unwritten.lock();
        for push in run {
            match push.result {
                Ok(report) => {
                    let pushed = CompletedPush {
                        request: push.request,
                        report: &report,
                    };
                    add_line(lines, push.tag, Ok(pushed));
                }
                Err(refused) => add_line(lines, push.tag, Err(refused.into())),
            }
        }
    };

    let pushes = std::pin::pin!(api.backend.push_sequence(&sequence, &conclude));
    own_wakes::absorbing(pushes).await;
    api.metrics
        .pushes("batch", began.elapsed(), outcomes.lock().drain(..));
}

impl StreamedBatch {
    /// Waits for the first lines, so that they share a packet with the head. Often they are all.
    async fn into_body(mut self) -> Body {
        let first = std::future::poll_fn(|context| self.poll_lines(context)).await;
        if self.pushes.is_none() {
            return first.unwrap_or_default().into();
        }

        let rest = stream::poll_fn(move |context| self.poll_lines(context));
        Body::from_stream(stream::iter(first).chain(rest).map(Ok::<_, Infallible>))
    }

    /// Advances the pushes, and takes their new lines; `None` after the last.
    fn poll_lines(&mut self, context: &mut Context<'_>) -> Poll<Option<Vec<u8>>> {
        if let Some(pushes) = &mut self.pushes
            && pushes.poll_unpin(context).is_ready()
        {
            self.pushes = None;
        }

        let lines = &mut *self.unwritten.lock();
        if !lines.is_empty() {
            Poll::Ready(Some(std::mem::take(lines)))
        } else if self.pushes.is_none() {
            Poll::Ready(None)
        } else {
            Poll::Pending
        }
    }
}
