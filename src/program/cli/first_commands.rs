//! Commands for a shell that try a new installation.

use std::borrow::Cow;
use std::path::Path;

/// Addresses and secrets of a new installation.
#[derive(Debug)]
pub(crate) struct FirstCommands<'a> {
    /// URLs of the API, with commas between them.
    pub(crate) api: String,
    /// File with a key that may do everything.
    pub(crate) key_file: Option<&'a Path>,
    /// Whether the installation has no state yet. Otherwise the key `shop` may exist.
    pub(crate) is_new: bool,
    pub(crate) clients: Option<ClientAccess<'a>>,
}

/// URL for clients, and the file with the secret of their tokens.
#[derive(Debug)]
pub(crate) struct ClientAccess<'a> {
    pub(crate) url: String,
    pub(crate) secret_file: &'a Path,
}

impl FirstCommands<'_> {
    /// Lines for a shell. They name files, and show no secret.
    pub(crate) fn lines(&self) -> Vec<String> {
        let file = |path: &Path| quoted(&path.to_string_lossy()).into_owned();
        let key = self
            .key_file
            .map(|path| format!(" SWITCHBOARD_KEY_FILE={}", file(path)))
            .unwrap_or_default();
        let wait_for = if self.clients.is_some() {
            "=clients"
        } else {
            ""
        };
        let keys = if self.is_new {
            "switchboard keys create shop --role push,read"
        } else {
            "switchboard keys      # another one: switchboard keys create NAME --role push,read"
        };

        let mut lines = vec![
            format!("export SWITCHBOARD_API={}{key}", quoted(&self.api)),
            format!("switchboard status --wait{wait_for}"),
            String::from(keys),
        ];
        if let Some(ClientAccess { url, secret_file }) = &self.clients {
            lines.push(format!(
                "TOKEN=$(switchboard token mint --user alice --secret-file {})",
                file(secret_file)
            ));
            lines.push(format!(
                "# A client: npx --yes wscat -c {}\"$TOKEN\"",
                quoted(&format!("{url}?token="))
            ));
            lines.push(String::from(
                "# A push:   switchboard push user alice --event hello --data 1",
            ));
        }
        lines
    }
}

/// Text as one word of a POSIX shell.
pub(crate) fn quoted(text: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,@".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(format!("'{}'", text.replace('\'', r"'\''")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_a_quoted_text_as_it_was() {
        for text in [
            "/etc/a.b",
            "",
            "a b",
            "it's",
            "$HOME `id` \\ \"",
            "~",
            "*",
            "[::1]:7",
            "a\nb",
            "ü;#",
        ] {
            let script = format!("printf '<%s>' {}", quoted(text));
            let output = std::process::Command::new("sh")
                .args(["-c", &script])
                .output()
                .unwrap();
            assert_eq!(
                String::from_utf8(output.stdout).unwrap(),
                format!("<{text}>")
            );
        }
    }
}
