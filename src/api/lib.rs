//! HTTP API of directory nodes and gateways: thin handlers over one trait, [`Backend`].
//!
//! A handler parses the request, makes one call, and maps the result. The logic is behind the
//! trait. Every error has the format of [`switchboard_wire::http::ErrorBody`].
//!
//! [`access`] decides who may call which route.
//!
//! Beside the handlers: [`signature`] of requests to webhooks and upstream services, [`telemetry`]
//! with logs and metrics, [`pattern`] for names, [`token_bucket`] for rates.

pub mod access;
mod answer;
pub mod app_metrics;
mod audit;
mod backend;
mod compat;
mod console;
pub mod courier;
mod error;
mod extract;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod fuzz;
mod limits;
pub mod marks;
mod middleware;
pub mod nodes;
mod openapi;
pub mod pattern;
mod process_metrics;
pub mod pusher;
mod routes;
pub mod shares;
pub mod signature;
mod spelling;
pub mod telemetry;
#[cfg(any(test, feature = "testing"))]
#[cfg_attr(not(test), expect(dead_code, reason = "tests use all of it, fuzzing does not"))]
#[expect(clippy::unwrap_used, reason = "it is for tests, which end where what they believe is wrong")]
mod testing;
#[cfg(test)]
mod tests;
pub mod token_bucket;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::http::{Method, Uri, header};
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post, put};
use bytes::Bytes;
use switchboard_deadline::Deadline;
use switchboard_directory::{Directory, KeyHash};
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::http::{Applied, ErrorCode};
use switchboard_wire::peer::{Answer, Failure};
use switchboard_wire::request::DirectoryRequest;
use tokio::sync::Semaphore;

pub use access::{AccessPolicy, KeyPolicy, TrustedProcess};
pub use apps::fixed::fixed_app;
pub use backend::{
    Backend, Backup, Feed, FeedError, FeedItem, FeedRequest, ForwardedResponse, History, StateError, StateHashRequest,
    TopicsRequest,
};
pub use cors::Origin;
pub use goim::GoimNodes;
pub use limits::{ApiLimits, PUSH_BYTES_CEILING};
pub use webhooks::is_over as webhook_is_over;

use compat::goim;
use error::Error;
use extract::read::Freshness;
use middleware::{cors, observe, parameters, respell};
use routes::{
    apps, bans, connections, control, drain, gateways, keys, logout, members, not_implemented, process, push, sessions,
    state, topics, users, watch, webhooks,
};

/// Routes of the API over `backend`. Serve them with [`switchboard_runtime::net::http::serve`],
/// which also ends watches when the listener shuts down.
pub fn router(backend: Arc<dyn Backend>, limits: ApiLimits) -> Router {
    routers(backend, limits, &[]).0
}

/// Like [`router`], and beside it the routes of the Pusher protocol for a listener of clients, on
/// which some paths are `taken`.
pub fn routers(backend: Arc<dyn Backend>, limits: ApiLimits, taken: &[String]) -> (Router, Router) {
    let info = backend.info();
    let cors = cors::layer(&limits.cors_origins);
    let console = console::routes(Arc::clone(&backend));
    let api = Api {
        backend,
        watches: shares::Shares::within(limits.watches_max, limits.listener.connections_max / 2),
        asks: Arc::new(Semaphore::new(limits.leader_requests_max)),
        bodies: shares::Shares::new(limits.bodies_bytes_max),
        limits: Arc::new(limits),
        process: telemetry::process_name(&info.role, &info.id),
        rates: Arc::default(),
        event_rates: Arc::default(),
        audit: Arc::new(audit::AuditLog::new(&info.role, &info.id)),
        goim_failures: Arc::default(),
        description: Arc::default(),
    };
    let console = console.layer(from_fn_with_state(api.clone(), observe::observe));
    let of_pusher = |taken| {
        let routes = compat::pusher::routes().merge(compat::pusher::health(taken));
        routes.route_layer(from_fn_with_state(api.clone(), observe::observe)).with_state(api.clone())
    };
    let (for_services, for_clients) = (of_pusher(&[]), of_pusher(taken));
    let routes = routes()
        .fallback(no_route)
        .method_not_allowed_fallback(no_method)
        .layer(from_fn(parameters::check))
        .layer(from_fn_with_state(api.clone(), process::refuse_if_shut_out))
        .layer(from_fn_with_state(api.clone(), access::check))
        .layer(from_fn(goim::envelope::enclose_errors))
        .layer(from_fn_with_state(api.clone(), observe::observe))
        .with_state(api);
    let routes = respell::in_every_spelling(routes.merge(console).merge(for_services));
    match cors {
        Some(cors) => (routes.layer(cors), for_clients),
        None => (routes, for_clients),
    }
}

