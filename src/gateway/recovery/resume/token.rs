//! Resume token: names a gateway and a connection, and proves that the client had this connection.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, Mac};
use sha2::Sha256;
use switchboard_directory::Serial;
use switchboard_runtime::random;
use switchboard_wire::peer::Proof;

/// Key of this process for resume tokens. Tokens take no memory, because they are verified by their
/// proof.
#[derive(Debug, Clone)]
pub(crate) struct ResumeTokenKey(Hmac<Sha256>);

impl Default for ResumeTokenKey {
    fn default() -> Self {
        Self(Hmac::new_from_slice(&random::secret()).expect("a key of any length will do"))
    }
}

/// Decoded resume token. Only the gateway that it names can verify its proof.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ResumeToken {
    /// Name of the gateway.
    pub(super) gateway: String,
    pub(super) serial: Serial,
    pub(super) proof: Proof,
}

impl ResumeTokenKey {
    /// Issues the token for a connection of this gateway.
    pub(super) fn issue(&self, gateway: &str, serial: Serial) -> String {
        let parts = [
            &self.of(serial).finalize().into_bytes()[..size_of::<Proof>()],
            &serial.to_be_bytes(),
        ];
        URL_SAFE_NO_PAD.encode([&parts.concat(), gateway.as_bytes()].concat())
    }

    /// Whether `proof` belongs to this connection of this gateway.
    pub(super) fn proves(&self, serial: Serial, proof: &Proof) -> bool {
        self.of(serial).verify_truncated_left(proof).is_ok()
    }

    fn of(&self, serial: Serial) -> Hmac<Sha256> {
        let mut mac = self.0.clone();
        mac.update(&serial.to_be_bytes());
        mac
    }
}

impl ResumeToken {
    /// Decodes the token that a client shows.
    pub(super) fn read(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (proof, rest) = bytes.split_first_chunk()?;
        let (serial, gateway) = rest.split_first_chunk()?;
        let gateway = String::from_utf8(gateway.to_vec()).ok()?;
        Some(Self {
            gateway,
            serial: Serial::from_be_bytes(*serial),
            proof: *proof,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_proves_one_connection_of_one_process() {
        let ours = ResumeTokenKey::default();
        let theirs = ResumeTokenKey::default();
        let token = ResumeToken::read(&ours.issue("gw-1", 7)).unwrap();
        assert_eq!((token.gateway.as_str(), token.serial), ("gw-1", 7));
        assert!(ours.proves(7, &token.proof));
        assert!(!ours.proves(8, &token.proof) && !theirs.proves(7, &token.proof));
        for garbage in ["", "x", "????", "AAAA", &"A".repeat(31)] {
            assert_eq!(ResumeToken::read(garbage), None, "{garbage}");
        }
    }
}
