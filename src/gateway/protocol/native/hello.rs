//! Identification of clients, by the upgrade request or a `connect` frame.

use std::sync::Arc;

use serde_json::value::RawValue;
use switchboard_directory::limits::{TEXT_BYTES_MAX, is_optional_name, is_user};
use switchboard_runtime::clock;
use switchboard_wire::client::RawValueEq;
use switchboard_wire::close::CloseCode;

use super::json_frames::{self, ClientRequest, ConnectRequest};
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::ClientInfo;
use crate::driver::closing::text_of;
use crate::driver::{DisconnectCause, Newcomer, Step};
use crate::settings::Settings;
use crate::transport::Transport;

/// Sends `hello` and waits for a valid `connect` frame.
pub(super) async fn introduce(
    settings: &Settings,
    newcomer: &mut Newcomer<'_, impl Transport>,
) -> Step<ConnectRequest> {
    newcomer
        .send(&json_frames::hello(&settings.clients).to_json())
        .await?;

    loop {
        let text = text_of(newcomer.receive().await?, &settings.clients)?;
        let refusal = |id: Option<&RawValue>, why: &str| json_frames::error(id, "bad_request", why);
        let too_early = |id: Option<RawValueEq>, why| refusal(id.as_ref().map(|id| &*id.0), why);

        let answer = match json_frames::read_connect(&text) {
            Some(connect) => match describe_error(settings, &connect, &text) {
                Some(why) => refusal(connect.id.as_deref(), &why),
                None => return Ok(connect),
            },
            None => match json_frames::read(&text) {
                ClientRequest::Malformed(why) => {
                    return Err(DisconnectCause::Closed(CloseReason::because(
                        CloseCode::BadProtocol,
                        why,
                    )));
                }
                ClientRequest::Answer(answer) => *answer,
                ClientRequest::Topics(request) => {
                    too_early(request.id, "send a connect frame first; it can name topics")
                }
                ClientRequest::Follow(request) => {
                    too_early(request.id, "send a connect frame before you follow users")
                }
                ClientRequest::Send(sent) => {
                    too_early(sent.id, "send a connect frame before you send messages")
                }
                ClientRequest::Publish(request) => {
                    too_early(request.id, "send a connect frame before you publish")
                }
                ClientRequest::Status(request) => {
                    too_early(request.id, "send a connect frame before you set a status")
                }
                ClientRequest::Refresh(refresh) => refusal(
                    refresh.id.as_deref(),
                    "send a connect frame first; it can contain the token",
                ),
                ClientRequest::Pong | ClientRequest::Ack(..) | ClientRequest::Confirm(..) => {
                    continue;
                }
            },
        };

        newcomer.send(&answer.to_json()).await?;
    }
}

/// Describes the error in a `connect` frame, if there is one.
fn describe_error(settings: &Settings, connect: &ConnectRequest, text: &str) -> Option<String> {
    let is_asked = settings.asks_who_clients_are();
    if connect.user.is_none() && connect.token.is_none() && !is_asked {
        return Some(format!(
            "the frame names no \"user\"{}",
            json_frames::field_hint(text, "user")
        ));
    }

    wrong_field(connect).map(str::to_owned)
}

/// Describes the first field that exceeds its limits.
fn wrong_field(connect: &ConnectRequest) -> Option<&'static str> {
    if connect.user.as_deref().is_some_and(|user| !is_user(user)) {
        return Some("\"user\" is 1 to 255 bytes of text without control characters");
    }
    if connect
        .device
        .as_deref()
        .is_some_and(|device| !is_optional_name(device))
    {
        return Some("\"device\" is at most 128 bytes of text without control characters");
    }

    let meta = connect.meta.as_deref().filter(|meta| *meta != "null");
    let meta_fits = meta.is_none_or(|meta| meta.starts_with('{') && meta.len() <= TEXT_BYTES_MAX);
    (!meta_fits).then_some("\"meta\" is a JSON object of at most 4096 bytes")
}

/// Builds the identity under which a client is registered.
pub(super) fn identify(
    connect: &ConnectRequest,
    remote: Option<Arc<str>>,
) -> Result<ClientInfo, CloseReason> {
    let refuse = |why: &str| CloseReason::because(CloseCode::BadProtocol, why.to_owned());
    let user = connect
        .user
        .as_deref()
        .ok_or_else(|| refuse("the client has not named its user"))?;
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
