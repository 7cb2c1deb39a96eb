//! Last frame on each link of a gateway that stops.
//!
//! A caller with an old view still sends to a gateway that its clients have left. The notice shows
//! that the requests without an answer had no effect, so the caller may repeat them elsewhere.

use std::io;

use switchboard_runtime::net::ReadHalf;
use switchboard_runtime::net::framed::{self, Encoded, Frame, FrameReader};
use tokio::io::{copy, sink};
use tokio::sync::mpsc;

/// Sends the notice after the `answers`, and discards further requests until the caller closes the
/// link. All requests that were carried out must have their answer by now.
pub(super) async fn send<A: Frame>(
    notice: &A,
    answers: mpsc::Sender<Encoded<A>>,
    reader: FrameReader<ReadHalf>,
) -> io::Result<()> {
    if answers.send(framed::encode(notice)).await.is_err() {
        return Ok(());
    }

    // A socket that closes with unread bytes sends a reset, which may overtake the notice.
    let (mut requests, _) = reader.into_parts();
    copy(&mut requests, &mut sink()).await?;
    Ok(())
}
