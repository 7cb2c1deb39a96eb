//! Clients of the Pusher protocol, version 7, at `/app/{key}`.
//!
//! - `upgrade`: the way in; `socket`: the WebSocket and its close codes
//! - `requests` and `frames`: what clients send and get; `authorization`: their signatures
//! - `client`: one client from its registration to its end
//! - `presence`: arrivals and departures of members; `counts`: numbers of subscribers
//!
//! The directory lists a client under a random name of its app, and under its user once it has
//! signed in. `switchboard_api::pusher` has the side of the services.

mod authorization;
mod client;
pub(super) mod counts;
mod frames;
mod presence;
mod requests;
mod socket;
pub(super) mod upgrade;

use std::sync::Arc;

use switchboard_api::pusher::webhooks::WebhookSender;
use switchboard_api::{Backend, telemetry};
use switchboard_runtime::net::http::Client;

use crate::foreign::pushes::Translations;
use crate::socket::context::SocketContext;
use frames::EventFrame;
use presence::PresenceChannels;

/// State that all clients of the Pusher protocol share.
pub(super) struct Pusher {
    context: Arc<SocketContext>,
    backend: Arc<dyn Backend>,
    pub(super) presence: PresenceChannels,
    translations: Translations<EventFrame>,
    webhooks: WebhookSender,
    /// Value of the label `process` in metrics.
    process: Arc<str>,
}

impl Pusher {
    pub(super) fn new(context: &Arc<SocketContext>, backend: Arc<dyn Backend>) -> Arc<Self> {
        let http = Client::to_callers(Arc::clone(&context.settings.api.destinations));
        Arc::new(Self {
            context: Arc::clone(context),
            webhooks: WebhookSender::new(Arc::clone(&backend), http),
            backend,
            presence: PresenceChannels::default(),
            translations: Translations::default(),
            process: telemetry::process_name("gateway", &context.settings.id),
        })
    }
}
