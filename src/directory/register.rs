//! Registration of a connection: decides by the policy of the newcomer between grant, takeover,
//! wait and refusal.

use std::sync::Arc;

use super::batch::BatchContext;
use super::command::{Handover, Per, Policy, Reason, Register};
use super::ids::{ConnectionId, Epoch, Revision};
use super::limits::is_optional_name;
use super::outcome::{Connection, Event, Invalid, OpOutcome, OpRefused, Owner};
use super::ownership::{Claim, Rival, RivalState};
use super::state::{Directory, check_text};
use super::users::hash_of;

/// Decision about the registration of a newcomer.
enum RegistrationDecision {
    /// Granted at once. Connections that wait for the same claim are superseded.
    Grant,
    /// The newcomer waits until the owners are released.
    Wait,
    /// Granted at once; the owners are superseded.
    Supersede,
}

impl Directory {
    pub(super) fn register(
        &mut self,
        context: &mut BatchContext<'_>,
        register: &Register,
    ) -> Result<OpOutcome, OpRefused> {
        self.check_register(register).map_err(OpRefused::Invalid)?;

        let id = context.id(register.serial);
        if context
            .last_serial
            .is_some_and(|last| register.serial <= last)
        {
            return self.repeated(id, register).ok_or(OpRefused::SerialReused);
        }
        // A refused registration uses up its serial, too, so that a late copy can't succeed.
        context.last_serial = Some(register.serial);

        if let Some(banned) = self.bans.get(&register.user) {
            return Err(OpRefused::Banned(Box::new(banned.ban.clone())));
        }

        let claim = register.policy.claim();
        let mut rivals = match claim {
            Some(per) => self.rivals(&register.user, Claim::new(per, &register.device)),
            None => Vec::new(),
        };
        self.check_quota(register, &rivals)?;
        let hash = hash_of(&register.user);
        let decision = self.decide(context, register, hash, &mut rivals)?;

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
            .partition(|rival| rival.state == RivalState::Pending);
        for rival in pending {
            self.supersede_waiting(rival.id, &connection.user, context.events);
        }

        if let RegistrationDecision::Wait = decision {
            self.wait_for_takeover(id, connection, &others, context.events);
            return Ok(OpOutcome::Pending);
        }

        let of_user = self.users.get(hash, &connection.user, &self.pages);
        let first = of_user.is_none_or(|of_user| self.count_live(&of_user) == 0);
        let superseded = if let RegistrationDecision::Supersede = decision {
            self.supersede_owners(context, &others)
        } else {
            Box::default()
        };

        self.add_connection(id, &connection, hash);
        context.counts.opened(id.epoch, &connection);
        let gateway = Arc::clone(&context.gateway);
        context.events.push(Event::Opened {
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
        if let Some(packed) = self.pages.get(id) {
            let same = is_repeated(
                packed.user,
                packed.device(),
                packed.meta,
                packed.meta_version,
                register,
            );
            return same.then_some(OpOutcome::Registered {
                granted: packed.granted,
                superseded: Box::default(),
            });
        }

        let contest = self.contests.get(&register.user)?;
        let waiting = contest.pending.iter().find(|pending| pending.id == id)?;
        let Connection {
            user,
            device,
            meta,
            meta_version,
            ..
        } = &*waiting.connection;
        is_repeated(user, device, meta.as_deref(), *meta_version, register)
            .then_some(OpOutcome::Pending)
    }

    /// Applies the policy of the newcomer to the existing connections.
    fn decide(
        &mut self,
        context: &BatchContext<'_>,
        register: &Register,
        hash: u64,
        rivals: &mut Vec<Rival>,
    ) -> Result<RegistrationDecision, OpRefused> {
        if let Some(since) = register.since {
            self.drop_own_former_connection(context, register, since, rivals);
            self.check_since(register, since, rivals)?;
        }

        match register.policy {
            Policy::Multi { max, per } => {
                let is_full = |per| self.count(register, hash, per) >= max as usize;
                // The count of the user takes no search, and no device has more.
                if is_full(Per::User) && is_full(per) {
                    Err(OpRefused::ConnectionLimit { max })
                } else {
                    Ok(RegistrationDecision::Grant)
                }
            }
            // The socket owned the claim before, and no other connection has taken it. The
            // remaining rivals existed beside it.
            _ if register.since.is_some() => Ok(RegistrationDecision::Grant),
            // Clients of a drained gateway were told to leave, or will be. They must not be refused
            // because of their own old connection.
            Policy::OldestWins { .. } => match rivals.iter().find(|rival| !self.yields(rival)) {
                Some(rival) => Err(OpRefused::Conflict {
                    owner: Box::new(self.owner(rival)),
                }),
                None if rivals.is_empty() => Ok(RegistrationDecision::Grant),
                None => Ok(RegistrationDecision::Wait),
            },
            Policy::NewestWins { handover, .. } => {
                let taken = rivals
                    .iter()
                    .any(|rival| rival.state != RivalState::Pending);
                Ok(match handover {
                    Handover::Wait if taken => RegistrationDecision::Wait,
                    Handover::Immediate if taken => RegistrationDecision::Supersede,
                    _ => RegistrationDecision::Grant,
                })
            }
        }
    }

    /// Recognises the own former connection of a socket that moves to a new session of the same
    /// process, so that the socket does not block itself. The memory of that connection is freed.
    fn drop_own_former_connection(
        &mut self,
        context: &BatchContext<'_>,
        register: &Register,
        since: Revision,
        rivals: &mut Vec<Rival>,
    ) {
        let own = rivals.iter().position(|rival| {
            let of_process = self.ended.get(&rival.id.epoch).is_some_and(|ended| {
                ended.session.gateway == context.gateway && ended.session.nonce == context.nonce
            });
            let connection = &rival.connection;
            of_process
                && rival.state == RivalState::Hidden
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
            self.remove_connection(id);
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
                let device = Claim::new(Per::Device, &register.device);
                let all = self.rivals_among(&register.user, device, true);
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
                        && rival.state == RivalState::Hidden
                        && rival.connection.granted <= since
                };
                let claims = |rival: &&Rival| rival.connection.claim.is_some() && !is_behind(rival);
                rivals.iter().find(claims).map(|rival| rival.id)
            }
        };

        match by {
            Some(by) => Err(OpRefused::Superseded { by }),
            None => Ok(()),
        }
    }

    /// Whether a rival gives way to every newcomer, whatever the policy.
    fn yields(&self, rival: &Rival) -> bool {
        rival.state == RivalState::Live && self.is_drained(rival.id.epoch)
    }

    /// Counts the live connections that limit a newcomer. Those of drained gateways do not count:
    /// their clients are about to leave, and connect elsewhere before they do.
    fn count(&self, register: &Register, hash: u64, per: Per) -> usize {
        let Some(of_user) = self.users.get(hash, &register.user, &self.pages) else {
            return 0;
        };

        let counts = |epoch: &Epoch| self.sessions.contains_key(epoch) && !self.is_drained(*epoch);
        match per {
            Per::User => of_user
                .counts_by_session()
                .filter(|(epoch, _)| counts(epoch))
                .map(|(_, count)| count)
                .sum(),
            Per::Device => {
                let ids = of_user
                    .rival_candidates(&register.device, false)
                    .into_iter()
                    .filter(|id| counts(&id.epoch));
                ids.filter(|id| {
                    self.pages
                        .get(*id)
                        .is_some_and(|packed| packed.device() == &*register.device)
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
            state,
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
            live: *state == RivalState::Live,
        }
    }

    /// Supersedes the live owners at once. Their gateways may serve them for another moment.
    fn supersede_owners(
        &mut self,
        context: &mut BatchContext<'_>,
        rivals: &[Rival],
    ) -> Box<[ConnectionId]> {
        let mut superseded = Vec::new();
        for rival in rivals
            .iter()
            .filter(|rival| rival.state == RivalState::Live)
        {
            let id = rival.id;
            let Some(connection) = self.remove_connection(id) else {
                continue;
            };
            let Some(alive) = self.sessions.get(&id.epoch) else {
                continue;
            };

            context.counts.closed(id.epoch, &connection);
            context.events.push(Event::Closed {
                id,
                user: Arc::clone(&connection.user),
                gateway: Arc::clone(&alive.session.gateway),
                granted: connection.granted,
                reason: Reason::Superseded,
                last: false,
            });

            self.keep_superseded(id, Arc::new(connection), context.events);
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
