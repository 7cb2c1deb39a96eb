//! Client of the Pusher protocol: its requests, and the frames that it gets.

mod channels;
mod events;
mod output;
mod sign_in;
mod work;

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use switchboard_api::pusher::names::socket_id;
use switchboard_api::token_bucket::TokenBucket;
use switchboard_deadline::Deadline;
use switchboard_directory::{App, ConnectionId, Per, Policy, scope};
use switchboard_runtime::{clock, random};
use switchboard_wire::close::CloseCode;

use super::authorization::User;
use super::close::Close;
use super::requests::Request;
use super::{Pusher, frames};
use crate::connection::client_kind::ClientKind;
use crate::connection::handle::{ClientInfo, Handle};
use crate::connection::heartbeat::Liveness;
use crate::connection::outbox::{Burst, GrantNotice, OutgoingPush};
use crate::driver::closing::text_of;
use crate::driver::{self, Arrival, DisconnectCause, Newcomer, Protocol, Step};
use crate::protocol::client_events::ClientEvents;
use crate::settings::ClientLimits;
use crate::transport::frames::Frames;
use crate::transport::read_throttle::ReadThrottle;
use crate::transport::websocket::WebSocket;
use crate::transport::{ClientMessage, Transport};
use channels::Channels;
use work::{Confirmation, PendingSubscriptions};

/// Prefix of the random user id of a client that has not signed in.
const ANONYMOUS: &str = "pusher:";

/// The protocol has no limit for the connections of a user.
const POLICY: Policy = Policy::Multi {
    max: u32::MAX,
    per: Per::User,
};

/// Bytes of a client event besides its data.
const ENVELOPE_BYTES: usize = 4096;

/// Socket of a client.
pub(super) type Socket = WebSocket<ReadThrottle<TokioIo<Upgraded>>>;

type Connection<'a> = driver::Connection<'a, Socket>;

/// State of one client.
struct Client<'a> {
    pusher: &'a Pusher,
    /// App as of the client's last frame.
    app: Arc<App>,
    socket_id: String,
    user: Option<Box<User>>,
    channels: Channels,
    /// Number of subscriptions so far, which tells a new one from an ended one of its channel.
    subscriptions: u64,
    work: PendingSubscriptions<'a>,
    events: Option<Arc<ClientEvents>>,
    event_rate: TokenBucket,
}

pub(super) fn socket_on(stream: Upgraded, limits: &ClientLimits) -> Socket {
    WebSocket::new(ReadThrottle::new(TokioIo::new(stream), limits), limits)
}

/// Serves one client until its connection ends.
pub(super) async fn serve(
    pusher: Arc<Pusher>,
    upgraded: OnUpgrade,
    app: Arc<App>,
    arrival: Box<Arrival<()>>,
) {
    // The client may disconnect before the upgrade is complete.
    let Ok(stream) = upgraded.await else { return };

    let mut socket = socket_on(stream, &limits_of(&app, pusher.driver.limits()));
    let mut client = Client {
        pusher: &pusher,
        socket_id: String::new(),
        user: None,
        channels: Channels::default(),
        subscriptions: 0,
        work: PendingSubscriptions::default(),
        events: None,
        event_rate: TokenBucket::new(
            app.settings.client_events_per_second,
            pusher.driver.now_ms(),
        ),
        app,
    };
    driver::serve(&pusher.driver, &mut socket, &mut client, arrival).await;
}

/// Limits whose frames hold the largest client event of an app. JSON escapes a byte as up to six.
fn limits_of(app: &App, limits: &ClientLimits) -> ClientLimits {
    let event = if app.settings.client_events {
        6 * app.settings.event_bytes_max as usize + ENVELOPE_BYTES
    } else {
        0
    };
    ClientLimits {
        frame_bytes_max: limits.frame_bytes_max.max(event),
        ..limits.clone()
    }
}

/// Silence after which a client should send a ping, in seconds.
fn activity_timeout_s(limits: &ClientLimits) -> u64 {
    limits.heartbeat.as_secs().max(1)
}

async fn send(connection: &mut Connection<'_>, frame: &str) -> Step {
    let mut frames = Socket::frames();
    frames.text(frame);
    connection.write(frames).await
}

fn connection_id(handle: &Handle) -> ConnectionId {
    ConnectionId {
        epoch: handle.grant().expect("the client is registered").epoch,
        serial: handle.serial(),
    }
}

