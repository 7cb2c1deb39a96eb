//! Client of goim: its authentication, its requests, and the frames that it gets. The protocol has
//! no `goodbye`, so a client that is closed sees only the end of its connection.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde_json::value::{RawValue, to_raw_value};
use switchboard_directory::Revision;
use switchboard_directory::limits::is_name;
use switchboard_wire::client::RawValueEq;
use switchboard_wire::close::CloseCode;
use switchboard_wire::goim::CLIENTS_TOPIC;

use super::accepts::{Accepts, read_list};
use super::admission::{self, KEY_POLICY};
use super::frame::{Frame, operation, push_header};
use super::{Goim, pushes};
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::{ClientInfo, Handle};
use crate::connection::outbox::{Burst, GrantNotice, OutgoingPush};
use crate::connection::reply::{Reply, SubscriptionError};
use crate::driver::{self, Arrival, Connection, DisconnectCause, Newcomer, Protocol, Step};
use crate::session::requests::{confirmed, submit};
use crate::session::subscription::UnconfirmedSubscription;
use crate::transport::frames::Frames;
use crate::transport::{ClientMessage, Transport};
use crate::upstream::{self, RequestAttributes, SendRequest};

/// State of one client.
struct GoimClient<'a> {
    goim: &'a Goim,
    pending_auth: Option<Box<PendingAuth>>,
    accepts: Accepts,
    room: Option<Arc<str>>,
    room_changes: VecDeque<RoomChange<'a>>,
}

/// Authentication that is not answered yet.
struct PendingAuth {
    request: Frame,
    /// Key that has to be registered before the answer.
    key: Option<ClientInfo>,
}

/// Request to change the room, which waits for the directory.
struct RoomChange<'a> {
    request: Frame,
    confirmed: BoxFuture<'a, Result<Revision, SubscriptionError>>,
}

/// Serves one client until its connection ends.
#[expect(
    clippy::manual_async_fn,
    reason = "the arguments of an `async fn` take up memory twice"
)]
pub(super) fn serve(
    goim: Arc<Goim>,
    mut socket: impl Transport,
    arrival: Box<Arrival<RequestAttributes>>,
) -> impl Future<Output = ()> + Send {
    async move {
        let mut client = GoimClient {
            goim: &goim,
            pending_auth: None,
            accepts: Accepts::default(),
            room: None,
            room_changes: VecDeque::new(),
        };
        driver::serve(&goim.driver, &mut socket, &mut client, arrival).await;
    }
}

fn closed(code: CloseCode, why: impl Into<String>) -> DisconnectCause {
    DisconnectCause::Closed(CloseReason::because(code, why.into()))
}

/// End of a client whose subscription has failed. Without its room it would wait in vain, so it has
/// to start over.
fn without_room(error: SubscriptionError) -> DisconnectCause {
    closed(CloseCode::Overloaded, error.why)
}

fn frame_in(message: ClientMessage) -> Step<Frame> {
    let bytes = match message {
        ClientMessage::Binary(bytes) => bytes,
        ClientMessage::Text(text) => text.into(),
        ClientMessage::Invalid(error) => {
            return Err(closed(
                CloseCode::BadProtocol,
                format!("invalid WebSocket data: {error:?}"),
            ));
        }
    };
    Frame::in_message(bytes).map_err(|error| closed(CloseCode::BadProtocol, error.to_string()))
}

/// Writes the answer to a request.
async fn reply<T: Transport>(
    connection: &mut Connection<'_, T>,
    request: &Frame,
    operation: i32,
    body: &[u8],
) -> Step {
    let mut frames = T::frames();
    frames.binary(&[&request.reply(operation, body.len()), body]);
    connection.write(frames).await
}

