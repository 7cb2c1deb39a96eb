//! `POST /sse`: frames of a client with an event stream. Any gateway passes them on to the one
//! that holds the stream.

use std::time::Duration;

use axum::Json;
use axum::body::{Body, to_bytes};
use axum::http::{Response, StatusCode};
use axum::response::IntoResponse;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use switchboard_deadline::Deadline;
use switchboard_push::view::{SessionLoad, View};
use switchboard_wire::http::ErrorCode;
use switchboard_wire::peer::{ClientPost, GatewayAnswer, GatewayAsk, PostOutcome};

use crate::admission::refusal::Refusal;
use crate::peers::context::PeerContext;
use crate::peers::queries;
use crate::transport::sse::mailbox::{self, FRAMES_MAX};

/// Bytes of a body beside one frame of the largest size.
const ENVELOPE_BYTES: usize = 1024;

/// Longest wait for the gateway with the event stream. It answers within a millisecond, or is gone.
const ASK_WITHIN: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
struct PostBody<'a> {
    secret: String,
    first: Option<u64>,
    #[serde(borrow)]
    frames: Option<Vec<&'a RawValue>>,
    close: Option<u16>,
}

pub(super) async fn answer(peers: &PeerContext, body: Body) -> Response<Body> {
    match take(peers, body).await {
        Ok(next) => Json(json!({ "next": next })).into_response(),
        Err(refusal) => refusal.response(),
    }
}

/// Returns the number of the client's next frame.
async fn take(peers: &PeerContext, body: Body) -> Result<u64, Refusal> {
    let limits = &peers.settings.clients;
    let bytes_max = mailbox::frame_bytes_max(limits) + ENVELOPE_BYTES;
    let read = Deadline::after(limits.write_stall)
        .limit(to_bytes(body, bytes_max))
        .await;

    let late = |_| {
        refusal(
            StatusCode::REQUEST_TIMEOUT,
            ErrorCode::Timeout,
            "the body came too slowly",
        )
        .temporary()
    };
    let large = |_| too_large(peers, &format!("a post has at most {bytes_max} bytes"));
    let (gateway, post) = parse(&read.map_err(late)?.map_err(large)?)?;

    match forward(peers, &gateway, post).await {
        Some(PostOutcome::Taken { next }) => Ok(next),
        Some(PostOutcome::Early { next }) => {
            let why = format!("frame {next} has not arrived; post the frames from there on");
            Err(refusal(StatusCode::CONFLICT, ErrorCode::Conflict, &why).with("next", next))
        }
        Some(PostOutcome::TooLarge { frame_bytes_max }) => Err(too_large(
            peers,
            &format!("a frame of a client has at most {frame_bytes_max} bytes"),
        )),
        Some(PostOutcome::Full) => {
            let why = "earlier frames of this stream still wait; repeat the post";
            Err(refusal(StatusCode::TOO_MANY_REQUESTS, ErrorCode::RateLimited, why).temporary())
        }
        Some(PostOutcome::Gone) => Err(gone()),
        None => Err(Refusal::unavailable(
            "the gateway with this stream can't be reached; repeat the post",
        )),
    }
}

/// Returns the name of the gateway with the event stream, and the post for it.
fn parse(body: &[u8]) -> Result<(String, ClientPost), Refusal> {
    let bad = |why: &str| refusal(StatusCode::BAD_REQUEST, ErrorCode::BadRequest, why);
    let PostBody {
        secret,
        first,
        frames,
        close,
    } = serde_json::from_slice(body).map_err(|error| {
        let cause: String = error.to_string().chars().take(200).collect();
        bad(&format!(
            "a post is a JSON object with \"secret\", \"first\" and \"frames\": {cause}"
        ))
    })?;

    let frames = frames.unwrap_or_default();
    // 0 is never too early for a mailbox. A close keeps its number, so that it overtakes no frames.
    let first = match first {
        _ if frames.is_empty() && close.is_none() => 0,
        Some(first @ 1..) => first,
        None if frames.is_empty() => 0,
        _ => {
            return Err(bad(
                "\"first\" is the number of the first frame in this post; a stream counts from 1",
            ));
        }
    };

    if frames.len() > FRAMES_MAX {
        let why = format!("a post has at most {FRAMES_MAX} frames");
        return Err(refusal(
            StatusCode::PAYLOAD_TOO_LARGE,
            ErrorCode::TooLarge,
            &why,
        ));
    }
    if close.is_some_and(|code| !(1000..5000).contains(&code)) {
        return Err(bad("\"close\" is a close code from 1000 to 4999"));
    }

    let (key, gateway) = mailbox::read_secret(&secret).ok_or_else(gone)?;
    let frames = frames.iter().map(|frame| frame.get().to_owned()).collect();
    let post = ClientPost {
        key,
        first,
        frames,
        close,
    };
    Ok((gateway, post))
}

/// Passes a post to its gateway. `None` if the outcome is unknown.
async fn forward(peers: &PeerContext, gateway: &str, post: ClientPost) -> Option<PostOutcome> {
    if gateway == peers.settings.id {
        return Some(peers.mailboxes.post(post, &peers.settings.clients));
    }

    let find = || {
        peers
            .replica
            .sessions()
            .value
            .into_iter()
            .find(|live| *live.session.gateway == *gateway)
    };
    if find().is_none() {
        // The replica may not show a new gateway yet.
        Deadline::after(ASK_WITHIN)
            .limit(peers.replica.linearize())
            .await
            .ok()?
            .ok()?;
    }

    let Some(SessionLoad { epoch, session, .. }) = find() else {
        return Some(PostOutcome::Gone);
    };
    match queries::ask(peers, epoch, &session, GatewayAsk::Post(post), ASK_WITHIN).await? {
        GatewayAnswer::Posted(outcome) => Some(outcome),
        _ => None,
    }
}

fn refusal(status: StatusCode, code: ErrorCode, why: &str) -> Refusal {
    Refusal::new(status, code, why, "bad_request")
}

fn gone() -> Refusal {
    refusal(
        StatusCode::GONE,
        ErrorCode::Gone,
        "no open stream has this secret; open a new stream",
    )
}

fn too_large(peers: &PeerContext, why: &str) -> Refusal {
    peers
        .connection_context
        .metrics
        .limit_exceeded("frame_bytes_max");
    refusal(StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::TooLarge, why)
}
