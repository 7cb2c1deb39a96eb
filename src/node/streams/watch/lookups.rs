//! Lookups of a watcher that does not hold all users.

use std::sync::Arc;

use switchboard_directory::Directory;
use switchboard_push::view::FormerConnections;
use switchboard_wire::peer::Who;
use switchboard_wire::watch::{EndedConnection, WatchAnswer};

use crate::changes::interests::Interest;
use crate::requests::find::find;

/// Maximum former connections in one answer. Each user gets a share for the latest ones.
const FORMER_MAX: usize = 4096;

/// Finds users, and adds them to `keep`. No entry may be applied during the call, so that the
/// watcher gets every later change of them.
pub(crate) fn answer(
    state: &Directory,
    departed: &FormerConnections,
    mut whom: Vec<Who>,
    keep: Option<&mut Interest>,
) -> WatchAnswer {
    for who in &mut whom {
        if let Who::Holder(id) = who
            && let Some(user) = departed.user_of(*id)
        {
            *who = Who::User(user);
        }
    }
    let Ok(users) = find(state, &whom) else { return WatchAnswer::TooMany };
    let names = || users.users.iter().filter_map(|found| found.user.as_ref());
    if let Some(interest) = keep {
        interest.keep(names());
    }
    let limit = FORMER_MAX / whom.len().max(1);
    let former = names().flat_map(|user| {
        let all = departed.of_user(user);
        let latest = all.len().saturating_sub(limit);
        all.into_iter().skip(latest).map(|of| EndedConnection {
            id: of.id,
            user: Arc::clone(user),
            gateway: of.gateway,
        })
    });
    let former = former.collect();
    WatchAnswer::Found { users, former }
}
