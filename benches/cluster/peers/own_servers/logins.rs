//! Users with one connection each, who log in at two servers at once, or move to another server.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde_json::json;
use switchboard_test_kit::{Socket, SocketEvent, pause, poll};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::routers::SWITCHBOARD;
use crate::crowd::PATIENCE;
use crate::peers::commands::command;
use crate::peers::fleet::Fleet;
use crate::table::{Table, Target};

/// Time in which a server may close the connection of a user who is served elsewhere.
const SETTLED: Duration = Duration::from_secs(2);

/// Users who move at the same time.
const MOVING: usize = 20;

/// Time after the end of the old connection in which the old server removes its entry.
const CLEANED: Duration = Duration::from_millis(100);

/// Task of a client that a server has welcomed. It ends with the connection.
type Client = AbortOnDropHandle<()>;

pub(super) async fn run(fleets: &[Fleet], users: usize, table: &mut Table) {
    for fleet in fleets {
        let name = fleet.system.name;
        let twice = served_twice(fleet, users).await;
        let lost = stream::iter(0..users)
            .map(|n| is_lost_by_move(fleet, format!("moves-{n}")))
            .buffer_unordered(MOVING)
            .filter(|is_lost| std::future::ready(*is_lost))
            .count()
            .await;

        for (what, count) in [
            ("two owners after simultaneous logins", twice),
            ("lost by a late delete", lost),
        ] {
            assert!(name != SWITCHBOARD || count == 0, "{what}: {count} users");
            let what = format!("{what}, {name}");
            let unit = format!("of {users} users");
            table.line(&what, &unit, Target::None, count as f64, None);
        }
    }
}

/// Number of users whom two servers still serve after simultaneous logins.
async fn served_twice(fleet: &Fleet, users: usize) -> usize {
    let mut logins = Vec::new();
    for n in 0..users {
        let user = format!("twice-{n}");
        let (one, other) = tokio::join!(
            log_in(&fleet.addresses[0], &user),
            log_in(&fleet.addresses[1], &user)
        );
        logins.push([one, other]);
    }

    let users_with = |owners: usize| {
        let has_owners = |clients: &&[Option<Client>; 2]| {
            let open = clients
                .iter()
                .flatten()
                .filter(|client| !client.is_finished());
            open.count() == owners
        };
        logins.iter().filter(has_owners).count()
    };
    // Without a result, some users remain with two owners.
    let _ = poll(SETTLED, async || (users_with(2) == 0).then_some(())).await;
    assert_eq!(users_with(0), 0, "users are served nowhere");
    users_with(2)
}

/// Moves a user to the second server. Returns whether a lookup misses the user after the first
/// server has cleaned up, although the second one serves the user.
async fn is_lost_by_move(fleet: &Fleet, user: String) -> bool {
    let old = log_in(&fleet.addresses[0], &user).await.expect("a login");
    let new = log_in(&fleet.addresses[1], &user).await.expect("a login");
    let closed = timeout(PATIENCE, old).await;
    assert!(closed.is_ok(), "the old connection of {user} stays");

    let lookup = json!({ "users": [user] });
    let cleaned = Instant::now() + CLEANED;
    let mut is_lost = false;
    while !is_lost && Instant::now() < cleaned {
        is_lost = command(&fleet.addresses[1], "online", &lookup).await == 0;
        pause().await;
    }
    assert!(
        !new.is_finished(),
        "{user} has no connection after the move"
    );
    is_lost
}

/// Connects a user in place of the user's other connections; `None` if the server refuses.
async fn log_in(server: &str, user: &str) -> Option<Client> {
    let path = format!("/ws?user={user}&exclusive");
    let mut socket = Socket::open(server, &path, PATIENCE)
        .await
        .expect("an upgrade");

    let welcome = timeout(PATIENCE, socket.event()).await.expect("an answer");
    if let SocketEvent::Closed(_) = welcome {
        return None;
    }

    let reading = async move { while let SocketEvent::Frame(_) = socket.event().await {} };
    Some(AbortOnDropHandle::new(tokio::spawn(reading)))
}
