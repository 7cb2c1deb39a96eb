//! Name of a process in its certificate.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Start of the names that Switchboard writes. Names of any other trust domain are read, too.
const DOMAIN: &str = "spiffe://switchboard";

/// Characters that need no encoding in a SPIFFE id.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// Role of a process, which decides what others accept from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PeerRole {
    /// Directory node. Only nodes replicate the log and vote.
    Node,
    /// Gateway, or another client of the directory.
    Gateway,
}

/// Role and id of a process. In a certificate it is a URI among the alternative names, such as
/// `spiffe://switchboard/node/2`: any SPIFFE id whose path ends with role and id.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PeerName {
    /// Role of the process.
    pub role: PeerRole,
    /// Number of the node, or id of the gateway.
    pub id: String,
}

impl PeerRole {
    fn word(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Gateway => "gateway",
        }
    }
}

impl fmt::Display for PeerName {
    /// As in logs and in the protocol between processes: `node 2`, `gateway gw-1`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.role.word(), self.id)
    }
}

impl PeerName {
    /// Name of directory node `id`.
    pub fn node(id: u64) -> Self {
        Self {
            role: PeerRole::Node,
            id: id.to_string(),
        }
    }

    /// Name of gateway `id`.
    pub fn gateway(id: impl Into<String>) -> Self {
        Self {
            role: PeerRole::Gateway,
            id: id.into(),
        }
    }

    /// URI for a certificate.
    pub fn uri(&self) -> String {
        format!(
            "{DOMAIN}/{}/{}",
            self.role.word(),
            utf8_percent_encode(&self.id, RESERVED)
        )
    }

    /// Reads the URI of a certificate; `None` if it names no process.
    pub fn of_uri(uri: &str) -> Option<Self> {
        let (_, path) = uri.strip_prefix("spiffe://")?.split_once('/')?;
        let (rest, id) = path.rsplit_once('/')?;
        let role = match rest.rsplit('/').next()? {
            "node" => PeerRole::Node,
            "gateway" => PeerRole::Gateway,
            _ => return None,
        };

        let id = percent_decode_str(id).decode_utf8().ok()?.into_owned();
        (!id.is_empty()).then_some(Self { role, id })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_survives_its_uri() {
        for name in [
            PeerName::node(2),
            PeerName::gateway("gw-1"),
            PeerName::gateway("büro/1 %"),
        ] {
            assert_eq!(
                PeerName::of_uri(&name.uri()).as_ref(),
                Some(&name),
                "{}",
                name.uri()
            );
        }
        assert_eq!(PeerName::node(2).uri(), "spiffe://switchboard/node/2");
        assert_eq!(PeerName::gateway("gw-1").to_string(), "gateway gw-1");
    }

    #[test]
    fn an_id_of_another_trust_domain_names_a_process_by_the_end_of_its_path() {
        let of = |uri| PeerName::of_uri(uri).map(|name| name.to_string());
        assert_eq!(
            of("spiffe://example.org/prod/chat/gateway/gw-1").as_deref(),
            Some("gateway gw-1")
        );
        for no_name in [
            "",
            "spiffe://example.org",
            "spiffe://example.org/node",
            "spiffe://x/ns/a/sa/b",
            "https://x/node/1",
        ] {
            assert_eq!(of(no_name), None, "{no_name}");
        }
        assert_eq!(of("spiffe://x/node/"), None);
    }
}
