//! Plain connections of the client. Those to `https` servers go through the proxy in `HTTPS_PROXY`,
//! except for the hosts in `NO_PROXY` and for loopback addresses. A proxy that fails is an error: a
//! direct connection would bypass the egress policy of the operator.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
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

use super::addresses::{address_of, is_public, resolve};
use super::destinations::{Destinations, ForbiddenDestination};
use crate::net;

static PROXY: LazyLock<Option<Proxy>> = LazyLock::new(Proxy::from_env);

/// Function that opens a connection to `host:port`.
pub type DialFn = Arc<dyn Fn(String) -> BoxFuture<'static, io::Result<net::Stream>> + Send + Sync>;

/// Way in which a client opens connections.
#[derive(Clone)]
pub(super) enum Dialer {
    /// To any address.
    Direct,
    /// Only to addresses that are not public, and that the rule allows if there is one.
    Private(Option<Arc<Destinations>>),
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
    /// The same dialer without public addresses.
    pub(super) fn private(&self) -> Self {
        match self {
            Self::Direct => Self::Private(None),
            Self::Limited(destinations) => Self::Private(Some(Arc::clone(destinations))),
            Self::Private(_) | Self::Custom(_) => self.clone(),
        }
    }

    async fn connect(&self, uri: &Uri) -> io::Result<net::Stream> {
        net::file_reserve::check_request()?;

        let proxy = match (self, &*PROXY) {
            (Self::Custom(_), _) | (_, None) => None,
            (_, Some(proxy)) => proxy.intercept(uri)?,
        };
        self.connect_through(proxy.as_ref(), uri).await
    }

    async fn connect_through(
        &self,
        proxy: Option<&Intercept>,
        uri: &Uri,
    ) -> io::Result<net::Stream> {
        let address = address_of(uri);
        if let Some(proxy) = proxy {
            if let Self::Limited(destinations) = self {
                destinations.check_for_proxy(&address).await?;
            }
            return open_tunnel(proxy, uri.clone()).await;
        }

        match self {
            Self::Direct => net::connect(&address).await,
            Self::Private(rule) => connect_privately(address, rule.as_deref()).await,
            Self::Limited(destinations) => destinations.connect(&address).await,
            Self::Custom(dial) => dial(address).await,
        }
    }
}

