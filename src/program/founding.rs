//! Mark of a cluster secret that a cluster has run with.
//!
//! A new cluster with the secrets of an old one would accept its revoked keys and tokens, and call
//! its users offline. The mark is a comment in the file, so it travels with every later copy.

use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::path::Path;

use switchboard_runtime::net::read_text;

/// Start of the comment.
const MARK: &str = "# A cluster has run with this secret.";

/// Rest of the comment.
const ADVICE: &str = "Delete this line only to found a new, empty cluster.";

/// Reason why no new cluster may begin with the secret in this file, if it has the mark.
pub(crate) fn obstacle(file: &Path) -> Option<String> {
    let text = read_text(file).ok()?;
    is_marked(&text).then(|| {
        format!(
            "a cluster has run with the secret in {}, and a new one would accept its revoked keys and \
             tokens. Start a node on the data directory of that cluster, or restore a backup. For a new, \
             empty cluster, take new secrets, or delete the comment in that file on all hosts",
            file.display()
        )
    })
}

/// Adds the mark to a file, unless it has one or is not ours to change.
pub(crate) fn mark(file: &Path) {
    if let Err(error) = append_mark(file) {
        tracing::debug!(file = %file.display(), %error, "the cluster secret gets no mark");
    }
}

fn append_mark(path: &Path) -> io::Result<()> {
    // Root could write all the same.
    if fs::metadata(path)?.permissions().readonly() {
        return Err(io::ErrorKind::PermissionDenied.into());
    }

    // Several processes may share the file. One in UTF-16 is no text here, and stays as it is.
    let mut file = OpenOptions::new().read(true).append(true).open(path)?;
    file.lock()?;
    let mut text = String::new();
    file.read_to_string(&mut text)?;
    if is_marked(&text) {
        return Ok(());
    }

    let line_end = if text.ends_with('\n') { "" } else { "\n" };
    file.write_all(format!("{line_end}{MARK} {ADVICE}\n").as_bytes())?;
    file.sync_all()
}

fn is_marked(text: &str) -> bool {
    text.lines().any(|line| line.starts_with(MARK))
}
