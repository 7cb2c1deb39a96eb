//! Contests for exclusive ownership: connections that wait for a takeover, the connections that
//! they wait for, and superseded connections that their gateways may still serve.
//!
//! A connection *blocks* another one while a gateway may still serve it: until that gateway has
//! unregistered it, or until its session has ended and its claims are released. This file does the
//! work that is due when a connection stops blocking.

use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::{Per, Release};
use super::ids::{ConnectionId, Epoch, Revision, Serial};
use super::outcome::{Connection, Event};
use super::sessions::SessionDeltas;
use super::state::Directory;
use super::users::hash_of;

/// Contest for the claims of one user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Contest {
    /// Waiting connections, in order of arrival.
    pub(super) pending: Vec<WaitingConnection>,
    /// Connections that were superseded at once and may still be served.
    pub(super) shadows: Vec<SupersededConnection>,
}

/// Connection that waits for a takeover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WaitingConnection {
    pub(super) id: ConnectionId,
    /// Data of the future connection. Until the grant, `granted` is the revision of its arrival.
    pub(super) connection: Arc<Connection>,
    /// Connections that it supersedes.
    pub(super) waits_for: Vec<ConnectionId>,
}

/// Superseded connection that may still be served.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SupersededConnection {
    pub(super) id: ConnectionId,
    /// Data of the connection before it was superseded.
    pub(super) connection: Arc<Connection>,
}

/// Entry for a connection that waits, blocks a waiting one, was superseded, or is to be closed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ContestEntry {
    pub(super) user: Arc<str>,
    /// Revision of the release request to its gateway, with code and reason for the client.
    pub(super) asked: Option<(Revision, Release)>,
}

/// Connection that owns or wants the same claim as a newcomer.
#[derive(Debug, Clone)]
pub(super) struct Rival {
    pub(super) id: ConnectionId,
    pub(super) connection: Arc<Connection>,
    pub(super) standing: RivalState,
}

/// State of a rival.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RivalState {
    /// Live.
    Live,
    /// Hidden from readers but possibly still served: its session has ended, or it was superseded.
    Hidden,
    /// Waiting for the same claim.
    Pending,
}

/// Whether two claims of one user exclude each other.
pub(super) fn overlap(a: (Per, &str), b: (Per, &str)) -> bool {
    a.0 == Per::User || b.0 == Per::User || a.1 == b.1
}

/// Whether a connection is within the scope of a claim, or has a claim that overlaps with it.
fn is_claimed(own: Option<Per>, device: &str, claim: (Per, &str)) -> bool {
    overlap((own.unwrap_or(Per::Device), device), claim)
}

pub(super) fn ids_of(epoch: Epoch) -> RangeInclusive<ConnectionId> {
    ConnectionId { epoch, serial: 0 }..=ConnectionId {
        epoch,
        serial: Serial::MAX,
    }
}

impl Directory {
    /// Collects the connections that conflict with a claim: live ones with or without a claim of
    /// their own, hidden and waiting ones only with an overlapping claim.
    pub(super) fn rivals(&self, user: &str, claim: (Per, &str)) -> Vec<Rival> {
        self.rivals_among(user, claim, false)
    }

