//! Requests to a directory node, from gateways, from other nodes, and from its own HTTP API.

mod attachments;
mod drains;
pub(super) mod find;
pub(super) mod loading;
mod member_rules;
pub(super) mod members;
mod new_names;
mod reasons;
mod refusal_quota;
mod rules;
mod store;
mod webhooks;

use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::limits::BATCH_OPS_MAX;
use switchboard_directory::{
    AppCommand, AppRefused, AuditRecord, Command, Epoch, KeyRefused, OpenRefused, OpenSession,
    Outcome, Reason, Revision,
};
use switchboard_peer::Directory;
use switchboard_peer::lease;
use switchboard_push::GatewayPeer;
use switchboard_raft as raft;
use switchboard_raft::{MemberRole, MemberState, Raft, Role};
use switchboard_wire::http::{Member, cluster_id};
use switchboard_wire::peer::{Answer, ChangeRefusal, ChangeRefused, Failure, GroupChange, Hello};
use switchboard_wire::raft_group::RaftGroup;
use switchboard_wire::request::DirectoryRequest;

use crate::app_secrets::AppSecrets;
use crate::changes::hub::WatchHub;
use crate::leases::Leases;
use crate::leases::crash_detection::is_gone;
use crate::log::proposals::{PendingProposal, Proposals};
use crate::log::replicated::ReplicatedDirectory;
use crate::log::view::NodeView;
use crate::webhook_secrets::WebhookSecrets;
use new_names::NewNames;

/// Longest wait for the leader's view of the members.
const MEMBERS_TIMEOUT: Duration = Duration::from_millis(500);

/// Longest wait for a leader before a request is refused because there is none. Short against the
/// patience of callers.
const LEADER_WITHIN: Duration = Duration::from_millis(200);

/// Longest wait of a leader for the confirmation that it leads, before it refuses a request for
/// lack of disk space or as overload. It reports leases for as long after a confirmation.
const CONFIRM_WITHIN: Duration = Duration::from_secs(1);

/// Attempts to open a session under a name that is in use: the first one, one after the old session
/// was ended, and one for a race.
const OPEN_ATTEMPTS: usize = 3;

/// Longest wait of a new app for the end of the connections, bans and logouts of a removed one with
/// its id. It covers the usual lease of a gateway that does not close its clients.
const REMAINS_WITHIN: Duration = Duration::from_secs(8);

/// Handler of requests.
#[derive(Debug, Clone)]
pub(super) struct Requests {
    pub(super) raft: Raft,
    pub(super) proposals: Proposals,
    pub(super) leases: Leases,
    pub(super) state: Arc<ReplicatedDirectory>,
    pub(super) view: Arc<NodeView>,
    pub(super) hub: Arc<WatchHub>,
    /// Client of the other nodes, including the leader.
    pub(super) others: Directory,
    pub(super) election_max: Duration,
    /// Maximum memberships of each app, which the leader writes into the log.
    pub(super) memberships_max: u64,
    pub(super) hello: Arc<Hello>,
    pub(super) webhook_secrets: WebhookSecrets,
    pub(super) app_secrets: Arc<AppSecrets>,
    /// Whether the settings of this node name a Redis.
    pub(super) has_redis: bool,
    /// Held while a refused request is counted and recorded, so that a flood can't pass the count.
    pub(super) refusal_lock: Arc<tokio::sync::Mutex<()>>,
    /// Held while a new webhook is compared with the others and registered.
    pub(super) webhook_lock: Arc<tokio::sync::Mutex<()>>,
}

/// Request that has begun. All steps that need an order are done, and only the answer is missing.
pub(super) enum StartedRequest {
    /// Batch that was proposed, with its new names if its answer confirms them to a custom gateway.
    Batch(PendingProposal, Option<NewNames>),
    /// Any other request.
    Other(DirectoryRequest),
}

