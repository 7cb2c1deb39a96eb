//! Apps, the tenants of a cluster: their commands, and the changes that their webhooks report.

pub(super) mod app;
pub(super) mod counts;
pub(super) mod outbox;
mod remains;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::{FORMAT_6, FORMAT_10, Policy, Register};
use super::ids::{Epoch, Revision};
use super::limits::APPS_MAX;
use super::outcome::{Event, Invalid, OpRefused};
use super::ownership::{Rival, RivalState};
use super::scope::{self, Membership};
use super::state::Directory;
use app::{App, AppChange, AppEvent, Apps};

/// Requested change of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppCommand {
    /// Stores an app in place of the version that it names.
    Put(Arc<App>),
    /// Removes the app with this id, and its keys, webhooks and rules. Gateways close its clients.
    Remove(Arc<str>),
    /// Removes up to 256 memberships of an ended session, whose clients had their time to return.
    DropMembers {
        /// Id of the app.
        app: Arc<str>,
        /// Ended session.
        epoch: Epoch,
    },
    /// Records the progress of the app's webhooks, for the next leader.
    ReportWebhooks {
        /// Id of the app.
        app: Arc<str>,
        /// Revision up to which all changes were posted.
        posted: Revision,
    },
    /// Records the progress of one receiver. Since format 8.
    ReportReceiver(Box<outbox::ReceiverReport>),
}

/// Reason why an app was not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AppRefused {
    /// Another app has the id.
    #[error("an app with this id exists already")]
    IdTaken,
    /// Another app has the key.
    #[error("another app has this key")]
    KeyTaken,
    /// The app does not have the named version.
    #[error("the app was changed or removed meanwhile; try again")]
    Changed,
    /// The maximum number of apps exists.
    #[error("10,000 apps exist already; remove one first")]
    TooMany,
    /// A field is outside its limits.
    #[error(
        "the id, the key, the secret, the presence grace or a webhook of the app is outside its limits"
    )]
    Invalid,
}

/// Change of a channel that a webhook of its app wants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelChange {
    /// Id of the app.
    pub app: Arc<str>,
    /// Name of the channel.
    pub channel: Arc<str>,
    /// Member that came or left; `None` for the first or last subscriber.
    pub user: Option<Arc<str>>,
    /// Direction of the change.
    pub movement: Movement,
}

/// Direction of a [`ChannelChange`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Movement {
    /// The member or the first subscriber came.
    Arrival,
    /// The member or the last subscriber left, and may be back in a moment.
    Departure,
    /// The member did not return within its grace.
    Expiry,
}

impl ChannelChange {
    /// Kind of the webhook event.
    pub fn event(&self) -> AppEvent {
        match (&self.user, self.movement == Movement::Arrival) {
            (None, true) => AppEvent::ChannelOccupied,
            (None, false) => AppEvent::ChannelVacated,
            (Some(_), true) => AppEvent::MemberAdded,
            (Some(_), false) => AppEvent::MemberRemoved,
        }
    }
}

impl Directory {
    /// All apps. Their secrets may be encrypted.
    pub fn apps(&self) -> &Apps {
        &self.apps
    }

    /// Whether the cluster has or had an app. Up to format 8, only the format records this.
    pub fn has_had_apps(&self) -> bool {
        self.format() >= FORMAT_6 && !self.is_before_apps
    }

    /// Whether the app of a stored name exists.
    pub(super) fn has_app_of(&self, stored: &str) -> bool {
        scope::app_of(stored).is_none_or(|id| self.apps.get(id).is_some())
    }

    /// Revision up to which the changes of an app's channels were posted to its webhooks.
    pub fn posted(&self, app: &str) -> Revision {
        self.posted.get(app).copied().unwrap_or(0)
    }

    /// Applies a command, and returns whether it changed anything.
    pub(super) fn change_app(
        &mut self,
        command: &AppCommand,
        events: &mut Vec<Event>,
    ) -> Result<bool, AppRefused> {
        Ok(match command {
            AppCommand::Put(app) => self.put_app(app)?,
            AppCommand::Remove(id) => self.remove_app(id),
            AppCommand::DropMembers { app, epoch } => self.drop_members(app, *epoch, events),
            AppCommand::ReportWebhooks { app, posted } => self.report_posted(app, *posted),
            AppCommand::ReportReceiver(report) => self.report_receiver(report),
        })
    }

    /// Advances the revision up to which an app's changes were posted. Returns whether it moved.
    fn report_posted(&mut self, app: &str, posted: Revision) -> bool {
        let Some(known) = self.posted.get_mut(app) else {
            return false;
        };
        if posted <= *known || posted >= self.revision {
            return false;
        }

        *known = posted;
        if let Some(outbox) = self.outboxes.get_mut(app) {
            outbox.forget(posted);
        }
        true
    }

