//! Registration of a connection: decides by the policy of the newcomer between grant, takeover,
//! wait and refusal.

use std::sync::Arc;

use super::batch::BatchContext;
use super::command::{Handover, Per, Policy, Reason, Register};
use super::ids::{ConnectionId, Epoch, Revision};
use super::limits::is_optional_name;
use super::outcome::{Connection, Event, Invalid, OpOutcome, OpRefused, Owner};
use super::ownership::{Rival, RivalState};
use super::state::{Directory, check_text};
use super::users::hash_of;

/// Decision about the registration of a newcomer.
enum RegistrationDecision {
    /// Granted at once. Connections that wait for the same claim are superseded.
    Free,
    /// The newcomer waits until the owners are released.
    Taken,
    /// Granted at once; the owners are superseded.
    Cleared,
}

impl Directory {
    pub(super) fn register(
        &mut self,
        work: &mut BatchContext<'_>,
        register: &Register,
    ) -> Result<OpOutcome, OpRefused> {
        self.check_register(register).map_err(OpRefused::Invalid)?;
        let id = work.id(register.serial);
        if work.last_serial.is_some_and(|last| register.serial <= last) {
            return self.repeated(id, register).ok_or(OpRefused::SerialReused);
        }
        work.last_serial = Some(register.serial);
        if let Some(banned) = self.bans.get(&register.user) {
            return Err(OpRefused::Banned(Box::new(banned.ban.clone())));
        }
        let claim = register.policy.claim();
        let mut rivals = match claim {
            Some(per) => self.rivals(&register.user, (per, &register.device)),
            None => Vec::new(),
        };
        self.check_quota(register, &rivals)?;
        let hash = hash_of(&register.user);
        let place = self.place(work, register, hash, &mut rivals)?;
        let connection = Arc::new(Connection {
            user: Arc::clone(&register.user),
            device: self.pages.share_device(&register.device),
            granted: self.revision,
            connected_at_ms: register.connected_at_ms,
            remote: register.remote.clone(),
            meta: register.meta.clone(),
            meta_version: 1,
            claim,
        });
        let (pending, others): (Vec<_>, Vec<_>) = rivals
            .into_iter()
            .partition(|rival| rival.standing == RivalState::Pending);
        for rival in pending {
            self.outbid(rival.id, &connection.user, work.events);
        }
        if let RegistrationDecision::Taken = place {
            self.wait(id, connection, &others, work.events);
            return Ok(OpOutcome::Pending);
        }
        let held = self.users.get(hash, &connection.user, &self.pages);
        let first = held.is_none_or(|held| self.live_of(&held) == 0);
        let superseded = if let RegistrationDecision::Cleared = place {
            self.clear(work, &others)
        } else {
            Box::default()
        };
        self.add(id, &connection, hash);
        work.counts.opened(id.epoch, &connection);
        let gateway = Arc::clone(&work.gateway);
        work.events.push(Event::Opened {
            id,
            connection,
            gateway,
            first,
        });
        Ok(OpOutcome::Registered {
            granted: self.revision,
            superseded,
        })
    }

    /// Outcome of a registration whose serial was used before, if the connection is the same.
    fn repeated(&self, id: ConnectionId, register: &Register) -> Option<OpOutcome> {
        if let Some(there) = self.pages.get(id) {
            let (granted, superseded) = (there.granted, Box::default());
            let same = is_repeated(
                there.user,
                there.device(),
                there.meta,
                there.meta_version,
                register,
            );
            return same.then_some(OpOutcome::Registered {
                granted,
                superseded,
            });
        }
        let contest = self.contests.get(&register.user)?;
        let waits = contest.pending.iter().find(|pending| pending.id == id)?;
        let Connection {
            user,
            device,
            meta,
            meta_version,
            ..
        } = &*waits.connection;
        is_repeated(user, device, meta.as_deref(), *meta_version, register)
            .then_some(OpOutcome::Pending)
    }

