//! Faults of servers and of their carriers.

use std::sync::Arc;
use std::time::Duration;

use super::{ALONE, CUT_MS, Faults, Undo};
use crate::server::Server;
use crate::simulation::checks::Checks;
use crate::simulation::cluster::Cluster;

/// Time of the first fault in a run with servers. The cluster has been calm for long enough that
/// nothing excuses a late or a lost session.
pub(in crate::simulation) const FIRST: Duration = Duration::from_secs(7);

/// Fault with which a run with servers begins. Random faults rarely leave the time to judge these.
#[derive(Debug, Clone, Copy)]
pub(super) enum Opening {
    KilledServer,
    LostCarrier,
}

impl Faults {
    /// Kills the first server, or takes the carrier from the last one.
    pub(super) fn open(&mut self, opening: Opening, cluster: &mut Cluster, now: Duration) {
        match opening {
            Opening::KilledServer => {
                self.crash_server(cluster, 0, true, now);
                (self.opening, self.next) =
                    (Some(Opening::LostCarrier), now + Duration::from_secs(1));
            }
            Opening::LostCarrier => {
                self.lose_carrier(cluster, cluster.servers.len() - 1, true, now)
            }
        }
    }

    pub(super) fn strike_server(
        &mut self,
        cluster: &mut Cluster,
        checks: &mut Checks,
        now: Duration,
    ) {
        let at = self.rng.usize(..cluster.servers.len());
        let (powered, is_alone) = (self.rng.u8(..3) > 0, self.rng.u8(..4) == 0);
        match self.rng.u8(..9) {
            0..=1 => self.crash_server(cluster, at, powered, now),
            2..=3 => self.freeze_server(cluster, at, now),
            4 => {
                let gateways: Vec<usize> = (0..cluster.gateways.len()).collect();
                cluster.book.count("servers cut off");
                self.cut_server(cluster, at, &gateways, now);
            }
            5 => reset_stream(cluster, checks, at, now),
            _ => self.lose_carrier(cluster, at, is_alone, now),
        }
    }

    fn crash_server(&mut self, cluster: &mut Cluster, at: usize, powered: bool, now: Duration) {
        if !cluster.servers[at].machine.runs() {
            return;
        }
        cluster.crash_server(at, now, powered);
        cluster.book.count("servers crashed");
        let until = now + self.soon((50, 4000));
        self.undoing.push((until, Undo::StartServer(at)));
    }

    fn freeze_server(&mut self, cluster: &mut Cluster, at: usize, now: Duration) {
        let seat = &mut cluster.servers[at];
        if !seat.machine.runs() || seat.machine.frozen {
            return;
        }
        (seat.machine.frozen, seat.silent_since) = (true, Some(now));
        cluster
            .book
            .note(format!("{} is frozen", seat.machine.name));
        cluster.book.count("servers frozen");
        let until = now + self.soon((200, 8000));
        self.undoing.push((until, Undo::ThawServer(at)));
    }

    /// Kills, freezes or stops the carrier of a server, or cuts it off from the nodes or from that
    /// server.
    fn lose_carrier(&mut self, cluster: &mut Cluster, at: usize, is_alone: bool, now: Duration) {
        let Some(carrier) = cluster.carrier_of(at) else {
            return;
        };
        cluster.book.count("carriers lost");
        if is_alone {
            self.next = now + ALONE;
        }
        match self.rng.u8(..5) {
            0 => self.crash_gateway(cluster, carrier, now),
            1 => self.freeze_gateway(cluster, carrier, now),
            2 => self.cut_off_gateway(cluster, carrier, now),
            3 => self.cut_server(cluster, at, &[carrier], now),
            _ => {
                cluster.gateways[carrier].ask_to_stop();
                cluster
                    .book
                    .note(format!("gateway gw-{} is asked to stop", carrier + 1));
            }
        }
    }

    /// Breaks the links between a server and these gateways, in one or both directions.
    fn cut_server(&mut self, cluster: &mut Cluster, at: usize, gateways: &[usize], now: Duration) {
        let server = cluster.servers[at].machine.host;
        let directions = [0..1, 1..2, 0..2, 0..2][self.rng.usize(..4)].clone();
        let hosts = gateways.iter().map(|at| cluster.gateways[*at].machine.host);
        let links = hosts
            .flat_map(|host| [(server, host), (host, server)][directions.clone()].to_vec())
            .collect();
        self.cut(cluster, links, CUT_MS, now);
    }
}

/// Restarts the balancer of a server, or resets its direct stream, which leaves it 250 ms to attach
/// again.
fn reset_stream(cluster: &Cluster, checks: &mut Checks, at: usize, now: Duration) {
    let Some(carrier) = cluster.carrier_of(at) else {
        return;
    };
    checks.disturbed = now;

    let seat = &cluster.servers[at];
    let restart = |server: Arc<Server>| seat.machine.look(|| server.restart_balancer());
    if seat.probe().and_then(restart) == Some(true) {
        return;
    }

    let server = &seat.machine;
    cluster
        .network
        .reset(server.host, cluster.gateways[carrier].machine.host);
    cluster
        .book
        .note(format!("the stream of {} is reset", server.name));
    cluster.book.count("resets");
}
