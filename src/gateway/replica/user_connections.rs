//! Connections of one user in a replica. A change makes a new value, while readers keep the old
//! one.

use std::sync::Arc;

use imbl::OrdMap;
use switchboard_directory::{Connection, ConnectionId, Epoch};

/// Largest number of connections that a change copies.
const FEW_MAX: usize = 32;

/// Connections of one user in the order of their ids, possibly with some of ended sessions.
#[derive(Clone, Debug)]
pub(super) enum UserConnections {
    /// One small allocation, which is what nearly all users need.
    Few(Arc<[(ConnectionId, Arc<Connection>)]>),
    /// A tree, of which a change copies one path.
    Many(Arc<OrdMap<ConnectionId, Arc<Connection>>>),
}

impl Default for UserConnections {
    fn default() -> Self {
        Self::Few(Arc::default())
    }
}

impl UserConnections {
    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self::Few(few) if few.is_empty())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (ConnectionId, &Arc<Connection>)> {
        let (few, many) = match self {
            Self::Few(few) => (&few[..], None),
            Self::Many(many) => (&[][..], Some(many.iter())),
        };
        let few = few.iter().map(|(id, connection)| (id, connection));
        few.chain(many.into_iter().flatten()).map(|(id, connection)| (*id, connection))
    }

    /// These connections and another, which replaces one of the same id.
    pub(super) fn with(&self, id: ConnectionId, connection: Arc<Connection>) -> Self {
        match self {
            Self::Many(many) => Self::Many(Arc::new(many.update(id, connection))),
            Self::Few(few) => {
                let (before, rest) = few.split_at(few.partition_point(|(other, _)| *other < id));
                let after = &rest[usize::from(rest.first().is_some_and(|(other, _)| *other == id))..];
                let all = before.iter().cloned().chain([(id, connection)]).chain(after.iter().cloned());
                if few.len() < FEW_MAX { Self::Few(all.collect()) } else { Self::Many(Arc::new(all.collect())) }
            }
        }
    }

    /// These connections except one.
    pub(super) fn without(&self, id: ConnectionId) -> Self {
        match self {
            Self::Many(many) if many.len() > FEW_MAX / 2 => Self::Many(Arc::new(many.without(&id))),
            _ => Self::Few(
                self.iter().filter(|(other, _)| *other != id).map(|(id, held)| (id, Arc::clone(held))).collect(),
            ),
        }
    }

    /// Sessions that hold these connections, sorted, without duplicates.
    pub(super) fn epochs(&self) -> impl Iterator<Item = Epoch> {
        let first = self.iter().next().map(|(id, _)| id.epoch);
        std::iter::successors(first, move |&epoch| match self {
            Self::Few(few) => few.get(few.partition_point(|(id, _)| id.epoch <= epoch)).map(|(id, _)| id.epoch),
            Self::Many(many) => {
                let last = ConnectionId { epoch, serial: u64::MAX };
                let mut later = many.range((std::ops::Bound::Excluded(last), std::ops::Bound::Unbounded));
                later.next().map(|(id, _)| id.epoch)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn connections_of_a_user_equal_a_map_while_they_grow_and_shrink() {
        let mut rng = fastrand::Rng::with_seed(1);
        let (mut held, mut model) = (UserConnections::default(), BTreeMap::new());
        for step in 0..4000 {
            let id = ConnectionId { epoch: rng.u64(1..6), serial: [0, rng.u64(1..12), u64::MAX][rng.usize(0..3)] };
            if step / 500 % 2 == 0 {
                let connection = Connection {
                    user: "ann".into(),
                    device: "".into(),
                    granted: step,
                    connected_at_ms: 0,
                    remote: None,
                    meta: None,
                    meta_version: 1,
                    claim: None,
                };
                held = held.with(id, Arc::new(connection));
                model.insert(id, step);
            } else {
                held = held.without(id);
                model.remove(&id);
            }
            let mut epochs: Vec<Epoch> = model.keys().map(|id| id.epoch).collect();
            epochs.dedup();
            assert_eq!(held.epochs().collect::<Vec<_>>(), epochs);
            assert!(held.iter().map(|(id, connection)| (id, connection.granted)).eq(model.clone()));
            assert_eq!(held.is_empty(), model.is_empty());
            assert!(model.len() <= FEW_MAX || matches!(held, UserConnections::Many(_)));
        }
    }
}
