//! Listeners of the cluster, which requests to URLs of callers must not reach.

use std::collections::HashMap;
use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use switchboard_deadline::Deadline;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::addresses::{ResolveFn, translated};
use crate::lock::Lock;
use crate::net;

/// Function that lists the addresses of all processes of the cluster, as `host:port`.
pub type ListAddresses = Arc<dyn Fn() -> BoxFuture<'static, Vec<String>> + Send + Sync>;

/// Age at which the list is read again.
const LIST_AGE_MAX: Duration = Duration::from_secs(5);

/// Age at which a name in the list is resolved again.
const NAME_AGE_MAX: Duration = Duration::from_secs(60);

/// Longest wait for a name. Names of dead processes may not resolve, and must not delay requests.
const RESOLVE_TIMEOUT: Duration = Duration::from_millis(500);

/// Names that are resolved at the same time.
const RESOLVED_AT_ONCE: usize = 16;

/// Listeners of this process and of all others.
pub(super) struct ClusterListeners {
    /// Listeners of this process. An unspecified address stands for all addresses of the machine.
    bound: Vec<SocketAddr>,
    list: ListAddresses,
    listed: Mutex<Option<CachedValue<Arc<[String]>>>>,
    resolve: ResolveFn,
    names: Lock<HashMap<String, CachedValue<Arc<[SocketAddr]>>>>,
}

/// Value with the time at which it was read.
struct CachedValue<T> {
    value: T,
    since: Instant,
}

impl<T: Clone> CachedValue<T> {
    fn new(value: T) -> Self {
        Self {
            value,
            since: Instant::now(),
        }
    }

    fn younger_than(&self, age_max: Duration) -> Option<T> {
        (self.since.elapsed() < age_max).then(|| self.value.clone())
    }
}

impl ClusterListeners {
    pub(super) fn new(bound: Vec<SocketAddr>, list: ListAddresses, resolve: ResolveFn) -> Self {
        Self {
            bound,
            list,
            listed: Mutex::default(),
            resolve,
            names: Lock::default(),
        }
    }

    /// Whether a connection to `address` would reach a process of the cluster.
    pub(super) async fn include(&self, address: SocketAddr) -> bool {
        if self
            .bound
            .iter()
            .any(|listener| reaches(address, *listener))
        {
            return true;
        }

        let listed = self.listed().await;
        // Hardly any receiver has the port of a listener, so names are rarely resolved.
        let on_port = listed
            .iter()
            .filter(|listener| port_of(listener) == Some(address.port()));
        let lookups: Vec<_> = on_port.map(|listener| self.resolved(listener)).collect();
        let listeners = stream::iter(lookups).buffer_unordered(RESOLVED_AT_ONCE);

        let is_reached = |listeners: Arc<[SocketAddr]>| {
            listeners.iter().any(|listener| reaches(address, *listener))
        };
        listeners
            .any(|listeners| ready(is_reached(listeners)))
            .await
    }

    async fn listed(&self) -> Arc<[String]> {
        let mut listed = self.listed.lock().await;
        if let Some(known) = listed
            .as_ref()
            .and_then(|known| known.younger_than(LIST_AGE_MAX))
        {
            return known;
        }

        let fresh: Arc<[String]> = (self.list)().await.into();
        *listed = Some(CachedValue::new(Arc::clone(&fresh)));
        self.names
            .lock()
            .retain(|_, known| known.since.elapsed() < 2 * NAME_AGE_MAX);
        fresh
    }

    /// Addresses behind `host:port`. They stay as they were if the name does not resolve now.
    async fn resolved(&self, listener: &str) -> Arc<[SocketAddr]> {
        if let Ok(address) = listener.parse() {
            return [address].into();
        }
        if let Some(known) = self
            .names
            .lock()
            .get(listener)
            .and_then(|known| known.younger_than(NAME_AGE_MAX))
        {
            return known;
        }

        let found = Deadline::after(RESOLVE_TIMEOUT)
            .limit((self.resolve)(listener.to_owned()))
            .await;

        let mut names = self.names.lock();
        let addresses = match found {
            Ok(Ok(addresses)) => addresses.into(),
            _ => names
                .get(listener)
                .map(|known| Arc::clone(&known.value))
                .unwrap_or_default(),
        };
        names.insert(
            listener.to_owned(),
            CachedValue::new(Arc::clone(&addresses)),
        );
        addresses
    }
}

