//! Server side of a TLS connection that holds no buffers while nothing is in transit.
//!
//! A gateway has up to a million connections, most of them idle. The usual connection of rustls
//! keeps a read buffer of 4 KiB for each. This one allocates buffers when bytes arrive or leave,
//! and frees them with the last byte.

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, EncryptError, UnbufferedStatus};
use rustls::{Error, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::net::Stream;

/// Bytes of one read. Handshakes and most messages of clients are shorter.
const READ_BYTES: usize = 4 << 10;

/// Maximum bytes that are encrypted by one write.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// Encrypted bytes that may wait for the socket. Beyond this size, writes wait.
const UNSENT_MAX: usize = 64 << 10;

/// Largest plaintext of a TLS record, and the largest overhead of its encryption.
const RECORD_BYTES: usize = 16 << 10;
const OVERHEAD_BYTES: usize = 64;

/// TLS connection of a client.
pub(in crate::net) struct CompactTls {
    socket: Stream,
    connection: UnbufferedServerConnection,
    /// Received bytes of an incomplete record.
    incoming: Vec<u8>,
    /// Encrypted bytes that the socket has not taken yet.
    outgoing: Vec<u8>,
    /// Decrypted bytes that have not been read yet.
    received: Vec<u8>,
    /// Whether the client has said that it sends nothing more.
    has_ended: bool,
    /// Whether this side has said so.
    is_closing: bool,
}

impl fmt::Debug for CompactTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CompactTls")
    }
}

/// Point up to which a connection can proceed without more bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The handshake needs more bytes.
    Handshake,
    /// Data can be sent.
    Open,
    /// Both sides have closed the connection.
    Closed,
}

impl CompactTls {
    /// Makes the handshake. `early` are the bytes that were read already.
    pub(super) async fn accept(
        config: Arc<ServerConfig>,
        socket: Stream,
        early: &[u8],
    ) -> io::Result<Self> {
        let connection = UnbufferedServerConnection::new(config).map_err(invalid)?;
        let mut this = Self {
            socket,
            connection,
            incoming: early.to_vec(),
            outgoing: Vec::new(),
            received: Vec::new(),
            has_ended: false,
            is_closing: false,
        };

        loop {
            let progress = this.process();
            // An alert that explains a failure, too, is sent before the connection ends.
            poll_fn(|cx| this.poll_send(cx)).await?;
            match progress? {
                Progress::Handshake => poll_fn(|cx| this.poll_receive(cx)).await?,
                Progress::Open => return Ok(this),
                Progress::Closed => return Err(io::ErrorKind::UnexpectedEof.into()),
            }
        }
    }

    /// Connection below this one.
    pub(in crate::net) fn socket_mut(&mut self) -> &mut Stream {
        &mut self.socket
    }

    /// Processes the received bytes, and queues what the protocol answers.
    fn process(&mut self) -> io::Result<Progress> {
        let mut failure = None;
        loop {
            let UnbufferedStatus { mut discard, state } =
                self.connection.process_tls_records(&mut self.incoming);
            let progress = match state {
                // After the first error, the connection may still have an alert to send.
                Err(error) => match failure.replace(error) {
                    None => None,
                    Some(first) => return Err(invalid(first)),
                },
                Ok(ConnectionState::ReadTraffic(mut traffic)) => {
                    while let Some(record) = traffic.next_record() {
                        let record = record.map_err(invalid)?;
                        discard += record.discard;
                        self.received.extend_from_slice(record.payload);
                    }
                    None
                }
                Ok(ConnectionState::EncodeTlsData(mut data)) => {
                    // The first attempt has no space, and only learns the size of the record.
                    append(&mut self.outgoing, 0, |free| match data.encode(free) {
                        Ok(written) => Ok(written),
                        Err(EncodeError::InsufficientSize(size)) => Err(size.required_size),
                        Err(EncodeError::AlreadyEncoded) => {
                            unreachable!("each record is encoded once")
                        }
                    });
                    None
                }
                Ok(ConnectionState::TransmitTlsData(data)) => {
                    // The bytes are in `outgoing`, from where `poll_send` sends them.
                    data.done();
                    None
                }
                Ok(ConnectionState::PeerClosed) => {
                    self.has_ended = true;
                    None
                }
                Ok(ConnectionState::Closed) => Some(Progress::Closed),
                Ok(ConnectionState::WriteTraffic(_)) => Some(Progress::Open),
                Ok(ConnectionState::BlockedHandshake) => Some(Progress::Handshake),
                Ok(other) => {
                    return Err(io::Error::other(format!(
                        "an unexpected state of TLS: {other:?}"
                    )));
                }
            };

            self.incoming.drain(..discard);

            let Some(progress) = progress else {
                continue;
            };
            if let Some(error) = failure {
                return Err(invalid(error));
            }
            if self.incoming.is_empty() {
                // Frees the buffer.
                self.incoming = Vec::new();
            }
            return Ok(progress);
        }
    }

