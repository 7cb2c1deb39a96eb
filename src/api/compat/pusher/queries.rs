//! Handlers for the channels and users of an app. Their answers are linearizable.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{MatchedPath, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use switchboard_deadline::Deadline;
use switchboard_directory::limits::is_user;
use switchboard_directory::{App, Disconnect, Invalid, Release, Whom, scope};
use switchboard_push::view::{FreshnessError, TopicSessions};
use switchboard_runtime::clock;
use switchboard_wire::close::CloseCode;
use switchboard_wire::delivery::CachedEvent;
use switchboard_wire::request::DirectoryRequest;

use super::parameters::{
    ANSWERS, APP, CHANNEL, FAILURES, INFO, PREFIX, SIGNATURE, USER, USER_INFO,
};
use super::request::{Refusal, SignedRequest, signed};
use crate::Api;
use crate::audit::AuditedRequest;
use crate::extract::read::Freshness;
use crate::extract::request::Query;
use crate::extract::validity::Validity;
use crate::pusher::events::text_of;
use crate::pusher::names::{ChannelKind, is_cache};
use crate::pusher::{cache, counts};
use crate::route::Route;
use crate::route::{Success, failure};
use crate::routes::control;
use crate::rule::{Access, Rule};

type Answer = Result<Json<Value>, Refusal>;

/// Attributes of channels that `info` asks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Attributes {
    user_count: bool,
    subscription_count: bool,
    cache: bool,
}

impl Attributes {
    pub(super) fn read(info: &str) -> Result<Self, String> {
        let mut attributes = Self::default();
        for name in info.split(',').map(str::trim) {
            match name {
                "user_count" => attributes.user_count = true,
                "subscription_count" => attributes.subscription_count = true,
                "cache" => attributes.cache = true,
                "occupied" | "" => {}
                _ => {
                    let name = crate::spelling::start_of(name);
                    return Err(format!(
                        "info has {name:?}; it may have user_count, subscription_count and cache"
                    ));
                }
            }
        }
        Ok(attributes)
    }

    pub(super) fn is_empty(self) -> bool {
        self == Self::default()
    }
}

fn is_presence(channel: &str) -> bool {
    ChannelKind::of(channel) == Ok(ChannelKind::Presence)
}

/// Object with the counts of each channel. A count that is not known is left out.
pub(super) async fn describe(
    api: &Api,
    app: &App,
    channels: &[&str],
    attributes: Attributes,
) -> Vec<Value> {
    let mut described = vec![json!({}); channels.len()];

    if attributes.subscription_count {
        let topics: Vec<Arc<str>> = channels
            .iter()
            .map(|channel| scope::scoped(&app.id, channel))
            .collect();
        let counts = counts::subscribers(&*api.backend, &topics, api.limits.gateway_timeout).await;
        for (object, count) in described.iter_mut().zip(counts) {
            if let Some(count) = count {
                object["subscription_count"] = json!(count);
            }
        }
    }

    let counted = channels
        .iter()
        .filter(|channel| attributes.user_count && is_presence(channel));
    let topics: Vec<Arc<str>> = counted
        .map(|channel| scope::scoped(&app.id, channel))
        .collect();
    if !topics.is_empty()
        && let Some(members) = api.backend.members(&topics).await
    {
        for (object, channel) in described.iter_mut().zip(channels) {
            if is_presence(channel) {
                object["user_count"] = json!(members.of_channel(&app.id, channel).count());
            }
        }
    }

    described
}

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_process(Access::Pusher),
        parameters: &[APP, SIGNATURE, PREFIX, INFO],
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new("GET", "/apps/{app}/channels", |request, api| {
            signed(request, api, channels)
        })
        .named("pusherListChannels", "List channels")
    },
    Route {
        rule: Rule::of_process(Access::Pusher),
        parameters: &[APP, SIGNATURE, CHANNEL, INFO],
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new("GET", "/apps/{app}/channels/{name}", |request, api| {
            signed(request, api, channel)
        })
        .named("pusherGetChannel", "Describe a channel")
    },
    Route {
        rule: Rule::of_process(Access::Pusher),
        parameters: &[APP, SIGNATURE, CHANNEL, USER_INFO],
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new(
            "GET",
            "/apps/{app}/channels/{name}/users",
            |request, api| signed(request, api, users),
        )
        .named("pusherListUsers", "List the members of a channel")
    },
    Route {
        rule: Rule::of_process(Access::Pusher),
        parameters: &[APP, SIGNATURE],
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new("GET", "/apps/{app}/connections", |request, api| {
            signed(request, api, connections)
        })
        .named("pusherCountConnections", "Count connections")
    },
    Route {
        rule: Rule::of_process(Access::Pusher).audited("user.disconnect"),
        parameters: &[APP, SIGNATURE, USER],
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new(
            "POST",
            "/apps/{app}/users/{name}/terminate_connections",
            |request, api| signed(request, api, terminate),
        )
        .named("pusherTerminate", "Disconnect a user")
    },
    Route {
        rule: Rule::of_process(Access::Pusher).audited("user.disconnect"),
        parameters: &[APP, SIGNATURE, USER],
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new(
            "POST",
            "/apps/{app}/users/{name}/force_reconnect",
            |request, api| signed(request, api, force_reconnect),
        )
        .named("pusherReconnect", "Make a user reconnect")
    },
    // The library for Python leaves the app out.
    Route {
        rule: Rule::of_process(Access::Pusher).audited("user.disconnect"),
        parameters: &[SIGNATURE, USER],
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new(
            "POST",
            "/users/{name}/terminate_connections",
            |request, api| signed(request, api, terminate),
        )
        .named("pusherTerminateByKey", "Disconnect a user")
    },
    health_check("/up").named("pusherIsUp", "Check readiness, as with Reverb"),
    health_check("/ready").named("pusherIsReady", "Check readiness, as with soketi"),
    health_check("/accept-traffic")
        .named("pusherAcceptsTraffic", "Check readiness, as with soketi"),
];

