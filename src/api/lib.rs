//! HTTP API of directory nodes and gateways: thin handlers over one trait, [`Backend`].
//!
//! A handler parses the request, makes one call, and maps the result. The logic is behind the
//! trait. Every error has the format of [`switchboard_wire::http::ErrorBody`].
//!
//! A route is declared once, as a `route::Route` beside its handler in `routes/` or `compat/`. `catalog`
//! lists these files; the router, `middleware/` and `openapi/` read the declarations.
//!
//! Beside the handlers: [`signature`] of requests to webhooks and upstream services, [`telemetry`]
//! with logs and metrics, [`pattern`] for names, [`token_bucket`] for rates.

mod answer;
pub mod app_metrics;
mod audit;
mod backend;
mod catalog;
mod compat;
mod console;
mod context;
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
mod policy;
mod process_metrics;
pub mod pusher;
mod route;
mod routes;
mod rule;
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

use std::sync::Arc;

use axum::http::{Method, Uri};
use axum::middleware::{from_fn, from_fn_with_state};
use axum::routing::MethodFilter;
use axum::{Extension, Router};

pub use backend::{
    Backend, Backup, Feed, FeedError, FeedItem, FeedRequest, ForwardedResponse, History, StateError, StateHashRequest,
    TopicsRequest,
};
pub use courier::is_over as webhook_is_over;
pub use limits::{ApiLimits, PUSH_BYTES_CEILING};
pub use middleware::access::TrustedProcess;
pub use policy::{AccessPolicy, GoimNodes, KeyPolicy, Origin};
pub use routes::apps::fixed::fixed_app;

use context::{Api, unexpected};
use error::Error;
use middleware::{access, cors, observe, parameters, respell, unrouted};
use route::{Route, RouteTable};
use rule::Access;

/// Routes of the API over `backend`. Serve them with [`switchboard_runtime::net::http::serve`],
/// which also ends watches when the listener shuts down.
pub fn router(backend: Arc<dyn Backend>, limits: ApiLimits) -> Router {
    routers(backend, limits, &[]).0
}

/// Like [`router`], and beside it the routes of the Pusher protocol for a listener of clients, on
/// which some paths are `taken`.
pub fn routers(backend: Arc<dyn Backend>, limits: ApiLimits, taken: &[String]) -> (Router, Router) {
    let (cors, console) = (cors::layer(&limits.cors_origins), console::routes(Arc::clone(&backend)));
    let api = Api::new(backend, limits);
    let observed = || from_fn_with_state(api.clone(), observe::observe);
    let all = catalog::GROUPS.iter().flat_map(route::Group::routes);
    let (of_pusher, own): (Vec<&Route>, Vec<&Route>) = all.partition(|route| route.rule.access == Access::Pusher);
    let pusher_without = |taken: &[String]| {
        let free = of_pusher.iter().filter(|route| taken.iter().all(|path| path != route.path));
        let routes = free.fold(Router::new(), |all, route| all.merge(router_of(route).route_layer(Extension(*route))));
        routes.route_layer(observed()).with_state(api.clone())
    };
    let table = Arc::new(RouteTable::new(&own));
    let fallback = |answer: fn(&RouteTable, &Method, &Uri) -> _| {
        let table = Arc::clone(&table);
        move |method: Method, uri: Uri| std::future::ready(answer(&table, &method, &uri))
    };
    let routes = own
        .iter()
        .fold(Router::new(), |all, route| all.merge(router_of(route)))
        .fallback(fallback(unrouted::no_path))
        .method_not_allowed_fallback(fallback(unrouted::no_method))
        .layer(from_fn_with_state(Arc::clone(&table), parameters::check))
        .layer(from_fn_with_state(api.clone(), routes::process::refuse_if_shut_out))
        .layer(from_fn_with_state((api.clone(), Arc::clone(&table)), access::check))
        .layer(from_fn(compat::goim::envelope::enclose_errors))
        .layer(observed())
        .with_state(api.clone());
    let routes = respell::in_every_spelling(routes.merge(console.layer(observed())).merge(pusher_without(&[])));
    (if let Some(cors) = cors { routes.layer(cors) } else { routes }, pusher_without(taken))
}

fn router_of(route: &Route) -> Router<Api> {
    let method = route.method.parse::<Method>().ok().and_then(|method| MethodFilter::try_from(method).ok());
    Router::new().route(route.path, (route.handler)(method.expect("a route has a method of HTTP")))
}
