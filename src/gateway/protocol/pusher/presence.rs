//! Arrivals and departures in presence channels, for their subscribers at this gateway.
//!
//! One lock covers the members and their viewers. So a viewer gets exactly the changes that follow
//! its list, in the order of the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use switchboard_directory::scope::{self, Membership};
use switchboard_directory::{Members, Serial};
use switchboard_runtime::lock::Lock;

use super::frames;
use crate::connection::handle::Handle;
use crate::connection::reply::{ChannelFrames, Notice};
use crate::replica::MemberChange;

/// Presence channels with subscribers at this gateway.
#[derive(Debug, Default)]
pub(crate) struct PresenceChannels(Lock<State>);

#[derive(Debug, Default)]
struct State {
    members: Members,
    /// Subscribers by the topic of their channel.
    viewers: BTreeMap<Arc<str>, BTreeMap<Serial, Viewer>>,
}

#[derive(Debug)]
struct Viewer {
    handle: Arc<Handle>,
    user: Box<str>,
}

/// Arrival or departure of a member.
struct Change<'a> {
    member: Membership<'a>,
    is_added: bool,
}

impl PresenceChannels {
    /// Sends a member the changes of its channel from now on. Returns the confirmation with the
    /// list, which the client has to get before these changes.
    pub(super) fn enter(
        &self,
        topic: &Arc<str>,
        own: Membership<'_>,
        handle: &Arc<Handle>,
    ) -> String {
        let members = {
            let mut state = self.0.lock();
            let viewer = Viewer {
                handle: Arc::clone(handle),
                user: own.user.into(),
            };
            state
                .viewers
                .entry(Arc::clone(topic))
                .or_default()
                .insert(handle.serial(), viewer);
            state.members.clone()
        };

        let others = members
            .of_channel(own.app, own.channel)
            .filter(|member| member.user != own.user);
        frames::subscribed(own.channel, Some(&others.chain([own]).collect::<Vec<_>>()))
    }

    pub(super) fn leave(&self, topic: &str, serial: Serial) {
        let viewers = &mut self.0.lock().viewers;
        if let Some(of_topic) = viewers.get_mut(topic)
            && of_topic.remove(&serial).is_some()
            && of_topic.is_empty()
        {
            viewers.remove(topic);
        }
    }

    /// Takes the members of a newer revision. Without the changes that led to them, viewers get the
    /// differences.
    pub(crate) fn update(&self, members: &Members, changes: Option<&[MemberChange]>) {
        let mut state = self.0.lock();
        let before = std::mem::replace(&mut state.members, members.clone());
        let Some(changes) = changes else {
            for (topic, viewers) in &state.viewers {
                notify_viewers(viewers, &differences(topic, &before, members));
            }
            return;
        };

        let mut by_topic: BTreeMap<Arc<str>, Vec<Change<'_>>> = BTreeMap::new();
        for change in changes {
            let Some(member) = Membership::of(&change.topic) else {
                continue;
            };
            by_topic
                .entry(scope::scoped(member.app, member.channel))
                .or_default()
                .push(Change {
                    member,
                    is_added: change.is_added,
                });
        }

        for (topic, changes) in by_topic {
            if let Some(viewers) = state.viewers.get(&topic) {
                notify_viewers(viewers, &changes);
            }
        }
    }
}

fn differences<'a>(topic: &str, before: &'a Members, now: &'a Members) -> Vec<Change<'a>> {
    let (app, channel) = scope::split(topic);
    let only_in = |one: &'a Members, other: &'a Members, is_added| {
        let members = one.of_channel(app.unwrap_or_default(), channel);
        members
            .filter(|member| !other.contains(member))
            .map(move |member| Change { member, is_added })
    };
    only_in(before, now, false)
        .chain(only_in(now, before, true))
        .collect()
}

/// Queues the changes of a channel as one notice. A viewer hears nothing of its own user, who is
/// absent for the others while this gateway is cut off.
fn notify_viewers(viewers: &BTreeMap<Serial, Viewer>, changes: &[Change<'_>]) {
    let Some(first) = changes.first() else {
        return;
    };

    let of_users: Vec<(_, Arc<str>)> = changes
        .iter()
        .map(|Change { member, is_added }| (member.user, frames::member(member, *is_added).into()))
        .collect();
    let without = |own: Option<&str>| {
        let frames = of_users
            .iter()
            .filter(|(user, _)| Some(*user) != own)
            .map(|(_, frame)| Arc::clone(frame))
            .collect();
        Notice::Channel(Arc::new(ChannelFrames {
            channel: first.member.channel.into(),
            frames,
        }))
    };

    // Viewers whose own user has not changed share one notice.
    let all = without(None);
    let users: BTreeSet<&str> = of_users.iter().map(|(user, _)| *user).collect();
    for Viewer { handle, user } in viewers.values() {
        handle.notice(if users.contains(&**user) {
            without(Some(user))
        } else {
            all.clone()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_gives_the_users_who_came_and_left_but_not_those_who_moved() {
        let members = |list: &[(&str, &str, u64)]| {
            let mut members = Members::default();
            for (app, user, epoch) in list {
                members.insert(
                    &Membership {
                        app,
                        channel: "room",
                        user,
                        info: &epoch.to_string(),
                    }
                    .topic(),
                    *epoch,
                );
            }
            members
        };
        let before = members(&[("a", "ann", 1), ("a", "bob", 1), ("a", "bob", 2)]);
        let now = members(&[("a", "ann", 3), ("a", "cy", 3), ("b", "bob", 3)]);
        let changes = differences(&scope::scoped("a", "room"), &before, &now);
        let changes: Vec<_> = changes
            .iter()
            .map(|change| (change.member.user, change.is_added))
            .collect();
        assert_eq!(changes, [("bob", false), ("cy", true)]);
    }
}
