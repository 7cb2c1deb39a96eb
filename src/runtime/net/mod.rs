//! Network access: listeners, connections and HTTP. No other part of the service opens a socket, so
//! a simulator can replace the network here.
//!
//! - `sockets`, or `simulated`: streams
//! - [`raise_open_files_limit`]: limit of open files, and so of sockets
//! - [`connect_to_first`]: choice among the addresses of a name
//! - [`reserve_files`]: open files that sockets never take
//! - [`FileShare`]: open files that two listeners share
//! - [`check_reachable`]: form of addresses that are announced to other processes
//! - [`read_text`]: files that operators write
//! - `AddressLimit`: limit of connections per address
//! - [`attempts`]: limit for the attempts to reach a peer that keeps failing
//! - [`LogThrottle`]: limit for log lines that others can cause
//! - [`framed`]: length-prefixed binary frames
//! - [`http`]: HTTP server with limits, and HTTP client
//! - [`tls`]: encrypted listeners and streams

mod address;
mod address_limit;
pub mod attempts;
mod cutoff;
mod file_reserve;
mod files;
pub mod framed;
pub mod http;
mod log_throttle;
mod race;
#[cfg(feature = "simulation")]
mod simulated;
pub mod sockets;
mod stream;
pub mod tls;

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

pub use address::{
    check_reachable, check_reachable_url, has_host_name, is_name_of, split_address, with_port,
};
pub use address_limit::{AddressLimit, AddressPermit};
pub use file_reserve::reserve_files;
pub use files::{FilePermit, FileReserve, FileShare, file_shortage, raise_open_files_limit};
pub use log_throttle::LogThrottle;
pub use race::connect_to_first;
#[cfg(feature = "simulation")]
use simulated as streams;
#[cfg(not(feature = "simulation"))]
use sockets as streams;
pub use stream::{ReadHalf, Stream, WriteHalf, moved_here};
use switchboard_deadline::Deadline;
use tokio::net::lookup_host;

pub use crate::text_file::{
    NoText, TextFileError, decode_document, decode_text, load_text, read_bytes, read_text,
};

/// Longest wait for the other side to accept a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause after a connection could not be accepted for lack of file descriptors or memory. Others
/// must be released first.
const SHORTAGE_PAUSE: Duration = Duration::from_millis(50);

/// Interval between log lines about such a shortage.
const SHORTAGE_LOG_PERIOD: Duration = Duration::from_secs(10);

/// A bound listener.
#[derive(Debug)]
pub struct Listener {
    inner: streams::BoundListener,
    address: SocketAddr,
    /// Limits the log line about connections that can't be accepted.
    shortage: LogThrottle,
}

impl Listener {
    /// Binds `address` (`host:port`, port 0 for any free one).
    pub async fn bind(address: &str) -> io::Result<Self> {
        let (inner, address) = streams::bind(address).await.map_err(|error| {
            io::Error::new(error.kind(), format!("can't listen on {address}: {error}"))
        })?;
        Ok(Self {
            inner,
            address,
            shortage: LogThrottle::every(SHORTAGE_LOG_PERIOD),
        })
    }

    /// Like [`Self::bind`]. The error names the setting of the address, such as `--listen-api`.
    pub async fn bind_setting(setting: &str, address: &str) -> io::Result<Self> {
        let bound = Self::bind(address).await;
        bound.map_err(|error| io::Error::new(error.kind(), format!("{setting}: {error}")))
    }

    /// Address of the listener, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits for a connection. Errors never end the listener, because the process would end with
    /// it. A connection that was closed before `accept` is skipped, and a lack of file descriptors
    /// leads to a retry after a pause.
    pub async fn accept(&self) -> (Stream, SocketAddr) {
        loop {
            match streams::accept(&self.inner).await {
                Ok((socket, from)) => return (Stream::plain(socket), from),
                Err(error) if is_about_one_connection(&error) => {}
                Err(error) => {
                    if self.shortage.is_due() {
                        tracing::warn!(
                            listener = %self.address,
                            %error,
                            "connections can't be accepted; retrying"
                        );
                    }
                    tokio::time::sleep(SHORTAGE_PAUSE).await;
                }
            }
        }
    }
}

/// Whether the error concerns one connection only, so that the next can be accepted immediately.
fn is_about_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(
        error.kind(),
        ConnectionAborted | ConnectionRefused | ConnectionReset
    )
}

/// Connects to `address` (`host:port`), within [`CONNECT_TIMEOUT`].
pub async fn connect(address: &str) -> io::Result<Stream> {
    let attempt = async {
        let addresses = if has_host_name(address) {
            resolve(address.to_owned()).await?
        } else {
            vec![address.to_owned()]
        };
        let (stream, _) = connect_to_first(&addresses, &[]).await?;
        Ok(stream)
    };

    let attempt = Deadline::after(CONNECT_TIMEOUT).limit(attempt);
    attempt
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Looks up `address` (`host:port`). Each result is an address for [`connect`].
pub async fn resolve(address: String) -> io::Result<Vec<String>> {
    streams::resolve(address).await
}

/// Connection by a Unix socket, which no simulation replaces.
pub type LocalStream = tokio::net::UnixStream;

/// Whether `address` belongs to this machine only.
pub async fn is_loopback(address: &str) -> io::Result<bool> {
    Ok(lookup_host(address).await?.all(|a| a.ip().is_loopback()))
}

/// Whether this machine has an address. Binding alone proves nothing, because `ip_nonlocal_bind`
/// allows it for any address. The route to the address does, and choosing one sends no packet.
pub fn is_of_this_machine(ip: IpAddr) -> bool {
    const ANY_PORT: u16 = 9;

    #[cfg(feature = "simulation")]
    if crate::simulation::world().is_some() {
        return false;
    }

    // IPv4 has no route from a foreign source. IPv6 takes an own destination as the source.
    let from = match ip {
        IpAddr::V4(_) => ip,
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let source = UdpSocket::bind((from, 0)).and_then(|socket| {
        socket.connect((ip, ANY_PORT))?;
        socket.local_addr()
    });
    source.is_ok_and(|source| source.ip() == ip)
}