/// Connects to one of the addresses of `host:port` that are not public.
async fn connect_privately(
    address: String,
    rule: Option<&Destinations>,
) -> io::Result<net::Stream> {
    let attempt = async {
        let found = match rule {
            Some(rule) => rule.allowed_addresses(&address).await?,
            None => resolve(address).await?,
        };
        let (public, private): (Vec<SocketAddr>, Vec<SocketAddr>) =
            found.iter().partition(|found| is_public(found.ip()));

        if private.is_empty()
            && let Some(public) = public.first()
        {
            let forbidden = ForbiddenDestination::Unencrypted(public.ip());
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, forbidden));
        }
        connect_to_first(private).await
    };

    let attempt = Deadline::after(net::CONNECT_TIMEOUT).limit(attempt);
    attempt
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Connects to the first address that accepts.
pub(super) async fn connect_to_first(addresses: Vec<SocketAddr>) -> io::Result<net::Stream> {
    let addresses = Vec::from_iter(addresses.iter().map(SocketAddr::to_string));
    let (stream, _) = net::connect_to_first(&addresses, &[]).await?;
    Ok(stream)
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

/// Proxy for `https` servers, as the environment names it.
struct Proxy {
    /// Name of the variable with the URL.
    variable: &'static str,
    url: String,
    /// Hosts that are reached directly, in the form of `NO_PROXY`.
    exceptions: String,
}

impl Proxy {
    fn from_env() -> Option<Self> {
        let (variable, url) = first_set(&["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"])?;
        let exceptions = first_set(&["NO_PROXY", "no_proxy"]).map(|(_, hosts)| hosts);
        Some(Self {
            variable,
            url,
            exceptions: exceptions.unwrap_or_default(),
        })
    }

    /// Address and credentials of the proxy; `None` if requests to this URL do not use it.
    fn intercept(&self, uri: &Uri) -> io::Result<Option<Intercept>> {
        let through = |url: &str| {
            let matcher = Matcher::builder().https(url).no(&self.exceptions).build();
            matcher.intercept(uri)
        };

        // A matcher ignores a URL that it can't read, so a valid one has to show the exceptions.
        if is_loopback(uri) || through("http://proxy").is_none() {
            return Ok(None);
        }

        match through(&self.url) {
            Some(proxy) if proxy.uri().scheme() == Some(&Scheme::HTTP) => Ok(Some(proxy)),
            // The URL may have a password, so the error does not show it.
            _ => Err(io::Error::other(format!(
                "{} is no http:// URL of a proxy; change it, or name this host in NO_PROXY",
                self.variable
            ))),
        }
    }
}

/// Name and value of the first of these environment variables that is not empty.
fn first_set(names: &[&'static str]) -> Option<(&'static str, String)> {
    names.iter().find_map(|name| {
        let value = std::env::var_os(name).filter(|value| !value.is_empty())?;
        Some((*name, value.to_string_lossy().into_owned()))
    })
}

fn is_loopback(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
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
        "the proxy {} of HTTPS_PROXY gives no connection ({why}); NO_PROXY names the hosts to \
         reach directly",
        address_of(proxy.uri())
    )))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    fn intercept(proxy_url: &str, url: &str) -> io::Result<Option<Intercept>> {
        let proxy = Proxy {
            variable: "HTTPS_PROXY",
            url: proxy_url.to_owned(),
            exceptions: "inner.invalid".to_owned(),
        };
        proxy.intercept(&url.parse().unwrap())
    }

    #[tokio::test]
    async fn a_proxy_that_refuses_is_no_reason_to_connect_directly() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        server.set_nonblocking(true).unwrap();
        let uri = format!("https://{}", server.local_addr().unwrap());
        let uri: Uri = uri.parse().unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy_url = format!("http://{}", listener.local_addr().unwrap());
        let refuse = async {
            let mut client = BufReader::new(listener.accept().await.unwrap().0);
            while client.read_line(&mut String::new()).await.unwrap() > 2 {}
            client
                .write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n")
                .await
                .unwrap();
        };

        // The server is on loopback, for which only a test uses a proxy.
        let proxy = intercept(&proxy_url, "https://api.invalid")
            .unwrap()
            .unwrap();
        let dialer = Dialer::Direct;
        let (result, ()) = tokio::join!(dialer.connect_through(Some(&proxy), &uri), refuse);

        let error = result.map(drop).unwrap_err().to_string();
        assert!(
            error.contains("of HTTPS_PROXY gives no connection"),
            "{error}"
        );
        assert_eq!(
            server.accept().unwrap_err().kind(),
            io::ErrorKind::WouldBlock
        );
    }

    #[test]
    fn an_unusable_proxy_is_an_error_except_for_hosts_that_use_none() {
        for proxy_url in [
            "https://u:hush@proxy",
            "socks5://proxy",
            "ftp://proxy",
            "no url",
        ] {
            let error = intercept(proxy_url, "https://api.invalid")
                .unwrap_err()
                .to_string();
            assert!(
                error.starts_with("HTTPS_PROXY is no http://") && !error.contains("hush"),
                "{error}"
            );

            for url in [
                "https://a.inner.invalid",
                "https://localhost",
                "https://[::1]:1",
                "http://api.invalid",
            ] {
                assert!(intercept(proxy_url, url).unwrap().is_none(), "{url}");
            }
        }
        assert!(
            intercept("proxy:3128", "https://api.invalid")
                .unwrap()
                .is_some()
        );
    }
}
