//! Clients of the Pusher protocol, version 7, at `/app/{key}`.
//!
//! - `upgrade`: the way in; `close`: close codes
//! - `requests` and `frames`: what clients send and get; `authorization`: their signatures
//! - `client`: requests and answers of one client
//! - `presence`: arrivals and departures of members; `counts`: numbers of subscribers; `webhooks`
//!
//! The directory lists a client under a random name of its app, and under its user once it has
//! signed in or joined a presence channel. `switchboard_api::pusher` has the side of the services.

mod authorization;
mod client;
mod close;
pub(crate) mod counts;
mod frames;
mod presence;
mod requests;
pub(crate) mod upgrade;
mod webhooks;

use std::sync::Arc;

use switchboard_api::pusher::request_bytes_max;
use switchboard_api::pusher::webhooks::WebhookPoster;
use switchboard_api::{Backend, telemetry};
use switchboard_directory::scope;
use switchboard_runtime::net::http::Client;

use crate::driver::Driver;
use crate::presence::users::UserFollowers;
use presence::PresenceChannels;
use webhooks::WebhookQueues;

/// State that all clients of the Pusher protocol share.
pub(crate) struct Pusher {
    driver: Arc<Driver>,
    backend: Arc<dyn Backend>,
    pub(crate) presence: PresenceChannels,
    following: Arc<UserFollowers>,
    webhooks: WebhookQueues,
    /// Value of the label `process` in metrics.
    process: Arc<str>,
}

impl Pusher {
    pub(crate) fn new(
        driver: &Arc<Driver>,
        following: &Arc<UserFollowers>,
        backend: Arc<dyn Backend>,
    ) -> Arc<Self> {
        let http = Client::to_callers(Arc::clone(&driver.peers.settings.api.destinations));
        let apps = Arc::downgrade(&backend);
        driver
            .peers
            .connection_context
            .set_request_bytes(Box::new(move |user| {
                let apps = apps.upgrade()?.apps();
                Some(request_bytes_max(&apps.get(scope::app_of(user)?)?.settings))
            }));

        Arc::new(Self {
            driver: Arc::clone(driver),
            webhooks: WebhookQueues::new(WebhookPoster::new(Arc::clone(&backend), http)),
            backend,
            presence: PresenceChannels::default(),
            following: Arc::clone(following),
            process: telemetry::process_name("gateway", &driver.peers.settings.id),
        })
    }
}
