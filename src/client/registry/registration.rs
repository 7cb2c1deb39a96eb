//! Registration of one socket: its events, its topics, and its end.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use switchboard_wire::session_stream::{Failure, MemberChange, Owner};

use super::state::{Queued, RoomTicket, Serial, State, Ticket};
use super::{IncomingCall, Message, Registry};

/// Longest reason in a close frame, in bytes.
const REASON_BYTES_MAX: usize = 123;

/// Socket in the directory. Dropping it unregisters the socket.
///
/// All methods take `&self`, so tasks that share a socket can share its registration in an `Arc`.
#[derive(Debug)]
#[must_use = "dropping a registration unregisters its socket"]
pub struct Registration {
    registry: Registry,
    serial: Serial,
}

/// Event that the task of a socket passes on to its client.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event {
    /// Push of a service for the client. Write it, and then call [`Message::written`].
    Push(Message),
    /// Message that a client of a gateway has published. That client has chosen its event and its
    /// data, so write it in another form than a push, or drop it.
    Published(Message),
    /// The client may lack a push, so tell it to load its state again.
    Missed,
    /// Call for the client; only with [`Options::accept_calls`](super::Options::accept_calls).
    Call(IncomingCall),
    /// The call with this id has timed out or was given up, so nobody waits for its answer.
    CallEnded(String),
    /// A service has subscribed the socket to these topics.
    Subscribed(Vec<String>),
    /// A service or the directory has ended these subscriptions.
    Unsubscribed(Vec<String>),
    /// A user has come to a room of [`Registration::join_with_members`].
    MemberJoined(Member),
    /// A user has left such a room.
    MemberLeft(Member),
}

/// Member of a room.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Name of the room.
    pub topic: String,
    /// Id of the user.
    pub user: String,
}

/// End of a registration: the socket was refused, replaced, disconnected, drained or too slow, or
/// the registry is closed. Close the socket with this code and reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the socket has to close with {code} {reason}")]
#[non_exhaustive]
pub struct Closed {
    /// Close code for the client.
    pub code: u16,
    /// Reason for the client, which fits into a close frame.
    pub reason: String,
    /// After the reason `conflict`: the connection that has the place.
    pub owner: Option<Box<Owner>>,
    pub(super) cause: CloseCause,
}

/// Cause of the end of a registration, which its code does not always show.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum CloseCause {
    /// The cluster or this process has ended one connection.
    Release,
    /// The cluster has not accepted the registration.
    Refusal {
        message: String,
        is_temporary: bool,
    },
    Drain,
    /// The registry is closed.
    Stop,
    /// The session of a name is over.
    SessionEnd,
}

impl Closed {
    pub(super) fn new(code: u16, reason: &str) -> Self {
        Self {
            code,
            reason: reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned(),
            owner: None,
            cause: CloseCause::Release,
        }
    }

    pub(super) fn refused(code: u16, failure: Failure) -> Self {
        Self {
            owner: failure.owner,
            cause: CloseCause::Refusal {
                message: failure.message,
                is_temporary: failure.temporary,
            },
            ..Self::new(code, &failure.code)
        }
    }

    pub(super) fn drained() -> Self {
        Self::restart(CloseCause::Drain)
    }

    pub(super) fn stopped() -> Self {
        Self::restart(CloseCause::Stop)
    }

    pub(super) fn session_ended() -> Self {
        Self::restart(CloseCause::SessionEnd)
    }

    /// End after which a client should connect elsewhere.
    fn restart(cause: CloseCause) -> Self {
        Self {
            cause,
            ..Self::new(1012, "restart")
        }
    }

    pub(super) fn unregistered() -> Self {
        Self::new(1000, "unregistered")
    }
}

/// Reason why a socket has not joined a topic.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The registration has ended.
    #[error(transparent)]
    Closed(#[from] Closed),
    /// The socket has left the topic first.
    #[error("the socket has left the topic")]
    Left,
    /// The name is invalid, the topic or its member exceeds a limit, or a room has no member rule.
    #[error("{0}")]
    Refused(String),
}

impl Registration {
    pub(super) fn new(registry: Registry, serial: Serial) -> Self {
        Self { registry, serial }
    }

    /// Next event for the client. Safe to cancel: an event leaves the queue only when it is
    /// returned.
    ///
    /// Keep calling this method while the socket is open. A socket for which 16,384 events or
    /// 32 MiB wait is closed as too slow.
    ///
    /// # Errors
    /// When the registration has ended, and at each call after that.
    pub async fn next(&self) -> Result<Event, Closed> {
        let queued = poll_fn(|cx| self.update(|s| s.poll_event(self.serial, cx.waker()))).await?;
        Ok(match queued {
            Queued::Push {
                content,
                topic,
                write,
            } => {
                let message = Message::new(self.registry.clone(), content, topic, write);
                match message.publisher() {
                    Some(_) => Event::Published(message),
                    None => Event::Push(message),
                }
            }
            Queued::Call(frame, content) => {
                Event::Call(IncomingCall::new(self.registry.clone(), content, frame))
            }
            Queued::CallEnded(id) => Event::CallEnded(id),
            Queued::Missed => Event::Missed,
            Queued::Member(MemberChange::Joined, member) => Event::MemberJoined(member),
            Queued::Member(MemberChange::Left, member) => Event::MemberLeft(member),
            Queued::Subscribed(topics) => Event::Subscribed(topics),
            Queued::Unsubscribed(topics) => Event::Unsubscribed(topics),
        })
    }

