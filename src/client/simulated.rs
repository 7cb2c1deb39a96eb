//! Network of the SDK on a thread that belongs to a simulation.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::{Request, Uri};
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioIo};
use switchboard_runtime::net::{self, Stream};
use switchboard_runtime::simulation::world;

pub(crate) fn is_active() -> bool {
    world().is_some()
}

/// Opens a stream, and returns it with the dialed end, because a simulated one has no other.
pub(crate) async fn connect(host: &str, port: u16) -> io::Result<(Stream, SocketAddr)> {
    let address = SocketAddr::new(host.parse().map_err(io::Error::other)?, port);
    Ok((net::connect(&address.to_string()).await?, address))
}

/// Sends a request on a stream of its own.
pub(crate) fn send(request: Request<Full<Bytes>>) -> ResponseFuture {
    Client::builder(TokioExecutor::new())
        .pool_max_idle_per_host(0)
        .build(Connector)
        .request(request)
}

#[derive(Clone)]
struct Connector;

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(async move {
            let port = uri.port_u16().unwrap_or_default();
            let (stream, _) = connect(uri.host().unwrap_or_default(), port).await?;
            Ok(TokioIo::new(stream))
        })
    }
}
