//! Progress and dead letters of an app's webhooks.

use axum::extract::State;
use axum::handler::Handler;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use schemars::JsonSchema;
use serde::Serialize;
use switchboard_directory::Role;
use switchboard_directory::{AppWebhook, DeadLetter, Directory};
use switchboard_runtime::clock;
use switchboard_runtime::net::http::without_password;
use switchboard_wire::http::WebhookFailing;

use crate::extract::read::ReadResult;
use crate::extract::request::{Query, Segment};
use crate::pusher::webhooks::receiver_key;
use crate::route::{Route, Success, failure, parameter};
use crate::routes::webhooks::{LocalOrForwarded, read_state};
use crate::rule::Rule;
use crate::{Api, Error};

/// Webhooks of an app, as far as the leader sends their events.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct AppDeliveries {
    /// Receivers in the order of the app.
    webhooks: Vec<AppReceiverStatus>,
    /// Events that the slowest receiver may lack.
    waiting: usize,
    /// Events that were dropped because too many waited.
    dropped: u64,
    /// Revision that this answer shows.
    revision: u64,
}

/// Progress of one receiver.
#[derive(Debug, Serialize, JsonSchema)]
struct AppReceiverStatus {
    /// URL without its password.
    url: String,
    /// Number of delivered events.
    delivered: u64,
    /// Number of dead letters.
    dead: u64,
    /// Current failure, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    failing: Option<WebhookFailing>,
    /// Newest dead letters, the newest first.
    letters: Vec<AppDeadLetter>,
}

/// Event that a receiver refused until its deadline.
#[derive(Debug, Serialize, JsonSchema)]
struct AppDeadLetter {
    /// Event as it was sent.
    event: serde_json::Map<String, serde_json::Value>,
    /// Time at which it was given up.
    at: String,
    /// Number of attempts.
    attempts: u32,
    /// Result of the last attempt.
    error: String,
}

fn letter(letter: &DeadLetter) -> AppDeadLetter {
    AppDeadLetter {
        event: serde_json::from_str(&letter.event).unwrap_or_default(),
        at: clock::rfc3339(letter.at_ms),
        attempts: letter.attempts,
        error: letter.error.to_string(),
    }
}

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_cluster(Role::Admin),
    parameters: &[parameter::APP_ID, parameter::OF_READS],
    answers: &[Success::json::<AppDeliveries>(
        200,
        "Progress and dead letters of each receiver.",
    )],
    failures: &[failure::NOT_FOUND, failure::TIMEOUT],
    ..Route::new("GET", "/v1/apps/{id}/webhooks", |request, api| {
        get.call(request, api)
    })
    .named("getAppWebhooks", "Show the deliveries of an app's webhooks")
}];

/// `GET /v1/apps/{id}/webhooks`
async fn get(
    State(api): State<Api>,
    id: Segment,
    query: Query,
    uri: Uri,
) -> Result<Response, Error> {
    let find = |directory: &Directory| {
        directory
            .outboxes()
            .get(id.text())
            .cloned()
            .unwrap_or_default()
    };
    let ReadResult {
        value: outbox,
        revision,
        headers,
    } = match read_state(&api, &query, &uri, find).await? {
        LocalOrForwarded::Here(found) => found,
        LocalOrForwarded::Elsewhere(answer) => return Ok(answer),
    };
    let app = api
        .backend
        .apps()
        .get(id.text())
        .cloned()
        .ok_or_else(|| super::missing(&id, revision))?;

    let status = |webhook: &AppWebhook| {
        let progress = outbox
            .receivers
            .get(&receiver_key(webhook))
            .cloned()
            .unwrap_or_default();
        let failing = progress.report.failing.as_ref();
        AppReceiverStatus {
            url: without_password(&webhook.url),
            delivered: progress.report.delivered,
            dead: progress.report.dead,
            failing: failing.map(|of| WebhookFailing {
                since: clock::rfc3339(of.since_ms),
                error: of.error.to_string(),
            }),
            letters: progress.letters.iter().rev().map(letter).collect(),
        }
    };

    let answer = AppDeliveries {
        webhooks: app.webhooks.iter().map(status).collect(),
        waiting: outbox.changes.len(),
        dropped: outbox.dropped,
        revision,
    };
    Ok(headers.json(StatusCode::OK, &answer))
}
