//! Flags for services that gateways call, for gateways and the development cluster.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use axum::http::HeaderName;
use clap::Args;
use switchboard_api::signature::Signer;
use switchboard_gateway::{UpstreamEvent, UpstreamSettings};
use switchboard_runtime::file_changes::Reloadable;
use switchboard_runtime::net::http::check_url;
use switchboard_runtime::secret_file::SecretFile;

use super::ConfigError;
use super::units::{duration, time_text};

/// Valid timeouts: at least a round trip of a network, and no longer than clients wait.
const TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(60);

/// Settings for services that gateways call with POST.
#[derive(Debug, Clone, Args)]
pub struct UpstreamArgs {
    /// URL of the service that receives `send` frames of clients
    #[arg(long, value_name = "URL", env = "SWITCHBOARD_UPSTREAM_URL")]
    pub upstream_url: Option<String>,

    /// URL of the service that decides who may connect, instead of tokens
    #[arg(long, value_name = "URL", env = "SWITCHBOARD_CONNECT_URL")]
    pub connect_url: Option<String>,

    /// Further headers of a client that the service at --connect-url receives
    #[arg(
        long,
        value_name = "NAME,…",
        env = "SWITCHBOARD_CONNECT_HEADERS",
        value_delimiter = ','
    )]
    pub connect_headers: Vec<String>,

    /// Query parameters of a client that the service at --connect-url receives
    #[arg(
        long,
        value_name = "NAME,…",
        env = "SWITCHBOARD_CONNECT_QUERY",
        value_delimiter = ','
    )]
    pub connect_query: Vec<String>,

    /// File with the secret that signs requests to both services, so that they can recognise
    /// gateways. A secured gateway needs it with either URL
    #[arg(long, value_name = "FILE", env = "SWITCHBOARD_UPSTREAM_SECRET_FILE")]
    pub upstream_secret_file: Option<PathBuf>,

    /// Events posted to the upstream: send, connect, disconnect
    #[arg(
        long,
        value_name = "EVENT,…",
        env = "SWITCHBOARD_UPSTREAM_EVENTS",
        value_delimiter = ',',
        default_values_t = UpstreamSettings::default().events
    )]
    pub upstream_events: Vec<UpstreamEvent>,

    /// Maximum time for an answer of either service
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_UPSTREAM_TIMEOUT", default_value = time_text(UpstreamSettings::default().timeout), value_parser = duration)]
    pub upstream_timeout: Duration,
}

impl UpstreamArgs {
    /// Whether a gateway would call a service without a secret that the service can know.
    pub(super) fn lacks_secret(&self) -> bool {
        let has_service = self.upstream_url.is_some() || self.connect_url.is_some();
        has_service && self.upstream_secret_file.is_none()
    }
    /// Checks the settings. `has_tokens` says whether clients are authenticated by tokens.
    ///
    /// # Errors
    /// The first invalid setting, with the reason.
    pub(super) fn settings(&self, has_tokens: bool) -> Result<UpstreamSettings, ConfigError> {
        for (flag, url) in [
            ("upstream-url", &self.upstream_url),
            ("connect-url", &self.connect_url),
        ] {
            if let Some(url) = url {
                check_url(url).map_err(|error| ConfigError(format!("--{flag}: {error}")))?;
            }
        }

        let refuse = |why: &str| Err(ConfigError(why.to_owned()));
        if self.connect_url.is_some() && has_tokens {
            return refuse(
                "--connect-url and --client-token-… are both given, but either a service decides who may connect or \
                 tokens do; leave one out",
            );
        }
        if !TIMEOUTS.contains(&self.upstream_timeout) {
            let shortest = TIMEOUTS.start();
            let longest = TIMEOUTS.end();
            let given = self.upstream_timeout;
            return Err(ConfigError(format!(
                "--upstream-timeout is {shortest:?} to {longest:?}, not {given:?}"
            )));
        }

        let headers = names(&self.connect_headers).map(header_name);
        let connect_headers = headers.collect::<Result<Vec<_>, _>>()?;
        let connect_query: Vec<_> = names(&self.connect_query).map(str::to_owned).collect();
        let has_selection = !connect_headers.is_empty() || !connect_query.is_empty();
        if has_selection && self.connect_url.is_none() {
            return refuse(
                "--connect-headers and --connect-query name what is posted to --connect-url: give that, too",
            );
        }

        let signer = match &self.upstream_secret_file {
            Some(path) => {
                let file = SecretFile::of_one(path);
                Reloadable::read(vec![path.clone()], move || Ok(signer(&file)?))?
            }
            None => UpstreamSettings::default().signer,
        };
        Ok(UpstreamSettings {
            url: self.upstream_url.clone(),
            connect_url: self.connect_url.clone(),
            connect_headers,
            connect_query,
            events: self.upstream_events.clone(),
            signer,
            timeout: self.upstream_timeout,
            ..UpstreamSettings::default()
        })
    }
}

