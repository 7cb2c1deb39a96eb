//! Answers to HTTP requests that were meant for another listener of the process.

use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use switchboard_deadline::Deadline;
use tokio::io::{self, AsyncReadExt, AsyncWriteExt};

use super::{ClientError, refusals, without_secrets};
use crate::net::Stream;

/// Header of an answer from a listener that is not the API. Its value is a sentence for people.
pub const WRONG_PORT_HEADER: &str = "switchboard-wrong-port";

const AT_PEER_PORT: &str = "this is the port between the processes of a cluster (--listen-peer); services and the \
                            command line use the port of --listen-api, and clients that of --listen-clients";

/// First bytes of HTTP requests.
const METHODS: [&[u8]; 7] = [
    b"GET ", b"HEAD ", b"POST ", b"PUT ", b"PATCH", b"DELET", b"OPTIO",
];

/// Longest wait for the caller to read the answer and close its connection.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// Maximum bytes of a request that are discarded meanwhile.
const DISCARDED_BYTES_MAX: u64 = 1 << 20;

/// Names the right ports to a caller of the peer listener, if its first bytes are those of HTTP.
pub async fn answer_at_peer_port(stream: &mut Stream, first_bytes: &[u8]) {
    if !METHODS.iter().any(|method| first_bytes.starts_with(method)) {
        return;
    }

    // After this status, libraries and load balancers try their next address.
    let answer = refusals::answer(StatusCode::SERVICE_UNAVAILABLE, "unavailable", AT_PEER_PORT);
    let header = format!("\r\n{WRONG_PORT_HEADER}: {AT_PEER_PORT}\r\n");
    let answer = answer.replacen("\r\n", &header, 1);

    let exchange = async {
        stream.write_all(answer.as_bytes()).await?;
        stream.shutdown().await?;
        // A close with unread bytes resets the connection, and the caller may lose the answer.
        io::copy(&mut stream.take(DISCARDED_BYTES_MAX), &mut io::sink()).await
    };
    // The caller is refused whether or not it reads the answer.
    let _ = Deadline::after(CLOSE_WITHIN).limit(exchange).await;
}

/// Checks by its headers that an answer from this URL is not that of another listener than the API.
///
/// # Errors
/// [`ClientError::WrongPort`], with the sentence of that listener.
pub fn check_port(url: &str, headers: &HeaderMap) -> Result<(), ClientError> {
    let Some(hint) = headers.get(WRONG_PORT_HEADER) else {
        return Ok(());
    };

    Err(ClientError::WrongPort {
        url: without_secrets(url),
        hint: hint.to_str().unwrap_or_default().to_owned(),
    })
}
