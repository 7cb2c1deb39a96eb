//! Subscribers of topics at this gateway, for this process and for others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{ConnectionId, Serial, scope};
use switchboard_wire::peer::{
    GatewayAnswer, Member, PRESENCE_MEMBERS_MAX, PRESENCE_META_BYTES_MAX, Subscriber,
};

use crate::connection::handle::Handle;
use crate::table::{ConnectionTable, Profile};

/// Changes of a topic's subscribers within this time are reported together.
const WINDOW: Duration = Duration::from_millis(50);

/// Subscribers of a topic, as soon as they differ from the version that the asker knows. Changes
/// within a short time are reported together.
pub(crate) async fn changed(
    table: &ConnectionTable,
    topic: &Arc<str>,
    known: Option<u64>,
    deadline: Deadline,
) -> GatewayAnswer {
    let subscriptions = table.subscriptions();
    // Subscribed before the check below, so that no change is missed.
    let mut changes = subscriptions.changed.follow(Arc::clone(topic));

    loop {
        let version = subscriptions.version(topic);
        let count = subscriptions.count(topic) as u64;
        if known != Some(version) {
            let is_small = count <= PRESENCE_MEMBERS_MAX as u64;
            let listed = is_small
                .then(|| list(table, topic, None, PRESENCE_MEMBERS_MAX))
                .filter(|(_, more)| !more);

            // A connection that is about to be registered, or resumes, counts as a subscriber, but
            // is no member yet.
            let count = listed
                .as_ref()
                .map_or(count, |(members, _)| members.len() as u64);
            let members = listed
                .into_iter()
                .flat_map(|(members, _)| members)
                .filter_map(|of| shown(table, of))
                .collect();

            return GatewayAnswer::Subscribers {
                version,
                count,
                members: Some(members),
                left: None,
                cursor: None,
            };
        }

        if deadline.limit(changes.next()).await.is_err() {
            return GatewayAnswer::Subscribers {
                version,
                count,
                members: None,
                left: None,
                cursor: None,
            };
        }
        deadline.min(Deadline::after(WINDOW)).passed().await;
    }
}

/// Subscriber with its data. Metadata that is too long to be shown to all others is left out. A
/// client that resumes appears only when its earlier connection is known.
fn shown(table: &ConnectionTable, member: Member) -> Option<Subscriber> {
    let handle = table
        .get(member.id.serial)
        .filter(|handle| !handle.is_resuming())?;
    let Profile {
        status, replaces, ..
    } = table.profile(member.id.serial);
    let meta = table
        .meta(&handle)
        .filter(|meta| meta.len() <= PRESENCE_META_BYTES_MAX);

    Some(Subscriber {
        member: Member { meta, ..member },
        status,
        replaces,
    })
}

/// At most `limit` subscribers of a topic, from after the connection `after` on, and whether there
/// are more.
pub(crate) fn list(
    table: &ConnectionTable,
    topic: &str,
    after: Option<Serial>,
    limit: usize,
) -> (Vec<Member>, bool) {
    let subscribers = table.subscriptions().of(topic);
    let first = after.map_or(0, |after| after.saturating_add(1));

    // The directory lists a client that has signed in under a later serial.
    let renamed = (scope::app_of(topic).is_some() && table.has_successors()).then(|| {
        subscribers
            .iter()
            .map(|serial| table.listed(serial))
            .filter(|serial| *serial >= first)
            .collect::<BTreeSet<_>>()
    });
    let unchanged = renamed.is_none().then(|| subscribers.iter_from(first));
    let mut serials = renamed
        .into_iter()
        .flatten()
        .chain(unchanged.into_iter().flatten());

    let mut members = Vec::new();
    let member = |handle: Arc<Handle>| {
        let user = Arc::clone(&handle.client.user);
        let id = ConnectionId {
            epoch: handle.grant()?.epoch,
            serial: handle.serial(),
        };
        Some(Member {
            id,
            user,
            device: Arc::clone(&handle.client.device),
            meta: None,
        })
    };

    while members.len() < limit {
        let Some(serial) = serials.next() else { break };
        if let Some(handle) = table.get(serial)
            && !handle.is_ending()
            && let Some(member) = member(handle)
        {
            members.push(member);
        }
    }
    (members, serials.next().is_some())
}
