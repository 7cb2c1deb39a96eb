//! Client of the directory: finds and follows the leader.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use switchboard_deadline::{Backoff, Deadline};
use switchboard_directory::Batch;
use switchboard_runtime::net::attempts::{AttemptLimit, HeldBack};
use switchboard_runtime::net::tls::{PeerName, PeerTls};
use switchboard_runtime::random;
use tokio::time::Instant;

use super::apps::AppReplica;
use super::clusters::{FollowedCluster, ReplacedCluster};
use super::elected::LeaderTracker;
use super::keys::KeyRing;
use super::member_rules::MemberRuleReplica;
use super::revoked::RevokedTokens;
use super::rules::RuleReplica;
use super::trouble::{Cause, Trouble};
use super::watch::{InnerWatch, WatchStream};
use crate::links::{BrokenLink, PersistentLink, RequestLink, Routes};
use switchboard_wire::frames::Reply;
use switchboard_wire::peer::{
    Answer, ChangeRefusal, ClusterMark, Failure, GroupChange, Hello, Leader, Purpose, WatchFrom,
};
use switchboard_wire::request::{DirectoryRequest, RequestFrame};

type Control = RequestLink<Reply>;

/// Maximum wait for one answer. Longer than an election, so that a request which waits for the
/// first commit of a new leader is not given up.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum wait for the connection to a node and its answer to the hello. A frozen process accepts
/// connections and does not answer.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);

/// Maximum wait for the answer to a membership change, longer than the worst case of a leader.
const CHANGE_ANSWER_TIMEOUT: Duration = Duration::from_secs(12);

/// Maximum time for which a membership change follows the leader.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(18);

/// First pause before a retry without a hint at a better node. A leadership transfer ends within a
/// few of these.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(3);

/// Longest such pause. An election ends within a few of these.
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(40);

/// Failure of a request that was not sent.
const NOT_SENT: Failure = Failure::NotLeader { leader: None };

/// Settings of a directory client.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Name of the cluster.
    pub cluster: String,
    /// Role and name of the caller, for logs: `gateway gw-1`.
    pub name: String,
    /// Peer addresses of directory nodes. One reachable node is enough.
    pub nodes: Vec<String>,
}

/// Client of the directory. Clones are cheap and share one control link.
#[derive(Debug, Clone)]
pub struct Directory {
    settings: Arc<Settings>,
    purpose: Purpose,
    answer_timeout: Duration,
    known: Arc<Mutex<NodePool>>,
    elected: Arc<LeaderTracker>,
    routes: Routes,
    control: Arc<tokio::sync::Mutex<Option<ControlLink>>>,
    /// Limit for requests while no leader answers, by [`Self::lane`].
    attempts: Arc<AttemptLimit<Failure>>,
    trouble: Arc<Trouble>,
    revoked: Arc<RevokedTokens>,
    keys: Arc<KeyRing>,
    apps: Arc<AppReplica>,
    access_changes: tokio::sync::watch::Sender<()>,
    rules: Arc<RuleReplica>,
    member_rules: Arc<MemberRuleReplica>,
}

/// Open control link, reused for the next request.
#[derive(Debug)]
struct ControlLink {
    link: PersistentLink<Reply>,
    /// Newest term with a known leader when the link was opened.
    term: u64,
}

/// Known nodes, and the choice of the next one.
#[derive(Debug, Default)]
struct NodePool {
    nodes: Vec<String>,
    leader: Option<String>,
    turn: usize,
    clusters: FollowedCluster,
}

impl Directory {
    /// Creates a client. It connects on the first request.
    pub fn new(settings: Settings) -> Self {
        Self::with_tls(settings, None)
    }

    /// Like [`Self::new`], with the credentials of this process. All links are encrypted then.
    pub fn with_tls(settings: Settings, tls: Option<Arc<PeerTls>>) -> Self {
        let turn = usize::try_from(random::below(settings.nodes.len() as u64)).unwrap_or(0);
        let routes = Routes::new(&settings.cluster, &settings.name).with_tls(tls);
        routes.learn(settings.nodes.clone());
        let known = NodePool {
            nodes: settings.nodes.clone(),
            leader: None,
            turn,
            clusters: FollowedCluster::default(),
        };

        Self {
            settings: Arc::new(settings),
            purpose: Purpose::Control,
            answer_timeout: ANSWER_TIMEOUT,
            known: Arc::new(Mutex::new(known)),
            elected: Arc::default(),
            routes,
            control: Arc::default(),
            attempts: Arc::new(AttemptLimit::after(Routes::LIMITED_AFTER)),
            trouble: Arc::default(),
            revoked: Arc::default(),
            keys: Arc::default(),
            apps: Arc::default(),
            access_changes: Default::default(),
            rules: Arc::default(),
            member_rules: Arc::default(),
        }
    }

