//! Explicit ends, which take the memberships of detached clients along.
//!
//! A user who leaves a topic on purpose is gone, even if an earlier socket still waits for its
//! resume, here or at another gateway. Such a client keeps its subscriptions and its messages, and
//! joins again if it resumes.
//!
//! The directory can't tell a detached client from a connected one. So an explicit end travels to
//! the gateway as a query, and needs no entry in the log. A report can arrive late, so each end
//! has a revision, and spares the clients that the directory has granted since.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use switchboard_api::Backend;
use switchboard_directory::Revision;
use switchboard_directory::scope::{self, Membership};
use switchboard_wire::detached::ExplicitEnd;
use switchboard_wire::peer::Who;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::detached::ClientLocation;
use crate::table::ConnectionTable;

/// Least time between two reports. Each visits all detached clients of its users, and guests share
/// one user.
const REPORT_PAUSE: Duration = Duration::from_millis(100);

impl ConnectionTable {
    /// Ends the memberships of the detached clients that an end concerns.
    pub(super) fn apply_explicit_end(&self, end: &ExplicitEnd) {
        for client in self.former_clients(&end.who) {
            let ClientLocation::Here(handle) = &client.location else {
                continue;
            };

            let is_of_device =
                end.devices.is_empty() || end.devices.contains(&handle.client.device);
            let is_spared = end.except.iter().any(|id| self.names(*id, client.serial));
            let is_later = handle
                .grant()
                .is_some_and(|grant| grant.granted > end.revision);
            if !is_of_device || is_spared || is_later {
                continue;
            }

            if end.topics.is_empty() {
                self.forfeit_memberships(client.serial);
            } else {
                self.subscriptions().forfeit(client.serial, &end.topics);
            }
        }
    }
}

/// Reports the explicit ends of this gateway's clients to all gateways concerned, until `stop`.
pub(crate) async fn report(
    table: Arc<ConnectionTable>,
    backend: Arc<impl Backend>,
    stop: CancellationToken,
) {
    let endless = async {
        loop {
            table.subscriptions().ended_explicitly.notified().await;
            let ends = by_user_and_revision(&table.subscriptions().take_explicit_ends());

            // The replica may not show yet that a client of this gateway has detached.
            for end in &ends {
                table.apply_explicit_end(end);
            }
            backend.report_explicit_ends(&ends).await;
            sleep(REPORT_PAUSE).await;
        }
    };
    stop.run_until_cancelled(endless).await;
}

fn by_user_and_revision(memberships: &[(Arc<str>, Revision)]) -> Vec<ExplicitEnd> {
    let mut ends: BTreeMap<(Arc<str>, Revision), ExplicitEnd> = BTreeMap::new();
    for (name, revision) in memberships {
        let Some(member) = Membership::of(name) else {
            continue;
        };
        let topic = member.stored_topic();
        let user = scope::stored(scope::app_of(&topic), member.user);

        let end = ends
            .entry((Arc::clone(&user), *revision))
            .or_insert_with(|| ExplicitEnd::of(Who::User(user), *revision));
        end.topics.push(topic);
    }
    ends.into_values().collect()
}
