//! `switchboard health`: the health check of one process, for containers and supervisors.
//!
//! The verb reads no key and no profile, so it has nothing to disclose to a listener whose
//! certificate it does not check.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, Method, StatusCode};
use bytes::Bytes;
use clap::Args;
use serde_json::Value;
use switchboard_deadline::Deadline;
use switchboard_runtime::net::http::{
    Client, ClientError, Response, connect_unverified, without_secrets,
};
use switchboard_runtime::net::{self, split_address};
use switchboard_wire::http::ErrorBody;

use super::{CommandError, Exit, print, times};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard health                  # in a container with SWITCHBOARD_LISTEN_API
  switchboard health --config /etc/switchboard/gateway.toml
  switchboard health --live --api 127.0.0.1:7100"#;

/// Longest answer that is read, in bytes.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Check whether the process on this machine is ready. Needs no key
///
/// The exit code is 0 if the process is ready, and 1 in every other case, with the reason on
/// stderr. Without --api, the address is SWITCHBOARD_LISTEN_API, else listen_api of every role in
/// the --config file, else 127.0.0.1:8100, the default of `switchboard standalone`.
///
/// If --open-routes of the process lacks `health`, only --live can succeed.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct HealthArgs {
    /// Check only that the process answers. It does so without a majority, too
    #[arg(long)]
    pub live: bool,

    /// Address of the API, as in --listen-api, with or without TLS. Or a URL; its certificate is
    /// checked unless it leads to loopback
    #[arg(long, value_name = "HOST:PORT")]
    pub api: Option<String>,

    /// Maximum wait for all answers
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = times::time_limit)]
    pub timeout: Duration,
}

/// Checks the process at `--api`, or else all of those that listen at `own_apis`.
///
/// # Errors
/// The reason why a process is not healthy.
pub async fn run(args: &HealthArgs, own_apis: Vec<String>) -> Result<(), CommandError> {
    let check = Check {
        is_live: args.live,
        within: args.timeout,
    };
    let deadline = Deadline::after(args.timeout);
    for api in args.api.clone().map_or(own_apis, |api| vec![api]) {
        let api = api.trim().trim_end_matches('/');
        let answer = deadline.limit(check.ask(api)).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("no answer within {:?}", args.timeout)));
        let api = without_secrets(api);
        match answer.and_then(|answer| check.judge(&answer)) {
            // The exit code is the result, also if nobody reads the output.
            Ok(state) => drop(print::sentence(&format!("{api} is {state}"))),
            Err(why) => {
                return Err(CommandError::new(
                    Exit::Failed,
                    format!("{api} is not {}: {why}", check.word()),
                ));
            }
        }
    }
    Ok(())
}

/// Health check with its time limit.
struct Check {
    is_live: bool,
    within: Duration,
}

