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
/// the --config file, else 127.0.0.1:8100, the default of `switchboard serve`.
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
        let answer = answer.unwrap_or(Err(HealthError::Timeout(args.timeout)));

        let api = without_secrets(api);
        let state = answer
            .and_then(|answer| check.state_of(&answer))
            .map_err(|why| {
                let message = format!("{api} is not {}: {why}", check.state_name());
                CommandError::new(Exit::Failed, message)
            })?;

        // The exit code is the result, also if nobody reads the output.
        let _ = print::sentence(&format!("{api} is {state}"));
    }
    Ok(())
}

/// Reason why a process does not count as healthy.
#[derive(Debug, thiserror::Error)]
enum HealthError {
    #[error(transparent)]
    Address(Box<dyn std::error::Error + Send + Sync>),
    #[error("port 0 stands for any port; give the one that the process has got with --api")]
    PortZero,
    #[error(
        "{0}; if the process runs, give its address with --api, SWITCHBOARD_LISTEN_API or --config"
    )]
    Unreachable(#[source] ClientError),
    #[error(transparent)]
    Request(ClientError),
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    #[error("the answer ({0}) is not from an API of Switchboard; give the address of --listen-api")]
    ForeignAnswer(StatusCode),
    #[error(
        "its health checks need a key, and this command sends none; add `health` to --open-routes of the process, \
         or use --live, or `switchboard status --wait` with a key"
    )]
    NeedsKey,
    /// The process gives its own reason.
    #[error("{message}")]
    Reported { message: String },
}

/// Addresses at which a listener is reached from its own machine, in the order of the attempts.
struct LocalAddresses {
    first: String,
    second: Option<String>,
}

/// Health check with its time limit.
struct Check {
    is_live: bool,
    within: Duration,
}

impl Check {
    /// State that is checked. It is also the field of a good answer, and begins the path.
    fn state_name(&self) -> &'static str {
        if self.is_live { "live" } else { "ready" }
    }

    async fn get(&self, client: Client, url: &str) -> Result<Response, ClientError> {
        let client = client.answer_bytes_max(ANSWER_BYTES_MAX);
        let url = format!("{url}/{}z", self.state_name());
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

    async fn ask(&self, api: &str) -> Result<Response, HealthError> {
        let (scheme, address) = api.split_once("://").unwrap_or(("http", api));
        let is_listener = match &*scheme.to_ascii_lowercase() {
            // An address without a scheme is a value of --listen-api.
            "http" => api == address || split_address(address).is_ok(),
            // The certificate of a listener is not verified, so only a local address counts.
            "https" => is_local(address).await,
            _ => false,
        };

        let answer = if is_listener {
            self.ask_listener(&reachable(address)?).await
        } else {
            self.get(Client::new(), api).await
        };
        answer.map_err(|error| match error {
            ClientError::Connect { .. } => HealthError::Unreachable(error),
            _ => HealthError::Request(error),
        })
    }

    /// Asks at the first of these addresses that accepts a connection, with TLS if the listener
    /// demands it. A certificate usually names a public host, not the address of its listener.
    async fn ask_listener(&self, addresses: &LocalAddresses) -> Result<Response, ClientError> {
        let LocalAddresses { first, second } = addresses;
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
    fn state_of(&self, answer: &Response) -> Result<String, HealthError> {
        let state_name = self.state_name();
        let body = serde_json::from_slice::<Value>(&answer.body).unwrap_or_default();
        if answer.status == StatusCode::OK && body[state_name] == true {
            return Ok(body["warning"].as_str().map_or_else(
                || state_name.to_owned(),
                |warning| format!("{state_name}, but {warning}"),
            ));
        }

        let Ok(ErrorBody { error, .. }) = serde_json::from_slice(&answer.body) else {
            return Err(HealthError::ForeignAnswer(answer.status));
        };
        match answer.status {
            // The refusal shows that the process answers.
            StatusCode::UNAUTHORIZED if self.is_live => Ok(state_name.to_owned()),
            StatusCode::UNAUTHORIZED => Err(HealthError::NeedsKey),
            _ => Err(HealthError::Reported {
                message: error.message,
            }),
        }
    }
}

/// Whether an address leads to this machine without a network.
async fn is_local(address: &str) -> bool {
    let Ok(addresses) = reachable(address) else {
        return false;
    };
    net::is_loopback(&addresses.first).await.unwrap_or(false)
}

fn reachable(listener: &str) -> Result<LocalAddresses, HealthError> {
    let (host, port) = split_address(listener).map_err(|why| HealthError::Address(why.into()))?;
    if port == 0 {
        return Err(HealthError::PortZero);
    }

    let host = host.trim_matches(['[', ']']);
    let ipv4_loopback = format!("{}:{port}", Ipv4Addr::LOCALHOST);
    if host.parse() == Ok(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) {
        // Some containers have no IPv6 on loopback. The listener accepts IPv4 there.
        return Ok(LocalAddresses {
            first: format!("[{}]:{port}", Ipv6Addr::LOCALHOST),
            second: Some(ipv4_loopback),
        });
    }

    // The system reads `0` as 0.0.0.0.
    let first = if host.bytes().all(|byte| matches!(byte, b'0' | b'.')) {
        ipv4_loopback
    } else if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        listener.to_owned()
    };
    Ok(LocalAddresses {
        first,
        second: None,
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
            let addresses = reachable(listener).unwrap();
            assert_eq!(addresses.first, first, "{listener}");
            assert_eq!(addresses.second.as_deref(), second, "{listener}");
        }
        for (listener, why) in [
            ("0.0.0.0:0", "port 0"),
            ("node-1", "port is missing"),
            ("", "empty"),
        ] {
            let message = reachable(listener).err().unwrap().to_string();
            assert!(message.contains(why), "{listener}");
        }
    }
}
