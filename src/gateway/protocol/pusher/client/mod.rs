//! Task of a client, from its registration until its connection ends.

mod channels;
mod events;
mod output;
mod sign_in;
mod work;

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use hyper::upgrade::OnUpgrade;
use switchboard_api::pusher::names::socket_id;
use switchboard_api::token_bucket::TokenBucket;
use switchboard_deadline::Deadline;
use switchboard_directory::{App, ConnectionId, Per, Policy, scope};
use switchboard_runtime::{chance, clock};
use switchboard_wire::close::CloseCode;
use tokio::time::Instant;

use super::authorization::User;
use super::requests::Request;
use super::socket::{Close, PusherSocket};
use super::{Pusher, frames};
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::ClientInfo;
use crate::driver::{self, ForeignClient, Turn};
use crate::protocol::native::connection_limit::ConnectionPermit;
use crate::protocol::native::task::DisconnectCause;
use crate::settings::ClientLimits;
use crate::transport::frames::Frames;
use crate::transport::websocket::{FrameError, SocketEvent};
use channels::Channels;
use work::Work;

/// Prefix of the random user id of a client that has not signed in.
const ANONYMOUS: &str = "pusher:";

/// The protocol has no limit for the connections of a user.
const POLICY: Policy = Policy::Multi { max: u32::MAX, per: Per::User };

/// Bytes of a client event besides its data.
const ENVELOPE_BYTES: usize = 4096;

/// Result of a step: the error ends the connection.
type Step = Result<(), DisconnectCause>;

struct Client<'a> {
    pusher: &'a Pusher,
    connection: ForeignClient<'a, PusherSocket>,
    /// App as of the client's last frame.
    app: Arc<App>,
    socket_id: String,
    user: Option<Box<User>>,
    channels: Channels,
    /// Number of subscriptions so far, which tells a new one from an ended one of its channel.
    subscriptions: u64,
    work: Work<'a>,
    frame_rate: TokenBucket,
    event_rate: TokenBucket,
}

/// Serves one client until its connection ends.
pub(super) async fn serve(
    pusher: Arc<Pusher>,
    upgraded: OnUpgrade,
    app: Arc<App>,
    _permit: ConnectionPermit,
    remote: Option<Arc<str>>,
) {
    // The client may disconnect before the upgrade is complete.
    let Ok(stream) = upgraded.await else { return };
    let mut socket = PusherSocket::new(stream, &limits_of(&app, &pusher.context.settings.clients));
    let mut client = Client::new(&pusher, &mut socket, app, remote);
    // Short phases are boxed, so that an idle connection keeps no memory for them.
    let mut step = Box::pin(client.begin()).await;
    let end = loop {
        match step {
            Ok(()) => step = client.step().await,
            Err(end) => break end,
        }
    };
    Box::pin(client.end(end)).await;
}

/// Limits whose frames hold the largest client event of an app. JSON escapes a byte as up to six.
fn limits_of(app: &App, limits: &ClientLimits) -> ClientLimits {
    let event = if app.settings.client_events { 6 * app.settings.event_bytes_max as usize + ENVELOPE_BYTES } else { 0 };
    ClientLimits { frame_bytes_max: limits.frame_bytes_max.max(event), ..limits.clone() }
}

/// Silence after which a client should send a ping, in seconds.
fn activity_timeout_s(limits: &ClientLimits) -> u64 {
    limits.heartbeat.as_secs().max(1)
}

/// Frames that a client may send at once. After a reconnect it sends one for each channel.
fn frame_burst(limits: &ClientLimits) -> u32 {
    limits.messages_burst.saturating_add(u32::try_from(limits.subscriptions_max).unwrap_or(u32::MAX))
}

