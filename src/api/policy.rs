//! Settings of the API that are no limits: keys, origins, and facts for clients of goim.

use std::str::FromStr;
use std::time::Duration;

use axum::http::uri::Scheme;
use axum::http::{HeaderValue, Uri};

/// Whether requests need a key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KeyPolicy {
    /// No request needs a key, and keys in requests are ignored.
    #[default]
    Ignored,
    /// A request with a known key has the rights of the key, and every other request all rights.
    /// Callers get their keys one by one under this policy.
    Accepted,
    /// Every request needs a valid key.
    Required,
}

/// Policy for callers of the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccessPolicy {
    /// Whether requests need a key.
    pub keys: KeyPolicy,
    /// Whether `/livez` and `/readyz` need no key.
    pub open_health: bool,
    /// Whether `/metrics` needs no key.
    pub open_metrics: bool,
}

impl Default for AccessPolicy {
    fn default() -> Self {
        Self {
            keys: KeyPolicy::default(),
            open_health: true,
            open_metrics: false,
        }
    }
}

/// Origin of web pages that may call the API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// Any page. This gives pages no additional rights, because browsers do not add credentials:
    /// scripts send their own.
    Any,
    /// One origin, such as `https://app.example.com`, with its port unless it is the default.
    One(HeaderValue),
}

impl FromStr for Origin {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "*" {
            return Ok(Self::Any);
        }

        let is_web_url = text.parse::<Uri>().is_ok_and(|uri| {
            let is_web =
                uri.scheme() == Some(&Scheme::HTTP) || uri.scheme() == Some(&Scheme::HTTPS);
            let has_bare_host = uri
                .authority()
                .is_some_and(|authority| !authority.as_str().contains('@'));
            is_web && has_bare_host
        });
        let has_path = text.ends_with('/') || text.matches('/').count() != 2;

        match HeaderValue::from_str(text) {
            Ok(value) if is_web_url && !has_path => Ok(Self::One(value)),
            _ => Err(format!(
                "{text:?} is no origin: a scheme, a host and perhaps a port, such as https://app.example.com, or *"
            )),
        }
    }
}

/// Facts for clients in `/goim/nodes/weighted` that gateways do not announce to other processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GoimNodes {
    /// Port at which clients reach the TCP listeners of all gateways; 0: there are none.
    pub tcp_port: u16,
    /// Interval between heartbeats of a client.
    pub heartbeat: Duration,
    /// Number of intervals without a heartbeat after which a gateway closes the connection.
    pub heartbeat_max: u32,
}

impl Default for GoimNodes {
    /// Heartbeats of goim's own configuration.
    fn default() -> Self {
        Self {
            tcp_port: 0,
            heartbeat: Duration::from_secs(4 * 60),
            heartbeat_max: 2,
        }
    }
}
