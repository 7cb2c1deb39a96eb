//! Users who log in at two servers at once, and users who move from one server to another.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use switchboard_test_kit::{pause, poll};
use tokio::time::Instant;

use super::clients::Client;
use super::fleet::{Fleet, System};
use super::scale::Scale;
use super::table::Table;

/// Time in which a server may close the connection of a user who is served elsewhere.
const SETTLED: Duration = Duration::from_secs(2);

/// Users who move at the same time.
const MOVING: usize = 20;

/// Time after the end of the old connection in which the old server removes its entry.
const CLEANED: Duration = Duration::from_millis(100);

pub(crate) async fn run_logins(systems: &[System], scale: &Scale, table: &mut Table) {
    let mut counts = Vec::new();
    for system in systems {
        counts.push((
            *system,
            served_twice(&Fleet::start(*system, 2, scale).await, scale).await as f64,
        ));
    }
    table.faults(
        &format!(
            "users with two owners after {} simultaneous logins",
            scale.users
        ),
        &counts,
    );
}

pub(crate) async fn run_moves(systems: &[System], scale: &Scale, table: &mut Table) {
    let mut counts = Vec::new();
    for system in systems {
        let fleet = Fleet::start(*system, 2, scale).await;
        let moves = stream::iter(0..scale.users).map(|n| is_lost(&fleet, format!("moves-{n}")));
        let lost = moves
            .buffer_unordered(MOVING)
            .filter(|is_lost| std::future::ready(*is_lost))
            .count();
        counts.push((*system, lost.await as f64));
    }
    table.faults(
        &format!("live users lost by a late delete, of {}", scale.users),
        &counts,
    );
}

/// Number of users whom both servers still serve after simultaneous logins.
async fn served_twice(fleet: &Fleet, scale: &Scale) -> usize {
    let mut logins = Vec::new();
    for n in 0..scale.users {
        let user = format!("twice-{n}");
        let both = tokio::join!(
            Client::open(fleet.clients(0), &user),
            Client::open(fleet.clients(1), &user)
        );
        assert!(
            both.0.is_served() || both.1.is_served(),
            "{user} is served nowhere"
        );
        logins.push(both);
    }
    let count = || {
        logins
            .iter()
            .filter(|(one, other)| one.is_served() && other.is_served())
            .count()
    };
    // Without a result, some users remain with two owners.
    let _ = poll(SETTLED, async || (count() == 0).then_some(())).await;
    count()
}

/// Moves a user to the second server. Returns whether a look-up misses the user after the first
/// server has cleaned up, although the second one serves the user.
async fn is_lost(fleet: &Fleet, user: String) -> bool {
    let old = Client::open(fleet.clients(0), &user).await;
    let new = Client::open(fleet.clients(1), &user).await;
    old.closed().await;
    let cleaned = Instant::now() + CLEANED;
    while Instant::now() < cleaned {
        if !fleet.names(&user, 1).await && new.is_served() {
            return true;
        }
        pause().await;
    }
    assert!(new.is_served(), "{user} has no connection after the move");
    false
}