    /// Like [`Self::rivals`]. With `claims_only`, connections without a claim may be left out.
    pub(super) fn rivals_among(
        &self,
        user: &str,
        claim: (Per, &str),
        claims_only: bool,
    ) -> Vec<Rival> {
        let mut rivals = Vec::new();
        if let Some(held) = self.users.get(hash_of(user), user, &self.pages) {
            let is_served =
                |epoch: Epoch| self.sessions.contains_key(&epoch) || self.keeps_claims(epoch);
            let ids = match claim {
                (Per::Device, device) => held.near(device, claims_only),
                (Per::User, _) => {
                    let epochs = held
                        .runs()
                        .map(|(epoch, _)| epoch)
                        .filter(|epoch| is_served(*epoch));
                    epochs
                        .flat_map(|epoch| {
                            held.serials(epoch)
                                .map(move |serial| ConnectionId { epoch, serial })
                        })
                        .collect()
                }
            };
            for (id, there) in ids
                .into_iter()
                .filter_map(|id| Some((id, self.pages.get(id)?)))
            {
                let live = self.sessions.contains_key(&id.epoch);
                let blocks = live || (there.claim.is_some() && is_served(id.epoch));
                if blocks && is_claimed(there.claim, there.device(), claim) {
                    let standing = if live {
                        RivalState::Live
                    } else {
                        RivalState::Hidden
                    };
                    rivals.push(Rival {
                        id,
                        connection: Arc::new(there.to_connection()),
                        standing,
                    });
                }
            }
        }
        if let Some(contest) = self.contests.get(user) {
            let shadows = contest.shadows.iter().filter(|shadow| {
                shadow.connection.claim.is_some()
                    && (self.sessions.contains_key(&shadow.id.epoch)
                        || self.keeps_claims(shadow.id.epoch))
            });
            let shadows = shadows.map(|shadow| (shadow.id, &shadow.connection, RivalState::Hidden));
            let pending = contest
                .pending
                .iter()
                .filter(|pending| self.sessions.contains_key(&pending.id.epoch));
            let pending =
                pending.map(|pending| (pending.id, &pending.connection, RivalState::Pending));
            rivals.extend(
                shadows
                    .chain(pending)
                    .filter(|(_, connection, _)| {
                        is_claimed(connection.claim, &connection.device, claim)
                    })
                    .map(|(id, connection, standing)| Rival {
                        id,
                        connection: Arc::clone(connection),
                        standing,
                    }),
            );
        }
        rivals
    }

    /// Whether a session has ended and its claims are not released yet.
    pub(super) fn keeps_claims(&self, epoch: Epoch) -> bool {
        self.ended.get(&epoch).is_some_and(|ended| ended.claims)
    }

    /// Whether a connection may still be served.
    fn stands(&self, id: ConnectionId, shadows: &[SupersededConnection]) -> bool {
        (self.sessions.contains_key(&id.epoch) || self.keeps_claims(id.epoch))
            && (self.pages.get(id).is_some() || shadows.iter().any(|shadow| shadow.id == id))
    }

    /// Asks a gateway to release a connection, unless it was asked before. Returns whether this is
    /// the first request.
    pub(super) fn ask(
        &mut self,
        id: ConnectionId,
        user: &Arc<str>,
        release: &Release,
        events: &mut Vec<Event>,
    ) -> bool {
        let revision = self.revision;
        let involved = self.involved.entry(id).or_insert_with(|| ContestEntry {
            user: Arc::clone(user),
            asked: None,
        });
        if involved.asked.is_some() {
            return false;
        }
        involved.asked = Some((revision, release.clone()));
        if let Some(alive) = self.sessions.get(&id.epoch) {
            let (user, gateway) = (Arc::clone(user), Arc::clone(&alive.session.gateway));
            events.push(Event::ReleaseAsked {
                id,
                user,
                gateway,
                release: release.clone(),
            });
        }
        true
    }

    /// Lets a newcomer wait, and asks for the release of the connections that block it.
    pub(super) fn wait(
        &mut self,
        id: ConnectionId,
        newcomer: Arc<Connection>,
        rivals: &[Rival],
        events: &mut Vec<Event>,
    ) {
        let user = Arc::clone(&newcomer.user);
        self.involved.insert(
            id,
            ContestEntry {
                user: Arc::clone(&user),
                asked: None,
            },
        );
        for rival in rivals {
            if self.sessions.contains_key(&rival.id.epoch) {
                self.ask(rival.id, &user, &Release::superseded(), events);
            } else {
                self.involved
                    .entry(rival.id)
                    .or_insert_with(|| ContestEntry {
                        user: Arc::clone(&user),
                        asked: None,
                    });
            }
        }
        let waits_for = rivals.iter().map(|rival| rival.id).collect();
        let contest = self.contests.entry(user).or_default();
        Arc::make_mut(contest).pending.push(WaitingConnection {
            id,
            connection: newcomer,
            waits_for,
        });
    }

