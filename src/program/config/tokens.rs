//! Flags for the authentication of clients by tokens, for gateways and the development cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use switchboard_api::pattern::Pattern;
use switchboard_gateway::tokens::{JwksLocation, JwksSource, KeyError, KeySet, Secret, Settings};
use switchboard_runtime::file_changes::Reloadable;
use switchboard_runtime::net::http::{check_url, without_secrets};
use switchboard_runtime::net::read_text;
use switchboard_runtime::secret_file::SecretFile;

use super::ConfigError;
use super::origins::client_origins;
use super::units::{duration, time_text};

/// Shortest interval between reloads of a key set.
const REFRESH_MIN: Duration = Duration::from_secs(10);

/// Maximum tolerated clock difference. A larger one would make the expiry of tokens meaningless.
const LEEWAY_MAX: Duration = Duration::from_secs(300);

/// Settings for tokens of clients, and for the origins of their web pages.
#[derive(Debug, Clone, Args)]
pub struct TokenArgs {
    /// Files with the shared secret of tokens (HS256, HS384, HS512). While you change it, put the
    /// old and the new one on two lines
    #[arg(
        long,
        value_name = "FILE,…",
        env = "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE",
        value_delimiter = ','
    )]
    pub client_token_hmac_secret_file: Vec<PathBuf>,

    /// The secret itself. Prefer the environment variable, because other users of this machine can
    /// read flags
    #[arg(
        long,
        value_name = "SECRET",
        env = "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_KEY",
        hide_env_values = true,
        hide_default_value = true
    )]
    pub client_token_hmac_secret_key: Option<Secret>,

    /// Files with the public key of the token issuer, in PEM: RSA, P-256, P-384 or Ed25519
    #[arg(
        long,
        value_name = "FILE,…",
        env = "SWITCHBOARD_CLIENT_TOKEN_PUBLIC_KEY_FILE",
        value_delimiter = ','
    )]
    pub client_token_public_key_file: Vec<PathBuf>,

    /// File with a JSON Web Key Set. Reloaded when a token names an unknown key
    #[arg(long, value_name = "FILE", env = "SWITCHBOARD_CLIENT_TOKEN_JWKS_FILE")]
    pub client_token_jwks_file: Option<PathBuf>,

    /// URL of a JSON Web Key Set. Reloaded when a token names an unknown key
    #[arg(long, value_name = "URL", env = "SWITCHBOARD_CLIENT_TOKEN_JWKS_URL")]
    pub client_token_jwks_url: Option<String>,

    /// Interval between regular reloads of the JSON Web Key Set
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_CLIENT_TOKEN_JWKS_REFRESH", default_value = "5m", value_parser = duration)]
    pub client_token_jwks_refresh: Duration,

    /// Accept only tokens for one of these audiences (aud or azp); * is any. By default, only
    /// tokens without an audience are accepted
    #[arg(
        long,
        value_name = "NAME,…",
        env = "SWITCHBOARD_CLIENT_TOKEN_AUDIENCE",
        value_delimiter = ','
    )]
    pub client_token_audience: Vec<String>,

    /// Accept only tokens from one of these issuers (iss)
    #[arg(
        long,
        value_name = "NAME,…",
        env = "SWITCHBOARD_CLIENT_TOKEN_ISSUER",
        value_delimiter = ','
    )]
    pub client_token_issuer: Vec<String>,

    /// Claim that contains the user
    #[arg(long, value_name = "CLAIM", env = "SWITCHBOARD_CLIENT_TOKEN_USER_CLAIM", default_value = Settings::default().user_claim)]
    pub client_token_user_claim: String,

    /// Claim that contains the app
    #[arg(long, value_name = "CLAIM", env = "SWITCHBOARD_CLIENT_TOKEN_APP_CLAIM", default_value = Settings::default().app_claim)]
    pub client_token_app_claim: String,

    /// Tolerated difference between the clocks of the token issuer and of this machine
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_CLIENT_TOKEN_LEEWAY", default_value = time_text(Settings::default().leeway), value_parser = duration)]
    pub client_token_leeway: Duration,

    /// Origins of web pages that may connect, such as https://*.example.com; * matches any
    /// characters. By default all may, but only pages of the gateway's own origin with cookies
    #[arg(
        long,
        value_name = "ORIGIN,…",
        env = "SWITCHBOARD_CLIENT_ALLOWED_ORIGINS",
        value_delimiter = ','
    )]
    pub client_allowed_origins: Vec<String>,
}

