//! URL of the store.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use percent_encoding::percent_decode_str;
use switchboard_redis::{Address, Dialer, Location};

/// Parameters with the files of a client certificate, named as in redis-py.
const CERTIFICATE: &str = "ssl_certfile=";
const KEY: &str = "ssl_keyfile=";

/// Parameter with which the operator accepts a server that can lose messages.
const ACCEPT_LOSS: &str = "accept_loss=";

/// URL of a single server, of Sentinels or of a Cluster. It is shown without secrets.
#[derive(Debug, Clone)]
pub struct RedisAddress {
    pub(super) dialer: Dialer,
    /// Whether a server takes messages also if it evicts keys or has no append-only file.
    pub(super) accepts_loss: bool,
}

impl FromStr for RedisAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (start, query) = text.trim().split_once('?').unwrap_or((text, ""));
        let file = |name: &str| {
            let value = query.split('&').find_map(|pair| pair.strip_prefix(name))?;
            Some(PathBuf::from(
                &*percent_decode_str(value).decode_utf8_lossy(),
            ))
        };

        let is_other = |pair: &&str| {
            !pair.is_empty()
                && ![CERTIFICATE, KEY, ACCEPT_LOSS]
                    .iter()
                    .any(|name| pair.starts_with(name))
        };
        let others = query
            .split('&')
            .filter(is_other)
            .collect::<Vec<_>>()
            .join("&");
        let address: Address = if others.is_empty() {
            start.parse()
        } else {
            format!("{start}?{others}").parse()
        }?;

        // An ignored parameter might have asked for encryption, or for another database.
        if matches!(address.location, Location::Tcp(_)) && !others.is_empty() {
            return Err(format!(
                "{}: its only parameters are accept_loss, ssl_certfile and ssl_keyfile; the database is the \
                 path, rediss:// encrypts, and --ca-file names a private authority",
                address.shown
            ));
        }

        let accepts_loss = match query
            .split('&')
            .find_map(|pair| pair.strip_prefix(ACCEPT_LOSS))
        {
            None => false,
            Some(value) => value
                .to_ascii_lowercase()
                .parse()
                .map_err(|_| format!("{}: accept_loss is true or false", address.shown))?,
        };
        let dialer = match (file(CERTIFICATE), file(KEY)) {
            (None, None) => Dialer::new(address),
            (Some(certificate), Some(key)) => Dialer::new(address)
                .with_certificate(certificate, key)
                .map_err(|error| error.to_string())?,
            _ => {
                return Err(format!(
                    "{}: ssl_certfile and ssl_keyfile go together",
                    address.shown
                ));
            }
        };
        Ok(Self {
            dialer,
            accepts_loss,
        })
    }
}

impl fmt::Display for RedisAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.dialer, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_parameter_is_ignored_and_no_password_is_shown() {
        for (url, why) in [
            ("redis://:hush@host?tls_enabled=true", "rediss://"),
            ("redis://host?password=hush", "only parameters"),
            ("redis://:hush?hush@host", "%3F"),
            ("redis://:hush@host?accept_loss=", "true or false"),
            ("rediss://:hush@host?ssl_certfile=a", "go together"),
            (
                "redis://:hush@host?ssl_certfile=a&ssl_keyfile=b",
                "needs rediss://",
            ),
            (
                "rediss+cluster://:hush@a?ssl_certfile=no%20file&addr=b&ssl_keyfile=b",
                "no file",
            ),
        ] {
            let refused = url.parse::<RedisAddress>().unwrap_err();
            assert!(
                refused.contains(why) && !refused.contains("hush"),
                "{refused}"
            );
        }
        let address: RedisAddress = "redis+sentinel://:hush@a/main?sentinel_password=hush\n"
            .parse()
            .unwrap();
        assert!(!format!("{address} {address:?}").contains("hush"));
    }
}
