//! Settings of the upstream and authorization services.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use axum::http::HeaderName;
use switchboard_api::signature::{Signer, random_secret};
use switchboard_runtime::file_changes::Reloadable;

/// Settings of the services that a gateway calls.
#[derive(Debug, Clone)]
pub struct UpstreamSettings {
    /// URL of the upstream service, `--upstream-url`. Without one the gateway refuses `send`.
    pub url: Option<String>,
    /// Events that the upstream service receives, `--upstream-events`. The default is only `send`,
    /// because the notices of many clients that reconnect at once could overload a service that
    /// does not need them.
    pub events: Vec<UpstreamEvent>,
    /// URL of the authorization service, `--connect-url`. Without one the gateway checks tokens, if
    /// these are configured.
    pub connect_url: Option<String>,
    /// Further headers of a client that the authorization service receives, `--connect-headers`.
    pub connect_headers: Vec<HeaderName>,
    /// Query parameters that this service receives, `--connect-query`.
    pub connect_query: Vec<String>,
    /// Signs the requests, `--upstream-secret-file`. The default has a random secret.
    pub signer: Reloadable<Signer>,
    /// Longest time from the receipt of a message to the response of the service,
    /// `--upstream-timeout`. The default is longer than people usually wait.
    pub timeout: Duration,
    /// Limits of waiting and concurrent requests.
    pub limits: UpstreamLimits,
}

/// Limits of waiting and concurrent posts.
#[derive(Debug, Clone)]
pub struct UpstreamLimits {
    /// Waiting messages of one connection. A client beyond this limit sends faster than the service
    /// responds.
    pub of_connection_max: usize,
    /// Waiting messages of all connections. With 10 ms per response the last one waits for 0.6 s.
    pub waiting_max: usize,
    /// Total size of waiting messages in bytes, because single messages may be much larger than
    /// usual.
    pub bytes_max: usize,
    /// Waiting notices about clients. The limit covers all clients that disconnect at once when a
    /// network fails.
    pub notices_max: usize,
    /// Clients that wait for the authorization service. With 10 ms per response the last one waits
    /// for 160 ms.
    pub connecting_max: usize,
    /// Concurrent requests to one service. With 10 ms per response these are 25,000 per second.
    pub under_way_max: usize,
}

/// Event that the upstream service can receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpstreamEvent {
    /// A client sends a message.
    Send,
    /// A client was welcomed, or its connection has a new id.
    Connect,
    /// A client has disconnected.
    Disconnect,
}

/// Name in settings.
impl fmt::Display for UpstreamEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Send => "send",
            Self::Connect => "connect",
            Self::Disconnect => "disconnect",
        })
    }
}

impl FromStr for UpstreamEvent {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = [Self::Send, Self::Connect, Self::Disconnect]
            .into_iter()
            .find(|event| event.to_string() == text);
        named.ok_or_else(|| String::from("it is a list of send, connect and disconnect"))
    }
}

impl Default for UpstreamSettings {
    fn default() -> Self {
        Self {
            url: None,
            connect_url: None,
            connect_headers: Vec::new(),
            connect_query: Vec::new(),
            events: vec![UpstreamEvent::Send],
            signer: Signer::new(&random_secret())
                .expect("the secret is base64")
                .into(),
            timeout: Duration::from_secs(5),
            limits: UpstreamLimits::default(),
        }
    }
}

impl Default for UpstreamLimits {
    fn default() -> Self {
        Self {
            of_connection_max: 64,
            waiting_max: 16_384,
            bytes_max: 64 << 20,
            notices_max: 65_536,
            connecting_max: 4096,
            under_way_max: 256,
        }
    }
}
