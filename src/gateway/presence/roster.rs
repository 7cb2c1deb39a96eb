//! Subscribers of one topic as its viewers know them, and the frames that keep them informed. Pure
//! state.
//!
//! A subscriber that leaves stays in the list for a moment. If its client resumes in that time, one
//! frame replaces the old connection by the new one, so a page that reloads is never absent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde_json::value::RawValue;
use switchboard_directory::{ConnectionId, Revision, scope};
use switchboard_wire::peer::{Member, Subscriber};
use tokio::time::Instant;

use crate::connection::reply::PresenceFrame;

/// Time for which a subscriber stays listed: a second for its client to resume, and the way of that
/// news from another gateway.
const GRACE: Duration = Duration::from_millis(1500);

/// Approximate length of an entry beside its texts: its connection, and the names of its fields.
const ENTRY_BYTES: usize = 40;

/// Subscribers by connection.
pub(super) type Subscribers = BTreeMap<ConnectionId, Subscriber>;

/// Presence of a topic.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum PresenceState {
    Members(Subscribers),
    /// Number of subscribers, if there are too many to list.
    Count(u64),
}

/// Presence of a topic as clients last received it.
#[derive(Debug, Default)]
pub(super) struct Roster {
    last_sent: Option<Arc<PresenceState>>,
    /// Listed subscribers that have left, with the end of their grace.
    departed: BTreeMap<ConnectionId, Instant>,
}

#[derive(Default, Serialize)]
#[serde(tag = "type", rename = "presence")]
struct Frame<'a> {
    topic: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<Entries<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    joins: Option<Entries<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    leaves: Option<Entries<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
    revision: Revision,
}

type Entries<'a> = BTreeMap<String, Entry<'a>>;

#[derive(Serialize)]
struct Entry<'a> {
    user: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    device: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    meta: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replaces: Option<String>,
}

impl Roster {
    pub(super) fn has_begun(&self) -> bool {
        self.last_sent.is_some()
    }

    /// Whether a viewer would find this connection in the presence, as far as it lists any.
    pub(super) fn shows(&self, id: ConnectionId) -> bool {
        let members = self.last_sent.as_deref().and_then(PresenceState::members);
        members.is_none_or(|members| members.contains_key(&id))
    }

    /// Time at which [`Self::update`] has news although no gateway has any.
    pub(super) fn next_departure(&self) -> Option<Instant> {
        self.departed.values().min().copied()
    }

    /// Takes the presence that the gateways report. Returns the frame for earlier viewers, if
    /// anything has changed for them.
    pub(super) fn update(
        &mut self,
        mut reported: PresenceState,
        now: Instant,
        topic: &str,
        revision: Revision,
    ) -> Option<String> {
        let before = self.last_sent.take();
        let mut departed = std::mem::take(&mut self.departed);

        if let PresenceState::Members(members) = &mut reported {
            // The old gateway may list a connection for a moment after its client has resumed.
            let replaced: BTreeSet<_> = members
                .values()
                .filter_map(|subscriber| subscriber.replaces)
                .collect();
            members.retain(|id, _| !replaced.contains(id));

            let listed = before
                .as_deref()
                .and_then(PresenceState::members)
                .into_iter()
                .flatten();
            for (id, subscriber) in listed.filter(|(id, _)| !replaced.contains(id)) {
                let until = departed.remove(id).unwrap_or(now + GRACE);
                if !members.contains_key(id) && until > now {
                    members.insert(*id, subscriber.clone());
                    self.departed.insert(*id, until);
                }
            }
        }

        let after = &**self.last_sent.insert(Arc::new(reported));
        let frame = match (before.as_deref().filter(|before| *before != after)?, after) {
            (PresenceState::Members(before), PresenceState::Members(after)) => {
                Frame::change(before, after)
            }
            (_, after) => Frame::whole(after),
        };
        Some(frame.encode(topic, revision))
    }

    /// Frame for a viewer that is new or behind.
    pub(super) fn whole(&self, topic: &Arc<str>, revision: Revision) -> Option<Arc<PresenceFrame>> {
        let state = Arc::clone(self.last_sent.as_ref()?);
        let topic = Arc::clone(topic);
        let bytes = state
            .members()
            .into_iter()
            .flat_map(BTreeMap::values)
            .map(entry_bytes)
            .sum();

        Some(PresenceFrame::new(bytes, move || {
            Frame::whole(&state).encode(&topic, revision)
        }))
    }
}

impl PresenceState {
    fn members(&self) -> Option<&Subscribers> {
        if let Self::Members(members) = self {
            Some(members)
        } else {
            None
        }
    }
}

impl<'a> Frame<'a> {
    fn whole(state: &'a PresenceState) -> Self {
        match state {
            PresenceState::Members(members) => Self {
                state: Some(
                    members
                        .values()
                        .map(|subscriber| entry(subscriber, None))
                        .collect(),
                ),
                ..Self::default()
            },
            PresenceState::Count(count) => Self {
                count: Some(*count),
                ..Self::default()
            },
        }
    }

