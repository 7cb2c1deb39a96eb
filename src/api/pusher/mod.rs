//! Pusher protocol, as far as directory nodes and gateways share it.
//!
//! - `request`: signed requests of services; `trigger` and `queries`: their handlers
//! - [`names`] of channels, events and sockets; [`signature`]s
//! - [`events`] on their way to clients; the [`cache`] of last events; [`counts`] of subscribers
//! - [`webhooks`]: delivery to the receivers of an app
//!
//! A channel is a topic of its app, and an event is a push, so clients of both protocols meet.

pub mod cache;
pub mod counts;
pub mod events;
pub mod names;
mod queries;
mod request;
pub mod signature;
mod trigger;
pub mod webhooks;

use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};
use switchboard_directory::{App, Apps};
use switchboard_push::view::FreshnessError;

use crate::{Api, Backend};
pub use trigger::request_bytes_max;

/// Paths of the health checks that users of Reverb and soketi know.
pub const HEALTH_PATHS: [&str; 3] = ["/up", "/ready", "/accept-traffic"];

/// Routes of services. The signature of a request stands in for a key.
pub(super) fn routes() -> Router<Api> {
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
pub(super) fn health(taken: &[String]) -> Router<Api> {
    let free = HEALTH_PATHS.into_iter().filter(|path| taken.iter().all(|other| other != path));
    free.fold(Router::new(), |routes, path| routes.route(path, get(queries::health)))
}

/// Finds an app. `None` is exact: an app that was just made is found.
///
/// # Errors
/// If this process does not have the app, and can't confirm that it is up to date.
pub async fn find_app(
    backend: &dyn Backend,
    select: impl Fn(&Apps) -> Option<Arc<App>>,
) -> Result<Option<Arc<App>>, FreshnessError> {
    // A node that has just started may have an app that was removed, or a former secret.
    let has_caught_up = backend.view().staleness().is_some();
    if let Some(app) = select(&backend.apps()).filter(|app| has_caught_up && app.settings.enabled) {
        return Ok(Some(app));
    }
    backend.view().linearize().await?;
    Ok(select(&backend.apps()))
}
