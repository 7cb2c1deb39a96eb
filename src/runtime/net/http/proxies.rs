//! Trusted load balancers, which name the client of a connection or request.
//!
//! A listener accepts such names only from the configured networks, because anybody can send the
//! same headers.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

use axum::http::HeaderMap;
use ipnet::IpNet;
use proxy_header::{ParseConfig, ProxyHeader};
use tokio::io::{AsyncRead, AsyncReadExt};

/// First bytes of a PROXY protocol header, version 2.
const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";

/// First bytes of a header of version 1, which is a line of text. nginx sends only this version to
/// streams.
const LINE_START: &[u8] = b"PROXY ";

/// Maximum length of that line in bytes, with its end.
const LINE_BYTES_MAX: usize = 107;

/// Header that names the client of a request.
const X_FORWARDED_FOR: &str = "x-forwarded-for";

/// Header of RFC 7239 with the same purpose. It is not evaluated, because hardly any load balancer
/// sends it alone.
const FORWARDED: &str = "forwarded";

/// Maximum bytes after the fixed part of a header of version 2: addresses and further fields.
/// HAProxy and cloud load balancers send a few hundred.
const PROXY_BYTES_MAX: usize = 4096;

/// Sources of client addresses.
#[derive(Debug, Clone, Default)]
pub struct Proxies {
    /// Networks of trusted load balancers.
    pub trusted: Arc<[Network]>,
    /// Whether connections from these networks begin with a PROXY protocol header, version 1 or 2.
    pub proxy_protocol: bool,
}

/// Network of trusted load balancers, such as `10.0.0.0/8`, or one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network(IpNet);

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(network) = text.parse::<IpNet>() {
            return Ok(Self(network));
        }
        match text.parse::<IpAddr>() {
            Ok(address) => Ok(Self(address.into())),
            Err(_) => Err(format!(
                "{text:?} is neither a network such as 10.0.0.0/8 nor an address"
            )),
        }
    }
}

impl Proxies {
    /// Whether this address belongs to a trusted load balancer.
    pub fn trusts(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.trusted
            .iter()
            .any(|network| network.0.contains(&address))
    }

    /// Address of the client behind a request that came from `from`.
    ///
    /// That is the last address in `X-Forwarded-For` that belongs to no trusted load balancer. Each
    /// load balancer appends the address of its own peer, so entries before the client's may be
    /// forged. An invalid entry ends the search.
    pub fn client(&self, from: SocketAddr, headers: &HeaderMap) -> SocketAddr {
        let mut client = from;
        if self.trusted.is_empty() || !self.trusts(from.ip()) {
            return client;
        }

        for hop in hops(headers) {
            let Some(hop) = hop else { break };
            client = hop;
            if !self.trusts(hop.ip()) {
                break;
            }
        }
        client
    }

    /// Reason why a request counts as that of `client` although its headers name another one;
    /// `None` if there is no such conflict.
    pub fn ignored_header_reason(&self, client: IpAddr, headers: &HeaderMap) -> Option<String> {
        let names_client = hops(headers)
            .flatten()
            .any(|hop| hop.ip().to_canonical() == client);
        let has_header = headers.contains_key(X_FORWARDED_FOR) || headers.contains_key(FORWARDED);
        if names_client || !has_header {
            return None;
        }

        Some(if self.trusts(client) {
            format!("the proxy {client} names no client in X-Forwarded-For")
        } else {
            format!(
                "{client} is not among --trusted-proxies, so all clients behind it count as one"
            )
        })
    }

    /// Address of the client behind a connection from `from`. Reads the PROXY protocol header if
    /// the connection must begin with one.
    ///
    /// # Errors
    /// Those of `stream`, and for bytes that are no such header.
    pub async fn connection(
        &self,
        stream: &mut (impl AsyncRead + Unpin),
        from: SocketAddr,
    ) -> io::Result<SocketAddr> {
        if self.proxy_protocol && self.trusts(from.ip()) {
            Ok(read_header(stream).await?.unwrap_or(from))
        } else {
            Ok(from)
        }
    }
}

/// Entries of `X-Forwarded-For`, the last one first; `None` for an invalid one.
fn hops(headers: &HeaderMap) -> impl Iterator<Item = Option<SocketAddr>> {
    let lines = headers.get_all(X_FORWARDED_FOR).iter().rev();
    lines
        .map_while(|line| line.to_str().ok())
        .flat_map(|line| line.rsplit(','))
        .map(hop)
}

