//! Backend for tests: one process with the real state machine, without replication, sockets or a
//! clock.

mod absent_store;
mod view;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use futures_util::stream::{self, StreamExt};
use switchboard_directory::limits::MEMBERSHIPS_MAX_DEFAULT;
use switchboard_directory::{
    ApiKey, AppCommand, Apps, AuditRecord, Command, Directory, Epoch, KeyHash, KeyRefused,
    MemberCommand, MemberRules, Members, OpenRefused, Outcome, Revision, RuleCommand, Session,
    StoreChoice, Topic,
};
use switchboard_push::view::{AtRevision, FreshnessError, LocatedConnection, View};
use switchboard_push::{PushRefused, PushReport, PushRequest, PushResult, SearchResult, Target};
use switchboard_wire::delivery::{BroadcastTotals, Receipt, SmallList};
use switchboard_wire::detached::ExplicitEnd;
use switchboard_wire::http::{Info, Member, SnapshotTaken, StateHash};
use switchboard_wire::peer::{
    Answer, ChangeRefusal, ChangeRefused, Failure, GatewayAnswer, GatewayAsk, GroupChange,
    MembershipPage, TargetStatus, Who,
};
use switchboard_wire::process_report::ProcessReport;
use switchboard_wire::raft_group::RaftGroup;
use switchboard_wire::request::{DirectoryRequest, RuleRequest};
use tokio::sync::{oneshot, watch};

use self::view::{TestView, ViewOverrides};
use crate::{
    AccessBackend, Backend, BackendRole, DeliveryBackend, DirectoryBackend, Feed, FeedError,
    FeedItem, FeedRequest, ForwardedResponse, GatewayRole, History, NodeRole, OfflineUsers,
    StateError, TopicsRequest,
};

