//! Secrets that all processes of a cluster share.
//!
//! Operators replace a secret without downtime: they add the new one everywhere, then use it
//! everywhere, then remove the old one. So there can be several. The first one is in use, and all
//! are accepted. No key is used for two purposes: each purpose has keys of its own, derived with
//! HKDF-SHA-256.
//!
//! Stored texts may be encrypted with a line that an earlier release took for a secret, or that an
//! operator has commented out or corrected. Such a line decrypts, but it encrypts nothing and
//! authenticates nobody.

use std::fmt;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ring::{aead, hkdf};

use crate::lock::Lock;
use crate::random;
use crate::secret_file::{SECRET_BYTES_MIN, SecretFile, SecretFileError};
use crate::text_file::read_text;

/// Start of a sealed text.
const SEALED_PREFIX: &str = "swsealed1:";

/// Salt of all derivations. It separates these keys from those of other programs that are given the
/// same secret.
const SALT: &[u8] = b"switchboard cluster secret v1";

/// Key of 32 bytes for one purpose.
pub type DerivedKey = [u8; 32];

/// Shared secrets of a cluster, read from files.
pub struct ClusterSecrets {
    files: Vec<SecretFile>,
    lines: Lock<Arc<SecretLines>>,
}

/// Content of the files.
#[derive(Default)]
struct SecretLines {
    secrets: Vec<String>,
    /// Texts that only decrypt.
    former: Vec<String>,
}

impl fmt::Debug for ClusterSecrets {
    /// Omits the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterSecrets")
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

impl ClusterSecrets {
    /// Reads the secrets of all files.
    ///
    /// # Errors
    /// If a file can't be read or has an unfit line, or if there is no secret.
    pub fn read(paths: &[PathBuf]) -> Result<Self, SecretFileError> {
        let files: Vec<_> = paths
            .iter()
            .map(|path| SecretFile::of_several(path))
            .collect();
        let lines = Lock::new(read(&files)?);
        Ok(Self { files, lines })
    }

    /// Paths of the files, of which the first has the secret in use.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.files.iter().map(SecretFile::path)
    }

    /// Reads the files again. Returns whether the secrets have changed, which a new comment does
    /// not do. After an error the former secrets stay.
    ///
    /// # Errors
    /// As in [`Self::read`].
    pub fn reload(&self) -> Result<bool, SecretFileError> {
        let fresh = read(&self.files)?;
        let mut lines = self.lines.lock();
        let has_changed = lines.secrets != fresh.secrets;
        *lines = fresh;
        Ok(has_changed)
    }

    /// Keys for `purpose`, one for each secret. The first one is in use.
    pub fn keys(&self, purpose: &str) -> Vec<DerivedKey> {
        self.lines()
            .secrets
            .iter()
            .map(|secret| derive(secret, purpose))
            .collect()
    }

    /// Number that differs between processes with other secrets, or with another order of them.
    /// Anybody may read it: it has only 16 bits, of a key that serves no other purpose.
    pub fn checksum(&self) -> u16 {
        let key = derive(&self.lines().secrets.join("\n"), "checksum for metrics");
        u16::from_be_bytes([key[0], key[1]])
    }

    fn lines(&self) -> Arc<SecretLines> {
        Arc::clone(&self.lines.lock())
    }

    /// Encrypts a text for `purpose`. The result is text, too, and different each time.
    pub fn seal(&self, purpose: &str, text: &str) -> String {
        let key = self.keys(purpose)[0];
        let nonce: [u8; aead::NONCE_LEN] = *random::secret()
            .first_chunk()
            .expect("a nonce is shorter than a secret");

        let mut sealed = text.as_bytes().to_vec();
        cipher(&key)
            .seal_in_place_append_tag(
                aead::Nonce::assume_unique_for_key(nonce),
                aead::Aad::empty(),
                &mut sealed,
            )
            .expect("a text of ours is far below the limit of the cipher");

        sealed.splice(0..0, nonce);
        format!("{SEALED_PREFIX}{}", STANDARD_NO_PAD.encode(sealed))
    }

