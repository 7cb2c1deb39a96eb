//! Text files that operators write: settings, secrets, keys and certificates.
//!
//! Editors and shells of some systems write UTF-16, or a byte-order mark before UTF-8. Both are
//! read as the same text.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::threads;

/// Maximum size of a text file in bytes, four times the certificates of all public authorities.
const BYTES_MAX: u64 = 1 << 20;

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
    /// The bytes are neither UTF-8 nor UTF-16.
    #[error("{} is no text in UTF-8 or UTF-16; is it the right file?", path.display())]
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
    decode_text(&read_bytes(path)?).ok_or_else(|| TextFileError::Encoding {
        path: path.to_owned(),
    })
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

/// Decodes UTF-8 or UTF-16, with or without a byte-order mark.
pub fn decode_text(bytes: &[u8]) -> Option<String> {
    if let Some(text) = decode_marked(bytes) {
        return Some(text);
    }

    match bytes {
        // Text contains no zero characters, and the files read here begin with ASCII.
        [first, 0, ..] if *first != 0 => utf16(bytes, u16::from_le_bytes),
        [0, second, ..] if *second != 0 => utf16(bytes, u16::from_be_bytes),
        _ => String::from_utf8(bytes.to_vec()).ok(),
    }
}

/// Decodes text that begins with a byte-order mark; `None` without one.
pub fn decode_marked(bytes: &[u8]) -> Option<String> {
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8(rest.to_vec()).ok(),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => None,
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (units, []) = bytes.as_chunks::<2>() else {
        return None;
    };
    let units: Vec<u16> = units.iter().map(|bytes| unit(*bytes)).collect();
    String::from_utf16(&units).ok()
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
            little,
            big,
        ] {
            assert_eq!(decode_text(&bytes).as_deref(), Some(text), "{bytes:?}");
        }
        for no_text in [
            &b"\xff\xfe\0"[..],
            b"a\xff",
            b"\xef\xbb\xbf\xff",
            b"\xff\xfe\0\xd8",
        ] {
            assert_eq!(decode_text(no_text), None, "{no_text:?}");
        }
        assert_eq!(decode_text(b"").as_deref(), Some(""));
    }

    #[tokio::test]
    async fn a_file_that_gives_no_text_is_named_in_the_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let name = file.path().display().to_string();
        for (bytes, why) in [
            (vec![b'x'; (1 << 20) + 1], "more than 1048576 bytes"),
            (vec![0x80], "no text"),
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
