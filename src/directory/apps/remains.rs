//! Remains of removed apps. A removal takes one step, however much the app holds. The leader ends
//! the rest with ordinary commands, and gives the id to a new app only after that.

use std::sync::Arc;

use imbl::OrdMap;

use crate::command::Command;
use crate::scope;
use crate::state::Directory;

impl Directory {
    /// Whether a removed app with this id has left bans, logouts or live connections.
    pub fn has_remains_of(&self, id: &str) -> bool {
        let prefix = scope::scoped(id, "");
        let is_of_app = |user: Option<&Arc<str>>| user.is_some_and(|user| user.starts_with(&*prefix));
        self.apps.get(id).is_none()
            && (is_of_app(self.bans.after(Some(&prefix)).next().map(|(user, _)| user))
                || is_of_app(self.revocations.after(Some(&prefix)).next().map(|(user, _)| user))
                || self.stats_of(Some(id)).connections > 0)
    }

    /// Commands that end the bans and logouts of removed apps.
    pub fn removal_of_remains(&self) -> impl Iterator<Item = Command> {
        let bans = self.of_removed_apps(self.bans.by_user());
        let bans = bans.map(|(user, ban)| Command::Unban { user: Arc::clone(user), made: Some(ban.made) });
        let logouts = self.of_removed_apps(self.revocations.by_user());
        bans.chain(
            logouts.map(|(user, logout)| Command::ForgetRevocation { user: Arc::clone(user), made: logout.made }),
        )
    }

    /// Entries of users whose app does not exist. Takes one step for each other app.
    fn of_removed_apps<'a, T>(
        &'a self,
        by_user: &'a OrdMap<Arc<str>, T>,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a T)> {
        let first_from = |bound: Arc<str>| by_user.range(bound..).next().and_then(|(user, _)| scope::app_of(user));
        let apps = std::iter::successors(first_from(Arc::default()), move |app| first_from(scope::upper_bound(app)));
        let removed = apps.filter(|app| self.apps.get(app).is_none());
        removed.flat_map(|app| by_user.range(scope::scoped(app, "")..scope::upper_bound(app)))
    }
}
