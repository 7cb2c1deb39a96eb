//! Loopback networks with free ports, one for each cluster.
//!
//! Clusters can run in parallel, and a restarted process finds its old address free.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

/// Values of the second and of the third byte of a network.
const BYTES: u32 = 250;

/// Last byte and port of the address that marks a network as used. No process of a cluster has it.
const MARK: (u8, u16) = (254, 7000);

/// Network `127.A.B` that no other cluster on this machine uses while this value exists.
#[derive(Debug)]
pub struct Loopback {
    prefix: String,
    _mark: TcpListener,
}

impl Loopback {
    /// Reserves a network.
    ///
    /// # Errors
    /// When the system refuses, or all networks are in use.
    pub fn reserve() -> io::Result<Self> {
        static TRIED: AtomicU32 = AtomicU32::new(0);
        // Each harness begins at another network, so that few of them try the same one.
        let first = std::process::id().wrapping_mul(8);
        for _ in 0..BYTES * BYTES {
            let nth = first.wrapping_add(TRIED.fetch_add(1, Ordering::Relaxed)) % (BYTES * BYTES);
            // The second byte is not 0: other tests listen at 127.0.0.1.
            let [a, b] = [1 + nth / BYTES, nth % BYTES]
                .map(|byte| u8::try_from(byte).expect("it is at most 250"));
            match TcpListener::bind((Ipv4Addr::new(127, a, b, MARK.0), MARK.1)) {
                Ok(mark) => {
                    return Ok(Self {
                        prefix: format!("127.{a}.{b}"),
                        _mark: mark,
                    });
                }
                Err(error) if error.kind() == ErrorKind::AddrInUse => {}
                Err(error) => return Err(error),
            }
        }
        Err(io::Error::new(
            ErrorKind::AddrInUse,
            "all loopback networks are in use",
        ))
    }

    /// First three bytes of all addresses: `127.A.B`.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// IP address with this last byte, 1 to 253.
    pub fn ip(&self, last: u64) -> String {
        format!("{}.{last}", self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_belongs_to_one_cluster() {
        let [one, two] = [Loopback::reserve(), Loopback::reserve()]
            .map(|network| network.expect("there are free ones"));
        assert_ne!(one.prefix(), two.prefix());
        let other = TcpListener::bind(format!("{}:{}", one.ip(MARK.0.into()), MARK.1));
        assert_eq!(
            other.expect_err("it is in use").kind(),
            ErrorKind::AddrInUse
        );
    }
}
