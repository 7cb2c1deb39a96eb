//! Pushes and notices on their way from the outboxes of a client into its socket.

use std::sync::LazyLock;

use switchboard_api::KeyPolicy;
use switchboard_api::pusher::names::is_public;
use switchboard_directory::scope;
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::close::CloseCode;
use switchboard_wire::delivery::Message;

use super::Client;
use super::channels::{Channel, Phase};
use crate::connection::client_kind::ClientKind;
use crate::connection::handle::Handle;
use crate::connection::outbox::OutgoingPush;
use crate::connection::publication::topic_of;
use crate::connection::reply::{Notice, Reply};
use crate::driver::{DisconnectCause, Step};
use crate::protocol::pusher::frames;
use crate::transport::frames::Frames;

/// Limit for the log lines about pushes that a client may not read.
static WITHHELD: LazyLock<LogThrottle> = LazyLock::new(LogThrottle::default);

impl Client<'_> {
    /// Adds a push to the frames, or to those of its pending subscription. `None` if the client
    /// does not get it.
    pub(super) fn add_event(
        &mut self,
        registration: &Handle,
        push: OutgoingPush<'_>,
        out: &mut Frames,
    ) -> Option<()> {
        let publication = push.publication?;
        let own;
        let message = &publication.message;
        if !registration.is_alias() && !self.may_read(message, push.tail.is_shared()) {
            if WITHHELD.is_due() {
                tracing::warn!(
                    app = %self.app.id,
                    channel = topic_of(message),
                    "a push was kept from a Pusher client that has shown no signature; push to a \
                     private channel, or trigger a public event through Pusher's API"
                );
            }
            return None;
        }

        let event = if registration.is_alias() {
            // The libraries ignore channels to which a service has subscribed their user, and
            // events to a user who has not signed in.
            let user = self.user.as_ref().filter(|user| {
                *user.id == *scope::bare(&registration.client.user) && !push.tail.is_shared()
            })?;
            own = frames::event(message, Some(&user.id))?;
            &own
        } else {
            publication.encoded(ClientKind::Pusher, |message| frames::event(message, None))?
        };

        let Some(name) = topic_of(message) else {
            out.parts(&[event]);
            return Some(());
        };

        self.channels.change(name, |Channel { phase, .. }| {
            if let Phase::Pending {
                frames, has_event, ..
            } = phase
            {
                frames.parts(&[event]);
                let is_of_client = message
                    .event
                    .as_deref()
                    .is_some_and(|event| event.starts_with("client-"));
                *has_event |= !is_of_client && message.sender_connection.is_none();
                return;
            }

            // The cache may have had this event before its push arrived.
            let is_replayed = matches!(phase, Phase::Replayed(id) if **id == *message.id);
            *phase = Phase::Active;
            if !is_replayed {
                out.parts(&[event]);
            }
        })
    }

    /// Whether the client may get a message. The key of an app is public, so without a signature
    /// of the application a client gets only what Pusher's API has sent to a public channel.
    fn may_read(&self, message: &Message, is_shared: bool) -> bool {
        if message.pusher_origin.is_some() {
            return true;
        }

        let is_authorized = match topic_of(message) {
            Some(channel) => !is_public(channel),
            // A push to one connection names its receiver.
            None if !is_shared && message.topic.is_none() => true,
            None => self.user.is_some() || self.channels.has_private(),
        };
        let settings = &self.pusher.driver.peers.settings;
        let is_open_cluster =
            settings.api.access.keys == KeyPolicy::Ignored && !settings.asks_who_clients_are();
        is_authorized || is_open_cluster || self.app.settings.clients_without_token
    }

    pub(super) fn add_notice(&mut self, reply: Reply, out: &mut Frames) {
        match reply {
            Reply::Notice(Notice::Users(users)) => out.text(&frames::watchlist(&users)),
            Reply::Notice(Notice::Channel(notice)) => {
                self.channels.change(&notice.channel, |channel| {
                    let out = if let Phase::Pending { frames, .. } = &mut channel.phase {
                        frames
                    } else {
                        out
                    };
                    for frame in &notice.frames {
                        out.text(frame);
                    }
                });
            }
            Reply::Notice(Notice::Frame(_) | Notice::Presence(_) | Notice::Topics(_))
            | Reply::Subscribed(..)
            | Reply::Refusal(..) => {}
        }
    }

    /// Ends a client whose pending subscriptions hold more than an outbox may.
    pub(super) fn check_waiting_bytes(&self) -> Step {
        let waiting = self.channels.waiting_bytes();
        let connection_context = &self.pusher.driver.peers.connection_context;
        let is_full = waiting > 0
            && waiting
                > connection_context.outbox_bytes_max(&scope::scoped(&self.app.id, ""), waiting);
        if is_full {
            Err(DisconnectCause::Closed(CloseCode::Overloaded.into()))
        } else {
            Ok(())
        }
    }
}
