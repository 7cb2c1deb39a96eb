//! Packed form of a connection, which is read in place.
//!
//! ```text
//! flags u8   user   device   granted   connected_at   [meta_version]   remote   [meta]
//! ```
//!
//! - `user` is its length and its bytes.
//! - `device` is the code of a common text, or [`OWN_TEXT`] and the text itself.
//! - Both times are stored relative to those of the page, because the connections of a page arrived
//!   at about the same time.
//! - `remote` has the binary form of the address.
//! - Lengths, times and versions are varints. The metadata extends to the end.
//!
//! The form of a connection depends on earlier ones. So these bytes stay in memory: no answer,
//! event or file contains them.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::Per;
use super::ids::{ConnectionId, Revision};
use super::interner::Interner;
use super::limits::{NAME_BYTES_MAX, TEXT_BYTES_MAX};
use super::outcome::Connection;
use super::remote::{AddressText, Remote};

/// Low bits of the flags: form of the remote address.
const REMOTE: u8 = 0b0000_0111;
const META: u8 = 0b0000_1000;
/// The metadata was replaced: its version is not 1, and follows.
const META_VERSION: u8 = 0b0001_0000;
/// Scope of the claim of an exclusive connection.
const CLAIM_USER: u8 = 0b0010_0000;
const CLAIM_DEVICE: u8 = 0b0100_0000;
// The remaining bit is unused.

/// Marker in place of a device code: the text follows.
const OWN_TEXT: u8 = u8::MAX;

/// [`Connection`] with borrowed texts, and the same serialized form.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct ConnectionRef<'a> {
    pub(super) user: &'a str,
    pub(super) device: &'a str,
    granted: Revision,
    connected_at_ms: u64,
    pub(super) remote: Option<&'a str>,
    pub(super) meta: Option<&'a str>,
    meta_version: u32,
    pub(super) claim: Option<Per>,
}

impl ConnectionRef<'_> {
    /// Whether the texts are within their limits, on which the pages rely.
    pub(super) fn is_within_limits(&self) -> bool {
        let texts = [Some(self.user), self.remote, self.meta];
        self.device.len() <= NAME_BYTES_MAX
            && texts
                .into_iter()
                .flatten()
                .all(|text| text.len() <= TEXT_BYTES_MAX)
    }
}

impl<'a> From<&'a Connection> for ConnectionRef<'a> {
    fn from(connection: &'a Connection) -> Self {
        Self {
            user: &connection.user,
            device: &connection.device,
            granted: connection.granted,
            connected_at_ms: connection.connected_at_ms,
            remote: connection.remote.as_deref(),
            meta: connection.meta.as_deref(),
            meta_version: connection.meta_version,
            claim: connection.claim,
        }
    }
}

/// Times to which the records of a page are relative.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimeBase {
    granted: Revision,
    connected_at_ms: u64,
}

impl TimeBase {
    pub(super) fn of<'a>(connection: impl Into<ConnectionRef<'a>>) -> Self {
        let connection = connection.into();
        Self {
            granted: connection.granted,
            connected_at_ms: connection.connected_at_ms,
        }
    }
}

/// Connection that is read in place: its texts are borrowed, and nothing is allocated.
#[derive(Debug, Clone, Copy)]
pub(super) struct PackedConnection<'a> {
    pub(super) user: &'a str,
    device: Device<'a>,
    pub(super) granted: Revision,
    pub(super) connected_at_ms: u64,
    pub(super) remote: Remote<'a>,
    pub(super) meta: Option<&'a str>,
    pub(super) meta_version: u32,
    pub(super) claim: Option<Per>,
}

/// Names of a connection in UTF-8. Checking that would take longer than a comparison.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionNames<'a> {
    /// Stored user id.
    pub user: &'a [u8],
    /// Device; may be empty.
    pub device: &'a [u8],
}

