//! End of all that this gateway holds for apps that were removed or disabled.

use std::sync::Arc;

use switchboard_api::{app_metrics, telemetry};
use switchboard_directory::{Apps, scope};
use switchboard_wire::close::CloseCode;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::connection::close_reason::CloseReason;
use crate::delivery::Sockets;
use crate::peers::context::PeerContext;

/// Successive versions of the apps.
struct AppHistory {
    changes: watch::Receiver<Apps>,
    latest: Apps,
}

impl AppHistory {
    /// Begins with the current apps: the replica may have got them before the caller ran.
    fn new(mut changes: watch::Receiver<Apps>) -> Self {
        let latest = changes.borrow_and_update().clone();
        Self { changes, latest }
    }

    /// Apps before and after the next change.
    async fn next(&mut self) -> Option<(Apps, Apps)> {
        self.changes.changed().await.ok()?;
        let now = self.changes.borrow_and_update().clone();
        Some((std::mem::replace(&mut self.latest, now.clone()), now))
    }
}

/// Closes the clients of every app that is no longer served, until `end`.
pub(crate) async fn enforce(
    context: Arc<PeerContext>,
    sockets: Arc<Sockets>,
    end: CancellationToken,
) {
    let mut changes = AppHistory::new(context.replica.directory().apps().follow());
    while let Some(Some((before, now))) = end.run_until_cancelled(changes.next()).await {
        // Another app may have the id, if this gateway has missed the removal.
        let next = |id: &str| {
            now.get(id)
                .filter(|next| before.get(id).is_none_or(|app| next.continues(app)))
        };
        let is_over = |id: &str| {
            before.get(id).is_some() && !next(id).is_some_and(|next| next.settings.enabled)
        };
        if !before.iter().any(|app| is_over(&app.id)) {
            continue;
        }

        let why = CloseReason::because(
            CloseCode::Unauthorized,
            String::from("the app was removed or disabled"),
        );
        for handle in context.table.all() {
            if scope::split(&handle.client.user).0.is_some_and(is_over) {
                handle.close(why.clone());
            }
        }
        for serial in context.table.detached().end_apps(is_over) {
            context.table.subscriptions().leave(serial);
        }

        context.event_cache.lock().retain(|id| next(id).is_some());
        sockets.retain_apps(|id| next(id).is_some());
        app_metrics::retain(
            &telemetry::process_name("gateway", &context.settings.id),
            |id| next(id).is_some(),
        );
    }
}

#[cfg(test)]
mod tests {
    use switchboard_directory::{App, AppChange};

    use super::*;

    #[tokio::test]
    async fn the_first_change_ends_an_app_that_arrived_before_the_task_began() {
        let mut apps = Apps::default();
        apps.change(AppChange::Put(App::new("shop", "key", "secret", 0).into()));
        let replica = watch::Sender::new(apps);
        let mut changes = AppHistory::new(replica.subscribe());
        replica.send_replace(Apps::default());
        let (before, now) = changes.next().await.unwrap();
        assert!(before.get("shop").is_some() && now.get("shop").is_none());
    }
}
