//! Network path of a session stream.
//!
//! On a direct path, a closed stream shows that its process has ended. A proxy also closes streams
//! when it restarts. So a path counts as direct only if an address proves it.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::Request;
use axum::http::header::HOST;
use axum::http::uri::Authority;
use switchboard_runtime::net::http::ListenerInfo;

/// Headers that only a proxy adds.
const PROXY_HEADERS: [&str; 6] = [
    "forwarded",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
];

/// Path of a stream, as its carrier sees it.
#[derive(Debug)]
pub(super) struct Path {
    /// Other end of the TCP connection, and the address of its listener. `None` if a header
    /// reveals a proxy.
    ends: Option<(SocketAddr, SocketAddr)>,
    /// Value of the header `Host`.
    host: Option<String>,
    /// Address of the API that this gateway advertises.
    advertised: Option<Arc<str>>,
}

impl Path {
    pub(super) fn of(request: &Request, advertised: Option<Arc<str>>) -> Self {
        let headers = request.headers();
        let has_proxy = PROXY_HEADERS.iter().any(|name| headers.contains_key(*name));
        let listener = request.extensions().get::<Arc<ListenerInfo>>();
        let ends = listener.and_then(|listener| Some((listener.peer, listener.address?)));
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());

        Self {
            ends: ends.filter(|_| !has_proxy),
            host: host.map(str::to_owned),
            advertised,
        }
    }

    /// Whether the process holds the other end of the TCP connection. `socket` is an end of its
    /// socket, as the process sees it. Without one, `Host` names the end that it has dialed, unless
    /// a proxy has rewritten that header.
    pub(super) fn is_direct(&self, socket: Option<&str>) -> bool {
        let Some((peer, listener)) = self.ends else {
            return false;
        };
        let Some(end) = socket.or(self.host.as_deref()) else {
            return false;
        };

        let is_advertised = |own: &str| own.eq_ignore_ascii_case(end);
        if self.advertised.as_deref().is_some_and(is_advertised) {
            return true;
        }

        let Some(end) = address_of(end) else {
            return false;
        };
        let peer = canonical(peer);
        let listener = canonical(listener);

        // No other process of this host can have the port of a listener on all addresses.
        let is_local_listener = listener.ip().is_unspecified()
            && listener.port() == end.port()
            && end.ip().is_loopback()
            && peer.ip().is_loopback();
        end == peer || end == listener || is_local_listener
    }
}

/// Address of `host:port`, if it needs no name server.
fn address_of(end: &str) -> Option<SocketAddr> {
    if let Ok(address) = end.parse() {
        return Some(canonical(address));
    }

    let authority: Authority = end.parse().ok()?;
    let port = authority.port_u16()?;
    let is_local = authority.host().eq_ignore_ascii_case("localhost");
    is_local.then(|| SocketAddr::new(IpAddr::from([127, 0, 0, 1]), port))
}

/// A listener on `::` sees an IPv4 address in the form of IPv6, and scopes differ between hosts.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(peer: &str, listener: &str, host: &str) -> Path {
        Path {
            ends: Some((peer.parse().unwrap(), listener.parse().unwrap())),
            host: Some(host.into()),
            advertised: Some("gw-1.internal:8100".into()),
        }
    }

    #[test]
    fn the_end_of_the_process_proves_a_direct_path_whatever_it_has_dialed() {
        let mapped = path("[::ffff:10.0.0.5]:41234", "[::]:8100", "service:80");
        assert!(mapped.is_direct(Some("10.0.0.5:41234")));
        assert!(!mapped.is_direct(Some("10.0.0.5:41235")));
        assert!(!mapped.is_direct(Some("10.0.0.6:41234")));

        let v6 = path("[fd00::5]:41234", "[::]:8100", "service:80");
        assert!(v6.is_direct(Some("[FD00:0::5]:41234")));
    }

    #[test]
    fn a_dialed_address_proves_it_only_if_it_belongs_to_this_gateway() {
        for (peer, listener, dialed, is_direct) in [
            ("10.0.0.5:1", "10.0.0.7:8100", "10.0.0.7:8100", true),
            ("10.0.0.5:1", "10.0.0.7:8100", "10.0.0.8:8100", false),
            ("10.0.0.5:1", "10.0.0.7:8100", "10.0.0.7:8080", false),
            ("10.0.0.5:1", "0.0.0.0:8100", "GW-1.internal:8100", true),
            ("10.0.0.5:1", "0.0.0.0:8100", "balancer:8100", false),
            ("10.0.0.5:1", "0.0.0.0:8100", "localhost:8100", false),
            ("127.0.0.1:1", "0.0.0.0:8100", "localhost:8100", true),
            ("127.0.0.1:1", "127.0.0.1:8100", "LOCALHOST:8100", true),
            ("127.0.0.1:1", "127.0.0.2:8100", "localhost:8100", false),
            ("127.0.0.1:1", "0.0.0.0:8100", "localhost", false),
            ("127.0.0.1:1", "0.0.0.0:8100", "", false),
        ] {
            let by_header = path(peer, listener, dialed).is_direct(None);
            let by_field = path(peer, listener, listener).is_direct(Some(dialed));
            assert_eq!(
                [by_header, by_field],
                [is_direct; 2],
                "{dialed} at {listener}"
            );
        }
    }
}