/// `GET /apps/{app}/channels`
async fn channels(api: Api, request: SignedRequest) -> Result<Response, Refusal> {
    let prefix = scope::scoped(&request.app.id, request.query.get("filter_by_prefix"));
    let attributes = Attributes::read(request.query.get("info"))?;

    api.backend.view().linearize().await?;
    let Some(topics) = api.backend.occupied(&prefix) else {
        let fresh = Freshness::from_query(&Query::default(), &api.limits)?;
        return Ok(api.pass_on(&request.parts.uri, &fresh).await?);
    };

    let channels: Vec<&str> = topics.iter().map(|topic| scope::bare(topic)).collect();
    let described = describe(&api, &request.app, &channels, attributes).await;
    let by_name: BTreeMap<_, _> = channels.into_iter().zip(described).collect();
    Ok(Json(json!({ "channels": by_name })).into_response())
}

/// `GET /apps/{app}/channels/{name}`
async fn channel(api: Api, request: SignedRequest) -> Answer {
    let SignedRequest {
        app, name, query, ..
    } = request;
    let attributes = Attributes::read(query.get("info"))?;
    ChannelKind::of(&name)?;

    api.backend.view().linearize().await?;
    let topic = scope::scoped(&app.id, &name);
    let mut described = describe(&api, &app, &[&name], attributes).await.remove(0);

    let found = TopicSessions::find(api.backend.view(), &topic).await;
    if !found.is_exact {
        return Err(FreshnessError::Timeout.into());
    }
    described["occupied"] = json!(!found.sessions.is_empty());

    if attributes.cache && is_cache(&name) {
        let last_event = cache::recall(&*api.backend, &topic).await;
        described["cache"] = json!(last_event.as_ref().map(cached));
    }
    Ok(Json(described))
}

fn cached(event: &CachedEvent) -> Value {
    let ttl_ms = event
        .at_ms
        .saturating_add(cache::LIFETIME_MS)
        .saturating_sub(clock::wall_ms());
    json!({ "data": text_of(&event.message.data.text()), "ttl": ttl_ms / 1000 })
}

/// `GET /apps/{app}/channels/{name}/users`
async fn users(api: Api, request: SignedRequest) -> Result<Response, Refusal> {
    if ChannelKind::of(&request.name)? != ChannelKind::Presence {
        return Err("Users can only be retrieved for presence channels".into());
    }

    api.backend.view().linearize().await?;
    let has_info = matches!(request.query.get("with_user_info"), "1" | "true");
    let topic = [scope::scoped(&request.app.id, &request.name)];
    let members = api
        .backend
        .members(&topic)
        .await
        .ok_or(FreshnessError::Timeout)?;

    let users = members
        .of_channel(&request.app.id, &request.name)
        .map(|member| ChannelUser {
            id: member.user,
            user_info: has_info.then(|| serde_json::from_str(member.info).ok()),
        });
    Ok(Json(BTreeMap::from([("users", users.collect::<Vec<_>>())])).into_response())
}