impl Protocol<Socket> for Client<'_> {
    type Request = ();
    type Work = Step<Confirmation>;

    /// After a reconnect a client sends one frame for each channel.
    fn frame_burst(limits: &ClientLimits) -> u32 {
        limits
            .messages_burst
            .saturating_add(u32::try_from(limits.subscriptions_max).unwrap_or(u32::MAX))
    }

    async fn admit(
        &mut self,
        newcomer: &mut Newcomer<'_, Socket>,
        (): (),
    ) -> Step<(Handle, Vec<Arc<str>>)> {
        let limits = self.pusher.driver.limits();
        let remote = newcomer.remote.take();
        let user = scope::scoped(&self.app.id, &format!("{ANONYMOUS}{}", random::nonce()));
        let who = ClientInfo {
            user,
            device: Arc::default(),
            remote,
            meta: None,
            connected_at_ms: clock::wall_ms(),
        };

        // The extra second lets the ping of the client arrive first.
        let liveness = Liveness::expected(
            Duration::from_secs(activity_timeout_s(limits) + 1),
            limits.pong_timeout,
        );
        let handle = self
            .pusher
            .driver
            .handle_of(who, None)
            .with_protocol(ClientKind::Pusher, liveness);
        Ok((handle.with_policy(POLICY), Vec::new()))
    }

    async fn announce(
        &mut self,
        handle: &Arc<Handle>,
        _: GrantNotice,
        frames: &mut Frames,
    ) -> Step {
        // The protocol can't change a socket id, so the client hears only of its first grant.
        if self.socket_id.is_empty() {
            self.refresh_app()?;
            self.socket_id = socket_id(connection_id(handle));
            frames.text(&frames::established(
                &self.socket_id,
                activity_timeout_s(self.pusher.driver.limits()),
            ));
        }
        Ok(())
    }

    fn add_push(
        &mut self,
        registration: &Handle,
        push: OutgoingPush<'_>,
        frames: &mut Frames,
    ) -> bool {
        self.add_event(registration, push, frames).is_some()
    }

    fn compose(&mut self, burst: &mut Burst, frames: &mut Frames) -> Step {
        for reply in burst.replies.drain(..) {
            self.add_notice(reply, frames);
        }
        frames.append(burst.frames.take());
        if burst.pings.control {
            frames.ping();
        }

        self.check_waiting_bytes()
    }

    fn receive(
        &mut self,
        connection: &mut Connection<'_>,
        message: ClientMessage,
    ) -> impl Future<Output = Step> + Send {
        Box::pin(async move {
            let request = Request::read(&text_of(message, self.pusher.driver.limits())?);
            self.refresh_app()?;

            match request {
                Ok(Request::Ping) => send(connection, &frames::pong()).await,
                Ok(Request::Pong) => Ok(()),
                Ok(Request::Subscribe(request)) => self.subscribe(connection, &request).await,
                Ok(Request::Unsubscribe(channel)) => self.unsubscribe(connection, &channel).await,
                Ok(Request::SignIn(request)) => self.sign_in(connection, &request).await,
                Ok(Request::Event(event)) => match self.forward(connection, &event) {
                    Ok(()) => Ok(()),
                    Err(refusal) => {
                        let frame = frames::error(refusal.code(), &refusal.to_string());
                        send(connection, &frame).await
                    }
                },
                Err(why) => send(connection, &frames::error(None, &why)).await,
            }
        })
    }

    fn poll_work(
        &mut self,
        _: &Arc<Handle>,
        context: &mut Context<'_>,
    ) -> Poll<Step<Confirmation>> {
        self.work.poll(context)
    }

    async fn complete(
        &mut self,
        connection: &mut Connection<'_>,
        confirmation: Step<Confirmation>,
    ) -> Step {
        self.confirm(connection, confirmation?).await
    }

    async fn leave(&mut self, handle: &Handle, end: &DisconnectCause) {
        // Others get the last events of a member before they learn that it has left.
        if let Some(events) = &self.events {
            let _ = Deadline::after(self.pusher.driver.limits().commit_wait)
                .limit(events.flush())
                .await;
        }

        let returns = self.close_for(end).is_some_and(Close::expects_return);
        self.leave_channels(handle, returns);
    }

    fn closing_frames(&self, end: &DisconnectCause) -> Option<Frames> {
        Some(self.close_for(end)?.add_to(Socket::frames()))
    }
}

impl Client<'_> {
    fn refresh_app(&mut self) -> Step {
        let app = self
            .pusher
            .backend
            .apps()
            .get(&self.app.id)
            .filter(|app| app.settings.enabled)
            .cloned();
        self.app = app.ok_or_else(|| DisconnectCause::Closed(CloseCode::Unauthorized.into()))?;
        Ok(())
    }

    fn close_for(&self, end: &DisconnectCause) -> Option<Close> {
        Close::of(end, self.pusher.backend.apps().get(&self.app.id).is_some())
    }
}
