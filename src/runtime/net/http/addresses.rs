//! Addresses that URLs and host names lead to.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use axum::http::Uri;
use axum::http::uri::Scheme;
use futures_util::future::BoxFuture;

/// First groups of the IPv6 addresses that a NAT64 gateway translates. The last two groups contain
/// the IPv4 address.
const NAT64: [u16; 2] = [0x64, 0xff9b];

/// Function that resolves `host:port`.
pub(super) type ResolveFn =
    Arc<dyn Fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> + Send + Sync>;

/// Address of the server, `host:port`.
pub(super) fn address_of(uri: &Uri) -> String {
    let default_port = if uri.scheme() == Some(&Scheme::HTTPS) {
        443
    } else {
        80
    };
    format!(
        "{}:{}",
        uri.host().unwrap_or_default(),
        uri.port_u16().unwrap_or(default_port)
    )
}

/// Resolves `host:port`. A simulated network has no names.
pub(super) async fn resolve(address: String) -> io::Result<Vec<SocketAddr>> {
    #[cfg(feature = "simulation")]
    if crate::simulation::world().is_some() {
        return address
            .parse()
            .map(|address| vec![address])
            .map_err(io::Error::other);
    }

    Ok(tokio::net::lookup_host(address).await?.collect())
}

/// Address at which packets to `ip` arrive: the IPv4 address, if `ip` only contains one.
pub(super) fn translated(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(v6) => {
            let [.., a, b, c, d] = v6.octets();
            if v6.segments().starts_with(&NAT64) {
                Ipv4Addr::new(a, b, c, d).into()
            } else {
                v6.into()
            }
        }
        v4 => v4,
    }
}

/// Whether an address belongs to the internet, and not to a machine or a private network.
pub fn is_public(ip: IpAddr) -> bool {
    match translated(ip) {
        IpAddr::V4(v4) => !matches!(
            v4.octets(),
            [0 | 10 | 127 | 224.., ..]
                | [100, 64..=127, ..]
                | [169, 254, ..]
                | [172, 16..=31, ..]
                | [192, 0, 0, _]
                | [192, 168, ..]
                | [198, 18..=19, ..]
        ),
        IpAddr::V6(v6) => matches!(v6.segments(), [0x2000..=0x3fff, ..]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_public_in_none_of_the_private_forms() {
        let private = "0.1.2.3 10.0.0.1 100.64.0.1 127.0.0.2 169.254.0.1 172.31.0.1 192.168.0.1 \
                       ::1 fd00::1 fe80::1 ::ffff:10.0.0.1 64:ff9b::a00:1";
        for ip in private.split(' ') {
            assert!(!is_public(ip.parse().unwrap()), "{ip}");
        }
        for ip in ["192.0.2.1", "172.32.0.1", "2001:db8::1", "::ffff:192.0.2.1"] {
            assert!(is_public(ip.parse().unwrap()), "{ip}");
        }
    }
}
