//! Bans of users, and requests to close connections. The requests remove nothing: gateways
//! unregister the connections.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::{Ban, Disconnect, Release, Whom};
use super::expiring::ExpiringEntry;
use super::ids::{ConnectionId, Revision};
use super::limits::{BANS_MAX, CODE_BANNED};
use super::outcome::{Event, Invalid};
use super::state::{Directory, check_text};

/// Ban with the revision at which it was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BanEntry {
    pub(super) made: Revision,
    pub(super) ban: Ban,
}

impl ExpiringEntry for BanEntry {
    fn until_ms(&self) -> Option<u64> {
        self.ban.until_ms
    }

    fn made(&self) -> Revision {
        self.made
    }
}

impl Directory {
    /// Asks gateways to close connections, including those that wait for a takeover. Returns their
    /// ids.
    pub(super) fn disconnect(
        &mut self,
        disconnect: &Disconnect,
        events: &mut Vec<Event>,
    ) -> Vec<ConnectionId> {
        let Disconnect { whom, release } = disconnect;
        let asked: Vec<(ConnectionId, Arc<str>)> = match whom {
            Whom::Connection(id) => self
                .user_of(*id)
                .map(|user| (*id, user))
                .into_iter()
                .collect(),
            Whom::User {
                user,
                devices,
                except,
            } => {
                let all = self.live_and_waiting(user).into_iter();
                all.filter(|(id, device)| {
                    (devices.is_empty() || devices.contains(device)) && !except.contains(id)
                })
                .map(|(id, _)| (id, Arc::clone(user)))
                .collect()
            }
        };

        for (id, user) in &asked {
            self.request_release(*id, user, release, events);
        }
        asked.into_iter().map(|(id, _)| id).collect()
    }

    /// Refuses new registrations of a user, and asks for the existing connections to be closed.
    pub(super) fn ban(
        &mut self,
        user: &Arc<str>,
        ban: &Ban,
        events: &mut Vec<Event>,
    ) -> Result<Vec<ConnectionId>, Invalid> {
        if !self.is_user(user) {
            return Err(Invalid::User);
        }
        check_text(ban.reason.as_ref())?;

        // A ban that replaces another one needs no room.
        if !self.has_room(self.bans.count_in_app_of(user), self.bans.len(), BANS_MAX)
            && self.bans.get(user).is_none()
        {
            return Err(Invalid::TooManyBans);
        }

        self.bans.insert(
            Arc::clone(user),
            BanEntry {
                made: self.revision,
                ban: ban.clone(),
            },
        );

        let whom = Whom::User {
            user: Arc::clone(user),
            devices: Vec::new(),
            except: Vec::new(),
        };
        let release = Release {
            code: CODE_BANNED,
            reason: ban.reason.clone(),
        };
        Ok(self.disconnect(&Disconnect { whom, release }, events))
    }

    /// Lifts a ban; with a revision, only the ban that was made at it.
    pub(super) fn unban(&mut self, user: &Arc<str>, made: Option<Revision>) -> bool {
        self.bans.end(user, made)
    }

    /// User of a live or waiting connection.
    fn user_of(&self, id: ConnectionId) -> Option<Arc<str>> {
        // The pages also hold the connections of ended sessions, until they are reclaimed.
        self.sessions.get(&id.epoch)?;

        if let Some(connection) = self.pages.get(id) {
            return Some(connection.user.into());
        }
        let waiting = self.involved.get(&id)?;
        Some(Arc::clone(&waiting.user))
    }

    /// Live connections of a user, then the waiting ones, with their devices.
    fn live_and_waiting(&self, user: &Arc<str>) -> Vec<(ConnectionId, Arc<str>)> {
        let live = self.connections_of(user);
        let live = live
            .iter()
            .map(|live| (live.id, Arc::clone(&live.connection.device)));

        let pending = self
            .contests
            .get(user)
            .into_iter()
            .flat_map(|contest| &contest.pending);
        let pending = pending.filter(|pending| self.sessions.contains_key(&pending.id.epoch));

        live.chain(pending.map(|pending| (pending.id, Arc::clone(&pending.connection.device))))
            .collect()
    }
}