    /// Decrypts a text of [`Self::seal`] with any of the secrets; `None` if none of them fits, or
    /// if the text is not sealed.
    pub fn open(&self, purpose: &str, sealed: &str) -> Option<Plaintext> {
        let bytes = STANDARD_NO_PAD
            .decode(sealed.strip_prefix(SEALED_PREFIX)?)
            .ok()?;
        let (nonce, encrypted) = bytes.split_first_chunk::<{ aead::NONCE_LEN }>()?;

        let lines = self.lines();
        let secrets = lines.secrets.iter().chain(&lines.former);
        secrets.enumerate().find_map(|(position, secret)| {
            let mut text = encrypted.to_vec();
            let nonce = aead::Nonce::assume_unique_for_key(*nonce);
            let opened = cipher(&derive(secret, purpose))
                .open_in_place(nonce, aead::Aad::empty(), &mut text)
                .ok()?;
            Some(Plaintext {
                text: String::from_utf8(opened.to_vec()).ok()?,
                is_current: position == 0,
            })
        })
    }
}

/// Writes a new file that only its owner can read.
///
/// # Errors
/// `AlreadyExists` if there is a file, and those of the system.
pub fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Random text for a secret: 64 hexadecimal digits.
pub fn random_text() -> String {
    random::secret()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// Whether a text was sealed, by this or another cluster.
pub fn is_sealed(text: &str) -> bool {
    text.starts_with(SEALED_PREFIX)
}

/// Decrypted text.
#[derive(Clone, PartialEq, Eq)]
pub struct Plaintext {
    /// The text.
    pub text: String,
    /// Whether it was sealed with the secret that is in use. Otherwise it should be sealed again.
    pub is_current: bool,
}

impl fmt::Debug for Plaintext {
    /// Omits the text.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opened")
            .field("is_current", &self.is_current)
            .finish_non_exhaustive()
    }
}

fn read(files: &[SecretFile]) -> Result<Arc<SecretLines>, SecretFileError> {
    let mut lines = SecretLines::default();
    for file in files {
        let text = read_text(file.path())?;
        let secrets = file.parse(&text)?;
        lines.former.extend(commented(&text));
        lines
            .former
            .extend(secrets.iter().flat_map(|secret| uncorrected(secret)));
        lines.secrets.extend(secrets);
    }

    if lines.secrets.is_empty() {
        let path = files.first().map(|file| file.path().to_owned());
        return Err(SecretFileError::Empty {
            path: path.unwrap_or_default(),
        });
    }
    Ok(Arc::new(lines))
}

/// Lines with a comment, each as it is and without a leading `#`.
fn commented(text: &str) -> impl Iterator<Item = String> {
    let lines = text
        .lines()
        .map(str::trim)
        .filter(|line| line.contains('#'));
    lines
        .flat_map(|line| [Some(line), line.strip_prefix('#').map(str::trim)])
        .flatten()
        .filter(|line| line.len() >= SECRET_BYTES_MIN)
        .map(str::to_owned)
}

/// Lines that an error has made the operator turn into this secret.
fn uncorrected(secret: &str) -> [String; 3] {
    [
        format!("#{secret}"),
        format!("\"{secret}\""),
        format!("'{secret}'"),
    ]
}

fn derive(secret: &str, purpose: &str) -> DerivedKey {
    let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, SALT).extract(secret.as_bytes());
    let mut key = DerivedKey::default();
    let purpose = [purpose.as_bytes()];
    let expanded = extracted
        .expand(&purpose, hkdf::HKDF_SHA256)
        .expect("the length is that of one hash");
    expanded
        .fill(&mut key)
        .expect("the length is that of one hash");
    key
}

