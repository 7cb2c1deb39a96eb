//! Test of the memory that an idle client uses.

use super::*;
use crate::connection::handle::Handle;
use crate::driver::Arrival;
use crate::protocol::native::client::{self, OpeningRequest};
use crate::protocol::native::json_frames::ConnectRequest;
use crate::transport::websocket::WebSocket;

#[tokio::test]
async fn an_idle_client_stays_small() {
    let bench = Bench::start(|_| {}).await;
    let permit = bench.driver.entrance.connection_limit.take([127, 0, 0, 1].into()).unwrap();
    let (deadline, request) = (
        switchboard_deadline::Deadline::after(patience()),
        OpeningRequest { attributes: None, connect: ConnectRequest::default() },
    );
    let arrival = Box::new(Arrival { permit, remote: None, deadline, trace: None, request });
    let (stream, _other) = tokio::io::duplex(1);
    let task =
        size_of_val(&client::serve(Arc::clone(&bench.native), WebSocket::new(stream, bench.driver.limits()), arrival));
    let handle = size_of::<Handle>();
    // The read buffer, names and map entries come on top. The goal for the total is 3.5 KiB.
    assert!(task + handle <= 1400, "a task of {task} bytes, a handle of {handle}");
}