impl Check {
    /// State that is checked. It is also the field of a good answer, and begins the path.
    fn word(&self) -> &'static str {
        if self.is_live { "live" } else { "ready" }
    }

    async fn get(&self, client: Client, url: &str) -> Result<Response, ClientError> {
        let (client, url) = (
            client.answer_bytes_max(ANSWER_BYTES_MAX),
            format!("{url}/{}z", self.word()),
        );
        client
            .request(
                Method::GET,
                &url,
                HeaderMap::new(),
                Bytes::new(),
                self.within,
            )
            .await
    }

    async fn ask(&self, api: &str) -> Result<Response, String> {
        let (scheme, address) = api.split_once("://").unwrap_or(("http", api));
        let is_listener = match &*scheme.to_ascii_lowercase() {
            _ if api == address => true,
            "http" => split_address(address).is_ok(),
            "https" => is_local(address).await,
            _ => false,
        };
        let answer = if is_listener {
            self.ask_listener(&reachable(address)?).await
        } else {
            self.get(Client::new(), api).await
        };
        answer.map_err(|error| match error {
            ClientError::Connect { .. } => {
                format!("{error}; if the process runs, give its address with --api, SWITCHBOARD_LISTEN_API or --config")
            }
            _ => error.to_string(),
        })
    }

    /// Asks at the first of these addresses that accepts a connection, with TLS if the listener
    /// demands it. A certificate usually names a public host, not the address of its listener.
    async fn ask_listener(
        &self,
        (first, second): &(String, Option<String>),
    ) -> Result<Response, ClientError> {
        let url = |address: &str| format!("http://{address}");
        let (address, plain) = match (self.get(Client::new(), &url(first)).await, second) {
            (Err(ClientError::Connect { .. }), Some(second)) => {
                (second, self.get(Client::new(), &url(second)).await?)
            }
            (answer, _) => (first, answer?),
        };
        // A listener with TLS answers plain HTTP with 400.
        if plain.status != StatusCode::BAD_REQUEST {
            return Ok(plain);
        }
        let encrypting = Client::dialing(Arc::new(|address| {
            Box::pin(async move { connect_unverified(&address).await })
        }));
        self.get(encrypting, &url(address)).await
    }

    /// State of a healthy process for the output, or the reason why it is not healthy.
    fn judge(&self, answer: &Response) -> Result<String, String> {
        let (word, body) = (
            self.word(),
            serde_json::from_slice::<Value>(&answer.body).unwrap_or_default(),
        );
        if answer.status == StatusCode::OK && body[word] == true {
            return Ok(body["warning"].as_str().map_or_else(
                || word.to_owned(),
                |warning| format!("{word}, but {warning}"),
            ));
        }
        let Ok(ErrorBody { error, .. }) = serde_json::from_slice(&answer.body) else {
            let status = answer.status;
            return Err(format!(
                "the answer ({status}) is not from an API of Switchboard; give the address of --listen-api"
            ));
        };
        match answer.status {
            // The refusal shows that the process answers.
            StatusCode::UNAUTHORIZED if self.is_live => Ok(word.to_owned()),
            StatusCode::UNAUTHORIZED => Err(String::from(
                "its health checks need a key, and this command sends none; add `health` to --open-routes of the process, \
                 or use --live, or `switchboard status --wait` with a key",
            )),
            _ => Err(error.message),
        }
    }
}

/// Whether an address leads to this machine without a network.
async fn is_local(address: &str) -> bool {
    let Ok((address, _)) = reachable(address) else {
        return false;
    };
    net::is_loopback(&address).await.unwrap_or(false)
}

/// Address at which a listener is reached from its own machine, and another one to try after it.
fn reachable(listener: &str) -> Result<(String, Option<String>), String> {
    let (host, port) = split_address(listener)?;
    if port == 0 {
        return Err(String::from(
            "port 0 stands for any port; give the one that the process has got with --api",
        ));
    }
    let (host, four) = (
        host.trim_matches(['[', ']']),
        format!("{}:{port}", Ipv4Addr::LOCALHOST),
    );
    Ok(match host.parse::<IpAddr>() {
        // Some containers have no IPv6 on loopback. The listener accepts IPv4 there.
        Ok(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) => {
            (format!("[{}]:{port}", Ipv6Addr::LOCALHOST), Some(four))
        }
        // The system reads `0` as 0.0.0.0.
        _ if host.bytes().all(|byte| matches!(byte, b'0' | b'.')) => (four, None),
        _ if host.contains(':') => (format!("[{host}]:{port}"), None),
        _ => (listener.to_owned(), None),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_on_all_addresses_is_reached_at_loopback() {
        for (listener, first, second) in [
            ("0.0.0.0:7100", "127.0.0.1:7100", None),
            ("0:7100", "127.0.0.1:7100", None),
            ("[::]:7100", "[::1]:7100", Some("127.0.0.1:7100")),
            (":::7100", "[::1]:7100", Some("127.0.0.1:7100")),
            ("::1:7100", "[::1]:7100", None),
            ("10.0.0.7:7100", "10.0.0.7:7100", None),
            ("node-1:7100", "node-1:7100", None),
        ] {
            assert_eq!(
                reachable(listener),
                Ok((first.to_owned(), second.map(str::to_owned))),
                "{listener}"
            );
        }
        for (listener, why) in [
            ("0.0.0.0:0", "port 0"),
            ("node-1", "port is missing"),
            ("", "empty"),
        ] {
            assert!(reachable(listener).unwrap_err().contains(why), "{listener}");
        }
    }
}
