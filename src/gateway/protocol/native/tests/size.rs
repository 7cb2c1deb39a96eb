//! Test of the memory that an idle client uses.

use super::*;
use crate::connection::handle::Handle;
use crate::driver::Arrival;
use crate::protocol::native::client;
use crate::protocol::native::json_frames::ConnectRequest;
use crate::protocol::native::opening::OpeningRequest;
use crate::transport::Transport;
use crate::transport::sse::SseTransport;
use crate::transport::sse::body_coding::BodyCoding;
use crate::transport::sse::event_id::EventId;
use crate::transport::websocket::WebSocket;

/// Size of the task that serves this socket.
fn task_bytes(bench: &Bench, socket: impl Transport) -> usize {
    let permit = bench
        .driver
        .admission
        .connection_limit
        .take([127, 0, 0, 1].into())
        .unwrap();
    let deadline = switchboard_deadline::Deadline::after(patience());
    let request = OpeningRequest {
        attributes: None,
        connect: ConnectRequest::default(),
    };
    let arrival = Box::new(Arrival {
        permit,
        remote: None,
        deadline,
        trace: None,
        request,
    });
    size_of_val(&client::serve(Arc::clone(&bench.native), socket, arrival))
}

#[tokio::test]
async fn an_idle_event_stream_is_no_larger_than_a_websocket() {
    let bench = Bench::start(|_| {}).await;
    let stream = || tokio::io::duplex(1).0;
    let socket = task_bytes(&bench, WebSocket::new(stream(), bench.driver.limits()));
    let events = task_bytes(
        &bench,
        SseTransport::new(
            stream(),
            BodyCoding::Chunked,
            None,
            EventId::default(),
            true,
        ),
    );
    // Token and mailbox take the place of the read buffer.
    assert!(
        events <= socket,
        "{events} bytes for an event stream, {socket} for a WebSocket"
    );
}

#[tokio::test]
async fn an_idle_client_stays_small() {
    let bench = Bench::start(|_| {}).await;
    let task = task_bytes(
        &bench,
        WebSocket::new(tokio::io::duplex(1).0, bench.driver.limits()),
    );
    let handle = size_of::<Handle>();
    // The read buffer, names and map entries come on top. The goal for the total is 3.5 KiB.
    assert!(
        task + handle <= 1400,
        "a task of {task} bytes, a handle of {handle}"
    );
}