/// Settings that change the behaviour of the backend.
#[derive(Debug, Default)]
pub(super) struct BackendOverrides {
    /// Failure of every request to the leader.
    pub(super) failure: Option<Failure>,
    /// Failure of renewals alone.
    pub(super) renewal_failure: Option<Failure>,
    /// Reason why no read can be made fresh.
    pub(super) stale: Option<FreshnessError>,
    /// Makes the view incomplete, with the reason why lookups in other processes fail.
    pub(super) lookup_failure: Option<FreshnessError>,
    /// Age of cached reads.
    pub(super) staleness: Option<Duration>,
    /// Status of every target of a push.
    pub(super) status: Option<TargetStatus>,
    /// Refusal of every push.
    pub(super) refused: Option<PushRefused>,
    /// Refusal of every feed.
    pub(super) feed_refused: Option<FeedError>,
    /// Changes of the group that are refused. All others succeed.
    pub(super) changes_refused: Vec<(GroupChange, ChangeRefused)>,
    /// Users with a line of their history.
    pub(super) history: Vec<(&'static str, &'static str)>,
    /// Users with the time of their last connection.
    pub(super) last_seen: Vec<(&'static str, u64)>,
    /// Answer that comes with the next read.
    pub(super) offline_at_read: Option<OfflineUsers>,
    /// Answer to forwarded requests; if empty, the answer is the path. If set, the process is a
    /// gateway.
    pub(super) passed_on: Option<&'static str>,
    /// Answers of gateways to requests about their connections. Without this function, no gateway
    /// answers.
    pub(super) of_gateways: Option<fn(&str, &GatewayAsk) -> Option<GatewayAnswer>>,
    /// Reason why the process must not answer for the cluster.
    pub(super) shut_out: Option<String>,
    /// Keys besides those in the state.
    pub(super) keys: Vec<Arc<ApiKey>>,
    /// Reason why no keys are known yet.
    pub(super) keys_unknown: Option<String>,
}

pub(super) struct TestBackend {
    pub(super) view: TestView,
    pub(super) overrides: Mutex<BackendOverrides>,
    /// All pushes.
    pub(super) pushed: Mutex<Vec<PushRequest>>,
    tally: switchboard_push::PushTally,
    /// All requests to gateways.
    pub(super) asked: Mutex<Vec<(String, GatewayAsk)>>,
    /// All requests for feeds.
    pub(super) feeds: Mutex<Vec<FeedRequest>>,
    /// Lines of every feed. Feeds stay open after the last line.
    pub(super) lines: Mutex<Vec<FeedItem>>,
    pub(super) ready: AtomicBool,
    access_changes: watch::Sender<()>,
}

impl TestBackend {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            view: TestView::new(),
            overrides: Mutex::default(),
            pushed: Mutex::default(),
            tally: switchboard_push::PushTally::default(),
            asked: Mutex::default(),
            feeds: Mutex::default(),
            lines: Mutex::default(),
            ready: AtomicBool::new(true),
            access_changes: watch::Sender::default(),
        })
    }

    /// Replaces the state.
    pub(super) fn begin_with(&self, directory: Directory) {
        self.view.revision.send_replace(directory.revision());
        *self.view.directory.lock().unwrap() = directory;
        self.pushed.lock().unwrap().clear();
        self.feeds.lock().unwrap().clear();
    }

    /// Copy of the current state.
    pub(super) fn directory(&self) -> Directory {
        self.view.directory.lock().unwrap().clone()
    }

    /// Changes the settings.
    pub(super) fn configure(&self, change: impl FnOnce(&mut BackendOverrides)) {
        let mut overrides = self.overrides.lock().unwrap();
        change(&mut overrides);
        *self.view.overrides.lock().unwrap() = ViewOverrides {
            stale: overrides.stale,
            staleness: overrides.staleness,
            lookup_failure: overrides.lookup_failure,
        };
    }

    pub(super) fn revision(&self) -> Revision {
        self.view.revision()
    }

    fn resolve(&self, push: &PushRequest) -> Result<PushReport, PushRefused> {
        self.pushed.lock().unwrap().push(push.clone());
        let overrides = self.overrides.lock().unwrap();
        if let Some(refused) = &overrides.refused {
            return Err(refused.clone());
        }

        let AtRevision { value, revision } = match &push.target {
            Target::User(user) => self.view.look(user),
            Target::Connection(id) => {
                let AtRevision { value, revision } = self.view.look_for(*id);
                AtRevision {
                    value: value.into_iter().collect(),
                    revision,
                }
            }
            // All connections of a gateway count as subscribed to its topics.
            Target::Topic(topic) => {
                let epochs: Vec<Epoch> = self
                    .view
                    .subscribed(topic)
                    .unwrap()
                    .value
                    .iter()
                    .map(|(epoch, _)| *epoch)
                    .collect();
                let AtRevision {
                    mut value,
                    revision,
                } = self.view.scan(None, 1000);
                value.retain(|found| epochs.contains(&found.id.epoch));
                AtRevision { value, revision }
            }
            Target::All | Target::Topics(_) | Target::Session(_) | Target::Processes(_) => {
                self.view.scan(None, 1000)
            }
        };

        if value.is_empty() {
            return Err(PushRefused::Offline {
                as_of: revision,
                queued: 0,
                is_stale: false,
            });
        }
        if let Some(epoch) = value
            .iter()
            .map(|f| f.id.epoch)
            .find(|e| push.if_match.is_some_and(|m| m != *e))
        {
            return Err(PushRefused::Fenced { epoch });
        }

        let status = overrides.status.unwrap_or(TargetStatus::Written);
        let result = |found: &LocatedConnection| Receipt {
            gateway: found.session.gateway.clone(),
            ..Receipt::new(found.id, status)
        };
        let meant = value
            .iter()
            .filter(|found| !push.except.contains(&found.id));
        let results: SmallList<_> = meant.map(result).collect();
        let totals = push.target.is_broadcast().then(|| {
            Box::new(BroadcastTotals {
                delivered: results.len() as u64,
                ..BroadcastTotals::default()
            })
        });

        Ok(PushReport {
            revision,
            results,
            totals,
            ack: push.message.ack,
            is_stale: false,
            ..PushReport::default()
        })
    }
}

impl TestBackend {
    fn asked(&self, command: Command) -> Answer {
        match self.view.apply(command) {
            (revision, Outcome::Asked(connections) | Outcome::Banned(Ok(connections))) => {
                Answer::Asked {
                    connections,
                    revision,
                }
            }
            other => panic!("{other:?}"),
        }
    }

    fn read_members(&self, request: &DirectoryRequest) -> Option<Answer> {
        let directory = self.view.directory.lock().unwrap();
        match request {
            DirectoryRequest::Unreported { .. } => Some(Answer::Unreported(Vec::new())),
            DirectoryRequest::Memberships { user, .. } => {
                Some(Answer::Memberships(Box::new(MembershipPage {
                    revision: directory.revision(),
                    topics: directory.topics_of_member(user),
                    more: false,
                    unreported: directory.unreported_for_user(user),
                })))
            }
            _ => None,
        }
    }