impl Requests {
    /// Begins a request. The requests of one task are decided in the order in which they begin, as
    /// far as order matters.
    pub(super) fn begin(&self, request: DirectoryRequest) -> Result<StartedRequest, Failure> {
        if let Some(why) = members::shut_out(&self.raft) {
            return Err(Failure::ShutOut { why });
        }
        self.check_loaded(&request)?;

        match request {
            DirectoryRequest::Batch(batch) if batch.size() > BATCH_OPS_MAX => {
                Err(Failure::Refused {
                    why: format!(
                        "a batch of {} operations and topics; the limit is {BATCH_OPS_MAX}",
                        batch.size()
                    ),
                })
            }
            DirectoryRequest::Batch(mut batch) => {
                let names = NewNames::of_custom_gateway(&self.state.read(), &batch);
                if names.is_some() {
                    reasons::complete_batch(&self.state.read(), &mut batch);
                    self.leases.note_batch(batch.epoch);
                }

                Ok(StartedRequest::Batch(
                    self.proposals.submit(Command::Batch(batch))?,
                    names,
                ))
            }
            rest => Ok(StartedRequest::Other(rest)),
        }
    }

    /// Completes a request that has begun, and returns the answer.
    pub(super) async fn finish(&self, begun: StartedRequest) -> Result<Answer, Failure> {
        let result = match begun {
            StartedRequest::Batch(pending, names) => match pending.decided().await {
                Ok((_, Outcome::Batch(result))) => {
                    if let (Some(names), Ok(done)) = (names, &result) {
                        names.until_reachable(&self.view, done.revision).await;
                    }
                    Ok(Answer::Batch(result))
                }
                Ok((_, other)) => unreachable!("a batch has the outcome of a batch, not {other:?}"),
                Err(failure) => Err(failure),
            },
            // Boxed, so that the future of a batch stays small.
            StartedRequest::Other(request) => Box::pin(self.carry_out(request)).await,
        };

        match result {
            Ok(answer) => Ok(answer),
            Err(failure) => Err(self.refuse(failure).await),
        }
    }

    async fn carry_out(&self, request: DirectoryRequest) -> Result<Answer, Failure> {
        match request {
            DirectoryRequest::OpenSession(open) => self.open(open).await,
            DirectoryRequest::EndSession {
                epoch,
                reason,
                fenced,
            } => self.end(epoch, reason, fenced).await,
            DirectoryRequest::Renew { epoch, handled } => self.renew(epoch, handled).await,
            DirectoryRequest::Disconnect(disconnect) => {
                self.request_releases(Command::Disconnect(disconnect)).await
            }
            DirectoryRequest::Ban { user, ban } => {
                self.request_releases(Command::Ban { user, ban }).await
            }
            DirectoryRequest::Unban { user } => self.unban(user).await,
            DirectoryRequest::Drain(drain) => self.drain(drain).await,
            DirectoryRequest::Undrain { gateway } => {
                self.change_drain(Command::Undrain { gateway }).await
            }
            DirectoryRequest::PutWebhook(webhook) => self.put_webhook(webhook, 0, None).await,
            DirectoryRequest::PutDelayedWebhook {
                webhook,
                offline_after_ms,
            } => self.put_webhook(webhook, offline_after_ms, None).await,
            DirectoryRequest::PutNamedWebhook {
                webhook,
                offline_after_ms,
                name,
            } => {
                self.put_webhook(webhook, offline_after_ms, Some(name))
                    .await
            }
            DirectoryRequest::ResumeWebhooks => self.resume_webhooks().await,
            DirectoryRequest::RemoveWebhook(id) => self.remove_webhook(id).await,
            DirectoryRequest::Leases => self.remaining_leases().await,
            DirectoryRequest::Cluster => Ok(Answer::Cluster(self.cluster_with_leader_view().await)),
            DirectoryRequest::Members => self.members(),
            DirectoryRequest::Loading => Ok(self.loading_with_leader_view().await),
            DirectoryRequest::LoadingMembers => self.loading_members(),
            DirectoryRequest::Change(GroupChange::Remove { id }) => self.remove_member(id).await,
            DirectoryRequest::Change(change) => self.change(change).await,
            DirectoryRequest::Find(whom) => self.find(&whom).await,
            DirectoryRequest::LastSeen { users, revision } => {
                self.last_seen(&users, revision).await
            }
            DirectoryRequest::Rule(request) => self.change_rules(request).await,
            DirectoryRequest::PutMemberRule(rule) => self.put_member_rule(rule).await,
            DirectoryRequest::RemoveMemberRule(name) => self.remove_member_rule(name).await,
            DirectoryRequest::Memberships { user, after } => {
                self.memberships(&user, after.as_deref()).await
            }
            DirectoryRequest::Unreported { app } => self.unreported(app.as_deref()).await,
            DirectoryRequest::Rooms(topics) => self.rooms(&topics).await,
            DirectoryRequest::StoreRestart => Err(Failure::Refused {
                why: String::from("the store does not pause for a restart"),
            }),
            DirectoryRequest::Attachment(command) => self.change_attachment(command).await,
            DirectoryRequest::LoseUnauthorized(id) => self.lose_unauthorized(id).await,
            DirectoryRequest::ServerEnds { epoch } => {
                Ok(Answer::ServerEnds(self.state.ends.of_servers(epoch)))
            }
            DirectoryRequest::Batch(_) => unreachable!("a batch is begun as one"),
            other => self.change_records(other).await,
        }
    }

