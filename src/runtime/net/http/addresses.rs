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