    fn changed(&self, request: DirectoryRequest) -> Result<Answer, Failure> {
        let command = match request {
            DirectoryRequest::RevokeTokens { user, revocation } => {
                Command::RevokeTokens { user, revocation }
            }
            DirectoryRequest::PutDelayedWebhook {
                webhook,
                offline_after_ms,
            } => Command::PutPatientWebhook {
                webhook,
                offline_after_ms,
            },
            DirectoryRequest::PutApp(app) => Command::App(AppCommand::Put(app)),
            DirectoryRequest::RemoveApp(id) => Command::App(AppCommand::Remove(id)),
            DirectoryRequest::Rule(request) => Command::Rule(match request {
                RuleRequest::Put(rule) => RuleCommand::Put {
                    rule,
                    generation: 1,
                    store: StoreChoice::new(1, false),
                },
                RuleRequest::Remove(name) => RuleCommand::Remove(name),
                RuleRequest::UseEngine { is_external, .. } => RuleCommand::ChooseStore {
                    store: StoreChoice::new(1, is_external),
                    former: None,
                },
                RuleRequest::Reserved2(none) | RuleRequest::Reserved3(none) => match none {},
            }),
            DirectoryRequest::PutMemberRule(rule) => Command::Member(MemberCommand::PutRule {
                rule,
                memberships_max: MEMBERSHIPS_MAX_DEFAULT,
            }),
            DirectoryRequest::RemoveMemberRule(name) => {
                Command::Member(MemberCommand::RemoveRule(name))
            }
            DirectoryRequest::PutKey(key) => Command::PutKey(key),
            DirectoryRequest::RemoveKey { name } => Command::RemoveKey { name },
            DirectoryRequest::RecordAudit(records) => Command::RecordAudit(
                records
                    .into_iter()
                    .map(AuditRecord::within_limits)
                    .collect(),
            ),
            other => panic!("{other:?}"),
        };

        let refused = |kind, why: &str| {
            Answer::Changed(Err(ChangeRefused {
                kind,
                why: why.to_owned(),
            }))
        };
        Ok(match self.view.apply(command) {
            (_, Outcome::WebhookPut(id)) => Answer::WebhookPut(id),
            (_, Outcome::KeyPut(Err(why @ KeyRefused::Invalid))) => {
                return Err(Failure::Refused {
                    why: why.to_string(),
                });
            }
            (_, Outcome::KeyPut(Err(why))) => refused(ChangeRefusal::Conflict, &why.to_string()),
            (_, Outcome::KeyRemoved(false)) => {
                refused(ChangeRefusal::NoMember, "there is no key with this name")
            }
            (revision, _) => Answer::Changed(Ok(revision)),
        })
    }

    fn drained(&self, command: Command) -> Answer {
        match self.view.apply(command) {
            (revision, Outcome::Drained(marked)) => Answer::Drained {
                revision,
                changed: marked.map(|since| since == revision),
            },
            (revision, Outcome::Undrained(changed)) => Answer::Drained { revision, changed },
            other => panic!("{other:?}"),
        }
    }
}

impl Backend for TestBackend {
    fn role(&self) -> BackendRole<'_> {
        let overrides = self.overrides.lock().unwrap();
        if overrides.passed_on.is_some() || overrides.offline_at_read.is_some() {
            BackendRole::Gateway(self)
        } else {
            BackendRole::Node(self)
        }
    }

    fn info(&self) -> Info {
        Info {
            cluster_id: None,
            role: "directory".into(),
            id: "1".into(),
            cluster: "test".into(),
            version: "0".into(),
            nonce: "n".into(),
            uptime_ms: 1,
        }
    }

    fn ready(&self) -> Result<(), String> {
        if self.ready.load(Ordering::Relaxed) {
            Ok(())
        } else {
            Err("it is still catching up".into())
        }
    }

    fn report(&self) -> ProcessReport {
        ProcessReport {
            unready: self.ready().err(),
            ..ProcessReport::default()
        }
    }

    fn shut_out(&self) -> Option<String> {
        self.overrides.lock().unwrap().shut_out.clone()
    }

    fn loading(&self) -> Option<String> {
        None
    }

    fn nodes(&self) -> Option<&crate::nodes::NodeClients> {
        None
    }
}

