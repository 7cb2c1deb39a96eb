//! Connections of one user.

use std::slice;

use imbl::OrdSet;

use super::command::Per;
use super::ids::{ConnectionId, Epoch, Serial};
use super::packed::PackedConnection;
use super::pages::{Location, Pages};
use super::users::hash_of;

/// Connections of one user, ordered by id.
pub(super) enum ConnectionsOfUser<'a> {
    /// A single connection, the usual case.
    One((ConnectionId, Location)),
    /// A few connections.
    Few(Vec<(ConnectionId, Location)>),
    /// Many connections, in a separate set.
    Many(&'a ConnectionSet),
}

impl ConnectionsOfUser<'_> {
    /// Number of connections in each session, ordered by epoch.
    pub(super) fn counts_by_session(&self) -> impl Iterator<Item = (Epoch, usize)> {
        let (few, many) = self.parts();
        let few = few
            .chunk_by(|(a, _), (b, _)| a.epoch == b.epoch)
            .map(|run| (run[0].0.epoch, run.len()));
        few.chain(
            many.into_iter()
                .flat_map(|many| many.counts.iter().copied()),
        )
    }

    /// Serials of the connections in one session, in order from both ends.
    pub(super) fn serials(&self, epoch: Epoch) -> impl DoubleEndedIterator<Item = Serial> {
        let (few, many) = self.parts();
        let few = few
            .iter()
            .map(|(id, _)| id)
            .filter(move |id| id.epoch == epoch);
        let many = many
            .into_iter()
            .flat_map(move |many| many.ids.range(first_of(epoch)..=last_of(epoch)));
        few.chain(many).map(|id| id.serial)
    }

    /// Every connection with its position, ordered by id.
    pub(super) fn locations(
        &self,
        pages: &Pages,
    ) -> impl Iterator<Item = (ConnectionId, Location)> {
        let (few, many) = self.parts();
        let many = many
            .into_iter()
            .flat_map(ConnectionSet::ids)
            .filter_map(|id| Some((id, pages.location(id)?)));
        few.iter().copied().chain(many)
    }

    /// Connections that may be in the way of a claim to a device, ordered by id: those of the
    /// device, and those that claim the whole user. Others may be among them.
    pub(super) fn rival_candidates(&self, device: &str, claims_only: bool) -> Vec<ConnectionId> {
        let (few, many) = self.parts();
        let groups = [
            Group::User,
            Group::Claiming(hash_of(device)),
            Group::Sharing(hash_of(device)),
        ];
        let groups = &groups[..if claims_only { 2 } else { 3 }];

        let many = many
            .into_iter()
            .flat_map(|many| groups.iter().flat_map(|group| many.of_group(*group)));
        let mut ids: Vec<ConnectionId> = few.iter().map(|(id, _)| *id).chain(many).collect();
        ids.sort_unstable();
        ids
    }

    pub(super) fn contains(&self, id: ConnectionId) -> bool {
        let (few, many) = self.parts();
        few.iter().any(|(few, _)| *few == id) || many.is_some_and(|many| many.ids.contains(&id))
    }

    fn parts(&self) -> (&[(ConnectionId, Location)], Option<&ConnectionSet>) {
        match self {
            Self::One(one) => (slice::from_ref(one), None),
            Self::Few(few) => (few, None),
            Self::Many(many) => (&[], Some(many)),
        }
    }
}

fn first_of(epoch: Epoch) -> ConnectionId {
    ConnectionId { epoch, serial: 0 }
}

fn last_of(epoch: Epoch) -> ConnectionId {
    ConnectionId {
        epoch,
        serial: Serial::MAX,
    }
}

/// Connections of a user that a newcomer treats alike. Devices are hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    /// Claim to the whole user.
    User,
    /// Claim to a device.
    Claiming(u64),
    /// No claim.
    Sharing(u64),
}

impl Group {
    fn of(connection: &PackedConnection<'_>) -> Self {
        match connection.claim {
            Some(Per::User) => Self::User,
            Some(Per::Device) => Self::Claiming(hash_of(connection.device())),
            None => Self::Sharing(hash_of(connection.device())),
        }
    }
}

/// Connections of a user who has too many to visit each of them.
#[derive(Debug, Clone, Default)]
pub(super) struct ConnectionSet {
    ids: OrdSet<ConnectionId>,
    by_group: OrdSet<(Group, ConnectionId)>,
    /// Number of connections in each session, ordered by epoch.
    counts: Vec<(Epoch, usize)>,
}

impl ConnectionSet {
    pub(super) fn len(&self) -> usize {
        self.ids.len()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = ConnectionId> {
        self.ids.iter().copied()
    }

    fn of_group(&self, group: Group) -> impl Iterator<Item = ConnectionId> {
        self.by_group
            .range((group, first_of(0))..=(group, last_of(Epoch::MAX)))
            .map(|(_, id)| *id)
    }

    /// Adds a connection that is not in the set.
    pub(super) fn insert(&mut self, location: Location, pages: &Pages) {
        let id = pages.id_at(location);
        self.by_group.insert((Group::of(&pages.at(location)), id));
        self.ids.insert(id);

        match self
            .counts
            .binary_search_by_key(&id.epoch, |(epoch, _)| *epoch)
        {
            Ok(at) => self.counts[at].1 += 1,
            Err(at) => self.counts.insert(at, (id.epoch, 1)),
        }
    }

    /// Removes a connection, if it is in the set.
    pub(super) fn remove(&mut self, location: Location, pages: &Pages) {
        let id = pages.id_at(location);
        self.by_group.remove(&(Group::of(&pages.at(location)), id));
        if self.ids.remove(&id).is_none() {
            return;
        }

        if let Ok(at) = self
            .counts
            .binary_search_by_key(&id.epoch, |(epoch, _)| *epoch)
        {
            self.counts[at].1 -= 1;
            if self.counts[at].1 == 0 {
                self.counts.remove(at);
            }
        }
    }

    /// Checks that the groups and the counts match the ids.
    pub(super) fn check(&self, pages: &Pages) -> Result<(), String> {
        let ids: Vec<ConnectionId> = self.ids().collect();
        let is_grouped = |id| {
            pages
                .get(id)
                .is_some_and(|packed| self.by_group.contains(&(Group::of(&packed), id)))
        };
        if ids.len() != self.by_group.len() || !self.ids().all(is_grouped) {
            return Err(format!("{ids:?} are grouped as {:?}", self.by_group));
        }

        let counts: Vec<_> = ids
            .chunk_by(|a, b| a.epoch == b.epoch)
            .map(|run| (run[0].epoch, run.len()))
            .collect();
        if counts == self.counts {
            Ok(())
        } else {
            Err(format!("{counts:?} are counted as {:?}", self.counts))
        }
    }
}
