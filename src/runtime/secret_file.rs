//! Grammar of all files with secrets or keys of services.
//!
//! Each line is a secret, without the white space around it. `#` begins a comment at the start of a
//! line or after white space. Tools and people add other lines, which strangers can guess, so a
//! line that may be one of those is an error. No error shows the text of a line.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::lock::Lock;
use crate::text_file::{TextFileError, read_text};

/// Shortest secret that signs for a cluster, in bytes: 128 random bits as hexadecimal digits.
pub const SECRET_BYTES_MIN: usize = 32;

/// Maximum secrets in a file. A wrong signature is compared with each of them.
const SECRETS_MAX: usize = 16;

/// Reason why a file gives no secrets.
#[derive(Debug, thiserror::Error)]
pub enum SecretFileError {
    /// The file can't be read.
    #[error(transparent)]
    Read(#[from] TextFileError),
    /// The file has only comments and empty lines.
    #[error("{} holds no secret: it is empty, or has only comments; write one line with the secret", path.display())]
    Empty {
        /// The file.
        path: PathBuf,
    },
    /// A line is neither a secret nor a comment.
    #[error("line {line} of {} {why}", path.display())]
    Unfit {
        /// The file.
        path: PathBuf,
        /// Number of the line, from 1.
        line: usize,
        /// Fault of the line.
        why: UnfitLine,
    },
}

/// Fault of a line, with its remedy. Each text continues a sentence about the line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnfitLine {
    /// Start of a key or certificate.
    #[error("begins a key or certificate in PEM, which is no secret; name the right file")]
    Pem,
    /// Sign of another encoding.
    #[error("has a control character; save the whole file as UTF-8")]
    Control,
    /// Signers may or may not take the marks for a part of the secret.
    #[error("stands in quotation marks; remove them")]
    Quoted,
    /// Variable that a template engine has not filled.
    #[error("is a placeholder; write the secret in its place")]
    Placeholder,
    /// Heading, ruler, or comment in another syntax.
    #[error("looks like a heading or a comment; begin a comment with #, or choose another secret")]
    Heading,
    /// Passphrase or sentence beside other secrets.
    #[error(
        "has white space, which only the sole secret of a file may have; begin a comment with #, or give the passphrase a file of its own"
    )]
    Spaces,
    /// Secret that can be guessed.
    #[error(
        "has {bytes} bytes, and a secret needs at least {bytes_min} on one line: `openssl rand -hex 32` prints one"
    )]
    Short {
        /// Length of the secret.
        bytes: usize,
        /// Minimum length.
        bytes_min: usize,
    },
    /// Secret that was appended to a file without a last line end.
    #[error("joins a secret in use and further text; begin a new line after that secret")]
    Joined,
    /// Secret beyond the number that the file may have.
    #[error("has a secret too many, because this file takes {0}; remove one")]
    Surplus(usize),
}

/// File with one or more secrets, which may change while the process runs.
pub struct SecretFile {
    path: PathBuf,
    bytes_min: usize,
    secrets_max: usize,
    /// Secrets of the last successful read.
    former: Lock<Vec<String>>,
}

impl fmt::Debug for SecretFile {
    /// Omits the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

impl SecretFile {
    /// File whose secrets are all valid, as during a rotation.
    pub fn of_several(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            bytes_min: SECRET_BYTES_MIN,
            secrets_max: SECRETS_MAX,
            former: Lock::default(),
        }
    }

    /// File with one secret, whose length another party may have chosen.
    pub fn of_one(path: &Path) -> Self {
        Self {
            bytes_min: 1,
            secrets_max: 1,
            ..Self::of_several(path)
        }
    }

    /// Path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the secrets, of which there is at least one.
    ///
    /// # Errors
    /// If the file can't be read, has no secret, or has an unfit line.
    pub fn read(&self) -> Result<Vec<String>, SecretFileError> {
        let secrets = self.parse(&read_text(&self.path)?)?;
        if secrets.is_empty() {
            return Err(SecretFileError::Empty {
                path: self.path.clone(),
            });
        }
        Ok(secrets)
    }

    /// Secrets in a text of the file, which may have none.
    ///
    /// # Errors
    /// The first unfit line.
    pub fn parse(&self, text: &str) -> Result<Vec<String>, SecretFileError> {
        let numbered = (1..).zip(text.lines().map(without_comment));
        let (lines, secrets): (Vec<usize>, Vec<&str>) =
            numbered.filter(|(_, secret)| !secret.is_empty()).unzip();

        let mut former = self.former.lock();
        let lost: Vec<&String> = former
            .iter()
            .filter(|secret| !secrets.contains(&secret.as_str()))
            .collect();

        for (position, (line, secret)) in lines.into_iter().zip(&secrets).enumerate() {
            let fault = if lost.iter().any(|lost| secret.starts_with(lost.as_str())) {
                Some(UnfitLine::Joined)
            } else if position >= self.secrets_max {
                Some(UnfitLine::Surplus(self.secrets_max))
            } else {
                fault_of(secret, secrets.len() == 1, self.bytes_min)
            };

            if let Some(why) = fault {
                let path = self.path.clone();
                return Err(SecretFileError::Unfit { path, line, why });
            }
        }

        *former = secrets.into_iter().map(str::to_owned).collect();
        Ok(former.clone())
    }
}

