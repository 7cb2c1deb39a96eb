//! Messages for one user that reach servers without this user.

use futures_util::future::join_all;

use super::clients::Client;
use super::fleet::{Fleet, System};
use super::scale::Scale;
use super::table::Table;

const SERVERS: usize = 5;

/// Users, all at the first server.
const USERS: usize = 10;

pub(crate) async fn run(systems: &[System], scale: &Scale, table: &mut Table) {
    let (mut looked_up, mut published) = (Vec::new(), Vec::new());
    for system in systems {
        let fleet = Fleet::start(*system, SERVERS, scale).await;
        looked_up.push((
            *system,
            strays(&fleet, "looked-up", scale.pushes, async |user| {
                fleet.push(user).await
            })
            .await,
        ));
        if let Fleet::Redis(redis) = &fleet {
            let strays = strays(&fleet, "published", scale.pushes, async |user| {
                redis.push_to_all(user).await
            });
            published.push((*system, strays.await));
        }
    }
    table.faults(
        "messages to servers without the user, for each push after a look-up",
        &looked_up,
    );
    table.faults(
        &format!("the same, for each push published to all {SERVERS} servers"),
        &published,
    );
}

/// Sends messages to users of the first server. Returns how many others each message reached.
async fn strays(fleet: &Fleet, name: &str, pushes: usize, push: impl AsyncFn(&str)) -> f64 {
    let users: Vec<String> = (0..USERS).map(|n| format!("{name}-{n}")).collect();
    let clients = join_all(
        users
            .iter()
            .map(|user| Client::open(fleet.clients(0), user)),
    )
    .await;
    let handled = async || join_all((0..SERVERS).map(|server| fleet.handled(server))).await;
    let before = handled().await;
    for user in users.iter().cycle().take(pushes) {
        push(user).await;
    }
    for client in &clients {
        client.has(pushes / USERS).await;
    }
    let since: Vec<u64> = handled()
        .await
        .iter()
        .zip(&before)
        .map(|(now, before)| now - before)
        .collect();
    assert_eq!(
        since[0] as usize, pushes,
        "each message reaches the server of its user"
    );
    since[1..].iter().sum::<u64>() as f64 / pushes as f64
}