    /// Applies the policy of the newcomer to the existing connections.
    fn place(
        &mut self,
        work: &BatchContext<'_>,
        register: &Register,
        hash: u64,
        rivals: &mut Vec<Rival>,
    ) -> Result<RegistrationDecision, OpRefused> {
        if let Some(since) = register.since {
            self.recognise(work, register, since, rivals);
            self.check_since(register, since, rivals)?;
        }
        match register.policy {
            Policy::Multi { max, per } => {
                // The count of the user takes no search, and no device has more.
                if [Per::User, per]
                    .into_iter()
                    .all(|per| self.count(register, hash, per) >= max as usize)
                {
                    Err(OpRefused::ConnectionLimit { max })
                } else {
                    Ok(RegistrationDecision::Free)
                }
            }
            // The socket owned the claim before, and no other connection has taken it. The
            // remaining rivals existed beside it.
            _ if register.since.is_some() => Ok(RegistrationDecision::Free),
            // Clients of a drained gateway were told to leave, or will be. They must not be refused
            // because of their own old connection.
            Policy::OldestWins { .. } => match rivals.iter().find(|rival| !self.yields(rival)) {
                Some(rival) => Err(OpRefused::Conflict {
                    owner: Box::new(self.owner(rival)),
                }),
                None if rivals.is_empty() => Ok(RegistrationDecision::Free),
                None => Ok(RegistrationDecision::Taken),
            },
            Policy::NewestWins { handover, .. } => {
                let taken = rivals
                    .iter()
                    .any(|rival| rival.standing != RivalState::Pending);
                Ok(match handover {
                    Handover::Wait if taken => RegistrationDecision::Taken,
                    Handover::Immediate if taken => RegistrationDecision::Cleared,
                    _ => RegistrationDecision::Free,
                })
            }
        }
    }

    /// Recognises the own former connection of a socket that moves to a new session of the same
    /// process, so that the socket does not block itself. The memory of that connection is freed.
    fn recognise(
        &mut self,
        work: &BatchContext<'_>,
        register: &Register,
        since: Revision,
        rivals: &mut Vec<Rival>,
    ) {
        let own = rivals.iter().position(|rival| {
            let of_process = self.ended.get(&rival.id.epoch).is_some_and(|ended| {
                ended.session.gateway == work.gateway && ended.session.nonce == work.nonce
            });
            let connection = &rival.connection;
            of_process
                && rival.standing == RivalState::Hidden
                && connection.granted == since
                && connection.claim == register.policy.claim()
                && connection.device == register.device
                && self.pages.get(rival.id).is_some()
        });
        let Some(own) = own else { return };
        let id = rivals.remove(own).id;
        // If a newcomer waits for this connection, the newcomer has won: the connection stays, and
        // its reclaim grants the newcomer.
        if !self.involved.contains_key(&id) {
            self.take(id);
            if let Some(ended) = self.ended.get_mut(&id.epoch) {
                ended.held -= 1;
            }
        }
    }

    /// Refuses a socket of a former session if another connection owns the claim or waits for it.
    /// Such a socket never takes over, whatever revision its gateway states for the old grant.
    fn check_since(
        &self,
        register: &Register,
        since: Revision,
        rivals: &[Rival],
    ) -> Result<(), OpRefused> {
        let by = match register.policy {
            // A socket without a claim can exist beside others, but not beside a connection that
            // claimed its user or device in the meantime.
            Policy::Multi { .. } => {
                let all = self.rivals_among(&register.user, (Per::Device, &register.device), true);
                let claims = |rival: &&Rival| {
                    rival.connection.claim.is_some() && rival.connection.granted > since
                };
                all.iter().find(claims).map(|rival| rival.id)
            }
            Policy::NewestWins { .. } | Policy::OldestWins { .. } => {
                // After an immediate takeover, the superseded connection has an older grant than
                // its successor, and does not block it.
                let immediate = matches!(
                    register.policy,
                    Policy::NewestWins {
                        handover: Handover::Immediate,
                        ..
                    }
                );
                let is_behind = |rival: &Rival| {
                    immediate
                        && rival.standing == RivalState::Hidden
                        && rival.connection.granted <= since
                };
                let claims = |rival: &&Rival| rival.connection.claim.is_some() && !is_behind(rival);
                rivals.iter().find(claims).map(|rival| rival.id)
            }
        };
        by.map_or(Ok(()), |by| Err(OpRefused::Superseded { by }))
    }

