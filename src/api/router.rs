//! Router of all declared routes, inside the middleware.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use axum::{Extension, Router};
use switchboard_runtime::net::http::Responder;

use crate::middleware::observe::{self, Observation};
use crate::middleware::{access, cors, respell, unrouted};
use crate::route::{Group, PathRoutes, Route, RouteTable};
use crate::rule::{Access, is_goim_path};
use crate::session_stream::Handshake;
use crate::{Api, ApiLimits, Backend, catalog, compat, console};

/// Routes of the API over `backend`. Serve them with [`switchboard_runtime::net::http::serve`],
/// which also ends watches when the listener shuts down.
pub fn router(backend: Arc<dyn Backend>, limits: ApiLimits) -> Router {
    routers(backend, limits, &[]).0.into()
}

/// Like [`router`], and beside it the routes of the Pusher protocol for a listener of clients, on
/// which some paths are `taken`.
pub fn routers(
    backend: Arc<dyn Backend>,
    limits: ApiLimits,
    taken: &[String],
) -> (ApiRouter, Router) {
    let cors = cors::layer(&limits.cors_origins);
    let console = console::routes(Arc::clone(&backend));
    let api = Api::new(backend, limits);
    let observed = || from_fn_with_state(api.clone(), observe::observe);

    let all = catalog::GROUPS.iter().flat_map(Group::routes);
    let (of_pusher, own): (Vec<&Route>, Vec<&Route>) =
        all.partition(|route| route.rule.access == Access::Pusher);
    let pusher_without = |taken: &[String]| {
        let mut routes = Router::new();
        for route in &of_pusher {
            if taken.iter().all(|path| path != route.path) {
                routes = routes.merge(router_of(route).route_layer(Extension(*route)));
            }
        }
        routes.route_layer(observed()).with_state(api.clone())
    };

    let own = Arc::new(OwnRoutes {
        api: api.clone(),
        table: RouteTable::new(&own),
    });
    let last = Arc::clone(&own);
    let others = console.layer(observed()).merge(pusher_without(&[]));
    let others = others
        .fallback(async move |request: Request| last.guard(last.find(&request), request).await);

    let mut router = ApiRouter {
        own: Some(own),
        others: respell::in_every_spelling(others),
    };
    if let Some(cors) = cors {
        router = ApiRouter {
            own: None,
            others: Router::from(router).layer(cors),
        };
    }

    (router, pusher_without(taken))
}

/// Router of the API. It calls the handlers of Switchboard's own routes directly, because the
/// router and the layers of axum allocate more than all the rest of a push.
#[derive(Clone)]
pub struct ApiRouter {
    /// `None` if every request has to pass a layer of `others`.
    own: Option<Arc<OwnRoutes>>,
    /// Console, Pusher's routes, other spellings of paths, and paths without a route.
    others: Router,
}

impl std::fmt::Debug for ApiRouter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ApiRouter").finish_non_exhaustive()
    }
}

impl Responder for ApiRouter {
    async fn respond(&self, request: Request) -> Response {
        if let Some(own) = &self.own {
            let routes = own.find(&request);
            if routes.is_some() || unrouted::is_socket_at_console(&request) {
                return own.guard(routes, request).await;
            }
        }
        self.others.respond(request).await
    }
}

impl From<ApiRouter> for Router {
    fn from(router: ApiRouter) -> Self {
        Self::new().fallback(async move |request: Request| router.respond(request).await)
    }
}

struct OwnRoutes {
    api: Api,
    table: RouteTable,
}

impl OwnRoutes {
    fn find(&self, request: &Request) -> Option<&PathRoutes> {
        self.table.at(request.uri().path())
    }

    /// All steps around a handler.
    async fn guard(&self, routes: Option<&PathRoutes>, mut request: Request) -> Response {
        let observation =
            Observation::begin(&self.api, routes.map(|routes| routes.path), &mut request);
        let is_for_goim = is_goim_path(request.uri().path());
        let handshake = routes.and_then(|routes| Handshake::of(&self.api, routes.path, &request));

        let mut response =
            access::check(&self.api, &self.table, routes, &observation.id, request).await;
        if let Some(handshake) = handshake {
            handshake.finish(&self.api, &response);
        }
        if is_for_goim {
            response = compat::goim::envelope::enclose_error(response);
        }

        observation.end(&self.api, response)
    }
}

fn router_of(route: &Route) -> Router<Api> {
    let method = route
        .method
        .parse::<Method>()
        .ok()
        .and_then(|method| MethodFilter::try_from(method).ok());
    let handler = route.handler;
    let call = move |State(api): State<Api>, request: Request| handler(request, api);
    Router::new().route(
        route.path,
        on(method.expect("a route has a method of HTTP"), call),
    )
}
