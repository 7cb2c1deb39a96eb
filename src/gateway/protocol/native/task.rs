//! Task of a client socket, from the upgrade until the socket is closed.

use std::future::{poll_fn, ready};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::Either;
use switchboard_api::token_bucket::TokenBucket;
use switchboard_directory::{ConnectionId, Revision};
use switchboard_push::view::View;
use switchboard_wire::client::ServerFrame;
use switchboard_wire::close::CloseCode;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

use super::connection_limit::ConnectionPermit;
use super::context::SocketContext;
use super::credentials::{self, RefreshRequest};
use super::hello::{identify, introduce};
use super::json_frames::{self, ClientRequest, ConnectRequest};
use super::{follow, subscribe, user_limit};
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::{ClientInfo, Handle};
use crate::connection::outbox::{Burst, GrantNotice, InFlightPushes};
use crate::peers::resume::{self, ResumableClient};
use crate::transport::frames::Frames;
use crate::transport::sink::FrameSink;
use crate::transport::websocket::{FrameError, SocketEvent, WebSocket};
use crate::upstream::{self, RequestAttributes};

/// Longest wait for the close frame of a client that has disconnected. The frame is in the receive
/// buffer or on its way.
const CLOSE_FRAME_WAIT: Duration = Duration::from_millis(100);

/// A client after its upgrade, before its registration.
#[derive(Debug)]
pub(super) struct IncomingClient {
    pub(super) permit: ConnectionPermit,
    pub(super) remote: Option<Arc<str>>,
    /// Attributes of the upgrade request, if an authorization service decides.
    pub(super) attributes: Option<Box<RequestAttributes>>,
    /// Connect request from the upgrade, if that has a user or a token.
    pub(super) connect: Option<ConnectRequest>,
    /// Other parameters of the upgrade, if the `connect` frame has to identify the client.
    pub(super) query: Option<Box<ConnectRequest>>,
}

impl IncomingClient {
    /// Creates the client from the parameters of its upgrade request.
    pub(super) fn new(
        permit: ConnectionPermit,
        remote: Option<Arc<str>>,
        attributes: Option<Box<RequestAttributes>>,
        connect: ConnectRequest,
    ) -> Self {
        let (connect, query) = match connect.user.is_some() || connect.token.is_some() {
            true => (Some(connect), None),
            false => (None, Some(Box::new(connect))),
        };
        Self { permit, remote, attributes, connect, query }
    }
}

/// Serves one client until its socket is closed.
pub(super) fn serve<S>(
    context: Arc<SocketContext>,
    stream: S,
    arrival: Box<IncomingClient>,
) -> impl Future<Output = ()> + Send
where
    S: AsyncRead + AsyncWrite + Unpin + Send,
{
    // These are created here and captured by the block below. As arguments of an `async fn` they
    // would take up memory twice: as arguments, and as the variables to which they are moved.
    let mut socket = WebSocket::new(stream, &context.settings.clients);
    let mut rate = TokenBucket::new(context.settings.clients.messages_burst, context.now_ms());
    async move {
        let began = Instant::now();
        // Boxed, as is the close: the state of these short phases must not enlarge every idle
        // connection.
        let (permit, introduced) = Box::pin(enter(&context, &mut socket, &mut rate, arrival)).await;
        match introduced {
            Ok((handle, back)) => {
                context.wheel.add(Arc::clone(&handle), context.now_ms());
                let (has_retried, is_announced) = (false, false);
                let mut client = Client {
                    context: &context,
                    handle,
                    socket: &mut socket,
                    rate,
                    back,
                    began,
                    has_retried,
                    is_announced,
                };
                let end = client.serve().await;
                let Client { handle, is_announced, .. } = client;
                if handle.grant().is_none() && matches!(end, DisconnectCause::Closed(_) | DisconnectCause::Cut(_)) {
                    context.meters.turned_away(closing::turned_away(&end));
                }
                if let Some(code) = closing::refusal(&end) {
                    handle.record_rejection(code);
                }
                if is_announced {
                    let (reason, code) = (closing::reason(&end), || closing::code(&end));
                    upstream::disconnected(context.upstream.as_ref(), &handle, reason, code);
                }
                context.finish(&handle, closing::may_return(&end));
                let forgotten = context.unregister(handle, closing::reason(&end)).await;
                Box::pin(closing::part(&context, &mut socket, end, Some(forgotten))).await;
            }
            Err(end) => {
                context.meters.turned_away(closing::turned_away(&end));
                Box::pin(closing::part(&context, &mut socket, end, None)).await;
            }
        }
        drop(permit);
    }
}