    /// Returns the failure that the caller gets. Only a confirmed leader refuses for lack of space
    /// or as overload: a deposed one may not know that it was deposed, and its successor may accept
    /// the request.
    pub(super) async fn refuse(&self, failure: Failure) -> Failure {
        let needs_confirmed_leader =
            matches!(failure, Failure::NoSpace { .. } | Failure::Overloaded);
        let failure = if needs_confirmed_leader && !self.has_majority().await {
            Failure::NotLeader { leader: None }
        } else {
            failure
        };

        match self.point_to_leader(failure).await {
            // Gateways keep their sockets only while a node reports the lack of a majority.
            Failure::NotLeader { leader: Some(_) } if self.has_silent_leader().await => {
                Failure::NoQuorum
            }
            failure => failure,
        }
    }

    /// A node that takes long to answer this is writing a vote, so an election is under way.
    async fn has_silent_leader(&self) -> bool {
        let is_silent = Deadline::after(LEADER_WITHIN).limit(self.raft.has_silent_leader());
        is_silent.await.unwrap_or(false)
    }

    async fn has_majority(&self) -> bool {
        let read = Deadline::after(CONFIRM_WITHIN).limit(self.raft.read_index());
        matches!(read.await, Ok(Ok(_)))
    }

    /// Without a majority no lease is renewed and none ends, so the times would mean nothing.
    async fn remaining_leases(&self) -> Result<Answer, Failure> {
        let leases = self.leases.remaining()?;
        let age = self.view.confirmed.age();
        let is_known = age.is_some_and(|age| age <= CONFIRM_WITHIN) || self.has_majority().await;
        Ok(Answer::Leases(if is_known { leases } else { Vec::new() }))
    }

    /// Begins and completes a request.
    pub(super) async fn answer(&self, request: DirectoryRequest) -> Result<Answer, Failure> {
        match self.begin(request) {
            Ok(begun) => self.finish(begun).await,
            Err(failure) => Err(self.refuse(failure).await),
        }
    }

    /// Opens a session. If another process holds the name, asks that process whether it still
    /// exists.
    async fn open(&self, mut open: OpenSession) -> Result<Answer, Failure> {
        let lease = Duration::from_millis(open.lease_ms.into());
        if let Err(why) = lease::check(lease, self.election_max) {
            return Ok(Answer::NotOpened { why });
        }

        if let Some(url) = &mut open.addresses.deliver_url {
            self.seal_url(url);
        }

        for _ in 0..OPEN_ATTEMPTS {
            let (_, outcome) = self
                .proposals
                .propose(Command::OpenSession(open.clone()))
                .await?;
            match outcome {
                Outcome::Opened(Ok(epoch)) => {
                    self.leases.opened(epoch, open.lease_ms);
                    return Ok(Answer::Opened {
                        epoch,
                        lease_ms: open.lease_ms,
                    });
                }
                Outcome::Opened(Err(OpenRefused::Conflict {
                    epoch,
                    nonce,
                    addresses,
                })) => {
                    // A custom gateway has no address to ask. It keeps the name while it has its
                    // session.
                    let Some(holder) = GatewayPeer::at(&open.gateway, &addresses) else {
                        return Ok(Answer::Taken { epoch });
                    };
                    if !is_gone(self.others.routes(), &holder, &nonce, &self.hello).await {
                        return Ok(Answer::Taken { epoch });
                    }

                    tracing::info!(
                        gateway = %open.gateway,
                        epoch,
                        "the process that held this gateway id is gone; it is replaced"
                    );
                    // Not fenced: a refused connection is no proof, so the claims stay for a lease.
                    self.end(epoch, Reason::Replaced, false).await?;
                }
                Outcome::Opened(Err(OpenRefused::NotAlone)) => {}
                Outcome::Opened(Err(refused)) => {
                    return Ok(Answer::NotOpened {
                        why: refused.to_string(),
                    });
                }
                other => unreachable!("opening a session has an outcome of its own, not {other:?}"),
            }
        }
        Err(Failure::Overloaded)
    }