fn cipher(key: &DerivedKey) -> aead::LessSafeKey {
    aead::LessSafeKey::new(
        aead::UnboundKey::new(&aead::AES_256_GCM, key).expect("the key has 32 bytes"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "first-0123456789abcdef0123456789abcdef";
    const SECOND: &str = "second-0123456789abcdef0123456789abcdef";
    const COMMENT: &str = "# managed by our configuration tool, do not edit";

    fn file(text: &str) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        file
    }

    fn secrets(file: &tempfile::NamedTempFile) -> ClusterSecrets {
        ClusterSecrets::read(&[file.path().to_owned()]).unwrap()
    }

    #[test]
    fn a_secret_is_replaced_in_three_steps_and_every_text_stays_readable() {
        let file = file(FIRST);
        let here = secrets(&file);
        let sealed = here.seal("webhooks", "hush");
        assert!(
            is_sealed(&sealed)
                && !sealed.contains("hush")
                && sealed != here.seal("webhooks", "hush")
        );
        assert_eq!(
            here.open("webhooks", &sealed),
            Some(Plaintext {
                text: String::from("hush"),
                is_current: true
            })
        );
        assert_eq!(here.open("another purpose", &sealed), None);
        assert_eq!(here.open("webhooks", "hush"), None);
        for (text, opened) in [
            (format!("{FIRST}\n{SECOND}"), Some(true)),
            (format!("{SECOND}\n{FIRST}"), Some(false)),
            (SECOND.to_owned(), None),
        ] {
            std::fs::write(file.path(), text).unwrap();
            assert!(here.reload().unwrap());
            assert_eq!(
                here.open("webhooks", &sealed)
                    .map(|opened| opened.is_current),
                opened
            );
        }
        std::fs::write(file.path(), format!("{SECOND}\n# {FIRST}")).unwrap();
        assert!(!here.reload().unwrap());
        std::fs::write(file.path(), "short").unwrap();
        here.reload().unwrap_err();
        assert_eq!(here.keys("peers").len(), 1, "the former secret stays");
    }

    #[test]
    fn a_comment_is_no_secret_and_still_opens_what_was_sealed_with_it() {
        let lines = Lock::new(Arc::new(SecretLines {
            secrets: vec![COMMENT.to_owned()],
            ..SecretLines::default()
        }));
        let released = ClusterSecrets {
            files: Vec::new(),
            lines,
        };
        let above = secrets(&file(&format!("{COMMENT}\n{FIRST}")));
        let below = secrets(&file(&format!("# short\n{FIRST}\n{COMMENT}")));
        for here in [&above, &below] {
            assert_eq!(here.keys("peers"), secrets(&file(FIRST)).keys("peers"));
            let opened = here.open("apps", &released.seal("apps", "hush"));
            assert_eq!(
                opened,
                Some(Plaintext {
                    text: String::from("hush"),
                    is_current: false
                })
            );
        }
    }

    #[test]
    fn a_corrected_line_still_opens_what_was_sealed_with_it() {
        for line in [format!("#{FIRST}"), format!("\"{FIRST}\"")] {
            let lines = SecretLines {
                secrets: vec![line],
                ..SecretLines::default()
            };
            let released = ClusterSecrets {
                files: Vec::new(),
                lines: Lock::new(Arc::new(lines)),
            };
            let opened = secrets(&file(FIRST)).open("apps", &released.seal("apps", "hush"));
            assert_eq!(opened.unwrap().text, "hush");
        }
    }

    #[test]
    fn a_secret_that_is_commented_out_only_decrypts() {
        let sealed = secrets(&file(FIRST)).seal("apps", "hush");
        let here = secrets(&file(&format!("#{FIRST}\n{SECOND}")));
        assert_eq!(here.keys("peers").len(), 1);
        assert_eq!(here.open("apps", &sealed).unwrap().text, "hush");
    }

    #[test]
    fn a_secret_is_the_same_however_its_file_was_saved() {
        let meant = secrets(&file(FIRST)).keys("peers");
        for text in [
            format!("{FIRST}\n"),
            format!("\u{feff}{FIRST}\r\n\r\n"),
            format!("\n  {FIRST}\t"),
        ] {
            assert_eq!(secrets(&file(&text)).keys("peers"), meant, "{text:?}");
        }
    }

    #[test]
    fn a_file_without_a_usable_secret_is_named_and_its_content_is_not() {
        let pem = format!("-----BEGIN OPENSSH PRIVATE KEY-----\n{FIRST}");
        let none = "holds no secret";
        for (text, why) in [
            ("", none),
            ("\n \n", none),
            (COMMENT, none),
            ("\nhush", "line 2"),
            (&pem, "in PEM"),
        ] {
            let file = file(text);
            let refused = ClusterSecrets::read(&[file.path().to_owned()])
                .unwrap_err()
                .to_string();
            assert!(
                refused.contains(why) && refused.contains(file.path().to_str().unwrap()),
                "{refused}"
            );
            assert!(!refused.contains("hush"), "{refused}");
        }
        assert!(!format!("{:?}", secrets(&file(FIRST))).contains("first"));
    }
}
