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
    pub(super) state: RivalState,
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

/// Claim to a whole user, or to one device of the user.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claim<'a> {
    per: Per,
    device: &'a str,
}

impl<'a> Claim<'a> {
    pub(super) fn new(per: Per, device: &'a str) -> Self {
        Self { per, device }
    }

    /// Scope of a connection. A connection without a claim still occupies its device.
    pub(super) fn of_connection(per: Option<Per>, device: &'a str) -> Self {
        Self::new(per.unwrap_or(Per::Device), device)
    }

    /// Whether two claims of one user exclude each other.
    pub(super) fn overlaps(self, other: Self) -> bool {
        self.per == Per::User || other.per == Per::User || self.device == other.device
    }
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
    pub(super) fn rivals(&self, user: &str, claim: Claim<'_>) -> Vec<Rival> {
        self.rivals_among(user, claim, false)
    }

    /// Like [`Self::rivals`]. With `claims_only`, connections without a claim may be left out.
    pub(super) fn rivals_among(
        &self,
        user: &str,
        claim: Claim<'_>,
        claims_only: bool,
    ) -> Vec<Rival> {
        let mut rivals = self.registered_rivals(user, claim, claims_only);
        let Some(contest) = self.contests.get(user) else {
            return rivals;
        };

        let mut add_if_rival = |id, connection: &Arc<Connection>, state| {
            if Claim::of_connection(connection.claim, &connection.device).overlaps(claim) {
                rivals.push(Rival {
                    id,
                    connection: Arc::clone(connection),
                    state,
                });
            }
        };

        for shadow in &contest.shadows {
            if shadow.connection.claim.is_some() && self.may_serve(shadow.id.epoch) {
                add_if_rival(shadow.id, &shadow.connection, RivalState::Hidden);
            }
        }
        for pending in &contest.pending {
            if self.sessions.contains_key(&pending.id.epoch) {
                add_if_rival(pending.id, &pending.connection, RivalState::Pending);
            }
        }
        rivals
    }

    /// Rivals in the pages: the live ones, and those of ended sessions that keep their claims.
    fn registered_rivals(&self, user: &str, claim: Claim<'_>, claims_only: bool) -> Vec<Rival> {
        let Some(of_user) = self.users.get(hash_of(user), user, &self.pages) else {
            return Vec::new();
        };

        let candidates = match claim.per {
            Per::Device => of_user.rival_candidates(claim.device, claims_only),
            Per::User => of_user
                .counts_by_session()
                .filter(|(epoch, _)| self.may_serve(*epoch))
                .flat_map(|(epoch, _)| {
                    of_user
                        .serials(epoch)
                        .map(move |serial| ConnectionId { epoch, serial })
                })
                .collect(),
        };

        let mut rivals = Vec::new();
        for id in candidates {
            let Some(packed) = self.pages.get(id) else {
                continue;
            };
            let state = if self.sessions.contains_key(&id.epoch) {
                RivalState::Live
            } else if packed.claim.is_some() && self.keeps_claims(id.epoch) {
                RivalState::Hidden
            } else {
                continue;
            };

            if Claim::of_connection(packed.claim, packed.device()).overlaps(claim) {
                rivals.push(Rival {
                    id,
                    connection: Arc::new(packed.to_connection()),
                    state,
                });
            }
        }
        rivals
    }

    /// Whether the gateway of a session may still serve exclusive connections.
    fn may_serve(&self, epoch: Epoch) -> bool {
        self.sessions.contains_key(&epoch) || self.keeps_claims(epoch)
    }

    /// Whether a session has ended and its claims are not released yet.
    pub(super) fn keeps_claims(&self, epoch: Epoch) -> bool {
        self.ended.get(&epoch).is_some_and(|ended| ended.claims)
    }

    /// Whether a connection may still be served.
    fn still_blocks(&self, id: ConnectionId, shadows: &[SupersededConnection]) -> bool {
        self.may_serve(id.epoch)
            && (self.pages.get(id).is_some() || shadows.iter().any(|shadow| shadow.id == id))
    }

    /// Asks a gateway to release a connection, unless it was asked before.
    pub(super) fn request_release(
        &mut self,
        id: ConnectionId,
        user: &Arc<str>,
        release: &Release,
        events: &mut Vec<Event>,
    ) {
        let revision = self.revision;
        let involved = self.involved.entry(id).or_insert_with(|| ContestEntry {
            user: Arc::clone(user),
            asked: None,
        });
        if involved.asked.is_some() {
            return;
        }

        involved.asked = Some((revision, release.clone()));
        if let Some(alive) = self.sessions.get(&id.epoch) {
            events.push(Event::ReleaseAsked {
                id,
                user: Arc::clone(user),
                gateway: Arc::clone(&alive.session.gateway),
                release: release.clone(),
            });
        }
    }

    /// Lets a newcomer wait, and asks for the release of the connections that block it.
    pub(super) fn wait_for_takeover(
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
                self.request_release(rival.id, &user, &Release::superseded(), events);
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
    pub(super) fn keep_superseded(
        &mut self,
        id: ConnectionId,
        connection: Arc<Connection>,
        events: &mut Vec<Event>,
    ) {
        let user = Arc::clone(&connection.user);
        self.request_release(id, &user, &Release::superseded(), events);
        Arc::make_mut(self.contests.entry(user).or_default())
            .shadows
            .push(SupersededConnection { id, connection });
    }

    /// Removes a waiting connection that a newer one supersedes, and asks its gateway to give it
    /// up.
    pub(super) fn supersede_waiting(
        &mut self,
        id: ConnectionId,
        user: &Arc<str>,
        events: &mut Vec<Event>,
    ) {
        self.change_contest(user, |contest| {
            contest.pending.retain(|pending| pending.id != id)
        });
        self.request_release(id, user, &Release::superseded(), events);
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
    pub(super) fn grant_unblocked(
        &mut self,
        user: &Arc<str>,
        counts: &mut SessionDeltas,
    ) -> Vec<(ConnectionId, Arc<Connection>)> {
        let Some(contest) = self.contests.get(user) else {
            return Vec::new();
        };
        let mut contest = Contest::clone(contest);

        let mut granted = Vec::new();
        let Contest { pending, shadows } = &mut contest;
        pending.retain_mut(|pending| {
            pending
                .waits_for
                .retain(|id| self.still_blocks(*id, shadows));
            let is_granted =
                pending.waits_for.is_empty() && self.sessions.contains_key(&pending.id.epoch);
            if is_granted {
                granted.push((pending.id, Arc::clone(&pending.connection)));
            }
            !is_granted
        });
        self.change_contest(user, |before| *before = contest);

        for (id, connection) in &mut granted {
            self.involved.remove(id);
            Arc::make_mut(connection).granted = self.revision;
            self.add_connection(*id, connection, hash_of(user));
            counts.opened(id.epoch, connection);
        }
        granted
    }

    /// Adds the events of granted connections. `first` says whether the user was offline before
    /// them.
    pub(super) fn emit_opened(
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
