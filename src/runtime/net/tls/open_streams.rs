//! Open streams between processes, with the certificates that their other sides have shown.

use std::sync::{Arc, Weak};

use rustls::pki_types::{CertificateDer, UnixTime};

use super::PeerName;
use crate::net::cutoff::Cutoff;

/// Open streams of a process.
#[derive(Default)]
pub(super) struct OpenStreams(Vec<OpenStream>);

struct OpenStream {
    peer: PeerName,
    chain: Vec<CertificateDer<'static>>,
    opened: UnixTime,
    /// Version of the credentials that last accepted the chain.
    trusted_by: u64,
    /// Whether the previous review has refused the chain.
    is_suspect: bool,
    cutoff: Weak<Cutoff>,
}

impl OpenStreams {
    /// Adds a stream that this version of the credentials has accepted.
    pub(super) fn add(
        &mut self,
        peer: PeerName,
        chain: &[CertificateDer<'static>],
        version: u64,
    ) -> Arc<Cutoff> {
        if self.0.len() == self.0.capacity() {
            self.0.retain(|stream| stream.cutoff.strong_count() > 0);
            // The next search is as many streams away as are open.
            self.0.reserve(self.0.len());
        }

        let cutoff = Arc::default();
        self.0.push(OpenStream {
            peer,
            chain: chain.to_vec(),
            opened: UnixTime::now(),
            trusted_by: version,
            is_suspect: false,
            cutoff: Arc::downgrade(&cutoff),
        });
        cutoff
    }

    /// Closes the streams that two reviews in a row refuse, and returns their other sides. In the
    /// time between the two, the other side reads its own files and opens a new stream.
    pub(super) fn review(
        &mut self,
        version: u64,
        is_trusted: impl Fn(&[CertificateDer<'static>], UnixTime) -> bool,
    ) -> Vec<PeerName> {
        let mut closed = Vec::new();
        self.0.retain_mut(|stream| {
            let Some(cutoff) = stream.cutoff.upgrade() else {
                return false;
            };

            if stream.trusted_by == version || is_trusted(&stream.chain, stream.opened) {
                stream.trusted_by = version;
                stream.is_suspect = false;
            } else if !stream.is_suspect {
                stream.is_suspect = true;
            } else {
                cutoff.cut();
                closed.push(stream.peer.clone());
                return false;
            }
            true
        });
        closed
    }
}