    /// Revoked tokens, as received by watches.
    pub fn revoked(&self) -> &Arc<RevokedTokens> {
        &self.revoked
    }

    /// Apps, as received by watches.
    pub fn apps(&self) -> &AppReplica {
        &self.apps
    }

    /// Signal for each change of the keys or the apps.
    pub fn access_changes(&self) -> &tokio::sync::watch::Sender<()> {
        &self.access_changes
    }

    /// Message rules and their store, as received by watches.
    pub fn rules(&self) -> &RuleReplica {
        &self.rules
    }

    /// Member rules, as received by watches.
    pub fn member_rules(&self) -> &MemberRuleReplica {
        &self.member_rules
    }

    /// Keys of services, as received by watches.
    pub fn keys(&self) -> &Arc<KeyRing> {
        &self.keys
    }

    /// Routes to other processes, through directory nodes where there is no direct connection.
    pub fn routes(&self) -> &Routes {
        &self.routes
    }

    /// Nodes that could not be reached recently, with the reasons.
    pub fn trouble(&self) -> &Trouble {
        &self.trouble
    }

    /// The same directory over a separate link for opening, renewing and ending sessions, so that
    /// these requests never queue behind others. The client leaves a node that sends nothing for
    /// `answer_timeout` while a request waits.
    #[must_use]
    pub fn for_leases(&self, answer_timeout: Duration) -> Self {
        Self {
            purpose: Purpose::Leases,
            ..self.separate(answer_timeout)
        }
    }

    /// The same directory over a separate control link.
    fn separate(&self, answer_timeout: Duration) -> Self {
        Self {
            control: Arc::default(),
            answer_timeout,
            ..self.clone()
        }
    }

    /// Sends a request until it is answered or `within` has passed. Repeats only requests that take
    /// effect once, however often they arrive.
    pub async fn ask(&self, body: DirectoryRequest, within: Duration) -> Result<Answer, Failure> {
        let deadline = Deadline::after(within);
        let mut may_have_applied = false;
        let mut backoff = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);