impl AccessBackend for TestBackend {
    fn key(&self, hash: &KeyHash) -> Result<Option<Arc<ApiKey>>, String> {
        Ok(self.keys()?.into_iter().find(|key| key.hash == *hash))
    }

    fn keys(&self) -> Result<Vec<Arc<ApiKey>>, String> {
        let overrides = self.overrides.lock().unwrap();
        let state = self.view.directory.lock().unwrap();
        let mut keys: Vec<_> = overrides.keys.iter().chain(state.keys()).cloned().collect();
        keys.sort_by(|one, other| one.name.cmp(&other.name));
        overrides.keys_unknown.clone().map_or(Ok(keys), Err)
    }

    fn has_paused_webhooks(&self) -> bool {
        false
    }

    fn apps(&self) -> Apps {
        self.view.directory.lock().unwrap().apps().clone()
    }

    fn access_changes(&self) -> watch::Receiver<()> {
        self.access_changes.subscribe()
    }
}

impl DirectoryBackend for TestBackend {
    fn view(&self) -> &dyn View {
        &self.view
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each variant")]
    fn ask(&self, request: DirectoryRequest) -> BoxFuture<'_, Result<Answer, Failure>> {
        Box::pin(async move {
            if request == DirectoryRequest::Loading {
                return Ok(Answer::Loading(Vec::new()));
            }
            if matches!(request, DirectoryRequest::ServerEnds { .. }) {
                return Ok(Answer::ServerEnds(Default::default()));
            }
            if let Some(answer) = self.read_members(&request) {
                return Ok(answer);
            }
            if changes_access(&request) {
                let answer = self.changed(request)?;
                self.access_changes.send_replace(());
                return Ok(answer);
            }
            if !matches!(request, DirectoryRequest::Cluster)
                && let Some(failure) = self.overrides.lock().unwrap().failure.clone()
            {
                return Err(failure);
            }

            Ok(match request {
                DirectoryRequest::OpenSession(open) => {
                    let lease_ms = open.lease_ms;
                    match self.view.apply(Command::OpenSession(open)).1 {
                        Outcome::Opened(Ok(epoch)) => Answer::Opened { epoch, lease_ms },
                        Outcome::Opened(Err(OpenRefused::Conflict { epoch, .. })) => {
                            Answer::Taken { epoch }
                        }
                        Outcome::Opened(Err(why)) => Answer::NotOpened {
                            why: why.to_string(),
                        },
                        other => panic!("{other:?}"),
                    }
                }
                DirectoryRequest::Disconnect(disconnect) => {
                    self.asked(Command::Disconnect(disconnect))
                }
                DirectoryRequest::Ban { user, ban } => self.asked(Command::Ban { user, ban }),
                DirectoryRequest::Unban { user } => {
                    match self.view.apply(Command::Unban { user, made: None }) {
                        (revision, Outcome::Unbanned(existed)) => {
                            Answer::Unbanned { existed, revision }
                        }
                        other => panic!("{other:?}"),
                    }
                }
                DirectoryRequest::Drain(drain) => self.drained(Command::Drain(drain)),
                DirectoryRequest::Undrain { gateway } => self.drained(Command::Undrain { gateway }),
                DirectoryRequest::PutWebhook(webhook) => {
                    match self.view.apply(Command::PutWebhook(webhook)).1 {
                        Outcome::WebhookPut(id) => Answer::WebhookPut(id),
                        other => panic!("{other:?}"),
                    }
                }
                DirectoryRequest::RemoveWebhook(id) => {
                    match self.view.apply(Command::RemoveWebhook { id }) {
                        (revision, Outcome::WebhookRemoved(existed)) => {
                            Answer::WebhookRemoved(existed, revision)
                        }
                        other => panic!("{other:?}"),
                    }
                }
                DirectoryRequest::EndSession {
                    epoch,
                    reason,
                    fenced,
                } => {
                    match self
                        .view
                        .apply(Command::EndSession {
                            epoch,
                            reason,
                            fenced,
                        })
                        .1
                    {
                        Outcome::Ended(existed) => Answer::Ended { existed },
                        other => panic!("{other:?}"),
                    }
                }
                DirectoryRequest::Batch(batch) => match self.view.apply(Command::Batch(batch)).1 {
                    Outcome::Batch(done) => Answer::Batch(done),
                    other => panic!("{other:?}"),
                },
                DirectoryRequest::Renew { epoch, .. } => {
                    if let Some(failure) = self.overrides.lock().unwrap().renewal_failure.clone() {
                        return Err(failure);
                    }
                    self.view.renew(epoch)
                }
                DirectoryRequest::Leases => Answer::Leases(
                    self.view
                        .sessions()
                        .value
                        .iter()
                        .map(|live| (live.epoch, 2411))
                        .collect(),
                ),
                DirectoryRequest::Find(_) | DirectoryRequest::LastSeen { .. } => {
                    panic!("the API asks the view and the backend")
                }
                DirectoryRequest::Change(change) => {
                    let overrides = self.overrides.lock().unwrap();
                    let refused = overrides
                        .changes_refused
                        .iter()
                        .find(|(of, _)| *of == change);
                    Answer::Changed(refused.map_or(Ok(7), |(_, refused)| Err(refused.clone())))
                }
                DirectoryRequest::Cluster | DirectoryRequest::Members => {
                    Answer::Cluster(RaftGroup {
                        cluster: "test".into(),
                        leader: Some(1),
                        members: vec![Member {
                            id: 1,
                            api: "127.0.0.1:7101".into(),
                            ..Member::default()
                        }],
                        applied: self.revision(),
                        ..RaftGroup::default()
                    })
                }
                other => panic!("{other:?}"),
            })
        })
    }