    /// Renews a lease.
    async fn renew(&self, epoch: Epoch, handled: Revision) -> Result<Answer, Failure> {
        let is_custom = self
            .state
            .read()
            .session(epoch)
            .is_none_or(|live| live.session.addresses.peer.is_none());
        self.leases.renew(epoch, handled, is_custom).await
    }

    /// Proposes a command that asks gateways to close connections.
    async fn request_releases(&self, command: Command) -> Result<Answer, Failure> {
        match self.proposals.propose(command).await? {
            (revision, Outcome::Asked(connections) | Outcome::Banned(Ok(connections))) => {
                Ok(Answer::Asked {
                    connections,
                    revision,
                })
            }
            (_, Outcome::Banned(Err(why))) => Err(Failure::Refused {
                why: why.to_string(),
            }),
            (_, other) => {
                unreachable!("asking for connections has an outcome of its own, not {other:?}")
            }
        }
    }

    async fn unban(&self, user: Arc<str>) -> Result<Answer, Failure> {
        let command = Command::Unban { user, made: None };
        match self.proposals.propose(command).await? {
            (revision, Outcome::Unbanned(existed)) => Ok(Answer::Unbanned { existed, revision }),
            (_, other) => unreachable!("lifting a ban has an outcome of its own, not {other:?}"),
        }
    }

    /// Encrypts the credentials in a new URL.
    fn seal_url(&self, url: &mut Arc<str>) {
        if let Some(sealed) = self.state.urls().sealed(url) {
            *url = sealed;
        }
    }

    /// Carries out a change of logouts, apps, keys or the audit log.
    async fn change_records(&self, request: DirectoryRequest) -> Result<Answer, Failure> {
        let refused = |kind, why| Ok(Answer::Changed(Err(ChangeRefused { kind, why })));

        match &request {
            DirectoryRequest::PutApp(app) if !self.wait_for_end_of_remains(&app.id).await => {
                let why = format!(
                    "a removed app with the id {} still has connections, bans or logouts; try again",
                    app.id
                );
                refused(ChangeRefusal::Busy, why)
            }
            DirectoryRequest::RecordAudit(records)
                if records.iter().any(refusal_quota::is_refusal) =>
            {
                let turn = Deadline::after(refusal_quota::TURN_WITHIN)
                    .limit(self.refusal_lock.lock())
                    .await;
                let _turn = turn.map_err(|_| Failure::Overloaded)?;
                let directory = self.state.frozen();

                for record in records {
                    if let Err(why) = refusal_quota::check(&directory, record) {
                        return refused(ChangeRefusal::Conflict, why);
                    }
                }
                self.propose_record(request).await
            }
            _ => self.propose_record(request).await,
        }
    }

    /// Waits until no removed app with this id has remains. Returns `false` after the time limit.
    async fn wait_for_end_of_remains(&self, id: &str) -> bool {
        let mut applied = self.hub.follow();
        let gone = async {
            while self.state.read().has_remains_of(id) {
                if applied.changed().await.is_err() {
                    break;
                }
            }
        };
        Deadline::after(REMAINS_WITHIN).limit(gone).await.is_ok()
    }

