//! End of all that this gateway holds for apps that were removed or disabled.

use std::sync::Arc;

use switchboard_api::{app_metrics, telemetry};
use switchboard_directory::{Apps, scope};
use switchboard_wire::close::CloseCode;
use tokio_util::sync::CancellationToken;

use crate::connection::close_reason::CloseReason;
use crate::delivery::Sockets;
use crate::peers::context::PeerContext;

/// Closes the clients of every app that is no longer served, until `end`.
pub(crate) async fn enforce(context: Arc<PeerContext>, sockets: Arc<Sockets>, end: CancellationToken) {
    let (mut changes, mut before) = (context.replica.directory().apps().follow(), Apps::default());
    while let Some(Ok(())) = end.run_until_cancelled(changes.changed()).await {
        let now = changes.borrow_and_update().clone();
        // Another app may have the id, if this gateway has missed the removal.
        let next = |id: &str| now.get(id).filter(|next| before.get(id).is_none_or(|app| next.continues(app)));
        let is_over = |id: &str| before.get(id).is_some() && !next(id).is_some_and(|next| next.settings.enabled);
        if before.iter().any(|app| is_over(&app.id)) {
            let why = CloseReason::because(CloseCode::Unauthorized, String::from("the app was removed or disabled"));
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
            app_metrics::retain(&telemetry::process_name("gateway", &context.settings.id), |id| next(id).is_some());
        }
        before = now;
    }
}
