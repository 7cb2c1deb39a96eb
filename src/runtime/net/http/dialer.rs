//! Plain connections of the client. Those to `https` servers go through the proxy in `HTTPS_PROXY`,
//! except for the hosts in `NO_PROXY` and for loopback addresses.

use std::fmt;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};

use axum::http::Uri;
use axum::http::uri::Scheme;
use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use switchboard_deadline::Deadline;
use tower_service::Service;

use super::addresses::address_of;
use super::destinations::Destinations;
use crate::net;

static PROXIES: LazyLock<Matcher> = LazyLock::new(Matcher::from_env);

/// Function that opens a connection to `host:port`.
pub type DialFn = Arc<dyn Fn(String) -> BoxFuture<'static, io::Result<net::Stream>> + Send + Sync>;

/// Way in which a client opens connections.
#[derive(Clone)]
pub(super) enum Dialer {
    /// To any address.
    Direct,
    /// Only where the rule allows.
    Limited(Arc<Destinations>),
    /// With a function.
    Custom(DialFn),
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dialer")
    }
}

impl Dialer {
    async fn connect(&self, uri: &Uri) -> io::Result<net::Stream> {
        let address = address_of(uri);
        let directly = async |address: String| match self {
            Self::Direct => net::connect(&address).await,
            Self::Limited(destinations) => destinations.connect(&address).await,
            Self::Custom(dial) => dial(address).await,
        };
        let Some(proxy) = proxy_for(uri).filter(|_| !matches!(self, Self::Custom(_))) else {
            return directly(address).await;
        };

        if let Self::Limited(destinations) = self {
            destinations.check_for_proxy(&address).await?;
        }
        match open_tunnel(&proxy, uri.clone()).await {
            Ok(stream) => Ok(stream),
            // The proxy of an environment may not reach the private network.
            Err(refused) => directly(address)
                .await
                .map_err(|error| io::Error::other(format!("{error}, and {refused}"))),
        }
    }
}

/// Connector for plain TCP, through [`net::connect`], which a simulator can replace, or through a
/// function.
#[derive(Debug, Clone)]
pub(super) struct TcpConnector(pub(super) Dialer);

impl Service<Uri> for TcpConnector {
    type Response = TokioIo<net::Stream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let dialer = self.0.clone();
        Box::pin(async move { dialer.connect(&uri).await.map(TokioIo::new) })
    }
}

/// Proxy for requests to this URL.
fn proxy_for(uri: &Uri) -> Option<Intercept> {
    let host = uri.host()?.trim_matches(['[', ']']);
    let is_local = host.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    if is_local || uri.scheme() != Some(&Scheme::HTTPS) {
        return None;
    }

    PROXIES
        .intercept(uri)
        .filter(|proxy| proxy.uri().scheme() == Some(&Scheme::HTTP))
}

/// Asks a proxy for a connection to the server of a URL.
async fn open_tunnel(proxy: &Intercept, uri: Uri) -> io::Result<net::Stream> {
    let mut tunnel = Tunnel::new(proxy.uri().clone(), TcpConnector(Dialer::Direct));
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }

    let why = match Deadline::after(net::CONNECT_TIMEOUT)
        .limit(tunnel.call(uri))
        .await
    {
        Ok(Ok(stream)) => return Ok(stream.into_inner()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => String::from("no answer"),
    };
    Err(io::Error::other(format!(
        "the proxy {} of HTTPS_PROXY gives no connection ({why})",
        address_of(proxy.uri())
    )))
}