/// Authenticates the client and requests its registration. For a client that can resume, also
/// returns its earlier connection.
async fn enter<S>(
    context: &SocketContext,
    socket: &mut WebSocket<S>,
    rate: &mut TokenBucket,
    arrival: Box<IncomingClient>,
) -> (ConnectionPermit, Result<(Arc<Handle>, Option<Box<ResumableClient>>), DisconnectCause>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send,
{
    let IncomingClient { permit, remote, attributes, connect, query } = *arrival;
    if permit.is_over_limit() {
        return (permit, Err(DisconnectCause::Closed(context.close_reason(CloseCode::GatewayFull))));
    }
    let connect = match connect {
        Some(connect) => Ok(connect),
        None => introduce(context, socket, rate).await.map(|connect| connect.with(query)),
    };
    let connect = match connect {
        Ok(connect) => {
            let authenticated = credentials::authenticate(context, connect, attributes.as_deref()).await;
            authenticated.map_err(|denied| credentials::turned_away(context, &denied))
        }
        Err(end) => return (permit, Err(end)),
    };
    let introduced = match connect.and_then(|connect| Ok((identify(&connect, remote)?, connect))) {
        Ok((who, connect)) => register(context, who, connect).await,
        Err(close_reason) => Err(close_reason),
    };
    (permit, introduced.map_err(DisconnectCause::Closed))
}

/// Requests the registration of a client.
async fn register(
    context: &SocketContext,
    who: ClientInfo,
    connect: ConnectRequest,
) -> Result<(Arc<Handle>, Option<Box<ResumableClient>>), CloseReason> {
    let handle = Handle::new(who, Arc::clone(&context.common), context.now_ms());
    let handle = Arc::new(match &connect.grant {
        Some(grant) => handle.with_token(grant),
        None => handle,
    });
    let back = match &connect.resume {
        Some(from) => {
            resume::look(&context.peers, from, &handle.client.user, handle.policy(context.settings.policy)).await
        }
        None => None,
    };
    let mut topics = subscribe::brought(&handle, connect.id, connect.topics);
    match &back {
        Some(back) => {
            handle.await_resumption();
            topics = subscribe::again(&handle, topics, &back.topics);
        }
        None if connect.resume.is_some() => context.meters.came_back(false),
        None => {}
    }
    match context.register(&handle, topics) {
        true => Ok((handle, back.map(Box::new))),
        false => Err(CloseCode::Overloaded.into()),
    }
}

/// A client that is registered, or whose registration is under way. Every idle connection keeps the
/// state of this loop in memory, so rarely used futures are boxed.
struct Client<'a, S> {
    context: &'a SocketContext,
    handle: Arc<Handle>,
    socket: &'a mut WebSocket<S>,
    rate: TokenBucket,
    /// Earlier connection that the client resumes.
    back: Option<Box<ResumableClient>>,
    began: Instant,
    /// Whether the registration was already repeated after a policy or limit had refused it.
    has_retried: bool,
    /// Whether the upstream was told of the connection.
    is_announced: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Client<'_, S> {
    /// Serves the client until the connection ends.
    async fn serve(&mut self) -> DisconnectCause {
        loop {
            let end = self.read_and_write().await;
            if user_limit::refusal(&end).is_some() {
                match Box::pin(self.enter_again(end)).await {
                    Ok(()) => continue,
                    Err(end) => return end,
                }
            }
            // The client may have sent a close frame while the gateway was writing.
            let within = match end {
                DisconnectCause::Gone(None) => CLOSE_FRAME_WAIT,
                DisconnectCause::Cut(_) => Duration::ZERO,
                _ => return end,
            };
            let code = Box::pin(self.socket.unread_close(within)).await;
            return code.map_or(end, |code| DisconnectCause::Gone(Some(code)));
        }
    }

    /// Repeats a refused registration once, if a dead connection made room.
    async fn enter_again(&mut self, end: DisconnectCause) -> Result<(), DisconnectCause> {
        let refusal = user_limit::refusal(&end).ok_or(end)?;
        if std::mem::replace(&mut self.has_retried, true) {
            return Err(user_limit::turn_away(self.context, &self.handle, refusal));
        }
        self.handle = user_limit::enter_again(self.context, &self.handle, refusal, self.back.is_some()).await?;
        Ok(())
    }

    /// Reads and writes until the connection ends.
    async fn read_and_write(&mut self) -> DisconnectCause {
        loop {
            let received = {
                let receiving = pin!(self.socket.receive());
                tokio::select! {
                    received = served(&self.handle, receiving) => Some(received),
                    () = self.handle.woken() => None,
                }
            };
            let done = match received {
                Some(received) => self.answer(received).await,
                None => self.write_queued().await,
            };
            if let Err(end) = done {
                return end;
            }
        }
    }

    /// Writes everything that is queued for the client.
    async fn write_queued(&mut self) -> Result<(), DisconnectCause> {
        let composed = {
            let burst = self.handle.take();
            if let Some(close_reason) = burst.close_reason {
                return Err(DisconnectCause::Closed(close_reason));
            }
            // A replica that lagged at the welcome may have learned of a revocation since then.
            if burst.pings.is_any()
                && let Some(close_reason) = self.context.revoked(&self.handle)
            {
                self.handle.unsent(burst.sent);
                return Err(DisconnectCause::Closed(close_reason));
            }
            match burst.confirms() {
                Some(revision) => Either::Left(Box::pin(self.confirm(revision, burst))),
                None => Either::Right(ready(Ok(compose(burst, Frames::default())))),
            }
        };
        let (mut frames, sent) = match composed.await {
            Ok(composed) => composed,
            Err((sent, close_reason)) => {
                self.handle.unsent(sent);
                return Err(DisconnectCause::Closed(close_reason));
            }
        };
        let written = self.write(&mut frames).await;
        match &written {
            Ok(()) => self.handle.written(sent),
            Err(DisconnectCause::Closed(_)) => self.handle.unsent(sent),
            // A part may have reached the client.
            Err(_) => self.handle.in_doubt(sent),
        }
        written
    }

    /// Waits for the replica to reach the revision of the news, and adds `welcome` or `rebound` if
    /// the connection was just granted.
    async fn confirm(
        &mut self,
        revision: Revision,
        burst: Burst,
    ) -> Result<(Frames, InFlightPushes), (InFlightPushes, CloseReason)> {
        // A push through this gateway that follows the welcome or the subscription should find the
        // connection. But the client does not wait longer for a replica that lags: the push then
        // finds the connection by a linearizable read, or its sender names a revision.
        let _ = self.context.replica.reach(revision, self.context.settings.clients.welcome_wait).await;
        // A replica that has reached this revision knows all tokens that were revoked before. For
        // later revocations the gateway finds the connection by its user.
        if let Some(close_reason) = self.context.revoked(&self.handle) {
            return Err((burst.sent, close_reason));
        }
        let told = match burst.grant_notice {
            Some(announce) => {
                self.is_announced = true;
                welcome(self.context, &self.handle, announce, &mut self.back, self.began).await
            }
            None => Frames::default(),
        };
        Ok(compose(burst, told))
    }

    /// Handles a frame of the client and writes the answer.
    async fn answer(&mut self, received: SocketEvent) -> Result<(), DisconnectCause> {
        let mut frames = Frames::default();
        if let Some(refresh) = handle_frame(self.context, &self.handle, &mut self.rate, received, &mut frames)? {
            // Boxed, because it is rare.
            let answer = Box::pin(credentials::refresh(self.context, &self.handle, *refresh)).await;
            answer.into_iter().for_each(|answer| frames.text(&answer.to_json()));
        }
        self.write(&mut frames).await
    }

    /// Writes frames, in nearly all cases without waiting.
    async fn write(&mut self, frames: &mut Frames) -> Result<(), DisconnectCause> {
        let at_once = poll_fn(|context| {
            Poll::Ready(match self.handle.may_serve() {
                true => self.socket.poll_write(frames, context),
                false => Poll::Pending,
            })
        });
        match at_once.await {
            Poll::Ready(written) => written.map_err(|_| DisconnectCause::Gone(None)),
            Poll::Pending => {
                Box::pin(write_rest(self.context, &self.handle, self.socket, std::mem::take(frames))).await
            }
        }
    }
}