impl<'a> Client<'a> {
    fn new(pusher: &'a Pusher, socket: &'a mut PusherSocket, app: Arc<App>, remote: Option<Arc<str>>) -> Self {
        let (context, limits) = (&pusher.context, &pusher.context.settings.clients);
        let user = scope::scoped(&app.id, &format!("{ANONYMOUS}{}", chance::nonce()));
        let who = ClientInfo { user, device: Arc::default(), remote, meta: None, connected_at_ms: clock::wall_ms() };
        let handle = driver::handle_of(context, who, None).with_policy(POLICY);
        let silence_max = Duration::from_secs(activity_timeout_s(limits) + 1);
        Self {
            pusher,
            connection: ForeignClient::new(context, handle, socket, Instant::now(), silence_max),
            socket_id: String::new(),
            user: None,
            channels: Channels::default(),
            subscriptions: 0,
            work: Work::default(),
            frame_rate: TokenBucket::new(frame_burst(limits), context.now_ms()),
            event_rate: TokenBucket::new(app.settings.client_events_per_second, context.now_ms()),
            app,
        }
    }

    /// Registers the client, and sends its first frame.
    async fn begin(&mut self) -> Step {
        self.connection.register(Vec::new(), None).await?;
        self.refresh_app()?;
        self.socket_id = socket_id(self.connection_id());
        self.send(&frames::established(&self.socket_id, activity_timeout_s(&self.pusher.context.settings.clients)))
            .await
    }

    fn connection_id(&self) -> ConnectionId {
        let handle = &self.connection.handle;
        ConnectionId { epoch: handle.grant().expect("the client is registered").epoch, serial: handle.serial() }
    }

    fn refresh_app(&mut self) -> Step {
        let app = self.pusher.backend.apps().get(&self.app.id).filter(|app| app.settings.enabled).cloned();
        self.app = app.ok_or_else(|| DisconnectCause::Closed(CloseCode::Unauthorized.into()))?;
        Ok(())
    }

    /// Waits for something to do, and does it.
    async fn step(&mut self) -> Step {
        tokio::select! {
            turn = self.connection.next() => match turn? {
                Turn::Received(event) => Box::pin(self.receive(event)).await,
                Turn::Woken => self.write_queued().await,
            },
            confirmation = poll_fn(|cx| self.work.poll(cx)) => Box::pin(self.confirm(confirmation?)).await,
        }
    }

    async fn receive(&mut self, event: SocketEvent) -> Step {
        let (limits, now_ms) = (&self.pusher.context.settings.clients, self.pusher.context.now_ms());
        let request = match event {
            SocketEvent::Text(text) => Request::read(&text),
            SocketEvent::Life => Ok(Request::Pong),
            SocketEvent::Binary(_) => return Err(DisconnectCause::of(FrameError::Binary, limits)),
            SocketEvent::Wrong(wrong) => return Err(DisconnectCause::of(wrong, limits)),
            SocketEvent::Closed(code) => return Err(DisconnectCause::Gone(code)),
        };
        if !self.frame_rate.take(limits.messages_per_second, frame_burst(limits), now_ms) {
            return Err(DisconnectCause::Closed(CloseReason::too_fast(limits)));
        }
        self.connection.heard();
        self.connection.registrations().iter().for_each(|registration| registration.responded(now_ms));
        self.refresh_app()?;
        match request {
            Ok(Request::Ping) => self.send(&frames::pong()).await,
            Ok(Request::Pong) => Ok(()),
            Ok(Request::Subscribe(request)) => self.subscribe(&request).await,
            Ok(Request::Unsubscribe(channel)) => self.unsubscribe(&channel).await,
            Ok(Request::SignIn(request)) => self.sign_in(&request).await,
            Ok(Request::Event(event)) => match self.pass_on(&event) {
                Ok(()) => Ok(()),
                Err((code, why)) => self.send(&frames::error(code, &why)).await,
            },
            Err(why) => self.send(&frames::error(None, &why)).await,
        }
    }

    async fn send(&mut self, frame: &str) -> Step {
        let mut frames = Frames::default();
        frames.text(frame);
        self.connection.write(frames).await
    }

    async fn end(mut self, end: DisconnectCause) {
        let close = Close::of(&end, self.pusher.backend.apps().get(&self.app.id).is_some());
        // Events that wait longer are lost, like those that the client had not sent yet.
        let _ = Deadline::after(self.pusher.context.settings.clients.commit_wait).limit(self.work.flush()).await;
        self.leave_channels(close.is_some_and(Close::expects_return));
        self.connection.socket().close = close;
        self.connection.end(end).await;
    }
}
