//! End of the connections of apps that were removed or disabled.

use std::sync::Arc;

use switchboard_client::wire::close::CloseCode;
use switchboard_directory::{Apps, scope};
use tokio_util::sync::CancellationToken;

use super::context::SocketContext;
use crate::connection::close_reason::CloseReason;

/// Closes the clients of every app that is no longer served, until `end`.
pub(crate) async fn enforce(context: Arc<SocketContext>, end: CancellationToken) {
    let (mut changes, mut before) = (context.replica.directory().apps().follow(), Apps::default());
    while let Some(Ok(())) = end.run_until_cancelled(changes.changed()).await {
        let now = changes.borrow_and_update().clone();
        let is_over = |id: &str| {
            // Another app may have got the id meanwhile.
            let is_same = |created_ms| before.get(id).is_none_or(|former| former.created_ms == created_ms);
            !now.get(id).is_some_and(|app| app.settings.enabled && is_same(app.created_ms))
        };
        if before.iter().any(|app| is_over(&app.id)) {
            let why = CloseReason::because(CloseCode::Unauthorized, String::from("the app was removed or disabled"));
            for handle in context.table.all() {
                if scope::split(&handle.client.user).0.is_some_and(|id| before.get(id).is_some() && is_over(id)) {
                    handle.close(why.clone());
                }
            }
        }
        before = now;
    }
}
