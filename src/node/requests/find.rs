//! User lookups for gateways that do not keep all users in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{Directory, Revision};
use switchboard_wire::peer::{Answer, Failure, FoundUser, FoundUsers, Who};

use super::Requests;

/// Longest wait for the confirmation of a read, or for a revision to be applied.
const READ_WITHIN: Duration = Duration::from_secs(2);

/// Maximum users in one request.
const USERS_MAX: usize = 1024;

/// Maximum bytes of text in one answer. Everything else in it is far below the limit of a frame.
const ANSWER_BYTES_MAX: usize = 2 << 20;

/// Estimated bytes of a connection in an answer, without its user and its metadata.
const CONNECTION_BYTES: usize = 128;

impl Requests {
    /// Looks up users in a state that covers everything acknowledged before the call.
    pub(crate) async fn find(&self, whom: &[Who]) -> Result<Answer, Failure> {
        self.confirm_read().await?;
        find(&self.state.read(), whom).map(Answer::Found)
    }

    /// Waits until the state covers everything acknowledged before the call.
    pub(super) async fn confirm_read(&self) -> Result<(), Failure> {
        match Deadline::after(READ_WITHIN)
            .limit(self.raft.read_index())
            .await
        {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Failure::NoQuorum),
        }
    }

    /// Returns when users who are offline now were last connected.
    pub(crate) async fn last_seen(
        &self,
        users: &[Arc<str>],
        revision: Revision,
    ) -> Result<Answer, Failure> {
        check_count(users.len())?;
        if self.raft.wait_applied(revision, READ_WITHIN).await.is_err() {
            return Err(Failure::NoQuorum);
        }

        let users: Vec<&str> = users.iter().map(|user| &**user).collect();
        let seen = Deadline::after(READ_WITHIN).limit(self.hub.last_seen_at(&users, revision));
        seen.await
            .map(Answer::LastSeen)
            .map_err(|_| Failure::Overloaded)
    }
}

fn check_count(count: usize) -> Result<(), Failure> {
    if count > USERS_MAX {
        let why =
            format!("{count} users are looked for with one request; the limit is {USERS_MAX}");
        return Err(Failure::Refused { why });
    }
    Ok(())
}

/// Looks up users in this state.
pub(crate) fn find(directory: &Directory, whom: &[Who]) -> Result<FoundUsers, Failure> {
    check_count(whom.len())?;

    let mut sessions = BTreeMap::new();
    let mut users = Vec::with_capacity(whom.len());
    let mut bytes = 0;
    for who in whom {
        let user = match who {
            Who::User(user) => Some(Arc::clone(user)),
            Who::Holder(id) => directory
                .connection(*id)
                .map(|live| Arc::clone(&live.connection.user)),
        };
        let live = user
            .as_deref()
            .map_or_else(Vec::new, |user| directory.connections_of(user));

        let mut connections = Vec::with_capacity(live.len());
        for live in live {
            bytes += live.connection.user.len()
                + live.connection.meta.as_ref().map_or(0, |meta| meta.len())
                + CONNECTION_BYTES;
            sessions
                .entry(live.id.epoch)
                .or_insert_with(|| Arc::clone(live.session));
            connections.push((live.id, live.connection));
        }
        users.push(FoundUser { user, connections });

        if bytes > ANSWER_BYTES_MAX {
            let why = "the users that are looked for have more connections than one answer holds; ask for fewer users";
            return Err(Failure::Refused {
                why: why.to_owned(),
            });
        }
    }

    Ok(FoundUsers {
        revision: directory.revision(),
        sessions: sessions.into_iter().collect(),
        users,
    })
}