impl TokenArgs {
    /// Checks the settings and loads the keys; `None` if no key is configured.
    ///
    /// # Errors
    /// The first invalid setting, or the first file without a valid key.
    pub(super) async fn settings(&self) -> Result<Option<Settings>, ConfigError> {
        let secrets = self.client_token_hmac_secret_file.iter();
        let files = secrets.chain(&self.client_token_public_key_file).cloned();
        let args = self.clone();
        let paths = self.client_token_hmac_secret_file.iter();
        let secret_files: Vec<_> = paths.map(|path| SecretFile::of_several(path)).collect();
        let keys = Reloadable::read(files.collect(), move || Ok(args.keys(&secret_files)?))?;

        let jwks = self.jwks().await?;
        if keys.current().is_empty() && jwks.is_none() {
            let Some(flag) = self.flag_that_needs_keys() else {
                return Ok(None);
            };
            return Err(ConfigError(format!(
                "--{flag} is about tokens, but no key is configured to check them with: give \
                 --client-token-hmac-secret-file, --client-token-public-key-file, --client-token-jwks-file or \
                 --client-token-jwks-url"
            )));
        }
        if self.client_token_leeway > LEEWAY_MAX {
            let given = self.client_token_leeway;
            return Err(ConfigError(format!(
                "--client-token-leeway is at most {LEEWAY_MAX:?}, not {given:?}"
            )));
        }

        Ok(Some(Settings {
            keys,
            jwks,
            audience: self.client_token_audience.clone(),
            issuer: self.client_token_issuer.clone(),
            user_claim: self.client_token_user_claim.clone(),
            app_claim: self.client_token_app_claim.clone(),
            leeway: self.client_token_leeway,
        }))
    }

    /// Reads the secrets and the public keys.
    fn keys(&self, secret_files: &[SecretFile]) -> Result<KeySet, ConfigError> {
        let mut keys = KeySet::default();
        for file in secret_files {
            keys.add(KeySet::of_file(file).map_err(|error| match error {
                KeyError::File(_) => unread("client-token-hmac-secret-file", &error),
                _ => refused("client-token-hmac-secret-file", file.path(), &error),
            })?);
        }
        if let Some(secret) = &self.client_token_hmac_secret_key {
            let named =
                |error: KeyError| ConfigError(format!("--client-token-hmac-secret-key: {error}"));
            keys.add(KeySet::shared(secret.reveal()).map_err(named)?);
        }
        for path in &self.client_token_public_key_file {
            let pem =
                read_text(path).map_err(|error| unread("client-token-public-key-file", &error))?;
            let named = |error: KeyError| refused("client-token-public-key-file", path, &error);
            keys.add(KeySet::public_pem(pem.as_bytes()).map_err(named)?);
        }
        Ok(keys)
    }

    /// Whether a setting names a key for tokens.
    pub(super) fn has_keys(&self) -> bool {
        !self.client_token_hmac_secret_file.is_empty()
            || self.client_token_hmac_secret_key.is_some()
            || !self.client_token_public_key_file.is_empty()
            || self.client_token_jwks_file.is_some()
            || self.client_token_jwks_url.is_some()
    }

    /// Allowed origins; `None` if all are allowed.
    pub(super) fn origins(&self) -> Result<Option<Vec<Pattern>>, ConfigError> {
        client_origins(&self.client_allowed_origins)
    }

