//! Encrypted connections (TLS): certificates, listeners, and the streams between processes.
//!
//! - [`ListenerTls`]: certificates of the listeners for clients and services
//! - [`PeerTls`]: mutual authentication between the processes of a cluster
//! - [`Authority`]: certificates that Switchboard issues itself
//! - [`Certificate`]: certificate files of operators
//!
//! Clients of other HTTPS servers are in [`http`](super::http).

mod authority;
mod certificate;
mod compact;
mod encodings;
mod listener;
mod open_streams;
mod peer_name;
mod peers;
#[cfg(test)]
mod tests;
mod tickets;
mod trust;
mod verifier;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group;

pub use authority::{Authority, AuthorityError, CertificateOrder, IssuedCertificate, Lifetime};
pub use certificate::{Certificate, CertificateError, CertificateFacts, KeyPairError, read_facts};
pub(super) use compact::CompactTls;
pub use encodings::PemError;
pub(super) use encodings::certificates;
pub use listener::{ListenerTls, OpeningByte};
pub use peer_name::{PeerName, PeerRole};
pub use peers::{PeerCredentials, PeerTls, PeerTlsError};
pub(super) use verifier::{ServerRule, ServerVerifier};

/// First byte of every TLS connection. No other protocol of these listeners begins with it.
pub const TLS_RECORD: u8 = 0x16;

/// Cryptography of listeners, and of streams between processes.
pub(super) fn provider() -> Arc<CryptoProvider> {
    #[expect(
        deprecated,
        reason = "the provider that is advised takes minutes to build"
    )]
    let provider = rustls::crypto::ring::default_provider();
    // rustls prefers P-384 to these two wherever it is offered, and a handshake takes several times
    // as long with it. Every TLS client supports one of these.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
    Arc::new(CryptoProvider {
        kx_groups,
        ..provider
    })
}

/// Cryptography of connections to other servers, some of which have only P-384.
pub(super) fn client_provider() -> Arc<CryptoProvider> {
    let mut provider = Arc::unwrap_or_clone(provider());
    provider.kx_groups.push(kx_group::SECP384R1);
    Arc::new(provider)
}
