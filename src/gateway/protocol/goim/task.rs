//! Task of a client of goim, from its authentication until its connection ends.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::value::{RawValue, to_raw_value};
use switchboard_api::token_bucket::TokenBucket;
use switchboard_deadline::Deadline;
use switchboard_directory::limits::is_name;
use switchboard_wire::client::RawValueEq;
use switchboard_wire::close::CloseCode;
use switchboard_wire::goim::CLIENTS_TOPIC;
use tokio::time::Instant;

use super::Goim;
use super::accepts::{Accepts, read_list};
use super::admission::{self, AdmittedClient};
use super::frame::{Frame, operation};
use super::sockets::{Event, GoimSocket};
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::Handle;
use crate::connection::reply::Reply;
use crate::driver::{ForeignClient, Turn};
use crate::protocol::native::connection_limit::ConnectionPermit;
use crate::protocol::native::task::{DisconnectCause, closing};
use crate::session::requests::submit;
use crate::session::subscription::{Requester, UnconfirmedSubscription};
use crate::transport::frames::Frames;
use crate::upstream::{self, RequestAttributes, SendRequest};

/// Client before its authentication.
#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) permit: ConnectionPermit,
    pub(super) remote: Option<Arc<str>>,
    pub(super) attributes: RequestAttributes,
    /// End of the time for the authentication.
    pub(super) deadline: Deadline,
}

/// Client after its authentication.
struct Session<'a, S> {
    goim: &'a Goim,
    client: ForeignClient<'a, S>,
    rate: TokenBucket,
    accepts: Accepts,
    room: Option<Arc<str>>,
}

/// Request to change the room, as it waits for the directory: version, sequence and room.
type RoomRequest = (u16, u32, String);

/// Serves one client until its connection ends.
pub(super) async fn serve<S: GoimSocket>(goim: Arc<Goim>, mut socket: S, arrival: Box<Arrival>) {
    let (context, began) = (&goim.context, Instant::now());
    let mut rate = TokenBucket::new(context.settings.clients.messages_burst, context.now_ms());
    // Boxed, because the state of this short phase must not enlarge every idle connection.
    let (permit, entered) = Box::pin(enter(&goim, &mut socket, &mut rate, *arrival)).await;
    match entered {
        Ok((auth, admitted)) => {
            let AdmittedClient { handle, key, room, topics, accepts, silence_max } = admitted;
            let client = ForeignClient::new(context, handle, &mut socket, began, silence_max);
            let mut session = Session { goim: &goim, client, rate, accepts, room };
            let end = match Box::pin(session.begin(&auth, topics, key)).await {
                Ok(()) => session.run().await,
                Err(end) => end,
            };
            Box::pin(session.client.end(end)).await;
        }
        Err(end) => {
            context.meters.turned_away(closing::turned_away(&end));
            context.meters.disconnected(closing::code(&end));
            if let DisconnectCause::Closed(close_reason) = &end {
                tracing::debug!(
                    reason = close_reason.message().unwrap_or(close_reason.reason()),
                    "a client of goim is refused"
                );
            }
            socket.finish(context.settings.clients.close_wait).await;
        }
    }
    drop(permit);
}

/// Waits for the authentication of a client, and decides on it. Other frames before it are skipped.
async fn enter<S: GoimSocket>(
    goim: &Goim,
    socket: &mut S,
    rate: &mut TokenBucket,
    arrival: Arrival,
) -> (ConnectionPermit, Result<(Frame, AdmittedClient), DisconnectCause>) {
    let (context, limits) = (&goim.context, &goim.context.settings.clients);
    let Arrival { permit, remote, attributes, deadline } = arrival;
    if permit.is_over_limit() {
        return (permit, Err(DisconnectCause::Closed(CloseCode::GatewayFull.into())));
    }
    let authenticated = async {
        loop {
            let event = tokio::select! {
                () = context.table.draining.begun() => {
                    return Err(DisconnectCause::Closed(CloseCode::Drain.into()));
                }
                event = deadline.limit(socket.receive()) => event,
            };
            let event = event.map_err(|_| DisconnectCause::Closed(CloseCode::ConnectTimeout.into()))?;
            if !rate.take(limits.messages_per_second, limits.messages_burst, context.now_ms()) {
                return Err(DisconnectCause::Closed(CloseReason::too_fast(limits)));
            }
            if let Some(frame) = frame_of(event)?
                && frame.operation == operation::AUTH
            {
                return Ok(frame);
            }
        }
    };
    let frame = match authenticated.await {
        Ok(frame) => frame,
        Err(end) => return (permit, Err(end)),
    };
    let admitted = admission::admit(context, &goim.settings, &frame.body, &attributes, remote.as_ref()).await;
    let refused = |why| DisconnectCause::Closed(CloseReason::because(CloseCode::Unauthorized, why));
    (permit, admitted.map(|admitted| (frame, admitted)).map_err(refused))
}