#[derive(Debug, Clone, Copy)]
enum Device<'a> {
    Known(&'a Arc<str>),
    Own(&'a str),
}

impl<'a> PackedConnection<'a> {
    /// Appends a connection to `out`.
    pub(super) fn pack(
        connection: &ConnectionRef<'_>,
        base: TimeBase,
        devices: &mut Interner,
        out: &mut Vec<u8>,
    ) {
        let remote = Remote::of(connection.remote);
        let has_version = connection.meta_version != 1;
        let version = if has_version { META_VERSION } else { 0 };
        let meta = if connection.meta.is_some() { META } else { 0 };
        let claim = match connection.claim {
            None => 0,
            Some(Per::User) => CLAIM_USER,
            Some(Per::Device) => CLAIM_DEVICE,
        };
        out.push(remote_form(remote) | meta | claim | version);

        put_text(out, connection.user);
        if let Some(code) = devices.code(connection.device) {
            out.push(code);
        } else {
            out.push(OWN_TEXT);
            put_text(out, connection.device);
        }

        // A time may be before the base. Zigzag keeps the wrapped difference short.
        let granted = connection.granted.wrapping_sub(base.granted);
        let connected_at = connection
            .connected_at_ms
            .wrapping_sub(base.connected_at_ms);
        put_varint(out, zigzag(granted));
        put_varint(out, zigzag(connected_at));

        if has_version {
            put_varint(out, u64::from(connection.meta_version));
        }
        put_remote(out, remote);
        // The metadata needs no length, because the page knows where the record ends.
        out.extend(connection.meta.unwrap_or_default().as_bytes());
    }

    /// Reads a record that [`Self::pack`] wrote, with the same base and the same or later devices.
    pub(super) fn read(bytes: &'a [u8], base: TimeBase, devices: &'a Interner) -> Self {
        let mut rest = RecordReader(bytes);
        let flags = rest.byte();

        let user = rest.text();
        let device = match rest.byte() {
            OWN_TEXT => Device::Own(rest.text()),
            code => Device::Known(devices.text(code)),
        };

        let granted = base.granted.wrapping_add(unzigzag(rest.varint()));
        let connected_at_ms = base.connected_at_ms.wrapping_add(unzigzag(rest.varint()));

        let meta_version = if flags & META_VERSION == 0 {
            1
        } else {
            rest.varint() as u32
        };
        let remote = rest.remote(flags & REMOTE);
        let meta = (flags & META != 0).then(|| text(rest.0));
        let claim = match flags & (CLAIM_USER | CLAIM_DEVICE) {
            0 => None,
            CLAIM_USER => Some(Per::User),
            _ => Some(Per::Device),
        };

        Self {
            user,
            device,
            granted,
            connected_at_ms,
            remote,
            meta,
            meta_version,
            claim,
        }
    }

    /// Bytes of the user id alone, which are enough for comparisons.
    pub(super) fn user_bytes(bytes: &'a [u8]) -> &'a [u8] {
        RecordReader(&bytes[1..]).text_bytes()
    }

    /// Bytes of the user id and of the device, which are enough for a search.
    #[inline]
    pub(super) fn names(bytes: &'a [u8], devices: &'a Interner) -> ConnectionNames<'a> {
        let mut rest = RecordReader(&bytes[1..]);
        let user = rest.text_bytes();
        let device = match rest.byte() {
            OWN_TEXT => rest.text_bytes(),
            code => devices.text(code).as_bytes(),
        };
        ConnectionNames { user, device }
    }

    /// Device; empty if unknown.
    pub(super) fn device(&self) -> &'a str {
        match self.device {
            Device::Known(text) => text,
            Device::Own(text) => text,
        }
    }

    pub(super) fn shared_device(&self) -> Arc<str> {
        match self.device {
            Device::Known(text) => Arc::clone(text),
            Device::Own(text) => text.into(),
        }
    }

    /// Appends the postcard form of an id and this [`Connection`], which does not depend on the
    /// packing. Serde would take twice as long, for most of the records of a snapshot.
    pub(super) fn write_with_id(&self, id: ConnectionId, out: &mut Vec<u8>) {
        put_varint(out, id.epoch);
        put_varint(out, id.serial);

        put_text(out, self.user);
        put_text(out, self.device());
        put_varint(out, self.granted);
        put_varint(out, self.connected_at_ms);
        put_optional_text(out, self.remote.print(&mut AddressText::default()));
        put_optional_text(out, self.meta);
        put_varint(out, self.meta_version.into());

        match self.claim {
            None => out.push(0),
            Some(Per::User) => out.extend([1, 0]),
            Some(Per::Device) => out.extend([1, 1]),
        }
    }

    pub(super) fn to_connection(self) -> Connection {
        Connection {
            user: self.user.into(),
            device: self.shared_device(),
            granted: self.granted,
            connected_at_ms: self.connected_at_ms,
            remote: self
                .remote
                .print(&mut AddressText::default())
                .map(Arc::from),
            meta: self.meta.map(Arc::from),
            meta_version: self.meta_version,
            claim: self.claim,
        }
    }
}

