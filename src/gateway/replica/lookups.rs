//! Lookups of users and topics that a replica does not hold. The node answers them along the watch,
//! so that an answer shows exactly what a full replica would.
//!
//! A miss never means offline. A confirmation looks its new topics up, too, which keeps I13 for a
//! topic that its gateway has never held.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{Epoch, Session};
use switchboard_push::view::{AtRevision, FreshnessError, LocatedConnection, Need, Sessions, View};
use switchboard_wire::peer::{Answer, Failure, FoundUser, FoundUsers, Who};
use switchboard_wire::request::DirectoryRequest;
use switchboard_wire::watch::TopicList;
use tokio::sync::oneshot;

use super::Replica;

/// Users or topics in one request.
pub(super) const LOOKUP_NAMES_MAX: usize = 256;

/// Time from the last confirmation of the replica until lookups give up. The change from a frozen
/// node to another one fits into it.
const PATIENCE: Duration = Duration::from_secs(3);

/// Wait of a lookup after that time.
const WAIT_MIN: Duration = Duration::from_millis(250);

/// The same patience for topics, without a wait after it: their pushes can go to all gateways.
const TOPIC_PATIENCE: Duration = Duration::from_secs(1);

/// Connections of each requested user.
type Located = Vec<AtRevision<Vec<LocatedConnection>>>;

/// Lookup that waits for the watch.
#[derive(Debug)]
pub(super) enum Lookup {
    Users {
        whom: Vec<Who>,
        /// Gets `None` if the users have too many connections for one answer.
        asker: oneshot::Sender<Option<FoundUsers>>,
    },
    Topics {
        topics: Vec<Arc<str>>,
        need: Need,
        /// `None` for pinned topics, which each watch asks for by itself.
        asker: Option<oneshot::Sender<FoundTopics>>,
    },
}

/// Answer to a lookup of topics.
#[derive(Debug, Default)]
pub(super) struct FoundTopics {
    /// Sessions of each topic, in order.
    pub(super) sessions: Vec<AtRevision<Sessions>>,
    /// All parts of the node's answer, with the memberships.
    pub(super) list: TopicList,
}

impl Lookup {
    /// Whether nobody waits for the answer.
    pub(super) fn is_abandoned(&self) -> bool {
        match self {
            Self::Users { asker, .. } => asker.is_closed(),
            Self::Topics { asker, .. } => asker.as_ref().is_none_or(oneshot::Sender::is_closed),
        }
    }
}

/// Adds a lookup to a queue. Now and then this drops those whose askers have given up.
pub(super) fn enqueue(queue: &mut VecDeque<Lookup>, lookup: Lookup) {
    if queue.len() == queue.capacity() {
        queue.retain(|lookup| !lookup.is_abandoned());
        queue.reserve(queue.len());
    }
    queue.push_back(lookup);
}

impl Replica {
    /// Finds connections at a directory node. Returns one value for each entry of `whom`, in order.
    pub(super) async fn find(&self, whom: &[Who]) -> Result<Located, FreshnessError> {
        let mut found = Vec::with_capacity(whom.len());
        for whom in whom.chunks(LOOKUP_NAMES_MAX) {
            match self.ask(whom).await {
                Err(FreshnessError::TooMany) if whom.len() > 1 => {
                    for who in whom {
                        found.extend(self.ask(std::slice::from_ref(who)).await?);
                    }
                }
                answer => found.extend(answer?),
            }
        }
        Ok(found)
    }

    /// Finds topics at a directory node. `None` if it does not answer.
    pub(super) async fn find_topics(&self, topics: &[Arc<str>], need: Need) -> Option<FoundTopics> {
        let patience = TOPIC_PATIENCE.checked_sub(self.staleness().unwrap_or_default())?;
        let ask = |some: &[Arc<str>]| {
            let (asker, answer) = oneshot::channel();
            self.requests.look_up(Lookup::Topics {
                topics: some.to_vec(),
                need,
                asker: Some(asker),
            });
            answer
        };

        let deadline = Deadline::after(patience);
        let mut all = FoundTopics::default();
        for answer in topics.chunks(LOOKUP_NAMES_MAX).map(ask).collect::<Vec<_>>() {
            let FoundTopics { sessions, list } = deadline.limit(answer).await.ok()?.ok()?;
            all.sessions.extend(sessions);
            all.list.extend(list);
        }
        Some(all)
    }

    pub(super) async fn ask(&self, whom: &[Who]) -> Result<Located, FreshnessError> {
        let (asker, answer) = oneshot::channel();
        self.requests.look_up(Lookup::Users {
            whom: whom.to_vec(),
            asker,
        });

        let deadline = Deadline::after(
            PATIENCE
                .saturating_sub(self.staleness().unwrap_or_default())
                .max(WAIT_MIN),
        );
        let mut found = match deadline.limit(answer).await.map_err(|_| self.obstacle())? {
            Ok(found) => found.ok_or(FreshnessError::TooMany)?,
            Err(_) => match self
                .directory
                .ask(DirectoryRequest::Find(whom.to_vec()), deadline.left())
                .await
            {
                Ok(Answer::Found(found)) => found,
                Err(Failure::Refused { .. }) => return Err(FreshnessError::TooMany),
                Ok(_) | Err(_) => return Err(FreshnessError::NoQuorum),
            },
        };

        // The answer has no attachments.
        for (epoch, session) in &mut found.sessions {
            if session.addresses.peer.is_none()
                && let Some(known) = self.session(*epoch).value
            {
                *session = known;
            }
        }

        if found.users.len() == whom.len() {
            Ok(locate(found))
        } else {
            Err(FreshnessError::NoQuorum)
        }
    }
}

fn locate(found: FoundUsers) -> Located {
    let FoundUsers {
        revision,
        sessions,
        users,
    } = found;
    let sessions: BTreeMap<Epoch, Arc<Session>> = sessions.into_iter().collect();

    let of_user = |user: FoundUser| {
        let found = user.connections.into_iter().filter_map(|(id, connection)| {
            Some(LocatedConnection {
                id,
                connection,
                session: Arc::clone(sessions.get(&id.epoch)?),
            })
        });
        AtRevision {
            value: found.collect(),
            revision,
        }
    };
    users.into_iter().map(of_user).collect()
}