    fn member_rules(&self) -> Arc<MemberRules> {
        Arc::clone(self.view.directory.lock().unwrap().member_rules())
    }

    fn feed(&self, request: FeedRequest) -> BoxFuture<'_, Result<Feed, FeedError>> {
        Box::pin(async move {
            self.feeds.lock().unwrap().push(request);
            match self.overrides.lock().unwrap().feed_refused.clone() {
                Some(refused) => Err(refused),
                None => Ok(stream::iter(self.lines.lock().unwrap().clone())
                    .chain(stream::pending())
                    .boxed()),
            }
        })
    }

    fn history<'a>(
        &'a self,
        user: &'a str,
        revision: Revision,
    ) -> BoxFuture<'a, Result<History, FeedError>> {
        Box::pin(async move {
            let overrides = self.overrides.lock().unwrap();
            if let Some(refused) = overrides.feed_refused.clone() {
                return Err(refused);
            }
            assert!(
                revision <= self.revision(),
                "it is asked for what the view shows"
            );

            let lines = overrides
                .history
                .iter()
                .filter(|(of, _)| *of == user)
                .map(|(_, line)| Bytes::from_static(line.as_bytes()));
            Ok(History {
                lines: lines.collect(),
                oldest_revision: 3,
                ..History::default()
            })
        })
    }

    fn last_seen<'a>(
        &'a self,
        users: &'a [&'a str],
        _: Revision,
        _: Option<Duration>,
    ) -> BoxFuture<'a, Option<Vec<Option<u64>>>> {
        Box::pin(async move {
            let overrides = self.overrides.lock().unwrap();
            let seen = |user: &&str| {
                overrides
                    .last_seen
                    .iter()
                    .find(|(of, _)| of == user)
                    .map(|(_, at)| *at)
            };
            Some(users.iter().map(seen).collect())
        })
    }

    fn members<'a>(&'a self, _topics: &'a [Arc<str>]) -> BoxFuture<'a, Option<Members>> {
        Box::pin(ready(Some(self.state().members().clone())))
    }

    fn occupied(&self, prefix: &str) -> Option<Vec<Arc<str>>> {
        let state = self.role().node()?.state();
        Some(state.topics(prefix).map(|topic| topic.topic).collect())
    }
}

impl DeliveryBackend for TestBackend {
    fn push<'a>(&'a self, pushes: &'a [PushRequest]) -> BoxFuture<'a, SmallList<PushResult>> {
        Box::pin(ready(
            pushes.iter().map(|push| self.resolve(push)).collect(),
        ))
    }

