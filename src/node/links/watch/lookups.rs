//! Lookups of a watcher that does not hold all users.

use std::sync::Arc;

use switchboard_directory::{Directory, Revision};
use switchboard_push::view::FormerConnections;
use switchboard_runtime::limit::Limit;
use switchboard_wire::peer::Who;
use switchboard_wire::watch::{EndedConnection, WatchAnswer};

use crate::changes::interests::Interest;
use crate::requests::find::find;

/// Maximum former connections in one answer. With more, the watcher asks the gateways.
const FORMER_MAX: Limit = Limit::new("former_in_lookup", 4096);

/// Finds users, and adds them to `keep`. No entry may be applied during the call, so that the
/// watcher gets every later change of them. Returns the answer, and the revision up to which its
/// former connections may be incomplete.
pub(crate) fn answer(
    state: &Directory,
    departed: &FormerConnections,
    mut whom: Vec<Who>,
    keep: Option<&mut Interest>,
) -> (WatchAnswer, Option<Revision>) {
    for who in &mut whom {
        if let Who::Holder(id) = who
            && let Some(user) = departed.user_of(*id)
        {
            *who = Who::User(user);
        }
    }
    let Ok(users) = find(state, &whom) else { return (WatchAnswer::TooMany, None) };
    let names = || users.users.iter().filter_map(|found| found.user.as_ref());
    if let Some(interest) = keep {
        interest.keep(names());
    }
    let mut all = names().flat_map(|user| {
        let latest_first = departed.of_user(user).into_iter().rev();
        latest_first.map(|of| EndedConnection { id: of.id, user: Arc::clone(user), gateway: of.gateway })
    });
    let former = all.by_ref().take(FORMER_MAX.get()).collect();
    let gap = all.next().map(|_| users.revision).or_else(|| departed.gap());
    drop(all);
    (WatchAnswer::Found { users, former }, gap)
}
