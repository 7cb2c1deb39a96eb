//! Servers of the simulated cluster, which hold their sessions over session streams.

use std::time::Duration;

use switchboard_directory::{Epoch, Policy};
use switchboard_gateway::probe::ServedConnection;

use super::cluster::{CLIENTS, Cluster, LEASE, address};
use crate::server::{Report, Server, Settings};

/// Server whose process has ended while it had a session.
pub(super) struct DeadServer {
    pub(super) name: String,
    pub(super) epoch: Epoch,
    pub(super) since: Duration,
    /// Gateway that has seen a direct stream close; `None` without power, or between two carriers.
    pub(super) carrier: Option<usize>,
    pub(super) policy: Policy,
    /// Connections that the server might still serve if it were alive, and the end of that time.
    pub(super) served: Vec<ServedConnection>,
    pub(super) serves_until: Duration,
}

/// Every second server is behind a load balancer.
fn has_balancer(at: usize) -> bool {
    at % 2 == 1
}

impl Cluster {
    /// Addresses of the servers for clients.
    pub(super) fn server_addresses(&self) -> Vec<String> {
        self.servers
            .iter()
            .map(|seat| address(seat.machine.host, CLIENTS).to_string())
            .collect()
    }

    /// Policy of a server. The servers continue the turns of the gateways.
    pub(super) fn server_policy(&self, at: usize) -> Policy {
        self.shape.policy(self.shape.gateways + at)
    }

    /// Index of the gateway that carries the session of a server.
    pub(super) fn carrier_of(&self, at: usize) -> Option<usize> {
        let carrier = self.servers[at].probe()?.carrier()?;
        let mut names = self.gateways.iter().map(|seat| &seat.machine.name);
        names.position(|name| name.trim_start_matches("gateway ") == carrier)
    }

    pub(super) fn start_server(&mut self, at: usize, now: Duration) {
        let (host, name) = (
            self.servers[at].machine.host,
            self.servers[at].machine.name.clone(),
        );
        self.book.note(format!("{name} starts"));
        self.network.start(host);
        let (book, seed) = (self.book.clone(), self.rng.u64(..));
        let settings = Settings {
            name: format!("srv-{}-{:x}", at + 1, seed >> 32),
            listen: address(host, CLIENTS).to_string(),
            carriers: self.api_addresses().split_off(self.shape.nodes),
            has_balancer: has_balancer(at),
            policy: self.server_policy(at),
            lease: LEASE,
            used_serials: switchboard_runtime::simulation::used_serials(),
            seed,
            report: Box::new(move |report| match report {
                Report::Event(kind, details) => {
                    book.note(format!("{name} {details}"));
                    book.count(kind);
                }
                Report::BrokenPromise(promise, evidence) => {
                    book.violate(promise, format!("{name}: {evidence}"))
                }
            }),
        };
        self.servers[at].start(now, move |slot, _| async move {
            let started = Server::start(settings).await;
            let (server, running) = started.map_err(|error| error.to_string())?;
            *slot.lock().expect("nothing panics while it holds a probe") = Some(server);
            match running.await {}
        });
    }

    pub(super) fn crash_server(&mut self, at: usize, now: Duration, powered: bool) {
        let seat = &self.servers[at];
        let remains = seat.probe().and_then(|server| {
            let (served, lease_left) = seat
                .machine
                .look(|| (server.served(), server.lease_left()))?;
            Some(DeadServer {
                name: format!("dead {}", seat.machine.name),
                epoch: server.epoch()?,
                since: now,
                carrier: self.carrier_of(at).filter(|_| powered && !has_balancer(at)),
                policy: self.server_policy(at),
                served,
                // The clock of a frozen server has stood still.
                serves_until: seat.silent_since.unwrap_or(now) + lease_left,
            })
        });
        self.dead_servers.extend(remains);
        self.network.stop(seat.machine.host, powered);
        self.book.note(format!(
            "{} {}",
            seat.machine.name,
            if powered {
                "is killed"
            } else {
                "loses its power"
            }
        ));
        self.servers[at].forget();
    }
}
