//! Session tickets that all processes with one certificate accept, so that the clients of a lost
//! gateway resume their TLS sessions at another one.
//!
//! A ticket is the number of its hour, a nonce, and the encrypted session. The key of each hour
//! derives from the cluster secret and from the private key of the certificate, so processes agree
//! on it without a message. A client that resumes sees no certificate, so the cluster secret alone
//! must not open a ticket.

use std::sync::Arc;

use ring::aead::{self, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use rustls::server::ProducesTickets;

use super::certificate::KeyDigest;
use crate::lock::Lock;
use crate::secrets::{ClusterSecrets, DerivedKey};
use crate::{clock, random};

/// Time for which a key encrypts new tickets, in seconds.
const PERIOD_S: u32 = 3600;

/// Periods for which a ticket is valid. A client gets its ticket when it connects, and needs it
/// when that connection ends.
const LIFETIME_PERIODS: u32 = 24;

/// Tickets of one handshake.
#[derive(Debug)]
pub(super) struct SharedTickets {
    secrets: Arc<ClusterSecrets>,
    /// Private key of the certificate that the handshake has chosen. No ticket exists without it.
    certificate_key: Lock<Option<KeyDigest>>,
}

impl SharedTickets {
    pub(super) fn new(secrets: Arc<ClusterSecrets>) -> Self {
        Self {
            secrets,
            certificate_key: Lock::default(),
        }
    }

    /// Binds the tickets to the private key of a certificate.
    pub(super) fn bind(&self, certificate_key: KeyDigest) {
        *self.certificate_key.lock() = Some(certificate_key);
    }

    /// Keys of a period, one for each secret. The first one is in use.
    fn keys(&self, period: u32) -> impl Iterator<Item = LessSafeKey> {
        let certificate_key = *self.certificate_key.lock();
        let cipher = move |of_secret: DerivedKey| {
            let key = hmac::sign(
                &hmac::Key::new(hmac::HMAC_SHA256, &of_secret),
                certificate_key?.bytes(),
            );
            UnboundKey::new(&aead::CHACHA20_POLY1305, key.as_ref())
                .map(LessSafeKey::new)
                .ok()
        };

        self.secrets
            .keys(&format!("TLS tickets of period {period}"))
            .into_iter()
            .filter_map(cipher)
    }

    fn seal(&self, session: &[u8], period: u32) -> Option<Vec<u8>> {
        let nonce: [u8; NONCE_LEN] = *random::secret().first_chunk()?;
        let key = self.keys(period).next()?;

        let mut sealed = session.to_vec();
        key.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::empty(),
            &mut sealed,
        )
        .ok()?;
        Some([&period.to_be_bytes()[..], &nonce, &sealed].concat())
    }

    fn open(&self, ticket: &[u8], now: u32) -> Option<Vec<u8>> {
        let (period, rest) = ticket.split_first_chunk()?;
        let (nonce, sealed) = rest.split_first_chunk()?;

        // The clock of the issuer may be a little ahead.
        let valid = now.saturating_sub(LIFETIME_PERIODS)..=now + 1;
        let period = u32::from_be_bytes(*period);
        if !valid.contains(&period) {
            return None;
        }

        self.keys(period).find_map(|key| {
            let mut bytes = sealed.to_vec();
            let nonce = Nonce::assume_unique_for_key(*nonce);
            let session = key.open_in_place(nonce, Aad::empty(), &mut bytes).ok()?;
            Some(session.to_vec())
        })
    }
}

fn current_period() -> Option<u32> {
    u32::try_from(clock::wall_ms() / 1000 / u64::from(PERIOD_S)).ok()
}

impl ProducesTickets for SharedTickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        LIFETIME_PERIODS * PERIOD_S
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.seal(plain, current_period()?)
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        self.open(cipher, current_period()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tickets(secrets: &[char]) -> SharedTickets {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines: Vec<_> = secrets
            .iter()
            .map(|letter| letter.to_string().repeat(32))
            .collect();
        std::fs::write(&file, lines.join("\n")).unwrap();
        let tickets = SharedTickets::new(Arc::new(
            ClusterSecrets::read(&[file.path().into()]).unwrap(),
        ));
        tickets.bind(KeyDigest::of(b"key"));
        tickets
    }

    #[test]
    fn a_ticket_does_not_open_with_the_key_of_another_certificate() {
        let tickets = tickets(&['a']);
        let ticket = tickets.seal(b"session", 1000).unwrap();

        tickets.bind(KeyDigest::of(b"other key"));
        assert_eq!(tickets.open(&ticket, 1000), None);
    }

    #[test]
    fn a_ticket_opens_for_a_day_wherever_its_secret_is_accepted() {
        let ticket = tickets(&['a']).seal(b"session", 1000).unwrap();
        let opens = |secrets: &[char], now| {
            tickets(secrets)
                .open(&ticket, now)
                .is_some_and(|of| of == b"session")
        };
        assert_eq!(
            [998, 999, 1000, 1024, 1025].map(|now| opens(&['a'], now)),
            [false, true, true, true, false]
        );
        assert_eq!(
            [opens(&['b', 'a'], 1000), opens(&['b'], 1000)],
            [true, false]
        );
    }

    #[test]
    fn a_changed_or_cut_ticket_does_not_open() {
        let tickets = tickets(&['a']);
        let ticket = tickets.seal(b"session", 1000).unwrap();
        for place in 0..ticket.len() {
            let mut changed = ticket.clone();
            changed[place] ^= 1;
            assert_eq!(
                (
                    tickets.open(&changed, 1001),
                    tickets.open(&ticket[..place], 1000)
                ),
                (None, None)
            );
        }
    }
}