/// Names in a list, without the spaces around them and without empty ones.
fn names(list: &[String]) -> impl Iterator<Item = &str> {
    let trimmed = list.iter().map(|name| name.trim());
    trimmed.filter(|name| !name.is_empty())
}

fn header_name(name: &str) -> Result<HeaderName, ConfigError> {
    let parsed = name.parse().ok().filter(|_| !name.contains('*'));
    parsed.ok_or_else(|| {
        ConfigError(format!(
            "--connect-headers: {name:?} is no name of a header; list whole names, such as x-api-key,authorization"
        ))
    })
}

fn signer(file: &SecretFile) -> Result<Signer, ConfigError> {
    let secrets = file
        .read()
        .map_err(|error| ConfigError(format!("--upstream-secret-file: {error}")))?;

    Signer::new(&secrets[0]).map_err(|why| {
        let path = file.path().display();
        ConfigError(format!(
            "--upstream-secret-file {path} can't be used: {why}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: UpstreamArgs,
    }

    fn settings(flags: &[&str]) -> Result<UpstreamSettings, String> {
        let line = Line::try_parse_from(["gateway"].iter().chain(flags))
            .map_err(|error| error.to_string())?;
        line.args.settings(false).map_err(|error| error.0)
    }

    #[test]
    fn an_upstream_has_a_url_and_may_have_a_secret() {
        let without = settings(&[]).unwrap();
        assert!(without.url.is_none() && without.events == [UpstreamEvent::Send]);
        let events = settings(&["--upstream-events", "connect,disconnect"])
            .unwrap()
            .events;
        assert_eq!(events, [UpstreamEvent::Connect, UpstreamEvent::Disconnect]);
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b"hush\n").unwrap();
        let path = file.path().to_str().unwrap();
        let given = settings(&[
            "--upstream-url",
            "https://a.example/in",
            "--upstream-secret-file",
            path,
        ])
        .unwrap();
        let signed = given.signer.current().sign("a", 1, b"x");
        let expected = Signer::new("hush").unwrap();
        assert_eq!(
            signed,
            expected.sign("a", 1, b"x"),
            "the end of the line is not part of it"
        );
        let mut empty = tempfile::NamedTempFile::new().unwrap();
        empty.write_all(b"\n").unwrap();
        for (flags, why) in [
            (
                &["--upstream-url", "a.example"][..],
                "must begin with http:// or https://",
            ),
            (
                &["--connect-url", "a.example"],
                "--connect-url: a.example can't be used",
            ),
            (
                &[
                    "--upstream-url",
                    "http://a",
                    "--upstream-secret-file",
                    empty.path().to_str().unwrap(),
                ],
                "is empty",
            ),
            (
                &[
                    "--upstream-url",
                    "http://a",
                    "--upstream-secret-file",
                    "missing",
                ],
                "missing can't be read",
            ),
            (
                &["--upstream-events", "all"],
                "a list of send, connect and disconnect",
            ),
            (&["--connect-headers", "X-Key: 1"], "no name of a header"),
            (&["--connect-headers", "x-*"], "list whole names"),
            (&["--connect-query", "tenant"], "posted to --connect-url"),
            (&["--upstream-timeout", "2m"], "10ms to 60s, not 120s"),
        ] {
            let refused = settings(flags).err().unwrap();
            assert!(refused.contains(why), "{refused}");
        }
    }
}
