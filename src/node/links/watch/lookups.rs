//! Lookups of a watcher that does not hold all users or all topics.

use std::sync::Arc;

use switchboard_directory::{Directory, Revision, Topic};
use switchboard_push::view::{FormerConnections, Reachability};
use switchboard_runtime::limit::Limit;
use switchboard_wire::peer::Who;
use switchboard_wire::watch::{EndedConnection, TopicList, WatchAnswer};

use crate::changes::interests::Interest;
use crate::requests::find::find;

/// Maximum topics in one frame. A gateway stores that many in about a millisecond.
const TOPICS_PER_FRAME: usize = 1024;

/// Bytes of topics after which a frame takes no further one.
const TOPIC_BYTES_PER_FRAME: usize = 256 << 10;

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

    let Ok(users) = find(state, &whom) else {
        return (WatchAnswer::TooMany, None);
    };
    let names = || users.users.iter().filter_map(|found| found.user.as_ref());
    if let Some(interest) = keep {
        interest.keep(names());
    }

    let mut all = names().flat_map(|user| {
        let latest_first = departed.of_user(user).into_iter().rev();
        latest_first.map(|former| EndedConnection {
            id: former.id,
            user: Arc::clone(user),
            gateway: former.gateway,
        })
    });
    let former = all.by_ref().take(FORMER_MAX.get()).collect();
    let gap = if all.next().is_some() {
        Some(users.revision)
    } else {
        departed.gap()
    };
    drop(all);

    (WatchAnswer::Found { users, former }, gap)
}

/// Finds topics with their members, and adds the topics to `keep`. No entry may be applied during
/// the call. Returns the parts of the answer.
pub(crate) fn topics(
    state: &Directory,
    reachability: &Reachability,
    names: &[Arc<str>],
    keep: Option<&mut Interest>,
) -> Vec<WatchAnswer> {
    if let Some(interest) = keep {
        interest.keep(names);
    }

    let mut just_left: Vec<_> = names
        .iter()
        .filter(|topic| reachability.was_just_left(topic))
        .cloned()
        .collect();
    let mut found = names
        .iter()
        .flat_map(|topic| state.topic_and_members(topic))
        .peekable();
    let mut parts = Vec::new();

    loop {
        let topics = next_topics(&mut found);
        let just_left = std::mem::take(&mut just_left);
        let more = found.peek().is_some();
        parts.push(WatchAnswer::FoundTopics {
            revision: state.revision(),
            topics,
            just_left,
            more,
        });
        if !more {
            return parts;
        }
    }
}

/// Next topics that fit into a frame; none if none are left.
fn next_topics(from: &mut impl Iterator<Item = Topic>) -> TopicList {
    let mut topics = Vec::new();
    let mut bytes = 0;

    while topics.len() < TOPICS_PER_FRAME
        && bytes <= TOPIC_BYTES_PER_FRAME
        && let Some(Topic { topic, sessions }) = from.next()
    {
        bytes += topic.len() + size_of_val(&*sessions);
        topics.push((topic, sessions));
    }
    topics
}