/// User of a presence channel.
#[derive(Serialize)]
struct ChannelUser<'a> {
    id: &'a str,
    /// Text as the client gave it. A parsed value can't hold all JSON, such as half of an emoji.
    #[serde(skip_serializing_if = "Option::is_none")]
    user_info: Option<Option<&'a RawValue>>,
}

/// `GET /apps/{app}/connections`
async fn connections(api: Api, request: SignedRequest) -> Answer {
    let id = &request.app.id;
    if api.holds_state() {
        api.backend.view().linearize().await?;
        let connections = api.state().stats_of(Some(id)).connections;
        return Ok(Json(json!({ "connections": connections })));
    }

    let path = format!("/v1/stats?consistency=linearizable&app={id}");
    let answer = Deadline::after(api.limits.read_timeout)
        .limit(api.forward(&path))
        .await;

    let stats = answer
        .ok()
        .and_then(|answer| serde_json::from_slice::<Value>(&answer.ok()?.body).ok());
    let connections = stats
        .and_then(|stats| stats["connections"].as_u64())
        .ok_or(FreshnessError::NoQuorum)?;
    Ok(Json(json!({ "connections": connections })))
}

/// `POST /apps/{app}/users/{name}/terminate_connections`
async fn terminate(api: Api, request: SignedRequest) -> Response {
    audited(api, request, CloseCode::Kicked).await
}

/// `POST /apps/{app}/users/{name}/force_reconnect`
async fn force_reconnect(api: Api, request: SignedRequest) -> Response {
    audited(api, request, CloseCode::Rebalance).await
}

async fn audited(api: Api, request: SignedRequest, code: CloseCode) -> Response {
    let extensions = &request.parts.extensions;
    let route = extensions
        .get::<&Route>()
        .expect("the router adds the route of a request of Pusher");
    let audited = AuditedRequest::of_app(
        &api,
        route.rule.action,
        &request.app.id,
        &request.name,
        extensions,
    );

    // The report has a task of its own, which outlives this handler.
    let report = audited.report(api.clone(), async move {
        let validity = Validity::of_app(&request.app);
        validity
            .limit(&*api.backend, disconnect(&api, &request, code))
            .await
            .map_err(Refusal::from)
            .into_response()
    });
    report.await
}

async fn disconnect(api: &Api, request: &SignedRequest, code: CloseCode) -> Answer {
    if !is_user(&request.name) {
        return Err(Invalid::User.to_string().into());
    }

    let whom = Whom::User {
        user: scope::scoped(&request.app.id, &request.name),
        devices: Vec::new(),
        except: Vec::new(),
    };
    let release = Release {
        code: code.code(),
        reason: None,
    };

    let disconnect = DirectoryRequest::Disconnect(Disconnect { whom, release });
    let (asked, revision) = control::ask(api, disconnect).await?;

    let within = api.limits.disconnect_timeout;
    control::until_closed(api.backend.view(), asked, revision, within).await;
    Ok(Json(json!({})))
}

/// `GET /up` with the answer of Reverb, and other health checks with that of soketi.
pub(super) async fn health(State(api): State<Api>, path: MatchedPath) -> Response {
    match api.backend.ready() {
        Ok(()) if path.as_str() == "/up" => Json(json!({ "health": "OK" })).into_response(),
        Ok(()) => "OK".into_response(),
        Err(_) => (
            StatusCode::SERVICE_UNAVAILABLE,
            "Not ready; /readyz says why",
        )
            .into_response(),
    }
}

const fn health_check(path: &'static str) -> Route {
    const READY: &[Success] = &[Success::of(
        &["text/plain", crate::route::JSON],
        "The process can serve requests.",
    )];
    let route = Route::new("GET", path, |request, api| health.call(request, api));
    Route {
        rule: Rule::of_process(Access::Pusher),
        answers: READY,
        failures: &[failure::UNAVAILABLE],
        ..route
    }
}
