//! Router of all declared routes, inside the middleware.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{Method, Uri};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::MethodFilter;
use axum::{Extension, Router};

use crate::middleware::observe::{self, Observation};
use crate::middleware::{access, cors, respell, unrouted};
use crate::route::{Group, Route, RouteTable};
use crate::rule::{Access, is_goim_path};
use crate::{Api, ApiLimits, Backend, catalog, compat, console};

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
    let all = catalog::GROUPS.iter().flat_map(Group::routes);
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
        .layer(from_fn_with_state((api.clone(), Arc::clone(&table)), guard))
        .with_state(api.clone());
    let routes = respell::in_every_spelling(routes.merge(console.layer(observed())).merge(pusher_without(&[])));
    (if let Some(cors) = cors { routes.layer(cors) } else { routes }, pusher_without(taken))
}

/// All steps around a handler. They are one layer, because each layer clones those below it for
/// every request.
async fn guard(State((api, table)): State<(Api, Arc<RouteTable>)>, mut request: Request, next: Next) -> Response {
    let observation = Observation::begin(&api, &mut request);
    let is_for_goim = is_goim_path(request.uri().path());
    let response = access::check(&api, &table, request, next).await;
    observation.end(&api, if is_for_goim { compat::goim::envelope::enclose_error(response) } else { response })
}

fn router_of(route: &Route) -> Router<Api> {
    let method = route.method.parse::<Method>().ok().and_then(|method| MethodFilter::try_from(method).ok());
    Router::new().route(route.path, (route.handler)(method.expect("a route has a method of HTTP")))
}