fn remote_form(remote: Remote<'_>) -> u8 {
    match remote {
        Remote::None => 0,
        Remote::Text(_) => 1,
        Remote::Socket(SocketAddr::V4(_)) => 2,
        Remote::Socket(SocketAddr::V6(_)) => 3,
        Remote::Ip(IpAddr::V4(_)) => 4,
        Remote::Ip(IpAddr::V6(_)) => 5,
    }
}

fn put_remote(out: &mut Vec<u8>, remote: Remote<'_>) {
    match remote {
        Remote::None => {}
        Remote::Text(text) => put_text(out, text),
        Remote::Socket(socket) => {
            put_ip(out, socket.ip());
            out.extend(socket.port().to_be_bytes());
        }
        Remote::Ip(ip) => put_ip(out, ip),
    }
}

fn put_ip(out: &mut Vec<u8>, ip: IpAddr) {
    match ip {
        IpAddr::V4(ip) => out.extend(ip.octets()),
        IpAddr::V6(ip) => out.extend(ip.octets()),
    }
}

/// Unread rest of a record. Reading beyond its end panics, because this package wrote it.
pub(super) struct RecordReader<'a>(pub(super) &'a [u8]);

impl<'a> RecordReader<'a> {
    #[inline]
    pub(super) fn take(&mut self, count: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(count);
        self.0 = rest;
        taken
    }

    fn array<const N: usize>(&mut self) -> [u8; N] {
        self.take(N).try_into().expect("as many were taken")
    }

    #[inline]
    fn byte(&mut self) -> u8 {
        self.array::<1>()[0]
    }

    #[inline]
    pub(super) fn varint(&mut self) -> u64 {
        let mut byte = self.byte();
        if byte < 0x80 {
            return byte.into();
        }

        let mut value = u64::from(byte & 0x7f);
        let mut shift = 0;
        while byte >= 0x80 {
            byte = self.byte();
            shift += 7;
            value |= u64::from(byte & 0x7f) << shift;
        }
        value
    }

    fn remote(&mut self, form: u8) -> Remote<'a> {
        match form {
            0 => Remote::None,
            1 => Remote::Text(self.text()),
            2 => Remote::Socket((Ipv4Addr::from(self.array()), self.port()).into()),
            3 => Remote::Socket((Ipv6Addr::from(self.array::<16>()), self.port()).into()),
            4 => Remote::Ip(Ipv4Addr::from(self.array()).into()),
            _ => Remote::Ip(Ipv6Addr::from(self.array::<16>()).into()),
        }
    }

    fn port(&mut self) -> u16 {
        u16::from_be_bytes(self.array())
    }

    fn text(&mut self) -> &'a str {
        text(self.text_bytes())
    }

    #[inline]
    fn text_bytes(&mut self) -> &'a [u8] {
        let length = self.varint() as usize;
        self.take(length)
    }
}

pub(super) fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("it was packed from a text")
}

pub(super) fn put_text(out: &mut Vec<u8>, text: &str) {
    put_varint(out, text.len() as u64);
    out.extend(text.as_bytes());
}

fn put_optional_text(out: &mut Vec<u8>, text: Option<&str>) {
    out.push(text.is_some().into());
    if let Some(text) = text {
        put_text(out, text);
    }
}

/// Writes seven bits for each byte, the lowest first. The top bit says that more bytes follow.
#[inline]
pub(super) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

pub(super) fn varint_bytes(value: u64) -> usize {
    (value | 1).ilog2() as usize / 7 + 1
}

/// Encodes a signed distance so that short ones in both directions become small numbers.
fn zigzag(distance: u64) -> u64 {
    (distance << 1) ^ ((distance as i64) >> 63) as u64
}

