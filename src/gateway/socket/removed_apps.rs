//! End of the connections of apps that were removed or disabled.

use std::sync::Arc;

use switchboard_client::wire::close::CloseCode;
use switchboard_directory::{App, Apps, scope};
use tokio_util::sync::CancellationToken;

use super::context::SocketContext;
use crate::connection::close_reason::CloseReason;

/// Closes the clients of every app that is no longer served, until `end`.
pub(crate) async fn enforce(context: Arc<SocketContext>, end: CancellationToken) {
    let (mut changes, mut before) = (context.replica.directory().apps().follow(), Apps::default());
    while let Some(Ok(())) = end.run_until_cancelled(changes.changed()).await {
        let now = changes.borrow_and_update().clone();
        let is_over =
            |id: &str| before.get(id).is_some_and(|app| !now.get(id).is_some_and(|next| continues(app, next)));
        if before.iter().any(|app| is_over(&app.id)) {
            let why = CloseReason::because(CloseCode::Unauthorized, String::from("the app was removed or disabled"));
            for handle in context.table.all() {
                if scope::split(&handle.client.user).0.is_some_and(is_over) {
                    handle.close(why.clone());
                }
            }
        }
        before = now;
    }
}

/// Whether the clients of an app stay with the next app that has its id. That may be another one,
/// if this gateway has missed the removal. Each change gives a fixed app the time of its file.
fn continues(app: &App, next: &App) -> bool {
    next.settings.enabled && (next.key == app.key || next.created_ms == app.created_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_outlast_a_changed_file_and_a_new_key_but_not_another_app() {
        let stays = |key, created_ms| continues(&App::new("1", "key", "s", 1), &App::new("1", key, "s", created_ms));
        assert_eq!([stays("key", 2), stays("new", 1), stays("new", 2)], [true, true, false]);
    }
}
