//! Test that a further transport needs nothing but its own type.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use switchboard_deadline::Deadline;
use switchboard_wire::peer::Ack;
use tokio::io::{AsyncBufReadExt, BufReader, DuplexStream, duplex};

use super::super::client::{self, OpeningRequest};
use super::deliver::delivery;
use super::*;
use crate::driver::Arrival;
use crate::transport::frames::{FrameKind, Frames, Framing};
use crate::transport::{ClientMessage, SocketEvent, Transport};

/// Lines to the client, and messages from it on another way, as with server-sent events.
struct Lines {
    output: DuplexStream,
    input: mpsc::Receiver<&'static str>,
    is_torn: bool,
}

impl Transport for Lines {
    const FRAMING: Framing = |bytes, kind, parts| {
        if kind == FrameKind::Text {
            bytes.extend(parts.concat().into_iter().chain(*b"\n"));
        }
    };

    const KEEPS_MESSAGES: bool = true;

    async fn receive(&mut self) -> SocketEvent {
        let text = self.input.recv().await;
        text.map_or(SocketEvent::Closed(None), |text| SocketEvent::Message(ClientMessage::Text(text.into())))
    }

    fn poll_write(&mut self, frames: &mut Frames, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = frames.poll_write_to(Pin::new(&mut self.output), context);
        self.is_torn = frames.is_torn();
        written
    }

    fn is_torn(&self) -> bool {
        self.is_torn
    }

    async fn answer_close(&mut self, _: Duration) {}

    async fn linger(&mut self, _: Duration) {}
}

#[tokio::test]
async fn a_client_on_another_transport_is_registered_gets_pushes_and_is_closed() {
    let bench = Bench::start(|_| {}).await;
    let ((output, from_gateway), (to_gateway, input)) = (duplex(64), mpsc::channel(1));
    let permit = bench.driver.entrance.connection_limit.take(bench.address.ip()).unwrap();
    let request = OpeningRequest { attributes: None, connect: Default::default() };
    let arrival =
        Box::new(Arrival { permit, remote: None, deadline: Deadline::after(patience()), trace: None, request });
    let served = client::serve(Arc::clone(&bench.native), Lines { output, input, is_torn: false }, arrival);
    let mut lines = BufReader::new(from_gateway).lines();
    let mut expect = async |kind: &str| {
        let line = Deadline::after(patience()).limit(lines.next_line()).await.unwrap().unwrap().unwrap();
        assert_eq!(serde_json::from_str::<serde_json::Value>(&line).unwrap()["type"], kind, "{line}");
    };
    tokio::join!(served, async {
        expect("hello").await;
        to_gateway.send(r#"{"type":"connect","user":"alice"}"#).await.unwrap();
        expect("welcome").await;
        let (statuses, ()) = tokio::join!(bench.deliver(delivery(&bench, "m-1", "1", Ack::Client, 1)), async {
            expect("push").await;
            to_gateway.send(r#"{"type":"ack","seq":1}"#).await.unwrap();
        });
        assert_eq!(statuses, [TargetStatus::Acked]);
        bench.driver.table().get(1).unwrap().close(CloseCode::Drain);
        expect("goodbye").await;
    });
    bench.held(0).await;
}
