//! Transfer coding of an event stream. Some libraries, such as Python's `requests`, wait for a
//! fixed number of bytes unless the body has chunks.

use axum::http::{HeaderMap, HeaderValue, Version, header};

/// Form of a body on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BodyCoding {
    /// One chunk for each write.
    Chunked,
    /// Bare bytes, for HTTP/1.0.
    Identity,
}

impl BodyCoding {
    /// Coding of the response to a request with this version.
    pub(crate) fn of(version: Version) -> Self {
        if version == Version::HTTP_11 {
            Self::Chunked
        } else {
            Self::Identity
        }
    }

    /// Names the coding in the headers of a response, and encodes the first bytes of its body.
    pub(crate) fn begin(self, headers: &mut HeaderMap, start: &[u8]) -> Vec<u8> {
        if self == Self::Chunked {
            headers.insert(
                header::TRANSFER_ENCODING,
                HeaderValue::from_static("chunked"),
            );
        }

        let (head, tail) = self.around(start.len());
        [head.as_bytes(), start, tail].concat()
    }

    /// Bytes before and after a piece of this length. An empty chunk would end the body.
    pub(super) fn around(self, length: usize) -> (String, &'static [u8]) {
        match self {
            Self::Chunked if length > 0 => (format!("{length:x}\r\n"), b"\r\n"),
            _ => (String::new(), b""),
        }
    }

    /// Last bytes of a complete body.
    pub(super) fn end(self) -> &'static [u8] {
        match self {
            Self::Chunked => b"0\r\n\r\n",
            Self::Identity => b"",
        }
    }
}