/// Returns the frame in an input, if there is one.
fn frame_of(event: Event) -> Result<Option<Frame>, DisconnectCause> {
    match event {
        Event::Frame(frame) => Ok(Some(frame)),
        Event::Life => Ok(None),
        Event::Wrong(why) => Err(DisconnectCause::Closed(CloseReason::because(CloseCode::BadProtocol, why))),
        Event::Closed(code) => Err(DisconnectCause::Gone(code)),
    }
}

impl<S: GoimSocket> Session<'_, S> {
    /// Registers the client and answers its authentication.
    async fn begin(&mut self, auth: &Frame, topics: Vec<Arc<str>>, key: Option<Handle>) -> Result<(), DisconnectCause> {
        self.client.register(topics, key).await?;
        let mut frames = Frames::default();
        S::add(&mut frames, &[&auth.reply(operation::AUTH_REPLY, 0)]);
        self.client.write(frames).await
    }

    /// Serves the client until its connection ends.
    async fn run(&mut self) -> DisconnectCause {
        loop {
            let done = match self.client.next().await {
                // Boxed, so that an idle connection keeps no memory for it.
                Ok(Turn::Received(event)) => Box::pin(self.answer(event)).await,
                Ok(Turn::Woken) => self.write_queued().await,
                Err(end) => Err(end),
            };
            if let Err(end) = done {
                return end;
            }
        }
    }

    /// Writes everything that is queued for the client, under its user and its key.
    async fn write_queued(&mut self) -> Result<(), DisconnectCause> {
        for registration in self.client.registrations() {
            let (encoder, accepts) = (&self.goim.encoder, &self.accepts);
            let burst = registration.take_as(|frames, _, _, tail| encoder.add(frames, tail, accepts));
            if let Some(close_reason) = burst.close_reason {
                return Err(DisconnectCause::Closed(close_reason));
            }
            burst.grant_notice.into_iter().for_each(|notice| self.client.rebound(&registration, notice));
            let mut frames = Frames::default();
            if let Err(refused) = burst.replies.into_iter().try_for_each(|reply| add_reply::<S>(&mut frames, reply)) {
                registration.unsent(burst.sent);
                return Err(DisconnectCause::Closed(refused));
            }
            if !burst.frames.is_empty() {
                S::add_pushes(&mut frames, burst.frames.as_bytes());
            }
            if burst.pings.control && !S::add_ping(&mut frames) {
                // Nobody can tell, so the client counts as alive.
                registration.responded(self.goim.context.now_ms());
            }
            self.client.write_pushes(&registration, frames, burst.sent).await?;
            if let Some(goodbye) = burst.goodbye {
                self.client.leave_after(goodbye.after)?;
            }
        }
        Ok(())
    }

    /// Handles an input of the client, and writes the answer.
    async fn answer(&mut self, event: Event) -> Result<(), DisconnectCause> {
        let context = &self.goim.context;
        let (limits, now_ms) = (&context.settings.clients, context.now_ms());
        let frame = frame_of(event)?;
        if !self.rate.take(limits.messages_per_second, limits.messages_burst, now_ms) {
            return Err(DisconnectCause::Closed(CloseReason::too_fast(limits)));
        }
        let Some(frame) = frame else {
            self.client.registrations().iter().for_each(|registration| registration.responded(now_ms));
            return Ok(());
        };
        let mut frames = Frames::default();
        let mut reply = |operation, body: &[u8]| S::add(&mut frames, &[&frame.reply(operation, body.len()), body]);
        match frame.operation {
            operation::HEARTBEAT | operation::HEARTBEAT_REPLY => {
                if frame.operation == operation::HEARTBEAT {
                    self.client.heard();
                }
                let online = match &self.room {
                    Some(room) => self.goim.rooms.count(room).await,
                    None => 0,
                };
                reply(operation::HEARTBEAT_REPLY, &online.to_be_bytes());
            }
            operation::CHANGE_ROOM => {
                if self.change_room(&frame).map_err(DisconnectCause::Closed)? {
                    reply(operation::CHANGE_ROOM_REPLY, &frame.body);
                }
            }
            operation::SUBSCRIBE => {
                let refuse = |error| CloseReason::because(CloseCode::RateLimited, format!("{error}"));
                let added = self.accepts.add(&read_list(&frame.body));
                added.map_err(|error| DisconnectCause::Closed(refuse(error)))?;
                reply(operation::SUBSCRIBE_REPLY, &frame.body);
            }
            operation::UNSUBSCRIBE => {
                self.accepts.remove(&read_list(&frame.body));
                reply(operation::UNSUBSCRIBE_REPLY, &frame.body);
            }
            other => {
                self.pass_on(&frame);
                reply(other, &[]);
            }
        }
        self.client.write(frames).await
    }

    /// Moves the client to another room, or out of its room. Returns whether that is done.
    /// Otherwise the answer follows when the directory has confirmed the change.
    fn change_room(&mut self, frame: &Frame) -> Result<bool, CloseReason> {
        let refuse = |code, why: &str| CloseReason::because(code, why.to_owned());
        let name = std::str::from_utf8(&frame.body);
        let name = name.map_err(|_| refuse(CloseCode::BadProtocol, "the name of a room is UTF-8"))?;
        if self.room.as_deref().unwrap_or_default() == name {
            return Ok(true);
        }
        let (context, handle) = (&self.goim.context, &self.client.handle);
        let room = Some(Arc::<str>::from(name)).filter(|room| !room.is_empty());
        if let Some(room) = &room {
            if !is_name(room) {
                let why = "a room is at most 128 bytes of text without control characters";
                return Err(refuse(CloseCode::BadProtocol, why));
            }
            if !handle.permissions.may_subscribe(room) {
                return Err(refuse(CloseCode::Unauthorized, "the client may not enter this room"));
            }
            let request: RoomRequest = (frame.version, frame.sequence, name.to_owned());
            let id = to_raw_value(&request).expect("numbers and text have a JSON form");
            let requester = Requester::Client(Some(id));
            let subscribe =
                UnconfirmedSubscription::enter(&context.table, Arc::clone(handle), vec![Arc::clone(room)], requester);
            let subscribe = subscribe.map_err(|error| refuse(CloseCode::RateLimited, &error.into_parts().1))?;
            submit(&context.table, &context.commands, subscribe);
        }
        let is_done = room.is_none();
        if let Some(left) = std::mem::replace(&mut self.room, room).filter(|left| **left != *CLIENTS_TOPIC) {
            context.table.subscriptions().unsubscribe(handle.serial(), &[left]);
        }
        Ok(is_done)
    }

    /// Posts a message of an application to the upstream service, if that takes messages.
    fn pass_on(&self, frame: &Frame) {
        let data = match std::str::from_utf8(&frame.body) {
            Ok(text) => RawValue::from_string(text.to_owned()).or_else(|_| to_raw_value(text)),
            Err(_) => to_raw_value(&serde_json::json!({ "data_b64": STANDARD.encode(&frame.body) })),
        };
        let data = data.expect("text has a JSON form");
        let event = Some(frame.operation.to_string());
        let message = SendRequest { id: None, event, data: Some(RawValueEq(data)) };
        // goim answers before its service does, so the client hears of no refusal.
        let _ = upstream::take(self.goim.context.upstream.as_ref(), &self.client.handle, message);
    }
}

/// Adds the answer to a request that has waited for the directory. Other replies are frames of our
/// own protocol, which the client has not asked for.
fn add_reply<S: GoimSocket>(frames: &mut Frames, reply: Reply) -> Result<(), CloseReason> {
    let Reply::Answer(id, result) = reply else { return Ok(()) };
    if let Err(refused) = result {
        // Without its room the client would wait in vain, so it has to start over.
        let (_, why, _) = refused.into_parts();
        return Err(CloseReason::because(CloseCode::Overloaded, why));
    }
    if let Some(id) = id
        && let Ok((version, sequence, room)) = serde_json::from_str::<RoomRequest>(id.get())
    {
        let request = Frame { version, operation: operation::CHANGE_ROOM, sequence, body: room.into() };
        S::add(frames, &[&request.reply(operation::CHANGE_ROOM_REPLY, request.body.len()), &request.body]);
    }
    Ok(())
}