impl<T: Transport> Protocol<T> for GoimClient<'_> {
    type Request = RequestAttributes;
    type Work = Step<Frame>;

    const INPUT_PROVES_LIVENESS: bool = false;

    /// Frames before the authentication are skipped.
    async fn admit(
        &mut self,
        newcomer: &mut Newcomer<'_, T>,
        attributes: RequestAttributes,
    ) -> Step<(Handle, Vec<Arc<str>>)> {
        let admitted = async {
            let auth = loop {
                let frame = frame_in(newcomer.receive().await?)?;
                if frame.operation == operation::AUTH {
                    break frame;
                }
            };

            let admitted =
                admission::admit(self.goim, &auth.body, &attributes, newcomer.remote.as_ref())
                    .await
                    .map_err(|why| closed(CloseCode::Unauthorized, why.to_string()))?;
            Ok((auth, admitted))
        };

        let (request, client) = admitted.await.inspect_err(|end| {
            if let DisconnectCause::Closed(why) = end {
                tracing::debug!(
                    reason = why.message().unwrap_or(why.reason()),
                    "a client of goim is refused"
                );
            }
        })?;

        self.pending_auth = Some(Box::new(PendingAuth {
            request,
            key: client.key,
        }));
        self.room = client.room;
        self.accepts = client.accepts;
        Ok((client.handle, client.topics))
    }

    async fn register_aliases(&mut self, connection: &mut Connection<'_, T>) -> Step {
        if let Some(auth) = &mut self.pending_auth
            && let Some(key) = auth.key.take()
        {
            connection.add_alias(key, KEY_POLICY).await?;
        }
        Ok(())
    }

    async fn announce(&mut self, _: &Arc<Handle>, _: GrantNotice, frames: &mut Frames) -> Step {
        if let Some(auth) = self.pending_auth.take() {
            frames.binary(&[&auth.request.reply(operation::AUTH_REPLY, 0)]);
        }
        Ok(())
    }

    fn add_push(&mut self, _: &Handle, push: OutgoingPush<'_>, frames: &mut Frames) -> bool {
        let frame = push
            .publication
            .and_then(|publication| pushes::frame_for(publication, &self.accepts));
        let Some(frame) = frame else { return false };

        frames.raw(&[frame]);
        true
    }

    fn compose(&mut self, burst: &mut Burst, frames: &mut Frames) -> Step {
        for reply in burst.replies.drain(..) {
            if let Reply::Refusal(_, error) = reply {
                return Err(without_room(error));
            }
        }

        match burst.frames.as_bytes() {
            [] => {}
            // A message has one frame, whose body can be several others.
            pushes if T::KEEPS_MESSAGES => {
                frames.binary(&[&push_header(operation::RAW, pushes.len()), pushes])
            }
            _ => frames.append(burst.frames.take()),
        }
        Ok(())
    }

    fn receive(
        &mut self,
        connection: &mut Connection<'_, T>,
        message: ClientMessage,
    ) -> impl Future<Output = Step> + Send {
        Box::pin(async move { self.answer(connection, &frame_in(message)?).await })
    }

    fn poll_work(&mut self, _: &Arc<Handle>, context: &mut Context<'_>) -> Poll<Step<Frame>> {
        let Some(change) = self.room_changes.front_mut() else {
            return Poll::Pending;
        };
        let result = ready!(change.confirmed.poll_unpin(context));

        let RoomChange { request, .. } = self
            .room_changes
            .pop_front()
            .expect("the first one was polled");
        // An idle client keeps no memory for the queue.
        self.room_changes.shrink_to_fit();
        Poll::Ready(result.map(|_| request).map_err(without_room))
    }

    async fn complete(&mut self, connection: &mut Connection<'_, T>, request: Step<Frame>) -> Step {
        let request = request?;
        reply(
            connection,
            &request,
            operation::CHANGE_ROOM_REPLY,
            &request.body,
        )
        .await
    }

    /// goim sends no close frames.
    fn closing_frames(&self, end: &DisconnectCause) -> Option<Frames> {
        (!matches!(end, DisconnectCause::Cut(_))).then(T::frames)
    }
}

