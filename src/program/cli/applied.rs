//! Applied revisions of directory nodes. Each node knows only its own.

use std::time::Duration;

use futures_util::future::join_all;
use switchboard_deadline::Deadline;
use switchboard_wire::http::{Cluster, Member};

use super::details::Details;

/// Longest delay of a table by a frozen node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the group with the log positions of all members that answer.
pub(super) async fn added_to(cluster: &Cluster, details: Details<'_>) -> Cluster {
    let mut cluster = cluster.clone();
    let members = cluster.members.iter_mut();
    let lacking = members.filter(|member| member.applied.is_none());
    join_all(lacking.map(|member| complete(member, details))).await;
    cluster
}

async fn complete(member: &mut Member, details: Details<'_>) {
    let path = format!("/v1/cluster?directory_node={}", member.id);
    let read = details.read::<Cluster>("members", &path);
    let Ok(Ok(report)) = Deadline::after(ANSWER_TIMEOUT).limit(read).await else {
        return;
    };

    if report.node == Some(member.id)
        && let Some(own) = report.members.iter().find(|own| own.id == member.id)
    {
        member.applied = own.applied;
        member.last_log = own.last_log;
    }
}
