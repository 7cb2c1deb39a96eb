//! Connection to the first of several addresses that accepts, as in RFC 8305.

use std::io;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_deadline::Deadline;

use super::{CONNECT_TIMEOUT, Stream, file_reserve, streams};

/// Lead of an address over the next one. It is shorter than that of a direct route over a relay.
const HEAD_START: Duration = Duration::from_millis(100);

/// Lead of the usual addresses over those of the last resort: more than any round trip.
const LAST_RESORT_AFTER: Duration = Duration::from_millis(500);

/// Connects to one of these addresses (`ip:port`) within [`CONNECT_TIMEOUT`], and returns that one,
/// too. Attempts begin in order and overlap, so a silent address only delays the next one.
///
/// # Errors
/// `ConnectionRefused` only if every address with a route refuses.
pub async fn connect_to_first<'a>(
    usual: &'a [String],
    last_resort: &'a [String],
) -> io::Result<(Stream, &'a str)> {
    let raced = Deadline::after(CONNECT_TIMEOUT).limit(race(usual, last_resort));
    raced
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

async fn race<'a>(usual: &'a [String], last_resort: &'a [String]) -> io::Result<(Stream, &'a str)> {
    let mut attempts = FuturesUnordered::new();
    let mut failures = Vec::new();

    for (position, address) in usual.iter().chain(last_resort).enumerate() {
        let is_first_resort = position == usual.len();
        let lead = Deadline::after(if is_first_resort {
            LAST_RESORT_AFTER
        } else {
            HEAD_START
        });

        // A failure ends the lead, but the last resort waits for all usual addresses.
        while let Ok(Some(result)) = lead.limit(attempts.next()).await {
            match result {
                Ok(connected) => return Ok(connected),
                Err(error) => failures.push(error),
            }
            if !is_first_resort {
                break;
            }
        }
        attempts.push(attempt(address));
    }

    while let Some(result) = attempts.next().await {
        match result {
            Ok(connected) => return Ok(connected),
            Err(error) => failures.push(error),
        }
    }

    let no_address = || io::Error::other("its name has no address");
    Err(failures
        .into_iter()
        .max_by_key(weight)
        .unwrap_or_else(no_address))
}

async fn attempt(address: &str) -> io::Result<(Stream, &str)> {
    file_reserve::check_socket()?;
    let socket = streams::connect(address).await?;
    Ok((Stream::plain(socket), address))
}

/// Rank of a failure among those of one name. A refusal counts as the end of a process, so any
/// doubt outranks it, except for a family that this machine lacks.
fn weight(error: &io::Error) -> u8 {
    let lacks_family = error.raw_os_error() == Some(rustix::io::Errno::AFNOSUPPORT.raw_os_error());
    match error.kind() {
        _ if lacks_family => 0,
        io::ErrorKind::NetworkUnreachable | io::ErrorKind::AddrNotAvailable => 0,
        io::ErrorKind::ConnectionRefused => 1,
        _ => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::Listener;
    use crate::platform::reserve_port;

    #[tokio::test]
    async fn the_last_resort_serves_only_if_the_usual_addresses_fail() {
        let reserved = reserve_port(([127, 0, 0, 1], 0).into()).unwrap();
        let closed = reserved.address().to_string();
        let first = Listener::bind("127.0.0.1:0").await.unwrap();
        let second = Listener::bind("127.0.0.1:0").await.unwrap();
        let usual = [closed, first.address().to_string()];
        let last_resort = [second.address().to_string()];

        let (_, reached) = connect_to_first(&usual, &last_resort).await.unwrap();
        assert_eq!(reached, usual[1]);
        let (_, reached) = connect_to_first(&usual[..1], &last_resort).await.unwrap();
        assert_eq!(reached, last_resort[0]);

        let refused = connect_to_first(&usual[..1], &[]).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }
}
