//! Delivery by HTTP to custom gateways.

use std::collections::HashMap;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use smallvec::smallvec;
use switchboard_deadline::Deadline;
use switchboard_directory::Epoch;
use switchboard_runtime::net::http::{Client, ClientError, without_secrets};
use switchboard_wire::delivery::{Delivery, DeliveryFailure, DeliveryResult, SmallList};

use crate::custom_bodies::{push_for_url, result_of};
use crate::recovery::backlog::{MissedNotices, Way};
use crate::trace::{self, Trace, log_traced};

/// Header among the credentials of a `deliver_url` whose gateway takes batches.
pub const TAKES_BATCHES: &str = "switchboard-batches";

/// Most pushes in one request.
const BATCH_PUSHES_MAX: usize = 1000;

/// Bytes of payloads after which a request takes no further push. Web frameworks limit the size of
/// a body.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Reason why a request may not have reached its gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The URL can't be used, or leads to a refused destination.
    Unusable,
    /// There is no connection.
    Unreachable,
    /// No connection was accepted in time.
    Unaccepted,
    /// The connection broke, or a proxy has answered.
    Broken,
    /// No answer came in time.
    Silent,
}

impl Failure {
    /// Whether the request has taken all of its time.
    pub(crate) fn is_stall(self) -> bool {
        matches!(self, Self::Unaccepted | Self::Silent)
    }
}

/// Several pushes in one request, or their answers.
#[derive(Serialize, Deserialize)]
struct BatchBody<T> {
    batch: Vec<T>,
}

/// Requests of one batch to one custom gateway.
pub(super) struct Posts<'a> {
    pub(super) http: &'a Client,
    pub(super) notices: &'a MissedNotices,
    /// Session of the gateway.
    pub(super) epoch: Epoch,
    pub(super) url: &'a str,
    pub(super) trace: Option<&'a Trace>,
}

impl Posts<'_> {
    /// Posts messages, and returns one result for each.
    pub(super) async fn deliver(&self, deliveries: &[Delivery]) -> SmallList<DeliveryResult> {
        if deliveries.len() > 1 && self.http.has_header(self.url, TAKES_BATCHES) {
            self.deliver_together(deliveries).await
        } else {
            self.deliver_each(deliveries).await
        }
    }

    /// Requests may overtake each other, so a message waits for the answers to earlier ones with
    /// the same recipients. After a broadcast without an answer no further one is sent.
    async fn deliver_each(&self, deliveries: &[Delivery]) -> SmallList<DeliveryResult> {
        let mut results = SmallList::from_elem(DeliveryFailure::NotSent.into(), deliveries.len());
        let mut is_lost = false;

        for wave in waves(deliveries) {
            let posts = wave
                .iter()
                .map(|position| &deliveries[*position..=*position])
                .map(async |one| {
                    if is_lost && one[0].is_broadcast() {
                        return Err(self.fail(one, Failure::Unreachable));
                    }
                    let answer = self.post(one, &push_for_url(self.epoch, &one[0])).await?;
                    self.read(result_of(&one[0], &answer))
                });

            for (position, result) in wave.iter().zip(join_all(posts).await) {
                is_lost |= result.is_err();
                results[*position] = result.unwrap_or_else(DeliveryResult::from);
            }
        }
        results
    }

    /// Posts one request, or several in turn if the messages are too large for one.
    async fn deliver_together(&self, mut deliveries: &[Delivery]) -> SmallList<DeliveryResult> {
        let mut results = SmallList::new();
        let mut is_lost = false;

        while !deliveries.is_empty() {
            let (part, rest) = deliveries.split_at(fitting_count(deliveries));
            deliveries = rest;

            // A request without an answer may still arrive, and no later one may overtake it.
            let answered = if is_lost {
                Err(self.fail(part, Failure::Unreachable))
            } else {
                self.post_batch(part).await
            };
            is_lost |= answered.is_err();
            results
                .extend(answered.unwrap_or_else(|failure| smallvec![failure.into(); part.len()]));
        }
        results
    }

    async fn post_batch(
        &self,
        deliveries: &[Delivery],
    ) -> Result<SmallList<DeliveryResult>, DeliveryFailure> {
        let batch = deliveries
            .iter()
            .map(|delivery| push_for_url(self.epoch, delivery))
            .collect();
        let answer = self.post(deliveries, &BatchBody { batch }).await?;
        let BatchBody::<&RawValue> { batch } = self.read(serde_json::from_slice(&answer))?;

        let result = |(position, delivery)| {
            // A missing answer fails like one that can't be read.
            let answer = batch
                .get(position)
                .map_or("", |answer: &&RawValue| answer.get());
            self.read(result_of(delivery, answer.as_bytes()))
                .unwrap_or_else(DeliveryResult::from)
        };
        Ok(deliveries.iter().enumerate().map(result).collect())
    }

    async fn post(
        &self,
        deliveries: &[Delivery],
        body: &(impl Serialize + Sync),
    ) -> Result<Vec<u8>, DeliveryFailure> {
        let timeout_ms = deliveries
            .iter()
            .map(|delivery| delivery.message.timeout_ms)
            .max()
            .unwrap_or_default();
        let timeout = Duration::from_millis(timeout_ms.into());

        let answer = if self.notices.is_stalled(self.epoch).await {
            Err(Failure::Unreachable)
        } else {
            post(self.http, self.url, body, self.trace, timeout).await
        };
        answer
            .map_err(|failure| self.fail(deliveries, failure))?
            .ok_or(DeliveryFailure::NoAnswer)
    }

    fn read<T>(&self, answer: serde_json::Result<T>) -> Result<T, DeliveryFailure> {
        answer.map_err(|error| {
            let url = without_secrets(self.url);
            log_traced!(
                DEBUG,
                self.trace,
                url,
                %error,
                "a deliver_url gave an answer that can't be read"
            );
            DeliveryFailure::NoAnswer
        })
    }

    /// Has the gateway notified of messages that it may have missed.
    pub(super) fn fail(&self, deliveries: &[Delivery], failure: Failure) -> DeliveryFailure {
        for delivery in deliveries {
            let way = Way::Url(self.url.into());
            self.notices
                .add(self.epoch, way, delivery, self.trace, failure);
        }

        let is_unsent = matches!(
            failure,
            Failure::Unusable | Failure::Unreachable | Failure::Unaccepted
        );
        if is_unsent {
            DeliveryFailure::NotSent
        } else {
            DeliveryFailure::NoAnswer
        }
    }
}