    async fn jwks(&self) -> Result<Option<JwksSource>, ConfigError> {
        let at = match (&self.client_token_jwks_file, &self.client_token_jwks_url) {
            (Some(_), Some(_)) => {
                return Err(ConfigError(String::from(
                    "--client-token-jwks-file and --client-token-jwks-url are both given, and one key set is followed; \
                     leave one out",
                )));
            }
            (Some(path), None) => JwksLocation::File(path.clone()),
            (None, Some(url)) => {
                check_url(url)
                    .map_err(|error| ConfigError(format!("--client-token-jwks-url: {error}")))?;
                JwksLocation::Url(url.clone())
            }
            (None, None) => return Ok(None),
        };

        if self.client_token_jwks_refresh < REFRESH_MIN {
            return Err(ConfigError(format!(
                "--client-token-jwks-refresh is at least {REFRESH_MIN:?}"
            )));
        }

        // A URL may be temporarily unreachable when this process starts. A missing or invalid file
        // is a mistake.
        if let JwksLocation::File(path) = &at {
            at.load()
                .await
                .map_err(|why| refused("client-token-jwks-file", path, &why))?;
        }

        Ok(Some(JwksSource {
            at,
            refresh: self.client_token_jwks_refresh,
        }))
    }

    /// Advice for settings that are valid, but probably not intended.
    pub fn advice(&self) -> Option<String> {
        let url = without_secrets(self.client_token_jwks_url.as_ref()?);
        if !self.client_token_audience.is_empty() {
            return None;
        }

        Some(format!(
            "--client-token-jwks-url {url} is given without --client-token-audience: others may have their tokens signed with \
             the same keys. Tokens that name an audience (`aud`) are refused until it is given, such as the id of the project \
             with Firebase, or that of the application with Auth0 and Cognito"
        ))
    }

    /// Flag that has no effect without a key for checking tokens.
    fn flag_that_needs_keys(&self) -> Option<&'static str> {
        if !self.client_token_audience.is_empty() {
            Some("client-token-audience")
        } else if !self.client_token_issuer.is_empty() {
            Some("client-token-issuer")
        } else {
            None
        }
    }
}

/// Error for an unreadable file. `error` names the file.
fn unread(flag: &str, error: &impl std::fmt::Display) -> ConfigError {
    ConfigError(format!("--{flag}: {error}"))
}