    fn put_app(&mut self, app: &App) -> Result<bool, AppRefused> {
        if !app.is_within_limits() {
            return Err(AppRefused::Invalid);
        }

        match self.apps.get(&app.id) {
            Some(known) if known.is_same(app) => return Ok(false),
            Some(_) if app.version == 0 => return Err(AppRefused::IdTaken),
            known if known.map_or(0, |known| known.version) != app.version => {
                return Err(AppRefused::Changed);
            }
            None if self.apps.len() >= APPS_MAX => return Err(AppRefused::TooMany),
            _ => {}
        }

        let key_owner = self.apps.with_key(&app.key);
        if key_owner.is_some_and(|other| other.id != app.id) {
            return Err(AppRefused::KeyTaken);
        }

        self.is_before_apps = false;
        self.posted
            .entry(Arc::clone(&app.id))
            .or_insert(self.revision - 1);
        self.apps.change(AppChange::Put(Arc::new(App {
            version: self.revision,
            ..app.clone()
        })));
        Ok(true)
    }

    /// Removes an app. Its keys, webhooks and rules must not reach a later app with the same id.
    fn remove_app(&mut self, id: &Arc<str>) -> bool {
        if self.posted.remove(id).is_none() {
            return false;
        }

        self.outboxes.remove(id);
        self.remove_rules_of(id);
        self.remove_member_rules_of(id);
        self.apps.change(AppChange::Removed(Arc::clone(id)));

        let is_of_app = |name: &Arc<str>| scope::app_of(name) == Some(&**id);
        for key in self.keys.clone().iter().filter(|key| is_of_app(&key.name)) {
            self.keys.remove(&key.name);
        }

        for (number, known) in self.webhooks.clone() {
            let webhook = &known.webhook;
            if webhook.user.iter().chain(&webhook.prefix).any(is_of_app) {
                self.remove_webhook(number);
            }
        }
        true
    }

    /// Adds a topic or membership to a session, or removes it. Returns whether that is a change.
    pub(super) fn move_topic(
        &mut self,
        topic: &Arc<str>,
        epoch: Epoch,
        movement: Movement,
    ) -> bool {
        let member = Membership::of(topic);
        let (app, channel) = match member {
            Some(member) => (Some(member.app), member.channel),
            None => scope::split(topic),
        };
        let app_with_webhooks = app
            .and_then(|id| self.apps.get(id))
            .filter(|app| !app.webhooks.is_empty())
            .cloned();

        let is_occupied = |state: &Self| match &member {
            Some(member) => state.members.contains(member),
            None => state.topics.sessions(topic).next().is_some(),
        };
        let was_occupied = app_with_webhooks.is_some() && is_occupied(self);

        let is_change = match (movement, member) {
            (Movement::Arrival, Some(_)) => self.members.insert(topic, epoch),
            (Movement::Arrival, None) => self.topics.insert(topic, epoch),
            (Movement::Departure | Movement::Expiry, Some(_)) => self.members.remove(topic, epoch),
            (Movement::Departure | Movement::Expiry, None) => self.topics.remove(topic, epoch),
        };

        if let Some(app) = app_with_webhooks
            && was_occupied != is_occupied(self)
        {
            self.channel_changes.push(ChannelChange {
                app: Arc::clone(&app.id),
                channel: channel.into(),
                user: member.map(|member| member.user.into()),
                movement,
            });
        }
        is_change
    }

    /// Checks that the app of a new connection exists and has room. An open socket keeps its place.
    /// A takeover from a live connection adds none.
    pub(super) fn check_quota(
        &self,
        register: &Register,
        rivals: &[Rival],
    ) -> Result<(), OpRefused> {
        let Some(id) = scope::app_of(&register.user) else {
            return Ok(());
        };

        let app = self.apps.get(id).ok_or(OpRefused::Invalid(Invalid::User))?;
        let max = app.settings.connections_max;

        // Clients of a drained gateway connect elsewhere before they leave.
        let is_counted = |epoch| self.sessions.contains_key(&epoch) && !self.is_drained(epoch);
        let is_replaced =
            |rival: &Rival| rival.state == RivalState::Live && is_counted(rival.id.epoch);
        let has_place = register.since.is_some()
            || (self.format() >= FORMAT_10
                && takes_over(register)
                && rivals.iter().any(is_replaced));

        let is_full =
            max > 0 && !has_place && self.app_counts.connections(id, is_counted) >= max.into();
        if is_full {
            Err(OpRefused::ConnectionLimit { max })
        } else {
            Ok(())
        }
    }

    /// Checks that all apps could have been stored, and that their counts are right.
    pub(super) fn check_apps(&self) -> Result<(), String> {
        let is_wrong = |app: &&Arc<App>| {
            !app.is_within_limits()
                || app
                    .pusher_key()
                    .is_some_and(|key| self.apps.with_key(key) != Some(*app))
                || !self.has_had_apps()
        };
        if let Some(app) = self.apps.iter().find(is_wrong) {
            return Err(format!("the app {} is invalid: {app:?}", app.id));
        }

        if self.app_counts != self.count_apps() {
            return Err(format!(
                "apps have {:?}, counted as {:?}",
                self.count_apps(),
                self.app_counts
            ));
        }

        self.check_outboxes()
    }
}

/// Whether a newcomer supersedes its rivals.
fn takes_over(register: &Register) -> bool {
    matches!(register.policy, Policy::NewestWins { .. })
}
