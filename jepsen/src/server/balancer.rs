//! Load balancer for TCP between a server and its carriers. It runs in the process of the server.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use switchboard_runtime::net::{self, Listener, Stream};
use tokio::io::copy_bidirectional;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Time for which a balancer that restarts takes no connections.
const AWAY: Duration = Duration::from_secs(1);

pub(super) struct Balancer {
    listener: Listener,
    carriers: Vec<String>,
    restarts: Notify,
}

impl Balancer {
    pub(super) async fn bind(host: IpAddr, carriers: &[String]) -> io::Result<Self> {
        Ok(Self {
            listener: Listener::bind(&SocketAddr::new(host, 0).to_string()).await?,
            carriers: carriers.to_vec(),
            restarts: Notify::new(),
        })
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.listener.address()
    }

    /// Closes all connections, and refuses new ones for a second.
    pub(super) fn restart(&self) {
        self.restarts.notify_one();
    }

    /// Passes connections to the carriers in turn. It has no health checks.
    pub(super) async fn run(&self) -> Infallible {
        let mut turns = self.carriers.iter().cycle();
        let mut relays = JoinSet::new();
        let mut back_at = Instant::now();
        loop {
            tokio::select! {
                (stream, _) = self.listener.accept() => {
                    if let Some(carrier) = turns.next().filter(|_| back_at <= Instant::now()) {
                        relays.spawn(relay(stream, carrier.clone()));
                    }
                }
                Some(_) = relays.join_next() => {}
                () = self.restarts.notified() => {
                    relays.abort_all();
                    back_at = Instant::now() + AWAY;
                }
            }
        }
    }
}

async fn relay(mut server: Stream, carrier: String) -> io::Result<()> {
    let mut carrier = net::connect(&carrier).await?;
    copy_bidirectional(&mut server, &mut carrier).await?;
    Ok(())
}
