//! Test of the memory that an idle client uses.

use super::*;
use crate::connection::handle::Handle;
use crate::protocol::native::json_frames::ConnectRequest;
use crate::protocol::native::task;

#[tokio::test]
async fn an_idle_client_stays_small() {
    let bench = Bench::start(|_| {}).await;
    let permit = bench.context.connection_limit.take([127, 0, 0, 1].into()).unwrap();
    let arrival = Box::new(task::IncomingClient::new(permit, None, None, ConnectRequest::default()));
    let (stream, _other) = tokio::io::duplex(1);
    let task = size_of_val(&task::serve(Arc::clone(&bench.context), stream, arrival));
    let handle = size_of::<Handle>();
    // The read buffer, names and map entries come on top. The goal for the total is 3.5 KiB.
    assert!(task + handle <= 1400, "a task of {task} bytes, a handle of {handle}");
}
