//! Handshakes with gateways: from an address to a WebSocket that has had its `hello`.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hyper::header::HeaderValue;
use hyper::{HeaderMap, Uri};
use rustls::pki_types::ServerName;
use switchboard_wire::http::SERVER_HEADER;
use switchboard_wire::session_stream::{Hello, PATH};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::{client_async_with_config, tungstenite};

use super::failure::AttemptFailure;
use crate::http_api::tls_config;
use crate::websocket::{self, Socket, Transport};
use crate::{Client, Error, random};

/// Stream that is ready for its `attach`.
pub(super) struct Greeted {
    pub(super) socket: Socket,
    pub(super) hello: Hello,
    pub(super) local_address: SocketAddr,
}

/// Addresses and credentials, as the application has named them.
#[derive(Clone, Default)]
pub(super) struct Access {
    pub(super) addresses: String,
    pub(super) key: String,
    pub(super) app: Option<String>,
    pub(super) authorities: Vec<u8>,
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").finish_non_exhaustive()
    }
}

impl Access {
    /// Client of the HTTP API. Its builder checks all settings.
    pub(super) fn client(&self) -> Result<Client, Error> {
        let mut builder = Client::builder(&self.addresses).key(&self.key);
        if let Some(app) = &self.app {
            builder = builder.app(app);
        }
        if !self.authorities.is_empty() {
            builder = builder.authorities(&self.authorities);
        }
        builder.build()
    }

    fn tls(&self) -> Result<TlsConnector, Error> {
        let config = tls_config(&self.authorities, true).map_err(invalid)?;
        Ok(config.into())
    }
}

fn invalid(error: impl fmt::Display) -> Error {
    Error::argument(error.to_string())
}

/// API of a gateway, or of several behind one name.
pub(super) struct Gateway {
    /// URL without credentials.
    pub(super) url: String,
    host: String,
    port: u16,
    stream_uri: Uri,
    headers: HeaderMap,
    tls: Option<TlsConnector>,
    /// Number of the addresses of the name at the latest lookup.
    address_count: AtomicUsize,
    exposes_secrets: bool,
}

/// All gateways that the application has named.
pub(super) struct Dialer {
    pub(super) gateways: Vec<Arc<Gateway>>,
}

impl Dialer {
    pub(super) fn new(access: &Access, description: &str) -> Result<Self, Error> {
        let addresses = access.addresses.split(',').map(str::trim);
        let gateways = addresses
            .filter(|address| !address.is_empty())
            .map(|address| Gateway::new(address, access, description).map(Arc::new));
        let mut gateways = gateways.collect::<Result<Vec<_>, _>>()?;

        // A random start spreads the processes over the gateways.
        let first = random::number() % gateways.len().max(1);
        gateways.rotate_left(first);
        Ok(Self { gateways })
    }
}

impl Gateway {
    fn new(address: &str, access: &Access, description: &str) -> Result<Self, Error> {
        let alone = Access {
            addresses: address.to_owned(),
            ..access.clone()
        };
        let client = alone.client()?;
        let endpoint = client.apis().latest();
        let url = endpoint.to_string();
        let (host, port) = endpoint.host();

        let mut headers = endpoint.credentials().clone();
        let description = HeaderValue::try_from(description).map_err(invalid)?;
        headers.insert(SERVER_HEADER, description);

        let stream_url = format!("{}{PATH}", url.replacen("http", "ws", 1));
        Ok(Self {
            host: host.to_owned(),
            port,
            stream_uri: stream_url.parse().map_err(invalid)?,
            headers,
            tls: endpoint.is_encrypted().then(|| access.tls()).transpose()?,
            exposes_secrets: endpoint.exposes_secrets(),
            address_count: AtomicUsize::new(1),
            url,
        })
    }

    pub(super) fn address_count(&self) -> usize {
        self.address_count.load(Ordering::Relaxed)
    }

    /// Opens a stream. Consecutive turns choose different addresses of the name.
    pub(super) async fn open(&self, turn: usize) -> Result<Greeted, AttemptFailure> {
        let connected = self.transport(turn).await;
        let (transport, local_address) = connected.map_err(AttemptFailure::transient)?;
        let mut socket = self.upgrade(transport).await.map_err(failure_of)?;

        let hello = websocket::hello(&mut socket).await.map_err(failure_of)?;
        Ok(Greeted {
            socket,
            hello: hello.ok_or_else(|| AttemptFailure::transient("the stream has no `hello`"))?,
            local_address,
        })
    }

    /// Opens a connection, and returns it with its own end.
    async fn transport(&self, turn: usize) -> std::io::Result<(Box<dyn Transport>, SocketAddr)> {
        #[cfg(feature = "simulation")]
        if crate::simulated::is_active() {
            let (stream, end) = crate::simulated::connect(&self.host, self.port).await?;
            return Ok((Box::new(stream), end));
        }

        let tcp = self.connect(turn).await?;
        let end = tcp.local_addr()?;
        Ok((self.secure(tcp).await?, end))
    }

    async fn connect(&self, turn: usize) -> std::io::Result<TcpStream> {
        let mut addresses: Vec<_> = lookup_host((&*self.host, self.port)).await?.collect();
        // Name servers shuffle their answers, but the turns have to reach all addresses.
        addresses.sort_unstable();
        addresses.dedup();
        let count = addresses.len().max(1);
        self.address_count.store(count, Ordering::Relaxed);

        let address = addresses.get(turn % count);
        let address = address.ok_or_else(|| std::io::Error::other("the name has no address"))?;
        if self.exposes_secrets {
            crate::plain_http::check(address.ip())?;
        }

        let tcp = TcpStream::connect(address).await?;
        tcp.set_nodelay(true)?;
        Ok(tcp)
    }

    async fn secure(&self, tcp: TcpStream) -> std::io::Result<Box<dyn Transport>> {
        let Some(tls) = &self.tls else {
            return Ok(Box::new(tcp));
        };
        let name = ServerName::try_from(self.host.clone()).map_err(std::io::Error::other)?;
        Ok(Box::new(tls.connect(name, tcp).await?))
    }

    async fn upgrade(&self, transport: Box<dyn Transport>) -> tungstenite::Result<Socket> {
        let mut request = (&self.stream_uri).into_client_request()?;
        request.headers_mut().extend(self.headers.clone());

        let config = websocket::config();
        let (socket, _) = client_async_with_config(request, transport, Some(config)).await?;
        Ok(socket)
    }
}

fn failure_of(error: tungstenite::Error) -> AttemptFailure {
    match error {
        tungstenite::Error::Http(response) => {
            let body = response.body().as_deref().unwrap_or_default();
            AttemptFailure::of_response(response.status().as_u16(), &String::from_utf8_lossy(body))
        }
        error => AttemptFailure::transient(error),
    }
}
