//! TCP sockets of the operating system.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};

use super::file_reserve;
use crate::platform;

/// Maximum unsent bytes that the system buffers for a connection. By default it buffers megabytes
/// for a connection that does not read: gigabytes for a thousand of them, and the sender notices
/// the backpressure late.
const UNSENT_BYTES: u32 = 64 << 10;

/// Length of the accept queue. The system shortens it to its maximum, `net.core.somaxconn`. Beyond
/// the queue a client waits for a second or more, until its system repeats the SYN.
const BACKLOG: i32 = i32::MAX;

/// TCP connection.
pub type Stream = TcpStream;
/// Receiving half of a connection.
pub type ReadHalf = tokio::net::tcp::OwnedReadHalf;
/// Sending half of a connection.
pub type WriteHalf = tokio::net::tcp::OwnedWriteHalf;

pub(super) type BoundListener = TcpListener;

pub(super) async fn bind(address: &str) -> io::Result<(BoundListener, SocketAddr)> {
    let bound = match address.parse() {
        Ok(SocketAddr::V6(all)) if all.ip().is_unspecified() => bind_both_families(all.into())?,
        _ => TcpListener::bind(address).await?,
    };
    // tokio has asked for 128. Another `listen` only changes the length.
    SockRef::from(&bound).listen(BACKLOG)?;
    // Accepted connections inherit this option. Systems without it buffer more.
    let _ = platform::limit_unsent(&SockRef::from(&bound), UNSENT_BYTES);

    let address = bound.local_addr()?;
    Ok((bound, address))
}

/// Listens on `[::]` also for IPv4, whatever the default of the system is.
fn bind_both_families(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v6()?;
    SockRef::from(&socket).set_only_v6(false)?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG.cast_unsigned())
}

pub(super) async fn accept(bound: &BoundListener) -> io::Result<(Stream, SocketAddr)> {
    let (stream, from) = bound.accept().await?;
    file_reserve::check_accepted(&stream)?;

    // Frames are written whole, so Nagle's algorithm would only add delay.
    let _ = stream.set_nodelay(true);
    Ok((stream, from))
}

pub(super) async fn connect(address: &str) -> io::Result<Stream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

pub(super) async fn resolve(address: String) -> io::Result<Vec<String>> {
    Ok(lookup_host(address)
        .await?
        .map(|found| found.to_string())
        .collect())
}

pub(super) fn limit_unacknowledged(stream: &Stream, time: Duration) {
    // Without this option the system notices a lost connection later.
    let _ = platform::limit_unacknowledged(&SockRef::from(stream), time);
}

/// Moves a connection that another runtime accepted to the current one.
pub fn moved_here(stream: Stream) -> io::Result<Stream> {
    Stream::from_std(stream.into_std()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_system_takes_little_for_a_connection_that_does_not_read() {
        let (bound, address) = bind("127.0.0.1:0").await.unwrap();
        let client = TcpSocket::new_v4().unwrap();
        client.set_recv_buffer_size(4096).unwrap();
        let _client = client.connect(address).await.unwrap();
        let (stream, _) = accept(&bound).await.unwrap();
        let mut taken = 0;
        let chunk = [0; 4096];
        while let Ok(more) = stream.try_write(&chunk) {
            taken += more;
        }
        assert!(taken < 256 << 10, "it took {taken} bytes");
    }
}
