//! Clients of the Pusher protocol, version 7, at `/app/{key}`.
//!
//! - `upgrade`: the way in; `socket`: the WebSocket and its close codes
//! - `requests` and `frames`: what clients send and get; `authorization`: their signatures
//! - `client`: one client from its registration to its end
//! - `presence`: arrivals and departures of members; `counts`: numbers of subscribers; `webhooks`
//!
//! The directory lists a client under a random name of its app, and under its user once it has
//! signed in or joined a presence channel. `switchboard_api::pusher` has the side of the services.

mod authorization;
mod client;
pub(crate) mod counts;
mod frames;
mod presence;
mod requests;
mod socket;
pub(crate) mod upgrade;
mod webhooks;

use std::sync::Arc;

use switchboard_api::pusher::request_bytes_max;
use switchboard_api::pusher::webhooks::WebhookPoster;
use switchboard_api::{Backend, telemetry};
use switchboard_directory::scope;
use switchboard_runtime::net::http::Client;

use super::native::context::SocketContext;
use crate::driver::pushes::Translations;
use frames::EventFrame;
use presence::PresenceChannels;
use webhooks::WebhookSender;

/// State that all clients of the Pusher protocol share.
pub(crate) struct Pusher {
    context: Arc<SocketContext>,
    backend: Arc<dyn Backend>,
    pub(crate) presence: PresenceChannels,
    translations: Translations<EventFrame>,
    webhooks: WebhookSender,
    /// Value of the label `process` in metrics.
    process: Arc<str>,
}

impl Pusher {
    pub(crate) fn new(context: &Arc<SocketContext>, backend: Arc<dyn Backend>) -> Arc<Self> {
        let http = Client::to_callers(Arc::clone(&context.settings.api.destinations));
        let apps = Arc::downgrade(&backend);
        context.common.set_request_bytes(Box::new(move |user| {
            let apps = apps.upgrade()?.apps();
            Some(request_bytes_max(&apps.get(scope::app_of(user)?)?.settings))
        }));
        Arc::new(Self {
            context: Arc::clone(context),
            webhooks: WebhookSender::new(WebhookPoster::new(Arc::clone(&backend), http)),
            backend,
            presence: PresenceChannels::default(),
            translations: Translations::default(),
            process: telemetry::process_name("gateway", &context.settings.id),
        })
    }
}
