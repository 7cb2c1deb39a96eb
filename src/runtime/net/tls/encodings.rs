//! Certificates and keys in the forms that files have: PEM or DER.

use std::borrow::Cow;

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::der::{Reader, SliceReader};

use crate::text_file::{NoText, begins_with_zero, decode_text};

/// Start of the first line of a block.
const BEGIN: &str = "-----BEGIN ";

/// Reason why a file in PEM can't be read. No text shows the content, which may be a private key.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    /// The encoding of the text is unknown.
    #[error("it is {NoText}")]
    Encoding,
    /// The parser would skip a block.
    #[error(
        "a block of PEM does not begin at the start of line {0}; remove the indentation or the \
         byte-order mark there, or break the line"
    )]
    MisplacedBlock(usize),
    /// The first line of a block is malformed.
    #[error("the BEGIN line of a block of PEM does not end with five hyphens")]
    Start,
    /// A block does not end.
    #[error("a block of PEM has no END line: it is cut off or damaged")]
    End,
    /// Any other error of the parser.
    #[error("a block of PEM is damaged: {0}")]
    Damaged(pem::Error),
}

impl From<pem::Error> for PemError {
    fn from(error: pem::Error) -> Self {
        // These two errors of the parser quote a whole line.
        match error {
            pem::Error::IllegalSectionStart { .. } => Self::Start,
            pem::Error::MissingSectionEnd { .. } => Self::End,
            other => Self::Damaged(other),
        }
    }
}

/// All certificates in the bytes of a file, in their order.
pub(in crate::net) fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    if let Some(text) = pem_text(bytes)? {
        let certificates = CertificateDer::pem_slice_iter(text.as_bytes());
        return Ok(certificates.collect::<Result<_, _>>()?);
    }

    let certificates = der_values(bytes).filter(|der| super::CertificateFacts::of(der).is_some());
    Ok(certificates.map(|der| der.to_vec().into()).collect())
}

/// First private key in the bytes of a file.
pub(super) fn private_key(bytes: &[u8]) -> Result<Option<PrivateKeyDer<'static>>, PemError> {
    if let Some(text) = pem_text(bytes)? {
        let first = PrivateKeyDer::pem_slice_iter(text.as_bytes()).next();
        return Ok(first.transpose()?);
    }

    Ok(der_values(bytes).find_map(|der| PrivateKeyDer::try_from(der.to_vec()).ok()))
}

/// Text of a file in PEM; `None` if the bytes have no block.
fn pem_text(bytes: &[u8]) -> Result<Option<Cow<'_, str>>, PemError> {
    if begins_with_zero(bytes) {
        return Err(PemError::Encoding);
    }

    // The lines around the blocks may have any encoding.
    let text = decode_text(bytes).unwrap_or_else(|NoText| String::from_utf8_lossy(bytes));
    if let Some(index) = text.lines().position(has_misplaced_block) {
        return Err(PemError::MisplacedBlock(index + 1));
    }
    Ok(text.contains(BEGIN).then_some(text))
}

/// Whether a block begins within a line. The parser skips such a block without an error, and the
/// chain would lack a certificate. A block that is commented out is meant to be skipped.
fn has_misplaced_block(line: &str) -> bool {
    let Some((before, _)) = line.split_once(BEGIN) else {
        return false;
    };

    let visible = before.trim_matches([' ', '\t', '\u{feff}']);
    !before.is_empty() && (visible.is_empty() || visible.starts_with("-----END "))
}

fn der_values(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut reader = SliceReader::new(bytes).ok();
    std::iter::from_fn(move || reader.as_mut()?.tlv_bytes().ok())
}
