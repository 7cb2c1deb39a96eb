//! Certificates and keys in the forms that files have: PEM, also from files that were joined
//! carelessly, and DER.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::der::{Reader, SliceReader};

use crate::net::decode_text;

/// Error: a block of PEM is cut off or is no base64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a block of PEM in it is cut off or damaged")]
pub(in crate::net) struct DamagedPem;

/// All certificates in the bytes of a file, in their order.
pub(in crate::net) fn certificates(
    bytes: &[u8],
) -> Result<Vec<CertificateDer<'static>>, DamagedPem> {
    match pem(bytes) {
        Some(pem) => CertificateDer::pem_slice_iter(pem.as_bytes())
            .map(|read| read.map_err(|_| DamagedPem))
            .collect(),
        None => {
            let certificates =
                der_values(bytes).filter(|der| super::CertificateFacts::of(der).is_some());
            Ok(certificates.map(|der| der.to_vec().into()).collect())
        }
    }
}

/// First private key in the bytes of a file.
pub(super) fn private_key(bytes: &[u8]) -> Option<PrivateKeyDer<'static>> {
    match pem(bytes) {
        Some(pem) => PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok(),
        None => der_values(bytes).find_map(|der| PrivateKeyDer::try_from(der.to_vec()).ok()),
    }
}

/// Text in which every block begins a line; `None` if the bytes have no block. The parser skips a
/// block that follows a byte-order mark, or the end of another block in the same line.
fn pem(bytes: &[u8]) -> Option<String> {
    let text = decode_text(bytes).unwrap_or_else(|| String::from_utf8_lossy(bytes).into_owned());
    if !text.contains("-----BEGIN ") {
        return None;
    }

    let lines: Vec<&str> = text.split(['\n', '\u{feff}']).map(str::trim).collect();
    let trimmed = lines.join("\n");
    Some(trimmed.replace("----------BEGIN ", "-----\n-----BEGIN "))
}

fn der_values(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut reader = SliceReader::new(bytes).ok();
    std::iter::from_fn(move || reader.as_mut()?.tlv_bytes().ok())
}