/// Number of deliveries that the next request takes. The first one fits at any size.
fn fitting_count(deliveries: &[Delivery]) -> usize {
    let mut bytes = 0;
    let has_room = |next: &&Delivery| {
        let before = bytes;
        bytes += next.message.data.bytes();
        before < BATCH_BYTES_MAX
    };
    deliveries
        .iter()
        .take(BATCH_PUSHES_MAX)
        .take_while(has_room)
        .count()
}

/// Positions of deliveries in groups whose members share no recipient. Each recipient has its
/// messages in the order of the groups.
fn waves(deliveries: &[Delivery]) -> Vec<Vec<usize>> {
    let mut waves: Vec<Vec<usize>> = Vec::new();
    let mut next_wave_of = HashMap::new();

    for (position, delivery) in deliveries.iter().enumerate() {
        let after = delivery
            .connections()
            .iter()
            .map(|id| next_wave_of.get(id).copied().unwrap_or(0))
            .max();
        // A broadcast names no connections, and follows all earlier deliveries.
        let wave = after.unwrap_or(waves.len());

        next_wave_of.extend(delivery.connections().iter().map(|id| (id, wave + 1)));
        waves.resize(waves.len().max(wave + 1), Vec::new());
        waves[wave].push(position);
    }
    waves
}

/// Posts JSON. Returns the body of the answer, or `None` if the gateway has refused the request.
pub(crate) async fn post(
    http: &Client,
    url: &str,
    body: &impl Serialize,
    trace: Option<&Trace>,
    within: Duration,
) -> Result<Option<Vec<u8>>, Failure> {
    const PROXY_STATUSES: [StatusCode; 3] = [
        StatusCode::BAD_GATEWAY,
        StatusCode::SERVICE_UNAVAILABLE,
        StatusCode::GATEWAY_TIMEOUT,
    ];

    let body = serde_json::to_vec(body).expect("the body has a JSON form");
    let deadline = Deadline::after(within);
    let request = http.request(Method::POST, url, json_headers(trace), body.into(), within);

    match request.await {
        Ok(answer) if answer.status.is_success() => Ok(Some(answer.body.into())),
        Ok(answer) => {
            let url = without_secrets(url);
            log_traced!(DEBUG, trace, url, status = %answer.status, "a deliver_url refused a push");
            if PROXY_STATUSES.contains(&answer.status) {
                Err(Failure::Broken)
            } else {
                Ok(None)
            }
        }
        Err(error) => {
            log_traced!(
                DEBUG,
                trace,
                url = without_secrets(url),
                %error,
                "a deliver_url did not answer"
            );
            match error {
                ClientError::TooLarge { .. } => Ok(None),
                ClientError::Url { .. } | ClientError::Forbidden { .. } => Err(Failure::Unusable),
                ClientError::Connect { .. } if deadline.has_passed() => Err(Failure::Unaccepted),
                ClientError::Connect { .. } => Err(Failure::Unreachable),
                ClientError::WrongPort { .. } => Err(Failure::Unusable),
                ClientError::Broken { .. } => Err(Failure::Broken),
                ClientError::Timeout { .. } => Err(Failure::Silent),
            }
        }
    }
}

/// Headers of a request to a custom gateway.
pub(crate) fn json_headers(trace: Option<&Trace>) -> HeaderMap {
    let mut headers =
        HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
    if let Some(trace) = trace {
        trace::add_headers(trace, &mut headers);
    }
    headers
}