    async fn propose_record(&self, request: DirectoryRequest) -> Result<Answer, Failure> {
        let command = match request {
            DirectoryRequest::RevokeTokens { user, revocation } => {
                Command::RevokeTokens { user, revocation }
            }
            DirectoryRequest::PutApp(app) => {
                // Each encryption gives another text, so the state can't recognise a repetition.
                let (apps, _) = self.app_secrets.plain_apps();
                let stored = self.state.read().apps().get(&app.id).cloned();
                let repeated = stored.filter(|stored| {
                    apps.get(&app.id)
                        .is_some_and(|plain| plain.version == stored.version && plain.is_same(&app))
                });

                Command::App(AppCommand::Put(match repeated {
                    Some(stored) => stored,
                    None => self.app_secrets.sealed(&app),
                }))
            }
            DirectoryRequest::RemoveApp(id) => Command::App(AppCommand::Remove(id)),
            DirectoryRequest::PutKey(key) => Command::PutKey(key),
            DirectoryRequest::RemoveKey { name } => Command::RemoveKey { name },
            DirectoryRequest::RecordAudit(records) if records.len() > BATCH_OPS_MAX => {
                let why = format!(
                    "{} audit records; the limit is {BATCH_OPS_MAX}",
                    records.len()
                );
                return Err(Failure::Refused { why });
            }
            DirectoryRequest::RecordAudit(records) => Command::RecordAudit(
                records
                    .into_iter()
                    .map(AuditRecord::within_limits)
                    .collect(),
            ),
            other => unreachable!("{other:?} has a handler of its own"),
        };

        let removes_app = matches!(command, Command::App(AppCommand::Remove(_)));
        let refused = |kind, why: &dyn ToString| {
            Ok(Answer::Changed(Err(ChangeRefused {
                kind,
                why: why.to_string(),
            })))
        };
        match self.proposals.propose(command).await? {
            (
                revision,
                Outcome::TokensRevoked(Ok(_)) | Outcome::KeyPut(Ok(_)) | Outcome::KeyRemoved(true),
            ) => Ok(Answer::Changed(Ok(revision))),
            (revision, Outcome::AuditRecorded(true)) => Ok(Answer::Changed(Ok(revision))),
            (_, Outcome::TokensRevoked(Err(why))) => Err(Failure::Refused {
                why: why.to_string(),
            }),
            (_, Outcome::KeyPut(Err(why @ KeyRefused::Invalid))) => Err(Failure::Refused {
                why: why.to_string(),
            }),
            (_, Outcome::KeyPut(Err(why))) => refused(ChangeRefusal::Conflict, &why),
            (_, Outcome::KeyRemoved(false)) => {
                refused(ChangeRefusal::NoMember, &"there is no key with this name")
            }
            (_, Outcome::App(Ok(false))) if removes_app => {
                refused(ChangeRefusal::NoMember, &"there is no app with this id")
            }
            (revision, Outcome::App(Ok(_))) => Ok(Answer::Changed(Ok(revision))),
            (_, Outcome::App(Err(why @ AppRefused::Invalid))) => Err(Failure::Refused {
                why: why.to_string(),
            }),
            (_, Outcome::App(Err(why))) => refused(ChangeRefusal::Conflict, &why),
            (_, other) => unreachable!("none of these has this outcome: {other:?}"),
        }
    }

    async fn end(&self, epoch: Epoch, reason: Reason, fenced: bool) -> Result<Answer, Failure> {
        let reason = reasons::in_session(&self.state.read(), epoch, reason);
        let command = Command::EndSession {
            epoch,
            reason,
            fenced,
        };
        match self.proposals.propose(command).await? {
            (_, Outcome::Ended(existed)) => Ok(Answer::Ended { existed }),
            (_, other) => unreachable!("ending a session has an outcome of its own, not {other:?}"),
        }
    }

    /// The group as this node sees it, completed by the leader, which alone knows the members that
    /// answer and the position of their logs.
    async fn cluster_with_leader_view(&self) -> RaftGroup {
        let mut cluster = self.cluster();
        if cluster.leader == cluster.node {
            return cluster;
        }

        // Without an answer, or with that of a deposed leader, the local view has to do.
        if let Ok(Answer::Cluster(led)) = self
            .others
            .ask(DirectoryRequest::Members, MEMBERS_TIMEOUT)
            .await
            && led.term >= cluster.term
        {
            let own = cluster.node;
            for member in &mut cluster.members {
                let Some(known) = led.members.iter().find(|known| known.id == member.id) else {
                    continue;
                };
                if Some(member.id) == own {
                    // This node knows its own state best, except for its distance to the leader.
                    member.lag = known.lag;
                } else {
                    *member = known.clone();
                }
            }
        }
        cluster
    }

