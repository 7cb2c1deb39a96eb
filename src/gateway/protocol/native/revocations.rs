//! Revoked tokens: the gateway refuses them, and closes the connections that were opened with one.

use std::sync::Arc;

use switchboard_push::view::View;
use switchboard_wire::close::CloseCode;
use tokio_util::sync::CancellationToken;

use super::context::SocketContext;
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::Handle;
use crate::tokens::TokenError;

/// Tokens contain their time of issue in whole seconds. A token from the second of the revocation
/// counts as newer.
const SECOND_MS: u64 = 1000;

impl SocketContext {
    /// Whether a token of this user with this time of issue is revoked.
    pub(super) fn is_revoked(&self, user: &str, issued_ms: Option<u64>) -> bool {
        let revoked = self.replica.directory().revoked().issued_before_ms(user);
        revoked.is_some_and(|before_ms| issued_ms.unwrap_or(0) < before_ms / SECOND_MS * SECOND_MS)
    }

    /// Close reason for a connection whose token is revoked.
    pub(crate) fn revoked(&self, handle: &Handle) -> Option<CloseReason> {
        let issued_ms = handle.permissions.issued_ms()?;
        self.is_revoked(&handle.client.user, Some(issued_ms))
            .then(|| CloseReason::because(CloseCode::Unauthorized, TokenError::Revoked.to_string()))
    }
}

/// Closes connections when their tokens are revoked, until `end`.
pub(crate) async fn enforce(context: Arc<SocketContext>, end: CancellationToken) {
    let endless = async {
        loop {
            let users = context.replica.directory().revoked().news().await;
            for user in users {
                close_revoked(&context, &user).await;
            }
        }
    };
    end.run_until_cancelled(endless).await;
}

/// Closes the connections of a user whose tokens are revoked. A connection that the replica does
/// not show yet is checked before its `welcome`.
async fn close_revoked(context: &SocketContext, user: &str) {
    let Ok(found) = context.replica.users(&[user]).await else { return };
    let here = context.lease.epoch();
    let connections = found.into_iter().flat_map(|at| at.value).filter(|found| Some(found.id.epoch) == here);
    for handle in connections.filter_map(|found| context.table.get(found.id.serial)) {
        if let Some(close_reason) = context.revoked(&handle) {
            handle.close(close_reason);
        }
    }
}
