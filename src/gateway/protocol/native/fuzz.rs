//! Fuzz targets for input from clients: upgrades, WebSocket frames and their JSON.

use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri};
use futures_util::FutureExt;
use serde::Deserialize;
use serde_json::value::RawValue;
use switchboard_directory::limits::{TEXT_BYTES_MAX, is_optional_name, is_user};
use switchboard_wire::call::CallAnswer;

use super::answers::AnswerFrame;
use super::hello::identify;
use super::json_frames::{self, ClientRequest};
use super::opening::UpgradeQuery;
use crate::admission::handshake::{handshake_key, protocols};
use crate::settings::ClientLimits;
use crate::transport::websocket::WebSocket;
use crate::transport::{ClientMessage, SocketEvent, Transport};

/// Answer to a frame, as a client reads it.
#[derive(Deserialize)]
struct Answer<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(borrow, default)]
    re: Option<&'a RawValue>,
}

/// Parses a frame. The gateway accepts it, answers with an error that repeats its id, or closes the
/// connection.
pub fn frames(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };

    if let ClientRequest::Answer(answer) = json_frames::read(text) {
        check_answer(text, &answer.to_json());
    }
    if let Some(frame) = AnswerFrame::read(text) {
        let (CallAnswer::Reply(json) | CallAnswer::Error(json)) = frame.answer();
        serde_json::from_str::<&RawValue>(&json)
            .expect("the response to a call contains this text as it is");
    }

    let Some(connect) = json_frames::read_connect(text) else {
        return;
    };
    let Ok(who) = identify(&connect, None) else {
        return;
    };

    assert!(
        is_user(&who.user) && is_optional_name(&who.device),
        "{who:?}"
    );
    if let Some(meta) = who.meta {
        let object: &RawValue = serde_json::from_str(&meta).expect("metadata that is kept is JSON");
        assert!(
            object.get().starts_with('{') && meta.len() <= TEXT_BYTES_MAX,
            "{meta}"
        );
    }
}

fn check_answer(asked: &str, answer: &str) {
    #[derive(Deserialize)]
    struct RequestId<'a> {
        #[serde(borrow, default)]
        id: Option<&'a RawValue>,
    }

    let RequestId { id } = serde_json::from_str(asked).expect("only what is JSON is answered");
    let Answer { kind, re } = serde_json::from_str(answer).expect("an answer is JSON");
    assert_eq!(
        (kind, re.map(RawValue::get)),
        ("error", id.map(RawValue::get)),
        "{answer}"
    );
}

/// Reads a socket. Each message is within the size limit, and there are never more messages than
/// bytes.
pub fn sockets(data: &[u8]) {
    let limits = ClientLimits {
        frame_bytes_max: 1024,
        ..ClientLimits::default()
    };
    let mut socket = WebSocket::new(tokio::io::join(data, tokio::io::sink()), &limits);

    for _ in 0..=data.len() {
        match at_once(socket.receive()) {
            SocketEvent::Message(ClientMessage::Text(text)) => {
                assert!(
                    text.len() <= limits.frame_bytes_max,
                    "a message of {} bytes",
                    text.len()
                );
                frames(text.as_bytes());
            }
            SocketEvent::Message(ClientMessage::Binary(bytes)) => {
                assert!(bytes.len() <= limits.frame_bytes_max)
            }
            SocketEvent::Control => {}
            SocketEvent::Message(ClientMessage::Invalid(_)) | SocketEvent::Closed(_) => return,
        }
    }
    panic!("{} bytes were more messages", data.len());
}

/// All bytes are in memory, so no read has to wait.
fn at_once<F: Future>(future: F) -> F::Output {
    future.now_or_never().expect("the bytes are there")
}

/// Parses an upgrade request: one line with path and query, and one line per header.
pub fn upgrades(data: &[u8]) {
    let mut lines = data.split(|byte| *byte == b'\n');
    let Some(Ok(uri)) = lines.next().map(Uri::try_from) else {
        return;
    };

    let mut headers = HeaderMap::new();
    for line in lines {
        let (name, value) = line.split_at(
            line.iter()
                .position(|byte| *byte == b':')
                .unwrap_or(line.len()),
        );
        let name = HeaderName::from_bytes(name);
        let value = HeaderValue::from_bytes(value.trim_ascii_start());
        if let (Ok(name), Ok(value)) = (name, value) {
            headers.append(name, value);
        }
    }

    match handshake_key(&headers) {
        Ok(key) => assert_eq!(key.len(), 24),
        Err(refusal) => assert!(refusal.response().status().is_client_error()),
    }
    for protocol in protocols(&headers) {
        assert_eq!(protocol, protocol.trim());
    }

    let Some(asked) = UpgradeQuery::read(&uri) else {
        return;
    };
    if let Ok(who) = identify(&asked.connect(), None) {
        assert!(
            is_user(&who.user) && is_optional_name(&who.device),
            "{who:?}"
        );
    }
}