impl GoimClient<'_> {
    async fn answer(
        &mut self,
        connection: &mut Connection<'_, impl Transport>,
        frame: &Frame,
    ) -> Step {
        let (operation, body) = match frame.operation {
            operation::HEARTBEAT | operation::HEARTBEAT_REPLY => {
                if frame.operation == operation::HEARTBEAT {
                    connection.handle.heard(self.goim.driver.now_ms());
                }

                let online = match &self.room {
                    Some(room) => self.goim.rooms.count(room).await,
                    None => 0,
                };
                return reply(
                    connection,
                    frame,
                    operation::HEARTBEAT_REPLY,
                    &online.to_be_bytes(),
                )
                .await;
            }
            operation::CHANGE_ROOM => {
                let is_done = self.change_room(&connection.handle, frame)?;
                if !is_done {
                    return Ok(());
                }
                (operation::CHANGE_ROOM_REPLY, &*frame.body)
            }
            operation::SUBSCRIBE => {
                self.accepts
                    .add(&read_list(&frame.body))
                    .map_err(|error| closed(CloseCode::RateLimited, error.to_string()))?;
                (operation::SUBSCRIBE_REPLY, &*frame.body)
            }
            operation::UNSUBSCRIBE => {
                self.accepts.remove(&read_list(&frame.body));
                (operation::UNSUBSCRIBE_REPLY, &*frame.body)
            }
            other => {
                self.forward(&connection.handle, frame);
                (other, &[][..])
            }
        };

        reply(connection, frame, operation, body).await
    }

    /// Moves the client to another room, or out of its room. Returns whether that is done.
    /// Otherwise the answer follows when the directory has confirmed the change.
    fn change_room(&mut self, handle: &Arc<Handle>, frame: &Frame) -> Step<bool> {
        let name = std::str::from_utf8(&frame.body);
        let name =
            name.map_err(|_| closed(CloseCode::BadProtocol, "the name of a room is UTF-8"))?;
        if self.room.as_deref().unwrap_or_default() == name {
            return Ok(true);
        }

        let peers = &self.goim.driver.peers;
        let room = Some(Arc::<str>::from(name)).filter(|room| !room.is_empty());
        if let Some(room) = &room {
            if !is_name(room) {
                return Err(closed(
                    CloseCode::BadProtocol,
                    "a room is at most 128 bytes of text without control characters",
                ));
            }
            if !handle.permissions.may_subscribe(room) {
                return Err(closed(
                    CloseCode::Unauthorized,
                    "the client may not enter this room",
                ));
            }

            let asked = UnconfirmedSubscription::with_receiver(
                &peers.table,
                Arc::clone(handle),
                vec![Arc::clone(room)],
            );
            let (subscription, committed) =
                asked.map_err(|error| closed(CloseCode::RateLimited, error.why))?;
            submit(&peers.table, &peers.commands, subscription);

            let room = [Arc::clone(room)];
            let confirmed = async move { confirmed(&*peers.replica, committed, &room).await };
            self.room_changes.push_back(RoomChange {
                request: frame.clone(),
                confirmed: confirmed.boxed(),
            });
        }

        let is_done = room.is_none();
        // A client keeps the topic of all clients, even if it has named that as its room.
        if let Some(left) = std::mem::replace(&mut self.room, room)
            && *left != *CLIENTS_TOPIC
        {
            self.goim.driver.unsubscribe_explicitly(handle, &[left]);
        }
        Ok(is_done)
    }

    /// Posts a message of an application to the upstream service, if that takes messages.
    fn forward(&self, handle: &Arc<Handle>, frame: &Frame) {
        let data = match std::str::from_utf8(&frame.body) {
            Ok(text) => RawValue::from_string(text.to_owned()).or_else(|_| to_raw_value(text)),
            Err(_) => {
                to_raw_value(&serde_json::json!({ "data_b64": STANDARD.encode(&frame.body) }))
            }
        };
        let data = data.expect("text has a JSON form");

        let event = Some(frame.operation.to_string());
        let message = SendRequest {
            id: None,
            event,
            data: Some(RawValueEq::from(data)),
            trace: None,
        };

        // goim answers before its service does, so the client hears of no refusal.
        let _ = upstream::take(self.goim.driver.upstream.as_ref(), handle, message);
    }
}