    /// Reads from the socket. Memory is allocated only if bytes have arrived.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut space = [MaybeUninit::uninit(); READ_BYTES];
        let mut buffer = ReadBuf::uninit(&mut space);
        ready!(Pin::new(&mut self.socket).poll_read(cx, &mut buffer))?;
        if buffer.filled().is_empty() {
            // Without an end in the protocol, someone may have cut the connection.
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }

        self.incoming.extend_from_slice(buffer.filled());
        Poll::Ready(Ok(()))
    }

    /// Writes the encrypted bytes to the socket.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut sent = 0;
        let ended = loop {
            if sent == self.outgoing.len() {
                break Poll::Ready(Ok(()));
            }
            match Pin::new(&mut self.socket).poll_write(cx, &self.outgoing[sent..]) {
                Poll::Ready(Ok(0)) => break Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(Ok(written)) => sent += written,
                Poll::Ready(Err(error)) => break Poll::Ready(Err(error)),
                Poll::Pending => break Poll::Pending,
            }
        };

        if sent == self.outgoing.len() {
            // Unlike `clear`, this frees the memory.
            self.outgoing = Vec::new();
        } else {
            self.outgoing.drain(..sent);
        }
        ended
    }

    /// Encrypts bytes into the queue for the socket.
    fn encrypt(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.with_traffic(|traffic, outgoing| {
            let overhead = (bytes.len() / RECORD_BYTES + 1) * OVERHEAD_BYTES;
            let mut exhausted = false;
            append(outgoing, bytes.len() + overhead, |free| {
                match traffic.encrypt(bytes, free) {
                    Ok(written) => Ok(written),
                    Err(EncryptError::InsufficientSize(size)) => Err(size.required_size),
                    Err(EncryptError::EncryptExhausted) => {
                        exhausted = true;
                        Ok(0)
                    }
                }
            });

            if exhausted {
                Err(io::Error::other("the keys of this connection are used up"))
            } else {
                Ok(())
            }
        })
    }

    /// Calls `send` when the protocol allows to send data. Answers of the protocol go first.
    fn with_traffic(
        &mut self,
        send: impl FnOnce(
            &mut rustls::unbuffered::WriteTraffic<'_, rustls::server::ServerConnectionData>,
            &mut Vec<u8>,
        ) -> io::Result<()>,
    ) -> io::Result<()> {
        if self.process()? != Progress::Open {
            return Err(io::ErrorKind::BrokenPipe.into());
        }

        // Nothing has arrived since, so the state is the same.
        let status = self.connection.process_tls_records(&mut self.incoming);
        match status.state {
            Ok(ConnectionState::WriteTraffic(mut traffic)) => {
                send(&mut traffic, &mut self.outgoing)
            }
            _ => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
}

/// Appends what `write` puts into free space of at least `size` bytes. `write` returns the written
/// bytes, or the size that it needs.
fn append(
    buffer: &mut Vec<u8>,
    mut size: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, usize>,
) {
    let start = buffer.len();
    loop {
        buffer.resize(start + size, 0);
        match write(&mut buffer[start..]) {
            Ok(written) => return buffer.truncate(start + written),
            Err(required) => size = required,
        }
    }
}

fn invalid(error: Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

impl AsyncRead for CompactTls {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            if !this.received.is_empty() {
                let taken = this.received.len().min(buf.remaining());
                buf.put_slice(&this.received[..taken]);
                if taken == this.received.len() {
                    this.received = Vec::new();
                } else {
                    this.received.drain(..taken);
                }
                return Poll::Ready(Ok(()));
            }
            if this.has_ended {
                return Poll::Ready(Ok(()));
            }

            ready!(this.poll_receive(cx))?;
            this.process()?;
            // The protocol may have answered, for example to new keys. A full socket takes the
            // answer with the next write.
            if let Poll::Ready(sent) = this.poll_send(cx) {
                sent?;
            }
        }
    }
}