/// Reads a file with one secret.
///
/// # Errors
/// Those of [`SecretFile::read`].
pub fn read_secret(path: &Path) -> Result<String, SecretFileError> {
    Ok(SecretFile::of_one(path).read()?.remove(0))
}

/// Text of a line before its comment, without the white space around it.
pub fn without_comment(line: &str) -> &str {
    let begins_comment = |at: &usize| {
        line[..*at]
            .chars()
            .next_back()
            .is_none_or(char::is_whitespace)
    };
    let comment = line
        .match_indices('#')
        .map(|(at, _)| at)
        .find(begins_comment);
    line[..comment.unwrap_or(line.len())].trim()
}

fn fault_of(secret: &str, is_sole: bool, bytes_min: usize) -> Option<UnfitLine> {
    let begins_with = |starts: &[&str]| starts.iter().any(|start| secret.starts_with(start));
    let is_quoted = |mark: char| secret.starts_with(mark) && secret.ends_with(mark);
    let is_heading = begins_with(&[";", "//", "-----"])
        || secret.ends_with(':')
        || !secret.contains(char::is_alphanumeric);
    let bytes = secret.len();

    if secret.contains(|c: char| c.is_control() && c != '\t') {
        Some(UnfitLine::Control)
    } else if begins_with(&["-----BEGIN "]) {
        Some(UnfitLine::Pem)
    } else if is_quoted('"') || is_quoted('\'') {
        Some(UnfitLine::Quoted)
    } else if begins_with(&["{{", "${", "<%"]) {
        Some(UnfitLine::Placeholder)
    } else if is_heading {
        Some(UnfitLine::Heading)
    } else if !is_sole && secret.contains(char::is_whitespace) {
        Some(UnfitLine::Spaces)
    } else if bytes < bytes_min {
        Some(UnfitLine::Short { bytes, bytes_min })
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "0123456789abcdef0123456789abcdef";
    const NEW: &str = "fedcba9876543210#fedcba9876543210";

    fn file() -> SecretFile {
        SecretFile::of_several(Path::new("secret"))
    }

    fn fault(file: &SecretFile, text: &str) -> (usize, UnfitLine) {
        match file.parse(text) {
            Err(SecretFileError::Unfit { line, why, .. }) => (line, why),
            other => panic!("{text:?} gives {other:?}"),
        }
    }

    #[test]
    fn a_line_is_a_secret_and_no_comment_is_one() {
        let text = format!(
            "#----------------token-secret----------------\r\n#{OLD}\r\n\r\n  {OLD}\t\r\n{NEW}  # since January"
        );
        assert_eq!(file().parse(&text).unwrap(), [OLD, NEW]);

        let passphrase = "an old passphrase with spaces in it";
        assert_eq!(file().parse(passphrase).unwrap(), [passphrase]);
    }

    #[test]
    fn an_unfit_line_is_named() {
        let short = UnfitLine::Short {
            bytes: 24,
            bytes_min: 32,
        };
        for (line, why) in [
            (format!(";{NEW}"), UnfitLine::Heading),
            (format!("//{NEW}"), UnfitLine::Heading),
            (format!("{NEW}:"), UnfitLine::Heading),
            ("=".repeat(40), UnfitLine::Heading),
            (format!("\"{NEW}\""), UnfitLine::Quoted),
            (format!("${{{NEW}}}"), UnfitLine::Placeholder),
            (format!("managed by {NEW}"), UnfitLine::Spaces),
            (NEW.replace('c', "c\0"), UnfitLine::Control),
            (String::from("-----BEGIN PUBLIC KEY-----"), UnfitLine::Pem),
            (NEW[..24].to_owned(), short),
        ] {
            assert_eq!(fault(&file(), &format!("{OLD}\n\n{line}")), (3, why));
        }

        let one = SecretFile::of_one(Path::new("key"));
        assert_eq!(fault(&one, "a\nb"), (2, UnfitLine::Surplus(1)));
    }

    #[test]
    fn a_secret_that_was_appended_without_a_line_end_is_unfit() {
        let file = file();
        file.parse(OLD).unwrap();
        assert_eq!(
            fault(&file, &format!("{OLD}{NEW}\n")),
            (1, UnfitLine::Joined)
        );
        assert_eq!(file.parse(NEW).unwrap(), [NEW]);
    }
}