/// All routes.
fn routes() -> Router<Api> {
    Router::new()
        .route("/v1/users/{user}", get(users::get).head(users::head))
        .route("/v1/users/{user}/history", get(users::history))
        .route("/v1/users:lookup", post(users::lookup))
        .route("/v1/users/{user}/subscribe", post(topics::subscribe))
        .route("/v1/users/{user}/unsubscribe", post(topics::unsubscribe))
        .route("/v1/users/{user}/disconnect", post(control::disconnect))
        .route("/v1/users/{user}/logout", post(logout::post))
        .route("/v1/connections/{id}", get(connections::get).delete(control::delete))
        .route("/v1/connections/{id}/meta", put(control::set_meta))
        .route("/v1/connections", get(connections::list))
        .route("/v1/bans", get(bans::list))
        .route("/v1/bans/{user}", put(bans::put).delete(bans::delete))
        .route("/v1/topics", get(topics::list))
        .route("/v1/topics/{topic}", get(topics::get))
        .route("/v1/topics/{topic}/members", get(topics::members))
        .route("/v1/stats", get(gateways::stats))
        .route("/v1/gateways", get(gateways::list))
        .route("/v1/gateways/{id}/drain", post(drain::begin).delete(drain::end))
        .route("/v1/watch", get(watch::watch))
        .route("/v1/webhooks", get(webhooks::list).post(webhooks::create))
        .route("/v1/webhooks/{id}", get(webhooks::get).delete(webhooks::delete))
        .route("/v1/webhooks/{id}/dead", get(webhooks::dead))
        .route("/v1/cluster", get(process::cluster))
        .route("/v1/cluster/hash", get(state::hash))
        .route("/v1/cluster/snapshot", post(state::snapshot))
        .route("/v1/cluster/backup", get(state::backup))
        .route("/v1/cluster/members", post(members::add))
        .route("/v1/cluster/members/{id}", delete(members::remove))
        .route("/v1/cluster/members/{id}/promote", post(members::promote))
        .route("/v1/cluster/transfer-leader", post(members::transfer_leader))
        .route("/v1/apps", get(apps::list).post(apps::create))
        .route("/v1/apps/{id}", get(apps::get).patch(apps::update).delete(apps::remove))
        .route("/v1/apps/{id}/webhooks", get(apps::deliveries::get))
        .route("/v1/apps/{id}/rotate", post(apps::rotate))
        .route("/v1/keys", get(keys::list).post(keys::create))
        .route("/v1/keys/{name}", delete(keys::revoke))
        .route("/v1/audit", get(audit::list))
        .route("/v1/info", get(process::info))
        .route("/v1/access", get(access::rights))
        .route("/v1/openapi.json", get(openapi::get))
        .route("/livez", get(process::livez))
        .route("/readyz", get(process::readyz))
        .route("/metrics", get(process::metrics))
        .merge(push::routes())
        .merge(goim::routes())
        .merge(sessions::routes())
        .merge(not_implemented::routes())
}

/// State of all handlers.
#[derive(Clone)]
struct Api {
    backend: Arc<dyn Backend>,
    limits: Arc<ApiLimits>,
    /// Permits for open watches.
    watches: Arc<shares::Shares>,
    /// Permits for requests that wait for the leader.
    asks: Arc<Semaphore>,
    /// Budget for large bodies.
    bodies: Arc<shares::Shares>,
    /// Value of the label `process` in metrics.
    process: Arc<str>,
    rates: Arc<token_bucket::Rates<KeyHash>>,
    /// Rates of events, by app.
    event_rates: Arc<token_bucket::Rates<Arc<str>>>,
    audit: Arc<audit::AuditLog>,
    /// Limits the log lines about failed pushes of goim's services.
    goim_failures: Arc<LogThrottle>,
    /// OpenAPI description, made at the first request.
    description: Arc<OnceLock<Bytes>>,
}