fn port_of(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

/// Whether a connection to `address` reaches this listener. A listener on this machine may have
/// several addresses and name only one, so all addresses of this machine lead to it.
fn reaches(address: SocketAddr, listener: SocketAddr) -> bool {
    if address.port() != listener.port() {
        return false;
    }

    let to = translated(address.ip());
    let at = translated(listener.ip());
    let has_several = || !at.is_loopback() && (at.is_unspecified() || net::is_of_this_machine(at));
    to == at || (has_several() && (to.is_loopback() || net::is_of_this_machine(to)))
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_listener_on_all_addresses_is_reached_at_each_address_of_the_machine() {
        for (address, listener, is_reached) in [
            ("127.0.0.1:7101", "127.0.0.1:7101", true),
            ("[::ffff:127.0.0.1]:7101", "127.0.0.1:7101", true),
            ("127.0.0.1:7102", "127.0.0.1:7101", false),
            ("127.0.0.2:7101", "127.0.0.1:7101", false),
            ("127.0.0.2:7101", "0.0.0.0:7101", true),
            ("127.0.0.2:7101", "[::]:7101", true),
            ("127.0.0.2:7102", "0.0.0.0:7101", false),
            ("192.0.2.7:7101", "0.0.0.0:7101", false),
            ("192.0.2.7:7101", "192.0.2.7:7101", true),
            ("127.0.0.1:7101", "192.0.2.7:7101", false),
        ] {
            assert_eq!(
                reaches(at(address), at(listener)),
                is_reached,
                "{address} {listener}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn names_are_resolved_where_the_port_fits_and_stay_known_for_a_while() {
        let lists = Arc::<AtomicUsize>::default();
        let lookups = Arc::<AtomicUsize>::default();
        let listing = Arc::clone(&lists);
        let resolving = Arc::clone(&lookups);
        let list: ListAddresses = Arc::new(move || {
            listing.fetch_add(1, Ordering::Relaxed);
            Box::pin(ready(vec![
                "node-1:7101".to_owned(),
                "gw-1:8201".to_owned(),
                "127.0.0.9:8101".to_owned(),
            ]))
        });
        // The name resolves only the first time.
        let resolve: ResolveFn = Arc::new(move |name| {
            assert_eq!(name, "node-1:7101");
            let is_first = resolving.fetch_add(1, Ordering::Relaxed) == 0;
            Box::pin(ready(if is_first {
                Ok(vec![at("127.0.0.8:7101")])
            } else {
                Err(io::ErrorKind::NotFound.into())
            }))
        });
        let cluster = ClusterListeners::new(vec![at("127.0.0.7:8001")], list, resolve);
        for (address, is_listener) in [
            ("127.0.0.7:8001", true),
            ("127.0.0.9:8101", true),
            ("127.0.0.8:8101", false),
            ("127.0.0.8:9000", false),
            ("127.0.0.8:7101", true),
            ("127.0.0.9:7101", false),
        ] {
            assert_eq!(cluster.include(at(address)).await, is_listener, "{address}");
        }
        assert_eq!(
            (
                lists.load(Ordering::Relaxed),
                lookups.load(Ordering::Relaxed)
            ),
            (1, 1)
        );
        tokio::time::advance(NAME_AGE_MAX).await;
        assert!(
            cluster.include(at("127.0.0.8:7101")).await,
            "the former address counts"
        );
        assert_eq!(
            (
                lists.load(Ordering::Relaxed),
                lookups.load(Ordering::Relaxed)
            ),
            (2, 2)
        );
    }
}
