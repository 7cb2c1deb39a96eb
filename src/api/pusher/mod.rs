//! Pusher protocol, as far as directory nodes and gateways share it.
//!
//! - [`names`] of channels, events and sockets; [`signature`]s
//! - [`events`] on their way to clients; the [`cache`] of last events; [`counts`] of subscribers
//! - [`webhooks`]: delivery to the receivers of an app
//!
//! A channel is a topic of its app, and an event is a push, so clients of both protocols meet.

pub mod cache;
pub mod counts;
pub mod events;
pub(crate) mod limits;
pub mod names;
pub mod signature;
pub mod webhooks;

use std::sync::Arc;

use switchboard_directory::{App, Apps};
use switchboard_push::view::FreshnessError;

use crate::Backend;
pub use limits::request_bytes_max;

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
