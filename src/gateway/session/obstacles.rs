//! Reason why a gateway has no session, for its readiness check.

use std::sync::Mutex;

use switchboard_directory::Epoch;
use switchboard_wire::peer::Failure;

/// Last answer of the directory that neither granted a session nor renewed the lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// Another process holds the name of this gateway, with this session.
    Taken(Epoch),
    /// The request failed.
    Failed(Failure),
}

/// Current obstacle. The session keeper writes it.
#[derive(Debug, Default)]
pub(crate) struct Obstacles(Mutex<Option<Obstacle>>);

impl Obstacles {
    /// Records an obstacle; `None` when a session is granted or renewed.
    pub(crate) fn note(&self, obstacle: Option<Obstacle>) {
        *self
            .0
            .lock()
            .expect("no code panics while holding this lock") = obstacle;
    }

    pub(crate) fn latest(&self) -> Option<Obstacle> {
        self.0
            .lock()
            .expect("no code panics while holding this lock")
            .clone()
    }
}