    fn push_sequence<'a>(
        &'a self,
        _: &'a switchboard_push::Sequence,
        _: &'a switchboard_push::OnResults<'a>,
    ) -> BoxFuture<'a, ()> {
        unreachable!("this back end has neither streams nor clients")
    }

    fn tell_missed(&self, _: Epoch, _: switchboard_wire::peer::MissedPushes) {}

    fn call<'a>(
        &'a self,
        _: &'a switchboard_push::CallRequest,
    ) -> BoxFuture<'a, switchboard_push::CallResult> {
        Box::pin(ready(Err(switchboard_push::CallFailure::Offline {
            as_of: self.view.revision(),
        })))
    }

    fn search_detached<'a>(&'a self, _: &'a Who) -> BoxFuture<'a, SearchResult> {
        Box::pin(ready(SearchResult::default()))
    }

    fn report_explicit_ends<'a>(&'a self, _: &'a [ExplicitEnd]) -> BoxFuture<'a, ()> {
        Box::pin(ready(()))
    }

    fn store(&self) -> &dyn switchboard_push::storage::store::MessageStore {
        &absent_store::AbsentStore
    }

    fn pushes(&self) -> &switchboard_push::PushTally {
        &self.tally
    }

    fn ask_gateway<'a>(
        &'a self,
        _epoch: Epoch,
        session: &'a Session,
        ask: GatewayAsk,
        _within: Duration,
    ) -> BoxFuture<'a, Option<GatewayAnswer>> {
        Box::pin(async move {
            self.asked
                .lock()
                .unwrap()
                .push((session.gateway.to_string(), ask.clone()));
            self.overrides
                .lock()
                .unwrap()
                .of_gateways
                .and_then(|answer| answer(&session.gateway, &ask))
        })
    }
}

impl NodeRole for TestBackend {
    fn state(&self) -> Directory {
        self.view.directory.lock().unwrap().clone()
    }

    fn warning(&self) -> Option<String> {
        None
    }

    fn stored_key(&self, _: &KeyHash) -> Option<Arc<ApiKey>> {
        None
    }

    fn awaits_processes(&self) -> bool {
        false
    }

    fn topics(
        &self,
        ask: TopicsRequest,
    ) -> BoxFuture<'_, Result<AtRevision<Vec<Topic>>, StateError>> {
        Box::pin(async move {
            let directory = self.view.directory.lock().unwrap();
            let value = directory.topics(&ask.prefix).take(ask.limit).collect();
            Ok(AtRevision {
                value,
                revision: directory.revision(),
            })
        })
    }

    fn hash(&self, _: crate::StateHashRequest) -> BoxFuture<'_, Result<StateHash, StateError>> {
        Box::pin(ready(Err(StateError::NotHere)))
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotTaken, StateError>> {
        Box::pin(ready(Err(StateError::NotHere)))
    }

    fn backup(&self) -> BoxFuture<'_, Result<crate::Backup, StateError>> {
        Box::pin(ready(Err(StateError::NotHere)))
    }
}

impl GatewayRole for TestBackend {
    fn carrier(&self) -> &Arc<switchboard_push::carrier::Carrier> {
        unreachable!("this back end has neither streams nor clients")
    }

    fn revoked_key(&self, _: &KeyHash) -> Option<Arc<str>> {
        None
    }

    fn pass_on<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<ForwardedResponse, FeedError>> {
        Box::pin(async move {
            let passed_on = self.overrides.lock().unwrap().passed_on;
            let headers = HeaderMap::from_iter([(
                HeaderName::from_static("x-revision"),
                HeaderValue::from_static("77"),
            )]);
            let body = passed_on.filter(|body| !body.is_empty()).unwrap_or(path);
            Ok(ForwardedResponse {
                status: StatusCode::OK,
                headers,
                body: Bytes::copy_from_slice(body.as_bytes()),
            })
        })
    }

    fn offline_at_next_read(&self, _: &[Arc<str>]) -> Option<oneshot::Receiver<OfflineUsers>> {
        let offline = self.overrides.lock().unwrap().offline_at_read.clone()?;
        let (answer, answered) = oneshot::channel();
        answer.send(offline).unwrap();
        Some(answered)
    }
}

/// Whether [`TestBackend::changed`] carries the request out.
fn changes_access(request: &DirectoryRequest) -> bool {
    use DirectoryRequest::*;
    matches!(
        request,
        RevokeTokens { .. }
            | PutDelayedWebhook { .. }
            | PutKey(_)
            | RemoveKey { .. }
            | RecordAudit(_)
            | PutApp(_)
            | RemoveApp(_)
            | Rule(_)
            | PutMemberRule(_)
            | RemoveMemberRule(_)
    )
}

/// Creates a line of a feed.
pub(super) fn line(revision: Revision, n: Option<u32>, json: &'static str) -> FeedItem {
    FeedItem {
        mark: (revision, n),
        resume: None,
        json: Bytes::from_static(json.as_bytes()),
    }
}
