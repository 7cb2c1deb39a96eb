//! Start of a worker: its address, its listener, its first session.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use switchboard_deadline::Deadline;
use tokio::net::{TcpListener, UdpSocket, lookup_host};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::names::Names;
use super::session::{self, Session, SessionOpener};
use super::{Worker, deliveries};
use crate::http_api::{Client, Error};
use crate::random::{jittered, token};
use switchboard_wire::http::{ErrorCode, OpenSessionBody};

/// Default lease. The cluster grants no shorter one.
const LEASE: Duration = Duration::from_secs(3);

/// Pause before the name of a worker is tried again that another process still has.
const NAME_PAUSE: Duration = Duration::from_millis(200);

/// Reason why a worker has no listener.
#[derive(Debug, thiserror::Error)]
enum ListenError {
    #[error("the address of this machine is not known, so name one: {0}")]
    OwnAddress(#[source] io::Error),
    #[error("can't listen on {address}: {source}")]
    Bind { address: String, source: io::Error },
}

/// Settings of a [`Worker`].
#[derive(Debug, Clone)]
pub struct WorkerBuilder {
    client: Client,
    name: String,
    listen: Option<String>,
    reachable_at: Option<String>,
    lease: Duration,
}

impl Client {
    /// Begins a worker, which owns names. `name` identifies the process in the cluster: two
    /// processes can't have the same one.
    pub fn worker(&self, name: impl Into<String>) -> WorkerBuilder {
        WorkerBuilder {
            client: self.clone(),
            name: name.into(),
            listen: None,
            reachable_at: None,
            lease: LEASE,
        }
    }
}

impl WorkerBuilder {
    /// Sets the address, `host:port`, at which the worker listens for messages. By default it is a
    /// free port of the address from which this machine reaches the cluster.
    #[must_use]
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.listen = Some(address.into());
        self
    }

    /// Sets the URL under which the cluster reaches the listener, if a proxy or a container is in
    /// between.
    #[must_use]
    pub fn reachable_at(mut self, url: impl Into<String>) -> Self {
        self.reachable_at = Some(url.into());
        self
    }

    /// Sets the length of the lease, 3 s (default) to 60 s. The names of a worker that falls silent
    /// are free after a lease. A short one is lost more easily.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Starts the worker. If an earlier process had the same name, this waits until its lease is
    /// over.
    ///
    /// # Errors
    /// If the address can't be used, the cluster can't be reached or refuses the worker, or another
    /// process keeps the name.
    pub async fn start(self) -> Result<Worker, Error> {
        let bound = self.bind().await;
        let (listener, address) = bound.map_err(|error| Error::argument(error.to_string()))?;

        let secret: Arc<str> = token().into();
        let url = self
            .reachable_at
            .as_deref()
            .map(|url| url.trim().trim_end_matches('/').to_owned());
        let deliver_url = format!(
            "{}/{secret}",
            url.unwrap_or_else(|| format!("http://{address}"))
        );
        let body = OpenSessionBody {
            gateway: self.name.clone(),
            nonce: Some(token()),
            url: None,
            deliver_url: Some(deliver_url),
            lease_ms: u32::try_from(self.lease.as_millis()).unwrap_or(u32::MAX),
            attempt: 1,
        };

        let names = Names::new();
        let mut tasks = JoinSet::new();
        // Messages can arrive as soon as the session is open.
        tasks.spawn(deliveries::serve(listener, secret, Arc::clone(&names)));

        let mut opener = SessionOpener::new(self.client.clone(), body);
        let session = self.first_session(&mut opener, &names).await?;
        let (sender, current) = watch::channel(session.clone());
        tasks.spawn(session::keep_open(
            opener,
            session,
            Arc::clone(&names),
            sender,
        ));

        Ok(Worker {
            name: self.name,
            client: self.client,
            names,
            session: current,
            tasks,
        })
    }

    /// Opens the first session. A process that was killed keeps its name for one lease.
    async fn first_session(
        &self,
        opener: &mut SessionOpener,
        names: &Names,
    ) -> Result<Session, Error> {
        let deadline = Deadline::after(self.lease * 2);
        loop {
            match opener.open(names).await {
                Err(error)
                    if error.code() == Some(ErrorCode::Conflict) && !deadline.has_passed() =>
                {
                    sleep(jittered(NAME_PAUSE)).await;
                }
                opened => return opened,
            }
        }
    }

    /// Binds the listener. Returns it with its address for the cluster.
    async fn bind(&self) -> Result<(TcpListener, SocketAddr), ListenError> {
        let own = ListenError::OwnAddress;
        let listen = match &self.listen {
            Some(address) => address.trim().to_owned(),
            None => SocketAddr::new(own_address(&self.client).await.map_err(own)?, 0).to_string(),
        };

        let refused = |source| ListenError::Bind {
            address: listen.clone(),
            source,
        };
        let listener = TcpListener::bind(&listen).await.map_err(refused)?;
        // The longest accept queue of the system in place of tokio's 128. Some systems keep that.
        let _ = SockRef::from(&listener).listen(i32::MAX);

        let mut address = listener.local_addr().map_err(refused)?;
        if address.ip().is_unspecified() && self.reachable_at.is_none() {
            address.set_ip(own_address(&self.client).await.map_err(own)?);
        }
        Ok((listener, address))
    }
}

/// Address from which this machine reaches the cluster. Connecting a UDP socket sends nothing.
async fn own_address(client: &Client) -> io::Result<IpAddr> {
    let api = lookup_host(client.apis().latest().host()).await?.next();
    let api = api.ok_or_else(|| io::Error::other("the name of the API has no address"))?;

    let any: IpAddr = if api.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(api).await?;
    Ok(socket.local_addr()?.ip())
}