    /// Whether a rival gives way to every newcomer, whatever the policy.
    fn yields(&self, rival: &Rival) -> bool {
        rival.standing == RivalState::Live && self.is_drained(rival.id.epoch)
    }

    /// Counts the live connections that limit a newcomer. Those of drained gateways do not count:
    /// their clients are about to leave, and connect elsewhere before they do.
    fn count(&self, register: &Register, hash: u64, per: Per) -> usize {
        let Some(held) = self.users.get(hash, &register.user, &self.pages) else {
            return 0;
        };
        let counts = |epoch: &Epoch| self.sessions.contains_key(epoch) && !self.is_drained(*epoch);
        match per {
            Per::User => held
                .runs()
                .filter(|(epoch, _)| counts(epoch))
                .map(|(_, count)| count)
                .sum(),
            Per::Device => {
                let ids = held
                    .near(&register.device, false)
                    .into_iter()
                    .filter(|id| counts(&id.epoch));
                ids.filter(|id| {
                    self.pages
                        .get(*id)
                        .is_some_and(|there| there.device() == &*register.device)
                })
                .count()
            }
        }
    }

    fn check_register(&self, register: &Register) -> Result<(), Invalid> {
        if !self.is_user(&register.user) {
            return Err(Invalid::User);
        }
        if !is_optional_name(&register.device) {
            return Err(Invalid::Device);
        }
        check_text(register.remote.as_ref())?;
        check_text(register.meta.as_ref())
    }

    fn owner(&self, rival: &Rival) -> Owner {
        let Rival {
            id,
            connection,
            standing,
        } = rival;
        let alive = self.sessions.get(&id.epoch).map(|alive| &alive.session);
        let session = alive.or_else(|| self.ended.get(&id.epoch).map(|ended| &ended.session));
        Owner {
            id: *id,
            gateway: session
                .map(|session| Arc::clone(&session.gateway))
                .unwrap_or_default(),
            device: Arc::clone(&connection.device),
            granted: connection.granted,
            live: *standing == RivalState::Live,
        }
    }

    /// Supersedes the live owners at once. Their gateways may serve them for another moment.
    fn clear(&mut self, work: &mut BatchContext<'_>, rivals: &[Rival]) -> Box<[ConnectionId]> {
        let mut superseded = Vec::new();
        for rival in rivals
            .iter()
            .filter(|rival| rival.standing == RivalState::Live)
        {
            let id = rival.id;
            let (Some(connection), Some(alive)) = (self.take(id), self.sessions.get(&id.epoch))
            else {
                continue;
            };
            work.counts.closed(id.epoch, &connection);
            work.events.push(Event::Closed {
                id,
                user: Arc::clone(&connection.user),
                gateway: Arc::clone(&alive.session.gateway),
                granted: connection.granted,
                reason: Reason::Superseded,
                last: false,
            });
            self.shade(id, Arc::new(connection), work.events);
            superseded.push(id);
        }
        superseded.into()
    }
}

/// Whether a registration describes an existing connection. Arrival time and address are only for
/// display, and a server in between may set them anew for each copy. Metadata that was replaced
/// since is not comparable.
fn is_repeated(
    user: &str,
    device: &str,
    meta: Option<&str>,
    meta_version: u32,
    register: &Register,
) -> bool {
    user == &*register.user
        && device == &*register.device
        && (meta_version > 1 || meta == register.meta.as_deref())
}