impl Api {
    /// Sends a request to the directory. Renewals of leases need no permit.
    async fn ask(&self, request: DirectoryRequest) -> Result<Answer, Error> {
        let _place = match request {
            DirectoryRequest::Renew { .. } => None,
            _ => Some(self.asks.try_acquire().map_err(|_| too_many_wait())?),
        };
        let is_change = matches!(request, DirectoryRequest::Change(_));
        let within = if is_change { self.limits.change_timeout } else { self.limits.ask_timeout };
        self.answered(within, self.backend.ask(request)).await
    }

    async fn answered(
        &self,
        within: Duration,
        asked: impl Future<Output = Result<Answer, Failure>>,
    ) -> Result<Answer, Error> {
        match Deadline::after(within).limit(asked).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(failure)) => Err(Error::of_write(&failure).leader(self.leader_api(&failure).await)),
            Err(_) => {
                Err(Error::new(ErrorCode::Timeout, "no answer from the leader in time").applied(Applied::Unknown))
            }
        }
    }

    /// Whether this process holds the complete state. A gateway's replica is not complete.
    fn holds_state(&self) -> bool {
        self.backend.state().is_some()
    }

    /// Copy of the state, in a process that holds it.
    fn state(&self) -> Directory {
        self.backend.state().expect("a process that holds the state goes on to")
    }

    /// Forwards a read to a directory node, if this process lacks the data.
    async fn pass_on(&self, uri: &Uri, fresh: &Freshness) -> Result<Response, Error> {
        let path = uri.path_and_query().map_or(uri.path(), |path| path.as_str());
        match Deadline::after(fresh.within()).limit(self.backend.pass_on(path)).await {
            Ok(Ok(ForwardedResponse { status, headers, body })) => {
                let mut response = (status, body).into_response();
                for name in [header::CONTENT_TYPE, answer::X_REVISION, answer::X_STALENESS, header::RETRY_AFTER] {
                    if let Some(value) = headers.get(&name) {
                        response.headers_mut().insert(name, value.clone());
                    }
                }
                Ok(response)
            }
            Ok(Err(refused)) => Err(refused.into()),
            Err(_) => Err(Error::new(ErrorCode::Timeout, "no directory node answered in time")),
        }
    }

    /// API address of the leader that a failure names.
    async fn leader_api(&self, failure: &Failure) -> Option<String> {
        let Failure::NotLeader { leader: Some((id, _)) } = failure else { return None };
        match Deadline::after(self.limits.read_timeout).limit(self.backend.ask(DirectoryRequest::Cluster)).await {
            Ok(Ok(Answer::Cluster(cluster))) => cluster.members.into_iter().find(|m| m.id == *id).map(|m| m.api),
            _ => None,
        }
    }
}

fn too_many_wait() -> Error {
    let why = "too many requests wait for the leader; nothing was done, try again";
    Error::new(ErrorCode::RateLimited, why).applied(Applied::No).beyond("leader_requests_max")
}

/// Error for an answer of the wrong type: the versions of the two processes are incompatible.
fn unexpected(answer: &Answer) -> Error {
    tracing::error!(?answer, "the directory sent an answer of the wrong type");
    Error::new(
        ErrorCode::Unavailable,
        "the directory sent an answer of the wrong type; its version may be incompatible",
    )
}

async fn no_route(method: Method, uri: Uri) -> Response {
    if goim::is_path(uri.path()) {
        return goim::elsewhere(&method, &uri);
    }
    Error::new(ErrorCode::NotFound, format!("there is no route {}", uri.path())).into_response()
}

async fn no_method(method: Method, uri: Uri) -> Response {
    if goim::is_path(uri.path()) {
        return goim::elsewhere(&method, &uri);
    }
    Error::new(ErrorCode::MethodNotAllowed, format!("{method} is not offered on {}", uri.path())).into_response()
}