        loop {
            let failure = match self.attempt(body.clone(), deadline).await {
                // An earlier copy may have removed the key, at a revision that is not known.
                Ok(answer) if may_have_applied && is_unknown_key(&body, &answer) => {
                    return Err(Failure::Unknown);
                }
                Ok(answer) => return Ok(of_all_copies(answer, may_have_applied)),
                Err(failure) => failure,
            };
            may_have_applied |= failure == Failure::Unknown;

            let pause = match &failure {
                Failure::Refused { .. } => return Err(failure),
                // The failure lasts until an operator frees disk space, so the caller learns of it
                // at once.
                Failure::NoSpace { .. } if !may_have_applied => return Err(failure),
                // Audit records must not add to the load. The caller writes them to its log, too.
                Failure::Overloaded if !may_have_applied && is_audit(&body) => return Err(failure),
                Failure::Unknown if !is_repeatable(&body) => return Err(failure),
                Failure::NotLeader { leader: Some(_) } => Duration::from_millis(1),
                _ => random::jittered(backoff.next_pause(), 0.5),
            };

            if deadline.left() <= pause {
                // An earlier copy may still take effect, whatever the last answer said.
                return Err(if may_have_applied {
                    Failure::Unknown
                } else {
                    failure
                });
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Changes the membership of the cluster. This takes longer than other requests, so it has a
    /// separate link.
    pub async fn change(&self, change: GroupChange) -> Result<Answer, Failure> {
        self.separate(CHANGE_ANSWER_TIMEOUT)
            .ask(DirectoryRequest::Change(change), CHANGE_TIMEOUT)
            .await
    }

    /// Sends a request once, to the known leader if there is one. Requests leave in the order in
    /// which these calls are first polled, unless no leader has answered for a while.
    pub async fn ask_once(&self, body: DirectoryRequest) -> Result<Answer, Failure> {
        self.attempt(body, Deadline::after(Duration::MAX)).await
    }

    async fn attempt(
        &self,
        request: DirectoryRequest,
        deadline: Deadline,
    ) -> Result<Answer, Failure> {
        let attempt = deadline
            .limit(self.attempts.begin(self.lane(&request)))
            .await
            .map_err(|_| NOT_SENT)?;
        let attempt = attempt.map_err(|HeldBack(failure)| failure.unwrap_or(NOT_SENT))?;

        let mut may_be_sent = false;
        let result = deadline
            .limit(self.exchange(request, &mut may_be_sent))
            .await;
        let if_late = if may_be_sent {
            Failure::Unknown
        } else {
            NOT_SENT
        };
        let result = result.unwrap_or(Err(if_late));

        // Callers that the limit holds back get this failure, and have sent nothing themselves.
        let shared_failure = match &result {
            Err(failure @ (Failure::NotLeader { .. } | Failure::NoQuorum)) => Some(failure.clone()),
            Err(Failure::Unknown | Failure::ShutOut { .. }) => Some(NOT_SENT),
            _ => None,
        };
        attempt.end(shared_failure);
        result
    }

    /// Name of the requests that share their attempts with this one. Renewals wait for no other
    /// request, and a node describes its cluster also without a leader.
    fn lane(&self, request: &DirectoryRequest) -> &'static str {
        match (request, &self.purpose) {
            (_, Purpose::Leases) => "leases",
            (
                DirectoryRequest::Cluster
                | DirectoryRequest::Loading
                | DirectoryRequest::ServerEnds { .. },
                _,
            ) => "any node",
            _ => "leader",
        }
    }

    async fn exchange(
        &self,
        request: DirectoryRequest,
        may_be_sent: &mut bool,
    ) -> Result<Answer, Failure> {
        let began = Instant::now();
        let (control, term, sent) = {
            let mut slot = self.control.lock().await;
            let (control, term) = self.open(&mut slot).await?;
            *may_be_sent = true;
            let sent = control.send(|id| RequestFrame { id, request }).await;
            (control, term, sent)
        };

        let answered = tokio::select! {
            answered = control.answer_or_break(sent, self.answer_timeout) => answered,
            () = self.elected.until_replaced(control.address(), term) => Err(BrokenLink),
        };
        let result = match answered {
            Ok(Reply { response, term }) => response
                .result
                .map_err(|failure| self.elected.translate_refusal(failure, term)),
            Err(BrokenLink) => {
                if !control.is_open() {
                    self.trouble.note(control.address(), Cause::Silent);
                }
                Err(Failure::Unknown)
            }
        };

        match &result {
            Ok(Answer::Cluster(cluster)) => {
                let peers = cluster.members.iter().map(|member| member.peer.clone());
                self.learn(peers.collect());
            }
            // The node has become the leader a moment ago.
            Err(Failure::NotLeader {
                leader: Some((id, _)),
            }) if PeerName::node(*id).to_string() == control.name() => {}
            // The leader's name is stale, and has led to another node.
            Err(Failure::NotLeader {
                leader: Some((id, address)),
            }) if address == control.address() => {
                let why = format!(
                    "{} answers in the place of node {id}; correct the name",
                    control.name()
                );
                self.trouble.note(address, Cause::Other(why));
                self.routes().doubt(address, began);
                self.leave_node(&control, None).await;
            }
            Err(Failure::NotLeader { leader }) => {
                self.leave_node(&control, leader.as_ref().map(|(_, peer)| peer.clone()))
                    .await;
            }
            Err(Failure::NoQuorum | Failure::Unknown | Failure::ShutOut { .. }) => {
                self.leave_node(&control, None).await
            }
            _ => {}
        }
        result
    }

    /// Returns the control link, and the newest term with a known leader when it was opened.
    /// Opens a new link if there is none, if it broke, or if another node was elected since.
    async fn open(&self, slot: &mut Option<ControlLink>) -> Result<(Arc<Control>, u64), Failure> {
        if let Some(ControlLink { link, term }) = slot
            && let Some(control) = link.calls()
            && !self.elected.is_another(control.address(), *term)
        {
            return Ok((Arc::clone(control), *term));
        }

        *slot = None;
        let term = self.elected.term();
        let kept = slot.insert(ControlLink {
            link: self.connect().await?,
            term,
        });
        kept.link
            .calls()
            .map(|control| (Arc::clone(control), term))
            .ok_or(NOT_SENT)
    }

    /// Opens a watch at the next node, so that each call uses another one.
    ///
    /// # Errors
    /// If that node can't be reached or refuses the watch.
    pub async fn watch(&self, from: WatchFrom) -> std::io::Result<WatchStream> {
        let node = self.next_node();
        let hello = self.hello(Purpose::Watch(from));

        // Any node is suitable, so this one is skipped if there is no direct connection to it.
        let opened = WatchStream::open(
            node.clone(),
            &hello,
            Deadline::after(CONNECT_TIMEOUT),
            self.clone(),
        )
        .await;
        let watch = match opened {
            Ok(watch) => watch,
            Err(error) => {
                self.trouble.note(&node, Cause::from(&error));
                return Err(error);
            }
        };

        self.check_cluster(watch.node(), watch.cluster())
            .map_err(std::io::Error::other)?;
        self.trouble.reached(&node);
        Ok(watch)
    }

    /// Follows a watch at a node in this process.
    ///
    /// # Errors
    /// If that node belongs to a cluster that another one has replaced.
    pub fn watch_inside(&self, watch: InnerWatch) -> std::io::Result<WatchStream> {
        let watch = WatchStream::inside(watch, self.clone());
        self.check_cluster(watch.node(), watch.cluster())
            .map_err(std::io::Error::other)?;
        Ok(watch)
    }

    /// Checks the cluster of a node. The terms of a restored cluster begin again.
    fn check_cluster(
        &self,
        node: &str,
        cluster: Option<ClusterMark>,
    ) -> Result<(), ReplacedCluster> {
        let clusters = &mut self.known().clusters;
        let former = clusters.followed();
        clusters.check(node, cluster)?;

        if former.is_some() && former != clusters.followed() {
            self.elected.forget();
        }
        Ok(())
    }

    /// Id of the followed cluster, once a node has reported it.
    pub fn cluster_id(&self) -> Option<u64> {
        self.known().clusters.followed()
    }

    /// Hello of this process.
    pub fn hello(&self, purpose: Purpose) -> Hello {
        Hello::new(&self.settings.cluster, &self.settings.name, purpose)
    }

    async fn connect(&self) -> Result<PersistentLink<Reply>, Failure> {
        let leader = self.known().leader.take();
        let address = leader.unwrap_or_else(|| self.next_node());
        let hello = self.hello(self.purpose.clone());

        match PersistentLink::open(&self.routes, &address, &hello, CONNECT_TIMEOUT).await {
            Ok(link) if self.check_cluster(&address, link.cluster()).is_ok() => {
                self.trouble.reached(&address);
                return Ok(link);
            }
            // `check_cluster` has logged the reason.
            Ok(_) => self.trouble.note(&address, Cause::Replaced),
            Err(error) => self.trouble.note(&address, Cause::from(&error)),
        }

        // Nothing was sent, so nothing can have been applied. The next attempt uses another node.
        Err(NOT_SENT)
    }

    /// Closes the link to a node that does not lead, unless another caller has done so already.
    async fn leave_node(&self, control: &Arc<Control>, leader: Option<String>) {
        let mut slot = self.control.lock().await;
        if slot.as_ref().is_some_and(|kept| kept.link.is(control)) {
            let mut known = self.known();
            known.leader = leader.filter(|address| address != control.address());
            // Continues the rotation after this node, so that it is tried last.
            known.turn = known
                .nodes
                .iter()
                .position(|node| node == control.address())
                .unwrap_or(known.turn);
            *slot = None;
        }
    }

    /// Next node in the rotation. Nodes that have just failed are skipped while there are others.
    fn next_node(&self) -> String {
        let mut known = self.known();
        let count = known.nodes.len().max(1);
        let mut turns = (1..=count).map(|step| (known.turn + step) % count);
        let works = |turn: &usize| {
            known
                .nodes
                .get(*turn)
                .is_some_and(|node| !self.trouble.failed_lately(node))
        };

        known.turn = turns.find(works).unwrap_or((known.turn + 1) % count);
        known.nodes.get(known.turn).cloned().unwrap_or_default()
    }

    /// Updates the peer addresses of the members. The configured nodes stay in the list, for the
    /// case that all members have moved.
    pub fn learn(&self, mut members: Vec<String>) {
        members.retain(|address| !address.is_empty());
        if members.is_empty() {
            return;
        }

        let mut configured = self.settings.nodes.clone();
        configured.retain(|address| !members.contains(address));
        members.extend(configured);

        self.routes.learn(members.clone());
        self.known().nodes = members;
    }

    /// Updates the leader. Requests that wait for another node are repeated at the new leader.
    pub fn learn_leader(&self, leader: Leader) {
        let peer = leader.peer.clone();
        if self.elected.learn(leader) {
            self.known().leader = Some(peer);
            self.attempts.reset();
        }
    }

    fn known(&self) -> std::sync::MutexGuard<'_, NodePool> {
        self.known
            .lock()
            .expect("no code panics while holding this lock")
    }
}