/// Builds the `welcome` or `rebound` frame. For a client that resumes, also fetches the messages
/// that it missed; they are sent next.
async fn welcome(
    context: &SocketContext,
    handle: &Arc<Handle>,
    announce: GrantNotice,
    back: &mut Option<Box<ResumableClient>>,
    began: Instant,
) -> Frames {
    context.table.subscriptions().renamed(handle.serial());
    upstream::announced(context.upstream.as_ref(), handle, announce.former);
    let (mut resumed, mut seen) = (false, Vec::new());
    if let Some(mut back) = back.take() {
        seen = std::mem::take(&mut back.seen);
        let to = ConnectionId { epoch: announce.grant.epoch, serial: handle.serial() };
        let (start, missed) =
            resume::fetch(&context.peers, *back, &handle.client.user, to, announce.grant.granted).await;
        resumed = missed.complete;
        context.meters.came_back(resumed);
        handle.resume(start, missed);
    }
    for topic in seen.iter().filter(|topic| context.presence.has_room(topic)) {
        context.presence.show(topic, handle.serial());
    }
    if announce.is_welcome() {
        context.meters.welcomed(began.elapsed());
    }
    let mut frames = Frames::default();
    frames.text(&json_frames::announce(context, handle, announce, resumed).to_json());
    frames
}

