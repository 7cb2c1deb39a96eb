//! HTTP/1.1 over the sockets of [`net`](crate::net): a server with limits, and a client.
//!
//! - [`serve`] serves any router. All connections have the same limits and the same orderly end.
//! - [`Proxies`] are trusted load balancers in front of a listener, which name the client of a
//!   request.
//! - [`Client`] sends requests to other processes and services, encrypted for `https://` URLs.
//!   [`Authorities`] are further certificate authorities that it trusts.
//! - [`Destinations`] is the rule for requests to URLs that callers name.

mod activity;
mod addresses;
mod client;
mod cluster_listeners;
mod credentials;
mod destinations;
mod dialer;
mod proxies;
mod refusals;
mod request_body;
mod serve;
mod socket;
mod takeover;
#[cfg(test)]
mod tests;
mod tls;
mod wrong_port;

pub use addresses::is_public;
pub use client::{Client, ClientError, PeerKind, Response, ResponseStream, check_url};
pub use cluster_listeners::ListAddresses;
pub use credentials::{
    HeadersError, SIGNING_KEYS, location_of, open_url, seal_url, with_headers, without_password,
    without_secrets,
};
pub use destinations::{AllowedDestination, Destinations, ForbiddenDestination};
pub use dialer::DialFn;
pub use proxies::{Network, Proxies, begins_header as begins_proxy_header};
pub use refusals::warn_of_proxy_header;
pub use serve::{ListenerInfo, LongTargets, Responder, ServeLimits, serve, serve_stream};
pub use socket::Socket;
pub use takeover::taking_over;
pub use tls::{Authorities, AuthoritiesError, connect_encrypted, connect_unverified};
pub use wrong_port::{WRONG_PORT_HEADER, answer_at_peer_port, check_port};
