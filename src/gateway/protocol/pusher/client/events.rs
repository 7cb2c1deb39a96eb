//! Events that a client sends to the other subscribers of a channel.

use std::sync::Arc;

use serde_json::json;
use switchboard_api::app_metrics;
use switchboard_api::pusher::events::{ChannelEvent, payload};
use switchboard_api::pusher::names::ChannelKind;
use switchboard_directory::AppEvent;
use switchboard_directory::scope::{self, Membership};
use switchboard_wire::delivery::PusherOrigin;

use super::{Client, Connection, connection_id};
use crate::connection::handle::Handle;
use crate::protocol::client_events::ClientEvents;
use crate::protocol::pusher::frames::EVENT_REFUSED;
use crate::protocol::pusher::requests::ClientEvent;

/// Refusal of a client event, with its message for the client.
#[derive(Debug, thiserror::Error)]
pub(super) enum EventRefusal {
    #[error("Cannot broadcast client event (connection not subscribed to channel {0:.200})")]
    NotSubscribed(String),
    #[error("Client events are off; turn on client_events in the settings of the app")]
    Disabled,
    #[error("{0}")]
    InvalidChannel(String),
    #[error("Client events need a presence channel, or a private one without encryption")]
    UnsupportedChannel,
    #[error(
        "The data content of this event exceeds the allowed maximum ({0} bytes); see event_bytes_max of the app"
    )]
    TooLarge(u32),
    #[error(
        "Rejected client event because of rate limiting: client_events_per_second of the app is {0}"
    )]
    RateLimited(u32),
    #[error("Too many client events of this connection are under way")]
    Overloaded,
}

impl EventRefusal {
    /// Code in the error frame.
    pub(super) fn code(&self) -> Option<u16> {
        match self {
            Self::NotSubscribed(_) => None,
            _ => Some(EVENT_REFUSED),
        }
    }
}

impl Client<'_> {
    /// Sends an event on its way.
    pub(super) fn forward(
        &mut self,
        connection: &Connection<'_>,
        event: &ClientEvent,
    ) -> Result<(), EventRefusal> {
        let handle = &connection.handle;
        let ClientEvent {
            name,
            channel,
            data,
        } = event;
        let pusher = self.pusher;

        let membership = match self.channels.get(channel) {
            Some(subscribed) => subscribed.membership.clone(),
            None => return Err(EventRefusal::NotSubscribed(channel.clone())),
        };
        self.check(event)?;

        let sender = membership
            .as_deref()
            .and_then(Membership::of)
            .map(|member| member.user);
        let except = Some(connection_id(handle));
        let mut push = ChannelEvent {
            channel,
            name,
            data: &payload(data),
            except,
            sender,
        }
        .request(&self.app.id);

        let listed = listed_as(
            connection.listed(),
            sender.or(self.user.as_ref().map(|user| &*user.id)),
        );
        let message = Arc::make_mut(&mut push.message);
        message.pusher_origin = Some(PusherOrigin::Client);
        message.sender = Some(scope::bare(&listed.client.user).into());
        message.sender_connection = Some(connection_id(listed));

        let events = self
            .events
            .get_or_insert_with(|| ClientEvents::new(&pusher.backend, handle));
        // The protocol has no answer to a client event.
        if !events.add(&pusher.driver.tasks, push, Box::new(|_, _| {})) {
            return Err(EventRefusal::Overloaded);
        }
        app_metrics::events(&pusher.process, &self.app.id, "client", 1);

        let mut fields = json!({ "event": name, "data": data, "socket_id": self.socket_id });
        if let Some(user) = sender {
            fields["user_id"] = json!(user);
        }
        pusher
            .webhooks
            .post(&self.app, AppEvent::ClientEvent, channel, fields);
        Ok(())
    }

    fn check(&mut self, event: &ClientEvent) -> Result<(), EventRefusal> {
        let settings = self.app.settings;
        let rate = settings.client_events_per_second;
        let bytes_max = settings.event_bytes_max;
        if !settings.client_events {
            return Err(EventRefusal::Disabled);
        }

        let kind = ChannelKind::of(&event.channel).map_err(EventRefusal::InvalidChannel)?;
        if !matches!(kind, ChannelKind::Private | ChannelKind::Presence) {
            return Err(EventRefusal::UnsupportedChannel);
        }

        if event.data.len() > bytes_max as usize {
            return Err(EventRefusal::TooLarge(bytes_max));
        }

        let driver = &self.pusher.driver;
        if rate > 0 && !self.event_rate.take(rate, rate, driver.now_ms()) {
            return Err(EventRefusal::RateLimited(rate));
        }
        Ok(())
    }
}

/// Registration of a client under this user, or else its first one.
fn listed_as<'a>(listed: &'a [Arc<Handle>], user: Option<&str>) -> &'a Handle {
    let named = listed
        .iter()
        .find(|handle| Some(scope::bare(&handle.client.user)) == user);
    named
        .or(listed.first())
        .expect("the directory lists every client under some name")
}
