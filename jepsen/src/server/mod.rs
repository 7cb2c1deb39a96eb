//! WebSocket server on the registry of the SDK, for real and simulated runs.
//!
//! Its clients speak a part of the native protocol, so the clients and checkers of gateways apply.
//!
//! | module | content |
//! |---|---|
//! | `connection` | socket of one client |
//! | `requests` | subscriptions and pushes that clients ask for |
//! | `promises` | checks of the exchange between the registry and its carriers |
//! | `balancer` | load balancer in front of the carriers |
//! | `program` | verb that runs the server as a real process |

mod balancer;
mod connection;
mod program;
mod promises;
mod requests;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use switchboard_client::Registry;
use switchboard_client::registry::probe::{Observation, Probe, ServedSocket, Step};
use switchboard_directory::{Epoch, Policy};
use switchboard_gateway::probe::ServedConnection;
use switchboard_runtime::net::Listener;
use tokio::sync::mpsc::Receiver;
use tokio::task::JoinSet;

use balancer::Balancer;
pub(crate) use program::{Arguments, BROKEN_PROMISE, run};

/// Settings of a server.
pub(crate) struct Settings {
    /// Name in the cluster. It is taken until the session ends, so each start needs a new one.
    pub(crate) name: String,
    /// Address for clients.
    pub(crate) listen: String,
    /// HTTP APIs of the gateways, each as `host:port`.
    pub(crate) carriers: Vec<String>,
    /// Whether a load balancer stands between the server and its carriers.
    pub(crate) has_balancer: bool,
    pub(crate) policy: Policy,
    pub(crate) lease: Duration,
    /// Serial after which the server begins to count.
    pub(crate) used_serials: u64,
    pub(crate) seed: u64,
    pub(crate) report: Box<dyn Fn(Report) + Send + Sync>,
}

/// Observation of a server.
#[derive(Debug)]
pub(crate) enum Report {
    /// Kind of an event, under which a simulation counts it, and its details.
    Event(&'static str, String),
    /// Promise that the cluster has broken, and the evidence.
    BrokenPromise(&'static str, String),
}

/// Running server.
pub(crate) struct Server {
    settings: Settings,
    registry: Registry,
    probe: Probe,
    balancer: Option<Balancer>,
}

impl Server {
    /// Creates a server, and the future that runs it.
    pub(crate) async fn start(
        settings: Settings,
    ) -> io::Result<(Arc<Self>, impl Future<Output = Infallible>)> {
        let listener = Listener::bind(&settings.listen).await?;
        let mut balancer = None;
        let mut addresses = settings.carriers.join(",");
        if settings.has_balancer {
            let own = Balancer::bind(listener.address().ip(), &settings.carriers).await?;
            addresses = own.address().to_string();
            balancer = Some(own);
        }

        let registry = Registry::builder(&addresses)
            .name(&settings.name)
            .application("jepsen")
            .lease(settings.lease)
            .start()
            .map_err(io::Error::other)?;
        let (probe, observations) = Probe::new(&registry, settings.used_serials);

        let server = Arc::new(Self {
            settings,
            registry,
            probe,
            balancer,
        });
        Ok((Arc::clone(&server), server.run(listener, observations)))
    }

    /// Epoch of the session that the server believes to have.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        self.probe.session()?.strip_prefix("s-")?.parse().ok()
    }

    /// Time for which the server may still serve exclusive connections, by its own clock.
    pub(crate) fn lease_left(&self) -> Duration {
        self.probe.lease_left()
    }

    /// Connections that the server would write a push to now.
    pub(crate) fn served(&self) -> Vec<ServedConnection> {
        let describe = |socket: ServedSocket| ServedConnection {
            id: socket
                .connection
                .parse()
                .expect("a registry forms such ids"),
            user: socket.user.into(),
            device: socket.device.into(),
            granted: socket.granted,
        };
        self.probe.served().into_iter().map(describe).collect()
    }

    /// Name of the carrier, unless the server has asked another one to attach since.
    pub(crate) fn carrier(&self) -> Option<String> {
        self.probe.carrier()
    }

    /// Restarts the load balancer of the server. Returns `false` if there is none.
    pub(crate) fn restart_balancer(&self) -> bool {
        let Some(balancer) = &self.balancer else {
            return false;
        };

        let what = String::from("loses its balancer for a second");
        (self.settings.report)(Report::Event("restarts of a balancer", what));
        balancer.restart();
        true
    }

    async fn run(
        self: Arc<Self>,
        listener: Listener,
        observed: Receiver<Observation>,
    ) -> Infallible {
        let balancing = async {
            match &self.balancer {
                Some(balancer) => balancer.run().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            never = self.accept(listener) => never,
            never = self.judge(observed) => never,
            never = balancing => never,
        }
    }

    async fn accept(self: &Arc<Self>, listener: Listener) -> Infallible {
        let mut clients = JoinSet::new();
        loop {
            tokio::select! {
                (stream, _) = listener.accept() => {
                    clients.spawn(connection::serve(Arc::clone(self), stream));
                }
                Some(ended) = clients.join_next() => ended.expect("no socket panics"),
            }
        }
    }

    async fn judge(&self, mut observed: Receiver<Observation>) -> Infallible {
        let mut rng = Rng::with_seed(self.settings.seed);
        loop {
            let observation = observed.recv().await.expect("the registry lasts");
            for report in promises::judge(&observation, self.settings.has_balancer) {
                (self.settings.report)(report);
            }

            // The former carrier may not know of the new attachment yet, and only the fence keeps
            // that carrier from ending the session.
            if matches!(observation.step, Step::Attached(200, _)) && rng.bool() {
                self.probe.close_former_streams();
            }
        }
    }
}
