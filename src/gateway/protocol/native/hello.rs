//! Identification of clients, by the upgrade request or a `connect` frame.

use std::sync::Arc;

use switchboard_api::token_bucket::TokenBucket;
use switchboard_deadline::Deadline;
use switchboard_directory::limits::{TEXT_BYTES_MAX, is_optional_name, is_user};
use switchboard_runtime::clock;
use switchboard_wire::close::CloseCode;
use tokio::io::{AsyncRead, AsyncWrite};

use super::context::SocketContext;
use super::json_frames::{self, ClientRequest, ConnectRequest};
use super::task::DisconnectCause;
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::ClientInfo;
use crate::transport::frames::Frames;
use crate::transport::websocket::{FrameError, SocketEvent, WebSocket};

/// Sends `hello` and waits for a valid `connect` frame.
pub(super) async fn introduce<S>(
    context: &SocketContext,
    socket: &mut WebSocket<S>,
    rate: &mut TokenBucket,
) -> Result<ConnectRequest, DisconnectCause>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let limits = &context.settings.clients;
    let deadline = Deadline::after(limits.connect_timeout);
    send(context, socket, &json_frames::hello(context).to_json()).await?;
    loop {
        let received = tokio::select! {
            () = context.table.draining.begun() => {
                return Err(DisconnectCause::Closed(context.close_reason(CloseCode::Drain)));
            }
            received = deadline.limit(socket.receive()) => {
                received.map_err(|_| DisconnectCause::Closed(CloseReason::unintroduced(limits)))?
            }
        };
        if !rate.take(limits.messages_per_second, limits.messages_burst, context.now_ms()) {
            return Err(DisconnectCause::Closed(CloseReason::too_fast(limits)));
        }
        let text = match received {
            SocketEvent::Text(text) => text,
            SocketEvent::Life => continue,
            SocketEvent::Binary(_) => return Err(DisconnectCause::of(FrameError::Binary, limits)),
            SocketEvent::Wrong(wrong) => return Err(DisconnectCause::of(wrong, limits)),
            SocketEvent::Closed(code) => return Err(DisconnectCause::Gone(code)),
        };
        if let Some(connect) = json_frames::read_connect(&text) {
            let Some(why) = describe_error(context, &connect, &text) else { return Ok(connect) };
            send(context, socket, &json_frames::error(connect.id.as_deref(), "bad_request", why).to_json()).await?;
            continue;
        }
        match json_frames::read(&text) {
            ClientRequest::Garbage(why) => {
                return Err(DisconnectCause::Closed(CloseReason::because(CloseCode::BadProtocol, why)));
            }
            ClientRequest::Answer(answer) => send(context, socket, &answer.to_json()).await?,
            ClientRequest::Topics(request) => {
                let why = "send a connect frame first; it can name topics";
                let error = json_frames::error(request.id.as_ref().map(|id| &*id.0), "bad_request", why);
                send(context, socket, &error.to_json()).await?;
            }
            ClientRequest::Follow(request) => {
                let why = "send a connect frame before you follow users";
                let error = json_frames::error(request.id.as_ref().map(|id| &*id.0), "bad_request", why);
                send(context, socket, &error.to_json()).await?;
            }
            ClientRequest::Send(sent) => {
                let why = "send a connect frame before you send messages";
                let error = json_frames::error(sent.id.as_ref().map(|id| &*id.0), "bad_request", why);
                send(context, socket, &error.to_json()).await?;
            }
            ClientRequest::Refresh(refresh) => {
                let why = "send a connect frame first; it can contain the token";
                send(context, socket, &json_frames::error(refresh.id.as_deref(), "bad_request", why).to_json()).await?;
            }
            ClientRequest::Pong | ClientRequest::Ack(..) => {}
        }
    }
}

async fn send<S>(context: &SocketContext, socket: &mut WebSocket<S>, text: &str) -> Result<(), DisconnectCause>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut frames = Frames::default();
    frames.text(text);
    socket.write(frames, context.settings.clients.write_stall).await.map_err(|_| DisconnectCause::Gone(None))
}

/// Describes the error in a `connect` frame, if there is one.
fn describe_error(context: &SocketContext, connect: &ConnectRequest, text: &str) -> Option<String> {
    let is_asked = context.settings.asks_who_clients_are();
    if connect.user.is_none() && connect.token.is_none() && !is_asked {
        return Some(format!("the frame names no \"user\"{}", json_frames::meant(text, "user")));
    }
    wrong_field(connect).map(str::to_owned)
}

/// Describes the first field that exceeds its limits.
fn wrong_field(connect: &ConnectRequest) -> Option<&'static str> {
    if connect.user.as_deref().is_some_and(|user| !is_user(user)) {
        return Some("\"user\" is 1 to 255 bytes of text without control characters");
    }
    if connect.device.as_deref().is_some_and(|device| !is_optional_name(device)) {
        return Some("\"device\" is at most 128 bytes of text without control characters");
    }
    let meta = connect.meta.as_deref().filter(|meta| *meta != "null");
    let meta_fits = meta.is_none_or(|meta| meta.starts_with('{') && meta.len() <= TEXT_BYTES_MAX);
    (!meta_fits).then_some("\"meta\" is a JSON object of at most 4096 bytes")
}

/// Builds the identity under which a client is registered.
pub(super) fn identify(connect: &ConnectRequest, remote: Option<Arc<str>>) -> Result<ClientInfo, CloseReason> {
    let refuse = |why: &str| CloseReason::because(CloseCode::BadProtocol, why.to_owned());
    let user = connect.user.as_deref().ok_or_else(|| refuse("the client has not named its user"))?;
    if let Some(why) = wrong_field(connect) {
        return Err(refuse(why));
    }
    let device = connect.device.as_deref().unwrap_or_default();
    let meta = connect.meta.as_deref().filter(|meta| *meta != "null");
    Ok(ClientInfo {
        user: connect.stored(user),
        device: device.into(),
        remote,
        meta: meta.map(Arc::from),
        connected_at_ms: clock::wall_ms(),
    })
}
