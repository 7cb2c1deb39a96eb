//! User as whom a client is a member of a topic.
//!
//! A client of Pusher names a user when it signs in, and one in each presence channel. Nearly
//! always all of them are the user of its first alias, so the table stores only the exceptions.

use std::collections::BTreeMap;
use std::sync::Arc;

use switchboard_api::pusher::names::ChannelKind;
use switchboard_directory::{Serial, scope};

use super::ConnectionTable;
use crate::connection::handle::Handle;

/// Users of a client that differ from that of its first alias.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct OtherUsers {
    signed_in: Option<Arc<str>>,
    /// Users by the stored names of presence channels.
    in_channels: BTreeMap<Arc<str>, Arc<str>>,
}

impl ConnectionTable {
    /// User, stored or bare, that a subscription of this client makes a member of the topic.
    pub(crate) fn member(&self, handle: &Handle, topic: &str) -> Option<Arc<str>> {
        if !handle.is_present() {
            return None;
        }
        if handle.has_own_user() {
            return Some(Arc::clone(&handle.client.user));
        }

        let first = self.successor(handle.serial())?;
        let others = self.profile(handle.serial()).other_users;
        if ChannelKind::of(scope::bare(topic)) == Ok(ChannelKind::Presence) {
            let other = others.and_then(|others| others.in_channels.get(topic).cloned());
            Some(other.unwrap_or_else(|| Arc::clone(&first.client.user)))
        } else if first.is_present() {
            Some(Arc::clone(&first.client.user))
        } else {
            others?.signed_in.clone()
        }
    }

    /// Records the bare user as whom a client has signed in.
    pub(crate) fn note_sign_in(&self, serial: Serial, user: &str) {
        match self.successor_named(serial, user) {
            Some(first) => first.set_present(true),
            None => self.change_other_users(serial, |others| others.signed_in = Some(user.into())),
        }
    }

    /// Records the bare user of a client in a presence channel, before the client subscribes.
    pub(crate) fn note_channel_user(&self, serial: Serial, topic: &Arc<str>, user: &str) {
        if self.successor_named(serial, user).is_none() {
            self.change_other_users(serial, |others| {
                others.in_channels.insert(Arc::clone(topic), user.into());
            });
        }
    }

    /// Forgets the user of a client in a channel, after the client has left it.
    pub(crate) fn forget_channel_user(&self, serial: Serial, topic: &str) {
        if self.profile(serial).other_users.is_some() {
            self.change_other_users(serial, |others| {
                others.in_channels.remove(topic);
            });
        }
    }

    fn successor_named(&self, serial: Serial, user: &str) -> Option<Arc<Handle>> {
        self.successor(serial)
            .filter(|first| scope::bare(&first.client.user) == user)
    }

    fn change_other_users(&self, serial: Serial, change: impl Fn(&mut OtherUsers)) {
        self.change_profile(serial, |profile| {
            change(Arc::make_mut(profile.other_users.get_or_insert_default()));
        });
    }
}
