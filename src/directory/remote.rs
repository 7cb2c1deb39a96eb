//! Address of a client: any text, with a binary form for IP and socket addresses.

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::fmt::{self, Write as _};

/// Maximum length of a printed address: IPv6 in brackets with a scope and a port.
const ADDRESS_BYTES_MAX: usize = 64;

/// Binary address, or any other text.
#[derive(Debug, Clone, Copy)]
pub(super) enum Remote<'a> {
    None,
    Text(&'a str),
    Socket(SocketAddr),
    Ip(IpAddr),
}

impl<'a> Remote<'a> {
    /// Parses an address. The result is binary only if it prints as exactly the same text.
    pub(super) fn of(text: Option<&'a str>) -> Self {
        let Some(text) = text else { return Self::None };
        if let Some(address) = Self::of_ipv4(text.as_bytes()) {
            return address;
        }

        let address = match text.parse() {
            Ok(socket) if has_no_scope(socket) => Self::Socket(socket),
            Ok(_) => Self::Text(text),
            Err(_) => text.parse().map_or(Self::Text(text), Self::Ip),
        };

        if address.print(&mut AddressText::default()) == Some(text) {
            address
        } else {
            Self::Text(text)
        }
    }

    /// Parses an IPv4 address with an optional port, in exactly the form in which it prints.
    fn of_ipv4(mut rest: &[u8]) -> Option<Self> {
        let mut octets = [0_u8; 4];
        for (n, octet) in octets.iter_mut().enumerate() {
            if n > 0 {
                rest = rest.strip_prefix(b".")?;
            }
            *octet = take_number(&mut rest)?.try_into().ok()?;
        }
        if rest.is_empty() {
            return Some(Self::Ip(octets.into()));
        }

        rest = rest.strip_prefix(b":")?;
        let port = take_number(&mut rest)?;
        rest.is_empty().then(|| Self::Socket((octets, port).into()))
    }

    /// Text of the address; binary ones are printed into `buffer`.
    pub(super) fn print<'b>(self, buffer: &'b mut AddressText) -> Option<&'b str>
    where
        'a: 'b,
    {
        match self {
            Self::None => return None,
            Self::Text(text) => return Some(text),
            Self::Socket(SocketAddr::V4(socket)) => {
                buffer.put_ipv4(*socket.ip());
                buffer.put_byte(b':');
                buffer.put_number(socket.port());
            }
            Self::Ip(IpAddr::V4(ip)) => buffer.put_ipv4(ip),
            Self::Socket(socket) => {
                write!(buffer, "{socket}").expect("there is space for the longest")
            }
            Self::Ip(ip) => write!(buffer, "{ip}").expect("there is space for the longest"),
        }
        Some(buffer.as_str())
    }
}

/// Takes a decimal number from the start of a text. A leading zero is a whole number.
fn take_number(rest: &mut &[u8]) -> Option<u16> {
    let first = rest
        .split_off_first()
        .filter(|byte| byte.is_ascii_digit())?;
    let mut number = u16::from(first - b'0');
    while number > 0
        && let [digit @ b'0'..=b'9', after @ ..] = *rest
    {
        number = number.checked_mul(10)?.checked_add((digit - b'0').into())?;
        *rest = after;
    }
    Some(number)
}

/// Whether the binary form is complete: it has no room for the scope of a link-local address.
fn has_no_scope(socket: SocketAddr) -> bool {
    match socket {
        SocketAddr::V4(_) => true,
        SocketAddr::V6(socket) => socket.scope_id() == 0 && socket.flowinfo() == 0,
    }
}

/// Buffer for a printed address, without an allocation. Most addresses are IPv4 and every read of a
/// connection prints one, so IPv4 has its own fast code.
pub(super) struct AddressText {
    bytes: [u8; ADDRESS_BYTES_MAX],
    len: usize,
}

impl Default for AddressText {
    fn default() -> Self {
        Self {
            bytes: [0; ADDRESS_BYTES_MAX],
            len: 0,
        }
    }
}

impl AddressText {
    fn as_str(&self) -> &str {
        std::str::from_utf8(&self.bytes[..self.len]).expect("it was written as text")
    }

    fn put_ipv4(&mut self, ip: Ipv4Addr) {
        for (n, octet) in ip.octets().into_iter().enumerate() {
            if n > 0 {
                self.put_byte(b'.');
            }
            self.put_number(octet.into());
        }
    }

    #[inline]
    fn put_number(&mut self, mut number: u16) {
        let end = self.len + number.max(1).ilog10() as usize + 1;
        for digit in self.bytes[self.len..end].iter_mut().rev() {
            *digit = b'0' + (number % 10) as u8;
            number /= 10;
        }
        self.len = end;
    }

    fn put_byte(&mut self, byte: u8) {
        self.bytes[self.len] = byte;
        self.len += 1;
    }
}

impl fmt::Write for AddressText {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        let end = self.len + part.len();
        self.bytes
            .get_mut(self.len..end)
            .ok_or(fmt::Error)?
            .copy_from_slice(part.as_bytes());
        self.len = end;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn print(remote: Remote<'_>) -> Option<String> {
        remote.print(&mut AddressText::default()).map(str::to_owned)
    }

    #[test]
    fn addresses_are_recognised_and_print_as_they_were() {
        for text in [
            "0.0.0.0:0",
            "127.0.0.1:54321",
            "255.255.255.255:65535",
            "10.100.9.99",
            "[::1]:80",
            "[2001:db8::ff00:42:8329]:65535",
            "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff]:65535",
            "[::ffff:255.255.255.255]:65535",
            "::",
            "fe80::1",
        ] {
            let remote = Remote::of(Some(text));
            assert!(
                matches!(remote, Remote::Socket(_) | Remote::Ip(_)),
                "{text}: {remote:?}"
            );
            assert_eq!(print(remote).as_deref(), Some(text));
        }
    }

    #[test]
    fn what_would_print_otherwise_stays_a_text() {
        for text in [
            "",
            "t",
            "unix",
            "localhost:80",
            "1.2.3.4:080",
            "1.2.3.4:65536",
            "1.2.3.4:",
            "1.2.3",
            "1..3.4",
            "1.2.3.4.5",
            "1.2.3.256",
            "1.2.3.00",
            "1.2.3.4:00",
            "1.2.3.4:+5",
            "01.2.3.4:5",
            " 1.2.3.4:5",
            "1.2.3.4:5 ",
            "[fe80::1%3]:80",
            "[fe80::1%4294967295]:65535",
            "[2001:DB8::1]:1",
            "[0:0:0:0:0:0:0:1]:1",
            "2001:0db8::1",
        ] {
            let remote = Remote::of(Some(text));
            assert!(matches!(remote, Remote::Text(_)), "{text}: {remote:?}");
            assert_eq!(print(remote).as_deref(), Some(text));
        }
        assert!(matches!(Remote::of(None), Remote::None));
        assert_eq!(print(Remote::None), None);
    }

    #[test]
    fn every_number_prints_as_the_standard_library_prints_it() {
        for n in 0..=u16::MAX {
            let socket = SocketAddr::from((Ipv4Addr::from(u32::from(n) * 65_537), n));
            assert_eq!(print(Remote::Socket(socket)), Some(socket.to_string()));

            let text = socket.to_string();
            assert!(matches!(Remote::of(Some(&text)), Remote::Socket(read) if read == socket));
        }
    }
}
