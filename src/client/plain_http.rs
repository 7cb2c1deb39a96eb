//! Addresses to which a key may travel without TLS.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

/// Refuses an address of the internet.
pub(crate) fn check(ip: IpAddr) -> io::Result<()> {
    if !is_public(ip.to_canonical()) {
        return Ok(());
    }

    let why = format!(
        "{ip} is a public address, to which no key travels in plain HTTP; use https://, a private address, or a tunnel"
    );
    Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
}

fn is_public(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => {
            let [first, second, third, _] = v4.octets();
            let is_reserved = matches!(
                (first, second, third),
                (0 | 224.., ..) | (100, 64..=127, _) | (192, 0, 0) | (198, 18..=19, _)
            );
            !(is_reserved || v4.is_private() || v4.is_loopback() || v4.is_link_local())
        }
        IpAddr::V6(v6) => match (v6.segments(), v6.octets()) {
            // NAT64 translates these.
            ([0x64, 0xff9b, ..], [.., a, b, c, d]) => is_public(Ipv4Addr::new(a, b, c, d).into()),
            ([first, ..], _) => (0x2000..=0x3fff).contains(&first),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_private_addresses_pass() {
        for ip in [
            "10.0.0.1",
            "100.64.0.1",
            "::1",
            "fd00::1",
            "::ffff:127.0.0.1",
        ] {
            check(ip.parse().unwrap()).unwrap();
        }
        for ip in [
            "192.0.2.1",
            "2001:db8::1",
            "::ffff:192.0.2.1",
            "64:ff9b::c000:201",
        ] {
            check(ip.parse().unwrap()).unwrap_err();
        }
    }
}