/// Parses an entry of `X-Forwarded-For`: an address, with or without a port.
fn hop(text: &str) -> Option<SocketAddr> {
    let text = text.trim();
    if let Ok(with_port) = text.parse() {
        return Some(with_port);
    }

    let bare = text
        .strip_prefix('[')
        .and_then(|text| text.strip_suffix(']'))
        .unwrap_or(text);
    Some(SocketAddr::new(bare.parse().ok()?, 0))
}

/// Whether bytes are the start of a PROXY protocol header.
pub fn begins_header(bytes: &[u8]) -> bool {
    bytes.starts_with(LINE_START) || bytes.starts_with(&SIGNATURE)
}

fn invalid_header(why: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("no header of the PROXY protocol: {why}"),
    )
}

/// Reads a PROXY protocol header, and nothing after it. `None` if the load balancer sends for
/// itself, as in a health check, or names no internet address.
async fn read_header(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    // No header of either version is shorter.
    let mut header = vec![0; SIGNATURE.len()];
    stream.read_exact(&mut header).await?;

    if header == SIGNATURE {
        let fixed = stream.read_u32().await?.to_be_bytes();
        let length = usize::from(u16::from_be_bytes([fixed[2], fixed[3]]));
        if length > PROXY_BYTES_MAX {
            return Err(invalid_header("it is longer than 4,096 bytes"));
        }
        header.extend(fixed);
        stream.take(length as u64).read_to_end(&mut header).await?;
    }

    // A line does not contain its length, and the bytes after it belong to the request.
    while header.starts_with(LINE_START)
        && !header.ends_with(b"\r\n")
        && header.len() < LINE_BYTES_MAX
    {
        header.push(stream.read_u8().await?);
    }

    let (parsed, _) = ProxyHeader::parse(&header, ParseConfig::default())
        .map_err(|error| invalid_header(&error.to_string()))?;
    Ok(parsed.proxied_address().map(|addresses| addresses.source))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn behind(trusted: &[&str]) -> Proxies {
        Proxies {
            trusted: trusted
                .iter()
                .map(|network| network.parse().unwrap())
                .collect(),
            proxy_protocol: true,
        }
    }

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn the_last_address_that_nobody_trusted_has_is_the_client() {
        let proxies = behind(&["10.0.0.0/8", "fd00::/8", "192.0.2.1"]);
        for (from, lines, client) in [
            ("203.0.113.9:5", &["198.51.100.1"][..], "203.0.113.9:5"),
            ("10.0.0.1:5", &[], "10.0.0.1:5"),
            ("10.0.0.1:5", &["198.51.100.1"], "198.51.100.1:0"),
            (
                "10.0.0.1:5",
                &["1.2.3.4, 198.51.100.1 ,10.9.9.9"],
                "198.51.100.1:0",
            ),
            (
                "10.0.0.1:5",
                &["1.2.3.4, 198.51.100.1", "10.9.9.9", "192.0.2.1"],
                "198.51.100.1:0",
            ),
            ("10.0.0.1:5", &["10.1.1.1,10.2.2.2"], "10.1.1.1:0"),
            ("10.0.0.1:5", &["1.2.3.4, unknown, 10.2.2.2"], "10.2.2.2:0"),
            ("10.0.0.1:5", &["198.51.100.1:4711"], "198.51.100.1:4711"),
            ("10.0.0.1:5", &["[2001:db8::1]:4711"], "[2001:db8::1]:4711"),
            ("10.0.0.1:5", &["[2001:db8::1]"], "[2001:db8::1]:0"),
            ("[::ffff:10.0.0.1]:5", &["2001:db8::1"], "[2001:db8::1]:0"),
            ("[fd00::1]:5", &["", "198.51.100.1"], "198.51.100.1:0"),
            ("10.0.0.1:5", &[""], "10.0.0.1:5"),
        ] {
            let headers = lines
                .iter()
                .map(|line| ("x-forwarded-for".parse().unwrap(), line.parse().unwrap()));
            assert_eq!(
                proxies.client(at(from), &headers.collect()),
                at(client),
                "{from} {lines:?}"
            );
        }
        let headers = HeaderMap::from_iter([(
            "x-forwarded-for".parse().unwrap(),
            "198.51.100.1".parse().unwrap(),
        )]);
        assert_eq!(
            Proxies::default().client(at("10.0.0.1:5"), &headers),
            at("10.0.0.1:5"),
            "nobody is trusted"
        );
        for wrong in ["", "10.0.0.0/33", "10.0.0", "balancer"] {
            assert!(wrong.parse::<Network>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_client_that_is_named_in_vain_is_told_why() {
        let proxies = behind(&["10.0.0.0/8"]);
        let ignored_header_reason = |client: &str, header: &str, value: &str| {
            let headers = HeaderMap::from_iter([(header.parse().unwrap(), value.parse().unwrap())]);
            proxies.ignored_header_reason(client.parse().unwrap(), &headers)
        };
        for header in ["x-forwarded-for", "forwarded"] {
            let why = ignored_header_reason("192.0.2.1", header, "198.51.100.1").unwrap();
            assert!(
                why.contains("192.0.2.1 is not among --trusted-proxies"),
                "{why}"
            );
        }
        assert!(
            ignored_header_reason("10.0.0.1", "forwarded", "for=198.51.100.1")
                .unwrap()
                .contains("X-Forwarded-For")
        );
        assert_eq!(
            ignored_header_reason("198.51.100.1", "x-forwarded-for", "1.2.3.4, 198.51.100.1"),
            None,
            "it was heard"
        );
        assert_eq!(ignored_header_reason("192.0.2.1", "accept", "*/*"), None);
    }

    fn header(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let length = u16::try_from(rest.len()).unwrap().to_be_bytes();
        [&SIGNATURE[..], &[0x20 | command, family], &length, rest].concat()
    }

    #[tokio::test]
    async fn a_header_of_the_proxy_protocol_is_read_and_nothing_after_it() {
        let v4 = [
            &[198, 51, 100, 1, 10, 0, 0, 1][..],
            &[0x12, 0x67, 0, 80],
            &[4, 0, 1, 0],
        ]
        .concat();
        let v6 = [
            &std::net::Ipv6Addr::LOCALHOST.octets()[..],
            &[0; 16],
            &[0, 7, 0, 80],
        ]
        .concat();
        for (bytes, client) in [
            (header(1, 0x11, &v4), Some("198.51.100.1:4711")),
            (header(1, 0x21, &v6), Some("[::1]:7")),
            (header(0, 0x11, &v4), None),
            (header(0, 0, &[]), None),
            (header(1, 0x31, &[0; 216]), None),
            (
                b"PROXY TCP4 198.51.100.1 10.0.0.1 4711 80\r\n".to_vec(),
                Some("198.51.100.1:4711"),
            ),
            (b"PROXY TCP6 ::1 ::1 7 80\r\n".to_vec(), Some("[::1]:7")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (b"PROXY UNKNOWN ffff:: ffff:: 1 2\r\n".to_vec(), None),
        ] {
            let mut stream = &[&bytes[..], b"GET"].concat()[..];
            assert_eq!(read_header(&mut stream).await.unwrap(), client.map(at));
            assert_eq!(stream, b"GET");
        }
        let long = [&SIGNATURE[..], &[0x21, 0x11, 0xff, 0xff]].concat();
        let short = header(1, 0x11, &v4[..11]);
        let lines = [
            "TCP4 ::1 ::1 1 2\r\n",
            "TCP4 10.0.0.1\r\n",
            "UDP4 10.0.0.1 10.0.0.1 1 2\r\n",
            "TCP4 10.0.0.1 10.0.0.1 x 2\r\n",
        ];
        let lines = lines.map(|line| format!("PROXY {line}").into_bytes());
        let endless = [LINE_START, &[b' '; 200]].concat();
        let others = [
            header(2, 0x11, &v4),
            header(1, 0x11, &v4)[..20].to_vec(),
            b"GET".to_vec(),
            endless,
        ];
        for wrong in [long, short].into_iter().chain(lines).chain(others) {
            assert!(read_header(&mut &wrong[..]).await.is_err(), "{wrong:?}");
        }
    }

    #[tokio::test]
    async fn only_the_trusted_speak_for_others() {
        let proxies = behind(&["10.0.0.0/8"]);
        let bytes = header(1, 0x11, &[198, 51, 100, 1, 10, 0, 0, 1, 0, 5, 0, 80]);
        let mut stream = &bytes[..];
        let stranger = at("203.0.113.9:5");
        assert_eq!(
            proxies.connection(&mut stream, stranger).await.unwrap(),
            stranger
        );
        assert_eq!(
            stream, bytes,
            "a stranger's bytes are a request like any other, and no good one"
        );
        assert_eq!(
            proxies
                .connection(&mut stream, at("10.0.0.1:5"))
                .await
                .unwrap(),
            at("198.51.100.1:5")
        );
    }
}
