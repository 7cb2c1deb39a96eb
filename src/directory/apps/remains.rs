//! Remains of removed apps. A removal takes one step, however much the app holds. The leader ends
//! the rest with ordinary commands, and gives the id to a new app only after that.

use std::sync::Arc;

use imbl::OrdMap;

use crate::command::{Command, Reason};
use crate::ids::Epoch;
use crate::scope;
use crate::state::Directory;

impl Directory {
    /// Whether a removed app has left bans, logouts, sessions, live connections or members.
    pub fn has_remains_of(&self, id: &str) -> bool {
        if self.apps.get(id).is_some() {
            return false;
        }

        let prefix = scope::scoped(id, "");
        let next_ban = self.bans.after(Some(&prefix)).next();
        let next_logout = self.revocations.after(Some(&prefix)).next();

        next_ban.is_some_and(|(user, _)| user.starts_with(&*prefix))
            || next_logout.is_some_and(|(user, _)| user.starts_with(&*prefix))
            || self.sessions_of_apps().any(|(_, app)| app == id)
            || self.stats_of(Some(id)).connections > 0
            || self.membership_count(Some(id)) > 0
    }

    /// Commands that end the sessions, bans and logouts of removed apps.
    pub fn removal_of_remains(&self) -> impl Iterator<Item = Command> {
        // A client of a removed app is no rival for the next app, so its claim ends at once.
        let sessions = self
            .sessions_of_apps()
            .filter(|(_, app)| self.apps.get(app).is_none());
        let sessions = sessions.map(|(epoch, _)| Command::EndSession {
            epoch,
            reason: Reason::Closed,
            fenced: true,
        });

        let bans = self.of_removed_apps(self.bans.by_user());
        let bans = bans.map(|(user, ban)| Command::Unban {
            user: Arc::clone(user),
            made: Some(ban.made),
        });

        let logouts = self.of_removed_apps(self.revocations.by_user());
        let logouts = logouts.map(|(user, logout)| Command::ForgetRevocation {
            user: Arc::clone(user),
            made: logout.made,
        });

        sessions.chain(bans).chain(logouts)
    }

    /// Attached sessions of apps that are live or still have claims, each with its app.
    fn sessions_of_apps(&self) -> impl Iterator<Item = (Epoch, &str)> {
        let with_claims = self.ended_sessions().filter(|ended| ended.claims);
        let ended =
            with_claims.filter_map(|ended| Some((ended.epoch, ended.session.attachment.as_ref()?)));
        self.attachments()
            .chain(ended)
            .filter_map(|(epoch, attachment)| Some((epoch, attachment.app.as_deref()?)))
    }

    /// Entries of users whose app does not exist. Takes one step for each other app.
    fn of_removed_apps<'a, T>(
        &'a self,
        by_user: &'a OrdMap<Arc<str>, T>,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a T)> {
        let first_from = |bound: Arc<str>| {
            by_user
                .range(bound..)
                .next()
                .and_then(|(user, _)| scope::app_of(user))
        };
        let apps = std::iter::successors(first_from(Arc::default()), move |app| {
            first_from(scope::upper_bound(app))
        });

        let removed = apps.filter(|app| self.apps.get(app).is_none());
        removed.flat_map(|app| by_user.range(scope::scoped(app, "")..scope::upper_bound(app)))
    }
}
