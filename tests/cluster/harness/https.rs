//! HTTPS service with its own certificate authority.

use std::net::SocketAddr;
use std::path::Path;

use axum::Router;
use axum::serve::Listener;
use switchboard_test_kit::Authority;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// HTTPS service. Dropping it stops the service.
pub struct Https {
    /// Base URL: `https://host:port`.
    pub url: String,
    _tasks: JoinSet<()>,
}

impl Https {
    /// Serves on a loopback address, and writes the certificate of the authority to `authority`.
    pub async fn start(router: Router, authority: &Path) -> Self {
        let signer = Authority::new("of the tests");
        std::fs::write(authority, signer.pem()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let mut tasks = JoinSet::new();
        let encrypted = TlsListener {
            listener,
            acceptor: signer.issue(&["127.0.0.1"]).acceptor(),
        };
        tasks.spawn(async move { axum::serve(encrypted, router).await.unwrap() });
        Self { url, _tasks: tasks }
    }
}

struct TlsListener {
    listener: TcpListener,
    acceptor: TlsAcceptor,
}

impl Listener for TlsListener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        loop {
            let (stream, from) = self.listener.accept().await.unwrap();
            // A client that rejects the certificate closes the connection.
            if let Ok(stream) = self.acceptor.accept(stream).await {
                return (stream, from);
            }
        }
    }

    fn local_addr(&self) -> std::io::Result<Self::Addr> {
        self.listener.local_addr()
    }
}