fn unzigzag(value: u64) -> u64 {
    (value >> 1) ^ (value & 1).wrapping_neg()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NUMBERS: [u64; 12] = [
        0,
        1,
        63,
        64,
        127,
        128,
        u32::MAX as u64,
        1 << 40,
        1 << 53,
        i64::MAX as u64,
        1 << 63,
        u64::MAX,
    ];

    fn pack(connection: &Connection, base: TimeBase, devices: &mut Interner) -> Vec<u8> {
        let mut bytes = Vec::new();
        PackedConnection::pack(&connection.into(), base, devices, &mut bytes);
        bytes
    }

    fn assert_survives(connection: &Connection, base: TimeBase, devices: &mut Interner) {
        let bytes = pack(connection, base, devices);
        let packed = PackedConnection::read(&bytes, base, devices);
        assert_eq!(packed.to_connection(), *connection);
        assert_eq!(
            (packed.user, packed.device()),
            (&*connection.user, &*connection.device)
        );
        assert_eq!(
            PackedConnection::user_bytes(&bytes),
            connection.user.as_bytes()
        );

        let id = ConnectionId {
            epoch: connection.granted,
            serial: 300,
        };
        let mut written = Vec::new();
        packed.write_with_id(id, &mut written);
        assert_eq!(written, postcard::to_stdvec(&(id, connection)).unwrap());
    }

    fn usual() -> Connection {
        Connection {
            user: "user:9e3779b97f4a7c15".into(),
            device: "web".into(),
            granted: 1 << 41,
            connected_at_ms: 1_700_000_000_000,
            remote: Some("203.0.113.77:54321".into()),
            meta: None,
            meta_version: 1,
            claim: None,
        }
    }

    #[test]
    fn every_combination_of_texts_survives() {
        let names = [
            "",
            "a",
            "web",
            "sixteen bytes 16",
            "seventeen bytes 1",
            "\u{1F9A9}\u{0}\u{e9}",
            &"n".repeat(NAME_BYTES_MAX),
        ];
        let long = "t".repeat(TEXT_BYTES_MAX);
        let texts = [
            None,
            Some(""),
            Some("{}"),
            Some("1.2.3.4:5"),
            Some("[::1]:80"),
            Some("::1"),
            Some(&*long),
        ];
        let mut devices = Interner::default();
        for user in names {
            for device in names {
                for remote in texts {
                    for meta in texts {
                        for meta_version in [0, 1, 2, u32::MAX] {
                            let connection = Connection {
                                user: user.into(),
                                device: device.into(),
                                remote: remote.map(Arc::from),
                                meta: meta.map(Arc::from),
                                meta_version,
                                claim: [None, Some(Per::User), Some(Per::Device)]
                                    [meta_version as usize % 3],
                                ..usual()
                            };
                            assert_survives(&connection, TimeBase::of(&usual()), &mut devices);
                        }
                    }
                }
            }
        }
    }

    #[test]
    fn every_distance_between_times_survives() {
        let mut devices = Interner::default();
        for base in NUMBERS {
            for number in NUMBERS {
                let base = TimeBase::of(&Connection {
                    granted: base,
                    connected_at_ms: !base,
                    ..usual()
                });
                let connection = Connection {
                    granted: number,
                    connected_at_ms: number,
                    ..usual()
                };
                assert_survives(&connection, base, &mut devices);
            }
        }
    }

    #[test]
    fn devices_survive_also_when_no_code_is_left() {
        let mut devices = Interner::default();
        for n in 0..1000 {
            let connection = Connection {
                device: format!("device-{n}").into(),
                ..usual()
            };
            assert_survives(&connection, TimeBase::of(&usual()), &mut devices);
        }
        let bytes = pack(&usual(), TimeBase::of(&usual()), &mut devices);
        devices.code("later");
        assert_eq!(
            PackedConnection::read(&bytes, TimeBase::of(&usual()), &devices).to_connection(),
            usual()
        );
    }

    #[test]
    fn a_usual_connection_takes_few_bytes_beside_its_user() {
        let base = TimeBase::of(&usual());
        let mut devices = Interner::default();
        let later = Connection {
            granted: usual().granted + 60,
            connected_at_ms: usual().connected_at_ms + 8000,
            ..usual()
        };
        // Flags, length of the user and device; one and two bytes for the times; address and port.
        assert_eq!(
            pack(&later, base, &mut devices).len(),
            later.user.len() + 3 + 3 + 6
        );
    }
}