impl AsyncWrite for CompactTls {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.outgoing.len() >= UNSENT_MAX {
            ready!(this.poll_send(cx))?;
        }

        let taken = buf.len().min(WRITE_BYTES_MAX);
        this.encrypt(&buf[..taken])?;
        // The rest is sent by the next write or flush.
        if let Poll::Ready(sent) = this.poll_send(cx) {
            sent?;
        }
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.is_closing {
            this.is_closing = true;
            // A connection that is broken already needs no goodbye.
            let _ = this.with_traffic(|traffic, outgoing| {
                append(outgoing, OVERHEAD_BYTES, |free| {
                    match traffic.queue_close_notify(free) {
                        Ok(written) => Ok(written),
                        Err(EncryptError::InsufficientSize(size)) => Err(size.required_size),
                        Err(EncryptError::EncryptExhausted) => Ok(0),
                    }
                });
                Ok(())
            });
        }

        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::ServerName;
    use rustls::{ClientConfig, RootCertStore};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_rustls::TlsConnector;

    use super::super::{Authority, CertificateOrder, Lifetime, ListenerTls, provider};
    use super::*;
    use crate::net::{Listener, connect};

    struct Pair {
        tls: ListenerTls,
        connector: TlsConnector,
        listener: Listener,
        _files: tempfile::TempDir,
    }

    impl Pair {
        async fn new(version: &'static rustls::SupportedProtocolVersion) -> Self {
            let files = tempfile::tempdir().unwrap();
            let authority = Authority::create(Lifetime::Unlimited);
            let order = CertificateOrder {
                hosts: vec!["localhost".into()],
                uris: Vec::new(),
                lifetime: Lifetime::Unlimited,
            };
            let issued = authority.issue(&order).unwrap();
            let path = files.path().join("server.pem");
            std::fs::write(&path, issued.certificate_pem() + &issued.key_pem()).unwrap();
            let tls = ListenerTls::load(vec![(path.clone(), path)], false).unwrap();
            let mut roots = RootCertStore::empty();
            roots.add(authority.certificate()).unwrap();
            let versions = ClientConfig::builder_with_provider(provider())
                .with_protocol_versions(&[version])
                .unwrap();
            let config = versions.with_root_certificates(roots).with_no_client_auth();
            let listener = Listener::bind("127.0.0.1:0").await.unwrap();
            Self {
                tls,
                connector: TlsConnector::from(Arc::new(config)),
                listener,
                _files: files,
            }
        }

        async fn connect(&self) -> (Stream, tokio_rustls::client::TlsStream<Stream>) {
            let accept = async {
                let (mut stream, _) = self.listener.accept().await;
                let first = stream.read_u8().await.unwrap();
                self.tls.accept(stream, first).await.unwrap()
            };
            let call = async {
                let stream = connect(&self.listener.address().to_string()).await.unwrap();
                self.connector
                    .connect(ServerName::try_from("localhost").unwrap(), stream)
                    .await
                    .unwrap()
            };
            tokio::join!(accept, call)
        }
    }

    #[tokio::test]
    async fn data_of_any_length_crosses_in_both_directions_and_ends_with_a_goodbye() {
        for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
            let pair = Pair::new(version).await;
            let (server, client) = pair.connect().await;
            let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
                (tokio::io::split(server), tokio::io::split(client));
            let echo = async {
                tokio::io::copy(&mut from_client, &mut to_client)
                    .await
                    .unwrap();
                to_client.shutdown().await.unwrap();
            };
            let sent: Vec<u8> = (0..1_000_000_u32).flat_map(u32::to_le_bytes).collect();
            let send = async {
                for part in [&sent[..1], &sent[1..20_000], &sent[20_000..]] {
                    to_server.write_all(part).await.unwrap();
                }
                to_server.shutdown().await.unwrap();
            };
            let mut received = Vec::new();
            let receive = async { from_server.read_to_end(&mut received).await.unwrap() };
            tokio::join!(echo, send, receive);
            assert!(
                received == sent,
                "{} of {} bytes",
                received.len(),
                sent.len()
            );
        }
    }

    #[tokio::test]
    async fn a_connection_that_is_cut_is_no_complete_one() {
        let pair = Pair::new(&rustls::version::TLS13).await;
        let (mut server, client) = pair.connect().await;
        drop(client.into_inner().0);
        server.read_u8().await.expect_err("no goodbye has come");
    }
}
