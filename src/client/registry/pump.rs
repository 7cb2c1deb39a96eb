//! Task of one session stream, which moves messages between its socket and the state.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{FutureExt, SinkExt, StreamExt};
use switchboard_wire::session_stream::split_binary;
use tokio::sync::oneshot;
use tokio::task::coop::consume_budget;
use tokio_tungstenite::tungstenite::{self, Message};

use super::Closed;
use super::hub::Hub;
use super::state::StreamId;
use crate::websocket::{self, BROKEN, Silence, Socket};

/// Serves a stream until its socket ends, or until the state has `closed` it.
pub(super) async fn run(
    hub: Arc<Hub>,
    stream: StreamId,
    socket: Socket,
    heartbeat: Duration,
    closed: oneshot::Receiver<()>,
) {
    let (mut sink, mut source) = socket.split();
    let has_news = AtomicBool::new(false);

    let end = tokio::select! {
        end = read(&hub, stream, &mut source, &has_news) => end,
        Err(error) = write(&hub, stream, &mut sink) => Closed::new(BROKEN, &error.to_string()),
        end = watch_silence(&hub, stream, Silence::new(heartbeat, &has_news)) => end,
        _ = closed => Closed::unregistered(),
    };
    hub.update(|state| state.close_stream(stream, &end));

    // The close frame is a courtesy, for which a stuck socket is not awaited.
    let _ = sink.close().now_or_never();
}

async fn read(
    hub: &Hub,
    stream: StreamId,
    source: &mut SplitStream<Socket>,
    has_news: &AtomicBool,
) -> Closed {
    loop {
        let message = match websocket::next_message(source).await {
            Ok(message) => message,
            Err(close) => return Closed::new(close.code, &close.reason),
        };

        has_news.store(true, Ordering::Relaxed);
        if let Err(error) = receive(hub, stream, &message) {
            // The sender of a delivery that is lost with its stream follows up with a notice.
            let why = format!("a frame of the carrier can't be read: {error}");
            hub.update(|state| state.log.fault("frame", &why));
            return Closed::new(BROKEN, &why);
        }
        // One read can bring many messages, and the tasks of the sockets need their turns.
        consume_budget().await;
    }
}

fn receive(hub: &Hub, stream: StreamId, message: &Message) -> serde_json::Result<()> {
    let (text, mut binary) = match message {
        Message::Text(text) => (text.as_str(), None),
        Message::Binary(bytes) => {
            // A malformed message has no JSON, which the parser reports.
            let (text, offset) = split_binary(bytes).unwrap_or_default();
            (text, Some(bytes.slice(offset..)))
        }
        _ => return Ok(()),
    };

    let frames = websocket::frames(text)?;
    hub.update(|state| {
        for frame in frames {
            state.receive(stream, frame, binary.take())?;
        }
        Ok(())
    })
}

async fn write(
    hub: &Hub,
    stream: StreamId,
    sink: &mut SplitSink<Socket, Message>,
) -> tungstenite::Result<()> {
    loop {
        let next = poll_fn(|cx| hub.update(|state| state.poll_messages(stream, cx.waker())));
        for message in next.await {
            sink.feed(message).await?;
        }
        sink.flush().await?;
    }
}

async fn watch_silence(hub: &Hub, stream: StreamId, mut silence: Silence<'_>) -> Closed {
    let mut was_silent = false;
    loop {
        let is_silent = silence.check().await;
        if is_silent != was_silent {
            hub.update(|state| state.set_silent(stream, is_silent));
        }
        was_silent = is_silent;
    }
}