fn refused(flag: &str, path: &Path, why: &impl std::fmt::Display) -> ConfigError {
    ConfigError(format!("--{flag} {} can't be used: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use clap::Parser;
    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData};
    use serde_json::{Map, json};

    use super::*;
    use switchboard_gateway::tokens::{Minter, Verifier};

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: TokenArgs,
    }

    const SECRET: &str = "0123456789abcdef0123456789abcdef";

    fn args(flags: &[&str]) -> TokenArgs {
        Line::try_parse_from(["gateway"].iter().chain(flags))
            .unwrap()
            .args
    }

    fn file(text: &str) -> tempfile::NamedTempFile {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file
    }

    async fn refused(flags: &[&str]) -> String {
        args(flags).settings().await.unwrap_err().0
    }

    #[tokio::test]
    async fn a_secret_comes_from_a_file_or_the_environment_and_is_never_shown() {
        assert!(
            args(&[]).settings().await.unwrap().is_none(),
            "nothing is asked for unless configured"
        );
        let with_newline = file(&format!("{SECRET}\n"));
        let path = with_newline.path().to_str().unwrap();
        let given = args(&[
            "--client-token-hmac-secret-file",
            path,
            "--client-token-hmac-secret-key",
            SECRET,
        ]);
        assert!(!format!("{given:?}").contains(SECRET));
        let settings = given.settings().await.unwrap().unwrap();
        assert_eq!(
            settings.keys.current().len(),
            6,
            "each also with the ends of a line"
        );
        let defaults = Settings {
            keys: settings.keys.clone(),
            ..Settings::default()
        };
        assert_eq!(format!("{settings:?}"), format!("{defaults:?}"));
        assert!(!format!("{settings:?}").contains("0123"));
        assert!(
            args(&["--client-token-jwks-url", "https://example.com/jwks"])
                .settings()
                .await
                .unwrap()
                .is_some()
        );
        let short = refused(&["--client-token-hmac-secret-key", "secret"]).await;
        assert!(
            short.contains("6 bytes") && short.contains("at least 32"),
            "{short}"
        );
    }

    #[tokio::test]
    async fn what_can_not_be_used_is_named_with_the_reason() {
        let nonsense = file("nonsense");
        let path = nonsense.path().to_str().unwrap();
        for (flags, why) in [
            (
                &["--client-token-public-key-file", path][..],
                "no public key",
            ),
            (&["--client-token-jwks-file", path], "no JSON Web Key Set"),
            (&["--client-token-hmac-secret-file", path], "at least 32"),
            (
                &["--client-token-hmac-secret-file", "missing"],
                "--client-token-hmac-secret-file: missing can't be read",
            ),
            (
                &["--client-token-jwks-url", "example.com/jwks"],
                "must begin with http:// or https://",
            ),
            (
                &[
                    "--client-token-jwks-url",
                    "http://x/",
                    "--client-token-jwks-refresh",
                    "1s",
                ],
                "at least 10s",
            ),
            (
                &[
                    "--client-token-jwks-url",
                    "http://x/",
                    "--client-token-jwks-file",
                    path,
                ],
                "leave one out",
            ),
            (
                &["--client-token-audience", "web"],
                "--client-token-audience is about tokens",
            ),
            (
                &[
                    "--client-token-hmac-secret-key",
                    SECRET,
                    "--client-token-leeway",
                    "1h",
                ],
                "at most 300s",
            ),
        ] {
            let refused = refused(flags).await;
            assert!(refused.contains(why), "{refused}");
        }
    }

    #[tokio::test]
    async fn a_secret_signs_with_and_without_the_end_of_its_line() {
        let exp = switchboard_runtime::clock::wall_ms() / 1000 + 60;
        let claims = Map::from_iter([("sub".into(), "a".into()), ("exp".into(), exp.into())]);
        let signed = |secret: &str| {
            Minter::secret(secret.as_bytes(), None)
                .unwrap()
                .mint(&claims)
        };

        let text = format!("\u{feff}# ours\r\n {SECRET} \r\n");
        let in_file = file(&text);
        for flags in [
            ["--client-token-hmac-secret-key", &format!("{SECRET}\n")],
            [
                "--client-token-hmac-secret-file",
                in_file.path().to_str().unwrap(),
            ],
        ] {
            let settings = args(&flags).settings().await.unwrap().unwrap();
            let verifier = Verifier::new(settings, &"test".into());
            for end in ["", "\n", "\r\n"] {
                verifier
                    .verify(&signed(&format!("{SECRET}{end}")))
                    .await
                    .unwrap();
            }
            verifier.verify(&signed(&text)).await.unwrap_err();
        }
    }

    #[tokio::test]
    async fn a_public_key_is_no_secret_and_its_own_setting_is_named() {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let number = |of: std::ops::Range<usize>| URL_SAFE_NO_PAD.encode(&pair.der_bytes()[of]);
        let jwk = json!({ "kty": "EC", "crv": "P-256", "x": number(1..33), "y": number(33..65) });
        let pem = pair.public_key_pem();
        let set = json!({ "keys": [&jwk] }).to_string();
        for (text, setting) in [
            (pem.clone(), "--client-token-public-key-file"),
            (jwk.to_string(), "--client-token-jwks-file"),
            (set.clone(), "--client-token-jwks-file"),
        ] {
            let in_file = file(&text);
            let path = in_file.path().to_str().unwrap();
            for (flag, value) in [
                ("--client-token-hmac-secret-file", path),
                ("--client-token-hmac-secret-key", &text),
            ] {
                let refused = refused(&[&format!("{flag}={value}")]).await;
                assert!(
                    refused.contains(flag) && refused.contains(setting),
                    "{refused}"
                );
            }
        }
        // Keys and key sets may have a byte-order mark and Windows line ends.
        let windows = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let key = file(&windows(&pem));
        let set = file(&windows(&set));
        let flags = [
            "--client-token-public-key-file",
            key.path().to_str().unwrap(),
        ];
        assert!(args(&flags).settings().await.is_ok());
        assert!(
            args(&["--client-token-jwks-file", set.path().to_str().unwrap()])
                .settings()
                .await
                .is_ok()
        );
    }

    #[test]
    fn a_key_set_that_others_may_use_needs_an_audience() {
        let url = ["--client-token-jwks-url", "https://example.com/jwks"];
        assert!(
            args(&url)
                .advice()
                .unwrap()
                .contains("--client-token-audience")
        );
        assert_eq!(
            args(&[&url[..], &["--client-token-audience", "my-project"]].concat()).advice(),
            None
        );
        assert_eq!(
            args(&["--client-token-hmac-secret-key", SECRET]).advice(),
            None
        );
    }
}
