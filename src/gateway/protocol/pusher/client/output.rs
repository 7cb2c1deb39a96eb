//! Pushes and notices on their way from the outboxes of a client into its socket.

use std::sync::Arc;

use switchboard_directory::scope;
use switchboard_wire::client::PushTail;
use switchboard_wire::close::CloseCode;

use super::channels::{Channel, Channels, Phase};
use super::{Client, Step};
use crate::connection::handle::Handle;
use crate::connection::outbox::InFlightPushes;
use crate::connection::reply::Reply;
use crate::protocol::native::task::DisconnectCause;
use crate::protocol::pusher::frames::{self, EventFrame};
use crate::transport::frames::Frames;

impl Client<'_> {
    /// Writes everything that is queued for the socket and for its user.
    pub(super) async fn write_queued(&mut self) -> Step {
        for registration in self.connection.registrations() {
            let (frames, sent) = self.take(&registration)?;
            self.connection.write_pushes(&registration, frames, sent).await?;
        }
        let (waiting, user) = (self.channels.waiting_bytes(), &self.connection.handle.client.user);
        let is_full = waiting > self.pusher.context.common.outbox_bytes_max(user, waiting);
        if is_full { Err(DisconnectCause::Closed(CloseCode::Overloaded.into())) } else { Ok(()) }
    }

    fn take(&mut self, registration: &Arc<Handle>) -> Result<(Frames, InFlightPushes), DisconnectCause> {
        let of_user = registration.is_alias();
        let is_signed_in = self.user.as_ref().is_some_and(|user| *user.id == *scope::bare(&registration.client.user));
        // The libraries ignore events to a user who has not signed in.
        let mut burst =
            registration.take_as(|out, _, _, tail| (is_signed_in || !of_user) && self.add_push(out, tail, of_user));
        if let Some(close_reason) = burst.close_reason {
            return Err(DisconnectCause::Closed(close_reason));
        }
        if let Some(notice) = burst.grant_notice.filter(|_| of_user == self.connection.is_renamed()) {
            self.connection.rebound(registration, notice);
        }
        let mut out = Frames::default();
        for reply in &burst.replies {
            match reply {
                Reply::Notice(text) if of_user => frames::watchlist(text).iter().for_each(|frame| out.text(frame)),
                Reply::Notice(text) => add_notice(&mut self.channels, &mut out, text),
                Reply::Answer(..) => {}
            }
        }
        out.append(burst.frames);
        if burst.pings.control {
            out.ping();
        }
        if let Some(Err(end)) = burst.goodbye.take().map(|goodbye| self.connection.leave_after(goodbye.after)) {
            registration.unsent(burst.sent);
            return Err(end);
        }
        Ok((out, burst.sent))
    }

    /// Adds a push to the frames. Returns whether the client gets it.
    fn add_push(&mut self, out: &mut Frames, tail: &Arc<PushTail>, of_user: bool) -> bool {
        // The libraries ignore channels to which a service has subscribed their user.
        if of_user && tail.is_shared() {
            return false;
        }
        let user = self.user.as_ref().filter(|_| of_user).map(|user| &*user.id);
        let Some(event) = self.pusher.translations.of(tail, |push| EventFrame::of(push, user)) else { return false };
        let Some(name) = &event.channel else {
            out.text(&event.text);
            return true;
        };
        let add = |Channel { phase, .. }: &mut Channel| {
            if let Phase::Pending { frames, has_event, .. } = phase {
                frames.text(&event.text);
                *has_event |= !event.is_of_client;
            } else if !matches!(std::mem::replace(phase, Phase::Active), Phase::Replayed(id) if *id == *tail.id()) {
                out.text(&event.text);
            }
        };
        self.channels.change(name, add).is_some()
    }
}

/// Adds the frames of a notice, which are about one channel.
fn add_notice(channels: &mut Channels, out: &mut Frames, notice: &str) {
    let Some(name) = frames::channel_of(notice) else { return };
    channels.change(name, |channel| {
        let out = if let Phase::Pending { frames, .. } = &mut channel.phase { frames } else { out };
        notice.lines().for_each(|frame| out.text(frame));
    });
}