    /// The group as its leader sees it. Fails on other nodes.
    fn members(&self) -> Result<Answer, Failure> {
        let cluster = self.cluster();
        if cluster.leader == cluster.node {
            Ok(Answer::Cluster(cluster))
        } else {
            Err(Failure::NotLeader { leader: None })
        }
    }

    /// The group as this node sees it.
    pub(super) fn cluster(&self) -> RaftGroup {
        let status = self.raft.status();
        let last = status.last_log.unwrap_or(0);
        // Only the leader knows the log positions of others.
        let lag = |member: &raft::Member| {
            let follows = status.role == Role::Leader && member.id != status.id;
            follows.then(|| last.saturating_sub(member.matched.unwrap_or(0)))
        };

        let members = status.members.iter().map(|member| {
            let here = member.id == status.id;
            Member {
                id: member.id,
                role: role_name(member.role).to_owned(),
                peer: member.addresses.peer.clone(),
                api: member.addresses.api.clone(),
                state: if here {
                    own_state_name(status.role)
                } else {
                    state_name(member)
                }
                .to_owned(),
                last_log: if here {
                    status.last_log
                } else {
                    member.matched
                },
                applied: here.then_some(status.applied),
                short_of_space: member.short.as_ref().map(|space| space.free),
                lag: lag(member),
            }
        });

        RaftGroup {
            cluster: status.cluster.clone(),
            node: Some(status.id),
            leader: status.leader,
            term: status.term,
            members: members.collect(),
            applied: status.applied,
            committed: status.committed.unwrap_or(0),
            cluster_id: status.cluster_id.map(cluster_id),
            quorum: status.quorum as u64,
            changing: status.joint,
        }
    }

    /// Adds the leader to a failure that does not name one. An election or a transfer may be about
    /// to end, so this waits a moment, and callers need not ask again and again. If there is no
    /// leader by then, a majority is missing.
    async fn point_to_leader(&self, failure: Failure) -> Failure {
        let mut leadership = self.raft.leadership();
        let is_leader = leadership.borrow().is_some();
        match failure {
            // This node believes that it leads, but could not confirm it: a majority may be
            // elsewhere.
            Failure::NotLeader { leader: None } if is_leader => return Failure::NoQuorum,
            Failure::NotLeader { leader: None } => {}
            // A new leader that is not in office yet has not heard from anybody, which proves
            // nothing.
            Failure::NoQuorum if !is_leader => {}
            failure => return failure,
        }

        let mut changes = self.raft.status_changes();
        let known = Deadline::after(LEADER_WITHIN).limit(async {
            loop {
                let status = self.raft.status();
                let leads = |member: &&raft::Member| match status.leader {
                    // This node counts as the leader only once it can take requests.
                    Some(leader) if leader == status.id => {
                        member.id == leader && leadership.borrow().is_some()
                    }
                    leader => leader == Some(member.id),
                };
                if let Some(member) = status.members.iter().find(leads) {
                    return Some((member.id, member.addresses.peer.clone()));
                }

                let changed = tokio::select! {
                    changed = changes.changed() => changed,
                    changed = leadership.changed() => changed,
                };
                changed.ok()?;
            }
        });

        match known.await {
            Ok(leader) => Failure::NotLeader { leader },
            Err(_) => Failure::NoQuorum,
        }
    }
}

fn role_name(role: MemberRole) -> &'static str {
    match role {
        MemberRole::Voter => "voter",
        MemberRole::Learner => "learner",
    }
}

fn own_state_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
    }
}

/// State of another member, as seen from this node.
fn state_name(member: &raft::Member) -> &'static str {
    match (member.state, member.role) {
        (MemberState::Leader, _) => "leader",
        (MemberState::Following, MemberRole::Voter) => "follower",
        (MemberState::Following, MemberRole::Learner) => "learner",
        (MemberState::Silent | MemberState::Unknown, _) => "unknown",
    }
}
