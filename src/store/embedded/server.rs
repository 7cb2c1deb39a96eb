//! Peer link of another process to the embedded store of this node.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_runtime::net::framed::{self, FrameReader};
use switchboard_runtime::net::{ReadHalf, WriteHalf};
use switchboard_wire::frames::STOP_NOTICE;
use switchboard_wire::store_link::{StoreOutcome, StoreRequest, StoreResponse};
use switchboard_wire::stored::StoreError;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep;

use super::engine::{Answer, weight};
use super::host::Host;

/// Maximum weight of the requests of one link that have no answer yet. The node reads on when
/// some are answered.
const IN_FLIGHT_BYTES: usize = 16 << 20;

/// Maximum answers that wait to be written.
const ANSWERS_MAX: usize = 64;

/// Longest time for a write. A caller that takes longer does not read.
const WRITE_STALL: Duration = Duration::from_secs(5);

/// Longest wait of a node that stops for the requests that it has accepted.
const FINISH_WITHIN: Duration = Duration::from_millis(600);

/// Serves requests until the link ends. When the node stops, it answers the requests that it has
/// accepted, sends [`STOP_NOTICE`], and ignores all others.
///
/// # Errors
/// If the link breaks, or the caller sends something else.
pub async fn serve(
    host: &Arc<Host>,
    mut reader: FrameReader<ReadHalf>,
    writer: WriteHalf,
) -> io::Result<()> {
    let (answers, mut unwritten) = mpsc::channel(ANSWERS_MAX);
    let (submitted, mut unanswered) = mpsc::channel(ANSWERS_MAX);
    let in_flight = Arc::new(Semaphore::new(IN_FLIGHT_BYTES));
    let _awaited = host.links.token();

    let reading = async {
        loop {
            let next = tokio::select! {
                biased;
                () = host.stopping.cancelled() => break,
                next = reader.next() => next?,
            };
            let Some(StoreRequest { id, operation, .. }) = next else {
                return Ok(());
            };

            let is_plain = operation.is_plain();
            let operation = operation.full();
            let permit = Arc::clone(&in_flight)
                .acquire_many_owned(weight(&operation))
                .await;
            let answer = answer_before_stop(host, host.submit(operation).await);
            let response = async move {
                let answer = answer.await;
                let answer = if is_plain {
                    answer.map(StoreOutcome::plain)
                } else {
                    answer
                };
                (StoreResponse::new(id, answer), permit)
            };
            // The receiver lives as long as this future.
            let _ = submitted.send(response).await;
        }

        drop(submitted);
        // A socket that closes with unread bytes sends a reset, which may overtake the notice.
        while reader.next::<StoreRequest>().await?.is_some() {}
        Ok(())
    };

    let answering = async {
        let mut waiting = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(answer) = unanswered.recv() => waiting.push(answer),
                Some((response, _permit)) = waiting.next() => {
                    let _ = answers.send(framed::encode(&response)).await;
                }
                else => break,
            }
        }

        let notice = StoreResponse::new(STOP_NOTICE, Err(StoreError::NotServing(String::new())));
        drop(answers.send(framed::encode(&notice)).await);
        pending().await
    };

    tokio::select! {
        read = reading => read,
        written = framed::write_all(writer, &mut unwritten, WRITE_STALL) => written,
        never = answering => never,
    }
}

/// Answer that is there in time for the notice of a stop.
async fn answer_before_stop(host: &Host, answer: impl Future<Output = Answer>) -> Answer {
    let end = async {
        host.stopping.cancelled().await;
        sleep(FINISH_WITHIN).await;
    };
    tokio::select! {
        biased;
        answer = answer => answer,
        () = end => {
            let why = "the message store has stopped before a majority answered";
            Err(StoreError::Unknown(why.to_owned()))
        }
    }
}