/// Corrects the answer to a repeated request. If an earlier copy may have taken effect, that copy
/// may have lifted the ban or removed the webhook that the last one did not find. The caller gets
/// what it asked for in both cases.
fn of_all_copies(answer: Answer, may_have_applied: bool) -> Answer {
    match answer {
        Answer::Unbanned { existed, revision } => Answer::Unbanned {
            existed: existed || may_have_applied,
            revision,
        },
        Answer::WebhookRemoved(existed, revision) => {
            Answer::WebhookRemoved(existed || may_have_applied, revision)
        }
        other => other,
    }
}

/// Whether the request was to remove a key that does not exist.
fn is_unknown_key(request: &DirectoryRequest, answer: &Answer) -> bool {
    matches!(request, DirectoryRequest::RemoveKey { .. })
        && matches!(answer, Answer::Changed(Err(refused)) if refused.kind == ChangeRefusal::NoMember)
}

fn is_audit(request: &DirectoryRequest) -> bool {
    matches!(request, DirectoryRequest::RecordAudit(_))
}

/// Whether a second copy of the request changes nothing.
fn is_repeatable(request: &DirectoryRequest) -> bool {
    !matches!(request, DirectoryRequest::Batch(Batch { seq: None, .. }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use switchboard_wire::peer::ChangeRefused;

    #[tokio::test]
    async fn the_first_leader_of_a_restored_cluster_is_news() {
        let directory = Directory::new(Settings {
            cluster: "test".into(),
            name: "a test".into(),
            nodes: Vec::new(),
        });
        for (id, term) in [(1, 300), (2, 1)] {
            directory
                .check_cluster(
                    "a",
                    Some(ClusterMark {
                        id,
                        revision: id << 40,
                    }),
                )
                .unwrap();
            directory.learn_leader(Leader {
                term,
                peer: "a".into(),
            });
            assert_eq!(directory.elected.term(), term);
        }
    }

    #[test]
    fn only_a_key_that_an_earlier_copy_may_have_removed_leaves_the_outcome_open() {
        let refused = |kind| {
            Answer::Changed(Err(ChangeRefused {
                kind,
                why: "no".to_owned(),
            }))
        };
        let remove = DirectoryRequest::RemoveKey {
            name: "shop".into(),
        };
        assert!(is_unknown_key(&remove, &refused(ChangeRefusal::NoMember)));
        assert!(!is_unknown_key(&remove, &refused(ChangeRefusal::Conflict)));
        let change = DirectoryRequest::Change(GroupChange::Remove { id: 1 });
        assert!(!is_unknown_key(&change, &refused(ChangeRefusal::NoMember)));
    }

    #[test]
    fn a_ban_that_an_earlier_copy_may_have_lifted_counts_as_lifted() {
        let answer = |existed| Answer::Unbanned {
            existed,
            revision: 7,
        };
        assert_eq!(of_all_copies(answer(false), true), answer(true));
        assert_eq!(of_all_copies(answer(true), true), answer(true));
        assert_eq!(of_all_copies(answer(false), false), answer(false));
        assert_eq!(of_all_copies(Answer::Gone, true), Answer::Gone);
    }
}