/// Appends a burst to frames that are already there.
fn compose(burst: Burst, mut frames: Frames) -> (Frames, InFlightPushes) {
    subscribe::texts(burst.replies).for_each(|text| frames.text(&text));
    frames.append(burst.frames);
    if burst.pings.frame {
        frames.text(&ServerFrame::Ping.to_json());
    }
    if burst.pings.control {
        frames.ping();
    }
    if let Some(goodbye) = &burst.goodbye {
        frames.text(&json_frames::goodbye(goodbye).to_json());
    }
    (frames, burst.sent)
}

/// Handles a frame of the client. Returns a token refresh to the caller, because checking a token
/// may take a while.
fn handle_frame(
    context: &SocketContext,
    handle: &Arc<Handle>,
    rate: &mut TokenBucket,
    received: SocketEvent,
    frames: &mut Frames,
) -> Result<Option<Box<RefreshRequest>>, DisconnectCause> {
    let limits = &context.settings.clients;
    let now_ms = context.now_ms();
    let text = match received {
        SocketEvent::Closed(code) => return Err(DisconnectCause::Gone(code)),
        SocketEvent::Binary(_) => return Err(DisconnectCause::of(FrameError::Binary, limits)),
        SocketEvent::Wrong(wrong) => return Err(DisconnectCause::of(wrong, limits)),
        SocketEvent::Life => {
            handle.responded(now_ms);
            None
        }
        SocketEvent::Text(text) => {
            handle.heard(now_ms);
            Some(text)
        }
    };
    if !rate.take(limits.messages_per_second, limits.messages_burst, now_ms) {
        return Err(DisconnectCause::Closed(CloseReason::too_fast(limits)));
    }
    let Some(text) = text else { return Ok(None) };
    match json_frames::read(&text) {
        ClientRequest::Pong => handle.ponged(),
        ClientRequest::Ack(seq, reply) => handle.acked(seq, reply.as_ref()),
        ClientRequest::Answer(answer) => frames.text(&answer.to_json()),
        ClientRequest::Topics(request) => {
            if let Some(answer) = subscribe::take(context, handle, request) {
                frames.text(&answer.to_json());
            }
        }
        ClientRequest::Follow(request) => {
            if let Some(answer) = follow::take(context, handle, request) {
                frames.text(&answer.to_json());
            }
        }
        ClientRequest::Send(sent) => {
            if let Some(refusal) = upstream::take(context.upstream.as_ref(), handle, *sent) {
                frames.text(&refusal.to_json());
            }
        }
        ClientRequest::Refresh(refresh) => return Ok(Some(refresh)),
        ClientRequest::Garbage(why) => {
            return Err(DisconnectCause::Closed(CloseReason::because(CloseCode::BadProtocol, why)));
        }
    }
    Ok(None)
}

pub(crate) mod closing;
mod writing;
pub(crate) use closing::DisconnectCause;
pub(crate) use writing::{served, write_rest};