    /// A subscriber with new data appears in `joins` again.
    fn change(before: &'a Subscribers, after: &'a Subscribers) -> Self {
        let joins = after
            .values()
            .filter(|subscriber| before.get(&subscriber.member.id) != Some(subscriber));
        let joins = joins
            .map(|subscriber| {
                entry(
                    subscriber,
                    subscriber.replaces.filter(|old| before.contains_key(old)),
                )
            })
            .collect();
        let leaves = before
            .values()
            .filter(|subscriber| !after.contains_key(&subscriber.member.id))
            .map(|subscriber| entry(subscriber, None));

        Self {
            joins: Some(joins),
            leaves: Some(leaves.collect()),
            ..Self::default()
        }
    }

    fn encode(self, topic: &'a str, revision: Revision) -> String {
        serde_json::to_string(&Self {
            topic: scope::bare(topic),
            revision,
            ..self
        })
        .expect("a frame has a JSON form")
    }
}

fn entry_bytes(Subscriber { member, status, .. }: &Subscriber) -> usize {
    let data: usize = [&member.meta, status]
        .into_iter()
        .flatten()
        .map(|text| text.len())
        .sum();
    ENTRY_BYTES + member.user.len() + member.device.len() + data
}

fn entry(subscriber: &Subscriber, replaces: Option<ConnectionId>) -> (String, Entry<'_>) {
    // These texts came from JSON, so the conversion succeeds.
    fn raw(text: Option<&str>) -> Option<&RawValue> {
        serde_json::from_str(text?).ok()
    }

    let Member {
        id,
        user,
        device,
        meta,
    } = &subscriber.member;
    let entry = Entry {
        user: scope::bare(user),
        device,
        meta: raw(meta.as_deref()),
        status: raw(subscriber.status.as_deref()),
        replaces: replaces.map(|id| id.to_string()),
    };
    (id.to_string(), entry)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Subscribers by serial, each with the serial that it replaces, or 0.
    fn list(serials: &[(u64, u64)]) -> PresenceState {
        let id = |serial| ConnectionId { epoch: 1, serial };
        let subscriber = |&(serial, old): &(u64, u64)| {
            let member = Member {
                id: id(serial),
                user: "a".into(),
                device: "".into(),
                meta: None,
            };
            (
                id(serial),
                Subscriber {
                    replaces: (old > 0).then(|| id(old)),
                    ..member.into()
                },
            )
        };
        PresenceState::Members(serials.iter().map(subscriber).collect())
    }

    fn update(roster: &mut Roster, state: PresenceState, now: Instant) -> Option<Value> {
        roster
            .update(state, now, "room", 9)
            .map(|frame| serde_json::from_str(&frame).unwrap())
    }

    fn change(joins: &Value, leaves: &Value) -> Value {
        json!({"type": "presence", "topic": "room", "joins": joins, "leaves": leaves, "revision": 9})
    }

    #[test]
    fn a_subscriber_leaves_after_its_grace_and_not_if_it_is_back_by_then() {
        let mut roster = Roster::default();
        let start = Instant::now();
        let a = json!({"user": "a"});
        assert_eq!(update(&mut roster, list(&[(1, 0), (2, 0)]), start), None);
        assert_eq!(
            update(&mut roster, list(&[(3, 0)]), start),
            Some(change(&json!({"c-1-3": a}), &json!({})))
        );
        assert_eq!(roster.next_departure(), Some(start + GRACE));
        assert_eq!(
            update(&mut roster, list(&[(2, 0), (3, 0)]), start + GRACE / 2),
            None
        );
        let left = update(&mut roster, list(&[(2, 0), (3, 0)]), start + GRACE);
        assert_eq!(
            (left, roster.next_departure()),
            (Some(change(&json!({}), &json!({"c-1-1": a}))), None)
        );
    }

    #[test]
    fn a_resume_is_one_frame_whichever_gateway_reports_first() {
        let replaced = change(
            &json!({"c-1-2": {"user": "a", "replaces": "c-1-1"}}),
            &json!({"c-1-1": {"user": "a"}}),
        );
        for reports in [
            [list(&[]), list(&[(2, 1)])],
            [list(&[(1, 0), (2, 1)]), list(&[(2, 1)])],
        ] {
            let mut roster = Roster::default();
            let now = Instant::now();
            update(&mut roster, list(&[(1, 0)]), now);
            let frames: Vec<_> = reports
                .into_iter()
                .filter_map(|state| update(&mut roster, state, now))
                .collect();
            assert_eq!(
                (frames, roster.next_departure()),
                (vec![replaced.clone()], None)
            );
            assert!(
                !roster
                    .whole(&"room".into(), 9)
                    .unwrap()
                    .text()
                    .contains("c-1-1")
            );
        }
    }

    #[test]
    fn a_large_topic_has_only_a_count_and_no_grace() {
        let mut roster = Roster::default();
        let now = Instant::now();
        update(&mut roster, list(&[(1, 0)]), now);
        update(&mut roster, list(&[]), now);
        let count = json!({"type": "presence", "topic": "room", "count": 1001, "revision": 9});
        assert_eq!(
            (
                update(&mut roster, PresenceState::Count(1001), now),
                roster.next_departure()
            ),
            (Some(count), None)
        );
        assert_eq!(
            update(&mut roster, list(&[(2, 0)]), now).unwrap()["state"],
            json!({"c-1-2": {"user": "a"}})
        );
    }
}
