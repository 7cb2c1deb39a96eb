//! Lines of files with secrets. Tools and people add lines that are no secret, and that others can
//! guess.

use std::path::{Path, PathBuf};

use crate::text_file::{TextFileError, read_text};

/// Reason why a file gives no secret.
#[derive(Debug, thiserror::Error)]
pub enum SecretFileError {
    /// The file can't be read.
    #[error(transparent)]
    Read(#[from] TextFileError),
    /// The file has text, and no secret.
    #[error("{} holds only comments or placeholders, and no secret", path.display())]
    OnlyFiller {
        /// The file.
        path: PathBuf,
    },
}

/// Whether a line is a comment, or a placeholder that a template engine has not filled. A word that
/// begins with `#` is a secret, because password generators make such words.
pub fn is_filler(line: &str) -> bool {
    let line = line.trim();
    let is_prose = line.contains(char::is_whitespace) || !line.contains(char::is_alphanumeric);
    let is_comment = ["#", ";", "//"].iter().any(|start| line.starts_with(start)) && is_prose;

    let is_placeholder = [("{{", "}}"), ("${", "}"), ("<%", "%>")]
        .iter()
        .any(|(start, end)| line.starts_with(start) && line.ends_with(end));
    is_comment || is_placeholder
}

/// Text without its filler lines and the white space around them; `None` if nothing else is left. A
/// text without such lines stays as it is.
pub fn without_filler(text: &str) -> Option<String> {
    if !text.lines().any(is_filler) {
        return Some(text.to_owned());
    }

    let rest: Vec<&str> = text.lines().filter(|line| !is_filler(line)).collect();
    Some(rest.join("\n").trim().to_owned()).filter(|rest| !rest.is_empty())
}

/// Reads a file with one secret, [`without_filler`].
///
/// # Errors
/// If the file can't be read, or has only filler lines.
pub fn read_secret(path: &Path) -> Result<String, SecretFileError> {
    without_filler(&read_text(path)?).ok_or_else(|| SecretFileError::OnlyFiller {
        path: path.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_placeholders_are_no_secrets() {
        for filler in [
            "# do not edit",
            "  ; a note",
            "// a note",
            "########",
            "{{ vault_secret }}",
            "${SECRET}",
        ] {
            assert_eq!(
                without_filler(&format!("{filler}\r\n\r\nhush\r\n{filler}")).as_deref(),
                Some("hush")
            );
            assert_eq!(without_filler(&format!("{filler}\n")), None, "{filler}");
        }
        for secret in ["#7fK2pQ", "//8=", "pass phrase # 7", " hush \n", ""] {
            assert_eq!(without_filler(secret).as_deref(), Some(secret));
        }
    }
}
