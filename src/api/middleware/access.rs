//! Access to the API: who may call which route, for which users and topics.
//!
//! The middleware applies the rule of a route before its handler runs. Handlers
//! check only the users and topics in queries and bodies, with the `Caller` of the request. Its
//! `Tenant` turns names from outside into the stored names of one app.

mod browsers;
mod connections;
pub(crate) mod credentials;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use switchboard_directory::{KeyHash, Role, scope};
use switchboard_push::view::LINEARIZE_MAX;
use switchboard_wire::http::{Applied, ErrorCode};

pub(crate) use connections::check_connection;

use super::{parameters, unrouted};
use crate::audit::{AuditTarget, AuditedRequest};
use crate::extract::Admitted;
use crate::extract::body_budget;
use crate::extract::caller::Caller;
use crate::extract::request::{self, RequestId, Segment};
use crate::extract::sse;
use crate::extract::tenant;
use crate::extract::unknown_names::UnknownNames;
use crate::extract::validity::Validity;
use crate::route::{Handler, PathRoutes, Route, RouteTable};
use crate::rule::{Access, Reach, Rule, is_goim_path};
use crate::{AccessPolicy, Api, Error, KeyPolicy};

/// Route that stays available if the process must not answer for the cluster.
const ABOUT_ITSELF: &str = "/v1/info";

/// Route that stays available during a load, because the members are no part of the state.
const ABOUT_MEMBERS: &str = "/v1/cluster";

/// Extension of a request that arrived over an authenticated link between processes. Such a
/// request has all rights: the process that sent it has checked its caller.
#[derive(Debug, Clone, Copy)]
pub struct TrustedProcess;

/// Applies the rule of the route to every request, and reports control and admin requests to the
/// audit log.
pub(crate) async fn check(
    api: &Api,
    table: &RouteTable,
    routes: Option<&PathRoutes>,
    id: &RequestId,
    request: Request,
) -> Response {
    let (mut parts, body) = request.into_parts();
    let Some(routes) = routes else {
        if let Err(refused) = check_process(api, &parts) {
            return refused.into_response();
        }
        return unrouted::no_path(api, table, &parts);
    };
    let Some(route) = routes.with(&parts.method) else {
        return unrouted::no_method(table, routes, &parts);
    };
    let rule = route.rule_for(&parts.uri);
    if let Err(refused) = browsers::check(&api.limits, &parts) {
        return refused.into_response();
    }
    if let Err(refused) = check_loaded(api, rule, &parts) {
        return refused.into_response();
    }

    if rule.is_audited() {
        parts.extensions.insert(id.clone());
    }

    // Decoding the name in the path allocates. Only the audit log, the check of a connection's
    // app, and the patterns of a key need it.
    let needs_segment = rule.is_audited()
        || rule.reach == Reach::Connection
        || api.limits.access.keys != KeyPolicy::Ignored;
    let segment = if needs_segment && route.path.contains('{') {
        Segment::of(route.path, &parts.uri).ok()
    } else {
        None
    };

    // The audit log also reports refused requests, so no refusal returns early from here on.
    let caller = identify(api, rule, &parts);
    let entry = AuditedRequest::new(
        api,
        rule,
        caller.as_ref().ok(),
        segment.as_ref(),
        &mut parts,
    );

    let permitted = match caller {
        Ok(caller) => permit(api, rule, caller, segment.as_ref(), &mut parts).await,
        Err(refused) => Err(refused),
    };
    // No handler has run, so a write with a temporary refusal is safe to repeat.
    let permitted = permitted.map_err(|refused| {
        if parts.method.is_safe() {
            refused
        } else {
            refused.repeatable()
        }
    });

    // Large answers to reads count against the budget of their app.
    let reader = match &permitted {
        Ok(caller) if rule.access == Access::Role(Role::Read) => Some(caller.tenant.clone()),
        _ => None,
    };

    let answer = permitted.and_then(|caller| {
        check_process(api, &parts)?;
        let unknown = parameters::check(table, route, &parts)?;
        let validity = Validity::of(&caller);
        parts.extensions.insert(Admitted {
            route: route.path,
            caller,
            unknown: unknown.clone(),
        });
        let response = handle(api, route, validity, Request::from_parts(parts, body));
        Ok(PendingAnswer { unknown, response })
    });

    let response = match entry {
        // Boxed, so that the futures of other requests need no room for the report.
        Some(entry) => Box::pin(entry.report(api.clone(), run(answer))).await,
        None => run(answer).await,
    };

    match reader {
        Some(tenant) => body_budget::cover_response(api, &tenant, response),
        None => response,
    }
}

