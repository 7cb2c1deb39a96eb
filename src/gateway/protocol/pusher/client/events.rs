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

impl Client<'_> {
    /// Sends an event on its way. The error has the code and the message for the client.
    pub(super) fn forward(
        &mut self,
        connection: &Connection<'_>,
        event: &ClientEvent,
    ) -> Result<(), (Option<u16>, String)> {
        let handle = &connection.handle;
        let (
            ClientEvent {
                name,
                channel,
                data,
            },
            pusher,
        ) = (event, self.pusher);
        let Some(membership) = self
            .channels
            .get(channel)
            .map(|channel| channel.membership.clone())
        else {
            return Err((
                None,
                format!(
                    "Cannot broadcast client event (connection not subscribed to channel {channel:.200})"
                ),
            ));
        };
        self.check(event)
            .map_err(|why| (Some(EVENT_REFUSED), why))?;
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
            return Err((
                Some(EVENT_REFUSED),
                String::from("Too many client events of this connection are under way"),
            ));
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

    fn check(&mut self, event: &ClientEvent) -> Result<(), String> {
        let settings = self.app.settings;
        let (rate, bytes_max) = (settings.client_events_per_second, settings.event_bytes_max);
        if !settings.client_events {
            return Err(String::from(
                "Client events are off; turn on client_events in the settings of the app",
            ));
        }
        if !matches!(
            ChannelKind::of(&event.channel)?,
            ChannelKind::Private | ChannelKind::Presence
        ) {
            return Err(String::from(
                "Client events need a presence channel, or a private one without encryption",
            ));
        }
        if event.data.len() > bytes_max as usize {
            return Err(format!(
                "The data content of this event exceeds the allowed maximum ({bytes_max} bytes); see event_bytes_max of the app"
            ));
        }
        if rate > 0
            && !self
                .event_rate
                .take(rate, rate, self.pusher.driver.now_ms())
        {
            return Err(format!(
                "Rejected client event because of rate limiting: client_events_per_second of the app is {rate}"
            ));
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
