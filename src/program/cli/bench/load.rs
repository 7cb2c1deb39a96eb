//! Pushes of a load test at a steady rate.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use switchboard_wire::http::PushAnswer;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::super::CommandError;
use super::super::http::{ANSWER_TIMEOUT, ApiClient, encoded};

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
        client: ApiClient,
        users: Vec<String>,
        stop: &CancellationToken,
    ) -> PushTotals {
        let client = Arc::new(client);
        let mut waiting = JoinSet::new();
        let mut pushed = PushTotals::default();
        let begin = Instant::now();
        let padding = "x".repeat(self.size);
        let messages = if users.is_empty() {
            0
        } else {
            u64::try_from(self.messages).unwrap_or(u64::MAX)
        };

        while pushed.sent < messages && !stop.is_cancelled() {
            while waiting.len() >= WAITING_MAX
                && let Some(done) = waiting.join_next().await
            {
                pushed.count(done);
            }

            let due =
                begin + Duration::from_secs(1).mul_f64(pushed.sent as f64 / f64::from(self.rate));
            tokio::select! {
                () = sleep_until(due) => {}
                () = stop.cancelled() => break,
            }

            let user = &users[usize::try_from(pushed.sent).unwrap_or(0) % users.len()];
            let path = format!("/v1/users/{}/push", encoded(user));
            let client = Arc::clone(&client);
            let padding = padding.clone();
            let test_begin = self.begin;
            waiting.spawn(async move { push(&client, &path, &padding, test_begin).await });
            pushed.sent += 1;

            while let Some(done) = waiting.try_join_next() {
                pushed.count(done);
            }
        }

        while let Some(done) = waiting.join_next().await {
            pushed.count(done);
        }
        pushed.took = begin.elapsed();
        pushed
    }
}

impl PushTotals {
    fn count(&mut self, done: Result<Result<Duration, CommandError>, JoinError>) {
        match done.expect("no push panics") {
            Ok(took) => {
                self.delivered += 1;
                self.answers.push(took);
            }
            Err(failed) => {
                self.error.get_or_insert(failed.message);
            }
        }
    }
}

/// Sends one message, and returns the time until the answer.
async fn push(
    client: &ApiClient,
    path: &str,
    padding: &str,
    test_begin: Instant,
) -> Result<Duration, CommandError> {
    let begin = Instant::now();
    let sent_us = u64::try_from((begin - test_begin).as_micros()).unwrap_or(u64::MAX);
    let body = json!({ "event": "bench", "data": { "sent_us": sent_us, "padding": padding } });

    let answer = client
        .post(path, Bytes::from(body.to_string()), None, ANSWER_TIMEOUT)
        .await?;

    let pushed: PushAnswer = answer.parse("bench")?;
    if pushed.delivered == 0 {
        return Err(CommandError::new(
            super::Exit::Failed,
            "a gateway did not write a message",
        ));
    }
    Ok(begin.elapsed())
}