/// Runs the handler of a route for as long as the key and the app of the request are valid.
fn handle(
    api: &Api,
    route: &Route,
    validity: Validity,
    request: Request,
) -> BoxFuture<'static, Response> {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let answer = if has_stray_body(route, &request) {
        Box::pin(handle_without_body(api.clone(), route.handler, request))
    } else {
        (route.handler)(request, api.clone())
    };
    if !validity.can_end() || route.rule.checks_validity {
        return answer;
    }

    let api = api.clone();
    Box::pin(async move {
        match validity.limit(&*api.backend, answer).await {
            Ok(response) => validity.limit_body(&api.backend, response),
            Err(ended) if is_read => ended.into_response(),
            // The handler was dropped midway, so its write may have taken effect.
            Err(ended) => ended.applied(Applied::Unknown).into_response(),
        }
    })
}

/// Whether a write has a body that its handler would not read.
fn has_stray_body(route: &Route, request: &Request) -> bool {
    route.body.is_none()
        && route.is_write()
        && !route.is_foreign()
        && !request.body().is_end_stream()
}

/// Runs a handler that takes no body, unless the body of the request has a field.
async fn handle_without_body(api: Api, handler: Handler, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let whole = Request::from_parts(parts.clone(), body);

    match request::no_fields(whole, &api.limits).await {
        Ok(()) => handler(Request::from_parts(parts, Body::empty()), api).await,
        Err(refused) => refused.into_response(),
    }
}

/// Refuses requests that need the state while the process loads it. This precedes the check of the
/// caller, because keys and apps are a part of the state.
fn check_loaded(api: &Api, rule: &Rule, parts: &Parts) -> Result<(), Error> {
    let Some(progress) = api.backend.loading() else {
        return Ok(());
    };

    let needs_state = matches!(rule.access, Access::Key | Access::Role(_))
        && ![ABOUT_ITSELF, ABOUT_MEMBERS].contains(&parts.uri.path());
    // A watch with server-sent events reports its errors as events.
    if !needs_state || sse::is_watch(parts) {
        return Ok(());
    }

    Err(still_loading(progress))
}

fn still_loading(progress: String) -> Error {
    Error::new(ErrorCode::Unavailable, progress)
        .applied(Applied::No)
        .with("loading", true)
}

fn shut_out(why: String) -> Error {
    Error::new(ErrorCode::Unavailable, why)
        .temporary(false)
        .applied(Applied::No)
}

/// Checks that this process can still answer for the cluster, after the admission of a stream.
pub(crate) fn check_serving(api: &Api) -> Result<(), Error> {
    let refusal = api.backend.loading().map(still_loading);
    let refusal = refusal.or_else(|| api.backend.shut_out().map(shut_out));
    refusal.map_or(Ok(()), Err)
}

/// Refuses requests about the cluster if this process is excluded from it, such as a removed node.
fn check_process(api: &Api, parts: &Parts) -> Result<(), Error> {
    let path = parts.uri.path();
    let is_about_cluster = (path.starts_with("/v1/") || is_goim_path(path)) && path != ABOUT_ITSELF;

    // A watch with server-sent events reports its errors as events.
    if is_about_cluster
        && !sse::is_watch(parts)
        && let Some(why) = api.backend.shut_out()
    {
        return Err(shut_out(why));
    }
    Ok(())
}

/// Handler of an admitted request, and the warnings that it collects for its answer.
struct PendingAnswer {
    unknown: UnknownNames,
    response: BoxFuture<'static, Response>,
}

/// Waits for the handler of a request, unless the request is refused.
async fn run(answer: Result<PendingAnswer, Error>) -> Response {
    let PendingAnswer { unknown, response } = match answer {
        Ok(admitted) => admitted,
        Err(refused) => return refused.into_response(),
    };

    let mut response = response.await;
    unknown.report(response.headers_mut());
    response
}

