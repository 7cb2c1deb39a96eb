//! Read access to a running gateway, for simulations: the connections that it serves by its own
//! clock, and its replica.

use std::sync::Arc;

use switchboard_directory::{ConnectionId, Epoch, Revision};

use crate::lease::Lease;
use crate::replica::Replica;
use crate::table::ConnectionTable;

/// Read access to a running gateway.
#[derive(Debug, Clone)]
pub struct Probe {
    pub(super) table: Arc<ConnectionTable>,
    pub(super) lease: Arc<Lease>,
    pub(super) replica: Arc<Replica>,
}

/// Connection that a gateway would write to now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServedConnection {
    /// Id of the connection.
    pub id: ConnectionId,
    /// User of the connection.
    pub user: Arc<str>,
    /// Device of the connection.
    pub device: Arc<str>,
    /// Revision at which the connection was granted.
    pub granted: Revision,
}

impl Probe {
    /// Epoch of the session that the gateway believes to have.
    pub fn epoch(&self) -> Option<Epoch> {
        self.lease.epoch()
    }

    /// Whether the gateway may serve exclusive connections now, by its own clock.
    pub fn is_held(&self) -> bool {
        self.lease.is_held()
    }

    /// Connections that the gateway would write a push to now, ordered by id.
    pub fn served(&self) -> Vec<ServedConnection> {
        let mut served: Vec<ServedConnection> = self
            .table
            .all()
            .into_iter()
            .filter(|handle| !handle.is_stopped() && !handle.is_ending() && handle.is_served())
            .filter_map(|handle| {
                let grant = handle.grant()?;
                let id = ConnectionId {
                    epoch: grant.epoch,
                    serial: handle.serial(),
                };
                Some(ServedConnection {
                    id,
                    user: Arc::clone(&handle.client.user),
                    device: Arc::clone(&handle.client.device),
                    granted: grant.granted,
                })
            })
            .collect();

        served.sort_unstable_by_key(|served| served.id);
        served
    }

    /// Replica of the directory.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }
}
