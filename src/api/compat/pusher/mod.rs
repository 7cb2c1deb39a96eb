//! HTTP API of Pusher: `request` checks the signature of a service, `trigger` and `queries` answer.

mod queries;
mod request;
pub(crate) mod trigger;

use axum::Router;
use axum::routing::{get, post};

use crate::Api;
use crate::pusher::HEALTH_PATHS;

/// Routes of services. The signature of a request stands in for a key.
pub(crate) fn routes() -> Router<Api> {
    Router::new()
        .route("/apps/{app}/events", post(trigger::one))
        .route("/apps/{app}/batch_events", post(trigger::batch))
        .route("/apps/{app}/channels", get(queries::channels))
        .route("/apps/{app}/channels/{name}", get(queries::channel))
        .route("/apps/{app}/channels/{name}/users", get(queries::users))
        .route("/apps/{app}/connections", get(queries::connections))
        .route("/apps/{app}/users/{name}/terminate_connections", post(queries::terminate))
        .route("/apps/{app}/users/{name}/force_reconnect", post(queries::force_reconnect))
        // The library for Python leaves the app out.
        .route("/users/{name}/terminate_connections", post(queries::terminate))
}

/// Health checks at those of [`HEALTH_PATHS`] that are not `taken`.
pub(crate) fn health(taken: &[String]) -> Router<Api> {
    let free = HEALTH_PATHS.into_iter().filter(|path| taken.iter().all(|other| other != path));
    free.fold(Router::new(), |routes, path| routes.route(path, get(queries::health)))
}
