//! Handlers for the events of services.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::http::StatusCode;
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use switchboard_directory::App;
use switchboard_push::PushRequest;

use super::parameters::{ANSWERS, APP, FAILURES, SIGNATURE};
use super::queries::{Attributes, describe};
use super::request::{Refusal, SignedRequest, signed};
use crate::extract::body_budget::ListBudget;
use crate::extract::unknown_names::UnknownNames;
use crate::extract::{body, strict};
use crate::pusher::cache;
use crate::pusher::events::{ChannelEvent, payload, publish, text_of};
use crate::pusher::limits::{BODY_BYTES_MAX, CHANNELS_MAX};
use crate::pusher::names::{ChannelKind, check_event, connection_of};
use crate::route::{Content, Route};
use crate::rule::{Access, Rule};
use crate::{Api, app_metrics};

/// Event as a service posts it.
#[derive(Deserialize, JsonSchema)]
#[schemars(rename = "PusherEvent")]
struct PostedEvent {
    /// Name of the event.
    name: String,
    /// Text for the clients.
    data: Box<RawValue>,
    /// Channel that gets the event.
    channel: Option<String>,
    /// Channels that get the event; not in a batch.
    channels: Option<Vec<String>>,
    /// Socket that does not get the event.
    socket_id: Option<String>,
    /// Attributes of the channels for the answer, separated by commas.
    info: Option<String>,
}

/// Events as a service posts them together.
#[derive(Deserialize, JsonSchema)]
#[schemars(rename = "PusherBatch")]
struct PostedBatch {
    /// Events, in order.
    batch: Vec<PostedEvent>,
}

impl PostedEvent {
    /// Channels of the event, each once.
    fn channels(&self) -> Vec<&str> {
        let mut seen = BTreeSet::new();
        let all = self
            .channels
            .iter()
            .flatten()
            .chain(&self.channel)
            .map(String::as_str);
        all.filter(|channel| seen.insert(*channel)).collect()
    }

    fn attributes(&self) -> Result<Attributes, String> {
        Attributes::read(self.info.as_deref().unwrap_or_default())
    }

    /// Checks the event, and makes a push for each of its channels.
    fn pushes(&self, app: &App, channels_max: usize) -> Result<Vec<PushRequest>, Refusal> {
        check_event(&self.name)?;
        self.attributes()?;

        let channels = self.channels();
        if !(1..=channels_max).contains(&channels.len()) {
            return Err(format!(
                "The event has {} channels; it needs 1, and may have {channels_max}",
                channels.len()
            )
            .into());
        }
        for channel in &channels {
            if ChannelKind::of(channel)? == ChannelKind::Encrypted && channels.len() > 1 {
                return Err("An event for an encrypted channel can't have other channels".into());
            }
        }

        let data = text_of(self.data.get());
        let max = app.settings.event_bytes_max;
        if data.len() > max as usize {
            let why = format!(
                "The data content of this event exceeds the allowed maximum ({max} bytes); see event_bytes_max of the app"
            );
            return Err(Refusal(StatusCode::PAYLOAD_TOO_LARGE, why));
        }

        let except = self
            .socket_id
            .as_deref()
            .filter(|id| !id.is_empty())
            .map_or(Ok(None), connection_of)?;
        let data = payload(&data);
        let push = |channel| {
            let event = ChannelEvent {
                channel,
                name: &self.name,
                data: &data,
                except,
                sender: None,
            };
            event.request(&app.id)
        };
        Ok(channels.into_iter().map(push).collect())
    }
}

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_process(Access::Pusher),
        parameters: &[APP, SIGNATURE],
        body: Some(Content::of::<PostedEvent>(
            r#"{"name":"hello","channel":"news","data":"{}"}"#,
        )),
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new("POST", "/apps/{app}/events", |request, api| {
            signed(request, api, one)
        })
        .named("pusherTrigger", "Send an event")
    },
    Route {
        rule: Rule::of_process(Access::Pusher),
        parameters: &[APP, SIGNATURE],
        body: Some(Content::of::<PostedBatch>(
            r#"{"batch":[{"name":"hello","channel":"news","data":"{}"}]}"#,
        )),
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new("POST", "/apps/{app}/batch_events", |request, api| {
            signed(request, api, batch)
        })
        .named("pusherTriggerBatch", "Send several events")
    },
];

/// `POST /apps/{app}/events`
async fn one(api: Api, request: SignedRequest) -> Result<Json<Value>, Refusal> {
    let event: PostedEvent = parse(&request)?;
    send(&api, &request, event.pushes(&request.app, CHANNELS_MAX)?).await?;

    let attributes = event.attributes()?;
    if attributes.is_empty() {
        return Ok(Json(json!({})));
    }

    let channels = event.channels();
    let described = describe(&api, &request.app, &channels, attributes).await;
    let by_name: BTreeMap<_, _> = channels.into_iter().zip(described).collect();
    Ok(Json(json!({ "channels": by_name })))
}

/// `POST /apps/{app}/batch_events`. An invalid event refuses the whole batch.
async fn batch(api: Api, request: SignedRequest) -> Result<Json<Value>, Refusal> {
    let PostedBatch { batch } = parse(&request)?;
    let app = &request.app;
    let max = app.settings.batch_events_max;
    if !(1..=max as usize).contains(&batch.len()) {
        let start = if batch.is_empty() {
            "Empty batch"
        } else {
            "Batch too large"
        };
        return Err(format!(
            "{start}: it has {} events, and batch_events_max of the app is {max}",
            batch.len()
        )
        .into());
    }

    let mut pushes = Vec::new();
    let mut queries = Vec::new();
    for event in &batch {
        pushes.extend(event.pushes(app, 1)?);
        queries.push((event.channels(), event.attributes()?));
    }
    send(&api, &request, pushes).await?;

    if queries.iter().all(|(_, attributes)| attributes.is_empty()) {
        return Ok(Json(json!({})));
    }

    let mut described = Vec::new();
    for (channels, attributes) in &queries {
        described.push(describe(&api, app, channels, *attributes));
    }
    Ok(Json(json!({ "batch": join_all(described).await.concat() })))
}

fn parse<T: for<'a> Deserialize<'a>>(request: &SignedRequest) -> Result<T, Refusal> {
    let text = body::text(&request.body)?;
    let budget = ListBudget::of(&request.parts.extensions);
    strict::parse_body(
        &text,
        BODY_BYTES_MAX,
        &UnknownNames::Ignored,
        budget.as_ref(),
    )
    .map_err(|error| {
        let Refusal(status, why) = error.into();
        let why = why.trim_start_matches("body: ");
        Refusal(status, format!("The body can't be read: {why}"))
    })
}

async fn send(
    api: &Api,
    request: &SignedRequest,
    mut pushes: Vec<PushRequest>,
) -> Result<(), Refusal> {
    let SignedRequest { app, trace, .. } = request;
    for push in &mut pushes {
        push.trace.clone_from(trace);
    }

    let rate = app.settings.events_per_second;
    if !api.event_rates.take(&app.id, rate, pushes.len()) {
        let why = format!(
            "The app may send {rate} events a second to this process; see its events_per_second"
        );
        return Err(Refusal(StatusCode::TOO_MANY_REQUESTS, why));
    }
    app_metrics::events(&api.process, &app.id, "service", pushes.len());

    cache::remember(&*api.backend, &pushes).await;
    publish(&*api.backend, pushes)
        .await
        .map_err(crate::Error::from)?;
    Ok(())
}
