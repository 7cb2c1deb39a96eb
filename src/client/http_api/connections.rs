//! Connections to one API, whose name may have the addresses of several processes.
//!
//! Requests use one address until it fails, and then the next one. Each client begins at a random
//! address, which spreads the clients over the processes.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::Request;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;

use crate::{plain_http, random};

/// Maximum wait for a connection, after which the next address is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Lifetime of an idle connection. Shorter than in servers, so that a pooled connection is rarely
/// closed already.
const POOL_IDLE: Duration = Duration::from_secs(4);

type Pool = Client<HttpsConnector<HttpConnector<Resolver>>, Full<Bytes>>;

/// Function that returns the addresses of a name.
pub(super) type Lookup = fn(Name) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>;

/// [`Lookup`] of the operating system.
pub(super) fn system_lookup(name: Name) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
    Box::pin(async move { Ok(tokio::net::lookup_host((name.as_str(), 0)).await?.collect()) })
}

/// Like [`system_lookup`], without the addresses to which no key travels in plain HTTP.
pub(super) fn private_lookup(name: Name) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
    Box::pin(async move {
        let mut found = system_lookup(name).await?;
        let first = found.first().map(SocketAddr::ip);
        found.retain(|address| plain_http::check(address.ip()).is_ok());

        if let Some(refused) = first.filter(|_| found.is_empty()) {
            plain_http::check(refused)?;
        }
        Ok(found)
    })
}

/// Pools of connections to the addresses of one name.
pub(super) struct Connections {
    tls: Arc<ClientConfig>,
    addresses: Arc<Addresses>,
    /// Number of changes of the address. It only grows, so that a late failure is recognized.
    turn: AtomicUsize,
    /// Pools by the position of their address.
    pools: Mutex<HashMap<usize, Pool>>,
}

impl Connections {
    pub(super) fn new(tls: Arc<ClientConfig>, lookup: Lookup) -> Self {
        let addresses = Addresses {
            lookup,
            rotation: random::number(),
            count: AtomicUsize::new(1),
        };
        Self {
            tls,
            addresses: Arc::new(addresses),
            turn: AtomicUsize::new(0),
            pools: Mutex::default(),
        }
    }

    /// Number of addresses at the latest lookup; at least 1.
    pub(super) fn address_count(&self) -> usize {
        self.addresses.count.load(Ordering::Relaxed)
    }

    /// Turn of the address in use.
    pub(super) fn turn(&self) -> usize {
        self.turn.load(Ordering::Relaxed)
    }

    /// Lets further requests use the address after this turn, unless they have gone on already.
    pub(super) fn avoid(&self, turn: usize) {
        let _ = self
            .turn
            .compare_exchange(turn, turn + 1, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Position of the address of a turn.
    pub(super) fn position(&self, turn: usize) -> usize {
        turn % self.address_count()
    }

    /// Sends a request to the address of a turn.
    pub(super) fn send(&self, turn: usize, request: Request<Full<Bytes>>) -> ResponseFuture {
        #[cfg(feature = "simulation")]
        if crate::simulated::is_active() {
            return crate::simulated::send(request);
        }

        let position = self.position(turn);
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        let pool = pools.entry(position).or_insert_with(|| self.pool(position));
        pool.request(request)
    }

    /// Like [`Self::send`], on a new connection. A pooled one may belong to another runtime.
    pub(super) fn send_unpooled(
        &self,
        turn: usize,
        request: Request<Full<Bytes>>,
    ) -> ResponseFuture {
        #[cfg(feature = "simulation")]
        if crate::simulated::is_active() {
            return crate::simulated::send(request);
        }

        self.pool(self.position(turn)).request(request)
    }

    fn pool(&self, position: usize) -> Pool {
        let mut tcp = HttpConnector::new_with_resolver(Resolver {
            addresses: Arc::clone(&self.addresses),
            position,
        });
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));

        Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(POOL_IDLE)
            .build(HttpsConnector::from((tcp, Arc::clone(&self.tls))))
    }
}

/// Addresses of a name, in the order of one client.
struct Addresses {
    lookup: Lookup,
    rotation: usize,
    count: AtomicUsize,
}

impl Addresses {
    /// Looks the name up. The IP version that the system prefers comes first.
    async fn in_order(&self, name: Name) -> io::Result<Vec<SocketAddr>> {
        let mut found = (self.lookup)(name).await?;
        let Some(prefers_ipv4) = found.first().map(SocketAddr::is_ipv4) else {
            return Err(io::Error::other("the name has no address"));
        };

        // Name servers shuffle their answers, but a position has to keep its address.
        found.sort_by_key(|address| (address.is_ipv4() != prefers_ipv4, *address));
        found.dedup();
        for version in found.chunk_by_mut(|a, b| a.is_ipv4() == b.is_ipv4()) {
            version.rotate_left(self.rotation % version.len());
        }

        self.count.store(found.len(), Ordering::Relaxed);
        Ok(found)
    }
}

/// Resolver that offers a connector the address at one position.
#[derive(Clone)]
struct Resolver {
    addresses: Arc<Addresses>,
    position: usize,
}

impl tower_service::Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let resolver = self.clone();
        Box::pin(async move {
            let all = resolver.addresses.in_order(name).await?;
            let chosen = all[resolver.position % all.len()];

            // The connector tries the other IP version beside it, for networks that carry only one.
            let mut offered = vec![chosen];
            if let Some(other) = all.iter().find(|a| a.is_ipv4() != chosen.is_ipv4()) {
                offered.push(*other);
            }
            Ok(offered.into_iter())
        })
    }
}

// Other systems have only one loopback address.
#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests;
