//! Limits for open client sockets, in total and per address.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use switchboard_runtime::net::{AddressLimit, FileShare};
use tokio::sync::watch;

/// Clients over the limit that are accepted briefly, only to receive a close code and a redirect.
/// Further clients are refused before the upgrade.
const REFUSALS_MAX: usize = 1024;

/// Counter of open sockets, with their limits.
#[derive(Debug)]
pub(crate) struct ConnectionLimit {
    taken_max: usize,
    /// Open files, of which the API may have taken so many that the gateway is full earlier.
    files: Option<Arc<FileShare>>,
    by_address: AddressLimit,
    taken: watch::Sender<usize>,
    refusals: AtomicUsize,
}

/// Limit that a new connection would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExceededLimit {
    /// Connections of the gateway.
    Gateway,
    /// Connections from one address.
    Address,
}

/// Permit for one socket. Its drop makes room for another connection.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    limit: Arc<ConnectionLimit>,
    /// `None` for a client over the limit.
    address: Option<IpAddr>,
}

impl ConnectionLimit {
    pub(super) fn new(
        taken_max: usize,
        per_address_max: u32,
        files: Option<Arc<FileShare>>,
    ) -> Arc<Self> {
        let taken = watch::Sender::new(0);
        let refusals = AtomicUsize::new(0);
        Arc::new(Self {
            taken_max,
            files,
            by_address: AddressLimit::new(per_address_max),
            taken,
            refusals,
        })
    }

    /// Number of open sockets, without those of clients over the limit.
    pub(crate) fn taken(&self) -> usize {
        *self.taken.borrow()
    }

    /// Waits until all sockets are closed.
    pub(crate) async fn all_closed(&self) {
        // `self` owns the sender, so the wait can't fail.
        let _ = self.taken.subscribe().wait_for(|taken| *taken == 0).await;
    }

    /// Returns the permit for a connection. If the gateway is full, the permit only lets the client
    /// receive its refusal.
    pub(crate) fn take(
        self: &Arc<Self>,
        address: IpAddr,
    ) -> Result<ConnectionPermit, ExceededLimit> {
        let mut exceeded = Some(ExceededLimit::Gateway);
        let has_file = self.files.as_deref().is_none_or(FileShare::has_headroom);
        // The closure runs under the lock of the counter, so both limits change together.
        self.taken.send_if_modified(|taken| {
            if has_file && *taken < self.taken_max {
                if self.by_address.add(address) {
                    exceeded = None;
                    *taken += 1;
                } else {
                    exceeded = Some(ExceededLimit::Address);
                }
            }
            exceeded.is_none()
        });

        let address = match exceeded {
            None => Some(address),
            Some(ExceededLimit::Gateway) if self.add_refusal() => None,
            Some(exceeded) => return Err(exceeded),
        };
        Ok(ConnectionPermit {
            limit: Arc::clone(self),
            address,
        })
    }

    /// Counts a client over the limit. Returns `false` if there are too many of them.
    fn add_refusal(&self) -> bool {
        let has_room = self.refusals.fetch_add(1, Ordering::Relaxed) < REFUSALS_MAX;
        if !has_room {
            self.refusals.fetch_sub(1, Ordering::Relaxed);
        }
        has_room
    }
}

impl ConnectionPermit {
    /// Whether the client is over the limit and only receives the refusal.
    pub(crate) fn is_over_limit(&self) -> bool {
        self.address.is_none()
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let Some(address) = self.address else {
            self.limit.refusals.fetch_sub(1, Ordering::Relaxed);
            return;
        };

        // Both limits have room again at the same moment.
        self.limit.taken.send_modify(|taken| {
            self.limit.by_address.remove(address);
            *taken -= 1;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_limited_in_all_and_by_address_and_come_back() {
        let limit = ConnectionLimit::new(3, 2, None);
        let [a, b] = ["192.0.2.1", "192.0.2.2"].map(|text| text.parse::<IpAddr>().unwrap());
        let first = limit.take(a).unwrap();
        let _second = limit.take(a).unwrap();
        assert_eq!(limit.take(a).unwrap_err(), ExceededLimit::Address);
        let _third = limit.take(b).unwrap();
        let refusals: Vec<ConnectionPermit> =
            (0..REFUSALS_MAX).map(|_| limit.take(b).unwrap()).collect();
        assert!(refusals.iter().all(ConnectionPermit::is_over_limit));
        assert_eq!(
            (limit.take(b).unwrap_err(), limit.taken()),
            (ExceededLimit::Gateway, 3)
        );
        drop((first, refusals));
        assert_eq!(limit.taken(), 2);
        assert!(!limit.take(a).unwrap().is_over_limit());
        assert_eq!(limit.refusals.load(Ordering::Relaxed), 0);
    }
}