    /// Records that a gateway may still serve a superseded connection, and asks the gateway to
    /// release it.
    pub(super) fn shade(
        &mut self,
        id: ConnectionId,
        connection: Arc<Connection>,
        events: &mut Vec<Event>,
    ) {
        let user = Arc::clone(&connection.user);
        self.ask(id, &user, &Release::superseded(), events);
        Arc::make_mut(self.contests.entry(user).or_default())
            .shadows
            .push(SupersededConnection { id, connection });
    }

    /// Removes a waiting connection that a newer one supersedes, and asks its gateway to give it
    /// up.
    pub(super) fn outbid(&mut self, id: ConnectionId, user: &Arc<str>, events: &mut Vec<Event>) {
        self.change_contest(user, |contest| {
            contest.pending.retain(|pending| pending.id != id)
        });
        self.ask(id, user, &Release::superseded(), events);
    }

    /// Removes a connection that is neither served nor waiting any more from its contest. Returns
    /// its user.
    pub(super) fn withdraw(&mut self, id: ConnectionId) -> Option<Arc<str>> {
        let ContestEntry { user, .. } = self.involved.remove(&id)?;
        self.change_contest(&user, |contest| {
            contest.pending.retain(|pending| pending.id != id);
            contest.shadows.retain(|shadow| shadow.id != id);
        });
        Some(user)
    }

    /// Grants all waiting connections that nothing blocks any more, in order of arrival.
    pub(super) fn settle(
        &mut self,
        user: &Arc<str>,
        counts: &mut SessionDeltas,
    ) -> Vec<(ConnectionId, Arc<Connection>)> {
        let Some(mut contest) = self
            .contests
            .get(user)
            .map(|contest| Contest::clone(contest))
        else {
            return Vec::new();
        };
        let mut granted = Vec::new();
        let Contest { pending, shadows } = &mut contest;
        pending.retain_mut(|pending| {
            pending.waits_for.retain(|id| self.stands(*id, shadows));
            let goes =
                pending.waits_for.is_empty() && self.sessions.contains_key(&pending.id.epoch);
            if goes {
                granted.push((pending.id, Arc::clone(&pending.connection)));
            }
            !goes
        });
        self.change_contest(user, |before| *before = contest);
        let revision = self.revision;
        granted
            .into_iter()
            .map(|(id, connection)| {
                self.involved.remove(&id);
                let connection = Arc::new(Connection {
                    granted: revision,
                    ..Arc::unwrap_or_clone(connection)
                });
                self.add(id, &connection, hash_of(user));
                counts.opened(id.epoch, &connection);
                (id, connection)
            })
            .collect()
    }

    /// Adds the events of granted connections. `first` says whether the user was offline before
    /// them.
    pub(super) fn tell_granted(
        &self,
        granted: Vec<(ConnectionId, Arc<Connection>)>,
        mut first: bool,
        events: &mut Vec<Event>,
    ) {
        for (id, connection) in granted {
            let alive = self
                .sessions
                .get(&id.epoch)
                .expect("only connections of live sessions are granted");
            let gateway = Arc::clone(&alive.session.gateway);
            events.push(Event::Opened {
                id,
                connection,
                gateway,
                first,
            });
            first = false;
        }
    }

    /// Changes the contest of a user, and removes it if no connection is left in it.
    fn change_contest(&mut self, user: &Arc<str>, change: impl FnOnce(&mut Contest)) {
        let Some(contest) = self.contests.get_mut(user) else {
            return;
        };
        let contest = Arc::make_mut(contest);
        change(contest);
        if contest.pending.is_empty() && contest.shadows.is_empty() {
            self.contests.remove(user);
        }
    }
}
