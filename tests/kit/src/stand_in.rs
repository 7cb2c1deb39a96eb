//! Stand-in for a peer of the product, which fails on command.

use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, copy_bidirectional, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Lasting fault of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Nothing listens at its address.
    Dead,
    /// It accepts connections and never answers.
    Frozen,
    /// It accepts connections and refuses what arrives.
    Refusing,
}

impl Fault {
    /// All faults.
    pub const ALL: [Self; 3] = [Self::Dead, Self::Frozen, Self::Refusing];
}

/// Treatment of each connection.
#[derive(Debug, Clone)]
enum Treatment {
    Silence,
    /// Bytes that follow the first ones of the caller, before the connection is closed.
    Answer(Arc<[u8]>),
    Forward(String),
}

/// Peer at a fixed address. Each change of its behaviour closes all its connections.
#[derive(Debug)]
pub struct StandIn {
    address: String,
    listener: JoinSet<()>,
}

impl StandIn {
    /// Creates a dead peer. The address (`ip:port`) must belong to a [`Loopback`](crate::Loopback)
    /// of the caller, so that nobody else takes it.
    pub fn at(address: String) -> Self {
        Self {
            address,
            listener: JoinSet::new(),
        }
    }

    /// Address, `ip:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// URL of the peer as an HTTP server.
    pub fn url(&self) -> String {
        format!("http://{}/peer", self.address)
    }

    /// Fails. To refuse, the peer closes each connection without an answer.
    pub async fn fail(&mut self, fault: Fault) {
        match fault {
            Fault::Dead => self.listener.shutdown().await,
            Fault::Frozen => self.listen(Treatment::Silence).await,
            Fault::Refusing => self.listen(Treatment::Answer(Arc::default())).await,
        }
    }

    /// Fails as an HTTP server, which refuses with this status.
    pub async fn fail_with(&mut self, fault: Fault, status: u16) {
        match fault {
            Fault::Refusing => self.answer(status, "").await,
            _ => self.fail(fault).await,
        }
    }

    /// Gives every HTTP request this answer. Each request needs a connection of its own.
    pub async fn answer(&mut self, status: u16, body: &str) {
        let answer = format!(
            "HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        self.listen(Treatment::Answer(answer.into_bytes().into()))
            .await;
    }

    /// Passes every connection on to the real peer.
    pub async fn forward(&mut self, to: &str) {
        self.listen(Treatment::Forward(to.to_owned())).await;
    }

    async fn listen(&mut self, treatment: Treatment) {
        self.listener.shutdown().await;
        let listener = TcpListener::bind(&self.address)
            .await
            .expect("the address belongs to the caller");
        self.listener.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(treat(stream, treatment.clone()));
            }
        });
    }
}

async fn treat(mut stream: TcpStream, treatment: Treatment) -> std::io::Result<()> {
    match treatment {
        Treatment::Silence => {}
        Treatment::Answer(answer) => {
            stream.read_u8().await?;
            stream.write_all(&answer).await?;
            stream.shutdown().await?;
        }
        Treatment::Forward(to) => {
            copy_bidirectional(&mut stream, &mut TcpStream::connect(to).await?).await?;
        }
    }
    // Unread bytes would turn the close into a reset.
    copy(&mut stream, &mut sink()).await.map(drop)
}
