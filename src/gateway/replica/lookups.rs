//! Lookups of users that a partial replica does not hold, at a directory node.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use switchboard_directory::{Epoch, Session};
use switchboard_peer::Directory;
use switchboard_push::view::{AtRevision, FreshnessError, LocatedConnection};
use switchboard_wire::peer::{Answer, Failure, FoundUser, FoundUsers, Who};
use switchboard_wire::request::DirectoryRequest;
use tokio::sync::Notify;

/// Users in one request.
const WHOM_MAX: usize = 256;

/// Longest wait for an answer. An election fits into it.
const WITHIN: Duration = Duration::from_secs(2);

/// Answers that wait to enter the replica. Further ones still reach their askers, but the users are
/// looked up again the next time.
const ANSWERS_MAX: usize = 1024;

/// Sender of lookups. Collects the answers for the replica.
#[derive(Debug)]
pub(super) struct UserLookups {
    directory: Directory,
    users_max: usize,
    /// Answers that wait to enter the replica.
    answers: Mutex<VecDeque<FoundUsers>>,
    /// Notified of each new answer.
    pub(super) answered: Notify,
}

impl UserLookups {
    pub(super) fn new(directory: Directory, users_max: usize) -> Self {
        Self { directory, users_max, answers: Mutex::default(), answered: Notify::new() }
    }

    /// Number of users that the replica may hold.
    pub(super) fn users_max(&self) -> usize {
        self.users_max
    }

    /// Finds connections by linearizable reads. Returns one value for each entry of `whom`, in
    /// order.
    pub(super) async fn find(&self, whom: &[Who]) -> Result<Vec<AtRevision<Vec<LocatedConnection>>>, FreshnessError> {
        let mut found = Vec::with_capacity(whom.len());
        for whom in whom.chunks(WHOM_MAX) {
            let answer = match self.ask(whom).await {
                // Together these users have more connections than fit into one answer.
                Err(FreshnessError::TooMany) if whom.len() > 1 => {
                    for who in whom {
                        found.extend(self.keep(self.ask(std::slice::from_ref(who)).await?));
                    }
                    continue;
                }
                answer => answer?,
            };
            found.extend(self.keep(answer));
        }
        Ok(found)
    }

    async fn ask(&self, whom: &[Who]) -> Result<FoundUsers, FreshnessError> {
        match self.directory.ask(DirectoryRequest::Find(whom.to_vec()), WITHIN).await {
            Ok(Answer::Found(found)) if found.users.len() == whom.len() => Ok(found),
            Err(Failure::Refused { .. }) => Err(FreshnessError::TooMany),
            Ok(_) | Err(_) => Err(FreshnessError::NoQuorum),
        }
    }

    /// Passes an answer on to the replica, and decodes it.
    pub(super) fn keep(&self, answer: FoundUsers) -> Vec<AtRevision<Vec<LocatedConnection>>> {
        let found = read(&answer);
        let mut answers = self.answers();
        if answers.len() < ANSWERS_MAX {
            answers.push_back(answer);
            self.answered.notify_one();
        }
        found
    }

    /// Takes the answers since the last call.
    pub(super) fn take(&self) -> VecDeque<FoundUsers> {
        std::mem::take(&mut *self.answers())
    }

    fn answers(&self) -> MutexGuard<'_, VecDeque<FoundUsers>> {
        self.answers.lock().expect("no code panics while holding this lock")
    }
}

fn read(answer: &FoundUsers) -> Vec<AtRevision<Vec<LocatedConnection>>> {
    let sessions: BTreeMap<Epoch, &Arc<Session>> =
        answer.sessions.iter().map(|(epoch, session)| (*epoch, session)).collect();
    let of_user = |user: &FoundUser| {
        let found = user.connections.iter().filter_map(|(id, connection)| {
            let session = Arc::clone(sessions.get(&id.epoch)?);
            Some(LocatedConnection { id: *id, connection: Arc::clone(connection), session })
        });
        AtRevision { value: found.collect(), revision: answer.revision }
    };
    answer.users.iter().map(of_user).collect()
}
