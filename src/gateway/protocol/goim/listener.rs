//! TCP listener for goim's clients. It has the certificates, the PROXY protocol and the limits of
//! the clients listener.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::HeaderMap;
use switchboard_deadline::Deadline;
use switchboard_runtime::net::http::Proxies;
use switchboard_runtime::net::tls::{ListenerTls, OpeningByte};
use switchboard_runtime::net::{AddressLimit, FileShare, Listener, Stream};
use tokio::io::AsyncReadExt;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::frame::Frame;
use super::{Goim, client};
use crate::admission::connection_limit::ExceededLimit;
use crate::driver::Arrival;
use crate::transport::read_throttle::ReadThrottle;
use crate::transport::tcp::TcpTransport;
use crate::upstream::RequestAttributes;

/// Accepts clients until `stop`.
pub(crate) async fn listen(listener: Listener, goim: Arc<Goim>, stop: CancellationToken) {
    let settings = &goim.driver.peers.settings;
    let handshakes_max = settings.clients.handshakes_max;
    let handshakes = Arc::new(Semaphore::new(handshakes_max));
    // One address may take half of the handshakes, which leaves room for others.
    let by_address = Arc::new(AddressLimit::new(
        u32::try_from(handshakes_max / 2).unwrap_or(u32::MAX),
    ));

    while let Some((stream, from)) = stop.run_until_cancelled(listener.accept()).await {
        let place = by_address.take(from.ip());
        let permit = Arc::clone(&handshakes).try_acquire_owned().ok();
        let file = settings.clients.files.as_ref().map(FileShare::take);

        // Trusted proxies forward the connections of all clients.
        if permit.is_none()
            || matches!(file, Some(None))
            || (place.is_none() && !settings.proxies.trusts(from.ip()))
        {
            goim.driver.metrics().limit_exceeded("handshakes_max");
            continue;
        }

        let joining = Arc::clone(&goim);
        goim.driver.tasks.run(async move {
            if let Some((socket, arrival)) = enter(&joining, stream, from).await {
                // The handshake is over. Only the file counts until the socket is closed.
                drop((place, permit));
                client::serve(joining, socket, arrival).await;
            }
            drop(file);
        });
    }
}

/// Learns the address of the client, encrypts the connection and takes a permit for the socket.
async fn enter(
    goim: &Goim,
    stream: Stream,
    from: SocketAddr,
) -> Option<(
    TcpTransport<ReadThrottle<Stream>>,
    Box<Arrival<RequestAttributes>>,
)> {
    let driver = &goim.driver;
    let limits = driver.limits();
    let deadline = Deadline::after(limits.connect_timeout);

    let opened = open(
        stream,
        from,
        &driver.peers.settings.proxies,
        driver.peers.settings.api.listener.tls.as_deref(),
    );
    let (stream, first, client) = match deadline.limit(opened).await {
        Ok(Ok(opened)) => opened,
        // Load balancers open and close connections without data as a health check.
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => return None,
        Ok(Err(error)) => {
            tracing::debug!(%from, %error, "a client of goim was refused");
            return None;
        }
        Err(_) => {
            driver.metrics().limit_exceeded("handshake_timeout");
            return None;
        }
    };

    driver.admission.await_lease().await;
    if driver.admission.readiness.takes_clients().is_err() {
        driver.metrics().turned_away("unavailable");
        return None;
    }

    let address = client.ip().to_canonical();
    let permit = match driver.admission.connection_limit.take(address) {
        Ok(permit) => permit,
        Err(ExceededLimit::Gateway) => {
            driver.metrics().turned_away("gateway_full");
            return None;
        }
        Err(ExceededLimit::Address) => {
            driver
                .admission
                .note_full_address(&HeaderMap::new(), address);
            driver.metrics().turned_away("address_full");
            return None;
        }
    };

    let remote: Option<Arc<str>> = Some(address.to_string().into());
    let request = RequestAttributes::from(remote.clone());
    let arrival = Arrival {
        permit,
        remote,
        deadline,
        trace: None,
        request,
    };
    let stream = ReadThrottle::new(stream, limits);
    let socket = TcpTransport::new(stream, first, Frame::first_length, limits);
    Some((socket, Box::new(arrival)))
}

/// Reads the PROXY protocol header and makes the TLS handshake, as far as the connection has them.
/// Also returns the first byte of the client, if it was read, and the client's address.
async fn open(
    mut stream: Stream,
    from: SocketAddr,
    proxies: &Proxies,
    tls: Option<&ListenerTls>,
) -> io::Result<(Stream, Option<u8>, SocketAddr)> {
    let client = proxies.connection(&mut stream, from).await?;
    let Some(tls) = tls else {
        return Ok((stream, None, client));
    };

    let first = stream.read_u8().await?;
    match tls.classify(first) {
        OpeningByte::Tls => Ok((tls.accept(stream, first).await?, None, client)),
        OpeningByte::Plain => Ok((stream, Some(first), client)),
        OpeningByte::Refused => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "it does not begin with TLS",
        )),
    }
}
