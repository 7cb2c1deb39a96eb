//! Sockets to the servers of an address.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use redis::RedisResult;
use switchboard_runtime::net;
use switchboard_runtime::net::http::connect_encrypted;
use switchboard_runtime::net::tls::{Certificate, CertificateError};
use tokio_util::either::Either;

use crate::{Address, Host, Location, SentinelClient};

/// Socket to a server.
pub type Transport = Either<net::Stream, net::LocalStream>;

/// Opener of sockets. It is shown as its URL without secrets.
#[derive(Clone)]
pub struct Dialer {
    address: Arc<Address>,
    identity: Option<Arc<IdentityFiles>>,
}

/// Files with the certificate of this client, and with its key.
struct IdentityFiles {
    certificate: PathBuf,
    key: PathBuf,
}

/// Reason why a dialer can't present a certificate.
#[derive(Debug, thiserror::Error)]
pub enum ClientCertificateError {
    /// The connections to this URL are not encrypted.
    #[error("{0} is not encrypted; a certificate needs rediss://")]
    NotEncrypted(String),
    /// The files can't be used.
    #[error(transparent)]
    Files(#[from] CertificateError),
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address.shown)
    }
}

impl fmt::Display for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address.shown)
    }
}

impl Dialer {
    /// Creates a dialer that presents no certificate.
    pub fn new(address: Address) -> Self {
        Self {
            address: Arc::new(address),
            identity: None,
        }
    }

    /// Servers and credentials.
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Presents a certificate to the servers. Each new connection reads the files again.
    ///
    /// # Errors
    /// When the files can't be used, or the connection is not encrypted.
    pub fn with_certificate(
        self,
        certificate: PathBuf,
        key: PathBuf,
    ) -> Result<Self, ClientCertificateError> {
        if !self.address.is_encrypted {
            return Err(ClientCertificateError::NotEncrypted(self.to_string()));
        }
        Certificate::read(&certificate, &key)?;

        Ok(Self {
            identity: Some(Arc::new(IdentityFiles { certificate, key })),
            ..self
        })
    }

    /// Opens a socket to the single server, or to the master that the Sentinels name.
    ///
    /// # Errors
    /// When the server is not reached, or the address is that of a Cluster.
    pub async fn open(&self) -> RedisResult<Transport> {
        match &self.address.location {
            Location::Tcp(host) => self.dial(host).await,
            Location::Unix(path) => Ok(Either::Right(net::LocalStream::connect(path).await?)),
            Location::Sentinels(sentinels) => {
                self.dial(&SentinelClient::new(self, sentinels).master().await?)
                    .await
            }
            Location::Cluster(_) => {
                Err(std::io::Error::other("a Cluster has no single master").into())
            }
        }
    }

    /// Opens a socket to one host.
    ///
    /// # Errors
    /// When the host is not reached, or its certificate is not valid.
    pub async fn dial(&self, host: &Host) -> RedisResult<Transport> {
        if !self.address.is_encrypted {
            return Ok(Either::Left(net::connect(&host.address()).await?));
        }

        let identity = self
            .identity
            .as_deref()
            .map(|files| Certificate::read(&files.certificate, &files.key));
        let identity = identity.transpose().map_err(std::io::Error::other)?;
        Ok(Either::Left(
            connect_encrypted(&host.address(), &host.name, identity.as_ref()).await?,
        ))
    }
}
