//! Connections to `https` servers through the proxy in `HTTPS_PROXY`, except for the hosts in
//! `NO_PROXY` and for loopback addresses.

use std::io;
use std::net::IpAddr;
use std::sync::LazyLock;

use axum::http::Uri;
use axum::http::uri::Scheme;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use switchboard_deadline::Deadline;
use tower_service::Service;

use super::client::address_of;
use super::tls::{Dialer, TcpConnector};
use crate::net;

static PROXIES: LazyLock<Matcher> = LazyLock::new(Matcher::from_env);

/// Proxy for requests to this URL.
pub(super) fn proxy_for(uri: &Uri) -> Option<Intercept> {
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
pub(super) async fn connect(proxy: &Intercept, uri: Uri) -> io::Result<net::Stream> {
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
