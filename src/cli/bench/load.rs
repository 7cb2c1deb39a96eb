//! Pushes of a load test at a steady rate.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use switchboard_wire::http::PushAnswer;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::super::http::{ApiClient, WITHIN, encoded};
use super::super::{CommandError, print};

/// Pushes that wait for an answer at the same time. With more, the test would measure its own
/// queue.
const WAITING_MAX: usize = 64;

/// Pushes to send.
pub(super) struct Load {
    /// Per second.
    pub(super) rate: u32,
    pub(super) messages: u128,
    /// Bytes of each message.
    pub(super) size: usize,
    /// Beginning of the test, to which the times in messages refer.
    pub(super) begin: Instant,
}

/// Result of the pushes.
#[derive(Debug, Default)]
pub(super) struct PushTotals {
    /// Number of sent messages.
    pub(super) sent: u64,
    /// Number of messages that gateways wrote into sockets.
    pub(super) delivered: u64,
    /// Time from the first push to the last answer.
    pub(super) took: Duration,
    /// Time until each answer.
    pub(super) answers: Vec<Duration>,
    /// First error.
    pub(super) error: Option<String>,
}

impl Load {
    /// Pushes to the users in turn. An API that is too slow for the rate gets fewer pushes.
    pub(super) async fn run(
        self,
        caller: ApiClient,
        users: Vec<String>,
        stop: &CancellationToken,
    ) -> PushTotals {
        let (caller, mut waiting, mut pushed) =
            (Arc::new(caller), JoinSet::new(), PushTotals::default());
        let (begin, padding) = (Instant::now(), "x".repeat(self.size));
        let messages = if users.is_empty() {
            0
        } else {
            u64::try_from(self.messages).unwrap_or(u64::MAX)
        };
        while pushed.sent < messages && !stop.is_cancelled() {
            while waiting.len() >= WAITING_MAX {
                pushed.count(waiting.join_next().await);
            }
            let due =
                begin + Duration::from_secs(1).mul_f64(pushed.sent as f64 / f64::from(self.rate));
            tokio::select! {
                () = sleep_until(due) => {}
                () = stop.cancelled() => break,
            }
            let user = &users[usize::try_from(pushed.sent).unwrap_or(0) % users.len()];
            let path = format!("/v1/users/{}/push", encoded(user));
            let (caller, body, test) = (Arc::clone(&caller), padding.clone(), self.begin);
            waiting.spawn(async move { push(&caller, &path, &body, test).await });
            pushed.sent += 1;
            while let Some(done) = waiting.try_join_next() {
                pushed.count(Some(done));
            }
        }
        while let Some(done) = waiting.join_next().await {
            pushed.count(Some(done));
        }
        pushed.took = begin.elapsed();
        pushed
    }
}

impl PushTotals {
    fn count(
        &mut self,
        done: Option<Result<Result<Duration, CommandError>, tokio::task::JoinError>>,
    ) {
        match done.map(|done| done.expect("no push panics")) {
            Some(Ok(took)) => {
                self.delivered += 1;
                self.answers.push(took);
            }
            Some(Err(failed)) => {
                self.error.get_or_insert(failed.message);
            }
            None => {}
        }
    }
}

/// Sends one message, and returns the time until the answer.
async fn push(
    caller: &ApiClient,
    path: &str,
    padding: &str,
    test: Instant,
) -> Result<Duration, CommandError> {
    let begin = Instant::now();
    let sent_us = u64::try_from((begin - test).as_micros()).unwrap_or(u64::MAX);
    let body = json!({ "event": "bench", "data": { "sent_us": sent_us, "padding": padding } });
    let answer = caller
        .post(path, Bytes::from(body.to_string()), None, WITHIN)
        .await?;
    let pushed: PushAnswer = print::body("bench", &answer)?;
    if pushed.delivered == 0 {
        return Err(CommandError::new(
            super::Exit::Failed,
            "a gateway did not write a message",
        ));
    }
    Ok(begin.elapsed())
}
