//! Text files that operators write: settings, secrets, keys and certificates.
//!
//! Text is UTF-8, unless a byte-order mark names UTF-16, as editors and shells of some systems
//! write it. The mark is no part of the text.

use std::borrow::Cow;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::threads;

/// Maximum size of a text file in bytes, four times the certificates of all public authorities.
const BYTES_MAX: u64 = 1 << 20;

/// Error: bytes are no text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no text in UTF-8, or in UTF-16 with a byte-order mark")]
pub struct NoText;

/// Reason why a file gives no text.
#[derive(Debug, thiserror::Error)]
pub enum TextFileError {
    /// The file can't be opened or read.
    #[error("{} can't be read: {error}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Error of the system.
        error: io::Error,
    },
    /// The file is too large to be the right one.
    #[error("{} has more than {BYTES_MAX} bytes; is it the right file?", path.display())]
    TooLarge {
        /// The file.
        path: PathBuf,
    },
    /// The bytes are no text.
    #[error("{} is {NoText}; is it the right file?", path.display())]
    Encoding {
        /// The file.
        path: PathBuf,
    },
}

/// Reads a text file, without its byte-order mark.
///
/// # Errors
/// When the file can't be read, is too large, or holds no text. The error names the file.
pub fn read_text(path: &Path) -> Result<String, TextFileError> {
    let bytes = read_bytes(path)?;
    let text = decode_document(&bytes).map_err(|NoText| TextFileError::Encoding {
        path: path.to_owned(),
    })?;
    Ok(text.into_owned())
}

/// Like [`read_text`], without blocking the caller's thread.
///
/// # Errors
/// Those of [`read_text`].
pub async fn load_text(path: &Path) -> Result<String, TextFileError> {
    let own = path.to_owned();
    let read = threads::run_blocking(move || read_text(&own)).await;
    read.unwrap_or_else(|error| {
        Err(TextFileError::Read {
            path: path.to_owned(),
            error: io::Error::other(error),
        })
    })
}

/// Reads the bytes of a file that may contain more than text, such as a random secret.
///
/// # Errors
/// When the file can't be read or is too large. The error names the file.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>, TextFileError> {
    let mut bytes = Vec::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes));

    match read {
        Ok(read) if read as u64 > BYTES_MAX => Err(TextFileError::TooLarge {
            path: path.to_owned(),
        }),
        Ok(_) => Ok(bytes),
        Err(error) => Err(TextFileError::Read {
            path: path.to_owned(),
            error,
        }),
    }
}

/// Decodes UTF-8, or the encoding that a byte-order mark names, and removes the mark.
///
/// # Errors
/// If the bytes are invalid in that encoding.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, NoText> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed { Err(NoText) } else { Ok(text) }
}

/// Like [`decode_text`], for settings, secrets and keys. These never begin with a zero character.
///
/// # Errors
/// Also for UTF-16 without a mark, which would pass as UTF-8 and give another secret.
pub fn decode_document(bytes: &[u8]) -> Result<Cow<'_, str>, NoText> {
    if begins_with_zero(bytes) {
        return Err(NoText);
    }
    decode_text(bytes)
}

/// Whether one of the first two bytes is zero, as in UTF-16 without a byte-order mark.
pub(crate) fn begins_with_zero(bytes: &[u8]) -> bool {
    matches!(bytes, [0, _, ..] | [_, 0, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_text_is_read_from_every_encoding() {
        let text = "id = \"gw-é\"\r\n";
        let units =
            |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let little = units(u16::to_le_bytes);
        let big = units(u16::to_be_bytes);
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe", &little[..]].concat(),
            [b"\xfe\xff", &big[..]].concat(),
        ] {
            assert_eq!(decode_document(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        for no_text in [
            &b"\xff\xfe\0"[..],
            b"a\xff",
            b"\xef\xbb\xbf\xff",
            b"\xff\xfe\0\xd8",
        ] {
            assert_eq!(decode_text(no_text), Err(NoText), "{no_text:?}");
        }
        assert_eq!(decode_text(b"").as_deref(), Ok(""));
    }

    #[tokio::test]
    async fn a_file_that_gives_no_text_is_named_in_the_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let name = file.path().display().to_string();
        for (bytes, why) in [
            (vec![b'x'; (1 << 20) + 1], "more than 1048576 bytes"),
            (vec![0x80], "no text"),
            (b"i\0d\0".to_vec(), "UTF-16 with a byte-order mark"),
            (b"\0i\0d".to_vec(), "UTF-16 with a byte-order mark"),
        ] {
            std::fs::write(file.path(), bytes).unwrap();
            let refused = load_text(file.path()).await.unwrap_err().to_string();
            assert!(
                refused.contains(why) && refused.contains(&name),
                "{refused}"
            );
        }
        let missing = read_text(Path::new("missing")).unwrap_err().to_string();
        assert!(missing.contains("missing can't be read"), "{missing}");
        std::fs::write(file.path(), "\u{feff}x").unwrap();
        assert_eq!(load_text(file.path()).await.unwrap(), "x");
    }
}