/// Finds the caller of a request by its key.
fn identify(api: &Api, rule: &Rule, parts: &Parts) -> Result<Caller, Error> {
    let AccessPolicy {
        keys,
        open_health,
        open_metrics,
    } = api.limits.access;
    let is_open = match rule.access {
        Access::Open | Access::Pusher => true,
        Access::Health => open_health,
        Access::Metrics => open_metrics,
        Access::Key | Access::Role(_) => false,
    };
    if is_open || keys == KeyPolicy::Ignored || parts.extensions.get::<TrustedProcess>().is_some() {
        return Ok(Caller::default());
    }

    let text = credentials::key_of(&parts.headers);
    if rule.access == Access::Metrics
        && let Ok(text) = &text
        && api
            .limits
            .metrics_keys
            .current()
            .contains(&KeyHash::of(text))
    {
        return Ok(Caller::default());
    }

    let key = text.and_then(|text| credentials::find(&*api.backend, text, rule.serves_recovery));
    match key {
        Ok(key) => Ok(Caller::new(key)),
        Err(_) if keys == KeyPolicy::Accepted => Ok(Caller::default()),
        Err(refused) => Err(refused),
    }
}

/// Checks the rate limit of the key, its roles, its app, and the object that the path names.
async fn permit(
    api: &Api,
    rule: &Rule,
    mut caller: Caller,
    segment: Option<&Segment>,
    parts: &mut Parts,
) -> Result<Caller, Error> {
    check_rate(api, &caller)?;
    match rule.access {
        Access::Role(role) => caller.check_role(role)?,
        Access::Metrics => caller.check_role(Role::Read)?,
        Access::Open | Access::Health | Access::Key | Access::Pusher => {}
    }

    tenant::select(api, rule, &mut caller, parts).await?;
    if let Some(target) = parts.extensions.get::<AuditTarget>() {
        target.set_app(&caller.tenant);
    }

    // The leader finds the app of a change by its id, so a process that lags has to learn of a
    // removal first. Without a majority the change fails by itself.
    if caller.app.is_some() && rule.is_audited() {
        let _ = api.backend.view().refresh(LINEARIZE_MAX).await;
    }

    check_reach(api, rule, &caller, segment).await?;
    Ok(caller)
}

/// Counts one request against the rate limit of the caller's key.
pub(crate) fn check_rate(api: &Api, caller: &Caller) -> Result<(), Error> {
    let Some(key) = caller.key() else {
        return Ok(());
    };
    if api.rates.take(&key.hash, key.rate_per_s, 1) {
        return Ok(());
    }

    let name = scope::bare(&key.name);
    let why = format!(
        "the key {name:?} may send {} requests a second to this process",
        key.rate_per_s
    );
    Err(Error::new(ErrorCode::RateLimited, why).with_limit("rate_per_second"))
}

/// Checks that the caller reaches the object that a rule and a path name.
pub(crate) async fn check_reach(
    api: &Api,
    rule: &Rule,
    caller: &Caller,
    segment: Option<&Segment>,
) -> Result<(), Error> {
    match (rule.reach, segment) {
        (Reach::All, _) => caller.check_all(),
        // A path that can't be decoded names nothing. The handler says so.
        (Reach::Nothing | Reach::Request, _) | (_, None) => Ok(()),
        (Reach::User, Some(user)) => caller.check_user(user.text()),
        (Reach::Topic, Some(topic)) => caller.check_subscribers(topic.text()),
        // A lookup checks the app of its result, so a cached one needs no majority.
        (Reach::Connection, _)
            if rule.access == Access::Role(Role::Read) && !caller.is_limited_to_users() =>
        {
            Ok(())
        }
        (Reach::Connection, Some(connection)) => {
            let Some(id) = request::connection(connection.text())? else {
                return Ok(());
            };
            if check_connection(api, caller, id).await? {
                return Ok(());
            }
            Err(connections::missing(
                connection.text(),
                rule.access,
                api.backend.view(),
            ))
        }
    }
}