    /// Waits for the end of the registration, without taking events. A task that is stuck in a
    /// write can wait for this beside the write. Safe to cancel.
    pub async fn closed(&self) -> Closed {
        poll_fn(|cx| self.update(|s| s.poll_closed(self.serial, cx.waker()))).await
    }

    /// End of the registration, if it has ended.
    pub fn end(&self) -> Option<Closed> {
        self.update(|state| state.end_of(self.serial))
    }

    /// Waits until the client may be served. Await it before you greet the client or handle one of
    /// its messages. Safe to cancel.
    ///
    /// An exclusive socket needs its grant and the lease. One with the policy `multi` is also
    /// served once an outage has lasted 3 s, and gets [`Event::Missed`] after its registration.
    ///
    /// # Errors
    /// When the registration has ended.
    pub async fn may_serve(&self) -> Result<(), Closed> {
        poll_fn(|cx| self.update(|s| s.poll_may_serve(self.serial, cx.waker()))).await
    }

    /// Like [`Self::may_serve`], but waits for the grant and the lease with any policy.
    ///
    /// # Errors
    /// When the registration has ended.
    pub async fn registered(&self) -> Result<(), Closed> {
        poll_fn(|cx| self.update(|s| s.poll_registered(self.serial, cx.waker()))).await
    }

    /// Subscribes the socket to a topic at once. The result waits until the client
    /// [may be served](Self::may_serve), and every later push to the topic finds it.
    pub fn join(&self, topic: &str) -> Join {
        Join {
            ticket: self.update(|state| state.join(self.serial, topic)),
            registry: self.registry.clone(),
            serial: self.serial,
            topic: topic.to_owned(),
        }
    }

    /// Like [`Self::join`], for a topic with a member rule. Returns the members that came before
    /// this user, the oldest first. [`Event::MemberJoined`] and [`Event::MemberLeft`] continue the
    /// list, and come only after this future has returned it. After [`Event::Missed`], call this
    /// method again.
    ///
    /// # Errors
    /// [`JoinError::Refused`] without a member rule, or above 1,000 members. [`JoinError::Left`] if
    /// a later call for this topic replaces this one.
    pub fn join_with_members(
        &self,
        topic: &str,
    ) -> impl Future<Output = Result<Vec<String>, JoinError>> + Send + use<> {
        let was_subscribed = self.update(|state| state.is_subscribed(self.serial, topic));
        let mut join = self.join(topic);

        async move {
            (&mut join).await?;
            let hub = join.registry.hub();
            let ticket = hub.update(|state| state.watch_room(join.serial, &join.topic));
            let list = OpenList {
                registry: &join.registry,
                ticket: ticket.ok_or(JoinError::Left)?,
            };

            let users = poll_fn(|cx| hub.update(|s| s.poll_room(&list.ticket, cx.waker()))).await;
            if matches!(users, Err(JoinError::Refused(_))) && !was_subscribed {
                hub.update(|state| state.leave(join.serial, &join.topic));
            }
            users
        }
    }

    /// Ends a subscription, and returns whether the socket had it.
    pub fn leave(&self, topic: &str) -> bool {
        self.update(|state| state.leave(self.serial, topic))
    }

    /// Id of the connection, while the current session has granted it.
    pub fn connection(&self) -> Option<String> {
        self.update(|state| state.connection(self.serial))
    }

    /// Revision of the latest grant. Each new owner of a user has a higher one, so it serves as a
    /// fencing token.
    pub fn granted(&self) -> Option<u64> {
        self.update(|state| state.granted(self.serial))
    }

    pub(super) fn registry(&self) -> &Registry {
        &self.registry
    }

    pub(super) fn serial(&self) -> Serial {
        self.serial
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        self.registry.hub().update(change)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.update(|state| state.unregister(self.serial));
    }
}

/// Wait for the list of a room. Dropping it too early ends the watch.
struct OpenList<'a> {
    registry: &'a Registry,
    ticket: RoomTicket,
}

impl Drop for OpenList<'_> {
    fn drop(&mut self) {
        let hub = self.registry.hub();
        hub.update(|state| state.abandon_room(&self.ticket));
    }
}

/// Confirmation of [`Registration::join`]. The subscription stays if this future is dropped.
#[derive(Debug)]
#[must_use = "only the result says whether the topic was accepted"]
pub struct Join {
    registry: Registry,
    serial: Serial,
    topic: String,
    ticket: Result<Ticket, JoinError>,
}

impl Future for Join {
    type Output = Result<(), JoinError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let ticket = self.ticket.as_ref().map_err(JoinError::clone)?;
        let hub = self.registry.hub();
        hub.update(|state| state.poll_join(self.serial, &self.topic, ticket, cx.waker()))
    }
}
